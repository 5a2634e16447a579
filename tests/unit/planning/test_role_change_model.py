"""Model check of a switchover: every order in which its participants can act, stop and return.

Participants: the command (`redkeep switchover`, or the stop script, which has the same steps), the old primary, the
candidate, a third server, and the Sentinels as one. Each can be killed at any point. A killed server restarts through
``hooks/gate.sh``, or stays dead. The steps of `redkeep apply` come from the real planner.

Two properties hold in every reachable state:
- No acknowledged write is lost, unless all servers that had it were killed, which can happen without a switchover.
- The deployment can reach one primary with all others as its replicas, by itself or with one `redkeep apply`.

Assumptions: writes reach linked replicas immediately (the commands wait for equal offsets), and networks do not fail.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Iterator
from dataclasses import dataclass, replace
from functools import cache
from typing import NamedTuple

import pytest
from tests.unit.planning.simulate import apply_all, bare, desired_of, observe
from tests.unit.planning.test_replication import setup_of

from redkeep.errors import RefusedError
from redkeep.model.topology import Address, HostFacts, NodeView, Observed, Unreachable
from redkeep.planning.desired import Desired
from redkeep.planning.replication import replication_steps
from redkeep.planning.switchover import NOWHERE

OLD, CANDIDATE, THIRD = SERVERS = range(3)
NAMES = ("the old primary", "the candidate", "the third server", "127.0.0.1:1")
#: Special replication sources: none (the server is a primary), or an address where nothing listens.
NO_SERVER, DEAD_END = -1, 3
OVER = 9  # the command ended, or was killed


class Server(NamedTuple):
    state: str = "up"  # up, down (it is started again), dead
    follows: int = NO_SERVER
    file: int = NO_SERVER  # its primary after a restart, from node.conf
    linked: bool = False  # its replication link is up
    data: int = 1  # the writes that it has, a bit for each
    failing_over: bool = False  # master_failover_state:failover-in-progress
    returns: int = (
        NO_SERVER  # gate.returns: the server to copy newer writes from before becoming primary again
    )
    copied: bool = False  # it has had a link since its start

    @property
    def is_primary(self) -> bool:
        return self.state == "up" and self.follows == NO_SERVER


class State(NamedTuple):
    servers: tuple[Server, ...] = (
        Server(),
        Server(follows=OLD, file=OLD, linked=True),
        Server(follows=OLD, file=OLD, linked=True),
    )
    command: int = 0  # number of completed steps
    kills: int = 0
    acknowledged: int = 1
    # Sentinel state: the current primary, whether it failed the last check, and the replica being promoted
    named: int = OLD
    doubt: bool = False
    promoting: int = NO_SERVER
    told: bool = False  # REPLICAOF NO ONE was sent to the replica being promoted
    preferred: int = CANDIDATE  # by replica-priority, until it is restarted (run/steps/priority.py)
    late: bool = (
        False  # the command's connection to a Sentinel has ended (COMMAND_EXPIRY in sentinelswitchover.py)
    )

    def with_server(self, number: int, **changes: object) -> State:
        servers = list(self.servers)
        servers[number] = servers[number]._replace(**changes)  # type: ignore[arg-type]
        return self._replace(servers=tuple(servers))

    def following(self, number: int, primary: int, *, saved: bool = True) -> State:
        """REPLICAOF, with CONFIG REWRITE."""
        file = primary if saved else self.servers[number].file
        same = self.servers[number].follows == primary
        return self.with_server(
            number,
            follows=primary,
            file=file,
            linked=same and self.servers[number].linked,
            failing_over=False,
        )


Transitions = Iterator[tuple[str, State]]


@dataclass(frozen=True)
class Model:
    sentinels: bool
    #: every write survives a restart (an append-only file); otherwise a server comes back with nothing
    durable: bool
    kills: int = 2
    # precautions that tests disable, to check that the model finds the loss
    fence: bool = True  # the old primary becomes a replica before another server is promoted
    waits: bool = True  # a replica that died in a switchover does not start before that has ended
    replicas: int = 2

    # Automatic transitions ----------------------------------------------------------------------------------

    def automatic(self, state: State) -> Transitions:
        for number in SERVERS:
            yield from self.link(state, number)
            if state.servers[number].state == "down":
                yield from self.start(state, number)
            yield from self.take_back(state, number)
        yield from self.by_sentinels(state) if self.sentinels else self.engine(state)

    def take_back(self, state: State, number: int) -> Transitions:
        """``take_back`` in gate.sh"""
        me = state.servers[number]
        if me.state != "up" or me.returns == NO_SERVER:
            return
        it, other, mine = state.servers[me.returns], NAMES[me.returns], NAMES[number]
        leading = [n for n in SERVERS if state.servers[n].is_primary and n != me.returns]
        if me.is_primary:
            yield f"{mine} is a primary already", state.with_server(number, returns=NO_SERVER)
        elif leading:
            after = state.with_server(number, returns=NO_SERVER).following(number, leading[0])
            yield f"{mine} follows {NAMES[leading[0]]} for good", after
        elif it.state != "up":
            return
        elif it.is_primary:
            if me.linked and me.follows == me.returns:
                yield f"{mine} makes {other} refuse writes", state.following(me.returns, DEAD_END)
        elif it.follows != DEAD_END:
            yield f"{mine} makes {other} refuse writes", state.following(me.returns, DEAD_END)
        elif me.copied:
            after = state.following(number, NO_SERVER)
            yield f"{mine} becomes the primary again", after
        elif (best := self.source(state, number)) != me.returns:
            after = state.with_server(number, returns=best).following(number, best)
            yield f"{mine} chooses {NAMES[best]} instead", after
        else:
            after = state.following(me.returns, NO_SERVER, saved=False)
            yield f"{mine} makes {other} the primary for a while", after

    def link(self, state: State, number: int) -> Transitions:
        """A replica copies from a server that is a primary, or has a link itself (replication.c, ``syncCommand``)."""
        me = state.servers[number]
        if me.state != "up" or me.linked or me.failing_over or me.follows not in SERVERS:
            return
        source = state.servers[me.follows]
        if source.state == "up" and not source.failing_over and (source.is_primary or source.linked):
            text = f"{NAMES[number]} copies from {NAMES[me.follows]}"
            yield (
                text,
                replicate_writes(
                    state.with_server(number, linked=True, copied=True, data=source.data), number
                ),
            )

    def source(self, state: State, number: int) -> int:
        """``read_replicas``"""
        me, servers = state.servers[number], state.servers
        able = [n for n in SERVERS if n != number and servers[n].state == "up"]
        return max(able, key=lambda n: (servers[n].data, n == me.returns))

    def engine(self, state: State) -> Transitions:
        """FAILOVER TO, after the old primary became the candidate's replica (replication.c, ``syncCommand``). If the
        candidate is dead, ``abort_stuck_failover`` in gate.sh ends the failover; in this model, `apply` does.
        """
        old, new = state.servers[OLD], state.servers[CANDIDATE]
        if not old.failing_over or new.state != "up":
            return
        if new.is_primary:
            yield (
                "the candidate is a primary already, and the failover ends",
                state.following(OLD, NO_SERVER, saved=False),
            )
        elif (
            new.linked or not self.durable
        ):  # a snapshot has the replication ID, an append-only file has none
            after = state.with_server(CANDIDATE, follows=NO_SERVER, linked=False).with_server(
                OLD, failing_over=False
            )
            yield "the engine promotes the candidate", after
        else:
            yield "the candidate refuses, and the failover ends", state.following(OLD, NO_SERVER, saved=False)

    def by_sentinels(self, state: State) -> Transitions:
        """Models sentinel.c. Sentinels poll servers only every ten seconds."""
        named = state.servers[state.named]
        if state.doubt != (not named.is_primary):
            late = state.late or (not named.is_primary and state.command != OVER)
            yield "the Sentinels look at the primary", state._replace(doubt=not named.is_primary, late=late)
        if state.promoting == NO_SERVER:
            if state.doubt and (found := select_replica(state)) != NO_SERVER:
                yield (
                    f"the Sentinels begin to promote {NAMES[found]}",
                    state._replace(promoting=found, told=False),
                )
            if named.is_primary and not state.doubt:
                for number in SERVERS:
                    it = state.servers[number]
                    if number != state.named and it.state == "up" and it.follows != state.named:
                        text = f"the Sentinels make {NAMES[number]} a replica of {NAMES[state.named]}"
                        yield text, state.following(number, state.named)
            return
        target, number = state.servers[state.promoting], state.promoting
        if target.state != "up" or (state.told and not target.is_primary):
            yield "the Sentinels give up this failover", state._replace(promoting=NO_SERVER, told=False)
        elif not state.told:
            yield (
                f"the Sentinels promote {NAMES[number]}",
                state.following(number, NO_SERVER)._replace(told=True),
            )
        else:
            text = f"the Sentinels name {NAMES[number]}"
            yield text, state._replace(named=number, promoting=NO_SERVER, told=False, doubt=False)

    # The start script, hooks/gate.sh ------------------------------------------------------------------------

    def started(self, state: State, number: int, file: int | None = None, **more: int) -> Transitions:
        follows = state.servers[number].file if file is None else file
        text = f"{NAMES[number]} starts as " + (
            f"a replica of {NAMES[follows]}" if follows != NO_SERVER else "a primary"
        )
        # A start takes at least a second. The command sends its requests within milliseconds.
        state = state._replace(late=state.command != OVER)
        yield text, state.with_server(number, state="up", follows=follows, file=follows, linked=False, **more)

    def start(self, state: State, number: int) -> Transitions:
        file = state.servers[number].file
        if not self.sentinels:
            followed = state.servers[file] if file in SERVERS else None
            if followed and followed.state == "up" and followed.follows == number:  # was_promoted
                if followed.failing_over and not self.waits:
                    yield from self.started(state, number, file)
                    return
                if followed.failing_over:
                    yield (
                        f"{NAMES[number]} ends the failover before it starts",
                        state.following(file, NO_SERVER, saved=False),
                    )
                    return
                if state.servers[number].returns == NO_SERVER:
                    file = NO_SERVER
            leading = [n for n in SERVERS if n != number and state.servers[n].is_primary]
            if file == NO_SERVER and leading:  # gate_replication
                file = leading[0]
        elif file == NO_SERVER and state.named != number:
            file = state.named
        if file != NO_SERVER:
            yield from self.follow(state, number, file)
        elif not self.sentinels and (newer := replica_ahead(state, number)) != NO_SERVER:
            yield from self.started(state, number, newer, returns=newer)
        elif replica_ahead(state, number) == NO_SERVER and state.promoting == NO_SERVER:
            # If the Sentinels consider the server down, it gives them time to begin a failover before it starts.
            begins = self.sentinels and state.doubt and select_replica(state) != NO_SERVER
            yield from () if begins else self.started(state._replace(doubt=False), number, file)

    def follow(self, state: State, number: int, file: int) -> Transitions:
        """``wait_for_switchover``"""
        followed = state.servers[file] if file in SERVERS else None
        others = [s for n, s in enumerate(state.servers) if n not in (number, file) and s.state == "up"]
        if not (self.sentinels and self.waits and followed and followed.state == "up"):
            if self.sentinels and self.waits and state.promoting != NO_SERVER:
                return
            yield from self.started(state, number, file)
        elif followed.is_primary:
            if state.named != file or not state.doubt:
                yield from self.started(state, number, file)
        elif state.named not in (file, number):
            yield from self.follow(state, number, state.named)
        elif not others and state.promoting == NO_SERVER and state.named == file:
            text = f"the start script of {NAMES[number]} makes {NAMES[file]} the primary again"
            yield text, state.following(file, NO_SERVER)

    # The command --------------------------------------------------------------------------------------------

    def by_command(self, state: State) -> Transitions:
        if state.command == OVER:
            return
        yield "the command is killed", state._replace(command=OVER, late=False)
        steps = self.sentinel_steps() if self.sentinels else self.plain_steps()
        if state.command == len(steps):
            yield "the command ends", state._replace(command=OVER, late=False)
        elif (after := steps[state.command](state)) is not None:
            yield after[0], after[1]._replace(command=state.command + 1)

    def sentinel_steps(self) -> list[Callable[[State], tuple[str, State] | None]]:
        """run/steps/sentinelswitchover.py, and ``switchover_sentinel`` in hooks/switchover.sh"""

        def to(primary: int) -> Callable[[State], tuple[str, State] | None]:
            def step(state: State) -> tuple[str, State] | None:
                old, new = state.servers[:2]
                if old.state != "up" or new.state != "up" or old.data != new.data or new.is_primary:
                    return None  # the offsets are compared before each of the two
                if primary == DEAD_END and any(s.state == "up" and not s.linked for s in state.servers[1:]):
                    return None
                return f"the command makes the old primary a replica of {NAMES[primary]}", state.following(
                    OLD, primary
                )

            return step

        def ask(state: State) -> tuple[str, State] | None:
            if state.promoting != NO_SERVER or state.late or (found := select_replica(state)) == NO_SERVER:
                return None  # INPROG, NOGOODSLAVE
            return "SENTINEL FAILOVER", state._replace(promoting=found, told=False)

        def afterwards(state: State) -> tuple[str, State] | None:
            leading = [n for n in SERVERS[1:] if state.servers[n].is_primary]
            if not leading or state.servers[OLD].state != "up":
                return None
            return f"the command makes the old primary follow {NAMES[leading[0]]}", state.following(
                OLD, leading[0]
            )

        return [*([to(DEAD_END), to(CANDIDATE)] if self.fence else []), ask, afterwards]

    def plain_steps(self) -> list[Callable[[State], tuple[str, State] | None]]:
        """``_failover_to`` in run/steps/switchover.py"""

        def ask(state: State) -> tuple[str, State] | None:
            old, new = state.servers[:2]
            if not old.is_primary or new.state != "up" or not new.linked or new.follows != OLD:
                return None
            return "FAILOVER TO the candidate", state.with_server(OLD, follows=CANDIDATE, failing_over=True)

        def rewrite(number: int) -> Callable[[State], tuple[str, State] | None]:
            def step(state: State) -> tuple[str, State] | None:
                it = state.servers[number]
                if not state.servers[CANDIDATE].is_primary or it.state != "up":
                    return None
                return f"{NAMES[number]} saves its role", state.with_server(number, file=it.follows)

            return step

        def third(state: State) -> tuple[str, State] | None:
            if not state.servers[CANDIDATE].is_primary or state.servers[THIRD].state != "up":
                return None
            return "the command makes the third server follow the candidate", state.following(
                THIRD, CANDIDATE
            )

        return [ask, rewrite(CANDIDATE), rewrite(OLD), third]

    # Clients, faults, and `redkeep apply` -------------------------------------------------------------------

    def written(self, state: State) -> Transitions:
        bit = state.acknowledged + 1
        if bit > 4:
            return
        for number in SERVERS:
            # Any failover may lose writes that an unlinked replica lacks.
            if state.servers[number].is_primary and all(
                s.state != "up" or s.is_primary or s.linked for s in state.servers
            ):
                after = state.with_server(number, data=state.servers[number].data | bit)
                after = after._replace(acknowledged=state.acknowledged | bit)
                yield f"{NAMES[number]} acknowledges a write", replicate_writes(after, number)

    def killed(self, state: State) -> Transitions:
        if state.kills == self.kills:
            return
        for number in SERVERS:
            it = state.servers[number]
            if it.state != "up":
                continue
            after = state._replace(kills=state.kills + 1)
            if number == state.preferred:
                after = after._replace(preferred=NO_SERVER)
            for fate, text in (("down", "is killed"), ("dead", "dies for good")):
                data = it.data if self.durable and fate == "down" else 0
                servers = after.with_server(
                    number, state=fate, linked=False, data=data, failing_over=False, copied=False
                ).servers
                servers = tuple(
                    s._replace(linked=False) if s.follows == number and s.state == "up" else s
                    for s in servers
                )
                others = 0
                for n in SERVERS:
                    others |= servers[n].data if n != number else 0
                yield (
                    f"{NAMES[number]} {text}",
                    after._replace(servers=servers, acknowledged=state.acknowledged & others),
                )

    def applied(self, state: State) -> Transitions:
        """``redkeep apply``: the steps are the planner's, and done as in run/steps/replication.py."""
        for action, number, primary in planned_steps(self.sentinels, state.servers, state.named):
            if action == "promote":
                if self.sentinels and sum(s.state == "up" for s in state.servers) > 1:
                    return  # it waits for the Sentinels, and fails
                state = state.following(number, NO_SERVER)
            elif action == "save-role":
                state = state.with_server(number, file=state.servers[number].follows)
            else:
                state = state.following(number, primary)
            yield f"redkeep apply: {action} {NAMES[number]}", state


