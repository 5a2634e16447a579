"""Which addresses nodes announce and bind, which traffic crosses public networks, and when TLS is on."""

from __future__ import annotations

from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st

from redkeep.errors import SpecError
from redkeep.model.deploymentfile.spec import Spec
from redkeep.model.engine.versions import Engine, Version
from redkeep.model.topology import HostFacts, Unreachable
from redkeep.planning.network.addresses import (
    AddressMode,
    AddressPlan,
    NetworkDecisions,
    decide_tls,
    plan_addresses,
)

REDIS = Engine("redis", Version(7, 0, 15))
VALKEY = Engine("valkey", Version(8, 1, 1))
BUNDLED = Engine("valkey", Version(9, 1, 2), tls=False)


def facts_of(*addresses: str, outgoing: str = "") -> HostFacts:
    return HostFacts(
        system="debian",
        system_version="12",
        family="apt",
        architecture="x86_64",
        libc="glibc 2.36",
        systemd=True,
        root=True,
        memory=2**31,
        disk_free=2**34,
        clock_offset=0.0,
        clock_uncertainty=0.0,
        addresses=addresses,
        outgoing_address=outgoing,
        kernel={},
        listeners=(),
        tools=frozenset(),
        digests={},
        existing_paths=frozenset(),
        services={},
        enabled_units=frozenset(),
    )


def host(number: int, cloud: str = "aliyun", net: int = 0, **keys: Any) -> dict[str, Any]:
    return {
        "name": f"h{number}",
        "private": f"10.{net}.0.{number}",
        "public": f"203.0.113.{number}",
        "zone": f"{cloud}/z",
        **keys,
    }


ONE_NETWORK = tuple(host(i) for i in (1, 2, 3))
TWO_NETWORKS = (host(1), host(2), host(3, "tencent", 1))


def spec_of(hosts: tuple[dict[str, Any], ...], mode: str = "cluster", **keys: Any) -> Spec:
    return Spec.model_validate({"mode": mode, "hosts": hosts, **keys})


def traffic_kinds(plan: AddressPlan) -> list[str]:
    return ["server-server" if line.startswith("hosts") else "server-client" for line in plan.public_traffic]


@pytest.mark.parametrize(
    ("hosts", "mode", "clients", "engine", "address_mode", "announce", "client_announce", "public_traffic"),
    [
        (ONE_NETWORK, "cluster", "private", REDIS, "private", "10.0.0.1", "", []),
        (ONE_NETWORK, "sentinel", "private", REDIS, "private", "10.0.0.1", "", []),
        (ONE_NETWORK, "cluster", "private", VALKEY, "private", "10.0.0.1", "", []),
        (
            ONE_NETWORK,
            "cluster",
            "public",
            REDIS,
            "hairpin",
            "203.0.113.1",
            "",
            ["server-server", "server-client"],
        ),
        (
            ONE_NETWORK,
            "cluster",
            "public",
            None,
            "hairpin",
            "203.0.113.1",
            "",
            ["server-server", "server-client"],
        ),
        (
            ONE_NETWORK,
            "sentinel",
            "public",
            VALKEY,
            "hairpin",
            "203.0.113.1",
            "",
            ["server-server", "server-client"],
        ),
        (
            ONE_NETWORK,
            "cluster",
            "public",
            VALKEY,
            "client-address",
            "10.0.0.1",
            "203.0.113.1",
            ["server-client"],
        ),
        (ONE_NETWORK[:1], "standalone", "public", REDIS, "public", "203.0.113.1", "", ["server-client"]),
        (
            TWO_NETWORKS,
            "cluster",
            "public",
            VALKEY,
            "public",
            "203.0.113.1",
            "",
            ["server-server"] * 2 + ["server-client"],
        ),
        (
            TWO_NETWORKS,
            "sentinel",
            "private",
            REDIS,
            "public",
            "203.0.113.1",
            "",
            ["server-server"] * 2 + ["server-client"],
        ),
    ],
)
def test_announced_addresses_of_each_kind_of_network(
    hosts: tuple[dict[str, Any], ...],
    mode: str,
    clients: str,
    engine: Engine | None,
    address_mode: AddressMode,
    announce: str,
    client_announce: str,
    public_traffic: list[str],
) -> None:
    plan = plan_addresses(spec_of(hosts, mode, clients=clients), None, engine)
    assert (plan.address_mode, plan["h1"].announce, plan["h1"].client_announce) == (
        address_mode,
        announce,
        client_announce,
    )
    assert plan["h1"].for_clients == (client_announce or announce)
    assert plan["h1"].bind == ("10.0.0.1", "127.0.0.1")
    assert traffic_kinds(plan) == public_traffic
    assert plan.why


