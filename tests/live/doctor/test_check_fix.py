"""``redkeep check --fix`` on broken deployments of real servers: repairs persist, and failovers work."""

from __future__ import annotations

import asyncio
from collections.abc import Iterator, Sequence
from contextlib import ExitStack, contextmanager
from functools import partial
from pathlib import Path
from typing import Any

import pytest
import redis

from redkeep.doctor.check import parse_targets, source_of_targets
from redkeep.doctor.repairs import HostRepair, Repair
from redkeep.doctor.runrepairs import FixResult, fix
from redkeep.errors import RefusedError
from redkeep.model.events import Approval, Event, StepStarted
from redkeep.model.typed.targets import Access
from tests.cli import Redkeep
from tests.live.deployments import clustered, linked, replicated
from tests.live.doctor.diagnosis import doctor
from tests.live.fleets import cluster_nodes, fleet, my_id, three_sentinels, wait_for_discovery
from tests.live.netns import PUBLIC, in_public_network, needs_network
from tests.live.servers import Binary, Server, available, running, until
from tests.ports import free_block

pytestmark = pytest.mark.live

PASSWORD = "a4f09c1be77d4c55b12f8e02d9c3a6e1"


class Operator:
    """Gives the same answer to every prompt, and records prompts, output and steps."""

    def __init__(self, answer: bool = True) -> None:
        self.answer = answer
        self.prompts: list[Approval] = []
        self.shown: list[Sequence[Repair | HostRepair]] = []
        self.events: list[Event] = []

    async def approve(self, approval: Approval) -> bool:
        self.prompts.append(approval)
        return self.answer

    def fix(self, *targets: Server | str, **access: Any) -> FixResult:
        texts = [t if isinstance(t, str) else f"127.0.0.1:{t.port}" for t in targets]
        source = source_of_targets(parse_targets(texts), Access(**access), self.approve)
        return asyncio.run(fix(source, self.approve, self.events.append, self.shown.append))

    @property
    def started(self) -> list[str]:
        return [e.step.id for e in self.events if isinstance(e, StepStarted)]

    def was_shown(self, secret: str) -> bool:
        return secret in f"{self.prompts}{self.shown}{self.events}"


def fix_all(*targets: Server | str, **access: Any) -> FixResult:
    """Runs all repairs, and asserts that a second run has nothing to do and asks nothing."""
    result = Operator().fix(*targets, **access)
    second_run = Operator()
    assert not second_run.fix(*targets, **access).steps
    assert not second_run.prompts
    return result


def remaining_rules(result: FixResult) -> set[str]:
    return {f.rule for f in result.checked.report.findings}


@pytest.mark.quick("valkey*")
def test_the_primary_can_rejoin_after_a_failover(binary: Binary, tmp_path: Path) -> None:
    login = {"password": PASSWORD}
    with ExitStack() as stack:
        primary, replica = stack.enter_context(replicated(binary, tmp_path))
        replica.client().config_set("masterauth", PASSWORD)
        for server in (primary, replica):
            server.client().config_set("requirepass", PASSWORD)
        operator = Operator()
        result = operator.fix(primary, **login)
        assert "primary-cannot-rejoin" not in remaining_rules(result)
        assert not operator.was_shown(PASSWORD)
        assert PASSWORD not in str(result.as_json())
        (step,) = result.as_json()["fix"]["steps"]
        assert "CONFIG SET masterauth PASSWORD; CONFIG REWRITE" in step["id"]
        assert not Operator().fix(primary, **login).steps

        assert PASSWORD in (tmp_path / "primary/server.conf").read_text()
        replica.client(**login).execute_command("REPLICAOF", "NO", "ONE")
        primary.client(**login).execute_command("REPLICAOF", "127.0.0.1", replica.port)
        until(partial(linked, primary, PASSWORD), what="the old primary follows")


def test_replica_that_cannot_log_in_gets_the_password(any_binary: Binary, tmp_path: Path) -> None:
    """The repair uses the password that the user gave to the command."""
    login = {"password": PASSWORD}
    with replicated(any_binary, tmp_path) as (primary, replica):
        primary.client().config_set("masterauth", PASSWORD)
        for server in (primary, replica):
            server.client().config_set("requirepass", PASSWORD)
        primary.client(**login).execute_command("CLIENT", "KILL", "TYPE", "replica")
        until(lambda: replica.client(**login).info("replication")["master_link_status"] == "down")
        assert doctor(primary, replica, **login).of("replication-auth")
        result = fix_all(primary, replica, **login)
        assert not remaining_rules(result) & {"replication-auth", "replication-broken"}
        assert linked(replica, PASSWORD)


