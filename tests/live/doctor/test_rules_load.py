"""``redkeep check`` names the command, key, client or host behind a server's load, above all advice on the set-up."""

from __future__ import annotations

import shutil
from collections.abc import Iterator
from pathlib import Path

import pytest

from redkeep.model.finding import Finding
from tests.live.deployments import clustered
from tests.live.doctor.diagnosis import doctor, meanwhile
from tests.live.doctor.fixes import run_fix
from tests.live.doctor.workloads import (
    connections,
    cpu_limit,
    fill,
    flooding,
    named_first,
    program,
    repeating,
    stopping,
)
from tests.live.servers import Binary, Server, running, until

pytestmark = [
    pytest.mark.live,
    pytest.mark.skipif(not shutil.which("redis-benchmark"), reason="needs redis-tools"),
]

BLAME = (
    "slow-commands",
    "hot-key",
    "large-values",
    "connection-churn",
    "too-many-connections",
    "clients-blocked",
)


@pytest.fixture
def server(binary: Binary, tmp_path: Path) -> Iterator[Server]:
    with running(
        binary, tmp_path, "enable-debug-command yes\n" * (binary.engine.version.major >= 7)
    ) as started:
        yield started


class TestCommands:
    def test_frequent_keys_below_the_slow_log_threshold(self, server: Server) -> None:
        fill(server, 20_000, "'SET', 'session:' .. i, i")
        server.client().config_set("slowlog-log-slower-than", 10_000_000)
        with repeating(server, "KEYS", "cart:*"):
            finding = named_first("slow-commands", server, "KEYS", "127.0.0.1")
        assert "SCAN" in finding.fix
        assert not doctor(server).of("slow-commands")

    def test_slow_log_names_key_and_client(self, server: Server) -> None:
        server.client().config_set("slowlog-log-slower-than", 1000)
        client = server.client(db=3, client_name="report")
        client.eval("for i = 1, 100000 do redis.call('SADD', 'visitors', 'v' .. i) end", 0)
        client.execute_command("SLOWLOG", "RESET")
        logged: list[int] = []
        while sum(logged) < 400_000 or len(logged) < 3:
            client.sort("visitors", alpha=True, start=0, num=1)
            logged = [entry["duration"] for entry in client.slowlog_get(128) if b"SORT" in entry["command"]]
        client.config_set("slowlog-log-slower-than", -1)
        evidence = doctor(server).only("slow-commands").evidence
        assert "SORT on the key visitors (set, " in evidence
        assert "name report" in evidence

    def test_polling_of_an_empty_queue_but_not_of_a_full_one(self, server: Server) -> None:
        worker = server.client(client_name="worker")
        server.client().config_set("slowlog-log-slower-than", -1)

        def findings(*calls: str) -> list[Finding]:
            script = f"for i = 1, 20000 do {' '.join(f'redis.call({call})' for call in calls)} end"
            with meanwhile(lambda: worker.eval(script, 0)), repeating(server, "GET", "a", pause=0.1):
                return until(lambda: "commands/s" in (d := doctor(server)).checked.summary and d).of(
                    "busy-polling"
                )

        (finding,) = findings("'RPOP', 'jobs'")
        assert "find their queue empty: RPOP" in finding.evidence
        assert "BRPOP" in finding.fix
        assert not findings("'LPUSH', 'jobs', i", "'RPOP', 'jobs'")

    def test_large_hash_is_found_without_the_slow_log(self, server: Server) -> None:
        fill(server, 20_000, "'HSET', 'user:' .. i, 'name', i")
        fill(server, 5000, "'HSET', 'settings', 'field' .. i, i")
        server.client().config_set("slowlog-log-slower-than", -1)
        with flooding(server, "HGETALL", "settings", options="-c 4"):
            until(lambda: "settings (hash" in doctor(server).findings[0].evidence, seconds=12)

    def test_recurring_script_is_named_although_the_server_says_busy(self, server: Server) -> None:
        server.client().config_set("lua-time-limit", 50)
        script = "local t = redis.call('TIME')[1] + 2 repeat until redis.call('TIME')[1] + 0 >= t"
        with repeating(server, "EVAL", script, "0", pause=1):
            named_first("slow-commands", server, "EVAL (it calls TIME)", "127.0.0.1")

    def test_server_that_is_blocked_back_to_back(self, server: Server) -> None:
        with repeating(server, "DEBUG", "SLEEP", "4"):
            finding = named_first("slow-commands", server, "DEBUG SLEEP")
        assert finding.severity == "error"


class TestKeys:
    def test_hot_key(self, server: Server) -> None:
        fill(server, 20_000, "'SET', 'product:' .. i, 'text' .. i")
        with flooding(server, "GET", "product:77"):
            named_first("hot-key", server, "product:77", "GET")
        assert not doctor(server).of("hot-key")

    def test_spread_load_blames_no_key_or_client(self, server: Server) -> None:
        with flooding(server, "SET", "k:__rand_int__", "text", options="-c 10 -r 50000"):
            until(lambda: server.client().dbsize() > 40_000, seconds=30)
            diagnosis = doctor(server)
        assert not [f for f in diagnosis.findings if f.rule in BLAME], diagnosis.summary
        assert "commands/s" in diagnosis.checked.summary

    def test_large_value(self, server: Server) -> None:
        fill(server, 5000, "'SET', 'page:' .. i, 'text' .. i")
        server.client().set("catalogue", "x" * 1_000_000)
        with repeating(server, "GET", "catalogue", pause=0.02):
            named_first("large-values", server, "GET", "catalogue")
        assert not doctor(server).of("large-values")

    def test_server_at_its_limit(self, server: Server) -> None:
        """On a busy machine, the time that it waits for a processor counts too."""
        flood = f"yes 'GET absent' | redis-cli -p {server.port} --pipe"
        with program("timeout", "120", "sh", "-c", flood):
            finding = named_first("server-busy", server, "GET", "find no key")
            server.client().client_kill_filter(_type="normal")
        assert "pipeline" in finding.fix
        assert not doctor(server).of("server-busy")

    def test_hash_tag_and_hot_key_in_a_cluster(self, binary: Binary, tmp_path: Path) -> None:
        with clustered(binary, tmp_path) as (a, b):
            client = a.client()  # {app} is in slot 6805
            client.eval("for i = 1, 10000 do redis.call('SET', '{app}:' .. i, 'v' .. i) end", 1, "{app}")
            named_first("hot-shard", b, "{app}", "Slot 6805 has 10,000 keys")
            client.eval("for i = 2, 10000 do redis.call('DEL', '{app}:' .. i) end", 1, "{app}")
            with flooding(a, "GET", "{app}:1"):
                named_first("hot-shard", b, "the key {app}:1", "GET")
            assert not doctor(b).of("hot-shard")


