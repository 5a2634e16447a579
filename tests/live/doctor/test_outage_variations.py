"""Common outages with a named user, a renamed CONFIG, a second fault, or in a deployment that Redkeep made."""

from __future__ import annotations

import os
import signal
import socket
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from functools import partial
from pathlib import Path
from typing import Any

import pytest
import redis

from redkeep.cli.checkreport import checked_text
from tests.live.deployments import has_replicas, linked, replicated
from tests.live.doctor.diagnosis import doctor
from tests.live.doctor.fixes import cure, run_fix, run_lines
from tests.live.doctor.test_reported_lost_primaries import (
    QUICK_RETRY,
    wait_for_primary,
    wait_for_replicas,
    write,
)
from tests.live.doctor.test_reported_outages import STRONG, first_finding
from tests.live.doctor.test_rules_memory import fill
from tests.live.doctor.test_rules_outage import kill
from tests.live.doctor.test_rules_resync import NO_SYNC_DELAY
from tests.live.fleets import cluster_nodes, fleet, three_sentinels
from tests.live.servers import Binary, Server, available, free_port, running, until
from tests.live.site import Site

pytestmark = pytest.mark.live

NEW_PASSWORD = STRONG[::-1]
AUTH_CONFIG = f"requirepass {STRONG}\nmasterauth {STRONG}\n"
MIN_ONE_REPLICA = "min-replicas-to-write 1\n"
USERS = f"{NO_SYNC_DELAY}user default off\nuser ops on >{STRONG} ~* &* +@all\n"


@pytest.fixture
def binary() -> Binary:
    return available()[-1]


def test_fix_commands_log_in_as_the_user_that_the_check_used(binary: Binary, tmp_path: Path) -> None:
    """The replica logs in as another user, whose password was changed. Then the primary fails."""
    with running(binary, tmp_path / "a", f"{USERS}user copy on >{NEW_PASSWORD} +@all\n") as primary:
        config = f"{USERS}replicaof 127.0.0.1 {primary.port}\nmasteruser copy\nmasterauth old\n"
        with running(binary, tmp_path / "b", config) as replica:
            primary.client("ops", STRONG).set("k", "v")
            diagnosis = doctor(replica, user="ops", password=STRONG)
            assert "export REDISCLI_AUTH=" in checked_text(diagnosis.checked)
            run_fix(first_finding(diagnosis, "replication-auth"), auth=STRONG)
            until(lambda: replica.client("ops", STRONG).get("k"))
            kill(primary)
            run_fix(first_finding(doctor(replica, user="ops", password=STRONG), "host-down"), auth=STRONG)
            assert replica.client("ops", STRONG).append("k", "v") == 2


def test_fix_for_noreplicas_corrects_the_wrong_replication_password(binary: Binary, tmp_path: Path) -> None:
    with replicated(
        binary, tmp_path, primary=AUTH_CONFIG + MIN_ONE_REPLICA, replicas=(AUTH_CONFIG,), password=STRONG
    ) as (
        primary,
        replica,
    ):
        replica.client(password=STRONG).config_set("masterauth", "old")
        primary.client(password=STRONG).client_kill_filter(_type="replica")
        until(lambda: not linked(replica, STRONG))
        finding = cure("replication-auth", replica, password=STRONG)
        assert "NOREPLICAS" in finding.why
        assert "min-replicas-to-write" not in finding.fix
        write(primary, replica, password=STRONG)


def test_promoted_replica_accepts_writes_despite_min_replicas(binary: Binary, tmp_path: Path) -> None:
    with replicated(binary, tmp_path, replicas=(MIN_ONE_REPLICA,)) as (primary, replica):
        write(primary, replica)
        kill(primary)
        cure("host-down", replica)
        assert replica.client().append("k", "v") == 2


def test_fix_for_noreplicas_after_a_failover_allows_writes(binary: Binary, tmp_path: Path) -> None:
    with (
        replicated(binary, tmp_path, replicas=(MIN_ONE_REPLICA,)) as (primary, replica),
        three_sentinels(binary, tmp_path, primary, down_after=1000, extra=QUICK_RETRY) as sentinels,
    ):
        wait_for_replicas(sentinels)
        write(primary, replica)
        kill(primary)
        wait_for_primary(sentinels, replica)
        assert "Writes: refused by" in cure("host-down", sentinels[0]).evidence
        assert replica.client().append("k", "v") == 2


