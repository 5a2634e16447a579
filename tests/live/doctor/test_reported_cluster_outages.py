"""Cluster outages from public reports. The first finding names the cause, and its fix loses no data."""

from __future__ import annotations

import os
import subprocess
from collections.abc import Iterator
from contextlib import ExitStack, suppress
from dataclasses import replace
from pathlib import Path

import pytest
import redis

from redkeep.model.slots import even_shares
from tests.live.deployments import cluster_ok, linked
from tests.live.doctor.diagnosis import doctor
from tests.live.doctor.fixes import cure, run_fix, run_lines, with_yes
from tests.live.doctor.test_pasted_cluster_fixes import client, count_lost_keys, fill, restarted
from tests.live.doctor.test_pasted_fixes import kill
from tests.live.doctor.test_reported_outages import CLUSTER_CONFIG, first_finding
from tests.live.fleets import Fleet, cluster_nodes, fleet, my_id
from tests.live.servers import Binary, Server, available, free_port, running, until

pytestmark = [pytest.mark.live]


@pytest.fixture
def binary() -> Binary:
    return available()[-1]


@pytest.fixture
def cluster(binary: Binary, tmp_path: Path) -> Iterator[Fleet]:
    """A Cluster with keys and without persistence."""
    with fleet(binary, tmp_path, timeout=2000, extra='save ""\n') as cluster:
        fill(cluster)
        wait_for_sync(cluster.replica, cluster.primaries[0])
        yield cluster


def wait_for_sync(replica: Server, primary: Server) -> None:
    until(lambda: linked(replica) and replica.client().dbsize() == primary.client().dbsize(), seconds=30)


def add_replica(replica: Server, primary: Server, *others: Server) -> None:
    for server in (primary, *others):
        replica.client().execute_command("CLUSTER", "MEET", "127.0.0.1", server.port)
    until(lambda: replica.client().execute_command("CLUSTER", "REPLICATE", my_id(primary)))
    until(lambda: all(my_id(replica) in str(cluster_nodes(s)) for s in others))
    # A new node learns the owners of the slots only from a later ping, which can come after its first sync.
    until(lambda: cluster_ok(replica), what="the owners of the slots")
    wait_for_sync(replica, primary)


@pytest.mark.report("https://github.com/bitnami/charts/issues/15698")
def test_most_primaries_are_down_and_have_no_persistence(cluster: Fleet, tmp_path: Path) -> None:
    a, b, c = cluster.primaries
    with running(a.binary, tmp_path / "second", cluster.config) as replica:
        add_replica(replica, b, a, c, cluster.replica)
        kill(a)
        kill(b)
        until(lambda: not cluster_ok(c))
        finding = first_finding(doctor(c), "host-down")
        assert "Writes: stopped for all slots." in finding.evidence
        assert (
            finding.fix.index("only copy")
            < finding.fix.rindex("TAKEOVER")
            < finding.fix.index("start the server")
        )
        run_fix(finding, refused=True)  # after the first takeover, the Cluster might elect the other replica
        with restarted(cluster, a), restarted(cluster, b):
            wait_for_sync(a, cluster.replica)
            wait_for_sync(b, replica)
            until(lambda: count_lost_keys(c) == 0, seconds=30)


@pytest.mark.report("https://github.com/redis/redis/issues/6424")
def test_the_only_primary_is_gone(tmp_path: Path) -> None:
    config = "cluster-enabled yes\ncluster-node-timeout 2000\nrepl-diskless-sync-delay 0\n"
    with ExitStack() as stack:
        primary, replica = (stack.enter_context(running(available()[0], tmp_path / n, config)) for n in "ab")
        primary.client().execute_command("CLUSTER", "ADDSLOTSRANGE", 0, 16383)
        until(lambda: primary.client().set("key", 1))
        add_replica(replica, primary)
        kill(primary)
        run_fix(first_finding(doctor(replica), "host-down"))
        assert until(lambda: replica.client().incr("key")) == 2


@pytest.mark.report("https://github.com/redis/redis/issues/6406")
def test_a_shard_lost_its_nodes_conf(cluster: Fleet) -> None:
    a, b, c = cluster.primaries
    a.client().save()
    for server in (cluster.replica, a):
        kill(server)
        (server.folder / "nodes.conf").unlink()
    with restarted(cluster, a), restarted(cluster, cluster.replica):
        until(lambda: all(str(cluster_nodes(s)).count("noaddr") == 2 for s in (b, c)))
        assert "--cluster fix" not in doctor(a).only("slots-uncovered").fix
        assert "RESTARTED:PORT" in first_finding(doctor(b), "slots-uncovered").fix
        run_fix(first_finding(doctor(b, cluster.replica, a), "slots-uncovered"))
        until(lambda: all(cluster_ok(s) for s in (a, b, c)), seconds=30)
        assert count_lost_keys(b) == 0
        until(lambda: not [f for f in doctor(b).findings if f.rule.startswith(("slots-", "node-"))])


