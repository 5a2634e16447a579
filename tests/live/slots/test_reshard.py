"""``redkeep reshard`` on real Clusters: which slots move, by which method, and that no key or write is lost."""

from __future__ import annotations

import os
import signal
import time
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.cli import Redkeep
from tests.live.servers import until
from tests.live.site import StoredRequests
from tests.live.slots.resharding import ENGINES, Cluster, ModelWriter, deployed_cluster, key_in_slot

pytestmark = [pytest.mark.live, pytest.mark.timeout(600)]


each_engine = pytest.mark.parametrize("cluster", list(reversed(ENGINES)), indirect=True)


@pytest.fixture(scope="module", params=["valkey-9.1"])
def cluster(request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Cluster]:
    with deployed_cluster(tmp_path_factory.mktemp("reshard"), request.param) as deployed:
        yield deployed


def is_valkey(cluster: Cluster) -> bool:
    return "valkey" in cluster.run.file.read_text()


@pytest.mark.quick("valkey*-fastest")
@pytest.mark.parametrize("options", [(), ("--max-pause", "15ms")], ids=["fastest", "short pause"])
@each_engine
def test_slots_move_while_a_client_writes(cluster: Cluster, options: tuple[str, ...]) -> None:
    before = cluster.owners()
    with ModelWriter(cluster) as writer:
        moved = cluster.reshard(
            "--from",
            f"{cluster.name(0)},{cluster.name(1)}",
            "--to",
            cluster.name(2),
            "--slots",
            "900",
            *options,
        )
    assert moved["moved_slots"] == 900
    assert moved["moved_keys"] > 0
    assert moved["method"] == ("atomic" if is_valkey(cluster) and not options else "migrate")
    assert moved["longest_pause_ms"] is None
    after = cluster.owners()
    assert len(after[2] - before[2]) == 900
    assert len(before[0] - after[0]) == len(before[1] - after[1]) == 450
    assert writer.writes
    assert not writer.errors
    cluster.assert_keys()


def test_rebalance_gives_equal_shares_and_then_changes_nothing(cluster: Cluster) -> None:
    cluster.reshard("--rebalance")
    assert sorted(map(len, cluster.owners())) == [5461, 5461, 5462]
    assert cluster.reshard("--rebalance")["moved_slots"] == 0
    cluster.assert_keys()


def test_rebalance_by_keys_follows_the_weights(cluster: Cluster) -> None:
    cluster.reshard("--rebalance", "--by", "keys", "--weight", f"{cluster.name(0)}=2", "--max-pause", "20ms")
    keys = [int(cluster.admin(i).dbsize()) for i in range(3)]
    assert abs(keys[0] / sum(keys) - 0.5) < 0.04, keys
    assert (
        cluster.reshard("--rebalance", "--by", "keys", "--weight", f"{cluster.name(0)}=2")["moved_slots"] == 0
    )
    cluster.reshard("--rebalance", "--by", "memory")
    cluster.assert_keys()


@each_engine
def test_primary_gets_the_functions_before_its_first_slots(cluster: Cluster) -> None:
    """Applications load their functions on every primary, but a new primary has none."""
    code = "#!lua name=ours\nredis.register_function('twice', function(keys, args) return 2 * args[1] end)"
    for index in range(cluster.shards):
        cluster.admin(index).function_load(code)
    try:
        cluster.reshard("--empty", cluster.name(2))
        cluster.admin(2).function_flush()
        cluster.reshard("--rebalance")
        key = key_in_slot(min(cluster.owners()[2]), "s:any")
        assert cluster.admin(2).fcall("twice", 1, key, 21) == 42
    finally:
        for index in range(cluster.shards):
            cluster.admin(index).function_flush()


def test_probe_measures_the_longest_pause(cluster: Cluster) -> None:
    moved = cluster.reshard("--from", cluster.name(0), "--to", cluster.name(1), "--slots", "300", "--probe")
    assert moved["longest_pause_ms"] > 0
    assert moved["acknowledged"] > 0
    assert moved["lost"] == 0
    cluster.assert_keys()


