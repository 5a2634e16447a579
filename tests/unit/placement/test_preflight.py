"""Preflight checks: problems reported from host facts and probes, before any change."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import replace
from typing import Any

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from redkeep.cli.output import bullets, wrapped_lines
from redkeep.model.deploymentfile.spec import Spec
from redkeep.model.engine.versions import Engine, Version
from redkeep.model.finding import Finding
from redkeep.model.topology import HostFacts, Listener, Unreachable
from redkeep.planning.network.addresses import plan_addresses
from redkeep.planning.network.probes import HERE, Probe, wanted_probes
from redkeep.planning.placement.assignment import place
from redkeep.planning.placement.preflight import preflight

REDIS = Engine("redis", Version(7, 0, 15))
VALKEY = Engine("valkey", Version(8, 1, 1))
GIB = 1024**3

HEALTHY = HostFacts(
    system="debian",
    system_version="12",
    family="apt",
    architecture="x86_64",
    libc="glibc 2.36",
    systemd=True,
    root=True,
    memory=4 * GIB,
    disk_free=100 * GIB,
    clock_offset=0.01,
    clock_uncertainty=0.02,
    addresses=(),
    outgoing_address="",
    kernel={"vm.overcommit_memory": "1", "net.core.somaxconn": "4096", "transparent_hugepage": "madvise"},
    listeners=(),
    tools=frozenset(),
    digests={},
    existing_paths=frozenset(),
    services={},
    enabled_units=frozenset(),
)


def spec_of(networks: str = "aaa", mode: str = "cluster", **file_keys: Any) -> Spec:
    """``networks`` has one letter per host: ``"aab"`` puts h1 and h2 in network a, and h3 in network b."""
    hosts = tuple(
        {
            "name": f"h{i}",
            "private": f"10.0.{i // 250}.{i % 250}",
            "public": f"203.0.{i // 250}.{i % 250}",
            "network": network,
        }
        for i, network in enumerate(networks, start=1)
    )
    return Spec.model_validate({"mode": mode, "hosts": hosts, **file_keys})


def planned_probes(spec: Spec, engine: Engine = REDIS) -> tuple[Probe, ...]:
    return wanted_probes(spec, place(spec), plan_addresses(spec, None, engine))


def run_checks(
    spec: Spec,
    outcome: Callable[[Probe], str] = lambda probe: "refused",
    engine: Engine = REDIS,
    **h1_facts: Any,
) -> list[Finding]:
    """Runs the checks on healthy hosts, with ``h1_facts`` changed on h1. ``outcome`` gives each probe's result."""
    running = h1_facts.pop("running", ())
    placement, plan = place(spec), plan_addresses(spec, None, engine)
    probes = [replace(probe, outcome=outcome(probe)) for probe in wanted_probes(spec, placement, plan)]  # type: ignore[arg-type]
    facts: dict[str, HostFacts | Unreachable] = {host.name: HEALTHY for host in spec.hosts}
    facts["h1"] = replace(HEALTHY, **h1_facts)
    return preflight(spec, placement, plan, probes, facts, running=running)


def summarize(findings: list[Finding]) -> list[tuple[str, str, str]]:
    return [(f.rule.removeprefix("preflight-"), f.severity, f.subject) for f in findings]


def test_no_problem_if_all_probes_succeed() -> None:
    assert run_checks(spec_of("aab", clients="public")) == []
    assert run_checks(spec_of(), lambda probe: "open") == []


def test_every_pair_of_hosts_is_probed() -> None:
    probes = planned_probes(spec_of())
    assert len(probes) == 3 * 2 * 2 * 2  # 3 targets, 2 sources each, 2 nodes per target, 2 ports per node
    assert {probe.address for probe in probes} == {"10.0.0.1", "10.0.0.2", "10.0.0.3"}
    assert Probe("h2", "h1", "10.0.0.1", 16380, "bus") in probes


