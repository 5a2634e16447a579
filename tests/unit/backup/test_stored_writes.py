"""Which stored commands count as evidence that a key was not deleted."""

from dataclasses import replace
from types import SimpleNamespace as Stub
from unittest.mock import AsyncMock

from tests.unit.calls import Calls
from tests.unit.gate.gateworld import table

from redkeep.backup import storedwrites
from redkeep.backup.backups import Chain
from redkeep.errors import RedkeepError
from redkeep.model.copies.kept import KeptCopy
from redkeep.model.events import ignore

CHAIN = Chain("0a1b.b-1", "1", frozenset({1, 2}), 50, ((4, 250),), 0, 1 << 40, {})
COPY = KeptCopy("a", 1, "/kept/1", kept=150)


@table(("changes", "answers", "counts"), [
    ("another server's", {}, {}, True),
    ("the dropped history", {"name": "0a1b.a-1"}, {}, False),
    ("the same, of an earlier release", {"name": "a-1"}, {}, False),
    ("that server's new history", {"name": "0a1b.a-1", "since": 150}, {}, True),
    ("another shard", {"slots": frozenset({1})}, {}, False),
    ("too early", {"pieces": ((4, 99),)}, {}, False),
    ("too late", {"since": 200}, {}, False),
    ("no commands", {"pieces": ()}, {}, False),
    ("a piece is damaged", {"pieces": ((5, 250),)}, {}, False),
    ("no backups", {}, {"read_owner": None}, False),
    ("the store fails", {}, {"read_catalog": RedkeepError("off")}, False),
])  # fmt: skip
async def test_only_whole_chains_of_the_live_history_count(changes, answers, counts, monkeypatch, tmp_path):
    chain = replace(CHAIN, **changes)
    catalog = Stub(own=Stub(chains=[chain]))
    Calls(monkeypatch, answers).skip(
        storedwrites, "script_on", read_owner=True, server_hosts=["a"], read_catalog=catalog
    )
    monkeypatch.setattr(
        storedwrites, "download_file", AsyncMock(side_effect=lambda _, path, *__: path.write_text("four"))
    )
    deployment = Stub(spec=Stub(backup=True))
    files = await storedwrites.stored_writes(
        deployment, None, COPY, {1, 2}, range(100, 200), tmp_path, ignore
    )
    assert [file[:2] for file in files] == [(chain.since, 250)] * counts
