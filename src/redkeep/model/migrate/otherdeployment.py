"""What each of two deployments stores about the other while ``migrate OLD.yaml`` moves keys between them."""

from __future__ import annotations

from collections.abc import Mapping
from ipaddress import ip_address
from typing import Any

from redkeep.model.state.formats import MALFORMED
from redkeep.model.values import Value

#: The name of the request in ``unfinished.json``.
PARTNER = "migration partner"


class Partner(Value):
    name: str
    #: the addresses of its hosts, which this deployment's firewalls let in
    addresses: tuple[str, ...]
    #: Whether it gets this deployment's keys. ``apply`` must then not make a fenced server a primary again.
    takes_keys: bool

    @classmethod
    def read(cls, requests: Mapping[str, Any]) -> Partner | None:
        if not (record := requests.get(PARTNER)):
            return None
        try:
            addresses = tuple(str(ip_address(address)) for address in record["addresses"])
            return cls(str(record["name"]), addresses, bool(record["takes_keys"]))
        except MALFORMED:
            return cls("?", (), True)
