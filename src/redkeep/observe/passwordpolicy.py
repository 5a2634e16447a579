"""Decides which servers may be sent a password. An unknown node must not get it just because another node lists it.

Addresses that the user gave (``named``) get the password. A discovered node gets it in these cases:
- a server that got the password lists the node, and the node is on the same host or in the same private subnet
  as an address that the user gave;
- its certificate was signed by a CA that the user gave;
- the user trusts all discovered nodes.
The password is never sent in clear text to a public address, unless the user allows it.
"""

from __future__ import annotations

import ipaddress
from collections.abc import Iterable

from redkeep.messages import tr
from redkeep.model.network.privateranges import is_private, is_public
from redkeep.model.values import Value

#: IP version -> prefix length of what counts as the same subnet.
_SUBNET_PREFIX = {4: 24, 6: 64}


class Peer(Value):
    """A node that could get a password."""

    #: an IP address; host names are already resolved
    address: str
    #: true if the user gave this address
    named: bool = False
    #: true if a node that got the password lists this peer
    from_trusted: bool = False
    #: true if the peer uses TLS with a verified certificate
    encrypted: bool = False
    #: true if the certificate was verified against the user's own CA, which signs only the user's servers
    own_ca: bool = False


class PasswordPolicy(Value):
    #: the IP addresses that the user gave
    named: frozenset[str] = frozenset()
    trust_discovered: bool = False
    allow_clear_text: bool = False

    def withheld(self, peer: Peer) -> str:
        """Returns the reason why this peer must not get the password, or "" if the password may be sent."""
        trusted = peer.named or self.trust_discovered or (peer.own_ca and peer.encrypted)
        if not trusted and not (
            peer.from_trusted and (peer.address in self.named or _same_subnet(peer.address, self.named))
        ):
            return tr(
                "the password was not sent: this address was discovered, not given by you (--trust-discovered)"
            )
        if not peer.encrypted and is_public(peer.address) and not self.allow_clear_text:
            return tr(
                "the password was not sent: no TLS on a public address (use rediss:// or --allow-clear-text)"
            )
        return ""


def _same_subnet(address: str, named: Iterable[str]) -> bool:
    if not is_private(address):
        return False
    parsed = ipaddress.ip_address(address)
    network = ipaddress.ip_network((parsed, _SUBNET_PREFIX[parsed.version]), strict=False)
    return any(ipaddress.ip_address(other) in network for other in named)
