"""Security group rules for the cloud, and each host's nftables firewall."""

from __future__ import annotations

import ipaddress
import os
import shutil
import subprocess
from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st

from redkeep.model.deploymentfile.hosts import merge_cidrs
from redkeep.model.deploymentfile.spec import Spec
from redkeep.model.engine.versions import Engine, Version
from redkeep.planning.firewall.rules import (
    InboundRule,
    host_openings,
    nftables_rules,
    open_ports_warning,
    security_group_rules,
)
from redkeep.planning.network.addresses import plan_addresses
from redkeep.planning.placement.assignment import place

REDIS = Engine("redis", Version(7, 0, 15))
VALKEY = Engine("valkey", Version(8, 1, 1))


def spec_of(networks: str = "aaa", mode: str = "cluster", **keys: Any) -> Spec:
    """Each letter of ``networks`` is one host, and names that host's private network."""
    hosts = tuple(
        {"name": f"h{i}", "private": f"10.0.0.{i}", "public": f"203.0.113.{i}", "network": network}
        for i, network in enumerate(networks, start=1)
    )
    return Spec.model_validate({"mode": mode, "hosts": hosts, **keys})


def rules_of(spec: Spec, engine: Engine = REDIS) -> tuple[InboundRule, ...]:
    return security_group_rules(spec, place(spec), plan_addresses(spec, None, engine))


def allows(rules: tuple[InboundRule, ...], host: str, port: int, source: str) -> bool:
    return any(
        host in rule.hosts
        and rule.first <= port <= rule.last
        and ipaddress.ip_address(source) in ipaddress.ip_network(rule.source)
        for rule in rules
    )


def test_public_clients_reach_server_ports_but_not_the_bus() -> None:
    """Six nodes on three hosts. Server ports are open to all addresses, bus ports only to the other hosts."""
    rules = rules_of(spec_of("aab", clients="public"))
    open_to_all = [rule for rule in rules if rule.source == "0.0.0.0/0"]
    assert [(rule.hosts, rule.ports) for rule in open_to_all] == [(("h1", "h2", "h3"), "6379-6380")]
    assert "set allow_from" in open_to_all[0].why
    # The table and the clouds' commands say "your applications" for all addresses, so the hosts need their own rules.
    between = [rule for rule in rules if rule.purpose == "replication"]
    assert all(allows(between, "h1", 6380, f"203.0.113.{n}") for n in (1, 2, 3))
    bus = [rule for rule in rules if rule not in (*open_to_all, *between)]
    assert {rule.ports for rule in bus} == {"16379-16380"}
    assert allows(rules, "h1", 16379, "203.0.113.3")
    assert allows(rules, "h1", 16379, "203.0.113.2")
    assert allows(rules, "h1", 16379, "10.0.0.2")
    assert allows(rules, "h1", 16379, "203.0.113.1"), "two nodes of one host connect through the NAT"
    assert not allows(rules, "h1", 16379, "10.0.0.3"), "this private address is in the other network"
    assert not allows(rules, "h1", 16379, "198.51.100.9")
    assert (len(between), len(bus)) == (6, 6)


def test_plan_warns_if_any_address_can_connect() -> None:
    two_nets = spec_of("aab", clients="private")
    assert "although the file says clients: private" in open_ports_warning(two_nets, rules_of(two_nets))
    public = spec_of(clients="public")
    assert open_ports_warning(public, rules_of(public)).startswith("Any address on the internet")
    for restricted in (spec_of(), spec_of("aab", allow_from=("198.51.100.0/24",))):
        assert open_ports_warning(restricted, rules_of(restricted)) == ""


def test_allow_from_restricts_clients_but_not_the_other_hosts() -> None:
    rules = rules_of(spec_of(clients="public", allow_from=("198.51.100.200", "198.51.100.201")))
    assert allows(rules, "h1", 6379, "198.51.100.200")
    assert not allows(rules, "h1", 6379, "198.51.100.202")
    assert not allows(rules, "h1", 16379, "198.51.100.200")
    assert allows(rules, "h1", 6379, "203.0.113.2")
    assert [rule.source for rule in rules if "allow_from" in rule.why] == ["198.51.100.200/31"]


