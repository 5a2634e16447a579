"""The desired state of a deployment: its files, their owners, and the secrets in them."""

from __future__ import annotations

from dataclasses import replace
from typing import Any

import pytest
from tests.unit.planning.simulate import SECRETS, Setup, World, apply_all, bare, desired_of

from redkeep.model.deploymentfile.spec import Spec
from redkeep.model.engine.versions import Engine, Version
from redkeep.model.hostfiles import RemoteFile
from redkeep.model.topology import Address
from redkeep.planning.desired import Desired, DesiredNode

HOSTS = [{"name": f"h{i}", "private": f"10.0.0.{i}", "public": f"203.0.113.{i}"} for i in range(1, 4)]


def setup_of(mode: str = "cluster", engine: Engine | None = None, **keys: Any) -> Setup:
    spec = Spec.model_validate({"mode": mode, "hosts": HOSTS, **keys})
    return Setup.of(spec, engine) if engine else Setup.of(spec)


def world_with_engine(setup: Setup) -> World:
    world = bare(setup)
    for name in world.machines:
        world = world.with_machine(name, engine=setup.engine)
    return world


def desired(setup: Setup) -> Desired:
    return desired_of(setup, world_with_engine(setup))


def files(node: DesiredNode) -> dict[str, RemoteFile]:
    return {f.path.rsplit("/", 1)[-1]: f for f in (*node.files, node.initial_config)}


def test_paths_are_unique_and_absolute() -> None:
    state = desired(setup_of("sentinel", clients="public", allow_from=["198.51.100.0/24"]))
    for host in state.hosts.values():
        paths = [f.path for f in host.files]
        paths += [f.path for n in state.on(host.name) for f in (*n.files, n.initial_config)]
        assert len(paths) == len(set(paths))
        assert all(p.startswith("/") for p in paths)


def test_files_with_secrets_are_readable_by_their_owner_only() -> None:
    state = desired(setup_of("sentinel", clients="public"))
    passwords = (
        SECRETS.app,
        SECRETS.admin,
        SECRETS.replication,
        SECRETS.sentinel,
        SECRETS.gate,
        SECRETS.watch,
    )
    for host in state.hosts.values():
        for file in (*host.files, *(f for n in state.on(host.name) for f in (*n.files, n.initial_config))):
            has_password = any(word is not None and word.encode() in file.content for word in passwords)
            if has_password or file.path.endswith((".key", "users.acl", "secrets.json")):
                assert file.mode & 0o077 == 0, file.path


def test_server_has_its_files_command_and_peers() -> None:
    node = desired(setup_of()).node("h1:6379")
    by_name = files(node)
    assert set(by_name) == {"managed.conf", "users.acl", "gate.env", "redkeep-main-6379.service", "node.conf"}
    assert by_name["managed.conf"].owner == "redkeep"
    assert by_name["gate.env"].owner == "root"
    assert node.command[:4] == (
        "/usr/bin/redis-server",
        node.paths.own_config,
        "--include",
        node.paths.managed,
    )
    assert " ".join(node.command) in by_name["redkeep-main-6379.service"].content.decode()
    peers = next(
        line for line in by_name["gate.env"].content.decode().splitlines() if line.startswith("PEERS=")
    )
    assert "10.0.0.1,6379" not in peers.split("'")[1].split()
    assert len(peers.split("'")[1].split()) == 5


def test_sentinel_has_its_files_and_command() -> None:
    node = desired(setup_of("sentinel")).sentinels[0]
    assert node.command == ("/usr/bin/redis-server", node.paths.own_config, "--sentinel")
    assert node.settings == {}
    assert set(files(node)) == {"users.acl", f"redkeep-main-sentinel-{node.port}.service", "sentinel.conf"}