def test_public_client_addresses_are_probed_from_the_operators_machine() -> None:
    redis_probes = planned_probes(spec_of("aab", "sentinel", clients="public"))
    assert Probe(HERE, "h3", "203.0.0.3", 26379, "client") in redis_probes
    assert Probe("h1", "h3", "203.0.0.3", 26379, "sentinel") in redis_probes
    valkey_probes = planned_probes(spec_of(clients="public"), VALKEY)
    assert {probe.address for probe in valkey_probes if probe.source == HERE} == {
        "203.0.0.1",
        "203.0.0.2",
        "203.0.0.3",
    }
    assert Probe("h1", "h2", "10.0.0.2", 16379, "bus") in valkey_probes
    assert not any(probe.purpose == "bus" for probe in valkey_probes if probe.source == HERE)


def test_host_probes_itself_only_through_nat() -> None:
    assert any(probe.source == probe.target for probe in planned_probes(spec_of("aab")))
    assert not any(probe.source == probe.target for probe in planned_probes(spec_of("aaa")))
    assert not any(probe.source == probe.target for probe in planned_probes(spec_of("aaabbb"))), (
        "each host has only one node"
    )


def test_local_deployment_needs_no_probes() -> None:
    assert planned_probes(Spec.model_validate({"mode": "cluster", "hosts": ("local",)})) == ()


@settings(max_examples=15)
@given(st.integers(31, 120))
def test_only_some_pairs_are_probed_if_there_are_many_hosts(count: int) -> None:
    spec = spec_of("a" * (count - 1) + "b", shards=count, replicas=0)
    probes = planned_probes(spec)
    assert len(probes) < 2 * count * 12
    assert {probe.target for probe in probes} == {host.name for host in spec.hosts}
    probed = {probe.target for probe in probes if probe.source == f"h{count}"}
    assert probed == {host.name for host in spec.hosts[:-1]}, "the host in the other network probes all hosts"


def test_unreachable_private_address_is_a_routing_error() -> None:
    findings = run_checks(
        spec_of(), lambda probe: "timeout" if "h3" in (probe.source, probe.target) else "refused"
    )
    assert [r for r in summarize(findings) if r[2] == "h3"] == [("private-route", "error", "h3")]
    (finding,) = [f for f in findings if f.subject == "h3"]
    assert finding.evidence == "h1, h2 cannot reach 10.0.0.3, ports 6379, 6380, 16379, 16380: timeout"
    assert "`network`" in finding.fix
    assert "`public`" in finding.fix


def test_one_closed_private_port_is_no_routing_problem() -> None:
    findings = run_checks(
        spec_of(), lambda probe: "timeout" if (probe.target, probe.port) == ("h3", 16379) else "refused"
    )
    assert summarize(findings) == [("port-closed", "error", "h3:16379")]
    assert findings[0].fix == (
        "add to the security group of h3: inbound, TCP, port 16379, source 10.0.0.1/32, 10.0.0.2/32. "
        "Also check on h3 that no firewall or panel on the host blocks it"
    )


def test_fix_for_a_closed_bus_port_names_the_missing_firewall_rule() -> None:
    spec = spec_of("aab", clients="public")
    findings = run_checks(
        spec, lambda probe: "timeout" if (probe.target, probe.purpose) == ("h3", "bus") else "refused"
    )
    assert summarize(findings) == [("port-closed", "error", "h3:16379"), ("port-closed", "error", "h3:16380")]
    assert "inbound, TCP, port 16379, source 203.0.0.1/32, 203.0.0.2/32" in findings[0].fix
    assert "bus port" in findings[0].why


def test_port_closed_to_clients_is_reported() -> None:
    def outcome(probe: Probe) -> str:
        return "unreachable" if probe.purpose == "client" and probe.target == "h2" else "open"

    spec = spec_of("a", "standalone", clients="public")
    assert run_checks(spec, outcome) == []
    pair = spec_of("aa", "standalone", replicas=1, clients="public")
    findings = run_checks(pair, outcome)
    assert summarize(findings) == [("client-closed", "error", "h2:6379")]
    assert (
        "port 6379, source the public addresses of this machine and of your applications" in findings[0].fix
    )
    limited = spec_of("aa", "standalone", replicas=1, clients="public", allow_from=("198.51.100.200",))
    findings = run_checks(limited, outcome)
    assert summarize(findings) == [("client-closed", "warning", "h2:6379")]
    assert "source 198.51.100.200" in findings[0].fix