def test_no_port_is_open_to_the_internet_if_clients_are_private() -> None:
    rules = rules_of(spec_of())
    private_range = ipaddress.IPv4Network("10.0.0.0/8")
    assert all(ipaddress.IPv4Network(rule.source).subnet_of(private_range) for rule in rules)
    assert not any(rule.first >= 16379 and rule.source == "10.0.0.0/8" for rule in rules)


def test_a_separate_client_address_keeps_the_bus_private() -> None:
    rules = rules_of(spec_of(clients="public"), VALKEY)
    assert {rule.source for rule in rules if rule.first > 16000} == {
        "10.0.0.1/32",
        "10.0.0.2/32",
        "10.0.0.3/32",
    }


def test_clients_and_peers_reach_the_sentinels() -> None:
    rules = rules_of(spec_of("aab", "sentinel", clients="public", allow_from=("198.51.100.200",)))
    assert allows(rules, "h3", 26379, "198.51.100.200")
    assert allows(rules, "h3", 26379, "203.0.113.1")
    assert not any(rule.last > 16000 and rule.first < 20000 for rule in rules)


def test_local_deployment_needs_no_rules() -> None:
    assert rules_of(Spec.model_validate({"mode": "cluster", "hosts": ("local",)})) == ()


def test_rules_convert_to_json() -> None:
    assert rules_of(spec_of("a", "standalone", clients="public"))[0].as_json() == {
        "hosts": ["h1"],
        "protocol": "tcp",
        "ports": "6379",
        "source": "0.0.0.0/0",
        "why": "applications, from anywhere; set allow_from to narrow it",
    }


@given(
    st.text("ab", min_size=3, max_size=7),
    st.sampled_from(["cluster", "sentinel"]),
    st.sampled_from(["private", "public"]),
)
def test_only_nodes_may_use_the_bus(networks: str, mode: str, clients: str) -> None:
    spec = spec_of(networks, mode, clients=clients)
    placement, plan = place(spec), plan_addresses(spec, None, REDIS)
    rules = security_group_rules(spec, placement, plan)
    used = {node.host for node in placement.nodes}
    for node in placement.nodes:
        for peer in used - {node.host}:
            ports = [node.port, node.bus_port] if mode == "cluster" else [node.port]
            assert all(
                allows(rules, node.host, p, a) for p in ports for a in plan.source_addresses(peer, node.host)
            )
        assert not allows(rules, node.host, node.bus_port, "198.51.100.9")
        assert not allows(rules, node.host, 22, "203.0.113.1")
    assert len({(r.hosts, r.first, r.source) for r in rules}) == len(rules)


def firewall_of(spec: Spec, host: str = "h1") -> str:
    return nftables_rules(spec, place(spec), plan_addresses(spec, None, REDIS), host, tls=True)


def test_firewall_accepts_the_hosts_and_allow_from_and_drops_the_rest() -> None:
    assert firewall_of(
        spec_of(
            "ab", "standalone", replicas=1, clients="public", allow_from=("198.51.100.200", "2001:db8::/32")
        )
    ) == (
        "# Written by Redkeep: the firewall of this deployment. Loading this file again replaces the table.\n"
        "table inet redkeep_main\n"
        "delete table inet redkeep_main\n"
        "table inet redkeep_main {\n"
        "\tchain ours {\n"
        '\t\tiifname "lo" accept\n'
        "\t\tip saddr { 10.0.0.1/32, 10.0.0.2/32, 203.0.113.1/32, 203.0.113.2/32 } accept"
        ' comment "the deployment\'s hosts"\n'
        '\t\tip saddr { 198.51.100.200/32 } tcp dport { 6379 } accept comment "allow_from"\n'
        '\t\tip6 saddr { 2001:db8::/32 } tcp dport { 6379 } accept comment "allow_from"\n'
        '\t\tiifname "docker0" tcp dport { 6379 } accept comment "containers"\n'
        '\t\tiifname "br-*" tcp dport { 6379 } accept comment "containers"\n'
        "\t\tdrop\n"
        "\t}\n"
        "\tchain input {\n"
        "\t\ttype filter hook input priority -10; policy accept;\n"
        "\t\ttcp dport { 6379 } jump ours\n"
        "\t}\n"
        "}\n"
    )


def test_firewall_opens_the_bus_only_to_the_hosts() -> None:
    text = firewall_of(spec_of(allow_from=("10.9.0.0/16",)))
    assert "ip saddr { 10.9.0.0/16 } tcp dport { 6379-6380 } accept" in text
    assert "tcp dport { 6379-6380, 16379-16380 } jump ours" in text


