"""What ``begin_change`` requires of the hosts before each command that can lose data."""

from types import SimpleNamespace as Stub
from unittest.mock import AsyncMock, Mock

import pytest
from tests.unit.world import World, folder

from redkeep.run import door

CHECKS = {
    "require_unlocked": "unlocked", "require_majority": "majority", "require_all_hosts": "all", "check_identity": "file",
    "check_owner": "owner", "refuse_conflict": "conflict",
}  # fmt: skip
ALL, RESTORING = "unlocked; majority; all", {"restore": {"id": "1", "stage": "filling"}}


@pytest.mark.parametrize(("command", "requests", "changes", "expected"), [
    ("apply", {}, [], "unlocked; majority; conflict"),
    ("restart", {}, [], f"{ALL}; file; conflict"),
    ("reshard", {}, [], f"{ALL}; file; conflict"),
    ("reshard", {}, [folder(0, "displaced_folders")], f"{ALL}; file; RefusedError"),
    ("rescue redis --into", {}, [], f"{ALL}; owner; conflict"),
    ("migrate", {}, [], f"{ALL}; owner; conflict"),
    ("restore", RESTORING, [], "unlocked; majority; owner; conflict"),
    ("switchover", {}, [], "unlocked; majority; owner; conflict"),
    ("promote", RESTORING, [], "unlocked; owner"),
    ("salvage", {}, [], "unlocked; owner"),
    ("backup now", RESTORING, [], "unlocked; RefusedError"),
    ("kept restore", RESTORING, [], "unlocked; RefusedError"),
    ("migrate", RESTORING, [], "unlocked; RefusedError"),
    ("release", {"reshard": {"a": 1}}, [], "unlocked; RefusedError"),
])  # fmt: skip
async def test_a_command_passes_its_guards(command, requests, changes, expected, monkeypatch):
    world = World(monkeypatch, "cluster primary linked", changes)
    for name, word in CHECKS.items():
        monkeypatch.setattr(door, name, lambda *_, word=word, **__: world.record(word))
    for name in ("check_hosts", "check_names", "stored_migration"):
        monkeypatch.setattr(door, name, Mock(return_value=None))
    monkeypatch.setattr(door, "migration_facts", AsyncMock(return_value=None))
    deployment = Mock(unfinished=Stub(requests=requests), edit=Stub(waits=False))
    deployment.spec = world.desired.spec

    async def begin_and_lock():
        await door.begin_change(deployment, command, Mock(desired=world.desired, observed=world.observed))
        deployment.allow_changes.call_args.args[0]()

    await world.check(begin_and_lock(), expected)
