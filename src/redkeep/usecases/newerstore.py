"""Before a copy is promoted: says whether the backup store has writes that it might lack, and brings it those writes."""

from __future__ import annotations

import shlex
import time
from collections.abc import Awaitable, Callable, Mapping, Sequence
from dataclasses import field

from redkeep.errors import EngineError
from redkeep.messages import joined, tr
from redkeep.model.advice import Run, again
from redkeep.model.slots import SLOTS, SlotRange
from redkeep.model.typed.sizes import iso_time
from redkeep.model.values import Value
from redkeep.planning.backup.refill import Refill
from redkeep.planning.copies.bestcopy import complete_until, stale_note
from redkeep.planning.derive import State
from redkeep.planning.desired import DesiredNode
from redkeep.run.context import Context
from redkeep.run.session import Session
from redkeep.run.steps.processes import launch_and_wait, stop
from redkeep.wire import replies

#: Returns shard -> the Unix time up to which the store has its data; 0 for none. Empty if no host can read the store.
#: The last argument asks for a second for ``restore --at``.
Look = Callable[[Session, State, Sequence[Refill], bool], Awaitable[Mapping[int, int]]]


#: Puts a shard's stored data beside the files of a server, and returns its Unix time; 0 if the store has none.
Stage = Callable[[Session, State, Refill], Awaitable[int]]

#: The store's times come from other hosts, and all times are whole seconds.
_MARGIN_S = 3


class StoreNews(Value):
    #: shard -> a sentence, unless its copy is known to have all that the store has
    lines: Mapping[int, str] = field(default_factory=dict)
    #: the copies of which the store has every write, and later ones
    behind: tuple[Refill, ...] = ()


async def take_from_store(
    stage: Stage, deployment: Session, state: State, context: Context, copy: Refill
) -> None:
    """Restarts the copy with the store's files. It is no primary yet, so it has confirmed no write that this drops."""
    node = copy.node
    second = await stage(deployment, state, copy)
    if second <= _has_nothing_after(state, node):
        raise EngineError(
            tr("nothing was changed: the backup store no longer has the newer writes"),
            where=node.name,
            next=again(),
        )
    script = 'cd "$1" && echo "$2" >gate.stored && sync -f .'  # for ``take_stored`` in gate/restored.sh
    await context.run_as_server_user(
        node, shlex.join(["sh", "-c", script, "sh", node.paths.data, str(second)])
    )
    await stop(context, node)
    if node.name in state.observed.views:  # a former primary waits at its gate until it is promoted
        await launch_and_wait(context, node)
    context.note(tr("{node} has the stored data up to {time}", node=node.name, time=iso_time(second)))


def _has_nothing_after(state: State, node: DesiredNode) -> int:
    """Returns a Unix time after which this copy has got no write. Where that is unknown, it is the present."""
    view, facts = state.observed.views.get(node.name), state.observed.facts.get(node.host)
    stale = stale_note(state.observed, node)
    if stale and stale.since:
        return stale.since + _MARGIN_S
    if view and view.role == "replica" and view.copy.clock and view.copy.last_age is not None:
        return view.copy.clock - view.copy.last_age + _MARGIN_S
    if facts and (written := facts.awaiting_promotion.get(node.paths.name)):
        return written + _MARGIN_S
    return int(time.time() + (facts.clock_offset if facts else 0)) + _MARGIN_S


