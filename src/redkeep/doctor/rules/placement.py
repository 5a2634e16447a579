"""Rules on where servers run: whether a failover is possible after the loss of a host or a zone."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterator

from redkeep.doctor.rulehelpers.commands import cli, explain_command
from redkeep.doctor.rulehelpers.inspectedhosts import host_name
from redkeep.doctor.rulehelpers.registry import FindingDraft, Fix, rule
from redkeep.model.checkup import Checkup, Node
from redkeep.model.finding import by_key, listed
from redkeep.planning.placing.placement import majority


def _domain_name(checkup: Checkup, node: Node, domain: str) -> str:
    """Returns the name of the node's host or zone; empty if the zone is unknown. ``domain`` is "host" or "zone"."""
    if domain == "host":
        return host_name(checkup, node)
    return checkup.hosts[node.host].zone if node.host in checkup.hosts else ""


@rule("colocated-replica", "error")
def colocated_replica(checkup: Checkup) -> Iterator[FindingDraft]:
    groups: dict[tuple[str, str], list[list[Node]]] = defaultdict(list)
    for primary, _ in checkup.primaries:
        shard = checkup.shard_of(primary)
        for domain in ("host", "zone"):
            places = {_domain_name(checkup, node, domain) for node in shard}
            if len(shard) > 1 and len(places) == 1 and "" not in places:
                groups[domain, places.pop()].append(shard)
                break
    for (domain, place), shards in groups.items():
        parts = [f"{primary} and its replica {listed(replicas)}" for primary, *replicas in shards]
        yield FindingDraft(
            listed(shard[0] for shard in shards),
            f"on {domain} {place}: {listed(parts, between='; ')}",
            _colocation_fix(checkup, domain, shards[0][0]),
            severity="error" if domain == "host" else "warning",
            why=f"The replica helps if the process crashes, but not if the {domain} is lost: then all copies are lost.",
        )


def _colocation_fix(checkup: Checkup, domain: str, primary: Node) -> Fix:
    if checkup.spec is not None:
        if domain == "zone":
            return "add a host in another zone to the deployment file, then run redkeep apply"
        return "add a host to the deployment file, then run redkeep apply"
    if primary.cluster:
        advice = f"add a new replica in another {domain}, and only then retire the old replica:"
        return advice, explain_command("no-replica")
    host, port = primary.address
    return f"start a replica in another {domain} (REPLICAOF {host} {port}, CONFIG REWRITE), then retire the old replica"


@rule("host-majority", "warning", needs=("cluster",))
def host_majority(checkup: Checkup) -> Iterator[FindingDraft]:
    yield from _majority_in(checkup, "host")


@rule("zone-majority", "warning", needs=("cluster",))
def zone_majority(checkup: Checkup) -> Iterator[FindingDraft]:
    yield from _majority_in(checkup, "zone")


def _majority_in(checkup: Checkup, domain: str) -> Iterator[FindingDraft]:
    """Reports each host or zone whose loss would leave too few primaries to vote. ``domain`` is "host" or "zone"."""
    voters = [n for n, view in checkup.primaries if view.cluster and view.cluster.me.slots]
    if not any(map(checkup.replicas_of, voters)):
        return  # without replicas, there is no failover to vote on
    for place, primaries in by_key((_domain_name(checkup, node, domain), node) for node in voters).items():
        left, needed = len(voters) - len(primaries), majority(len(voters))
        if not place or left >= needed:
            continue
        replicas = [node for primary in primaries for node, _ in checkup.replicas_of(primary)]
        fix: Fix = (
            f"spread primaries over three {domain}s: add a {domain} with replicas, and promote them there "
            "(CLUSTER FAILOVER)"
        )
        if elsewhere := [node for node in replicas if _domain_name(checkup, node, domain) not in ("", place)]:
            advice = (
                f"promote replicas elsewhere, one at a time, until no {domain} has half of the primaries:"
            )
            fix = advice, cli(checkup, elsewhere[0], "CLUSTER", "FAILOVER")
        evidence = (
            f"{len(primaries)} of {len(voters)} primaries are there: {listed(primaries)}; without them {left} are left, "
            f"and {needed} must agree (CLUSTER NODES)"
        )
        yield FindingDraft(f"{domain} {place}", evidence, fix)
