"""Runs the doctor's fixes as printed. The fault must be gone, and data, access and failover must survive."""

from __future__ import annotations

import os
import signal
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from dataclasses import replace
from functools import partial
from pathlib import Path

import pytest
import redis

from redkeep.model.finding import Finding
from tests.live.deployments import linked, replicated
from tests.live.doctor.diagnosis import doctor
from tests.live.doctor.fixes import commands, run_fix
from tests.live.doctor.test_check_fix import Operator
from tests.live.fleets import three_sentinels
from tests.live.netns import PUBLIC, in_public_network, needs_network
from tests.live.servers import Binary, Server, running, until
from tests.live.supervised import supervised

pytestmark = pytest.mark.live

STRONG = "a4f09c1be77d4c55b12f8e02d9c3a6e1"


#: A Sentinel that got no majority tries again after twice the failover-timeout (default: three minutes).
_QUICK_RETRY = "sentinel failover-timeout shop 5000\n"


@contextmanager
def sentinel_deployment(
    binary: Binary, folder: Path, *, replicas: int = 1, config: str = ""
) -> Iterator[tuple[tuple[Server, ...], tuple[Server, ...]]]:
    """A primary with its replicas, and three Sentinels that have discovered all of them."""
    with (
        replicated(binary, folder, primary=config, replicas=(config,) * replicas) as servers,
        three_sentinels(binary, folder, servers[0], down_after=1000, extra=_QUICK_RETRY) as sentinels,
    ):
        until(lambda: all(len(s.client().sentinel_slaves("shop")) == replicas for s in sentinels), seconds=30)
        yield servers, sentinels


def kill(*servers: Server) -> None:
    for server in servers:
        server.process.kill()
        server.process.wait(60)


def assert_failover(servers: tuple[Server, ...], password: str | None = None) -> Server:
    """Kills the primary, asserts that a replica has all data and accepts writes, and returns that replica."""
    primary, *replicas = servers
    client = primary.client(password=password)  # WAIT covers only the writes of its own connection
    client.set("kept", "1")
    assert client.wait(len(replicas), 25_000) == len(replicas)
    kill(primary)

    def promoted() -> Server | None:
        return next((s for s in replicas if s.client(password=password).role()[0] == "master"), None)

    new_primary = until(promoted, seconds=60, what="the failover")
    until(lambda: new_primary.client(password=password).set("after", "1"), what="a write after the failover")
    assert new_primary.client(password=password).get("kept") == "1"
    assert isinstance(new_primary, Server)
    return new_primary


def test_changed_setting_is_saved_in_the_config_file(any_binary: Binary, tmp_path: Path) -> None:
    with running(any_binary, tmp_path / "a", "tcp-keepalive 0\n") as server:
        run_fix(doctor(server).only("keepalive-off"))
        assert not doctor(server).of("keepalive-off")
        assert "tcp-keepalive 60" in (tmp_path / "a/server.conf").read_text()


def test_sentinels_complete_a_failover_without_the_dangerous_commands(binary: Binary, tmp_path: Path) -> None:
    with sentinel_deployment(binary, tmp_path) as (servers, _):
        for finding in doctor(*servers).of("dangerous-commands"):
            run_fix(finding)
        after_fix = doctor(*servers)
        assert {f.severity for f in after_fix.of("dangerous-commands")} == {"info"}, after_fix.summary
        assert not after_fix.of("failover-blocked"), after_fix.summary
        assert_failover(servers)


@pytest.mark.report("https://github.com/redis/redis/issues/9772")
def test_fix_restores_the_permissions_that_sentinels_need(binary: Binary, tmp_path: Path) -> None:
    """Without these permissions, a failover starts but never finishes."""
    with sentinel_deployment(binary, tmp_path) as (servers, _):
        for server in servers:
            server.client().execute_command("ACL", "SETUSER", "default", "-config", "-slaveof", "-replicaof")
        finding = doctor(*servers).only("failover-blocked")
        assert "SLAVEOF, CONFIG REWRITE" in finding.evidence
        run_fix(finding)
        assert not doctor(*servers).of("failover-blocked")
        assert_failover(servers)


_DATA_BYTES = 2_400_000_000


