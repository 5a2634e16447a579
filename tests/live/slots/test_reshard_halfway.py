"""Slots in every state of an interrupted move. A slot is "open" on a server that marks it MIGRATING or IMPORTING.

The next ``redkeep reshard`` finishes or repairs the move without losing a key.
"""

from __future__ import annotations

import base64
import json
import os
import random
import signal
import stat
import subprocess
import time
from collections.abc import Iterator
from functools import partial
from pathlib import Path
from typing import Any

import pytest

from redkeep.model.plan import STAGES
from tests.live.servers import until
from tests.live.slots.resharding import ENGINES, Cluster, deployed_cluster, key_in_slot

pytestmark = [pytest.mark.live, pytest.mark.timeout(600)]


@pytest.fixture(scope="module", params=ENGINES)
def cluster(request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Cluster]:
    with deployed_cluster(tmp_path_factory.mktemp("halfway"), request.param, keys=900) as deployed:
        yield deployed


class Slot:
    """A slot with a few keys, about to move from the first shard to the second."""

    def __init__(self, cluster: Cluster, count: int = 4) -> None:
        self.cluster = cluster
        self.number = random.choice(sorted(cluster.claimed_slots()[0]))
        self.scratch_key = key_in_slot(self.number, "s:copy")
        self.keys = [key_in_slot(self.number, f"s:slot{i}") for i in range(count)]
        self.source, self.target = cluster.admin(0), cluster.admin(1)
        self.source_id, self.target_id, self.third_id = cluster.ids()
        for key in self.keys:
            self.source.set(key, f"value of {key}")
            cluster.model[key] = f"value of {key}"

    def set_importing(self) -> None:
        self.target.execute_command("CLUSTER", "SETSLOT", self.number, "IMPORTING", self.source_id)

    def set_importing_without_owner(self) -> None:
        """Leaves the slot without an owner on the target, as after a failover of the source."""
        with self.target.pipeline(transaction=True) as transaction:
            transaction.execute_command("CLUSTER", "DELSLOTS", self.number)
            transaction.execute_command("CLUSTER", "SETSLOT", self.number, "IMPORTING", self.source_id)
            transaction.execute()

    def set_migrating(self) -> None:
        self.source.execute_command("CLUSTER", "SETSLOT", self.number, "MIGRATING", self.target_id)

    def move(self, *keys: str) -> None:
        arguments = (
            "127.0.0.1",
            self.cluster.first + 1,
            "",
            0,
            5000,
            "AUTH2",
            "redkeep",
            self.cluster.admin_password,
        )
        self.source.execute_command("MIGRATE", *arguments, "KEYS", *keys)

    def move_all(self) -> None:
        """Also moves the slot's older keys, because a server that loses a slot deletes the keys left in it."""
        self.move(*self.source.execute_command("CLUSTER", "GETKEYSINSLOT", self.number, 1000))

    def write_at_target(self, key: str, value: str) -> None:
        connection = self.target.connection_pool.get_connection()
        try:
            for command in (("ASKING",), ("SET", key, value)):
                connection.send_command(*command)
                connection.read_response()
        finally:
            self.target.connection_pool.release(connection)

    def set_stable(self, node: Any) -> None:
        node.execute_command("CLUSTER", "SETSLOT", self.number, "STABLE")


def repair(cluster: Cluster) -> dict[str, Any]:
    """Runs ``reshard`` and returns its report. Asserts that the keys are intact and no slot stays open."""
    result = cluster.reshard()
    if not result["settled_slots"]:
        # the servers repaired the slot first, and gossip might still be spreading the change
        until(cluster.views_agree, what="views that agree")
    cluster.owners()
    cluster.assert_keys()
    assert cluster.reshard()["settled_slots"] == 0
    return result


def test_slot_open_only_at_the_source_goes_to_the_target(cluster: Cluster) -> None:
    slot = Slot(cluster)
    slot.set_importing()
    slot.set_migrating()
    slot.move(*slot.keys[:2])
    slot.set_stable(slot.target)  # as after a failover of the target
    result = repair(cluster)
    assert result["settled_slots"] == 1
    assert cluster.owner_of(slot.number) == 1