class TestClients:
    def test_connections_near_the_limit(self, server: Server) -> None:
        server.client().config_set("maxclients", 100)
        with connections(server, 85, "CLIENT SETNAME billing\r\nGET a"):
            named_first("too-many-connections", server, "85 are from 127.0.0.1 (name billing)", "GET")
        until(lambda: not doctor(server).of("too-many-connections"))

    def test_monitor(self, server: Server) -> None:
        with connections(server, 1, "CLIENT SETNAME debugger\r\nMONITOR"):
            (finding,) = until(lambda: doctor(server).of("monitor-running"))
            assert "debugger" in finding.evidence
            run_fix(finding)
            assert not doctor(server).of("monitor-running")

    def test_commands_behind_a_blocking_one(self, server: Server) -> None:
        with connections(server, 20, "BLPOP jobs 0") as workers:
            assert not doctor(server).of("clients-blocked")
            workers[0].sendall(b"GET session:1\r\n" * 50)
            named_first("clients-blocked", server, "BLPOP", "1 connection of")

    def test_a_sentinel_that_waits_in_a_pause_is_no_application(self, server: Server) -> None:
        admin = server.client()
        admin.execute_command("CLIENT", "PAUSE", 600_000, "WRITE")
        with connections(server, 1, "CLIENT SETNAME sentinel-0a1b2c3d-cmd\r\nPUBLISH hello x") as (sentinel,):
            sentinel.sendall(b"PING\r\n" * 200)
            until(lambda: any("b" in c["flags"] and int(c["qbuf"]) > 1000 for c in admin.client_list()))
            report = doctor(server)
        admin.execute_command("CLIENT", "UNPAUSE")
        assert not report.of("clients-blocked")
        assert not [f for f in report.findings if "unexpected reply" in f.evidence]

    def test_wait_without_replicas(self, server: Server) -> None:
        with connections(server, 3, "SET a 1\r\nWAIT 1 0"):
            named_first("clients-blocked", server, "WAIT", "0 are connected")

    def test_connection_for_each_command(self, server: Server) -> None:
        with flooding(server, "GET", "a", options="-c 1 -k 0"):
            named_first("connection-churn", server, "from 127.0.0.1", "GET")
        assert not doctor(server).of("connection-churn")


class TestStalls:
    def test_stopped_server_is_not_blamed_on_the_application(self, server: Server) -> None:
        server.client().hset("user:1", "name", "a")
        with (
            flooding(server, "HGETALL", "user:1", options="-c 2 -P 200"),
            stopping(server, 0.3, 0.1),
        ):
            diagnosis = until(lambda: (d := doctor(server)).of("host-starved") and d)
        assert diagnosis.findings[0].rule == "host-starved", diagnosis.summary
        assert not diagnosis.of("slow-commands"), diagnosis.summary
        until(lambda: not [f for f in doctor(server).of("host-starved") if f.severity == "warning"])
        assert not doctor(server).of("slow-commands")

    def test_cpu_limit_is_named(self, server: Server) -> None:
        with (
            cpu_limit(server, percent=3),
            flooding(server, "SET", "k:__rand_int__", "v", options="-c 20 -P 8 -r 100000"),
        ):
            finding = named_first("host-starved", server, "CPU limit of 0.03 processors")
        assert "CPUQuota" in finding.fix

    def test_large_key_that_expires(self, server: Server) -> None:
        client = server.client()
        if server.binary.engine.version.major < 6:
            pytest.skip("INFO has no time of expiry")
        client.config_set("lazyfree-lazy-expire", "no")
        while client.info("stats")["expire_cycle_cpu_milliseconds"] < 500:
            fill(server, 1_000_000, "'SADD', 'seen', 'member' .. i")
            client.pexpire("seen", 1)
            until(lambda: client.dbsize() == 0)
        run_fix(named_first("mass-expiry", server, "large keys expired"))
        assert not doctor(server).of("mass-expiry")

    def test_slow_fork(self, server: Server) -> None:
        """A fork is as slow as with much more memory if the server is stopped most of the time."""
        client = server.client()
        fill(server, 3000, "'SETRANGE', 'blob:' .. i, 100000, 'x'")

        def forked_slowly() -> bool:
            client.bgsave()
            return client.info("stats")["latest_fork_usec"] > 100_000

        with stopping(server, 0.15, 0.002):
            until(forked_slowly, seconds=30)
        assert "blocked all clients" in doctor(server).only("fork-slow").evidence
        client.flushall()
        client.execute_command("MEMORY", "PURGE")
        until(lambda: not doctor(server).of("fork-slow"))