def test_nothing_is_changed_without_approval(any_binary: Binary, tmp_path: Path) -> None:
    with running(any_binary, tmp_path, "tcp-keepalive 0\n") as server:
        operator = Operator(answer=False)
        with pytest.raises(RefusedError, match="not approved"):
            operator.fix(server)
        assert [a.kind for a in operator.prompts] == ["ordinary"]
        assert not operator.started
        assert server.client().config_get("tcp-keepalive") == {"tcp-keepalive": "0"}
        doctor(server)
        assert server.client().config_get("tcp-keepalive") == {"tcp-keepalive": "0"}


def test_fix_option_needs_confirmation_and_prints_the_repairs(any_binary: Binary, tmp_path: Path) -> None:
    run = Redkeep(tmp_path, environment={"HOME": str(tmp_path)})
    with running(any_binary, tmp_path / "a", "tcp-keepalive 0\n") as server:
        target = f"127.0.0.1:{server.port}"
        run("check", target, "--fix").error(
            4, "confirmation needed, but this is not an interactive terminal", "--yes"
        )
        result = run("check", target, "--fix", "--yes")
        assert "REPAIRS (1)" in result.stderr
        assert "CONFIG SET tcp-keepalive 60; CONFIG REWRITE" in result.stderr
        assert "1 repair carried out." in result.stdout
        assert "left to fix by hand" in result.stdout
        assert "tcp-keepalive 60" in (tmp_path / "a/server.conf").read_text()
        document = run("check", target, "--fix", "--yes", "--json").json
        assert document["fix"] == {"changed": False, "steps": [], "left": document["fix"]["left"]}


def test_fix_warns_if_the_config_file_cannot_be_rewritten(any_binary: Binary, tmp_path: Path) -> None:
    with running(any_binary, tmp_path / "a", "tcp-keepalive 0\n") as server:
        (tmp_path / "a/server.conf").unlink()
        (tmp_path / "a/server.conf").mkdir()  # cannot be rewritten
        operator = Operator()
        assert "keepalive-off" not in remaining_rules(operator.fix(server))
        assert any("set, but not saved in its configuration file" in str(e) for e in operator.events)
        (tmp_path / "a/server.conf").rmdir()


@contextmanager
def sentinel_deployment(
    binary: Binary, folder: Path, replicas: int = 2
) -> Iterator[tuple[list[Server], list[Server]]]:
    """A primary, its replicas, and three Sentinels that have discovered each other."""
    with ExitStack() as stack:
        servers = stack.enter_context(replicated(binary, folder, replicas=("",) * replicas))
        sentinels = stack.enter_context(three_sentinels(binary, folder, servers[0], down_after=1000))
        until(lambda: all(len(s.client().sentinel_slaves("shop")) == replicas for s in sentinels), seconds=30)
        yield list(servers), list(sentinels)


def test_sentinels_drop_stale_entries_one_at_a_time(binary: Binary, tmp_path: Path) -> None:
    with sentinel_deployment(binary, tmp_path, replicas=1) as (servers, sentinels):
        lost = sentinels.pop()
        lost.process.kill()
        lost.process.wait(60)
        until(
            lambda: all(any(o["is_sdown"] for o in s.client().sentinel_sentinels("shop")) for s in sentinels),
            seconds=30,
        )
        target = f"sentinel://127.0.0.1:{sentinels[0].port}/shop"
        operator = Operator()
        result = operator.fix(target)
        assert "sentinel-ghost" not in remaining_rules(result)
        assert len(operator.started) == 2
        wait_for_discovery(sentinels)
        assert not Operator().fix(target).steps

        primary, replica = servers
        primary.process.kill()
        primary.process.wait(60)
        until(lambda: replica.client().role()[0] == "master", seconds=40, what="the failover")


def test_sentinels_keep_stale_entries_while_the_primary_is_down(any_binary: Binary, tmp_path: Path) -> None:
    with sentinel_deployment(any_binary, tmp_path, replicas=1) as (servers, sentinels):
        for server in servers:
            server.process.kill()
            server.process.wait(60)
        until(lambda: all(s.client().sentinel_master("shop")["is_sdown"] for s in sentinels), seconds=30)
        assert not Operator().fix(f"sentinel://127.0.0.1:{sentinels[0].port}/shop").steps