def test_slot_open_only_at_the_target_stays_at_the_source(cluster: Cluster) -> None:
    slot = Slot(cluster)
    slot.set_importing()
    slot.set_migrating()
    slot.move(*slot.keys[:2])
    slot.set_stable(slot.source)  # as after a failover of the source
    assert repair(cluster)["settled_slots"] == 1
    assert cluster.owner_of(slot.number) == 0


def test_slot_open_at_the_target_without_moved_keys_stays_at_the_source(cluster: Cluster) -> None:
    slot = Slot(cluster)
    slot.set_importing()
    assert repair(cluster)["settled_slots"] == 1
    assert cluster.owner_of(slot.number) == 0


@pytest.mark.parametrize("open_at_source", [True, False], ids=["open at both sides", "at the target only"])
def test_slot_without_an_owner_at_the_target_is_repaired(cluster: Cluster, open_at_source: bool) -> None:
    """The target answers CLUSTERDOWN for all keys of the slot."""
    slot = Slot(cluster)
    slot.set_importing()
    slot.set_migrating()
    slot.move(*slot.keys[:2])
    slot.set_importing_without_owner()
    if not open_at_source:
        slot.set_stable(slot.source)
    assert repair(cluster)["settled_slots"] == 1
    assert cluster.owner_of(slot.number) == (1 if open_at_source else 0)


def test_slot_open_at_both_sides_goes_to_the_target(cluster: Cluster) -> None:
    slot = Slot(cluster)
    slot.set_importing()
    slot.set_migrating()
    slot.move(*slot.keys[:3])
    assert repair(cluster)["settled_slots"] == 1
    assert cluster.owner_of(slot.number) == 1


@pytest.mark.safety("valkey*")
@pytest.mark.parametrize("open_at_source", [True, False], ids=["open", "no marks"])
def test_key_on_both_source_and_target_has_both_values_saved(cluster: Cluster, open_at_source: bool) -> None:
    slot = Slot(cluster)
    slot.set_importing()
    slot.set_migrating()
    slot.write_at_target(slot.keys[0], "what the target has")
    if not open_at_source:
        slot.set_stable(slot.source)
        slot.set_stable(slot.target)
    result = repair(cluster)
    assert result["both_sides"]["keys"] == 1
    saved = Path(result["both_sides"]["saved"])
    assert stat.S_IMODE(saved.stat().st_mode) == 0o600
    assert saved.is_relative_to(cluster.run.folder / ".redkeep")
    (line,) = saved.read_text().splitlines()
    entry = json.loads(line)
    assert base64.b64decode(entry["key"]).decode() == slot.keys[0]
    assert entry["differ"]
    # the discarded value can be recovered
    for side, value in (("kept", f"value of {slot.keys[0]}"), ("given_up", "what the target has")):
        owner = cluster.admin(cluster.owner_of(slot.number))
        owner.restore(slot.scratch_key, 0, base64.b64decode(entry[side]["dump"]), replace=True)
        assert owner.get(slot.scratch_key) == value
        owner.delete(slot.scratch_key)


def test_slot_reassigned_only_at_the_target_goes_to_the_target(cluster: Cluster) -> None:
    slot = Slot(cluster)
    slot.set_importing()
    slot.set_migrating()
    slot.move_all()
    slot.target.execute_command("CLUSTER", "SETSLOT", slot.number, "NODE", slot.target_id)
    repair(cluster)
    assert cluster.owner_of(slot.number) == 1


def test_slot_reassigned_only_at_the_source_goes_to_the_target(cluster: Cluster) -> None:
    slot = Slot(cluster)
    slot.set_importing()
    slot.set_migrating()
    slot.move_all()
    slot.source.execute_command("CLUSTER", "SETSLOT", slot.number, "NODE", slot.target_id)
    # A Valkey target claims the slot by itself, sometimes before Redkeep runs.
    assert repair(cluster)["settled_slots"] in (0, 1)
    assert cluster.owner_of(slot.number) == 1