async def newer_in_store(
    look: Look, deployment: Session, state: State, copies: Sequence[DesiredNode]
) -> StoreNews:
    """Compares the store with the copies that are to be promoted.

    Also judges the surviving primaries: behind a cut, the lost hosts can have replaced them.
    """
    if not deployment.spec.backup:
        return StoreNews()
    known = {node.name: complete_until(state.observed, node) or 0 for node in copies}
    others = [node for node in state.desired.all_servers if all(node.shard != copy.shard for copy in copies)]
    known |= {
        node.name: second for node in others if (second := await _unreplaced_until(deployment, state, node))
    }
    if not known:
        return StoreNews()
    judged = [state.desired.node(name) for name in known]
    running = {node.shard for node in others if node.name in state.observed.views}
    gone = {node.shard: node for node in others if node.shard not in running and _slots(state, node)}
    stored = await look(
        deployment, state, [Refill(node, _slots(state, node)) for node in (*judged, *gone.values())], True
    )
    behind = [node for node in copies if stored.get(node.shard, 0) > _has_nothing_after(state, node)]
    stale = [
        node.shard for node in judged if stored.get(node.shard, 0) > known[node.name] and node not in behind
    ]
    # One second for all shards. Beyond the end of its old primary's writes, a shard would get the copy's keys again.
    common = min(filter(None, map(stored.get, (*stale, *gone))), default=0)
    lines = {}
    for node in judged:
        own = complete_until(state.observed, node)
        if node.shard not in stored:
            lines[node.shard] = tr("The backup store cannot be read now, and might be newer")
        elif node in behind:
            lines[node.shard] = tr(
                "The backup store has the writes up to {stored}, so {node} gets them first. Only later writes are "
                "missing then",
                stored=iso_time(stored[node.shard]),
                node=node.name,
            )
        elif node.shard in stale:
            lines[node.shard] = tr(
                "The backup store can be newer: it has the writes up to {stored}, and {node} is {known}. But a copy "
                "that kept up has later writes, which a restore drops. To use the store, keep the applications "
                "stopped, and once most hosts answer or were replaced, set all keys to that time: {restore}",
                stored=iso_time(common),
                node=node.name,
                known=tr("known to have them only up to {time}", time=iso_time(own))
                if own
                else tr("of unknown age"),
                restore=Run("restore", "--at", iso_time(common)).conditional,
            )
            if (written := _last_write(state, node)) > common:
                later = tr(
                    "{node} got its last write at {time}, so it is newer than the store, unless it lagged behind",
                    node=node.name,
                    time=iso_time(written),
                )
                lines[node.shard] = joined(". ", [later, lines[node.shard]])
    return StoreNews(lines, tuple(Refill(node, _slots(state, node)) for node in behind))


def _last_write(state: State, node: DesiredNode) -> int:
    """Only the files of a restarted replica tell that time; 0 for any other server."""
    if node.name not in state.observed.views:
        return 0
    copy = state.observed.views[node.name].copy
    return copy.clock - copy.last_age if copy.marks and copy.clock and copy.last_age is not None else 0


async def _unreplaced_until(deployment: Session, state: State, node: DesiredNode) -> int:
    """For a primary that misses servers of its shard, returns the first second of a failover to them; else 0."""
    view = state.observed.views.get(node.name)
    if view and view.role == "primary" and state.desired.spec.mode == "sentinel":
        return _unreplaced_by_sentinels(state, node)
    if not (view and view.cluster and view.cluster.me.slots):
        return 0
    members = {n.announced: n.name for n in state.desired.all_servers if n.shard == node.shard}
    absent = [
        entry.id
        for entry in view.cluster.nodes
        if entry.address in members or entry.primary_id == view.cluster.my_id
        if members.get(entry.address) not in state.observed.views
    ]
    if not absent:
        return 0
    pongs = replies.pong_times(await deployment.fleet.call(node, "CLUSTER", "NODES"))
    last = max(pongs.get(node_id, 0) for node_id in absent)
    return last and (last + deployment.spec.timing.detection_ms) // 1000


def _unreplaced_by_sentinels(state: State, primary: DesiredNode) -> int:
    """The Sentinels that still follow this primary were on its side of a cut, and know when it began."""
    desired, observed = state.desired, state.observed
    entries = {
        name: entry
        for name, entry in desired.sentinel_entries(observed.views).items()
        if desired.at(entry.address) == primary
    }
    if not entries:  # a failover is possible at any time
        return int(any(node.name not in observed.views for node in desired.all_servers))
    answering = [node for node, _ in desired.answering_servers(observed)]
    seconds = []
    for name, entry in entries.items():
        facts = observed.facts.get(desired.node(name).host)
        now = time.time() + (facts.clock_offset if facts else 0)
        for replica in entry.replica_details:
            if desired.at(replica.address) not in answering:
                silence_ms = replies.integer(replica.fields.get("last-ok-ping-reply", 0))
                seconds.append(int(now + (desired.spec.timing.detection_ms - silence_ms) / 1000))
    return max(seconds, default=0)


def _slots(state: State, node: DesiredNode) -> tuple[SlotRange, ...]:
    if state.desired.spec.mode != "cluster":
        return (SlotRange(0, SLOTS - 1),)
    for view in filter(None, [state.observed.views.get(node.name), *state.observed.views.values()]):
        for entry in view.cluster.nodes if view.cluster else ():
            if view.cluster and state.desired.at(entry.address) == node:
                return (view.cluster.by_id(entry.primary_id) or entry).slots
    return ()