def test_wrong_quorums_are_repaired(any_binary: Binary, tmp_path: Path) -> None:
    with sentinel_deployment(any_binary, tmp_path, replicas=1) as (_, sentinels):
        for sentinel, value in zip(sentinels, (1, 3, 2), strict=True):
            sentinel.client().execute_command("SENTINEL", "SET", "shop", "quorum", value)
        result = fix_all(f"sentinel://127.0.0.1:{sentinels[0].port}/shop")
        assert len(result.steps) == 2
        assert not remaining_rules(result) & {"quorum-too-low", "quorum-too-high", "sentinels-disagree"}


@needs_network
@pytest.mark.parametrize("binary", available()[:1], ids=str)
def test_repaired_tutorial_deployment_survives_a_failover(binary: Binary, tmp_path: Path) -> None:
    """The deployment announces loopback addresses to remote clients, and lacks the password in some settings."""
    bind = f"bind {PUBLIC} 127.0.0.1\nprotected-mode no\n"
    base_config = f"{bind}requirepass {PASSWORD}\nrepl-diskless-sync-delay 0\n"
    access = {"password": PASSWORD, "allow_clear_text": True}

    def body() -> None:
        with ExitStack() as stack:
            enter = stack.enter_context
            primary = enter(running(binary, tmp_path / "p", f"{base_config}replica-announce-ip 127.0.0.1\n"))
            replica_config = f"{base_config}masterauth {PASSWORD}\nreplica-announce-ip 127.0.0.1\n"
            replica = enter(
                running(binary, tmp_path / "r", f"{replica_config}replicaof 127.0.0.1 {primary.port}\n")
            )
            until(partial(linked, replica, PASSWORD), what="the link")
            sentinel_config = f"{bind}sentinel monitor shop 127.0.0.1 {primary.port} 2\nsentinel auth-pass shop {PASSWORD}\n"
            sentinel_config += (
                "sentinel down-after-milliseconds shop 1500\nsentinel failover-timeout shop 20000\n"
            )
            sentinels = [
                enter(running(binary, tmp_path / f"s{i}", sentinel_config, sentinel=True)) for i in range(3)
            ]
            wait_for_discovery(sentinels)
            nodes = [f"{PUBLIC}:{s.port}" for s in (primary, replica)]
            nodes += [f"sentinel://{PUBLIC}:{s.port}/shop" for s in sentinels]
            before = doctor(*nodes, **access)
            assert before.of("announce-loopback")
            assert before.of("primary-cannot-rejoin")

            result = fix_all(*nodes, **access)
            repaired_rules = {
                "announce-loopback",
                "announce-differs",
                "sentinel-ghost",
                "primary-cannot-rejoin",
            }
            assert not remaining_rules(result) & repaired_rules, result
            assert PASSWORD not in str(result.as_json())
            for sentinel in sentinels:
                entry = sentinel.client().sentinel_master("shop")
                assert (entry["ip"], entry["port"], entry["quorum"]) == (PUBLIC, primary.port, 2)
                assert (entry["down-after-milliseconds"], entry["failover-timeout"]) == (1500, 20000)
                assert f'auth-pass shop "{PASSWORD}"' in config_text(sentinel).replace(
                    f" {PASSWORD}", f' "{PASSWORD}"'
                )

            primary.process.kill()
            primary.process.wait(60)
            client = sentinels[0].client()
            new_primary = (PUBLIC, replica.port)
            until(lambda: client.sentinel_get_master_addr_by_name("shop") == new_primary, seconds=40)
            # restart with the rewritten configuration file
            saved_config = (tmp_path / "p/server.conf").read_text()
            restarted = enter(running(binary, tmp_path / "again", saved_config, port=primary.port))
            until(partial(link_is_up, restarted), seconds=40, what="the old primary follows")

    in_public_network(body)


def link_is_up(server: Server) -> bool:
    return bool(server.client(password=PASSWORD).info("replication").get("master_link_status") == "up")


def config_text(sentinel: Server) -> str:
    return (sentinel.folder / "sentinel.conf").read_text()


