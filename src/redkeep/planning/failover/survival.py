"""Computes which failures a deployment survives, and refuses placements that cannot survive the loss of one host.

All hosts of a failure are assumed to go down at once, with no repair in between. The data on the disk of a lost host
does not count. Neither do replicas that a Cluster would later move to a primary without replicas.

Failovers and switchovers move the primaries, so a promise (``failure_outcomes``) counts their worst places. What acts
on the deployment as it is now asks ``after_loss``.
"""

from __future__ import annotations

import re
from collections import Counter
from collections.abc import Mapping
from dataclasses import replace
from itertools import combinations
from typing import Literal

from redkeep.errors import RefusedError
from redkeep.messages import tr, trn
from redkeep.messages.lists import either
from redkeep.model.advice import Run
from redkeep.model.deploymentfile.spec import Spec
from redkeep.model.failover.rule import may_confirm
from redkeep.model.failover.survival import LOSS_TEXTS, LossKind, Survival, named_losses
from redkeep.model.grouping import by_key
from redkeep.model.topology import Role
from redkeep.model.values import Value
from redkeep.planning.hostfiles.events import is_watched
from redkeep.planning.placement.assignment import PlacedNode, Placement, majority, place

#: Above this number of hosts, pairs of hosts are summarized in one line per outcome.
_MAX_HOSTS_TO_LIST_PAIRS = 12
#: What ``with_network_zones`` gives a host without a zone.
_SUBNET = re.compile(r"[\d.]+/16|[\da-f:]+/48")


#: Where the primaries are: as observed or planned, or on the lost hosts or away from them in every shard that allows it.
_Places = Literal["present", "worst", "best"]


def failure_outcomes(
    spec: Spec, placement: Placement, roles: Mapping[str, Role] | None = None
) -> tuple[Survival, ...]:
    """Returns the worst outcome of losing each host, each zone, each cloud, and each pair of hosts.

    ``roles`` has the observed roles, and a node that is missing there counts as down. Without ``roles``, the planned
    roles are used.
    """
    model = _LossModel(spec, placement, roles)
    hosts = [host.name for host in spec.hosts]
    outcomes = [model.worst_outcome("host", host, (host,)) for host in hosts]
    zones = sorted({host.zone for host in spec.hosts if host.zone})
    subnets = [zone for zone in zones if _SUBNET.fullmatch(zone)]
    clouds = sorted({zone.partition("/")[0] for zone in zones if "/" in zone and zone not in subnets})
    places: dict[LossKind, list[str]] = {
        "zone": [zone for zone in zones if zone not in subnets],
        "network": subnets,
        "cloud": clouds if 1 < len(clouds) < len(zones) else [],
    }
    for kind, names in places.items():
        for name in names:
            members = tuple(h.name for h in spec.hosts if h.zone and f"{h.zone}/".startswith(f"{name}/"))
            outcomes.append(model.worst_outcome(kind, name, members))
    pairs = [model.worst_outcome("hosts", " + ".join(pair), pair) for pair in combinations(hosts, 2)]
    return (*outcomes, *(pairs if len(hosts) <= _MAX_HOSTS_TO_LIST_PAIRS else _summarize(pairs)))


def after_loss(
    spec: Spec, placement: Placement, hosts: tuple[str, ...], roles: Mapping[str, Role] | None = None
) -> Survival:
    """Returns the outcome of losing these hosts together, with the primaries where they are."""
    kind: LossKind = "hosts" if len(hosts) > 1 else "host"
    return _LossModel(spec, placement, roles).outcome(kind, " + ".join(hosts), hosts, "present")


def _summarize(pairs: list[Survival]) -> list[Survival]:
    """Returns one entry per outcome, worst last, with its first pair as an example."""
    groups = by_key(((pair.writes, pair.writes_now, pair.data, pair.stops_if), pair) for pair in pairs)
    summary = []
    for _, members in sorted(groups.items(), reverse=True):
        loss = (
            tr("any two hosts")
            if len(members) == len(pairs)
            else tr("two hosts, {count} of {total} pairs", count=len(members), total=len(pairs))
        )
        why = tr("for example {loss}: {why}", loss=members[0].loss, why=members[0].why)
        summary.append(replace(members[0], loss=loss, name="", why=why))
    return summary