def test_interrupted_reshard_continues_on_another_computer(cluster: Cluster, tmp_path: Path) -> None:
    before = cluster.owners()
    process = cluster.start_reshard(
        "--from", cluster.name(0), "--to", cluster.name(2), "--slots", "3000", "--max-pause", "15ms", "--yes"
    )
    until(lambda: len(_slots_of(cluster, 2)) > len(before[2]), seconds=60, what="the first slots")
    process.send_signal(signal.SIGINT)
    _, stderr = process.communicate(timeout=120)
    assert process.returncode == 130, stderr
    assert "run the same command again to finish" in stderr
    until(cluster.views_agree, seconds=60, what="views that agree")
    partly_moved = cluster.owners()
    assert len(before[2]) < len(partly_moved[2]) < len(before[2]) + 3000
    # another computer sees the unfinished reshard and completes it
    second_computer = Redkeep(tmp_path, environment=cluster.run.environment, timeout=300)
    second_computer.write((cluster.run.folder / "redkeep.yaml").read_text())
    for command in ("plan", "status"):
        assert any("unfinished" in s for s in second_computer(command, "--json").ok().json["suggestions"])
    second_computer("reshard", "--rebalance", "--yes").error(
        4, "a different reshard is unfinished", "--slots 3000"
    )
    applied = second_computer("apply", "--yes", "--json").ok().json
    assert (applied["steps"], applied["changed"]) == ([], True)
    assert len(cluster.owners()[2] - before[2]) == 3000
    assert cluster.reshard("--rebalance")["moved_slots"] > 0
    cluster.assert_keys()


def test_abandoned_reshard_is_not_continued(cluster: Cluster) -> None:
    before = len(cluster.owners()[2])
    process = cluster.start_reshard(
        "--from", cluster.name(1), "--to", cluster.name(2), "--slots", "3000", "--max-pause", "15ms", "--yes"
    )
    until(lambda: len(_slots_of(cluster, 2)) > before, seconds=60, what="the first slots")
    process.kill()
    process.communicate()
    cluster.reshard("--abandon")
    assert len(cluster.owners()[2]) < before + 3000
    assert cluster.reshard()["moved_slots"] == 0
    cluster.reshard("--rebalance")
    cluster.assert_keys()


def test_unfinished_reshard_to_a_removed_shard_must_be_abandoned(cluster: Cluster) -> None:
    """Simulates a shard that was removed from the deployment file meanwhile."""
    stored = StoredRequests(cluster.admin(0))
    stored.put(
        reshard={"at": "2026-01-01T00:00:00+00:00", "request": "--rebalance", "slots": {"local:1": "5-9"}}
    )
    cluster.run("reshard", "--yes").error(4, "moves slots to local:1", "--rebalance", "--abandon")
    cluster.run("reshard", "--rebalance", "--yes").error(4, "moves slots to local:1")
    cluster.reshard("--abandon")
    assert stored.requests == {}
    cluster.assert_keys()


def test_reshard_finishes_after_the_target_hangs_for_a_second(cluster: Cluster) -> None:
    before = cluster.owners()
    process = cluster.start_reshard(
        "--from", cluster.name(0), "--to", cluster.name(1), "--slots", "2500", "--max-pause", "15ms", "--yes"
    )
    until(lambda: len(_slots_of(cluster, 1)) > len(before[1]), seconds=60, what="the first slots")
    pid = int(cluster.admin(1).info("server")["process_id"])
    os.kill(pid, signal.SIGSTOP)
    time.sleep(1.2)
    os.kill(pid, signal.SIGCONT)
    _, stderr = process.communicate(timeout=180)
    if process.returncode:  # if the command failed, the next run finishes the reshard
        cluster.reshard()
    assert len(cluster.owners()[1] - before[1]) == 2500, stderr
    cluster.reshard("--rebalance")
    cluster.assert_keys()


