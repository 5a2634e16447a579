"""What becomes of each shard's data when hosts or disks are lost: the lines of the plan, and the risk of an empty shard."""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from dataclasses import dataclass, field
from datetime import datetime

from redkeep.errors import RefusedError
from redkeep.messages import joined, tr
from redkeep.messages.lists import listed
from redkeep.model.events import Approve
from redkeep.model.failover.rule import may_be_elected
from redkeep.model.plan import Plan, Step
from redkeep.planning.backup.refill import Refill, refills
from redkeep.planning.copies.bestcopy import best_replica, data_age, doubt, stale_note
from redkeep.planning.derive import State
from redkeep.planning.desired import DesiredNode
from redkeep.planning.failover.switchover import is_primary
from redkeep.planning.network.readdress import is_set_up
from redkeep.run.context import Context
from redkeep.run.session import Session
from redkeep.run.steps.refill import admit
from redkeep.run.steps.replication.lostprimary import note_lost_primary
from redkeep.usecases.apply.risks import confirm_risk
from redkeep.usecases.newerstore import Look, Stage, newer_in_store, take_from_store

#: Brings a shard's data to its new primary, and returns that time.
Fetch = Callable[[Session, State, Context, Refill], Awaitable[int]]


@dataclass
class Store:
    """The backup store for one command. ``backup/refill.py`` has ``look``, ``fetch`` and ``stage``."""

    look: Look
    fetch: Fetch
    stage: Stage
    #: brings the hosts' backup script up to date before the first step
    prepare: Callable[[Session, State], Awaitable[None]] | None = None
    _seconds: dict[int, int] = field(default_factory=dict)
    _accepted_as_empty: set[int] = field(default_factory=set)
    _behind: dict[str, Refill] = field(default_factory=dict)
    _stale: list[str] = field(default_factory=list)

    async def lines(self, deployment: Session, state: State, plan: Plan) -> tuple[str, ...]:
        """Returns a line for each shard, or none if no data is lost."""
        refilled = {each.node.shard: each for each in refills(state.desired, state.observed)}
        promoted = {state.desired.node(s.node).shard: s.node for s in plan if s.stage == "successor"}
        if not (refilled or promoted or (plan and state.request.lost - state.observed.facts.keys())):
            return ()
        waiting = [each for each in refilled.values() if not each.is_marked]
        self._seconds = dict.fromkeys((each.node.shard for each in waiting), 0)
        if waiting and deployment.spec.backup:
            self._seconds = dict(await self.look(deployment, state, waiting, False))
        members = {node.shard: node for node in state.desired.servers}
        copies = [
            node
            for shard, member in members.items()
            if shard not in refilled and (node := _successor(state, member, promoted.get(shard)))
        ]
        news = await newer_in_store(self.look, deployment, state, copies)
        newer, self._behind = news.lines, {each.node.name: each for each in news.behind}
        self._stale = [text for node in copies if (text := _too_stale(state, node))]
        return tuple(
            tr(
                "{data}: {fate}",
                data=state.desired.shard_title(shard),
                fate=self._fate(refilled[shard])
                if shard in refilled
                else joined(". ", filter(None, [_copy(state, node, promoted.get(shard)), newer.get(shard)])),
            )
            for shard, node in sorted(members.items())
        )

    def _fate(self, refill: Refill) -> str:
        second, node = self._seconds.get(refill.node.shard), refill.node.name
        if refill.is_marked:
            return tr("no copy survives; {node} starts with what an earlier apply gave it", node=node)
        if second is None:
            return tr(
                "no copy survives; {node} gets all that the backup store has. No host can read the store yet",
                node=node,
            )
        if second:
            time = datetime.fromtimestamp(second).astimezone().isoformat()
            return tr(
                "no copy survives; {node} gets its data from the backup store, up to {time}",
                node=node,
                time=time,
            )
        return tr("no copy and no backup; {node} starts EMPTY", node=node)

    async def confirm_empty(self, deployment: Session, state: State, approve: Approve) -> None:
        empty = [shard for shard, second in self._seconds.items() if not second]
        empty = sorted(set(empty) - self._accepted_as_empty)
        if empty and (state.request.lost or deployment.spec.mode == "cluster"):
            risk = RefusedError(
                tr(
                    "no host and no backup has the keys of {data}",
                    data=listed(map(state.desired.shard_title, empty)),
                ),
                where=tr("the new servers would start empty"),
                next=tr("start a host that has these keys"),
            )
            await confirm_risk(approve, deployment.spec, "lost-writes", risk)
        self._accepted_as_empty.update(empty)

    async def confirm_stale(self, deployment: Session, state: State, approve: Approve) -> None:
        """With ``--lost``, the owner has given up what that host had, and the plan says what that is."""
        if self._stale and not state.request.lost:
            risk = RefusedError(
                joined(". ", self._stale),
                where=tr("the primary has lost its files"),
                next=tr("put its files back, if you have them"),
            )
            await confirm_risk(approve, deployment.spec, "lost-writes", risk)
        self._stale = []

    async def before_promotion(self, deployment: Session, state: State, context: Context, step: Step) -> None:
        copy = self._behind.pop(step.node, None)
        if copy and step.node in context.observed.views and not is_primary(context.observed, copy.node):
            await take_from_store(self.stage, deployment, state, context, copy)
        await note_lost_primary(context, context.desired.node(step.node))

    async def refill(self, deployment: Session, state: State, context: Context, step: Step) -> None:
        node = context.desired.node(step.node)
        async with context.asking:  # one shard at a time installs the script, or asks
            second = 0
            if deployment.spec.backup:
                second = await self.fetch(deployment, state, context, Refill(node, step.args["slots"]))
            self._seconds[node.shard] = second
            await self.confirm_empty(deployment, state, context.approve)
        await admit(context, step)