def change_password(primary: Server) -> None:
    """Changes the password on this server only, and disconnects its clients."""
    with primary.client(password=STRONG) as client:
        client.config_set("requirepass", NEW_PASSWORD)
        for kind in ("replica", "normal", "pubsub"):
            client.client_kill_filter(_type=kind)


@pytest.mark.parametrize("password", [STRONG, NEW_PASSWORD], ids=["old", "new"])
def test_only_the_primary_got_a_new_password(binary: Binary, tmp_path: Path, password: str) -> None:
    with replicated(
        binary, tmp_path, primary=AUTH_CONFIG, replicas=(AUTH_CONFIG,), password=STRONG
    ) as servers:
        change_password(servers[0])
        run_fix(
            first_finding(doctor(*servers, password=password), "replication-auth"),
            auth=password,
            PASSWORD=NEW_PASSWORD,
        )
        until(partial(has_replicas, servers[0], 1, NEW_PASSWORD))


def test_replica_and_sentinels_have_the_old_password(binary: Binary, tmp_path: Path) -> None:
    login = f"sentinel auth-pass shop {STRONG}\n"
    with (
        replicated(
            binary, tmp_path, primary=AUTH_CONFIG, replicas=(AUTH_CONFIG,), password=STRONG
        ) as servers,
        three_sentinels(binary, tmp_path, servers[0], down_after=60_000, extra=login) as sentinels,
    ):
        wait_for_replicas(sentinels)
        change_password(servers[0])

        def ms_since_ping_reply() -> int:
            return int(sentinels[0].client().sentinel_master("shop")["last-ok-ping-reply"])

        until(lambda: ms_since_ping_reply() > 2500)
        cure("replication-auth", sentinels[0], password=NEW_PASSWORD)
        write(*servers, password=NEW_PASSWORD)
        until(lambda: ms_since_ping_reply() < 1500)


@pytest.mark.parametrize(
    ("config", "rule"),
    [("maxmemory 8mb\n", "memory-full"), (MIN_ONE_REPLICA, "server-refuses")],
    ids=["oom", "copies"],
)
def test_fix_uses_the_renamed_config_command(binary: Binary, tmp_path: Path, config: str, rule: str) -> None:
    with running(binary, tmp_path, f"{config}rename-command CONFIG settings\n") as server:
        with pytest.raises(redis.ResponseError):
            fill(server, 1000)
        cure(rule, server)
        assert server.client().set("new", "x" * 200_000)


def test_fix_edits_the_file_if_config_is_disabled(binary: Binary, tmp_path: Path) -> None:
    with running(binary, tmp_path, 'maxmemory 8mb\nrename-command CONFIG ""\n') as server:
        with pytest.raises(redis.OutOfMemoryError):
            fill(server, 1000)
        fix = first_finding(doctor(server), "memory-full").fix
        assert f"write maxmemory 16mb into {tmp_path}/server.conf" in fix
        assert "SAVE" in fix


def test_evictable_jobs_outside_database_0_are_reported(binary: Binary, tmp_path: Path) -> None:
    with running(binary, tmp_path, "maxmemory 10mb\nmaxmemory-policy allkeys-lru\n") as server:
        fill(server, 200)
        server.client(db=3).lpush("queue:default", "job")
        cure("evicting-jobs", server)
        keys = server.client().dbsize()
        for key in range(10):
            server.client().set(key, "x" * 100_000)
        assert server.client().dbsize() == keys + 10


def test_loading_cluster_node_is_reported_as_the_cause(binary: Binary, tmp_path: Path) -> None:
    with fleet(binary, tmp_path) as cluster:
        first, _, stopped = cluster.primaries
        stopped.client().mset({f"{{a}}{i}": "x" * 100 for i in range(10_000)})
        stopped.client().save()
        kill(stopped)
        until(lambda: any("fail" in line[2].split(",") for line in cluster_nodes(first)))
        slow_loading = f"{cluster.config}key-load-delay 10000\nloading-process-events-interval-bytes 1024\n"
        with running(binary, stopped.folder, slow_loading, port=stopped.port) as loading:
            try:
                until(lambda: loading.client().info()["loading"])
                diagnosis = doctor(first)
            finally:
                kill(loading)
        first_finding(diagnosis, "server-refuses")
        assert not {f.rule for f in diagnosis.findings if not f.cause} & {"node-failing", "slots-uncovered"}


