"""Which entries of ``allow_from`` get a warning, and which failed connections it excuses."""

from __future__ import annotations

from datetime import UTC, datetime

import pytest

from redkeep.doctor.rulehelpers.admission import is_meant_to_fail
from redkeep.model.deploymentfile.spec import Spec
from redkeep.model.doctor.checkup import Checkup, Origin, Vantage
from redkeep.model.topology import Address
from redkeep.planning.firewall.allowfrom import unusable_entries
from redkeep.planning.network.addresses import plan_addresses


@pytest.mark.parametrize(
    ("clients", "private", "entry", "words"),
    [
        ("private", "10.0.0", "203.0.113.7", "is a public address"),
        ("private", "10.0.0", "203.0.113.0/24", "is a public address"),
        ("private", "10.0.0", "10.0.3.7", ""),
        ("private", "10.0.0", "192.168.7.0/24", ""),  # a VPN, or a peered network
        ("private", "10.0.0", "198.51.100.1", ""),  # one of the hosts
        ("private", "10.0.0", "0.0.0.0/0", ""),
        ("private", "10.0.0", "128.0.0.0/2", ""),  # includes 172.16.0.0/12
        ("private", "10.0.0", "fd00::7", "is an IPv6 address"),
        ("private", "10.0.0", "127.0.0.1", "admits no other computer"),
        ("private", "10.0.0", "224.0.0.5", "admits nothing"),
        ("private", "10.0.0", "255.255.255.255", "admits nothing"),
        ("private", "198.51.100", "203.0.113.7", ""),  # the hosts have only public addresses
        ("public", "10.0.0", "203.0.113.7", ""),
        ("public", "10.0.0", "10.0.3.7", "is a private address"),
        ("public", "10.0.0", "10.0.0.0/16", "is a private address"),
        ("public", "10.0.0", "192.168.1.20", "is a private address"),
        ("public", "100.64.0", "100.101.3.4", "is a private address"),
    ],
)
def test_entries_that_cannot_be_a_source(clients: str, private: str, entry: str, words: str) -> None:
    hosts = [{"name": f"h{n}", "private": f"{private}.{n}", "public": f"198.51.100.{n}"} for n in (1, 2, 3)]
    spec = Spec.model_validate(
        {"mode": "sentinel", "hosts": hosts, "clients": clients, "allow_from": [entry]}
    )
    warnings = list(unusable_entries(spec, plan_addresses(spec), {}))
    assert [words in text for text in warnings] == ([True] if words else [])


@pytest.mark.parametrize(
    ("vantage", "is_named", "source", "admitted", "answer"),
    [
        ("here", False, "203.0.113.9", ("203.0.113.7",), "yes"),
        ("here", False, "203.0.113.9", ("203.0.113.0/24",), "no"),
        ("here", False, "", ("203.0.113.7",), "unknown"),
        ("here", False, "203.0.113.9", (), "no"),
        ("here", True, "203.0.113.9", ("203.0.113.7",), "no"),
        ("app", True, "203.0.113.9", ("203.0.113.7",), "no"),
        ("the hosts", False, "", ("203.0.113.7",), "no"),
    ],
)
def test_only_this_computer_is_excused(
    vantage: str, is_named: bool, source: str, admitted: tuple[str, ...], answer: str
) -> None:
    server = Address("198.51.100.1", 6379)
    tried = Vantage(is_named=is_named, origins={server.host: Origin(source)})
    checkup = Checkup("redkeep.yaml", datetime.now(UTC), (), by_vantage={vantage: tried}, admitted=admitted)
    assert is_meant_to_fail(checkup, vantage, server) == answer