def test_slots_that_another_tool_left_open_are_repaired(cluster: Cluster) -> None:
    """An interrupted redis-cli leaves one slot half moved, and others already marked."""
    slots = [Slot(cluster) for _ in range(6)]
    for slot in {s.number: s for s in slots}.values():  # random slots might repeat
        slot.set_importing()
        slot.set_migrating()
    slots[0].move(slots[0].keys[0])
    third = cluster.admin(2)
    unrelated_slot = random.choice(sorted(cluster.claimed_slots()[2]))
    third.execute_command("CLUSTER", "SETSLOT", unrelated_slot, "MIGRATING", slots[0].source_id)
    assert repair(cluster)["settled_slots"] == len({s.number for s in slots}) + 1


#: Number of kills per test. Increase it for a longer soak test.
RESHARD_KILLS = int(os.environ.get("REDKEEP_TOOL_KILLS", "2"))
SERVER_KILLS = int(os.environ.get("REDKEEP_SERVER_KILLS", "2"))


@pytest.mark.timeout(600 + 30 * RESHARD_KILLS)
def test_reshard_killed_at_random_times_resumes(cluster: Cluster) -> None:
    """After repeated kill -9, the resumed ``reshard`` moves exactly the requested number of slots."""
    killed = 0
    while killed < RESHARD_KILLS:
        cluster.reshard("--rebalance")
        before = cluster.owners()
        arguments = ["--from", cluster.name(0), "--to", cluster.name(2), "--slots", "2000", "--yes"]
        while killed < RESHARD_KILLS:
            process = cluster.start_reshard(*arguments)
            exited = _exited_during_move(process, random.uniform(0.0, 0.5))
            process.kill()
            process.communicate()
            if exited:
                break
            killed += 1
            arguments = ["--yes"]  # resume
        cluster.reshard()
        assert len(cluster.owners()[2] - before[2]) == 2000
        cluster.assert_keys()


@pytest.mark.timeout(600 + 60 * SERVER_KILLS)
@pytest.mark.parametrize("engine", ENGINES)
def test_reshard_finishes_after_a_server_is_killed_at_random_times(tmp_path: Path, engine: str) -> None:
    """The server restarts from its append-only file, and the next run finishes the move."""
    with deployed_cluster(tmp_path, engine, keys=900, persistence="aof") as cluster:
        for count in range(SERVER_KILLS):
            options = [] if count % 2 else ["--max-pause", "15ms"]
            before = cluster.owners()
            source, target = ((0, 2), (2, 0))[len(before[0]) < len(before[2])]
            server_pid = cluster.admin(random.choice((source, target))).info("server")["process_id"]
            arguments = [
                "--from",
                cluster.name(source),
                "--to",
                cluster.name(target),
                "--slots",
                "2000",
                *options,
            ]
            process = cluster.start_reshard(*arguments, "--yes")
            _exited_during_move(process, random.uniform(0.0, 0.5))
            os.kill(int(server_pid), signal.SIGKILL)
            process.communicate(timeout=300)
            if process.returncode:
                until(partial(_reshard_succeeds, cluster, options), seconds=120, what="the next run")
            until(cluster.views_agree, seconds=60, what="views that agree")
            assert len(cluster.owners()[target] - before[target]) == 2000
            cluster.assert_keys()


def _reshard_succeeds(cluster: Cluster, options: list[str]) -> bool:
    return cluster.run("reshard", *options, "--yes").status == 0


def _exited_during_move(process: subprocess.Popen[str], seconds: float) -> bool:
    """Waits until ``seconds`` after the slots start to move. Returns whether the process has exited."""
    assert process.stderr is not None
    for line in process.stderr:
        if line.startswith(STAGES["move"]):
            time.sleep(seconds)
            return process.poll() is not None
    process.wait()  # no slots were left to move
    return True