def replicate_writes(state: State, number: int) -> State:
    """Copies each primary's writes to its linked replicas."""
    for n in SERVERS:
        it = state.servers[n]
        if it.state == "up" and it.linked and it.follows == number and it.data != state.servers[number].data:
            state = replicate_writes(state.with_server(n, data=state.servers[number].data), n)
    return state


def replica_ahead(state: State, number: int) -> int:
    """``is_ahead`` in gate.sh: a replica that has writes which the disk of this one lacks."""
    mine = state.servers[number].data
    found = [
        n for n in SERVERS if (s := state.servers[n]).state == "up" and not s.is_primary and s.data & ~mine
    ]
    return max(found, key=lambda n: state.servers[n].data, default=NO_SERVER)


def select_replica(state: State) -> int:
    """``sentinelSelectSlave``: by priority, then by offset."""
    able = [
        n
        for n in SERVERS
        if n != state.named and state.servers[n].state == "up" and not state.servers[n].is_primary
    ]
    return max(able, key=lambda n: (n == state.preferred, state.servers[n].data), default=NO_SERVER)


# The planner's steps ----------------------------------------------------------------------------------------


@cache
def planned_steps(
    sentinels: bool, servers: tuple[Server, ...], named: int
) -> tuple[tuple[str, int, int], ...]:
    """The steps of ``planning/replication.py``, as (action, server, primary)."""
    desired, usual = DEPLOYMENTS[sentinels]
    nodes = desired.servers
    addresses = {DEAD_END: NOWHERE} | {n: Address(*nodes[n].announced) for n in SERVERS}
    hosts, views = dict(usual.hosts), dict(usual.nodes)
    for node, it in zip(nodes, servers, strict=True):
        folder, facts, view = node.paths.folder.rpartition("/")[2], hosts[node.host], views[node.name]
        assert isinstance(facts, HostFacts)
        assert isinstance(view, NodeView)
        saved = addresses.get(it.file)
        hosts[node.host] = replace(
            facts, saved_primaries={folder: f"{saved.host} {saved.port}" if saved else ""}
        )
        views[node.name] = replace(
            view,
            role="primary" if it.follows == NO_SERVER else "replica",
            primary=addresses.get(it.follows),
            link_up=it.linked,
            offset=it.data,
            info={"master_failover_state": "failover-in-progress" if it.failing_over else "no-failover"},
        )
        if it.state != "up":
            views[node.name] = Unreachable("connection refused", refused=True)
    for node in desired.sentinels:
        view = views[node.name]
        assert isinstance(view, NodeView)
        views[node.name] = replace(view, monitored=(replace(view.monitored[0], address=addresses[named]),))
    numbers = {n.name: i for i, n in enumerate(nodes)}
    try:
        steps = list(replication_steps(desired, Observed(hosts, views)))
    except RefusedError:
        return ()
    return tuple(
        (s.action, numbers[s.node], numbers.get(str(s.args.get("primary")), NO_SERVER)) for s in steps
    )


