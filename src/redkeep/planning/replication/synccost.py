"""How much data a plan copies between networks, where links are thin and traffic costs money."""

from __future__ import annotations

from collections.abc import Iterable, Iterator

from redkeep.model.engine.versions import Capability
from redkeep.model.plan import Plan
from redkeep.model.topology import Observed
from redkeep.planning.derive import State
from redkeep.planning.desired import Desired, DesiredNode
from redkeep.planning.failover.switchover import primary_of_shard, replicas_of
from redkeep.planning.replication.differingkeys import differing_replicas
from redkeep.planning.slots.reshard import SlotMove, data_bytes
from redkeep.planning.slots.scaling import move_size, scaling_moves

#: The same limit as in hostscripts/resume/common.sh.
_MAX_PRIMARY_BYTES = 1 << 30

#: sender, receiver, and bytes in memory; 0 for only the missed writes
_Copy = tuple[DesiredNode, DesiredNode, int]


def plan_bytes(state: State, plan: Plan) -> int | None:
    """Returns ``None`` if the plan sends no data between networks, and 0 if it sends only missed writes."""
    desired, observed = state.desired, state.observed
    moves = _moves(desired, observed, scaling_moves(desired, observed))
    return _between_networks(state, [*_syncs(desired, observed, plan), *moves])


def move_bytes(state: State, moves: Iterable[SlotMove]) -> int | None:
    return _between_networks(state, _moves(state.desired, state.observed, moves))


def _between_networks(state: State, copies: Iterable[_Copy]) -> int | None:
    """Public addresses count also within one network: the cloud limits and bills them alike."""
    is_public = state.addresses.address_mode in ("public", "hairpin")
    sizes = [size for sender, receiver, size in copies if is_public and sender.host != receiver.host]
    return sum(sizes) if sizes else None


def _moves(desired: Desired, observed: Observed, moves: Iterable[SlotMove]) -> Iterator[_Copy]:
    for move in moves:
        if size := move_size(observed, move).bytes:
            target = desired.node(move.target)
            yield desired.node(move.source), target, size
            yield from ((target, n, size) for n in desired.servers if n.shard == target.shard and n != target)


def _syncs(desired: Desired, observed: Observed, plan: Plan) -> Iterator[_Copy]:
    rebooted = {step.host for step in plan if step.action == "reboot"}
    restarted = {step.node for step in plan if step.action == "restart"}
    attached = {s.node for s in plan if s.action in ("replicate", "start", "start-anew", "enable-cluster")}
    for node in desired.servers:
        if node.name not in restarted | attached and node.host not in rebooted:
            continue
        primary = primary_of_shard(desired, observed, node.shard)
        if primary is None:  # it is about to be replaced
            running = (n for n in desired.all_servers if n.shard == node.shard and n.name in observed.views)
            primary = max(running, key=lambda n: observed.views[n.name].keys, default=None)
        if primary is None or not observed.views[primary.name].keys:
            continue
        size, in_place = data_bytes(observed.views[primary.name].info), desired.spec.mode == "standalone"
        if node.name not in attached and _resumes(
            desired, observed, node, as_primary=node == primary and in_place
        ):
            size = 0
        if node != primary:
            yield primary, node, size
        else:
            yield from (
                (node, n, size) for n in replicas_of(desired, observed, node)[: None if in_place else 1]
            )


def _resumes(desired: Desired, observed: Observed, node: DesiredNode, *, as_primary: bool) -> bool:
    """Whether the server keeps its replication offset over a planned restart. hostscripts/resume/ decides that."""
    view, facts = observed.views.get(node.name), observed.facts.get(node.host)
    if not (view and facts) or desired.spec.persistence == "none":
        return False
    if node.name in differing_replicas(desired, observed):
        return False
    if as_primary and not view.engine.supports(Capability.MULTIPART_AOF):
        return False
    if not desired.spec.aof:
        return True
    size = data_bytes(view.info)
    if as_primary and (size > _MAX_PRIMARY_BYTES or node.settings.get("unixsocket")):
        return False
    return facts.disk_free > 2.2 * size + (8 << 20) and view.config.get("loglevel") not in (
        "warning",
        "nothing",
    )
