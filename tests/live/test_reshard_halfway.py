"""Slots in every state of an interrupted move. The next ``redkeep reshard`` finishes or repairs them without losing a
key.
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
import redis

from tests.live.resharding import ENGINES, Cluster, cluster, key_in
from tests.live.servers import until

pytestmark = [pytest.mark.live, pytest.mark.timeout(600)]


@pytest.fixture(scope="module", params=ENGINES)
def made(request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Cluster]:
    with cluster(tmp_path_factory.mktemp("halfway"), request.param, keys=900) as found:
        yield found


class Slot:
    """A slot with a few keys, about to move from the first shard to the second."""

    def __init__(self, on: Cluster, count: int = 4) -> None:
        self.on = on
        self.number = random.choice(sorted(on.claimed_slots()[0]))
        self.copy = key_in(self.number, "s:copy")
        self.keys = [key_in(self.number, f"s:slot{i}") for i in range(count)]
        self.source, self.target = on.admin(0), on.admin(1)
        self.source_id, self.target_id, self.third_id = on.ids()
        for key in self.keys:
            self.source.set(key, f"value of {key}")
            on.model[key] = f"value of {key}"

    def importing(self) -> None:
        self.target.execute_command("CLUSTER", "SETSLOT", self.number, "IMPORTING", self.source_id)

    def importing_without_owner(self) -> None:
        """Leaves the slot without an owner on the target, as after a failover of the source."""
        with self.target.pipeline(transaction=True) as together:
            together.execute_command("CLUSTER", "DELSLOTS", self.number)
            together.execute_command("CLUSTER", "SETSLOT", self.number, "IMPORTING", self.source_id)
            together.execute()

    def migrating(self) -> None:
        self.source.execute_command("CLUSTER", "SETSLOT", self.number, "MIGRATING", self.target_id)

    def move(self, *keys: str) -> None:
        arguments = ("127.0.0.1", self.on.first + 1, "", 0, 5000, "AUTH2", "redkeep", self.on.admin_password)
        self.source.execute_command("MIGRATE", *arguments, "KEYS", *keys)

    def move_all(self) -> None:
        """Includes keys that were in the slot before, because the engine deletes keys left on the old owner."""
        self.move(*self.source.execute_command("CLUSTER", "GETKEYSINSLOT", self.number, 1000))

    def write_at_target(self, key: str, value: str) -> None:
        connection = self.target.connection_pool.get_connection()
        try:
            for command in (("ASKING",), ("SET", key, value)):
                connection.send_command(*command)
                connection.read_response()
        finally:
            self.target.connection_pool.release(connection)

    def lose_marks(self, at: Any) -> None:
        at.execute_command("CLUSTER", "SETSLOT", self.number, "STABLE")


def repair(made: Cluster) -> dict[str, Any]:
    found = made.reshard()
    if not found["settled_slots"]:
        # the servers repaired the slot first, and gossip may still be spreading the change
        until(made.agreed, what="views that agree")
    made.owners()
    made.check()
    assert made.reshard()["settled_slots"] == 0
    return found


def test_migrating_at_the_source_only(made: Cluster) -> None:
    slot = Slot(made)
    slot.importing()
    slot.migrating()
    slot.move(*slot.keys[:2])
    slot.lose_marks(slot.target)  # as after a failover of the target
    found = repair(made)
    assert found["settled_slots"] == 1
    assert made.owner_of(slot.number) == 1


def test_importing_at_the_destination_only(made: Cluster) -> None:
    slot = Slot(made)
    slot.importing()
    slot.migrating()
    slot.move(*slot.keys[:2])
    slot.lose_marks(slot.source)  # as after a failover of the source
    assert repair(made)["settled_slots"] == 1
    assert made.owner_of(slot.number) == 0


def test_importing_at_the_destination_without_a_key_there(made: Cluster) -> None:
    slot = Slot(made)
    slot.importing()
    assert repair(made)["settled_slots"] == 1
    assert made.owner_of(slot.number) == 0


@pytest.mark.parametrize("marked", [True, False], ids=["open at both sides", "at the destination only"])
def test_a_destination_that_knows_no_owner(made: Cluster, marked: bool) -> None:
    """It answers CLUSTERDOWN for all keys of the slot."""
    slot = Slot(made)
    slot.importing()
    slot.migrating()
    slot.move(*slot.keys[:2])
    slot.importing_without_owner()
    if not marked:
        slot.lose_marks(slot.source)
    assert repair(made)["settled_slots"] == 1
    assert made.owner_of(slot.number) == (1 if marked else 0)


def test_open_at_both_sides(made: Cluster) -> None:
    slot = Slot(made)
    slot.importing()
    slot.migrating()
    slot.move(*slot.keys[:3])
    assert repair(made)["settled_slots"] == 1
    assert made.owner_of(slot.number) == 1


@pytest.mark.parametrize("marked", [True, False], ids=["open", "no marks"])
def test_a_key_on_both_sides(made: Cluster, marked: bool) -> None:
    slot = Slot(made)
    slot.importing()
    slot.migrating()
    slot.write_at_target(slot.keys[0], "what the target has")
    if not marked:
        slot.lose_marks(slot.source)
        slot.lose_marks(slot.target)
    found = repair(made)
    assert found["both_sides"]["keys"] == 1
    saved = Path(found["both_sides"]["saved"])
    assert stat.S_IMODE(saved.stat().st_mode) == 0o600
    assert saved.is_relative_to(made.run.folder / ".redkeep")
    (line,) = saved.read_text().splitlines()
    entry = json.loads(line)
    assert base64.b64decode(entry["key"]).decode() == slot.keys[0]
    assert entry["differ"]
    # the discarded value can be recovered
    for side, value in (("kept", f"value of {slot.keys[0]}"), ("given_up", "what the target has")):
        owner = made.admin(made.owner_of(slot.number))
        owner.restore(slot.copy, 0, base64.b64decode(entry[side]["dump"]), replace=True)
        assert owner.get(slot.copy) == value
        owner.delete(slot.copy)


def test_the_owner_changed_at_the_target_only(made: Cluster) -> None:
    slot = Slot(made)
    slot.importing()
    slot.migrating()
    slot.move_all()
    slot.target.execute_command("CLUSTER", "SETSLOT", slot.number, "NODE", slot.target_id)
    repair(made)
    assert made.owner_of(slot.number) == 1


def test_the_owner_changed_at_the_source_only(made: Cluster) -> None:
    slot = Slot(made)
    slot.importing()
    slot.migrating()
    slot.move_all()
    slot.source.execute_command("CLUSTER", "SETSLOT", slot.number, "NODE", slot.target_id)
    assert repair(made)["settled_slots"] in (
        0,
        1,
    )  # a Valkey target claims the slot by itself, sometimes before Redkeep runs
    assert made.owner_of(slot.number) == 1


def test_many_slots_that_another_tool_left_open(made: Cluster) -> None:
    """An interrupted redis-cli leaves one slot half moved, and others already marked."""
    slots = [Slot(made) for _ in range(6)]
    for slot in {s.number: s for s in slots}.values():  # random slots may repeat
        slot.importing()
        slot.migrating()
    slots[0].move(slots[0].keys[0])
    third = made.admin(2)
    strange = random.choice(sorted(made.claimed_slots()[2]))
    third.execute_command("CLUSTER", "SETSLOT", strange, "MIGRATING", slots[0].source_id)
    assert repair(made)["settled_slots"] == len({s.number for s in slots}) + 1


#: Number of kills per test. Increase it for a longer soak test.
TOOL_KILLS = int(os.environ.get("REDKEEP_TOOL_KILLS", "2"))
SERVER_KILLS = int(os.environ.get("REDKEEP_SERVER_KILLS", "2"))


@pytest.mark.timeout(600 + 30 * TOOL_KILLS)
@pytest.mark.parametrize("options", [[], ["--max-pause", "15ms"]], ids=["fastest", "short pause"])
def test_the_tool_killed_at_random_instants(made: Cluster, options: list[str]) -> None:
    """After repeated kill -9, each request is completed as originally planned."""
    killed = 0
    while killed < TOOL_KILLS:
        made.reshard("--rebalance", *options)
        before = made.owners()
        arguments = ["--from", made.name(0), "--to", made.name(2), "--slots", "2000", "--yes", *options]
        while killed < TOOL_KILLS:
            process = _start_reshard(made, *arguments)
            ended = _exited_after(process, "stage", random.uniform(0.0, 0.5))
            process.kill()
            process.communicate()
            if ended:
                break
            killed += 1
            arguments = ["--yes", *options]  # resume
        made.reshard(*options)
        assert len(made.owners()[2] - before[2]) == 2000
        made.check()


@pytest.mark.timeout(600 + 60 * SERVER_KILLS)
@pytest.mark.parametrize("engine", ENGINES)
def test_a_server_killed_at_random_instants(tmp_path: Path, engine: str) -> None:
    """The server restarts from its append-only file, and the next run finishes the move."""
    with cluster(tmp_path, engine, keys=900, persistence="aof") as made:
        for count in range(SERVER_KILLS):
            options = [] if count % 2 else ["--max-pause", "15ms"]
            before = made.owners()
            source, target = ((0, 2), (2, 0))[len(before[0]) < len(before[2])]
            victim = made.admin(random.choice((source, target))).info("server")["process_id"]
            arguments = ["--from", made.name(source), "--to", made.name(target), "--slots", "2000", *options]
            process = _start_reshard(made, *arguments, "--yes")
            _exited_after(process, "stage", random.uniform(0.0, 0.5))
            os.kill(int(victim), signal.SIGKILL)
            process.communicate(timeout=300)
            if process.returncode:
                until(partial(_finishes, made, options), seconds=120, what="the next run")
            until(lambda: settled(made), seconds=60, what="the views")
            assert len(made.owners()[target] - before[target]) == 2000
            made.check()


def _finishes(made: Cluster, options: list[str]) -> bool:
    return made.run("reshard", *options, "--yes").status == 0


def settled(made: Cluster) -> bool:
    try:
        made.owners()
    except (AssertionError, redis.RedisError):
        return False
    return True


def _start_reshard(made: Cluster, *arguments: str) -> subprocess.Popen[str]:
    return subprocess.Popen(
        list(made.run.argv("reshard", *arguments)),
        cwd=made.run.folder,
        env=made.run.variables(),
        stdin=subprocess.DEVNULL,
        stdout=subprocess.DEVNULL,
        stderr=subprocess.PIPE,
        text=True,
    )


def _exited_after(process: subprocess.Popen[str], word: str, seconds: float) -> bool:
    """Waits until ``seconds`` after the process prints ``word``. Returns whether the process has exited."""
    assert process.stderr is not None
    for line in process.stderr:
        if line.startswith(word):
            time.sleep(seconds)
            break
    return process.poll() is not None