def _deployment(mode: str) -> tuple[Desired, Observed]:
    setup = setup_of(mode)
    world = apply_all(setup, bare(setup))
    return desired_of(setup, world), observe(setup, world)


DEPLOYMENTS = {False: _deployment("standalone"), True: _deployment("sentinel")}


# The search -------------------------------------------------------------------------------------------------


class Search:
    """Visits all reachable states breadth first, which gives the shortest trace for each."""

    def __init__(self, model: Model) -> None:
        self.model = model
        first = (
            State() if model.replicas == 2 else State().with_server(THIRD, state="dead", linked=False, data=0)
        )
        self.before: dict[State, tuple[State, str] | None] = {first: None}
        self.predecessors: dict[State, list[State]] = {}  # predecessors, without faults and writes
        self.lost: State | None = None
        waiting = deque(self.before)
        while waiting and self.lost is None:
            state = waiting.popleft()
            by_itself = list(model.automatic(state))
            helped = by_itself or (list(model.applied(state)) if state.command == OVER else [])
            for _, after in helped:
                self.predecessors.setdefault(after, []).append(state)
            for text, after in [
                *helped,
                *model.by_command(state),
                *model.written(state),
                *model.killed(state),
            ]:
                if after in self.before:
                    continue
                self.before[after] = (state, text)
                waiting.append(after)
                if is_lost(after):
                    self.lost = after
                    break

    def stuck(self) -> State | None:
        """Returns the first state from which no healthy state is reachable."""
        found = {state for state in self.before if is_healthy(state) or is_unrecoverable(self.model, state)}
        waiting = deque(found)
        while waiting:
            for state in self.predecessors.get(waiting.popleft(), ()):
                if state not in found:
                    found.add(state)
                    waiting.append(state)
        return next((s for s in self.before if s.command == OVER and s not in found), None)

    def trace(self, state: State | None) -> str:
        lines = []
        while state is not None and (step := self.before[state]) is not None:
            state, text = step
            lines.append(text)
        return "\n".join(f"{number}. {text}" for number, text in enumerate(reversed(lines), 1))