def test_moving_a_large_key_needs_confirmation(cluster: Cluster) -> None:
    slot = max(cluster.owners()[0])
    key = key_in_slot(slot, "h:huge")
    client = cluster.client()
    fields = 120_000
    for start in range(0, fields, 10_000):
        client.hset(key, mapping={f"f{n}": n for n in range(start, start + 10_000)})
    try:
        arguments = (
            "--from",
            cluster.name(0),
            "--to",
            cluster.name(1),
            "--slots",
            "5",
            "--max-pause",
            "15ms",
        )
        refused = cluster.run("reshard", *arguments)
        assert refused.status == 4, refused.transcript  # no terminal for the confirmation
        moved = cluster.reshard(*arguments)
        assert moved["moved_slots"] == 5
        assert client.hlen(key) == fields
    finally:
        client.delete(key)
        client.close()
    cluster.assert_keys()


def test_large_key_moves_together_with_small_ones(cluster: Cluster) -> None:
    """The engine imports the large key's slot atomically. Meanwhile, the node cannot mark other slots as importing."""
    key = key_in_slot(max(cluster.owners()[0]), "h:huge")
    with cluster.client() as client:
        for start in range(0, 300_000, 10_000):
            client.hset(key, mapping={f"f{n}": n for n in range(start, start + 10_000)})
        try:
            sources = f"{cluster.name(0)},{cluster.name(1)}"
            moved = cluster.reshard(
                "--from", sources, "--to", cluster.name(2), "--slots", "1200", "--max-pause", "15ms"
            )
            assert moved["moved_slots"] == 1200
            assert moved["method"] == "atomic+migrate"
            assert client.hlen(key) == 300_000
        finally:
            client.delete(key)
    cluster.assert_keys()


def test_invalid_options_are_refused(cluster: Cluster) -> None:
    run = cluster.run
    run("reshard", "--to", cluster.name(0)).error(2, "--from, --to and --slots must be used together")
    run("reshard", "--by", "keys").error(2, "--by and --weight are for --rebalance", "add --rebalance")
    run("reshard", "--rebalance", "--empty", cluster.name(0)).error(2, "cannot be combined")
    run("reshard", "--rebalance", "--by", "luck").error(2, "luck")
    run("reshard", "--rebalance", "--weight", "x").error(2, "invalid weight: x")
    run("reshard", "--rebalance", "--max-pause", "soon").error(2, "invalid duration: soon")
    run("reshard", "--empty", "nowhere:1", "--yes").error(2, "no such node: nowhere:1", cluster.name(0))
    run("reshard", "--from", cluster.name(0), "--to", cluster.name(1), "--slots", "16000", "--yes").error(
        2, "the sources have only"
    )
    run("reshard", "--from", cluster.name(0), "--to", cluster.name(0), "--slots", "1", "--yes").error(
        2, "are the same shard"
    )
    run("reshard", "--rebalance", "--weight", f"{cluster.name(0)}=2").error(4, "not an interactive terminal")
    assert cluster.reshard()["moved_slots"] == 0
    cluster.assert_keys()


@each_engine
def test_primary_without_slots_stays_a_primary(cluster: Cluster) -> None:
    """By default, an emptied primary would permanently become a replica of the node that got its last slot."""
    for index in range(cluster.shards):
        cluster.admin(index).config_set("cluster-allow-replica-migration", "yes")
    cluster.reshard("--empty", cluster.name(2))
    assert cluster.admin(2).info("replication")["role"] == "master"
    assert cluster.admin(2).config_get("cluster-allow-replica-migration") == {
        "cluster-allow-replica-migration": "yes"
    }
    assert cluster.run("plan", "--json").ok().json["steps"] == []
    cluster.reshard("--rebalance")
    assert sorted(map(len, cluster.owners())) == [5461, 5461, 5462]
    cluster.assert_keys()


def _slots_of(cluster: Cluster, index: int) -> set[int]:
    return cluster.claimed_slots()[index]


@pytest.mark.quick
def test_reshard_is_refused_without_cluster_mode(tmp_path: Path) -> None:
    run = Redkeep(tmp_path)
    run.write("mode: standalone\nhosts: [local]\n")
    run("reshard", "--rebalance", "--yes").error(2, "only a deployment with mode: cluster has hash slots")