class _ShardRemains(Value):
    """What is left of a shard after a failure."""

    number: int
    #: the hosts of all its nodes, lost or not
    hosts: tuple[str, ...]
    has_primary: bool
    replicas: tuple[str, ...]


class _LossModel:
    """The nodes by shard and host, with their observed or planned roles."""

    def __init__(self, spec: Spec, placement: Placement, roles: Mapping[str, Role] | None) -> None:
        self.mode, self.has_endpoint = spec.mode, bool(spec.endpoint)
        self.is_exempt = not is_watched(spec)
        self.roles = {n.name: n.initial_role for n in placement.nodes} if roles is None else roles
        self.shards = {shard[0].shard: shard for shard in placement.shards}
        self.voter_count = len(placement.sentinels if spec.mode == "sentinel" else self.shards)
        self.sentinels = [n for n in placement.sentinels if n.name in self.roles]
        self.nodes_on = {host: placement.on(host) for host in {n.host for n in placement.nodes}}
        wanted = spec.settings.get("min-replicas-to-write", "")
        has_lag_limit = spec.settings.get("min-replicas-max-lag") != "0"  # 0 turns the setting off
        self.min_replicas = int(wanted) if wanted.isdecimal() and has_lag_limit else 0
        self.initial = {n: self._shard_after_loss(shard, (), "present") for n, shard in self.shards.items()}

    def worst_outcome(self, kind: LossKind, name: str, hosts: tuple[str, ...]) -> Survival:
        """A primary on a lost host is never better than one elsewhere, so the two extremes stand for all places."""
        now = self.outcome(kind, name, hosts, "present")
        if not now.data:
            return now
        if not now.writes:
            depends = self.outcome(kind, name, hosts, "best").writes
            return replace(now, stops_if=self._fatal_places()) if depends else now
        worst = self.outcome(kind, name, hosts, "worst")
        if worst.writes:
            return now
        stops_if = self._fatal_places()
        why = tr("if {condition}: {why}", condition=stops_if, why=worst.why)
        return replace(worst, writes_now=True, why=why, stops_if=stops_if)

    def _fatal_places(self) -> str:
        if len(self.shards) == 1:
            return tr("the primary is there")
        count = self.voter_count - majority(self.voter_count) + 1
        if count == 1:
            return tr("a primary is there")
        return tr("{count} or more of the {total} primaries are there", count=count, total=self.voter_count)

    def outcome(self, kind: LossKind, name: str, hosts: tuple[str, ...], places: _Places) -> Survival:
        loss = LOSS_TEXTS[kind].format(name=name)
        lost_nodes = [node for host in hosts for node in self.nodes_on.get(host, ())]
        affected = {
            n.shard: self._shard_after_loss(self.shards[n.shard], hosts, places)
            for n in lost_nodes
            if n.kind == "server"
        }
        shards = list((self.initial | affected).values())
        if offline := [s for s in shards if not s.has_primary and not s.replicas]:
            why = tr(
                "no copy of {data} is left until {hosts} is back",
                data=self._shards_text(offline),
                hosts=either(offline[0].hosts),
            )
            return Survival(loss, kind, name, False, False, False, why)
        writes, why = self._writes(shards, hosts)
        if writes and not lost_nodes and all(s.has_primary for s in shards):
            why = tr("nothing of this deployment runs there")
        return Survival(loss, kind, name, writes, writes, True, why)

    def _writes(self, shards: list[_ShardRemains], hosts: tuple[str, ...]) -> tuple[bool, str]:
        """Returns whether applications can write, and why. Every shard has a running copy."""
        if self.mode == "sentinel":
            voters_left = sum(n.host not in hosts for n in self.sentinels)
            template = tr("{count} of {total} Sentinels are left")
        else:
            voters_left = sum(s.has_primary for s in shards)
            template = tr("{count} of {total} primaries are left")
        votes, needed = template.format(count=voters_left, total=self.voter_count), majority(self.voter_count)
        has_majority = self.mode == "standalone" or voters_left >= needed
        until_back = tr("until {hosts} is back", hosts=either(hosts))
        need_failover = [s for s in shards if not s.has_primary]
        subject = self._shards_text(need_failover) if self.mode == "cluster" else tr("the primary")
        if need_failover and self.mode == "standalone":
            return False, tr(
                "standalone has no automatic failover: {replica} has the data, no writes {until_back}",
                replica=need_failover[0].replicas[0],
                until_back=until_back,
            )
        if need_failover and not has_majority:
            return False, tr(
                "{subject} cannot fail over: {votes}, {needed} must agree; no writes {until_back}",
                subject=subject,
                votes=votes,
                needed=needed,
                until_back=until_back,
            )
        if self.has_endpoint and not has_majority:  # see ``_choice`` in hostfiles/haproxy.py
            return False, tr(
                "{votes}, and the endpoint needs {needed}; no writes through it {until_back}",
                votes=votes,
                needed=needed,
                until_back=until_back,
            )
        has_all_replicas = all(len(s.replicas) == len(self.shards[s.number]) - 1 for s in shards)
        confirms = may_confirm(
            is_cache=self.is_exempt,
            has_all_replicas=has_all_replicas,
            has_majority=has_majority,
            is_replaced=False,
        )
        if voters_left and not confirms:
            return False, tr(
                "{votes}, and the primary needs {needed} to confirm writes; no writes {until_back}",
                votes=votes,
                needed=needed,
                until_back=until_back,
            )
        if not voters_left:
            return False, tr(
                "no Sentinel is left to name the primary to clients {until_back}", until_back=until_back
            )
        if any(len(s.replicas) - (not s.has_primary) < self.min_replicas for s in shards):
            return False, tr(
                "too few replicas are left for min-replicas-to-write; no writes {until_back}",
                until_back=until_back,
            )
        if len(need_failover) == 1:
            replicas = either(need_failover[0].replicas[:2])
            return True, tr(
                "failover of {subject} to {replicas}: {votes} to vote",
                subject=subject,
                replicas=replicas,
                votes=votes,
            )
        if need_failover:
            return True, tr("failover of {subject}: {votes} to vote", subject=subject, votes=votes)
        if self.mode == "cluster":
            return True, tr("every shard keeps its primary")
        why = tr("the deployment keeps its primary")
        if not has_majority:
            why += tr("; too few Sentinels are left to promote a replica {until_back}", until_back=until_back)
        return True, why

    def _shard_after_loss(
        self, shard: tuple[PlacedNode, ...], lost_hosts: tuple[str, ...], places: _Places
    ) -> _ShardRemains:
        running = [n for n in shard if n.name in self.roles]
        alive = [n.name for n in running if n.host not in lost_hosts]
        replicas = [name for name in alive if self.roles[name] == "replica"]
        if places == "worst" and len(alive) < len(running):
            replicas = alive
        elif places == "best":
            replicas = alive[1:]
        hosts = tuple(dict.fromkeys(n.host for n in shard))
        return _ShardRemains(shard[0].shard or 0, hosts, len(alive) > len(replicas), tuple(replicas))

    def _shards_text(self, shards: list[_ShardRemains]) -> str:
        if self.mode != "cluster":
            return tr("the data")
        numbers = ", ".join(str(s.number + 1) for s in shards[:4]) + (", ..." if len(shards) > 4 else "")
        return (
            tr("shard {numbers}", numbers=numbers)
            if len(shards) == 1
            else tr("shards {numbers}", numbers=numbers)
        )


