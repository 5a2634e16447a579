"""What an append-only file has that the next start would drop. Such a server is not restarted."""

from types import SimpleNamespace as Stub

import pytest
from tests.unit.gate.gateworld import table

from redkeep.errors import HostError
from redkeep.hosts.local import LocalHost
from redkeep.model.doctor.checkup import Unreplayable
from redkeep.run.edits.aofscan import unreplayable

FILE = "appendonlydir/appendonly.aof.1.incr.aof"


def scan(folder, commands, denied=(), name=FILE):
    lines = (command.split() for command in commands.split("; "))
    text = "".join(f"*{len(w)}\r\n" + "".join(f"${len(x)}\r\n{x}\r\n" for x in w) for w in lines)
    (folder / name).parent.mkdir(exist_ok=True)
    (folder / name).write_bytes(text.encode())
    fleet = Stub(layout=Stub(user=""), hosts={"a": LocalHost(sudo=False)})
    return unreplayable(fleet, Stub(host="a", paths=Stub(data=str(folder))), 4, denied)


@table(("commands", "denied", "expected"), [
    ("the last database", "SELECT 3; SET k v", [], Unreplayable()),
    ("one beyond", "SELECT 4; SET k v; SELECT 0", [], Unreplayable(4)),
    ("the highest counts", "select 10; SELECT 9", [], Unreplayable(10)),
    ("a key with that name", "SET select 9", [], Unreplayable()),
    ("denied in a transaction", "MULTI; SET k v; DEL k; EXEC", ["set"], Unreplayable(0, ("set",))),
    ("a subcommand", "MULTI; XGROUP CREATE s g 0; EXEC", ["xgroup|create"], Unreplayable(0, ("xgroup",))),
    ("denied outside", "SET k v; MULTI; DEL k; EXEC; SET k v", ["set"], Unreplayable()),
    ("a value with that name", "MULTI; RPUSH k set; EXEC", ["set"], Unreplayable()),
    ("a denied SELECT 0 changes nothing", "MULTI; SELECT 0; EXEC", ["select"], Unreplayable()),
    ("a denied SELECT 1 does", "MULTI; SELECT 1; EXEC", ["select"], Unreplayable(0, ("select",))),
])  # fmt: skip
async def test_what_a_start_would_replay_wrongly(commands, denied, expected, tmp_path):
    assert await scan(tmp_path, commands, denied) == expected


async def test_the_single_file_of_redis_6_is_read(tmp_path):
    assert await scan(tmp_path, "SELECT 5", name="appendonly.aof") == Unreplayable(5)


async def test_a_file_that_cannot_be_read_is_no_empty_answer(tmp_path, monkeypatch):
    (tmp_path / "grep").write_text("#!/bin/sh\nexit 2\n")
    (tmp_path / "grep").chmod(0o755)
    monkeypatch.setenv("PATH", str(tmp_path), prepend=":")
    with pytest.raises(HostError):
        await scan(tmp_path, "SELECT 5")
