"""``apply`` changes the number of shards or replicas while an application writes, and loses no acknowledged write."""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest
from redis import Redis

from redkeep.meter.load import connect
from tests.cli import Redkeep, delete_removed_data
from tests.ports import free_block
from tests.writing import access_of, writing

pytestmark = [pytest.mark.live, pytest.mark.timeout(300)]


class ScalingSite:
    """A local deployment whose deployment file the tests rewrite."""

    def __init__(self, folder: Path, mode: str) -> None:
        self.port = free_block(12)
        self.mode, self.name = mode, f"scale-{self.port}"
        self.run = Redkeep(folder, environment={"HOME": str(folder)})

    def write(self, **keys: Any) -> None:
        lines = [f"name: {self.name}", f"mode: {self.mode}", "hosts: [local]", f"port: {self.port}"]
        lines += [f"{k}: {v}" for k, v in ({"sentinel_port": self.port + 6} | keys).items()]
        self.run.write("\n".join(lines) + "\n")

    def apply(self, **keys: Any) -> list[dict[str, Any]]:
        """Runs ``apply`` and returns its steps. Asserts that a second run has none."""
        self.write(**keys)
        applied = self.run("apply", "--yes", "--json").ok().json
        assert applied["verified"]["ok"], applied["verified"]
        assert self.run("apply", "--yes", "--json").ok().json["steps"] == []
        return list(applied["steps"])

    def nodes(self, role: str = "") -> dict[str, dict[str, Any]]:
        nodes = self.run("status", "--json").ok().json["nodes"]
        return {n["name"]: n for n in nodes if role in ("", n["role"])}

    def admin(self, name: str) -> Any:
        password = self.run("url", "--user", "admin", "--reveal", "--json").ok().json["password"]
        return Redis(
            port=int(name.partition(":")[2]), username="redkeep", password=password, decode_responses=True
        )

    def member_addresses(self) -> set[str]:
        """Returns all addresses that any Cluster node lists."""
        lines = [
            line
            for name in self.nodes()
            for line in str(self.admin(name).execute_command("CLUSTER", "NODES")).splitlines()
        ]
        return {line.split()[1].partition("@")[0] for line in lines}


def deployed(folder: Path, mode: str) -> Iterator[ScalingSite]:
    site = ScalingSite(folder, mode)
    try:
        site.apply()
        yield site
    finally:
        site.run("destroy", "--yes", "--delete-data").ok()
        delete_removed_data(site.name)


@pytest.fixture(scope="module")
def cluster(tmp_path_factory: pytest.TempPathFactory) -> Iterator[ScalingSite]:
    yield from deployed(tmp_path_factory.mktemp("cluster"), "cluster")


@pytest.fixture
def sentinel(tmp_path: Path) -> Iterator[ScalingSite]:
    yield from deployed(tmp_path, "sentinel")


@pytest.mark.safety
def test_adding_and_removing_a_shard_loses_no_write(cluster: ScalingSite) -> None:
    with writing(access_of(cluster.run)) as load:
        cluster.write(shards=4)
        plan = cluster.run("plan", "--json").ok().json
        moves = [s for s in plan["steps"] if s["action"] == "move-slots"]
        assert all("keys" in s["why"] and "new shard" in s["why"] for s in moves)
        assert plan["moves"]["slots"] == 4096
        steps = cluster.apply(shards=4)
        assert [s["action"] for s in steps].count("move-slots") == len(moves) == 3
        assert sorted(n["slots"] for n in cluster.nodes("primary").values()) == [4096] * 4
        assert {n["slots"] for n in cluster.nodes("replica").values()} == {0}
        cluster.write(shards=3)  # until apply, the nodes that leave are members like the others
        assert cluster.run("status", "--json").json["problems"] == []
        assert "foreign-node" not in {f["rule"] for f in cluster.run("check", "--json").json["findings"]}
        steps = cluster.apply(shards=3)
    assert load.acknowledged > 500
    assert load.lost() == 0
    removed = {s["node"] for s in steps if s["action"] == "remove-node"}
    assert len(removed) == 2
    assert len(cluster.member_addresses()) == 6
    assert sorted(n["slots"] for n in cluster.nodes("primary").values()) == [5461, 5461, 5462]


async def test_the_writers_know_the_cluster_before_their_first_write(cluster: ScalingSite) -> None:
    client = await connect(access_of(cluster.run))
    try:
        assert len(client.get_primaries()) == 3
    finally:
        await client.aclose()


def test_adding_and_removing_replicas_keeps_a_promoted_replica(cluster: ScalingSite) -> None:
    with writing(access_of(cluster.run)) as load:
        steps = cluster.apply(replicas=2)
        assert not any(s["destructive"] for s in steps)
        assert len(cluster.nodes("replica")) == 6
        promoted = min(cluster.nodes("replica").values(), key=lambda n: n["name"])
        cluster.admin(promoted["name"]).execute_command("CLUSTER", "FAILOVER")
        steps = cluster.apply(replicas=1)
    assert load.lost() == 0
    removed = [s["node"] for s in steps if s["action"] == "remove-node"]
    assert len(removed) == 3
    assert promoted["name"] not in removed, "the promoted replica must stay"
    assert len(cluster.member_addresses()) == 6


def test_add_and_remove_sentinels_and_replicas(sentinel: ScalingSite) -> None:
    with writing(access_of(sentinel.run), streams=1) as load:
        sentinel.apply(sentinels=5, replicas=3)
        assert {e["quorum"] for e in _primary_entries(sentinel)} == {3}
        sentinel.apply(sentinels=3, replicas=1)
    assert load.lost() == 0
    entries = _primary_entries(sentinel)
    assert len(entries) == 3
    assert {(e["quorum"], e["num-other-sentinels"], e["num-slaves"]) for e in entries} == {(2, 2, 1)}


def test_a_leaving_replica_with_the_best_priority_does_not_block_a_switchover(sentinel: ScalingSite) -> None:
    """An interrupted switchover leaves that priority on its candidate."""
    sentinel.apply(replicas=3)
    stays, *_, leaves = sorted(sentinel.nodes("replica"))
    sentinel.admin(leaves).config_set("replica-priority", 1)
    sentinel.write(replicas=2)
    steps = sentinel.run("plan", "--json").ok().json["steps"]
    assert [s["node"] for s in steps if s["action"] == "remove-node"] == [leaves]
    sentinel.run("switchover", "--to", stays, "--yes").ok()
    assert list(sentinel.nodes("primary")) == [stays]
    assert sentinel.admin(leaves).config_get("replica-priority") == {"replica-priority": "100"}
    sentinel.apply(replicas=1)


def _primary_entries(sentinel: ScalingSite) -> list[dict[str, Any]]:
    """Returns each Sentinel's reply to SENTINEL MASTER."""
    return [sentinel.admin(n).sentinel_master(sentinel.name) for n in sentinel.nodes("sentinel")]


@pytest.mark.quick
def test_adding_and_removing_standalone_replicas_loses_no_write(tmp_path: Path) -> None:
    for site in deployed(tmp_path, "standalone"):
        with writing(access_of(site.run), streams=1) as load:
            site.apply(replicas=2)
            assert len(site.nodes("replica")) == 2
            site.apply(replicas=0)
        assert load.lost() == 0
        assert list(site.nodes()) == [f"local:{site.port}"]
