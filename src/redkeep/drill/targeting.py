"""Chooses the node or host for a drill (a test with a real fault), and refuses unsafe drills. No I/O."""

from __future__ import annotations

from collections import Counter
from collections.abc import Sequence

from redkeep.errors import RefusedError, UsageError
from redkeep.messages import tr
from redkeep.model.advice import Run
from redkeep.model.deploymentfile.spec import Spec
from redkeep.model.drill import HOST_FAULTS, LASTING_FAULTS, FaultKind, FaultTarget
from redkeep.model.topology import Observed, Role, Unreachable
from redkeep.planning.desired import Desired, DesiredNode
from redkeep.planning.failover.survival import after_loss
from redkeep.planning.placement.assignment import Placement, majority

#: Drills are refused above this fraction of memory in use: the test keys could evict the application's keys.
MAX_MEMORY_USE = 0.8
#: Seconds added to the default duration of a fault.
_MARGIN_S = 5.0


def check_allowed(spec: Spec, file: str) -> None:
    if spec.drills != "allowed":
        raise RefusedError(
            tr("drills are refused for this deployment"),
            where=f"{file}: drills: {spec.drills}",
            next=tr(
                "a drill causes real failures. To allow that, set `drills: allowed` in the deployment file"
            ),
        )


def parse_groups(text: str, hosts: Sequence[str]) -> tuple[tuple[str, ...], tuple[str, ...]]:
    """Parses ``a,b/c,d`` into two groups of hosts. With only ``a,b``, all other hosts are the second group.

    Raises ``UsageError`` for an unknown host, a host in both groups, or an empty group.
    """
    parts = text.split("/")
    groups = [tuple(dict.fromkeys(n.strip() for n in part.split(",") if n.strip())) for part in parts]
    if len(groups) == 1:
        groups.append(tuple(h for h in hosts if h not in groups[0]))
    unknown = [n for group in groups for n in group if n not in hosts]
    problem = ""
    if len(groups) > 2:
        problem = tr("more than two groups")
    elif unknown:
        problem = tr("no such host: {host}", host=unknown[0])
    elif not all(groups):
        problem = tr("a group has no host")
    elif both := set(groups[0]) & set(groups[1]):
        problem = tr("in both groups: {host}", host=min(both))
    if problem:
        raise UsageError(
            problem,
            where=f"redkeep drill partition --groups {text}",
            next=tr(
                "give two groups of hosts, as in --groups {host}/{others}; available: {hosts2}",
                host=hosts[0],
                others=",".join(hosts[1:3]) or "OTHER",
                hosts2=", ".join(hosts),
            ),
        )
    return groups[0], groups[1]


def choose_target(
    kind: FaultKind,
    desired: Desired,
    observed: Observed,
    placement: Placement,
    *,
    requested: str | None,
    groups: str | None,
    hold: float | None,
) -> FaultTarget:
    """Returns the nodes and hosts that get the fault in one run of the drill.

    ``requested`` is a node, a host, or a shard (``shard 1`` or ``1``). A shard stands for its current primary. Of the
    two ``groups`` of a partition, the target is the group whose loss the deployment survives. ``hold`` is the duration
    of the fault in seconds.

    Raises ``UsageError`` if nothing matches. Raises ``RefusedError`` if the deployment has problems, is nearly full,
    or would not recover by itself.
    """
    spec, problem = desired.spec, ""
    roles = {name: view.role for name, view in observed.views.items()}
    if kind == "partition" and groups:
        sides = list(parse_groups(groups, [h.name for h in spec.hosts]))
        sides.sort(key=lambda side: sum(len(desired.on(host)) for host in side))
        losses = [after_loss(spec, placement, side, roles) for side in sides]
        survivable = [loss.writes and loss.data for loss in losses]
        if not any(survivable):
            problem = tr(
                "neither side can continue alone: {first}; {second}",
                first=losses[0].why,
                second=losses[1].why,
            )
        # Prefer the side with fewer nodes as the target.
        hosts, other_side = reversed(sides) if survivable[1] and not survivable[0] else sides
        nodes = [n for host in hosts for n in desired.on(host)]
    else:
        node = _pick_node(kind, desired, roles, requested)
        hosts = (node.host,)
        other_side = tuple(h for h in desired.hosts if h != node.host) if kind == "partition" else ()
        nodes = list(desired.on(node.host)) if kind in HOST_FAULTS else [node]
    if hold is None:  # three times as long as the nodes need to detect the fault
        hold = 3 * spec.timing.detection_ms / 1000 + _MARGIN_S
    shards = tuple(sorted({n.shard for n in nodes if not n.sentinel and roles.get(n.name) == "primary"}))
    names = tuple(n.name for n in nodes)
    target = FaultTarget(kind, names, hosts, shards, hold if kind in LASTING_FAULTS else 0.0, other_side)
    if not problem:
        _check_healthy(observed)
        _check_memory(desired, observed)
        problem = _why_no_recovery(target, desired, observed, placement, roles)
    if problem:
        raise RefusedError(
            tr(
                "the deployment would not survive {kind} of {subject} without manual help",
                kind=kind,
                subject=target.subject,
            ),
            where=f"{target.subject}: {problem}",
            next=tr(
                "add a host or a replica first. To see which failures the deployment survives: {plan}",
                plan=Run("plan", "--all"),
            ),
        )
    return target


