"""Rules on where servers run: whether a failover is possible after the loss of a host or a zone."""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Callable, Iterator

from redkeep.doctor.rulehelpers.commands import cli, explain_command
from redkeep.doctor.rulehelpers.machines import machine, zone
from redkeep.doctor.rulehelpers.registry import Fix, Issue, rule
from redkeep.model.checkup import Checkup, Node
from redkeep.model.finding import listed
from redkeep.planning.placing.placement import majority


@rule("colocated-replica", "error")
def colocated_replica(checkup: Checkup) -> Iterator[Issue]:
    for what, where in (("host", machine), ("zone", zone)):
        grouped: dict[str, list[tuple[Node, list[Node]]]] = defaultdict(list)
        for primary, _ in checkup.primaries:
            replicas = [node for node, _ in checkup.replicas_of(primary)]
            shard = [primary, *replicas]
            same = {where(checkup, node) for node in shard}
            # a shard on a single host was already reported for that host
            reported = what == "zone" and len({machine(checkup, node) for node in shard}) == 1
            if replicas and len(same) == 1 and "" not in same and not reported:
                grouped[same.pop()].append((primary, replicas))
        for place, shards in grouped.items():
            parts = [f"{primary} and its replica {listed(replicas)}" for primary, replicas in shards]
            yield Issue(
                listed(primary for primary, _ in shards),
                f"on {what} {place}: {listed(parts, 6, '; ')}",
                _colocation_fix(checkup, what, shards[0][0]),
                severity="error" if what == "host" else "warning",
                why=f"The replica helps if the process crashes, but not if the {what} is lost: then all copies are lost.",
            )


def _colocation_fix(checkup: Checkup, what: str, primary: Node) -> Fix:
    if checkup.spec is not None:
        return f"add a host{' in another zone' if what == 'zone' else ''} to the deployment file, then run redkeep apply"
    view = primary.live_view
    if view and view.cluster:
        return f"add a new replica in another {what}, and only then retire the old replica:", explain_command(
            "no-replica"
        )
    host, port = primary.address.host, primary.address.port
    return f"start a replica in another {what} (REPLICAOF {host} {port}, CONFIG REWRITE), then retire the old replica"


@rule("host-majority", "warning", needs=("cluster",))
def host_majority(checkup: Checkup) -> Iterator[Issue]:
    yield from _majority_in(checkup, "host", machine)


@rule("zone-majority", "warning", needs=("cluster",))
def zone_majority(checkup: Checkup) -> Iterator[Issue]:
    yield from _majority_in(checkup, "zone", zone)


def _majority_in(checkup: Checkup, what: str, where: Callable[[Checkup, Node], str]) -> Iterator[Issue]:
    # the voting primaries; irrelevant if the Cluster has no replicas
    voting = [n for n, v in checkup.primaries if v.cluster and v.cluster.me.slots]
    voters = voting if any(any(checkup.replicas_of(node)) for node in voting) else []
    placed = {node.name: where(checkup, node) for node in voters}
    for place, count in Counter(placed.values()).items():
        left = len(voters) - count
        if not place or left >= majority(len(voters)):
            continue
        there = [node for node in voters if placed[node.name] == place]
        yield Issue(
            f"{what} {place}",
            f"{count} of {len(voters)} primaries are there: {listed(there)}; without them {left} are left, and "
            f"{majority(len(voters))} must agree (CLUSTER NODES)",
            _majority_fix(checkup, what, where, there, place),
        )


def _majority_fix(
    checkup: Checkup, what: str, where: Callable[[Checkup, Node], str], there: list[Node], place: str
) -> Fix:
    for primary in there:
        for replica, _ in checkup.replicas_of(primary):
            if where(checkup, replica) not in ("", place):
                return (
                    f"promote replicas elsewhere, one at a time, until no {what} has half of the primaries:",
                    cli(checkup, replica, "CLUSTER", "FAILOVER"),
                )
    return f"spread primaries over three {what}s: add a {what} with replicas, and promote them there (CLUSTER FAILOVER)"
