"""Unsafe combinations of otherwise valid settings are refused."""

from __future__ import annotations

from typing import Any

import pytest

from redkeep.errors import RefusedError
from redkeep.model.deploymentfile.spec import Spec
from redkeep.model.engine.versions import Engine, Version
from redkeep.planning.edits.unsafesettings import check_passwordless, vulnerability_risk
from redkeep.planning.firewall.rules import nftables_rules
from redkeep.planning.network.addresses import plan_addresses
from redkeep.planning.placement.assignment import place

BUNDLED = Engine("valkey", Version(9, 1, 2), tls=False)


def spec_of(networks: str, private_prefix: str = "10.0.0", **keys: Any) -> Spec:
    """Each letter of ``networks`` adds a host in the network of that name."""
    hosts = tuple(
        {"name": f"h{i}", "private": f"{private_prefix}.{i}", "public": f"203.0.113.{i}", "network": network}
        for i, network in enumerate(networks, start=1)
    )
    return Spec.model_validate({"mode": "sentinel", "hosts": hosts, **keys})


def check_auth(spec: Spec) -> None:
    check_passwordless(spec, plan_addresses(spec, None, BUNDLED))


NO_PASSWORD: dict[str, Any] = {"auth": "none", "allow_from": ("10.0.0.0/8",)}


def test_auth_none_is_accepted_inside_one_private_network() -> None:
    check_auth(spec_of("aaa", **NO_PASSWORD))
    check_auth(spec_of("aaa", private_prefix="100.64.3", **NO_PASSWORD))


def test_auth_none_is_refused_across_networks() -> None:
    """Applications are in a private network, but all connections use public addresses."""
    with pytest.raises(RefusedError) as refused:
        check_auth(spec_of("aab", **NO_PASSWORD))
    assert "h1 (203.0.113.1)" in refused.value.where
    check_auth(spec_of("aab", allow_from=("10.0.0.0/8",)))


def test_auth_none_is_refused_in_a_public_network() -> None:
    with pytest.raises(RefusedError):
        check_auth(spec_of("aaa", private_prefix="198.51.100", **NO_PASSWORD))


def test_local_host_without_an_address_needs_no_password() -> None:
    check_auth(Spec.model_validate({"mode": "standalone", "hosts": ("local",), **NO_PASSWORD}))


def test_bundled_engine_with_a_tls_vulnerability_is_reported() -> None:
    redis = Engine("redis", Version(7, 2, 11))
    bundled = spec_of("aaa", engine={"flavor": "redis", "source": "bundled"})
    assert "version: 7.2.16" in str(vulnerability_risk(bundled, redis, tls=True))
    assert not vulnerability_risk(bundled, redis, tls=False)
    assert not vulnerability_risk(bundled, Engine("valkey", Version(9, 1)), tls=True)
    assert not vulnerability_risk(spec_of("aaa", engine={"source": "package"}), redis, tls=True)


@pytest.mark.parametrize(
    ("host", "closed"),
    [("local", False), ({"name": "me", "ssh": "local", "private": "10.0.0.7"}, True)],
)
def test_this_machine_gets_a_firewall_only_if_others_can_reach_it(host: Any, closed: bool) -> None:
    spec = Spec.model_validate({"mode": "standalone", "hosts": (host,), "allow_from": ("10.0.0.9",)})
    rules = nftables_rules(
        spec, place(spec), plan_addresses(spec, None, BUNDLED), spec.hosts[0].name, tls=False
    )
    assert ("10.0.0.9" in rules) is closed