def _pick_node(
    kind: FaultKind, desired: Desired, roles: dict[str, Role], requested: str | None
) -> DesiredNode:
    role_by_fault: dict[FaultKind, Role] = {"sentinel-kill": "sentinel", "replica-kill": "replica"}
    role = role_by_fault.get(kind, "primary")
    candidates = [n for n in desired.nodes if roles.get(n.name) == role]
    if requested is None:
        matches = candidates
    elif kind in HOST_FAULTS:
        matches = [n for n in desired.nodes if requested in (n.host, n.name)]
        matches = matches or [n for n in candidates if _is_shard(n, requested)]
    else:
        matches = [n for n in candidates if requested in (n.name, n.host) or _is_shard(n, requested)]
    if matches:
        return matches[0]
    available = ", ".join(n.name for n in candidates[:6]) or "none"
    raise UsageError(
        tr("no such {role}: {requested}", role=tr(role), requested=requested)
        if requested
        else tr("this deployment has no {role}", role=tr(role)),
        where=f"redkeep drill {kind}",
        next=f"available: {available}",
    )


def _is_shard(node: DesiredNode, requested: str) -> bool:
    return not node.sentinel and requested.removeprefix("shard ").strip() == str(node.shard + 1)


def _check_healthy(observed: Observed) -> None:
    for name, view in observed.nodes.items():
        if isinstance(view, Unreachable):
            reason = view.reason
        elif not view.link_up:
            reason = tr("it is not in sync with its primary")
        elif view.cluster is not None and not view.cluster.state_ok:
            reason = tr("cluster_state is not ok")
        else:
            continue
        raise RefusedError(
            tr("the deployment already has problems, so no fault was caused"),
            where=f"{name}: {reason}",
            next=tr("repair the deployment first. To see the problems: {check}", check=Run("check")),
        )


def _check_memory(desired: Desired, observed: Observed) -> None:
    used_on: Counter[str] = Counter()
    for node in desired.servers:
        view = observed.views.get(node.name)
        if view is None:
            continue
        used_on[node.host] += view.memory
        limit = int(view.info.get("maxmemory", "0") or 0)
        if limit and view.memory > MAX_MEMORY_USE * limit:
            raise _memory_error(
                node.name, tr("{share:.0%} of maxmemory is in use", share=view.memory / limit)
            )
    for host, used in used_on.items():
        facts = observed.facts.get(host)
        if facts and facts.memory and used > MAX_MEMORY_USE * facts.memory:
            raise _memory_error(
                host, tr("its servers use {share:.0%} of its memory", share=used / facts.memory)
            )


def _memory_error(where: str, reason: str) -> RefusedError:
    return RefusedError(
        tr("too little memory is left for the keys that a drill writes"),
        where=f"{where}: {reason}",
        next=tr(
            "raise maxmemory in the deployment file, run {apply}, then repeat the drill", apply=Run("apply")
        ),
    )


def _why_no_recovery(
    target: FaultTarget, desired: Desired, observed: Observed, placement: Placement, roles: dict[str, Role]
) -> str:
    """Returns why the deployment would not recover from the fault by itself, or an empty string."""
    spec = desired.spec
    match target.fault:
        case "host-loss" | "partition" if len(desired.hosts) < 2:
            return tr("the whole deployment is on this one host")
        case "host-loss" | "partition":
            loss = after_loss(spec, placement, target.hosts, roles)
            return "" if loss.writes and loss.data else loss.why or tr("writes or data would be lost")
        case "sentinel-kill":
            return _why_no_majority(len(desired.sentinels), tr("Sentinels"))
        case "primary-kill" if spec.mode == "standalone" and spec.replicas:
            return tr("in standalone mode, no replica is promoted automatically")
        case "primary-kill" if spec.mode == "standalone" and not spec.aof:
            return tr(
                "the file sets `persistence: {persistence}`, so a killed process loses acknowledged writes",
                persistence=spec.persistence,
            )
        case "primary-kill" | "primary-hang" if spec.mode != "standalone":
            shard = desired.node(target.nodes[0]).shard
            if not any(n.shard == shard and roles.get(n.name) == "replica" for n in desired.servers):
                return tr("its shard has no replica")
            if spec.mode == "cluster":
                views = [observed.views.get(n.name) for n in desired.servers]
                voters = sum(bool(v and v.cluster and v.cluster.me.slots) for v in views)
                return _why_no_majority(voters, tr("primaries"))
    return ""


def _why_no_majority(total: int, voters: str) -> str:
    """Returns why the loss of one voter would prevent a failover, or an empty string."""
    left, needed = total - 1, majority(total)
    return (
        tr(
            "{left} of {total} {voters} would be left, {needed} must agree",
            left=left,
            total=total,
            voters=voters,
            needed=needed,
        )
        if left < needed
        else ""
    )
