"""The window stops a primary without failover only after a verified backup, and with its data on disk."""

import json
from types import SimpleNamespace as Stub
from unittest.mock import AsyncMock, Mock

from tests.unit.calls import Calls, InTurn
from tests.unit.gate.gateworld import table
from tests.unit.world import World, gone, now

from redkeep.errors import ReplyError
from redkeep.window import backup, outage, round, turn

RECEIPT = json.dumps({"name": "a-1"})


@table(("changes", "outputs", "problem"), [
    ("loaded", [], [RECEIPT, '{"by": "load"}'], ""),
    ("no check was possible", [], [RECEIPT, '{"by": "nothing"}'], "not verified"),
    ("an unreadable proof", [], [RECEIPT, "{"], "not verified"),
    ("the server is silent", [gone(0)], [""], "h1:6379"),
])  # fmt: skip
async def test_a_backup_counts_only_with_its_proof(changes, outputs, problem, monkeypatch):
    world, calls = World(monkeypatch, "standalone primary", changes), Calls(monkeypatch)
    calls.skip(backup, Nodes=Mock(view=AsyncMock(side_effect=world.now.get)))
    shell = Stub(run=calls.coroutine("run", InTurn(*(Stub(ok=True, stdout=each) for each in outputs))))
    settings = Stub(own={world.names[0]: Stub(folder="/a")}, layout=Stub(backup_script="backup"))
    found = await backup.back_up_primaries(settings, shell, "id")
    assert (problem in found, bool(found)) == (True, bool(problem))


SAVED = now(0, info={"rdb_last_bgsave_status": "ok"})


@table(("changes", "reply", "expected"), [
    ("a save runs already", [SAVED], ReplyError("ERR Background save already in progress"), ""),
    ("it is refused", [SAVED], ReplyError("ERR no"), "ReplyError"),
    ("the server falls silent", [gone(0)], None, "EngineError"),
])  # fmt: skip
async def test_no_outage_without_a_save(changes, reply, expected, monkeypatch):
    world = World(monkeypatch, "standalone primary", changes)
    nodes = Stub(view=AsyncMock(side_effect=world.now.get), use=AsyncMock(side_effect=reply))
    await world.check(outage.save(Stub(has_aof=False), nodes, world.names[0], Mock()), expected)


@table(("lacking", "is_done"), [("all hosts still vote", "", True), ("a vote is lost", "b", False)])
async def test_a_backup_counts_only_while_the_turn_has_its_votes(lacking, is_done):
    this = Mock(_settings=Stub(hosts=["a"]), _lacking_votes=AsyncMock(return_value=lacking))
    this._board.notices = {"a": Stub(backup="id", backup_failure="")}
    assert (await round.Round._back_up(this, "id") is True) == is_done


async def test_no_turn_without_the_hosts_own_vote():
    this = Mock(_vote=AsyncMock(return_value=False))
    await round.Round._ask(this)
    assert not this._work.called


async def test_a_backup_that_stalls_ends_the_turn(monkeypatch):
    this = Mock(_turn=Stub(backup=""), _has_backup=AsyncMock(return_value=turn.Pending("the backup")))
    await World(monkeypatch, "standalone primary").check(turn.TurnWork._back_up(this), "EngineError")


async def test_a_failed_installation_is_reported_after_the_servers_run(monkeypatch):
    calls = Calls(monkeypatch)
    this = Mock(_install_version=calls.coroutine("install", ReplyError("no")), _settings=Mock(own=["a:1"]))
    this._own.wait_until_it_runs = calls.coroutine("wait")
    await calls.check(turn.TurnWork._complete_installation(this, None), "install; wait a:1; ReplyError")