def stored(plan: AddressPlan, clients: str, *, tls: bool = True) -> NetworkDecisions:
    return NetworkDecisions(
        plan.address_mode, clients, tls, {name: entry.announce for name, entry in plan.hosts.items()}
    )


def test_decisions_are_kept_when_hosts_fail_leave_or_join() -> None:
    spec = spec_of(TWO_NETWORKS, "sentinel")
    before = stored(plan_addresses(spec, None, REDIS), "private")
    facts: dict[str, HostFacts | Unreachable] = {f"h{i}": facts_of(f"10.0.0.{i}") for i in (1, 2, 4)}
    facts["h3"] = Unreachable("timeout")
    public_only = tuple({"name": h["name"], "public": h["public"]} for h in (*TWO_NETWORKS, host(4)))
    for hosts in (TWO_NETWORKS, public_only[:3], public_only[:2], (*public_only[:2], public_only[3])):
        later = spec_of(hosts, "sentinel")
        plan = plan_addresses(later, facts, REDIS, before)
        assert [entry.announce for entry in plan.hosts.values()] == [h["public"] for h in hosts]
        assert decide_tls(later, plan, REDIS, before).on
    assert "remove the key `public`" in plan.suggestion
    private = tuple({k: v for k, v in h.items() if k != "public"} for h in TWO_NETWORKS[:2])
    assert plan_addresses(spec_of(private, "sentinel"), facts, REDIS, before).address_mode == "private"


def test_new_host_in_another_network_needs_public_addresses_and_tls() -> None:
    before = stored(plan_addresses(spec_of(ONE_NETWORK[:2], "sentinel"), None, REDIS), "private", tls=False)
    later = spec_of(TWO_NETWORKS, "sentinel")
    plan = plan_addresses(later, None, REDIS, before)
    assert plan.address_mode == "public"
    assert decide_tls(later, plan, REDIS, before).on, (
        "TLS must be on, so that apply refuses the change until the file says tls: false"
    )


def test_all_hosts_announce_private_addresses_if_a_new_host_has_no_public_one() -> None:
    before = stored(plan_addresses(spec_of(TWO_NETWORKS, "sentinel"), None, REDIS), "private")
    hosts = ({"name": "h1"}, {"name": "h2"}, {"name": "h4"})
    facts = {f"h{i}": facts_of(f"10.0.0.{i}", f"203.0.113.{i}", outgoing=f"10.0.0.{i}") for i in (1, 2)}
    facts["h4"] = facts_of("10.0.0.4", outgoing="10.0.0.4")
    assert plan_addresses(spec_of(hosts[:2], "sentinel"), facts, REDIS, before).address_mode == "public"
    assert plan_addresses(spec_of(hosts, "sentinel"), facts, REDIS, before).address_mode == "private"


def test_a_host_that_gets_another_address_keeps_the_one_it_announces() -> None:
    spec = spec_of(({"name": "h1"},), "standalone")
    first = plan_addresses(spec, {"h1": facts_of("10.0.0.7", outgoing="10.0.0.7")})
    two_addresses = facts_of("10.0.0.7", "10.9.0.7", outgoing="10.9.0.7")
    assert (
        plan_addresses(spec, {"h1": two_addresses}, None, stored(first, "private", tls=False))["h1"].announce
        == "10.0.0.7"
    )


def test_a_cluster_keeps_public_addresses_when_its_engine_changes() -> None:
    """Redis 7.0 would give clients the private address of a Valkey node that has a separate client address."""
    spec = spec_of(ONE_NETWORK, clients="public")
    before = plan_addresses(spec, None, REDIS)
    kept = plan_addresses(spec, None, VALKEY, stored(before, "public"))
    assert kept.hosts == before.hosts
    assert "unchanged since the first apply" in kept.why
    separate = plan_addresses(spec, None, VALKEY)
    again = plan_addresses(spec, None, VALKEY, stored(separate, "public"))
    assert (separate.address_mode, again) == ("client-address", separate)


def test_plan_explains_the_announced_address() -> None:
    assert "NAT (hairpin)" in plan_addresses(spec_of(ONE_NETWORK, clients="public"), None, REDIS).why
    assert (
        "redis 7.0.15 has no separate address"
        in plan_addresses(spec_of(ONE_NETWORK, clients="public"), None, REDIS).why
    )
    explanation = plan_addresses(spec_of(TWO_NETWORKS, "sentinel"), None, REDIS).why
    assert "because the hosts are in 2 networks" in explanation
    assert "hosts within aliyun reach each other" in explanation
    assert "hairpin" not in plan_addresses(spec_of((host(1), host(2, "b", 1)), "standalone", replicas=1)).why