@pytest.mark.skipif(
    os.sysconf("SC_AVPHYS_PAGES") * os.sysconf("SC_PAGE_SIZE") < 3 * _DATA_BYTES,
    reason="needs 7 GB of free memory",
)
def test_suggested_maxmemory_is_above_current_usage(any_binary: Binary, tmp_path: Path) -> None:
    with running(any_binary, tmp_path) as server:
        client = server.client(socket_timeout=60)
        for key in range(5):
            client.setrange(f"large:{key}", _DATA_BYTES // 5 - 1, "x")
        run_fix(doctor(server).only("maxmemory-unset"))
        client.set("one", "more")
        assert client.dbsize() == 6
        assert not {"maxmemory-unset", "maxmemory-over-host"} & {f.rule for f in doctor(server).findings}


def test_sentinels_keep_the_only_replica_while_the_primary_is_down(
    any_binary: Binary, tmp_path: Path
) -> None:
    """The primary and two of three Sentinels are down. When the Sentinels return, they promote the replica."""
    with sentinel_deployment(any_binary, tmp_path) as ((primary, replica), (first, *others)):
        client = first.client()
        for other in others:
            # Only the first Sentinel may lead the failover. The others notice the failure 30 s late (TILT mode), so
            # they would reject the replica, whose link is down for much longer. With this quorum, they only vote.
            other.client().sentinel_set("shop", "quorum", 4)
            other.process.send_signal(signal.SIGSTOP)
        kill(primary)
        try:
            until(lambda: client.sentinel_master("shop")["is_sdown"], seconds=30)
            until(lambda: all(s["is_sdown"] for s in client.sentinel_sentinels("shop")), seconds=30)
            finding = doctor(f"sentinel://127.0.0.1:{first.port}/shop").only("quorum-unreachable")
            run_fix(finding, refused=True)
            if "SENTINEL RESET" in finding.fix:
                client.sentinel_reset("shop")
            assert [s["port"] for s in client.sentinel_slaves("shop")] == [replica.port]
        finally:
            for other in others:
                other.process.send_signal(signal.SIGCONT)
        until(lambda: replica.client().role()[0] == "master", seconds=60, what="the failover")


def test_fixes_do_not_mix_two_deployments_with_the_same_name(any_binary: Binary, tmp_path: Path) -> None:
    """Both groups also monitor a third server, through which the doctor discovers the other group."""
    with ExitStack() as stack:
        (ours, _), (a, *_) = stack.enter_context(sentinel_deployment(any_binary, tmp_path / "ours"))
        (theirs, _), (b, *_) = stack.enter_context(sentinel_deployment(any_binary, tmp_path / "theirs"))
        common = stack.enter_context(running(any_binary, tmp_path / "common"))
        for sentinel in (a, b):
            sentinel.client().execute_command("SENTINEL", "MONITOR", "common", "127.0.0.1", common.port, 2)
        until(lambda: a.client().sentinel_sentinels("common"), seconds=30, what="the other group")
        ours.client().set("whose", "ours")
        theirs.client().set("whose", "theirs")

        for finding in doctor(a).of("sentinels-disagree"):
            if commands(finding):
                run_fix(finding, refused=True)
        b.client().execute_command("SENTINEL", "SET", "shop", "quorum", 1)
        Operator().fix(a)
        assert b.client().sentinel_master("shop")["quorum"] == 1, "a Sentinel that was not named was changed"
        assert a.client().sentinel_master("shop")["quorum"] == 2
        for sentinel, server in ((a, ours), (b, theirs)):
            assert sentinel.client().sentinel_master("shop")["port"] == server.port
        assert (ours.client().get("whose"), theirs.client().get("whose")) == ("ours", "theirs")


def test_writes_continue_while_the_only_replica_restarts(any_binary: Binary, tmp_path: Path) -> None:
    with replicated(any_binary, tmp_path) as (primary, replica):
        finding = doctor(primary).only("write-safety")
        assert "stops all writes whenever the replica restarts" in finding.fix
        if commands(finding):
            run_fix(finding)
        kill(replica)
        until(lambda: primary.client().info("replication")["connected_slaves"] == 0)
        primary.client().set("k", "v")


def test_writes_continue_after_a_failover_with_min_replicas(binary: Binary, tmp_path: Path) -> None:
    with sentinel_deployment(binary, tmp_path, replicas=2) as (servers, _):
        run_fix(doctor(*servers).only("write-safety"))
        assert not doctor(*servers).of("write-safety")
        new_primary = assert_failover(servers)
        assert new_primary.client().config_get("min-replicas-to-write") == {"min-replicas-to-write": "1"}


@needs_network
def test_protected_mode_does_not_lock_out_users_with_passwords(binary: Binary, tmp_path: Path) -> None:
    """The user ``default`` is off but has no password, so protected mode would refuse all other users."""
    config = f"bind 0.0.0.0\nprotected-mode no\nuser default off nopass ~* +@all\nuser boss on >{STRONG} ~* +@all\n"
    login = {"user": "boss", "password": STRONG, "allow_clear_text": True}

    def body() -> None:
        with running(binary, tmp_path, config) as server:
            target = f"{PUBLIC}:{server.port}"
            for finding in doctor(target, **login).of("protected-mode-off"):
                run_fix(finding, auth=STRONG, refused=True)
            Operator().fix(target, **login)
            with redis.Redis(PUBLIC, server.port, username="boss", password=STRONG) as client:
                assert client.ping()

    in_public_network(body)


@pytest.mark.safety("valkey*")
def test_crash_right_after_the_appendonly_fix_loses_no_keys(binary: Binary, tmp_path: Path) -> None:
    """The first append-only file takes seconds to write. A restart with ``appendonly yes`` before then loses all keys."""
    supervised_binary = supervised(binary, tmp_path)
    with (
        running(supervised_binary, tmp_path / "a", "save 3600 1\nrepl-diskless-sync-delay 0\n") as primary,
        running(binary, tmp_path / "b", f"replicaof 127.0.0.1 {primary.port}\n") as replica,
    ):
        until(partial(linked, replica), what="the link")
        client = primary.client()
        for key in range(100):
            client.set(key, "v")
        until(lambda: not client.info("persistence")["rdb_bgsave_in_progress"], what="the replica's copy")
        client.save()
        client.config_set("rdb-key-save-delay", 20_000)  # microseconds
        run_fix(doctor(primary).only("restart-rollback"))
        os.kill(client.info("server")["process_id"], signal.SIGKILL)
        until(lambda: primary.client().info("server")["uptime_in_seconds"] < 5 and primary.client().ping())
        assert primary.client().dbsize() == 100


@needs_network
def test_setting_the_first_password_locks_out_no_client(binary: Binary, tmp_path: Path) -> None:
    """As the fix instructs, the application gets the password between the last two commands. Then the primary dies."""

    def body() -> None:
        with sentinel_deployment(
            binary, tmp_path, config=f"bind 127.0.0.1 {PUBLIC}\nprotected-mode no\n"
        ) as (servers, _):
            finding = doctor(*servers).of("no-password")[0]
            new = change_password(finding, servers, "")
            assert not doctor(*servers, password=new).of("no-password")
            assert_failover(servers, new)

    in_public_network(body)


def test_password_change_keeps_the_logins_of_replicas_and_sentinels(binary: Binary, tmp_path: Path) -> None:
    """Replicas and Sentinels log in with their own user and password."""
    config = (
        f"requirepass 123456\nuser copier on >{STRONG} &* +@all\nmasteruser copier\nmasterauth {STRONG}\n"
    )
    with ExitStack() as stack:
        servers = stack.enter_context(
            replicated(binary, tmp_path, primary=config, replicas=(config,), password="123456")
        )
        sentinel_config = f"sentinel auth-user shop copier\nsentinel auth-pass shop {STRONG}\n"
        sentinels = stack.enter_context(
            three_sentinels(binary, tmp_path, servers[0], down_after=1000, extra=sentinel_config)
        )
        until(lambda: all(s.client().sentinel_slaves("shop") for s in sentinels), seconds=30)
        finding = doctor(*servers, password="123456").only("weak-password")
        new = change_password(finding, servers, "123456")
        assert not doctor(*servers, password=new).of("weak-password")
        for server in servers[1:]:
            server.client(password=new).execute_command("CLIENT", "KILL", "TYPE", "master")
            until(partial(linked, server, new), what="the link")
        assert_failover(servers, new)


def change_password(finding: Finding, servers: tuple[Server, ...], old: str) -> str:
    """Runs the fix and returns the new password. Asserts that both passwords work everywhere before the last command."""
    lines = commands(finding)
    last = next(i for i, line in enumerate(lines) if "printf" in line)
    output = run_fix(replace(finding, fix="\n".join(f"  {line}" for line in lines[:last])), auth=old)
    new = output.split()[0]
    for server in servers:
        assert server.client("default", new).ping()
        assert server.client(password=old or None).ping()
    rest = "\n".join(f"  {line}" for line in (f"NEW={new}", *lines[last:]))
    run_fix(replace(finding, fix=rest), auth=old)
    for server in servers:
        assert server.client("default", new).ping()
        with pytest.raises(redis.RedisError):
            server.client(password=old or None).ping()
    return new
