"""``redkeep init --from`` writes a file for a deployment that Redkeep did not create, and other commands can use it."""

from __future__ import annotations

import re
from functools import partial
from pathlib import Path

import pytest

from redkeep.model.deploymentfile.load import load
from redkeep.model.deploymentfile.spec import Spec
from tests.cli import Redkeep
from tests.live.deployments import linked, one_sentinel, replicated
from tests.live.fleets import fleet, wait_for_discovery
from tests.live.netns import ALSO_PUBLIC, PUBLIC, in_public_network, needs_network
from tests.live.servers import Binary, available, free_port, running, until

pytestmark = pytest.mark.live

PASSWORD = "a4f09c1be77d4c55b12f8e02d9c3a6e1"


@pytest.fixture
def binary() -> Binary:
    return available()[0]


@pytest.fixture
def run(tmp_path: Path) -> Redkeep:
    return Redkeep(tmp_path, environment={"HOME": str(tmp_path)})


def read_spec(folder: Path) -> Spec:
    return load((folder / "redkeep.yaml").read_text())


def test_primary_with_a_replica_and_a_password_is_adopted(
    binary: Binary, run: Redkeep, tmp_path: Path
) -> None:
    config = f"requirepass {PASSWORD}\nmasterauth {PASSWORD}\nmaxmemory 64mb\nmaxmemory-policy allkeys-lru\n"
    config += "appendonly yes\nappendfsync always\ntcp-keepalive 0\nlazyfree-lazy-expire yes\n"
    with replicated(binary, tmp_path, primary=config, replicas=(config,), password=PASSWORD) as nodes:
        port = min(s.port for s in nodes)
        target = f"127.0.0.1:{nodes[0].port}"
        run("init", "--from", target).error(1, "a password is needed")
        run = Redkeep(tmp_path, environment={"HOME": str(tmp_path), "REDKEEP_PASSWORD": PASSWORD})
        document = run("init", "--from", target, "--json").ok().json
        assert document == {"file": "redkeep.yaml", "name": "main", "mode": "standalone", "hosts": ["local"]}
        file_text = (tmp_path / "redkeep.yaml").read_text()
        assert PASSWORD not in file_text
        spec = read_spec(tmp_path)
        assert (spec.adopted, spec.mode, spec.replicas, spec.port) == (True, "standalone", 1, port)
        assert (spec.maxmemory, spec.eviction, spec.tls) == (64 * 1024**2, "allkeys-lru", False)
        assert (spec.persistence, spec.appendfsync) == ("rdb+aof", "always")
        assert spec.settings["lazyfree-lazy-expire"] == "yes"
        assert spec.engine.flavor == binary.engine.flavor
        run("init", "--from", target).error(4, "already exists", "--force")

        status = run("status", "--json").ok().json
        assert status["state"] == "ok"
        assert sorted(n["role"] for n in status["nodes"]) == ["primary", "replica"]
        assert {n["link"] for n in status["nodes"]} == {"up"}
        checked = run("check", "--json")
        assert "keepalive-off" in {f["rule"] for f in checked.json["findings"]}
        assert "redkeep apply" not in str(checked.json)

        for command in (("plan",), ("apply", "--yes")):
            run(*command).error(4, "Redkeep did not create this deployment")
        for command in (("destroy", "--yes"), ("url",)):
            run(*command).error(4, "Redkeep does not operate these servers")
        assert not (tmp_path / ".redkeep").exists()

        assert run("check", "--fix", "--yes", "--json").json["fix"]["changed"]
        assert "keepalive-off" not in {f["rule"] for f in run("check", "--json").json["findings"]}
        (tmp_path / "redkeep.yaml").write_text(
            f"{file_text}suppress: [{{rule: dangerous-commands, because: a test}}]\n"
        )
        report = run("check", "--json").json
        assert {f["because"] for f in report["suppressed"]} == {"a test"}
        assert "dangerous-commands" not in {f["rule"] for f in report["findings"]}


def test_sentinel_deployment_is_adopted(binary: Binary, run: Redkeep, tmp_path: Path) -> None:
    with (
        replicated(binary, tmp_path) as (primary, replica),
        one_sentinel(binary, tmp_path / "s1", primary) as first,
        one_sentinel(binary, tmp_path / "s2", primary) as second,
    ):
        until(lambda: first.client().sentinel_slaves("shop"), seconds=30, what="the replica is known")
        wait_for_discovery((first, second))
        run("init", "--from", f"sentinel://127.0.0.1:{first.port}/shop").ok()
        spec = read_spec(tmp_path)
        assert (spec.name, spec.mode, spec.replicas, spec.sentinels) == ("shop", "sentinel", 1, 2)
        assert spec.sentinel_port == min(first.port, second.port)
        assert spec.failover == 2000
        assert run("status", "--json").ok().json["state"] == "ok"
        replica.process.kill()
        replica.process.wait(60)
        until(lambda: first.client().sentinel_slaves("shop")[0]["is_sdown"], seconds=30)
        status = run("status", "--json").json
        lost = next(n for n in status["nodes"] if n["role"] == "unreachable")
        assert lost["name"] == f"127.0.0.1:{replica.port}"
        assert status["state"] == "degraded"


