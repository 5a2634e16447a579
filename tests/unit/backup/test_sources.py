"""Which server sends a snapshot, which stored data refills a shard, and when the checker accepts a file."""

from types import SimpleNamespace as Stub
from unittest.mock import AsyncMock, Mock

import pytest
from tests.unit.backup.test_chains import stored_chain
from tests.unit.gate.gateworld import table

from redkeep.backup import refill, snapshotsources
from redkeep.backup.chains import parse_chains
from redkeep.errors import NodeUnreachable, UnreadableData
from redkeep.keys import checker
from redkeep.model.slots import SlotRange


@table(("first", "second", "source"), [
    ("the first replica", "up a 9", "up a 10", "first"),
    ("it is behind", "up a 8", "up a 9", "second"),
    ("it has no link", "down a 9", "up a 9", "second"),
    ("it does not answer", "", "up a 9", "second"),
    ("another history", "up b 9", "up a 8", "primary"),
])  # fmt: skip
async def test_a_replica_sends_the_snapshot_only_with_all_writes(first, second, source, monkeypatch):
    monkeypatch.setattr(snapshotsources, "_CATCH_UP_S", -1)

    async def replication_of(name):
        if not (words := {"primary": "none a 9", "first": first, "second": second}[name].split()):
            raise NodeUnreachable("off")
        return "master_link_status:{}\r\nmaster_replid:{}\r\nmaster_repl_offset:{}\r\n".format(
            *words
        ).encode()

    assert await snapshotsources.snapshot_sources(["primary"], ["first", "second"], replication_of) == [
        source
    ]


def backup(second, slots="0-99", damaged=False, **flags):
    snapshot = Stub(name="a-1", slots=slots, damaged=damaged, sha256="00", modules=())
    usual = dict.fromkeys(("is_safety_copy", "has_duplicate_slots", "in_future"), False)
    return Stub(id=str(second), second=second, installation="a", snapshots=[snapshot], **usual | flags)


@table(("backups", "stores_writes", "expected"), [
    ("the newest chain, to its end", [backup(299)], True, (300, "70")),
    ("a newer snapshot", [backup(301), backup(302), backup(5)], True, (302, "00")),
    ("writes are no longer stored", [backup(5)], False, (5, "00")),
    ("other slots", [backup(301, "0-100"), backup(302, "0-98")], True, (300, "70")),
    ("a damaged one", [backup(301, damaged=True)], True, (300, "70")),
    ("a safety copy", [backup(301, is_safety_copy=True)], True, (300, "70")),
    ("two primaries", [backup(301, has_duplicate_slots=True)], True, (300, "70")),
    ("a wrong clock", [backup(301, in_future=True)], True, (300, "70")),
])  # fmt: skip
def test_a_shard_is_refilled_with_its_newest_sound_data(backups, stores_writes, expected):
    text = stored_chain("a-1", "20261224-100000", 100, "0-50-200", "50-70-300", slots="0-99")
    text += stored_chain("b-1", "20261224-110000", 100, "0-9-250", slots="0-99")
    text += stored_chain("c-1", "20261224-110000", 100, "0-9-400", slots="100-16383")
    catalog = Stub(history=[Stub(chains=parse_chains(text), backups=backups)])
    deployment = Stub(spec=Stub(backs_up_writes=lambda _: stores_writes))
    source = refill._newest(deployment, Mock(), catalog, Stub(slots=(SlotRange(0, 99),)))
    assert (source.second, source.words[-1]) == expected


COUNTS = "[offset 9] Selecting DB ID 2\n[info] 7 keys read\n[info] 3 expires\n[info] 1 already expired\n"


@pytest.mark.parametrize(
    ("status", "log", "is_accepted"), [(0, COUNTS, True), (1, COUNTS, False), (0, "", False)]
)
async def test_the_checker_must_succeed_and_count(status, log, is_accepted, monkeypatch, tmp_path):
    (tmp_path / checker.LOG).write_text(log)
    process = Stub(wait=AsyncMock(), kill=Mock(), returncode=status)
    monkeypatch.setattr(checker, "start_confined", AsyncMock(return_value=process))
    if is_accepted:
        assert await checker.check_snapshot(tmp_path, "f", None) == checker.Checked(7, 1, frozenset({2}))
    else:
        with pytest.raises(UnreadableData):
            await checker.check_snapshot(tmp_path, "f", None)
