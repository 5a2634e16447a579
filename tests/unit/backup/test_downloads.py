"""Which downloaded files a restore accepts."""

from contextlib import nullcontext
from types import SimpleNamespace as Stub

import pytest
from tests.unit.gate.gateworld import NOW, SET, table

from redkeep.backup import download
from redkeep.backup.backups import Chain
from redkeep.errors import RedkeepError
from redkeep.model.events import ignore
from redkeep.model.typed.sizes import iso_time

FIRST, SECOND = f"#TS:{NOW}\r\n{SET}", f"#TS:{NOW + 5}\r\n{SET}"
DAMAGED = SECOND.replace("$3", "?3")


@table(("commands", "digest", "second", "error"), [
    ("all is there", FIRST + SECOND, "sum", 9, None),
    ("another base", FIRST + SECOND, "other", 9, "a snapshot is damaged"),
    ("a later piece is missing", FIRST, "sum", 4, None),
    ("a needed piece is missing", FIRST, "sum", 5, "stored writes is damaged"),
    ("later damage", FIRST + DAMAGED, "sum", 4, None),
    ("damage in that second", FIRST + DAMAGED, "sum", 5, "stored writes is damaged"),
])  # fmt: skip
async def test_a_chain_must_be_whole_up_to_the_second(commands, digest, second, error, tmp_path, monkeypatch):
    async def fetch(_script, path, *_):
        path.write_bytes(commands.encode())
        return digest

    monkeypatch.setattr(download, "download_file", fetch)
    pieces = ((len(FIRST), NOW + 4), (len(FIRST + SECOND), NOW + 9))
    chain = Chain("a-6379", "id", frozenset(), NOW, pieces, 0, 2 * NOW, {})
    snapshot = Stub(name="a-6379", node="a:6379", chain=chain, time=iso_time(NOW + second), sha256="sum")
    with pytest.raises(RedkeepError, match=error) if error else nullcontext():
        await download.download_snapshot(
            Stub(host=Stub(name="a")), Stub(id="id"), snapshot, tmp_path, None, ignore
        )
    assert (tmp_path / "appendonlydir/appendonly.aof.manifest").exists() == (
        error != "stored writes is damaged"
    )