def test_the_reason_of_a_failed_probe_is_shown() -> None:
    spec = spec_of()
    plan = plan_addresses(spec, None, REDIS)
    probe = Probe("h1", "h2", "10.0.0.2", 6379, "server", "unreachable", "No route to host")
    (finding,) = preflight(spec, place(spec), plan, [probe], {})
    assert "unreachable (No route to host)" in finding.evidence


@pytest.mark.parametrize(
    ("listener", "rule", "subject"),
    [
        (Listener("0.0.0.0", 6379, "nginx", 812), "port-taken", "h1:6379"),
        (Listener("*", 6380, "redis-server", 9), "other-redis", "h1:6380"),
        (Listener("127.0.0.1", 16379, "valkey-server", 9), "other-redis", "h1:16379"),
        (Listener("::", 6379), "port-taken", "h1:6379"),
        (Listener("10.0.0.1", 6379, "java", 1), "port-taken", "h1:6379"),
    ],
)
def test_port_of_another_process_is_an_error(listener: Listener, rule: str, subject: str) -> None:
    findings = run_checks(spec_of(), listeners=(listener,))
    assert summarize(findings) == [(rule, "error", subject)]
    assert not listener.process or f"{listener.process}, pid {listener.pid}" in findings[0].evidence


def test_own_and_unrelated_listeners_are_no_conflict() -> None:
    ours = (Listener("10.0.0.1", 6379, "redis-server", 1), Listener("10.0.0.1", 16379, "redis-server", 1))
    assert run_checks(spec_of(), listeners=ours, running=("h1:6379",)) == []
    assert len(run_checks(spec_of(), listeners=ours, running=("h2:6379",))) == 2
    assert run_checks(spec_of(), listeners=(Listener("172.17.0.1", 6379, "redis-server", 1),)) == []
    assert run_checks(spec_of(mode="sentinel"), listeners=(Listener("*", 16379, "nginx", 1),)) == []


@pytest.mark.parametrize(
    ("mode", "port", "reserved", "words"),
    [
        ("cluster", 6379, "", ()),
        ("cluster", 23500, "", ("port 33500, the Cluster bus of h1:23500, is", "ports=33500,")),
        ("cluster", 23500, "1,33500-33510", ()),
        ("cluster", 23500, "33501-33510", ("ports=33501-33510,33500\n",)),
        ("cluster", 40000, "", ("port 40000 is", "in this range: 3", "ports=40000,40001,50000,50001\n")),
        ("sentinel", 23500, "", ()),
        ("sentinel", 40000, "", ("port 40000 is",)),
    ],
)
def test_port_in_the_ephemeral_range_is_a_warning(
    mode: str, port: int, reserved: str, words: tuple[str, ...]
) -> None:
    kernel = {**HEALTHY.kernel, "net.ipv4.ip_local_port_range": "32768\t60999"}
    kernel |= {"net.ipv4.ip_local_reserved_ports": reserved} if reserved else {}
    findings = run_checks(spec_of(mode=mode, port=port), kernel=kernel)
    assert summarize(findings)[:1] == ([("outgoing-ports", "warning", "h1")] if words else [])
    for word in words:
        assert word in f"{findings[0].evidence} {findings[0].fix}"


@pytest.mark.parametrize(
    ("maxmemory", "severity"),
    [("auto", None), ("1405MiB", None), ("1407MiB", "warning"), ("2GiB", "warning"), ("2049MiB", "error")],
)
def test_maxmemory_must_fit_the_host(maxmemory: str, severity: str | None) -> None:
    """Two nodes on each host of 4 GiB."""
    findings = run_checks(spec_of(maxmemory=maxmemory, persistence="none"))
    expected = [("memory", severity, f"h{i}") for i in (1, 2, 3)] if severity else []
    assert summarize(findings) == expected
    assert all("maxmemory: auto in the deployment file (896MiB" in f.fix for f in findings)


@pytest.mark.parametrize(
    ("persistence", "free", "running", "severity"),
    [
        ("rdb", 4.3, (), None),
        ("rdb", 4.2, (), "warning"),
        ("rdb", 2.2, (), "error"),
        ("rdb", 2.3, ("h1:6379", "h1:6380"), None),
        ("rdb", 0.2, ("h1:6379", "h1:6380"), "error"),
        ("aof", 6.2, (), "warning"),
        ("aof", 6.3, (), None),
        ("none", 0.3, (), None),
        ("none", 0.2, (), "error"),
    ],
)
def test_free_disk_must_fit_the_persistence_mode(
    persistence: str, free: float, running: tuple[str, ...], severity: str | None
) -> None:
    spec = spec_of(maxmemory="1GiB", persistence=persistence)
    findings = run_checks(spec, disk_free=int(free * GIB), running=running)
    assert summarize(findings) == ([("disk", severity, "h1")] if severity else [])


