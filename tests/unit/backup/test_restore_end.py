"""When a restore may count as complete: after a load, after a failover, and after an interruption."""

from contextlib import nullcontext
from types import SimpleNamespace as Stub
from unittest.mock import AsyncMock, Mock

from tests.unit.backup.test_restore_next import FILLED, STAGES
from tests.unit.backup.test_restore_steps import GOOD
from tests.unit.gate.gateworld import table
from tests.unit.world import World, reply

from redkeep.backup.restore import closing, finish, steps
from redkeep.backup.restore.fill.files import StagedFile
from redkeep.backup.restore.request import Restored
from redkeep.errors import EngineError
from redkeep.model.events import ignore
from redkeep.planning.hostfiles import acl

UP = "standalone primary"


@table(("stage", "info", "closed", "changes", "expected"), [
    ("it was filling", "filling", FILLED, True, [], ""),
    ("it was filled", "filled", FILLED, False, [], "end_filled"),
    ("restarted, still closed", "filled", {}, True, [], ""),
    ("restarted and open", "filled", {}, False, [], "ask; end_filled"),
    ("the user says no", "filled", {}, False, [reply("ask", False)], "ask; RefusedError"),
    ("another command came first", "changed", FILLED, False, [], "LockedError"),
])  # fmt: skip
async def test_an_interrupted_restore_ends_only_with_its_keys(
    stage, info, closed, changes, expected, monkeypatch
):
    world = World(monkeypatch, UP, changes)
    record = {"id": GOOD.id, "result": Restored(GOOD.id, GOOD.time).as_record(), "owner": None}
    requests = {"restore": record | STAGES.get(stage, STAGES["filled"])}

    def locked(_):
        if stage == "changed":
            requests.clear()
        return nullcontext()

    world.skip(finish, "is_closed", "forget_last_restore", "remove_guest", result=closed)
    world.stub(finish, "end_filled")
    monkeypatch.setattr(finish, "RecordsOverSsh", Mock())
    into = Stub(deployment=Stub(unfinished=Stub(requests=requests), locked=locked, file="f"), state=None)
    work = finish.finish(into, Stub(nodes=[Stub(name="p", info=info)]), GOOD, world.approve, ignore)
    assert bool(await world.check(work, expected)) == expected.endswith("end_filled")


@table(("on_disk", "changes", "expected"), [
    ("copied keys", False, [], "save_snapshots; ended"),
    ("loaded files", True, [], "ended"),
    ("saving fails", False, [reply("save_snapshots", EngineError("full"))], "save_snapshots; EngineError"),
])  # fmt: skip
async def test_the_record_ends_only_when_the_keys_are_on_disk(on_disk, changes, expected, monkeypatch):
    world = World(monkeypatch, UP, changes)
    world.stub(steps, "save_snapshots")
    world.skip(steps, "open_deployment_again")
    place = AsyncMock(journal=Mock(), put_request=AsyncMock(side_effect=lambda _: world.record("ended")))
    await world.check(
        steps.end_filled(None, place, Restored(GOOD.id, GOOD.time), None, ignore, on_disk=on_disk), expected
    )


@table(("replicas", "follows", "expected"), [
    ("it follows", {"r"}, True, "catch_up"),
    ("it was promoted", {"r"}, False, "catch_up; RedkeepError"),
    ("it was no replica before", set(), False, ""),
])  # fmt: skip
async def test_a_failover_interrupts_a_restore(replicas, follows, expected, monkeypatch):
    world = World(monkeypatch, UP)
    world.skip(closing, "written_offsets")
    world.stub(closing, "catch_up", result=follows)
    target = Stub(
        nodes=[], connect_replicas=lambda _: {"r": AsyncMock(return_value=Stub(client=nullcontext()))()}
    )
    await world.check(closing.wait_for_replicas(target, replicas, ignore), expected)


OPEN, SHUT, OFF = "on ~* +@all", f"on {acl.CLOSED}00", f"off {acl.CLOSED_MARK}"


@table(("rules", "expected"), [
    ("all", [SHUT, SHUT], True), ("one has restarted", [SHUT, OFF], True), ("one is open", [SHUT, OPEN], False),
])  # fmt: skip
async def test_a_deployment_is_closed_only_if_every_primary_is(rules, expected):
    nodes = [
        Stub(client=Stub(call=AsyncMock(return_value=[f"user default {each}".encode()]))) for each in rules
    ]
    assert await closing.is_closed(Stub(nodes=nodes)) == expected


@table(("counts", "role", "is_left", "expected"), [
    ("all keys", (5, 0), "master", False, ""),
    ("some have expired", (3, 2), "master", False, ""),
    ("one is missing", (3, 1), "master", False, "EngineError *4 of 5"),
    ("the file was not taken", (5, 0), "master", True, "EngineError *without its new file"),
    ("it is a replica now", (5, 0), "slave", False, "EngineError *failover"),
])  # fmt: skip
async def test_a_primary_must_have_loaded_its_file(counts, role, is_left, expected, tmp_path, monkeypatch):
    (tmp_path / "snapshot").touch()
    staged = StagedFile(tmp_path / "snapshot", 5, tmp_path)
    if is_left:
        (tmp_path / "restore.rdb").touch()
    info = {"role": role, "rdb_last_load_keys_loaded": counts[0], "rdb_last_load_keys_expired": counts[1]}
    work = AsyncMock(side_effect=staged._require_loaded)(Stub(name="p", info=info), 5)
    await World(monkeypatch, UP).check(work, expected)
    staged.discard()