def test_fix_suggests_apply_for_settings_of_the_deployment_file(tmp_path: Path) -> None:
    run = Redkeep(tmp_path, environment={"HOME": str(tmp_path)})
    suppressions = "".join(
        f"  - {{rule: {r}, because: a test}}\n" for r in ("overcommit", "transparent-huge-pages")
    )
    run.write(
        f"name: fix\nmode: standalone\nhosts: [local]\nport: {free_block(2)}\npersistence: aof\n"
        f"maxmemory: 64MiB\nsuppress:\n{suppressions}"
    )
    try:
        run("apply", "--yes").ok()
        url = run("url", "--user", "admin", "--reveal", "--json").ok().json["urls"][0]
        with redis.Redis.from_url(url) as client:
            client.config_set("tcp-keepalive", 0)
        result = run("check", "--fix")
        assert "keepalive-off" in result.stdout
        assert "redkeep apply to make it match the file" in result.stdout
        document = run("check", "--fix", "--json").json
        assert document["fix"]["next"] == "redkeep apply"
        assert not document["fix"]["changed"]
    finally:
        run("destroy", "--yes", "--delete-data")


@needs_network
def test_cluster_that_announces_loopback_is_repaired(binary: Binary, tmp_path: Path) -> None:
    def body() -> None:
        extra = f"bind {PUBLIC} 127.0.0.1\nprotected-mode no\n"
        with clustered(binary, tmp_path, extra=extra) as nodes:
            targets = [f"{PUBLIC}:{s.port}" for s in nodes]
            assert doctor(*targets).of("announce-loopback")
            result = fix_all(*targets)
            assert "announce-loopback" not in remaining_rules(result), result
            slots = nodes[0].client().execute_command("CLUSTER", "SLOTS")
            assert "127.0.0.1" not in str(slots)
            assert all(n.client().cluster("INFO")["cluster_state"] == "ok" for n in nodes)

    in_public_network(body)


def test_open_slots_without_keys_are_closed(binary: Binary, tmp_path: Path) -> None:
    with fleet(binary, tmp_path) as cluster:
        a, b, _ = cluster.primaries
        for slot in (0, 1):
            b.client().execute_command("CLUSTER", "SETSLOT", slot, "IMPORTING", my_id(a))
            a.client().execute_command("CLUSTER", "SETSLOT", slot, "MIGRATING", my_id(b))
        a.client().execute_command("CLUSTER", "SETSLOT", 1, "STABLE")
        result = fix_all(a)
        assert len(result.steps) == 3
        assert "slots-open" not in remaining_rules(result)


def test_open_slot_with_keys_on_the_importing_node_needs_manual_repair(
    any_binary: Binary, tmp_path: Path
) -> None:
    with fleet(any_binary, tmp_path) as cluster:
        a, b, _ = cluster.primaries
        slot = int(a.client().execute_command("CLUSTER", "KEYSLOT", "3560"))  # in the first shard
        assert slot < 5461
        b.client().execute_command("CLUSTER", "SETSLOT", slot, "IMPORTING", my_id(a))
        a.client().execute_command("CLUSTER", "SETSLOT", slot, "MIGRATING", my_id(b))
        connection = b.client()
        with connection.pipeline(transaction=False) as pipe:
            pipe.execute_command("ASKING")
            pipe.execute_command("SET", "3560", "x")
            pipe.execute()
        result = Operator().fix(a)
        assert not result.steps
        assert "slots-open" in remaining_rules(result)


def test_node_that_one_primary_has_forgotten_is_removed_everywhere(
    any_binary: Binary, tmp_path: Path
) -> None:
    with fleet(any_binary, tmp_path) as cluster:
        a, b, _ = cluster.primaries
        replica_id = my_id(cluster.replica)
        a.client().set("3560", "x")  # a key on the replica's primary
        cluster.replica.process.kill()
        cluster.replica.process.wait(60)
        until(lambda: all(_marked_fail(s, replica_id) for s in cluster.primaries), seconds=30)
        a.client().execute_command("CLUSTER", "FORGET", replica_id)
        result = Operator().fix(b)
        assert "node-stale" not in remaining_rules(result)
        assert all(
            replica_id not in str(s.client().execute_command("CLUSTER", "NODES")) for s in cluster.primaries
        )


def _marked_fail(server: Server, node_id: str) -> bool:
    return any(line[0] == node_id and "fail" in line[2].split(",") for line in cluster_nodes(server))
