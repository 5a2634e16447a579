"""The facts from which a restore decides whether it may delete keys, and may restart primaries."""

from contextlib import nullcontext
from types import SimpleNamespace as Stub
from unittest.mock import AsyncMock

import pytest
from tests.unit.gate.gateworld import table
from tests.unit.world import World, facts, view

from redkeep.backup import absenthosts
from redkeep.backup.restore import finish
from redkeep.backup.restore.fill import shape
from redkeep.errors import RefusedError
from redkeep.model.state.lockholder import job_line
from redkeep.planning.backup.restore import facts_of, is_filled, lacks_stage
from redkeep.planning.hostfiles.acl import CLOSED, CLOSED_MARK


def closed(*servers, by=CLOSED):
    return [view(i, acl=("user redkeep on", f"user default {by}")) for i in servers]


@table(("changes", "running", "is_closed"), [
    ("open", [], False, False),
    ("all primaries are closed", closed(0, 2, 4), False, True),
    ("one by a mark", closed(0, 2) + closed(4, by=CLOSED_MARK), False, True),
    ("one is open", closed(0, 1, 3, 4, 5), False, False),
    ("a restore has one lock", [facts(2, lock_holder=job_line("a", "restore"))], True, False),
    ("another command has it", [facts(2, lock_holder=job_line("a", "apply"))], False, False),
])  # fmt: skip
def test_a_deployment_is_closed_only_if_every_primary_is(changes, running, is_closed, monkeypatch):
    world = World(monkeypatch, "cluster primary linked", changes)
    found = facts_of(world.observed)
    assert (found.running, found.closed, sorted(map(world.label, found.primaries))) == (
        running,
        is_closed,
        [0, 2, 4],
    )


@pytest.mark.parametrize(("record", "expected"), [
    (None, (False, False)), ({"id": "1"}, (False, False)), ({"later": []}, (False, True)),
    ({"stage": "filling", "later": []}, (False, False)), ({"stage": "filled", "later": []}, (True, False)),
])  # fmt: skip
def test_the_stage_of_a_record(record, expected):
    assert (is_filled({"restore": record}), lacks_stage({"restore": record})) == expected


OPEN, MARKED = ["user a on"], ["user a on", f"user b {CLOSED_MARK}"]


@table(("arguments", "files", "expected"), [
    ("one file was opened again", ["ID"], [(MARKED, 101), (OPEN, 101)], True),
    ("older than the backup", ["ID"], [(OPEN, 100)], False),
    ("still closed", ["ID"], [(MARKED, 101)], False),
    ("no users", ["ID"], [([], 101)], False),
    ("another backup", ["OTHER"], [(OPEN, 101)], False),
    ("the same second", ["--at", "1970-01-01T00:01:40+00:00"], [(OPEN, 101)], True),
    ("another second", ["--at", "1970-01-01T00:01:41+00:00"], [(OPEN, 101)], False),
])  # fmt: skip
async def test_whether_a_release_has_let_applications_in_again(arguments, files, expected, monkeypatch):
    monkeypatch.setattr(finish, "RestoreRequest", Stub(read=lambda *_, **__: Stub(arguments=arguments)))
    hosts = {
        i: Stub(
            saved_users=lambda _, users=users: users, run=AsyncMock(return_value=Stub(stdout=str(changed)))
        )
        for i, (users, changed) in enumerate(files)
    }
    servers = [Stub(host=host, paths=Stub(acl="/acl")) for host in ("off", *hosts)]
    into = Stub(
        deployment=Stub(unfinished=Stub(requests={"restore": {}}), fleet=Stub(hosts=hosts)),
        state=Stub(observed=Stub(facts=hosts), desired=Stub(servers=servers)),
    )
    assert await finish._was_reopened(into, Stub(id="ID", second=100)) == expected


def needs_replicas(good):
    return [view(0, config={"min-replicas-to-write": "2"}, info={"min_slaves_good_slaves": good})]


@table(("text", "changes", "refusal"), [
    ("no host is off", "standalone down replica replica", [], ""),
    ("a replica is off", "standalone primary linked off", [], ""),
    ("the primary is off", "standalone off replica replica", [], "most nodes"),
    ("it might have been replaced", "standalone primary off off", [], "most nodes"),
    ("a server follows an absent one", "sentinel primary replica,follows=2 off", [], "most nodes"),
    ("a second primary", "sentinel primary primary off", [], "most nodes"),
    ("enough replicas", "standalone primary linked off", needs_replicas("2"), ""),
    ("too few replicas", "standalone primary linked off", needs_replicas("1"), "too few replicas"),
])  # fmt: skip
def test_a_restore_without_some_hosts(text, changes, refusal, monkeypatch):
    world = World(monkeypatch, text, changes)
    with pytest.raises(RefusedError, match=refusal) if refusal else nullcontext():
        absenthosts.require_primaries(Stub(file="app.yaml"), world)
        absenthosts.require_writes(Stub(file="app.yaml"), world)


@table(("words", "given", "expected"), [
    ("healthy", "linked", {}, ""),
    ("only some keys", "linked", {"all": False}, "keys"),
    ("other shards", "linked", {"owners": {}}, "shape"),
    ("no files", "linked", {"aof": False}, "persistence"),
    ("Redis 6", "linked", {"multipart": False}, "restart"),
    ("a server is down", "down", {}, "restart"),
    ("a link is down", "replica", {}, "restart"),
    ("an edit waits", "linked", {"waits": True}, "restart"),
    ("apply has steps", "linked", {"steps": [1]}, "restart"),
    ("another command is unfinished", "linked", {"requests": {"reshard": {}}}, "restart"),
    ("it began with files", "linked", {"steps": [1], "requests": {"restore": {"files": True}}}, ""),
    ("it began without", "linked", {"requests": {"restore": {}}}, "restart"),
])  # fmt: skip
def test_primaries_restart_with_a_file_only_if_they_come_back_as_they_are(
    words, given, expected, monkeypatch
):
    world = World(monkeypatch, f"standalone primary linked {words}")
    monkeypatch.setattr(shape, "owners_of", lambda *_: given.get("owners", {1: 1}))
    monkeypatch.setattr(shape, "pending_steps", lambda _: given.get("steps"))
    deployment = Stub(
        spec=Stub(rdb=False, aof=given.get("aof", True)), edit=Stub(waits=given.get("waits")),
        unfinished=Stub(requests=given.get("requests", {})),
    )  # fmt: skip
    plan = Stub(options=Stub(replaces_all=given.get("all", True)), backup=Stub(snapshots=()))
    target = Stub(supports=lambda _: given.get("multipart", True))
    assert shape.obstacle_to_files(deployment, world, target, plan) == expected