def placement_risk(spec: Spec, placement: Placement) -> RefusedError | None:
    """Returns an error if the loss of one host could prevent a failover, otherwise ``None``.

    Local deployments, which are for development, and deployment files that accept ``one-host`` are never refused.
    """
    if "one-host" in spec.accepted_risks or spec.is_local:
        return None
    if error := _risk(spec, placement):
        error.next += tr(
            ", or write {line} if such an outage is acceptable", line=spec.line_to_accept("one-host")
        )
    return error


def has_one_host_risk(spec: Spec) -> bool:
    """Whether a new deployment from this file would need ``accept_risk: [one-host]``."""
    return _risk(spec, place(spec)) is not None


def shared_host_note(spec: Spec, placement: Placement, roles: Mapping[str, Role] | None = None) -> str:
    """Says what a deployment on too few hosts survives. Empty if it has enough hosts, or is local."""
    hosts = list(dict.fromkeys(n.host for n in placement.nodes))
    if spec.is_local or not spec.replicas or len(hosts) >= 3 or not _risk(spec, placement):
        return ""
    model = _LossModel(spec, placement, roles)
    fatal = [s for s in (model.worst_outcome("host", host, (host,)) for host in hosts) if not s.writes]
    if not fatal:
        return ""
    survives = "" if spec.mode == "standalone" else tr("survives the crash of one server process, but ")
    lost = either(named_losses(fatal))
    effect = (
        tr("writes stop") if all(s.data for s in fatal) else tr("writes stop, and no other host has the data")
    )
    return tr(
        "this deployment {survives}does not survive the loss of {lost}: {effect}. To spread it, add hosts to the "
        "deployment file, then: {apply}",
        survives=survives,
        lost=lost,
        effect=effect,
        apply=Run("apply"),
    )


