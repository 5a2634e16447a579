"""Guesses the real addresses of nodes that are announced with a loopback address.

If a server lists another node at ``127.0.0.1:6379``, both are on the same host. A Sentinel with a loopback address
might be on the host of any server. A guess is accepted only if the node at the guessed address has the announced ID.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field

from redkeep.model.doctor.checkup import Node, Visit
from redkeep.model.doctor.nodedetails import Details
from redkeep.model.network.privateranges import is_loopback
from redkeep.model.topology import Address, NodeView
from redkeep.observe.advertised import AdvertisedAddress
from redkeep.observe.visits import NodeReport

#: Maximum number of guessed addresses. A broken or hostile server might list any number of Sentinels.
_MAX_GUESSES = 500


@dataclass
class Guesses:
    """The guessed addresses of one discovery (``discovery.py``), and the node IDs that are expected there."""

    #: the port and ID of each Sentinel whose announced address might be unreachable from this computer
    sentinels: set[tuple[int, str]] = field(default_factory=set)
    #: the nodes at guessed addresses that did not have an expected ID
    unconfirmed: dict[Address, NodeReport] = field(default_factory=dict)
    _expected_ids: dict[Address, set[str]] = field(default_factory=lambda: defaultdict(set))
    _tried: set[Address] = field(default_factory=set)

    def add_guesses(self, advertised: AdvertisedAddress) -> None:
        if not is_loopback(advertised.address.host) or not advertised.identity:
            return
        for host in {node.address.host for node in advertised.advertisers}:
            self._expected_ids[Address(host, advertised.address.port)].add(advertised.identity)
        if advertised.sentinel:
            self.sentinels.add((advertised.address.port, advertised.identity))

    def pending(self, nodes: Iterable[Node], visited: Mapping[Address, Visit]) -> dict[Address, bool]:
        """Returns new guesses, and marks them as tried: address -> whether its host is trusted with the password."""
        views = [(n, n.view) for n in nodes if isinstance(n.view, NodeView)]
        for node in (n for n, v in views if v.role != "sentinel"):
            for port, identity in self.sentinels:
                self._expected_ids[Address(node.address.host, port)].add(identity)
        known_ids = {i for n, v in views for i in _ids_of(v, n.details)}
        untried = {
            a
            for a, wanted in self._expected_ids.items()
            if wanted - known_ids and a not in visited and a not in self._tried and not is_loopback(a.host)
        }
        chosen = sorted(untried, key=str)[: max(0, _MAX_GUESSES - len(self._tried))]
        self._tried.update(chosen)
        trusted_hosts = {n.address.host for n, _ in views if visited[n.address].login != "withheld"}
        return {a: a.host in trusted_hosts for a in chosen}

    def confirms(self, address: Address, report: NodeReport) -> bool:
        """Whether the node has an announced ID. Sentinels before 6.2 report no ID, so they are always accepted."""
        if not isinstance(report.view, NodeView):
            return False
        sentinel_without_id = report.view.role == "sentinel" and not report.details.sentinel_id
        if sentinel_without_id or _ids_of(report.view, report.details) & self._expected_ids[address]:
            return True
        self.unconfirmed[address] = report
        return False


def _ids_of(view: NodeView, details: Details) -> set[str]:
    return {view.run_id, details.sentinel_id, view.cluster.my_id if view.cluster else ""} - {""}