def test_initial_config_of_a_replica_names_the_current_primary() -> None:
    setup = setup_of("standalone", replicas=2)
    configs = {n.name: n.initial_config.content.decode() for n in desired(setup).nodes}
    assert "replicaof" not in configs["h1:6379"]
    assert configs["h2:6379"].endswith("replicaof 10.0.0.1 6379\n")
    world = apply_all(setup, bare(setup))
    switched = world.with_server("h1:6379", primary=("10.0.0.2", 6379)).with_server("h2:6379", primary=None)
    switched = switched.with_server("h3:6379", primary=("10.0.0.2", 6379))
    configs = {n.name: n.initial_config.content.decode() for n in desired_of(setup, switched).nodes}
    assert "replicaof" not in configs["h2:6379"]
    assert configs["h1:6379"].endswith("replicaof 10.0.0.2 6379\n")


def test_node_conf_of_a_cluster_has_no_replicaof() -> None:
    assert all("replicaof" not in n.initial_config.content.decode() for n in desired(setup_of()).nodes)


def test_failover_changes_no_file() -> None:
    """Otherwise the plan would not be empty after a failover."""
    for mode in ("standalone", "sentinel"):
        setup = setup_of(mode, replicas=2)
        world = apply_all(setup, bare(setup))
        switched = world
        for name in ("h1:6379", "h3:6379"):
            switched = switched.with_server(name, primary=("10.0.0.2", 6379))
        switched = switched.with_server("h2:6379", primary=None)
        for sentinel in setup.placement.sentinels:
            switched = switched.with_server(sentinel.name, watched=("10.0.0.2", 6379))
        before, after = desired_of(setup, world), desired_of(setup, switched)
        assert [n.files for n in before.nodes] == [n.files for n in after.nodes]
        assert {n: h.files for n, h in before.hosts.items()} == {n: h.files for n, h in after.hosts.items()}


@pytest.mark.parametrize(("clients", "tls"), [("public", True), ("private", False)])
def test_hosts_get_certificates_only_with_tls(clients: str, tls: bool) -> None:
    state = desired(setup_of(clients=clients))
    by_name = {f.path.rsplit("/", 1)[-1]: f for f in state.hosts["h1"].files}
    assert ({"ca.crt", "node.crt", "node.key"} <= set(by_name)) is tls
    assert bool(state.hosts["h1"].certificate) is tls
    if tls:
        assert (by_name["node.key"].mode, by_name["node.key"].owner) == (0o400, "redkeep")
        assert (
            f"TLS_CA='{state.hosts['h1'].layout.ca}'"
            in files(state.node("h1:6379"))["gate.env"].content.decode()
        )


def test_local_deployment_uses_the_supervisor_and_writes_nothing_in_etc() -> None:
    local = Setup.of(Spec.model_validate({"mode": "cluster", "hosts": ["local"], "accept_risk": True}))
    state = desired(local)
    paths = [f.path for h in state.hosts.values() for f in h.files] + [
        f.path for n in state.nodes for f in n.files
    ]
    assert not any(p.startswith("/etc") for p in paths)
    assert any(p.endswith("/bin/supervise") for p in paths)
    assert sorted(n.port for n in state.nodes) == list(range(6379, 6385))


def test_nodes_are_found_by_their_announced_addresses() -> None:
    state = desired(setup_of(engine=Engine("valkey", Version(9, 1, 2)), clients="public"))
    node = state.node("h2:6379")
    for address in {node.network.announce, node.network.client_announce} - {""}:
        assert state.at(Address(address, 6379)) == node
    assert state.at(Address("10.9.9.9", 6379)) is None
    assert state.at(Address(node.network.announce, 1)) is None


def test_files_are_the_same_before_and_after_a_package_is_installed() -> None:
    """The plan of an upgrade must match what apply does."""
    setup = setup_of(engine=Engine("redis", Version(7, 0, 0)))
    before, after = desired_of(setup, bare(setup)), desired(setup)
    assert [n.files for n in before.nodes] == [n.files for n in after.nodes]
    assert before.hosts["h1"].engine is None
    assert after.hosts["h1"].engine == setup.engine


def test_rotated_passwords_change_the_files_that_hold_them() -> None:
    setup = setup_of("sentinel")
    rotated = replace(setup, secrets=replace(SECRETS, replication="another"))
    before, after = desired(setup).node("h1:6379"), desired(rotated).node("h1:6379")
    changed = {name for name, f in files(after).items() if f.digest != files(before)[name].digest}
    assert changed == {"managed.conf", "users.acl"}