@pytest.mark.parametrize(
    ("offset", "uncertainty", "is_reported"),
    [(0.5, 0.0, False), (0.6, 0.0, True), (-0.6, 0.0, True), (0.6, 0.2, False)],
)
def test_clock_offset_over_half_a_second_is_reported(
    offset: float, uncertainty: float, is_reported: bool
) -> None:
    findings = run_checks(spec_of(), clock_offset=offset, clock_uncertainty=uncertainty)
    assert [f.rule for f in findings] == ["preflight-clock"] * is_reported
    assert all("h1" in f.subject + f.evidence for f in findings)


@pytest.mark.parametrize(
    ("changes", "is_reported"),
    [
        ({}, False),
        ({"root": False}, True),
        ({"systemd": False}, True),
        ({"kernel": {"vm.overcommit_memory": "0", "vm.overcommit_memory:read-only": "yes"}}, True),
        ({"root": False, "kernel": {"transparent_hugepage": "never"}}, False),
        ({"root": False, "kernel": {"net.core.somaxconn": "128"}}, True),
    ],
)
def test_kernel_settings_that_apply_cannot_change_are_a_warning(
    changes: dict[str, Any], is_reported: bool
) -> None:
    findings = run_checks(spec_of(), **{"kernel": {"vm.overcommit_memory": "0"}, **changes})
    assert summarize(findings) == [("kernel", "warning", "h1")] * is_reported


@pytest.mark.parametrize(
    ("changes", "rule"),
    [
        ({"architecture": "aarch64"}, "architecture"),
        ({"libc": "glibc 2.12"}, "libc"),
        ({"libc": "musl"}, "libc"),
        ({"libc": ""}, "libc"),
        ({"libc": "glibc 2.17"}, None),
    ],
)
def test_bundled_server_needs_a_supported_cpu_and_libc(changes: dict[str, Any], rule: str | None) -> None:
    bundled = spec_of(engine={"source": "bundled"})
    assert summarize(run_checks(bundled, **changes)) == ([(rule, "error", "h1")] if rule else [])
    assert run_checks(spec_of(engine={"source": "package"}), **changes) == []


@pytest.mark.parametrize(
    ("systemd", "bash", "too_old"),
    [((208, 0), (4, 1), "systemd 208 and bash 4.1"), ((232, 0), (4, 1), "bash 4.1"), ((232, 0), (4, 2), "")],
)
def test_old_systemd_or_bash_is_reported(
    systemd: tuple[int, int], bash: tuple[int, int], too_old: str
) -> None:
    findings = run_checks(spec_of(), versions={"systemd": systemd, "bash": bash})
    assert [f.evidence for f in findings] == [f"h1 is too old: it has {too_old}"] * bool(too_old)


def test_centos_7_gets_one_warning_when_it_joins() -> None:
    versions = {"systemd": (219, 0), "bash": (4, 2)}
    assert summarize(run_checks(spec_of(), versions=versions)) == [("weaker-sandbox", "warning", "h1")]
    assert run_checks(spec_of(), versions=versions, identity="{}") == []


def test_unreachable_host_has_no_preflight_problems() -> None:
    spec = spec_of()
    assert (
        preflight(spec, place(spec), plan_addresses(spec, None, REDIS), [], {"h1": Unreachable("timeout")})
        == []
    )


def test_commands_that_reserve_ports_are_printed_on_their_own_lines() -> None:
    kernel = {**HEALTHY.kernel, "net.ipv4.ip_local_port_range": "32768\t60999"}
    finding = run_checks(spec_of(mode="cluster", port=40000), kernel=kernel)[0]
    for text in (bullets([finding.fix]), wrapped_lines(finding.fix)):
        assert tuple(line.strip() for line in text.splitlines()[-2:]) == finding.commands