def is_lost(state: State) -> bool:
    kept = 0
    for server in state.servers:
        kept |= server.data
    return bool(state.acknowledged & ~kept)


def is_healthy(state: State) -> bool:
    leading = [n for n in SERVERS if state.servers[n].is_primary]
    up = [n for n in SERVERS if state.servers[n].state == "up"]
    return len(leading) == 1 and all(n in leading or state.servers[n].linked for n in up)


def is_unrecoverable(model: Model, state: State) -> bool:
    """Whether no server is left, or the primary of plain replication is permanently dead. This also happens without a
    switchover, and the operator then removes the host.
    """
    if model.sentinels:
        return all(s.state == "dead" for s in state.servers)
    dead = [n for n in SERVERS if state.servers[n].state == "dead"]
    return any(
        all(s.state == "dead" or root(state, n) == d for n, s in enumerate(state.servers)) for d in dead
    )


def root(state: State, number: int) -> int:
    """The primary at the end of the chain."""
    for _ in SERVERS:
        it = state.servers[number]
        if it.state != "up" or it.follows not in SERVERS or it.failing_over:
            break
        number = state.servers[number].follows
    return number


@pytest.mark.parametrize("replicas", [1, 2])
@pytest.mark.parametrize("durable", [True, False], ids=["append-only file", "snapshot"])
@pytest.mark.parametrize("sentinels", [True, False], ids=["sentinel", "standalone"])
def test_no_interruption_loses_writes_or_gets_stuck(sentinels: bool, durable: bool, replicas: int) -> None:
    search = Search(Model(sentinels, durable, replicas=replicas))
    assert search.lost is None, search.trace(search.lost)
    assert (stuck := search.stuck()) is None, search.trace(stuck)
    assert len(search.before) > 100


@pytest.mark.parametrize(
    ("model", "step"),
    [
        (Model(sentinels=True, durable=True, fence=False), "the old primary acknowledges a write"),
        (Model(sentinels=True, durable=False, waits=False), "the candidate is killed"),
        (Model(sentinels=False, durable=False, waits=False), "the candidate is killed"),
    ],
)
def test_model_finds_the_loss_if_a_precaution_is_missing(model: Model, step: str) -> None:
    search = Search(model)
    assert search.lost is not None
    assert step in search.trace(search.lost)