def test_cluster_is_adopted(binary: Binary, run: Redkeep, tmp_path: Path) -> None:
    with fleet(binary, tmp_path) as cluster:
        said = " ".join(run("init", "--from", f"127.0.0.1:{cluster.replica.port}").ok().stdout.split())
        assert said.startswith("Redkeep cannot take over")
        assert "have 0 to 1 replicas" in said
        assert "redkeep migrate redis://127.0.0.1:" in said
        assert "plan shows how" not in (tmp_path / "redkeep.yaml").read_text()
        spec = read_spec(tmp_path)
        assert (spec.mode, spec.shards, spec.replicas, spec.failover) == ("cluster", 3, 1, 1000)
        assert spec.port == min(s.port for s in cluster.all)
        assert "not the same everywhere: 0 to 1" in (tmp_path / "redkeep.yaml").read_text()
        status = run("status", "--json").ok().json
        assert status["state"] == "ok"
        assert sum(n["slots"] for n in status["nodes"]) == 16384
        assert len(run("check", "--json").json["findings"]) > 0


@needs_network
def test_file_lists_the_hosts_of_primary_and_replica_by_address(binary: Binary, tmp_path: Path) -> None:
    def body() -> None:
        run = Redkeep(tmp_path, environment={"HOME": str(tmp_path)})
        with running(binary, tmp_path / "a", f"bind {PUBLIC} 127.0.0.1\nprotected-mode no\n") as primary:
            replica_config = (
                f"bind {ALSO_PUBLIC} 127.0.0.1\nprotected-mode no\nreplica-announce-ip {ALSO_PUBLIC}\n"
            )
            replica_config += f"replicaof {PUBLIC} {primary.port}\n"
            with running(binary, tmp_path / "b", replica_config) as replica:
                until(partial(linked, replica), what="the link")
                run("init", "--from", f"{PUBLIC}:{primary.port}").ok()
                spec = read_spec(tmp_path)
                assert [(h.name, h.public) for h in spec.hosts] == [("h1", PUBLIC), ("h2", ALSO_PUBLIC)]
                assert spec.clients == "public"
                assert [h.ssh for h in spec.hosts] == [f"root@{PUBLIC}", f"root@{ALSO_PUBLIC}"]
                status = run("status", "--json").ok().json
                assert {n["name"] for n in status["nodes"]} == {
                    f"{PUBLIC}:{primary.port}",
                    f"{ALSO_PUBLIC}:{replica.port}",
                }
                run("apply", "--yes").error(1, "hosts cannot be reached")

    in_public_network(body)


@needs_network
def test_file_has_comments_on_wrong_addresses_and_unreadable_settings(binary: Binary, tmp_path: Path) -> None:
    """A replica announces a wrong address, and the settings cannot be read because CONFIG is disabled."""

    def body() -> None:
        run = Redkeep(tmp_path, environment={"HOME": str(tmp_path)})
        without_config = 'protected-mode no\nrename-command CONFIG ""\n'
        with running(binary, tmp_path / "a", f"bind {PUBLIC} 127.0.0.1\n{without_config}") as primary:
            replica_config = f"bind {ALSO_PUBLIC} 127.0.0.1\n{without_config}replica-announce-ip 10.99.0.12\n"
            replica_config += f"replicaof {PUBLIC} {primary.port}\n"
            with running(binary, tmp_path / "b", replica_config) as replica:
                until(partial(linked, replica), what="the link")
                run("init", f"--from={PUBLIC}:{primary.port}", f"--from={ALSO_PUBLIC}:{replica.port}").ok()
        file_text = (tmp_path / "redkeep.yaml").read_text()
        assert read_spec(tmp_path).replicas == 1
        assert f"{ALSO_PUBLIC} also announces 10.99.0.12 (not reachable" in file_text
        for key in ("maxmemory", "eviction", "persistence"):
            assert f"# {key}: could not be read" in file_text

    in_public_network(body)


@needs_network
def test_server_on_loopback_gets_advice_that_works(binary: Binary, tmp_path: Path) -> None:
    def body() -> None:
        run = Redkeep(tmp_path, environment={"HOME": str(tmp_path)})
        with running(binary, tmp_path / "a", "bind 127.0.0.1\n") as server:
            run("init", f"--from={PUBLIC}:{server.port}").error(1, "listens only on 127.0.0.1")
            run("init", f"--from=127.0.0.1:{server.port}").ok()

    in_public_network(body)


def test_from_cannot_be_combined_with_mode(run: Redkeep) -> None:
    run("init", "--from", "127.0.0.1:1", "--mode", "cluster").error(2, "--from cannot be combined")
    run("init", "--from", "127.0.0.1:1").error(1, "redkeep check 127.0.0.1:1 --ssh")


def test_the_commands_for_a_server_on_loopback_work_as_printed(binary: Binary, tmp_path: Path) -> None:
    run = Redkeep(tmp_path)
    with running(binary, tmp_path / "old", 'rename-command CONFIG ""\n') as old:
        old.client().set("old", "1")
        said = run("init", "--from", f"127.0.0.1:{old.port}").ok().text
        init, apply, migrate = (line.split() for line in re.findall(r"redkeep (\w+ [^,]*?new\.yaml)", said))
        assert init[init.index("--port") + 1] != str(old.port)
        init[init.index("--port") + 1] = str(free_port())  # other tests run at the same time
        run(*init).ok()
        try:
            run(*apply, "--yes").ok()
            run(*migrate, "--yes").ok()
            run("migrate", "--cancel", "--into", "new.yaml", "--yes").ok()
        finally:
            run("destroy", "-f", "new.yaml", "--yes", "--delete-data").ok()
