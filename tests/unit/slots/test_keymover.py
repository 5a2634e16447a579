"""Keys that are written between the count and the move of their hash slot."""

from unittest.mock import AsyncMock, Mock

from redkeep.run.slots.keymover import KeyMover


async def test_a_new_key_in_slots_that_were_empty_is_moved(monkeypatch):
    transfer = AsyncMock()
    transfer.source.slots_with_keys.side_effect = [{7: 1}, {}]
    monkeypatch.setattr(KeyMover, "_move_batches", moved := AsyncMock())
    await KeyMover(Mock(), transfer, Mock(), Mock()).move({7: 0, 8: 0})
    moved.assert_awaited_once_with({7: 1})