@pytest.mark.report("https://github.com/redis/redis/issues/4375")
def test_a_shard_is_down_and_the_other_nodes_forgot_its_primary(cluster: Fleet) -> None:
    a, b, c = cluster.primaries
    primary_id, keys_of_lost_shard = my_id(a), a.client().dbsize()
    until(lambda: all("slave" in str(cluster_nodes(s)) for s in (b, c)))
    kill(cluster.replica)
    kill(a)
    for server in (b, c):
        server.client().execute_command("CLUSTER", "FORGET", primary_id)
    finding = first_finding(doctor(b), "host-down")
    assert "Writes: stopped for all slots." in finding.evidence
    run_fix(with_yes(finding))
    until(lambda: cluster_ok(b) and cluster_ok(c), seconds=30)
    assert count_lost_keys(b) == keys_of_lost_shard


@pytest.mark.report("https://github.com/redis/redis/issues/2764")
def test_an_open_slot_has_the_same_key_on_source_and_target(cluster: Fleet) -> None:
    a, b, _ = cluster.primaries
    for tag, redis_cli_fix_ran_first in (("{b}", False), ("{f}", True)):
        key = f'{tag} "it\'s"\n'
        slot = a.client().execute_command("CLUSTER", "KEYSLOT", key)
        values = {key: "new", f"{tag}1": "1", f"{tag}2": "2"}
        a.client().mset(values)
        b.client().execute_command("CLUSTER", "SETSLOT", slot, "IMPORTING", my_id(a))
        a.client().execute_command("CLUSTER", "SETSLOT", slot, "MIGRATING", my_id(b))
        b.client().pipeline(transaction=False).execute_command("ASKING").set(key, "old").execute()
        if redis_cli_fix_ran_first:
            assert "Target key exists" in run_lines(
                [f"! redis-cli --cluster fix 127.0.0.1:{a.port}"], refused=True
            )
        finding = first_finding(doctor(a), "slots-open")
        cluster.send_to_all("CONFIG", "SET", "requirepass", "a/b &c")
        run_fix(with_yes(finding), auth="a/b &c")
        for server in cluster.all:
            server.client(password="a/b &c").config_set("requirepass", "")
        until(lambda: not [f for f in doctor(a).findings if f.rule.startswith("slots-")], seconds=30)
        with client(a) as application:
            assert {k: application.get(k) for k in values} == values
    assert count_lost_keys(a) == 0


@pytest.mark.report("https://github.com/redis/redis/issues/13234")
def test_only_the_replica_of_a_shard_came_back(cluster: Fleet) -> None:
    a, b, _ = cluster.primaries
    cluster.replica.client().save()
    kill(cluster.replica)
    kill(a)
    with restarted(cluster, cluster.replica) as replica:
        until(lambda: not cluster_ok(b))
        finding = first_finding(doctor(b), "host-down")
        assert "does not promote" in finding.why
        run_fix(finding)
        until(lambda: replica.client().role()[0] == "master", seconds=30)
        with restarted(cluster, a):
            wait_for_sync(a, replica)
            until(lambda: count_lost_keys(b) == 0, seconds=30)


@pytest.mark.report("https://github.com/redis/redis/issues/7267")
def test_the_primary_is_down_and_its_replica_never_synced(binary: Binary, tmp_path: Path) -> None:
    """The only copy is on the primary's disk, so the replica must not be promoted."""
    with fleet(binary, tmp_path, timeout=2000, extra="appendonly yes\nappendfsync always\n") as cluster:
        a, b, _ = cluster.primaries
        cluster.replica.client().config_set("masterauth", "wrong")
        a.client().execute_command("CLIENT", "KILL", "TYPE", "replica")
        kill(cluster.replica)
        fill(cluster)
        with restarted(replace(cluster, config=f"{cluster.config}masterauth wrong\n"), cluster.replica):
            kill(a)
            until(lambda: not cluster_ok(b))
            finding = first_finding(doctor(b), "host-down")
            assert finding.fix.startswith("start the server")
            assert "FAILOVER" not in finding.fix
            with restarted(cluster, a):
                until(lambda: cluster_ok(a) and cluster_ok(b), seconds=30)
                assert count_lost_keys(b) == 0


@pytest.mark.skipif(os.geteuid() != 0, reason="mounts a small file system")
@pytest.mark.report("https://github.com/redis/redis/issues/12012")
def test_the_disk_of_a_primary_is_full(binary: Binary, tmp_path: Path) -> None:
    """A full disk does not make the Cluster start a failover."""
    small_disk = tmp_path / "a"
    small_disk.mkdir()
    subprocess.run(["mount", "-t", "tmpfs", "-o", "size=1m", "tmpfs", small_disk], check=True)
    try:
        with fleet(binary, tmp_path, timeout=2000, extra="appendonly yes\n") as cluster:
            a, b, _ = cluster.primaries
            fill(cluster)
            with suppress(OSError):
                (small_disk / "other").write_bytes(bytes(2_000_000))
            a.client().set("{b}", os.urandom(20_000))
            with pytest.raises(redis.ResponseError, match="MISCONF"):
                a.client().set("{b}", "new")
            cure("persistence-failing", b)
            until(lambda: client(b).set("{b}", "new"))
            until(lambda: count_lost_keys(b) == 0)
    finally:
        subprocess.run(["umount", "-l", small_disk], check=True)


