"""``redkeep top`` on the command line."""

from __future__ import annotations

import socket
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.cli import Redkeep
from tests.live.deployments import clustered, one_sentinel, replicated
from tests.live.doctor.workloads import connections, fill, program, repeating
from tests.live.servers import Binary, Server, free_port, running, until
from tests.ports import free_block
from tests.terminal import at_terminal

pytestmark = pytest.mark.live

#: A name that would clear a terminal, and is too long for it.
HOT = "hot:\x1b[2J[bold]商品" + "x" * 90


@pytest.fixture
def run(tmp_path: Path) -> Redkeep:
    return Redkeep(tmp_path, environment={"HOME": str(tmp_path)})


@pytest.fixture
def server(binary: Binary, tmp_path: Path) -> Iterator[Server]:
    with running(binary, tmp_path / "server") as started:
        fill(started, 2000, "'SET', 'item:' .. i, 'text' .. i")
        started.client().set(HOT, "a secret value")
        yield started


@pytest.mark.quick("valkey*")
def test_names_command_key_and_clients(run: Redkeep, server: Server) -> None:
    """The counters of LFU hold still. test_rules_load.py has the tests that find hot keys by their idle times."""
    address, client = f"127.0.0.1:{server.port}", server.client()
    client.flushall()
    for setting in (("maxmemory-policy", "allkeys-lfu"), ("lfu-decay-time", 0), ("lfu-log-factor", 0)):
        client.config_set(*setting)
    fill(server, 200, "'SET', 'item:' .. i, 'text' .. i")
    client.set(HOT, "a secret value")
    client.eval("for i = 1, 300 do redis.call('GET', KEYS[1]) end", 1, HOT)
    with (
        repeating(server, "GET", HOT, pause=0.01),
        connections(server, 7, "CLIENT SETNAME pool-1\r\nTYPE a") as pool,
    ):
        until(lambda: all(c.recv(99, socket.MSG_PEEK).endswith(b"+none\r\n") for c in pool))
        document = until(lambda: (d := run("top", address, "--once", "--json").ok().json)["commands"] and d)
        assert "cmdstat_monitor" not in client.info("commandstats")
        text = until(lambda: "hot:" in (t := run("top", address, "--sample", "1").ok().stdout) and t)
    (command,) = document["commands"]  # Redkeep's own are left out
    assert (command["name"], command["time_share"]) == ("get", 1.0)
    assert command["calls_per_second"] > 0
    assert document["hot_keys"][0]["key"] == HOT
    assert {"address": "127.0.0.1", "name": "pool-1", "connections": 7}.items() <= document["clients"][
        0
    ].items()
    assert [shard["keys"] for shard in document["shards"]] == [201]
    assert "hot:\\x1b[2J[bold]商品" in text
    assert "secret" not in text
    assert max(len(line) + line.count("商品") * 2 for line in text.splitlines()) <= 80


def test_leaves_out_the_commands_of_another_redkeep(run: Redkeep, server: Server) -> None:
    address = f"127.0.0.1:{server.port}"
    with repeating(server, "INCR", "n", pause=0.01), program(*run.argv("check", address, "--watch", "0.1")):
        until(lambda: "cmdstat_time" in server.client().info("commandstats"))
        document = run("top", address, "--json").ok().json
    assert [command["name"] for command in document["commands"]] == ["incr"]


def test_live_screen_ends_with_q(run: Redkeep, server: Server) -> None:
    with at_terminal(run, "top", f"127.0.0.1:{server.port}") as screen:
        screen.expect("No commands")
        screen.press("q")
        assert screen.finish() == 0


def test_says_what_a_user_with_few_rights_cannot_see(run: Redkeep, server: Server) -> None:
    if server.binary.engine.version.major < 6:
        pytest.skip("no ACL")
    server.client().execute_command("ACL", "SETUSER", "viewer", "on", ">pw", "+info")
    with repeating(server, "GET", HOT, pause=0.01):
        document = run("top", f"redis://viewer:pw@127.0.0.1:{server.port}", "--json").ok().json
    assert [command["name"] for command in document["commands"]] == ["get"]
    server.client().execute_command("ACL", "SETUSER", "viewer", "-info", "+ping")
    run("top", f"redis://viewer:pw@127.0.0.1:{server.port}").error(1, "may not run INFO")
    assert [text.partition(" of ")[0] for text in document["not_seen"]] == [
        "CLIENT LIST",
        "SLOWLOG GET",
        "hot keys",
    ]


def test_shards_side_by_side(run: Redkeep, binary: Binary, tmp_path: Path) -> None:
    with clustered(binary, tmp_path) as (a, b):
        a.client().eval("for i = 1, 6000 do redis.call('SET', '{app}:' .. i, i) end", 1, "{app}")
        shards = {s["name"]: s for s in run("top", f"127.0.0.1:{b.port}", "--json").ok().json["shards"]}
    assert shards[f"127.0.0.1:{a.port}"]["crowded_slot"] == {"slot": 6805, "keys": 6000, "tag": "{app}"}
    assert shards[f"127.0.0.1:{b.port}"]["outlier"] == []


def test_deployment_file(run: Redkeep) -> None:
    run.write(f"name: topped\nmode: standalone\nhosts: [local]\nreplicas: 1\nport: {free_block(4)}\n")
    run("top").error(2)
    try:
        run("apply", "--yes").ok()
        document = run("top", "--json").ok().json
    finally:
        run("destroy", "--yes", "--delete-data")
    assert sorted(server["role"] for server in document["servers"]) == ["primary", "replica"]
    assert (document["clients"], document["not_seen"]) == ([], [])
    from_primary_to_replica = {"ping", "select"}
    assert {command["name"] for command in document["commands"]} <= from_primary_to_replica


def test_two_primaries_of_a_failover_are_one_shard(run: Redkeep, any_binary: Binary, tmp_path: Path) -> None:
    """The Sentinel cannot change roles, so both servers stay primaries."""
    limit, no_changes = "maxmemory 30mb\n", "sentinel rename-command shop SLAVEOF nothing\n"
    with (
        replicated(any_binary, tmp_path, primary=limit, replicas=(limit,)) as (old, new),
        one_sentinel(any_binary, tmp_path / "sentinel", old, extra=no_changes) as sentinel,
    ):
        until(lambda: sentinel.client().sentinel_slaves("shop"), seconds=30)
        new.client().replicaof("NO", "ONE")
        document = run("top", f"127.0.0.1:{sentinel.port}", "--json").ok().json
    assert [shard["name"] for shard in document["shards"]] == [f"127.0.0.1:{new.port}"]
    assert {server["replaced_by"] for server in document["servers"]} == {None, f"127.0.0.1:{new.port}"}
    assert document["summary"].endswith("of 30.0 MiB.")


def test_keys_that_are_used_in_bursts(run: Redkeep, server: Server) -> None:
    with repeating(server, "EVAL", "for i = 1, 200 do redis.call('GET', KEYS[1]) end", "1", HOT, pause=0.3):
        document = until(
            lambda: (d := run("top", f"127.0.0.1:{server.port}", "--json").ok().json)["hot_keys"] and d
        )
    assert [key["key"] for key in document["hot_keys"]] == [HOT]


def test_server_at_maxclients(run: Redkeep, server: Server) -> None:
    client = server.client()
    client.config_set("maxclients", 1)
    run("top", f"127.0.0.1:{server.port}").error(1, "all connections", "redkeep check")


def test_no_server(run: Redkeep) -> None:
    run("top", f"127.0.0.1:{free_port()}").error(1, "connection refused")