def test_no_firewall_without_allow_from_or_nodes() -> None:
    assert firewall_of(spec_of(mode="sentinel")) == ""
    h2_unused = spec_of("aa", "standalone", allow_from=("10.9.0.0/16",))
    assert firewall_of(h2_unused, "h1") != ""
    assert firewall_of(h2_unused, "h2") == ""


@pytest.mark.hosts
@pytest.mark.skipif(
    not shutil.which("nft") or os.geteuid() != 0, reason="needs nft (package nftables) and root"
)
@pytest.mark.parametrize(
    "allowed",
    [
        ("198.51.100.200",),
        ("10.0.0.0/8", "10.1.0.0/16", "10.0.0.3"),
        ("0.0.0.0/0", "::/0"),
        ("2001:db8::1", "198.51.100.0/24"),
    ],
)
@pytest.mark.parametrize("mode", ["cluster", "sentinel"])
def test_nft_accepts_the_generated_firewall(mode: str, allowed: tuple[str, ...]) -> None:
    text = firewall_of(spec_of("aab", mode, name="shop-2", clients="public", allow_from=allowed))
    text = text.replace("{ root, redkeep }", "{ root, nobody }")  # this machine has no user redkeep
    checked = subprocess.run(
        ["nft", "-c", "-f", "-"], input=text, text=True, capture_output=True, check=False
    )
    if "Operation not permitted" in checked.stderr:
        pytest.skip("nft has no permission to access the kernel here")
    assert (checked.returncode, checked.stderr) == (0, "")


@given(st.lists(st.tuples(st.integers(0, 2**32 - 1), st.integers(0, 32)), min_size=1, max_size=8))
def test_merged_ranges_cover_the_same_addresses_without_overlap(cidrs: list[tuple[int, int]]) -> None:
    given_ranges = [ipaddress.IPv4Network((number, length), strict=False) for number, length in cidrs]
    merged = [ipaddress.IPv4Network(text) for text in merge_cidrs(str(network) for network in given_ranges)]
    assert all(not a.overlaps(b) for i, a in enumerate(merged) for b in merged[:i])
    assert all(any(network.subnet_of(wide) for wide in merged) for network in given_ranges)
    assert sum(n.num_addresses for n in merged) <= sum(n.num_addresses for n in given_ranges)


def test_bus_is_always_protected_by_a_firewall() -> None:
    spec = spec_of(clients="public")
    placement, plan = place(spec), plan_addresses(spec, None, REDIS)
    text = nftables_rules(spec, placement, plan, "h1", tls=False)
    assert "tcp dport { 16379-16380 } jump ours" in text
    assert "6379-6380 }" not in text.replace("16379-16380 }", "")
    assert nftables_rules(spec, placement, plan, "h1", tls=True) == text
    assert nftables_rules(spec_of(mode="standalone"), place(spec), plan, "h1", tls=False) == ""


def test_former_hosts_can_still_reach_the_server_ports() -> None:
    spec = spec_of(allow_from=["203.0.113.0/24"])
    text = nftables_rules(
        spec, place(spec), plan_addresses(spec, None, REDIS), "h1", tls=False, former=["10.9.9.9"]
    )
    assert 'ip saddr { 10.9.9.9/32 } tcp dport { 6379-6380 } accept comment "former hosts"' in text


def test_other_system_users_cannot_answer_on_server_ports_without_tls() -> None:
    spec = spec_of(mode="standalone")
    placement, plan = place(spec), plan_addresses(spec, None, REDIS)
    text = nftables_rules(spec, placement, plan, "h1", tls=False, nft=True)
    assert (
        "tcp sport { 6379 } tcp flags & (syn | ack) == syn | ack meta skuid != { root, redkeep } drop" in text
    )
    assert "input" not in text
    assert nftables_rules(spec, placement, plan, "h1", tls=True, nft=True) == ""


def test_a_host_with_one_node_may_reach_its_own_public_address():
    """The gate connects to it, to tell the member from a copy."""
    spec = spec_of("a", "standalone", clients="public", allow_from=["192.0.2.7"])
    assert allows(rules_of(spec), "h1", 6379, "203.0.113.1")
    openings = host_openings(spec, place(spec), plan_addresses(spec, None, REDIS), "h1")
    assert "203.0.113.1/32" in {opening.source for opening in openings}