def _too_stale(state: State, node: DesiredNode) -> str:
    """Says what this copy may lack, if no vote could elect it."""
    spec, stale = state.desired.spec, stale_note(state.observed, node)
    if stale is None:
        return ""
    is_electable = may_be_elected(
        is_cache=spec.is_cache, missing_s=stale.seconds, limit_s=spec.timing.loss_limit_s, is_outdone=False
    )
    return "" if is_electable else stale.text(node.name)


def _successor(state: State, member: DesiredNode, promoted: str | None) -> DesiredNode | None:
    """Returns the copy that is to become the shard's primary, unless a primary survives."""
    desired, observed = state.desired, state.observed
    shard = [node for node in desired.all_servers if node.shard == member.shard]
    if any(is_primary(observed, node) and observed.views[node.name].keys for node in shard):
        return None
    if promoted:
        return desired.node(promoted)
    stopped = (n for n in shard if n.name not in observed.views and is_set_up(desired, observed, n))
    return best_replica(desired, observed, member) or next(stopped, None)


def _copy(state: State, member: DesiredNode, promoted: str | None) -> str:
    desired, observed = state.desired, state.observed
    shard = [node for node in desired.all_servers if node.shard == member.shard]
    if not promoted and (primary := next((n for n in shard if is_primary(observed, n)), None)):
        return tr(
            "the primary {node} survives, with {keys} keys",
            node=primary.name,
            keys=observed.views[primary.name].keys,
        )
    if best := desired.node(promoted) if promoted else best_replica(desired, observed, member):
        text = tr(
            "the copy on {node} survives, with {keys} keys",
            node=best.name,
            keys=observed.views[best.name].keys,
        ) + data_age(observed, best)
        later = _too_stale(state, best) or tr("Later writes are lost")
        return joined(". ", filter(None, [text, later, doubt(desired, observed, best)]))
    if stopped := [node.name for node in shard if is_set_up(desired, observed, node)]:
        return tr("the files of {nodes} survive", nodes=listed(stopped))
    return tr("it is new")