@pytest.mark.report("https://github.com/bitnami/charts/issues/3933")
@pytest.mark.report("https://github.com/bitnami/charts/issues/8952")
@pytest.mark.report("https://github.com/redis/redis/issues/4121")
def test_a_former_primary_came_back_without_its_nodes_conf(cluster: Fleet) -> None:
    a, b, c = cluster.primaries
    kill(a)
    until(lambda: cluster.replica.client().role()[0] == "master" and cluster_ok(b), seconds=30)
    until(lambda: cluster_ok(c), seconds=30)
    (a.folder / "nodes.conf").unlink()
    with restarted(cluster, a):
        until(lambda: "noaddr" in str(cluster_nodes(b)))
        assert "no crash" not in doctor(b, a).summary
        cure("foreign-node", b, a)
        until(lambda: a.client().role()[0] == "slave")
        wait_for_sync(a, cluster.replica)
        assert count_lost_keys(b) == 0


@pytest.mark.report("https://github.com/redis/redis/issues/6755")
def test_a_primary_without_slots_should_be_a_replica(cluster: Fleet) -> None:
    a, b, c = cluster.primaries
    cluster.replica.client().execute_command("CLUSTER", "RESET", "SOFT")
    for server in (a, b, c):
        cluster.replica.client().execute_command("CLUSTER", "MEET", "127.0.0.1", server.port)
    until(lambda: all("slave" not in str(cluster_nodes(s)) for s in cluster.all))
    cluster.wait_until_settled()
    cure("no-replica", b)
    until(lambda: cluster.replica.client().role()[0] == "slave" and linked(cluster.replica))
    assert count_lost_keys(b) == 0


@pytest.mark.report("https://github.com/redis/redis/issues/10954")
@pytest.mark.report("https://github.com/redis/redis/issues/6432")
def test_the_nodes_got_their_slots_but_never_met(binary: Binary, tmp_path: Path) -> None:
    """``--cluster create`` waits forever, because it assumes the default bus ports."""
    with ExitStack() as stack:
        nodes = [
            stack.enter_context(
                running(binary, tmp_path / n, f"{CLUSTER_CONFIG}cluster-port {free_port()}\n")
            )
            for n in "abc"
        ]
        for epoch, (node, share) in enumerate(zip(nodes, even_shares(3), strict=True), start=1):
            node.client().execute_command("CLUSTER", "SET-CONFIG-EPOCH", epoch)
            node.client().execute_command("CLUSTER", "ADDSLOTSRANGE", share.first, share.last)
        for node in nodes[1:]:
            node.client().execute_command("CLUSTER", "MEET", "127.0.0.1", nodes[0].port)
        cure("slots-uncovered", *nodes)
        until(lambda: all(cluster_ok(n) and len(cluster_nodes(n)) == 3 for n in nodes), seconds=30)


@pytest.mark.report("https://github.com/redis/redis/issues/2596")
@pytest.mark.parametrize("checked", ["before", "after"])
def test_primaries_without_slots_have_no_vote(any_binary: Binary, tmp_path: Path, checked: str) -> None:
    config = "cluster-enabled yes\ncluster-node-timeout 2000\nrepl-diskless-sync-delay 0\n"
    with ExitStack() as stack:
        owner, b, c, replica = (
            stack.enter_context(running(any_binary, tmp_path / n, config)) for n in "abcd"
        )
        owner.client().execute_command("CLUSTER", "ADDSLOTSRANGE", 0, 16383)
        until(lambda: owner.client().set("key", 1))
        add_replica(replica, owner, b, c)
        until(lambda: all(cluster_ok(s) and len(cluster_nodes(s)) == 4 for s in (owner, b, c)), seconds=30)
        until(lambda: all("slave" in str(cluster_nodes(s)) for s in (owner, b, c)), seconds=30)
        if checked == "before":
            finding = doctor(b).only("failover-blocked")
            assert "have no vote" in finding.evidence
            run_fix(finding)
            assert not doctor(b).of("failover-blocked")
        kill(owner)
        if checked == "after":
            finding = first_finding(doctor(b), "host-down")
            assert "have no vote" in finding.why
            run_fix(finding)
        until(lambda: replica.client().info()["role"] == "master", seconds=60)
        assert until(lambda: replica.client().incr("key"), seconds=30) == 2