def test_a_cluster_node_announces_a_wrong_port(binary: Binary, tmp_path: Path) -> None:
    with fleet(binary, tmp_path) as cluster:
        first, second, _ = cluster.primaries
        second.client().config_set("cluster-announce-port", port := free_port())
        until(lambda: all(f":{port}@" in str(cluster_nodes(s)) for s in cluster.all))
        finding = first_finding(doctor(first), "announce-unroutable")
        assert "start the server" not in finding.fix
        assert finding.commands[0].endswith(f":{first.port} 127.0.0.1:{second.port}")
        cure("announce-unroutable", first, second)
        until(lambda: f":{second.port}@" in str(cluster_nodes(first)))


@contextmanager
def deployed(folder: Path, mode: str, extra_yaml: str = "") -> Iterator[Site]:
    site = Site(folder, mode, 2, engine=available()[-1])
    site.write(f"replicas: 1\naccept_risk: true\n{extra_yaml}")
    try:
        site.apply()
        site.client().set("k", "v")
        until(lambda: all(site.admin(port).get("k") for port in site.servers))
        yield site
    finally:
        site.destroy()


def first_fix(site: Site, rule: str) -> str:
    findings: Any = site.run("check", "--json").json["findings"]
    assert findings[0]["rule"] == rule, findings
    return str(findings[0]["fix"])


def run_fix_commands(site: Site, fix: str) -> None:
    lines = [
        line.replace("redkeep apply", "redkeep apply --yes") for line in fix.split("\n") if line[:2] == "  "
    ]
    run_lines([f"cd {site.run.folder}; export HOME=$PWD", *lines], refused=True)


def test_redkeep_deployment_recovers_from_an_unkillable_script(tmp_path: Path) -> None:
    with (
        deployed(tmp_path, "standalone") as site,
        socket.create_connection(("127.0.0.1", site.port)) as caller,
    ):
        script = "redis.call('SET', 'a', 1) while 1 do end"
        caller.sendall(f'AUTH {site.password()}\r\nEVAL "{script}" 0\r\n'.encode())
        until(lambda: "BUSY" in site.run("check").stdout)
        run_fix_commands(site, first_fix(site, "server-refuses"))
        until(lambda: sorted(site.roles().values()) == ["master", "slave"])
        until(lambda: all(site.admin(port).get("k") for port in site.servers))


def test_redkeep_deployment_recovers_without_an_eligible_replica(tmp_path: Path) -> None:
    """The Sentinels try again by themselves. Until then, ``status`` reports the outage."""
    with deployed(tmp_path, "sentinel", "failover: fast\n") as site:
        primary, replica = sorted(site.servers, key=site.roles().__getitem__)
        site.admin(replica).config_set("replica-priority", 0)
        sentinels = [site.admin(port) for port in site.sentinels]
        until(lambda: all(s.sentinel_slaves(site.name)[0]["slave-priority"] == 0 for s in sentinels))
        os.kill(site.admin(primary).info()["process_id"], signal.SIGKILL)
        until(lambda: "cannot promote" in site.run("check").text)
        fix = first_fix(site, "host-down")
        assert all(len(line) <= 72 for line in fix.split("\n") if line[:2] == "  "), fix
        run_fix_commands(site, fix.replace("  redkeep status", "  redkeep status || [ $? = 3 ]"))
        until(lambda: site.admin(replica).append("k", "v") == 2, seconds=180)


def test_redkeep_deployment_recovers_from_full_memory(tmp_path: Path) -> None:
    with deployed(tmp_path, "standalone", "maxmemory: 32MiB\n") as site:
        with suppress(redis.OutOfMemoryError), site.client() as client:
            for key in range(1000):
                client.set(key, "x" * 50_000)
        fix = first_fix(site, "memory-full")
        assert "write `maxmemory: 64MiB`" in fix
        site.run.write(site.run.file.read_text().replace("32MiB", "64MiB"))
        run_fix_commands(site, fix)
        assert site.client().set("new", "x" * 1_000_000)