def test_local_host_announces_loopback() -> None:
    spec = Spec.model_validate({"mode": "cluster", "hosts": ("local",)})
    plan = plan_addresses(spec, {"local": facts_of("192.168.1.5", outgoing="192.168.1.5")}, VALKEY)
    assert plan["local"].announce == "127.0.0.1"
    assert plan["local"].bind == ("127.0.0.1",)
    assert not plan.public_traffic


def test_local_host_announces_its_private_address_if_the_file_gives_one() -> None:
    plan = plan_addresses(spec_of(({"name": "here", "ssh": "local", "private": "10.0.0.5"},), "standalone"))
    assert plan["here"].announce == "10.0.0.5"


@pytest.mark.parametrize(
    ("facts", "private"),
    [
        (facts_of("10.0.0.7", outgoing="10.0.0.7"), "10.0.0.7"),
        (facts_of("10.0.0.7", "10.0.1.7", outgoing="10.0.1.7"), "10.0.1.7"),
        (facts_of("203.0.113.7", "10.0.0.7", outgoing="203.0.113.7"), "10.0.0.7"),
        (facts_of("203.0.113.7", "172.17.0.1", outgoing="203.0.113.7"), "203.0.113.7"),
        (facts_of("203.0.113.7", "10.0.0.7", "10.9.0.7", outgoing="203.0.113.7"), "203.0.113.7"),
        (facts_of("10.0.0.7", outgoing="172.17.0.1"), "10.0.0.7"),
        (facts_of("10.0.0.7", "fe80::1", "169.254.1.1"), "10.0.0.7"),
        (facts_of("10.0.0.7", outgoing="127.0.0.1"), "10.0.0.7"),
    ],
)
def test_the_private_address_is_found_on_the_host(facts: HostFacts, private: str) -> None:
    plan = plan_addresses(spec_of(({"name": "h1"},), "standalone"), {"h1": facts})
    assert plan["h1"].announce == private
    assert plan["h1"].bind[0] == private
    assert len(plan.notes) == 1
    assert f"h1: address {private} was found" in plan.notes[0]


def test_address_of_an_unreachable_host_is_unknown() -> None:
    plan = plan_addresses(spec_of(({"name": "h1"},), "standalone"), {"h1": Unreachable("timeout")})
    assert plan["h1"].announce == ""


@pytest.mark.parametrize("facts", [{}, {"h1": facts_of("172.17.0.1", "127.0.0.1")}])
def test_undetected_address_must_be_in_the_file(facts: dict[str, HostFacts | Unreachable]) -> None:
    with pytest.raises(SpecError) as caught:
        plan_addresses(spec_of(({"name": "h1"},), "standalone"), facts)
    assert str(caught.value).split("\n") == [
        "the private address of h1 could not be found on the host",
        "hosts: h1",
        "add the key `private` with the host's address inside its network",
    ]


def test_an_address_that_the_host_does_not_have_is_refused() -> None:
    spec = spec_of(({"name": "h1", "private": "10.0.0.9"},), "standalone")
    with pytest.raises(SpecError, match=r"10\.0\.0\.9 is not an address of h1"):
        plan_addresses(spec, {"h1": facts_of("10.0.0.7", outgoing="10.0.0.7")})


def test_several_networks_need_public_addresses() -> None:
    hosts = (host(1), host(2, "tencent", 1, public=None, ssh="ops@bastion.example"))
    with pytest.raises(
        SpecError, match="no public address is known for h2, and the other hosts use public addresses"
    ) as caught:
        plan_addresses(spec_of(hosts, "standalone", replicas=1))
    assert "`network`" in caught.value.next
    assert "bastion.example" in caught.value.next


def test_network_is_derived_from_the_address_if_the_file_names_none() -> None:
    spec = spec_of(({"name": "a"}, {"name": "b"}), "standalone", replicas=1)
    nearby = {"a": facts_of("10.1.0.1", outgoing="10.1.0.1"), "b": facts_of("10.1.7.1", outgoing="10.1.7.1")}
    assert plan_addresses(spec, nearby).address_mode == "private"
    with pytest.raises(SpecError, match="no public address is known for a, b,"):
        plan_addresses(spec, nearby | {"b": facts_of("10.2.0.1", outgoing="10.2.0.1")})


def test_a_public_address_on_an_interface_is_bound() -> None:
    """The host has one interface per network. Outgoing traffic uses the interface of the default route."""
    facts = {f"h{i}": facts_of(f"203.0.113.{i}", f"10.0.0.{i}", outgoing=f"203.0.113.{i}") for i in (1, 2, 3)}
    public_plan = plan_addresses(spec_of(ONE_NETWORK, clients="public"), facts, REDIS)
    assert public_plan.address_mode == "public"
    assert public_plan["h1"].bind == ("203.0.113.1", "10.0.0.1", "127.0.0.1")
    separate = plan_addresses(spec_of(ONE_NETWORK, clients="public"), facts, VALKEY)
    assert separate["h1"].bind == ("10.0.0.1", "203.0.113.1", "127.0.0.1")
    private_plan = plan_addresses(spec_of(ONE_NETWORK), facts, REDIS)
    assert private_plan["h1"].bind == ("10.0.0.1", "127.0.0.1")


