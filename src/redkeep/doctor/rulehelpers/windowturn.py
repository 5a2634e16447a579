"""What a host's turn in the update window explains: its nodes are down, restart or sync, and its primaries move away."""

from __future__ import annotations

from dataclasses import replace
from functools import cached_property

from redkeep.messages import tr
from redkeep.model.doctor.checkup import Checkup, Node
from redkeep.model.finding import Finding
from redkeep.model.health import Condition
from redkeep.model.troubles import PROXY_KINDS
from redkeep.model.values import Value

#: Rules that report a node which is down or not in sync yet, or the proxy of a host that reboots.
_OF_NODES = (
    *("host-down", "start-failed", "server-refuses", "deployment-degraded", "endpoint-down"),
    *("replication-broken", "node-failing", "node-stale", "bus-unreachable", "announce-unroutable"),
)
#: Rules and kinds that report too few nodes for a failover.
_OF_RESERVE = (
    "no-replica",
    "no-eligible-replica",
    "quorum-unreachable",
    "no-failover",
    "failover-barred",
    "sentinels-down",
)
#: Rules and kinds that report roles on which the nodes do not agree yet.
_OF_ROLES = (
    *("sentinels-disagree", "sentinel-monitors-replica", "wrong-primary", "replication-not-persisted"),
    *("replication-broken", "two-primaries", "no-writes"),
)
#: Seconds after its start in which a node might still be syncing, or be unknown to the others.
_SETTLING_S = 120


class Turn(Value):
    """Outside a turn, it explains nothing. Nor does it explain an outage of writes, except during its switchover."""

    checkup: Checkup

    def excused(self, finding: Finding) -> Finding:
        if (
            not (turn := self.checkup.window_turn)
            or finding.severity == "info"
            or not self._explains(finding)
        ):
            return finding
        why = tr("That is expected, because {turn}.", turn=turn[0])
        return replace(finding, severity="info", why=why, fix=turn[1], changes=(), repairs=())

    def explains(self, problem: Condition) -> bool:
        if self._moves_primary and problem.kind in _OF_ROLES:
            return True
        if not self._is_under_way:
            return False
        if problem.kind in _OF_RESERVE:
            return self._others_are_well
        root = problem.cause or problem
        is_own = bool(root.stops) and root.stops <= self._own_names
        return is_own and root.kind in ("host-down", "node-down", "full-sync") and problem.topic != "writes"

    def _explains(self, finding: Finding) -> bool:
        if self._moves_primary and finding.rule in (*_OF_ROLES, *_OF_RESERVE):
            return True
        if finding.rule == "endpoint-down":
            return finding.about == {self.checkup.turn_host}
        if not self._is_under_way:
            return False
        if finding.rule in _OF_RESERVE:
            return self._others_are_well
        # The finding of a replica can name its primary too.
        others = [n for n in self._others if finding.about & {n.name, str(n.address)}]
        return (
            finding.rule in _OF_NODES and bool(finding.about & self._own_names) and all(map(_is_well, others))
        )

    @cached_property
    def _own(self) -> list[Node]:
        return [node for node in self.checkup.nodes if node.host == self.checkup.turn_host]

    @cached_property
    def _others(self) -> list[Node]:
        return [node for node in self.checkup.nodes if node.host != self.checkup.turn_host]

    @cached_property
    def _own_names(self) -> set[str]:
        names = {node.name for node in self._own}
        aliases = (str(address) for address, name in self.checkup.aliases.items() if name in names)
        return {self.checkup.turn_host, *names, *aliases, *(str(node.address) for node in self._own)}

    @cached_property
    def _others_are_well(self) -> bool:
        return all(map(_is_well, self._others))

    @cached_property
    def _is_under_way(self) -> bool:
        """Whether the turn has stopped a node, while the servers take writes."""
        problems = self.checkup.health.problems if self.checkup.health else ()
        if any(p.topic == "writes" and p.kind not in PROXY_KINDS for p in problems):
            return False
        # A node can stop between its view and the test of its port.
        visits = (self.checkup.visits.get(node.address) for node in self._own)
        is_refused = any(visit and visit.outcome == "refused" for visit in visits)
        return is_refused or any(not _is_well(node) or _has_just_started(node) for node in self._own)

    @cached_property
    def _moves_primary(self) -> bool:
        """Whether all nodes answer, and some still take a server of this host for the primary while another one is."""
        if not (self._own and all(node.live_view for node in self.checkup.nodes)):
            return False
        views = [view for _, view in self.checkup.answering]
        if any(view.cluster for view in views):
            return False
        named = {str(entry.address) for view in views for entry in view.monitored}
        named |= {str(view.primary) for view in views if view.primary}
        if not any(node.role == "primary" for node in self.checkup.nodes):  # seen before and after the change
            return bool(named & self._own_names)
        is_named = bool(named & self._own_names) or any(node.role == "primary" for node in self._own)
        return is_named and any(node.role == "primary" for node in self._others)


def _is_well(node: Node) -> bool:
    return (view := node.live_view) is not None and (view.role != "replica" or view.link_up)


def _has_just_started(node: Node) -> bool:
    uptime = node.live_view.info.get("uptime_in_seconds", "") if node.live_view else ""
    return uptime.isdecimal() and int(uptime) < _SETTLING_S
