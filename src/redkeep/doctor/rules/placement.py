"""Rules on where servers run: whether a failover is possible after the loss of a host or a zone."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterator

from redkeep.doctor.registry import FindingDraft, Fix, rule
from redkeep.doctor.rulehelpers.commands import cli, explain_command
from redkeep.doctor.rulehelpers.inspectedhosts import host_name
from redkeep.messages import tr
from redkeep.messages.lists import listed
from redkeep.model.advice import Run, for_each
from redkeep.model.doctor.checkup import Checkup, Node
from redkeep.model.grouping import by_key
from redkeep.observe.containerfacts import container_name
from redkeep.planning.placement.assignment import majority


def _host_or_zone(checkup: Checkup, node: Node, scope: str) -> str:
    """Returns the name of the node's host or zone; empty if the zone is unknown. ``scope`` is "host" or "zone"."""
    if scope == "host":
        return host_name(checkup, node)
    return checkup.hosts[node.host].zone if node.host in checkup.hosts else ""


@rule("colocated-replica", "error")
def colocated_replica(checkup: Checkup) -> Iterator[FindingDraft]:
    groups: dict[tuple[str, str], list[list[Node]]] = defaultdict(list)
    for primary, _ in checkup.primaries:
        shard = checkup.shard_of(primary)
        for scope in (tr("host"), tr("zone")):
            places = {_host_or_zone(checkup, node, scope) for node in shard}
            if len(shard) > 1 and len(places) == 1 and "" not in places:
                groups[scope, places.pop()].append(shard)
                break
    for (scope, place), shards in groups.items():
        parts = [
            tr("{primary} and its replica {replicas}", primary=primary, replicas=listed(replicas))
            for primary, *replicas in shards
        ]
        yield FindingDraft(
            listed(shard[0] for shard in shards),
            tr("on {scope} {place}: {parts}", scope=scope, place=place, parts=listed(parts, between="; ")),
            _colocation_fix(checkup, scope, shards[0][0]),
            severity="error" if scope == "host" else "warning",
            why=tr(
                "The replica helps if the process crashes, but not if the {scope} is lost: then all copies are lost.",
                scope=scope,
            ),
        )


def _colocation_fix(checkup: Checkup, scope: str, primary: Node) -> Fix:
    if checkup.spec is not None:
        if scope == "zone":
            return tr(
                "add a host in another zone to the deployment file, then run {apply}", apply=Run("apply")
            )
        return tr("add a host to the deployment file, then run {apply}", apply=Run("apply"))
    if primary.cluster:
        advice = tr(
            "add a new replica in another {scope}, and only then remove the old replica:", scope=scope
        )
        return advice, explain_command("no-replica")
    if name := container_name(checkup, primary):
        return tr(
            "a deployment on three hosts has replicas: {init}",
            init=Run("init", "--from", name, *for_each("--host", ("HOST1", "HOST2", "HOST3"))).conditional,
        )
    host, port = primary.address
    return tr(
        "start a replica in another {scope} (REPLICAOF {host} {port}, CONFIG REWRITE), then remove the old replica",
        scope=scope,
        host=host,
        port=port,
    )


@rule("host-majority", "warning", needs=("cluster",))
def host_majority(checkup: Checkup) -> Iterator[FindingDraft]:
    yield from _majority_in(checkup, tr("host"))


@rule("zone-majority", "warning", needs=("cluster",))
def zone_majority(checkup: Checkup) -> Iterator[FindingDraft]:
    yield from _majority_in(checkup, tr("zone"))


def _majority_in(checkup: Checkup, scope: str) -> Iterator[FindingDraft]:
    """Reports each host or zone whose loss would leave too few primaries to vote. ``scope`` is "host" or "zone"."""
    voters = [n for n, view in checkup.primaries if view.cluster and view.cluster.me.slots]
    if not any(map(checkup.replicas_of, voters)):
        return  # without replicas, there is no failover to vote on
    for place, primaries in by_key((_host_or_zone(checkup, node, scope), node) for node in voters).items():
        left, needed = len(voters) - len(primaries), majority(len(voters))
        if not place or left >= needed:
            continue
        replicas = [node for primary in primaries for node, _ in checkup.replicas_of(primary)]
        fix: Fix = (
            tr(
                "spread primaries over three hosts: add a host with replicas, and promote them there "
                "(CLUSTER FAILOVER)"
            )
            if scope == "host"
            else tr(
                "spread primaries over three zones: add a zone with replicas, and promote them there "
                "(CLUSTER FAILOVER)"
            )
        )
        if checkup.spec:
            fix = (
                tr("use at least three hosts in the deployment file, then run {apply}", apply=Run("apply"))
                if scope == "host"
                else tr(
                    "use at least three zones in the deployment file, then run {apply}", apply=Run("apply")
                )
            )
        if elsewhere := [node for node in replicas if _host_or_zone(checkup, node, scope) not in ("", place)]:
            advice = tr(
                "promote replicas elsewhere, one at a time, until no {scope} has half of the primaries:",
                scope=scope,
            )
            switchover = Run("switchover", "--to", elsewhere[0])
            fix = advice, switchover if checkup.spec else cli(checkup, elsewhere[0], "CLUSTER", "FAILOVER")
        if len(voters) < 3 <= len(checkup.primaries):  # no placement of so few voters helps
            fix = tr("first give slots to the primaries that have none (see failover-blocked)")
        evidence = tr(
            "{count} of {voters} primaries are in this {scope}: {primaries}; if it fails, "
            "{left} remain, but a failover needs the votes of {needed} (CLUSTER NODES)",
            count=len(primaries),
            voters=len(voters),
            scope=scope,
            primaries=listed(primaries),
            left=left,
            needed=needed,
        )
        yield FindingDraft(scope + f" {place}", evidence, fix)