def test_traffic_is_public_if_hosts_have_only_public_addresses() -> None:
    hosts = tuple({"name": f"h{i}", "network": "rented"} for i in (1, 2, 3))
    facts = {f"h{i}": facts_of(f"203.0.113.{i}", outgoing=f"203.0.113.{i}") for i in (1, 2, 3)}
    plan = plan_addresses(spec_of(hosts), facts, REDIS)
    assert (plan.address_mode, plan["h1"].announce) == ("private", "203.0.113.1")
    assert traffic_kinds(plan) == ["server-server", "server-client"]
    assert decide_tls(spec_of(hosts), plan, REDIS).on


@pytest.mark.parametrize(
    ("keys", "engine", "on", "clear_text_count"),
    [
        ({"clients": "public"}, REDIS, True, 0),
        ({"clients": "public"}, BUNDLED, False, 1),
        ({"clients": "public", "tls": False}, REDIS, False, 2),
        ({}, REDIS, False, 0),
        ({"tls": True}, REDIS, True, 0),
        ({"tls": False}, REDIS, False, 0),
    ],
)
def test_tls_depends_on_public_traffic_the_engine_and_the_file(
    keys: dict[str, Any], engine: Engine, on: bool, clear_text_count: int
) -> None:
    spec = spec_of(ONE_NETWORK, **keys)
    decision = decide_tls(spec, plan_addresses(spec, None, engine), engine)
    assert (decision.on, len(decision.clear_text)) == (on, clear_text_count)
    assert decision.why


def test_unencrypted_connections_are_named() -> None:
    spec = spec_of(ONE_NETWORK, clients="public", tls=False)
    assert decide_tls(spec, plan_addresses(spec, None, REDIS), REDIS).clear_text == (
        "hosts within aliyun: the Cluster bus and replication, over their provider's NAT, by public addresses",
        "applications and h1, h2, h3: commands, replies and passwords, over the internet",
    )


def test_tls_is_refused_if_the_engine_was_built_without_it() -> None:
    spec = spec_of(ONE_NETWORK, tls=True)
    with pytest.raises(SpecError, match="was built without TLS"):
        decide_tls(spec, plan_addresses(spec, None, BUNDLED), BUNDLED)


def test_source_addresses_depend_on_the_networks() -> None:
    private_plan = plan_addresses(spec_of(ONE_NETWORK), None, REDIS)
    assert private_plan.source_addresses("h1", "h2") == ("10.0.0.1",)
    assert not private_plan.uses_hairpin("h1")
    separate = plan_addresses(spec_of(ONE_NETWORK, clients="public"), None, VALKEY)
    assert separate.source_addresses("h1", "h2") == ("10.0.0.1",)
    public_plan = plan_addresses(spec_of(TWO_NETWORKS, clients="public"), None, REDIS)
    assert public_plan.source_addresses("h1", "h2") == ("203.0.113.1", "10.0.0.1")
    assert public_plan.source_addresses("h1", "h3") == ("203.0.113.1",)
    assert public_plan.uses_hairpin("h1")


@given(
    st.lists(st.sampled_from(["a", "b"]), min_size=3, max_size=6),
    st.sampled_from(["cluster", "sentinel", "standalone"]),
    st.sampled_from(["private", "public"]),
    st.sampled_from([REDIS, VALKEY, BUNDLED, None]),
)
def test_address_rules_hold_for_any_hosts(
    clouds: list[str], mode: str, clients: str, engine: Engine | None
) -> None:
    hosts = tuple(host(i + 1, cloud, ord(cloud)) for i, cloud in enumerate(clouds))
    spec = spec_of(hosts, mode, clients=clients)
    plan = plan_addresses(spec, None, engine)
    clients_use_public = {entry.for_clients == entry.public for entry in plan.hosts.values()}
    assert clients_use_public == {clients == "public" or len(set(clouds)) > 1}
    if len(set(clouds)) > 1:
        assert all(entry.announce == entry.public for entry in plan.hosts.values())
    assert bool(plan.public_traffic) == (plan.address_mode != "private")
    assert all(entry.bind == (entry.private, "127.0.0.1") for entry in plan.hosts.values())
    if engine:
        decision = decide_tls(spec, plan, engine)
        assert decision.on == (bool(plan.public_traffic) and engine.tls)
        assert bool(decision.clear_text) == (bool(plan.public_traffic) and not decision.on)