def _risk(spec: Spec, placement: Placement) -> RefusedError | None:
    if spec.mode == "cluster" and spec.shards == 1 and len(spec.hosts) >= 3:
        return _one_host_risk(placement)  # a step on the way to three shards; see ``one_shard_note``
    checks = {"cluster": _cluster_risk, "sentinel": _sentinel_risk, "standalone": _one_host_risk}
    return checks[spec.mode](placement) or _one_host_risk(placement)


def _cluster_risk(placement: Placement) -> RefusedError | None:
    hosts = sorted({n.host for n in placement.servers})
    if len(hosts) < 3:
        what = tr(
            "a Cluster on {hosts}: when one is lost, too few primaries may be left to vote",
            hosts=_hosts(len(hosts)),
        )
        return RefusedError(
            what, where=f"hosts: {', '.join(hosts)}", next=tr("add hosts until there are three")
        )
    shards = placement.shards
    if all(len(shard) == 1 for shard in shards):
        return None  # without replicas there is nothing to vote for
    per_host = Counter(n.host for shard in shards for n in shard if n.initial_role == "primary")
    host, on_host = max(per_host.items(), key=lambda item: (item[1], item[0]))
    total, left = len(shards), len(shards) - on_host
    if left >= majority(total):
        return None
    what = tr(
        "without {host} the Cluster cannot vote: {left} of {total} primaries are left, {needed} must agree",
        host=host,
        left=left,
        total=total,
        needed=majority(total),
    )
    where = trn("host {host}: {count} primary", "host {host}: {count} primaries", on_host, host=host)
    return RefusedError(what, where=where, next=tr("add a host, or set shards to an odd number"))


def _sentinel_risk(placement: Placement) -> RefusedError | None:
    sentinels = placement.sentinels
    per_host = Counter(n.host for n in sentinels)
    where = tr("Sentinels on: {hosts}", hosts=", ".join(sorted(per_host)))
    if len(sentinels) < 3:
        what = trn(
            "{count} Sentinel: when a host is lost, no majority may be left to promote a replica",
            "{count} Sentinels: when a host is lost, no majority may be left to promote a replica",
            len(sentinels),
        )
        return RefusedError(what, where=where, next=tr("write sentinels: 3, and list at least three hosts"))
    if len(per_host) < 3 or len(sentinels) - max(per_host.values()) < majority(len(sentinels)):
        hosts = _hosts(len(per_host))
        what = tr(
            "{count} Sentinels on {hosts}: when one is lost, too few may be left to agree",
            count=len(sentinels),
            hosts=hosts,
        )
        return RefusedError(
            what,
            where=where,
            next=tr(
                "add hosts, so that each Sentinel has its own host; a tiny one with `witness: true` is enough"
            ),
        )
    return None


def _one_host_risk(placement: Placement) -> RefusedError | None:
    for shard in placement.shards:
        hosts = {n.host for n in shard}
        if len(shard) > 1 and len(hosts) == 1:
            what = tr(
                "a primary and all its replicas are on one host: {nodes}",
                nodes=", ".join(n.name for n in shard),
            )
            hint = tr("add a host: {apply} then moves a replica to it", apply=Run("apply"))
            return RefusedError(what, where=tr("host {host}", host=shard[0].host), next=hint)
    return None


def _hosts(count: int) -> str:
    return trn("{count} host", "{count} hosts", count)
