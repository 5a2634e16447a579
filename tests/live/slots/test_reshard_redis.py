"""``redkeep reshard`` with CLUSTER MIGRATION IMPORT, the atomic slot migration of Redis 8.4."""

from __future__ import annotations

import signal
import subprocess
import time
from collections.abc import Iterator
from functools import partial

import pytest

from tests.live.slots.resharding import Cluster, ModelWriter, deployed_cluster

pytestmark = [pytest.mark.live, pytest.mark.timeout(600)]


@pytest.fixture(scope="module")
def cluster(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Cluster]:
    with deployed_cluster(tmp_path_factory.mktemp("redis"), "{flavor: redis, source: bundled}") as deployed:
        yield deployed


def test_slots_move_atomically_while_a_client_writes(cluster: Cluster) -> None:
    before = cluster.owners()
    with ModelWriter(cluster) as writer:
        sources = f"{cluster.name(0)},{cluster.name(1)}"
        moved = cluster.reshard("--from", sources, "--to", cluster.name(2), "--slots", "900")
    assert (moved["moved_slots"], moved["method"]) == (900, "atomic")
    assert moved["moved_keys"] > 0
    assert len(cluster.owners()[2] - before[2]) == 900
    assert writer.writes
    assert not writer.errors
    cluster.assert_keys()


def test_short_max_pause_moves_key_by_key(cluster: Cluster) -> None:
    arguments = ("--from", cluster.name(2), "--to", cluster.name(0), "--slots", "200", "--max-pause", "15ms")
    assert cluster.reshard(*arguments)["method"] == "migrate"
    cluster.assert_keys()


def test_reshard_resumes_after_redkeep_is_killed_during_a_migration(cluster: Cluster) -> None:
    arguments = ("reshard", "--from", cluster.name(2), "--to", cluster.name(1), "--slots", "600")
    list_tasks = partial(cluster.admin(1).execute_command, "CLUSTER", "MIGRATION", "STATUS", "ALL")
    task_count_before = len(list_tasks())  # the list includes the finished tasks of other tests
    process = subprocess.Popen(
        list(cluster.run.argv(*arguments, "--yes")), cwd=cluster.run.folder, env=cluster.run.variables(),
        stdin=subprocess.DEVNULL, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL,
    )  # fmt: skip
    deadline = time.monotonic() + 60
    while len(list_tasks()) == task_count_before:
        assert time.monotonic() < deadline
        time.sleep(0.005)
    process.send_signal(signal.SIGKILL)
    process.wait()
    cluster.reshard("--from", cluster.name(2), "--to", cluster.name(1), "--slots", "600")
    assert sum(map(len, cluster.owners())) == 16384
    cluster.assert_keys()


def test_reshard_finishes_after_the_source_hangs(cluster: Cluster) -> None:
    """Redis retries the migration by itself, without losing keys."""
    pid = int(cluster.admin(0).info("server")["process_id"])
    arguments = ("--from", cluster.name(0), "--to", cluster.name(2), "--slots", "300")
    hang = f"sleep 1.4; kill -STOP {pid}; sleep 3; kill -CONT {pid}"
    with ModelWriter(cluster), subprocess.Popen(["sh", "-c", hang]):
        cluster.run("reshard", *arguments, "--yes")
    cluster.reshard(*arguments)
    cluster.assert_keys()
