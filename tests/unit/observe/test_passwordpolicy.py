"""Which servers may receive a password."""

from __future__ import annotations

import pytest

from redkeep.model.network.privateranges import is_loopback, is_public
from redkeep.observe.passwordpolicy import PasswordPolicy, Peer

POLICY = PasswordPolicy(frozenset({"10.0.0.11", "203.0.113.11", "127.0.0.1", "fd00:1:2:3::11"}))
NEEDS_TRUST_DISCOVERED = "--trust-discovered"
NEEDS_CLEAR_TEXT = "--allow-clear-text"


@pytest.mark.parametrize(
    ("peer", "why"),
    [
        (Peer("10.0.0.11", named=True), ""),
        (Peer("127.0.0.1", named=True), ""),
        (Peer("203.0.113.11", named=True), NEEDS_CLEAR_TEXT),
        (Peer("203.0.113.11", named=True, encrypted=True), ""),
        # the same machine, another port
        (Peer("10.0.0.11", from_trusted=True), ""),
        (Peer("10.0.0.11"), NEEDS_TRUST_DISCOVERED),
        # neighbours in a private network
        (Peer("10.0.0.12", from_trusted=True), ""),
        (Peer("10.0.0.12"), NEEDS_TRUST_DISCOVERED),
        (Peer("10.0.1.12", from_trusted=True), NEEDS_TRUST_DISCOVERED),
        (Peer("fd00:1:2:3::12", from_trusted=True), ""),
        (Peer("fd00:1:2:4::12", from_trusted=True), NEEDS_TRUST_DISCOVERED),
        # neighbouring public addresses and other loopback addresses are not trusted
        (Peer("203.0.113.12", from_trusted=True, encrypted=True), NEEDS_TRUST_DISCOVERED),
        (Peer("127.0.0.2", from_trusted=True), NEEDS_TRUST_DISCOVERED),
        # the deployment's own CA signed the server's certificate
        (Peer("203.0.113.12", encrypted=True, own_ca=True), ""),
        (Peer("203.0.113.12", own_ca=True), NEEDS_TRUST_DISCOVERED),
    ],
)
def test_password_is_withheld_from_untrusted_or_unencrypted_peers(peer: Peer, why: str) -> None:
    reason = POLICY.withheld(peer)
    assert (why in reason) if why else reason == ""


def test_unknown_public_server_needs_trust_discovered_and_allow_clear_text() -> None:
    stranger = Peer("203.0.113.12")
    assert NEEDS_CLEAR_TEXT in PasswordPolicy(trust_discovered=True).withheld(stranger)
    assert NEEDS_TRUST_DISCOVERED in PasswordPolicy(allow_clear_text=True).withheld(stranger)
    assert PasswordPolicy(trust_discovered=True, allow_clear_text=True).withheld(stranger) == ""


@pytest.mark.parametrize("address", ["", "?", "localhost", "127.0.0.1", "127.8.8.8", "::1", "0.0.0.0", "::"])
def test_loopback_addresses_are_recognized(address: str) -> None:
    assert is_loopback(address)
    assert not is_public(address)


@pytest.mark.parametrize(
    ("address", "public"),
    [
        ("8.8.8.8", True),
        ("10.1.2.3", False),
        ("100.64.0.1", False),
        ("fe80::1", False),
        ("2001:db8::1", True),
        ("x", False),
    ],
)
def test_public_addresses_are_recognized(address: str, public: bool) -> None:
    assert is_public(address) == public
    assert not is_loopback(address)
