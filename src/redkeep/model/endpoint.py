"""The proxy of ``endpoint:`` on one application host, as it is observed and as the deployment's hosts record it."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import field
from ipaddress import ip_address
from typing import Any

from redkeep.model.values import Value

#: The oldest HAProxy that runs the configuration of ``planning/hostfiles/haproxy.py``.
OLDEST_HAPROXY = (2, 4)
#: The proxy's name for the old server of a migration. Names of nodes contain a colon, so none can have this name.
OLD_SERVER = "old-server"
#: The request in ``unfinished.json`` that exists while the proxies stand in front of an old server.
FRONT = "endpoint"


class ProxyReport(Value):
    """What a running proxy says about itself."""

    #: identifies the configuration that it has loaded
    version: str
    #: the node to which it leads, or ``OLD_SERVER``; empty while it holds connections
    primary: str
    #: each node that it knows -> whether that node answers it
    answers: Mapping[str, bool]


class ProxyRecord(Value):
    """How to log in to a host that has a proxy. The record outlives the host's entry in the deployment file."""

    ssh: str
    fingerprint: str | None = None
    #: for the host ``local``: the name of the computer that was meant
    computer: str = ""
    #: the addresses from which the proxy connects to the nodes
    addresses: tuple[str, ...] = field(default=(), compare=False)

    @classmethod
    def from_document(cls, data: Mapping[str, Any]) -> ProxyRecord:
        fingerprint = str(data["fingerprint"]) if data["fingerprint"] else None
        addresses = tuple(str(ip_address(address)) for address in data["addresses"])
        return cls(str(data["ssh"]), fingerprint, str(data["computer"]), addresses)


class OldServer(Value):
    """The server in front of which the proxies stand during a migration."""

    host: str
    port: int
    #: PEM text; empty without TLS, and without a client certificate
    ca: str = ""
    certificate: str = field(default="", repr=False)
    #: "old": the old server gets all connections. "cut-over" and "back": the servers' roles decide.
    rule: str = "old"
    #: how messages name it
    title: str = ""
