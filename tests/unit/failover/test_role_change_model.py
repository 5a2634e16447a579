"""Model check of a switchover: every order in which its participants can act, stop and restart.

Participants: the command (`redkeep switchover`, or the stop script, which has the same steps), the old primary, the
candidate, a third server, and all Sentinels as one participant. Each can be killed at any point, or all three hosts
lose power and return in any order. A killed server restarts through the real gate
(``tests/unit/planning/gateround.py``), or stays dead. The steps of `redkeep apply` come from the real planner.

Three properties hold in every reachable state:
- With Sentinels, no two servers accept writes after a power cut.
- No acknowledged write is lost, unless all servers that had it were killed, which can happen without a switchover.
- The deployment can reach one primary with all others as its replicas, by itself or with one `redkeep apply`.

Assumptions: writes reach linked replicas immediately (the commands wait for equal offsets), and networks do not fail.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Iterator
from dataclasses import dataclass, replace
from functools import cache, partial
from typing import NamedTuple

import pytest
from tests.bash import info
from tests.unit.planning.gateround import one_round
from tests.unit.planning.simulate import apply_all, bare, desired_of, observe
from tests.unit.replication.test_replication import setup_of

from redkeep.errors import RefusedError
from redkeep.model.topology import Address, HostFacts, NodeView, Observed, Unreachable
from redkeep.planning.desired import Desired
from redkeep.planning.failover.switchover import NOWHERE
from redkeep.planning.replication.replicas import replication_steps

pytestmark = pytest.mark.hosts

OLD, CANDIDATE, THIRD = SERVERS = range(3)
NAMES = ("the old primary", "the candidate", "the third server", "127.0.0.1:1", "127.0.0.1:2")
ADDRESSES = ("10.0.0.1,6379", "10.0.0.2,6379", "10.0.0.3,6379", "127.0.0.1,1", "127.0.0.1,2")
#: Special replication sources: none (the server is a primary), or an address where nothing listens.
NO_SERVER, DEAD_END, HOLD = -1, 3, 4
ENDED = 9  # value of State.command_step after the command ended or was killed


class Server(NamedTuple):
    #: up, down (will restart), dead (will not), off (its host has no power), or starting (it has passed the gate)
    state: str = "up"
    follows: int = NO_SERVER
    on_disk: int = NO_SERVER  # its primary after a restart, from node.conf
    linked: bool = False  # its replication link is up
    data: int = 1  # the writes that the server has, one bit for each
    failing_over: bool = False  # master_failover_state:failover-in-progress
    # the file gate.returns: the server to copy newer writes from before becoming primary again
    copy_from: int = NO_SERVER
    copied: bool = False  # its replication link has been up since its start

    @property
    def is_primary(self) -> bool:
        return self.state == "up" and self.follows == NO_SERVER


class State(NamedTuple):
    servers: tuple[Server, ...] = (
        Server(),
        Server(follows=OLD, on_disk=OLD, linked=True),
        Server(follows=OLD, on_disk=OLD, linked=True),
    )
    command_step: int = 0  # number of completed steps
    kills: int = 0
    acknowledged: int = 1  # the acknowledged writes, as bits like Server.data
    # Sentinel state: the current primary, whether it failed the last check, and the replica being promoted
    sentinel_primary: int = OLD
    suspects_primary: bool = False
    promoting: int = NO_SERVER
    promotion_sent: bool = False  # REPLICAOF NO ONE was sent to the replica being promoted
    # has the best replica-priority until it restarts (run/steps/failover/replicapriority.py)
    preferred: int = CANDIDATE
    # the command's connection to a Sentinel has ended (COMMAND_EXPIRY in sentinelswitchover.py)
    timed_out: bool = False
    had_power_cut: bool = False

    @property
    def sentinels_can_elect(self) -> bool:
        return sum(server.state != "off" for server in self.servers) >= 2

    def with_server(self, number: int, **changes: object) -> State:
        servers = list(self.servers)
        servers[number] = servers[number]._replace(**changes)  # type: ignore[arg-type]
        return self._replace(servers=tuple(servers))

    def following(self, number: int, primary: int, *, saved: bool = True) -> State:
        """Models REPLICAOF and, if ``saved``, CONFIG REWRITE."""
        on_disk = primary if saved else self.servers[number].on_disk
        same = self.servers[number].follows == primary
        return self.with_server(
            number,
            follows=primary,
            on_disk=on_disk,
            linked=same and self.servers[number].linked,
            failing_over=False,
        )


Transitions = Iterator[tuple[str, State]]


@dataclass(frozen=True)
class Model:
    sentinels: bool
    #: every write survives a restart (an append-only file); otherwise a server comes back with nothing
    durable: bool
    max_kills: int = 2
    # precautions that tests disable, to check that the model finds the loss
    fence: bool = True  # the old primary becomes a replica before another server is promoted
    # a replica that died during a switchover does not start until the switchover has ended
    delays_start: bool = True
    holds: bool = True  # a primary accepts no writes until the Sentinels see it as up
    replicas: int = 2

    # Automatic transitions ----------------------------------------------------------------------------------

    def automatic(self, state: State) -> Transitions:
        for number in SERVERS:
            yield from self.link(state, number)
            server = state.servers[number]
            if server.state == "off":
                yield f"the host of {NAMES[number]} boots", state.with_server(number, state="down")
            elif server.state == "starting":
                yield f"{NAMES[number]} answers", state.with_server(number, state="up")
            elif server.state == "down" or (server.state == "up" and server.follows == HOLD):
                yield from self.run_gate(state, number)
            yield from self.take_back(state, number)
        yield from self.sentinel_transitions(state) if self.sentinels else self.failover_to_transitions(state)

    def take_back(self, state: State, number: int) -> Transitions:
        """Models ``take_back`` in gate/main.sh: a restarted primary copies newer writes, then takes its role back."""
        server = state.servers[number]
        if server.state != "up" or server.copy_from == NO_SERVER:
            return
        source, source_name, name = state.servers[server.copy_from], NAMES[server.copy_from], NAMES[number]
        primaries = [n for n in SERVERS if state.servers[n].is_primary and n != server.copy_from]
        if server.is_primary:
            yield f"{name} is a primary already", state.with_server(number, copy_from=NO_SERVER)
        elif primaries:
            after = state.with_server(number, copy_from=NO_SERVER).following(number, primaries[0])
            yield f"{name} follows {NAMES[primaries[0]]} permanently", after
        elif source.state != "up":
            return
        elif source.is_primary:
            if server.linked and server.follows == server.copy_from:
                yield f"{name} makes {source_name} refuse writes", state.following(server.copy_from, DEAD_END)
        elif source.follows != DEAD_END:
            yield f"{name} makes {source_name} refuse writes", state.following(server.copy_from, DEAD_END)
        elif server.copied:
            after = state.following(number, NO_SERVER)
            yield f"{name} becomes the primary again", after
        elif (best := self.best_source(state, number)) != server.copy_from:
            after = state.with_server(number, copy_from=best).following(number, best)
            yield f"{name} chooses {NAMES[best]} instead", after
        else:
            after = state.following(server.copy_from, NO_SERVER, saved=False)
            yield f"{name} makes {source_name} the primary temporarily", after

    def link(self, state: State, number: int) -> Transitions:
        """A replica copies from a server that is a primary, or has a link itself (replication.c, ``syncCommand``)."""
        server = state.servers[number]
        if server.state != "up" or server.linked or server.failing_over or server.follows not in SERVERS:
            return
        source = state.servers[server.follows]
        if source.state == "up" and not source.failing_over and (source.is_primary or source.linked):
            text = f"{NAMES[number]} copies from {NAMES[server.follows]}"
            yield (
                text,
                replicate_writes(
                    state.with_server(number, linked=True, copied=True, data=source.data), number
                ),
            )

    def best_source(self, state: State, number: int) -> int:
        """Models ``read_replicas`` in gate/main.sh: returns the running server with the most data."""
        server, servers = state.servers[number], state.servers
        candidates = [n for n in SERVERS if n != number and servers[n].state == "up"]
        return max(candidates, key=lambda n: (servers[n].data, n == server.copy_from))

    def failover_to_transitions(self, state: State) -> Transitions:
        """FAILOVER TO, after the old primary became the candidate's replica (replication.c, ``syncCommand``). If the
        candidate is dead, ``abort_stuck_failover`` in gate/main.sh ends the failover; in this model, `apply` does.
        """
        old, new = state.servers[OLD], state.servers[CANDIDATE]
        if not old.failing_over or new.state != "up":
            return
        if new.is_primary:
            yield (
                "the candidate is a primary already, and the failover ends",
                state.following(OLD, NO_SERVER, saved=False),
            )
        # A snapshot has the replication ID; an append-only file does not.
        elif new.linked or not self.durable:
            after = state.with_server(CANDIDATE, follows=NO_SERVER, linked=False).with_server(
                OLD, failing_over=False
            )
            yield "the engine promotes the candidate", after
        else:
            yield "the candidate refuses, and the failover ends", state.following(OLD, NO_SERVER, saved=False)

    def sentinel_transitions(self, state: State) -> Transitions:
        """Models sentinel.c. Sentinels poll servers only every ten seconds."""
        primary = state.servers[state.sentinel_primary]
        if not state.sentinels_can_elect:
            return
        seems_down = primary.state != "up" or primary.follows not in (NO_SERVER, HOLD)
        if state.suspects_primary != seems_down:
            timed_out = state.timed_out or (seems_down and state.command_step != ENDED)
            yield (
                "the Sentinels check the primary",
                state._replace(suspects_primary=seems_down, timed_out=timed_out),
            )
        if state.promoting == NO_SERVER:
            if state.suspects_primary and (replica := select_replica(state)) != NO_SERVER:
                yield (
                    f"the Sentinels begin to promote {NAMES[replica]}",
                    state._replace(promoting=replica, promotion_sent=False),
                )
            if primary.is_primary and not state.suspects_primary:
                for number in SERVERS:
                    server = state.servers[number]
                    if (
                        number != state.sentinel_primary
                        and server.state == "up"
                        and server.follows != state.sentinel_primary
                    ):
                        text = (
                            f"the Sentinels make {NAMES[number]} a replica of {NAMES[state.sentinel_primary]}"
                        )
                        yield text, state.following(number, state.sentinel_primary)
            return
        target, number = state.servers[state.promoting], state.promoting
        if target.state != "up" or (state.promotion_sent and not target.is_primary):
            yield (
                "the Sentinels give up this failover",
                state._replace(promoting=NO_SERVER, promotion_sent=False),
            )
        elif not state.promotion_sent:
            yield (
                f"the Sentinels promote {NAMES[number]}",
                state.following(number, NO_SERVER)._replace(promotion_sent=True),
            )
        else:
            text = f"the Sentinels announce {NAMES[number]} as the primary"
            yield (
                text,
                state._replace(
                    sentinel_primary=number, promoting=NO_SERVER, promotion_sent=False, suspects_primary=False
                ),
            )

    # The gate -----------------------------------------------------------------------------------------------

    def run_gate(self, state: State, number: int) -> Transitions:
        """One round of the real gate: of ``release_hold`` for a held server, otherwise of ``gate``."""
        server, name = state.servers[number], NAMES[number]
        own_host = ADDRESSES[number].partition(",")[0]
        peers = " ".join(ADDRESSES[n] for n in SERVERS[: self.replicas + 1] if n != number)
        sentinels = " ".join(ADDRESSES[n].replace("6379", "26379") for n in SERVERS if self.sentinels)
        complete = self.durable and not state.had_power_cut
        request = [
            f"MODE={'sentinel' if self.sentinels else 'standalone'} ADDRESS={own_host} PORT=6379",
            f"PEERS='{peers}' SENTINELS='{sentinels}' BOOT={'another' if state.had_power_cut else 'boot'}",
            f"ROLE={ADDRESSES[server.on_disk] if server.on_disk != NO_SERVER else ''}",
            f"AGE={age_of(server)} EMPTY={str(not server.data).lower()} DISK_COMPLETE={str(complete).lower()}",
            *(["echo x >gate.returns"] if server.copy_from != NO_SERVER else []),
            *([] if self.holds else ["hold_if_needed() { :; }"]),
            *([] if self.delays_start else ["wait_for_switchover() { :; }", "was_promoted() { false; }"]),
            "release_hold" if server.state == "up" else "gate",
        ]
        outcome, *words = one_round("; ".join(request), partial(reply_of, state, number))
        if outcome == "start":
            follows = ADDRESSES.index(words[0]) if words[0] else NO_SERVER
            role = f"a replica of {NAMES[follows]}" if words[0] else "a primary"
            # A start takes at least a second. The command sends its requests within milliseconds.
            after = state._replace(timed_out=state.command_step != ENDED).with_server(
                number,
                state="starting" if state.had_power_cut else "up",  # the first start after a boot is slow
                follows=follows,
                on_disk=follows,
                linked=False,
                copy_from=follows if words[1] else NO_SERVER,
            )
            yield f"{name} starts as {role}", after
        elif outcome == "send":
            target = number if words[0] == "127.0.0.1,6379" else ADDRESSES.index(words[0])
            command = " ".join(words[1:])
            assert command == "FAILOVER ABORT" or words[1] == "REPLICAOF", command
            if target != number and any(s.state == "starting" for s in state.servers):
                return  # the gate waits for several seconds first, and a server answers by then
            follows = NO_SERVER if words[2] in ("NO", "ABORT") else ADDRESSES.index(",".join(words[2:]))
            after = state.following(target, follows, saved=command != "FAILOVER ABORT")
            yield f"the gate of {name} sends {command} to {NAMES[target]}", after

    # The command --------------------------------------------------------------------------------------------

    def command_transitions(self, state: State) -> Transitions:
        if state.command_step == ENDED:
            return
        yield "the command is killed", state._replace(command_step=ENDED, timed_out=False)
        steps = self.sentinel_steps() if self.sentinels else self.standalone_steps()
        if state.command_step == len(steps):
            yield "the command ends", state._replace(command_step=ENDED, timed_out=False)
        elif (after := steps[state.command_step](state)) is not None:
            yield after[0], after[1]._replace(command_step=state.command_step + 1)

    def sentinel_steps(self) -> list[Callable[[State], tuple[str, State] | None]]:
        """Models run/steps/failover/sentinelswitchover.py, and ``switchover_sentinel`` in hostscripts/switchover/main.sh."""

        def demote_to(primary: int) -> Callable[[State], tuple[str, State] | None]:
            def step(state: State) -> tuple[str, State] | None:
                old, new = state.servers[:2]
                if old.state != "up" or new.state != "up" or old.data != new.data or new.is_primary:
                    return None  # the command compares the offsets before each REPLICAOF
                if primary == DEAD_END and any(s.state == "up" and not s.linked for s in state.servers[1:]):
                    return None
                return f"the command makes the old primary a replica of {NAMES[primary]}", state.following(
                    OLD, primary
                )

            return step

        def request_failover(state: State) -> tuple[str, State] | None:
            if (
                state.promoting != NO_SERVER
                or state.timed_out
                or (replica := select_replica(state)) == NO_SERVER
            ):
                return None  # INPROG, NOGOODSLAVE
            return "SENTINEL FAILOVER", state._replace(promoting=replica, promotion_sent=False)

        def follow_new_primary(state: State) -> tuple[str, State] | None:
            primaries = [n for n in SERVERS[1:] if state.servers[n].is_primary]
            if not primaries or state.servers[OLD].state != "up":
                return None
            return f"the command makes the old primary follow {NAMES[primaries[0]]}", state.following(
                OLD, primaries[0]
            )

        return [
            *([demote_to(DEAD_END), demote_to(CANDIDATE)] if self.fence else []),
            request_failover,
            follow_new_primary,
        ]

    def standalone_steps(self) -> list[Callable[[State], tuple[str, State] | None]]:
        """Models ``_failover_to`` in run/steps/failover/switchover.py."""

        def request_failover(state: State) -> tuple[str, State] | None:
            old, new = state.servers[:2]
            if not old.is_primary or new.state != "up" or not new.linked or new.follows != OLD:
                return None
            return "FAILOVER TO the candidate", state.with_server(OLD, follows=CANDIDATE, failing_over=True)

        def rewrite(number: int) -> Callable[[State], tuple[str, State] | None]:
            def step(state: State) -> tuple[str, State] | None:
                server = state.servers[number]
                if not state.servers[CANDIDATE].is_primary or server.state != "up":
                    return None
                return f"{NAMES[number]} saves its role", state.with_server(number, on_disk=server.follows)

            return step

        def redirect_third_server(state: State) -> tuple[str, State] | None:
            if not state.servers[CANDIDATE].is_primary or state.servers[THIRD].state != "up":
                return None
            return "the command makes the third server follow the candidate", state.following(
                THIRD, CANDIDATE
            )

        return [request_failover, rewrite(CANDIDATE), rewrite(OLD), redirect_third_server]

    # Clients, faults, and `redkeep apply` -------------------------------------------------------------------

    def client_writes(self, state: State) -> Transitions:
        bit = state.acknowledged + 1
        if bit > 4:
            return
        for number in SERVERS:
            # Any failover can lose writes that an unlinked replica lacks.
            if state.servers[number].is_primary and all(
                s.state != "up" or s.is_primary or s.linked for s in state.servers
            ):
                after = state.with_server(number, data=state.servers[number].data | bit)
                after = after._replace(acknowledged=state.acknowledged | bit)
                yield f"{NAMES[number]} acknowledges a write", replicate_writes(after, number)

    def kill_server(self, state: State) -> Transitions:
        if state.kills == self.max_kills:
            return
        for number in SERVERS:
            server = state.servers[number]
            if server.state != "up":
                continue
            after = state._replace(kills=state.kills + 1)
            if number == state.preferred:
                after = after._replace(preferred=NO_SERVER)
            for fate, text in (("down", "is killed"), ("dead", "dies permanently")):
                data = server.data if self.durable and fate == "down" else 0
                servers = after.with_server(
                    number, state=fate, linked=False, data=data, failing_over=False, copied=False
                ).servers
                servers = tuple(
                    s._replace(linked=False) if s.follows == number and s.state == "up" else s
                    for s in servers
                )
                data_of_others = 0
                for n in SERVERS:
                    data_of_others |= servers[n].data if n != number else 0
                yield (
                    f"{NAMES[number]} {text}",
                    after._replace(servers=servers, acknowledged=state.acknowledged & data_of_others),
                )

    def cut_power(self, state: State) -> Transitions:
        """All hosts lose power."""
        if state.kills or state.command_step != ENDED or not self.durable or not is_healthy(state):
            return
        # Without Sentinels, a primary cannot know of another one whose host is off. It waits only a few seconds.
        if not self.sentinels and any(s.follows != s.on_disk for s in state.servers):
            return
        servers = tuple(
            s._replace(state="off", linked=False, copied=False) if s.state == "up" else s
            for s in state.servers
        )
        after = State(servers, ENDED, self.max_kills, state.acknowledged, state.sentinel_primary)
        yield "all hosts lose power", after._replace(preferred=NO_SERVER, had_power_cut=True)

    def run_apply(self, state: State) -> Transitions:
        """Models ``redkeep apply``: runs the real planner's steps as run/steps/replication/roles.py would."""
        for action, number, primary in planned_steps(self.sentinels, state.servers, state.sentinel_primary):
            if action == "promote":
                if self.sentinels and sum(s.state == "up" for s in state.servers) > 1:
                    return  # apply waits for the Sentinels, and fails
                state = state.following(number, NO_SERVER)
            elif action == "save-role":
                state = state.with_server(number, on_disk=state.servers[number].follows)
            else:
                state = state.following(number, primary)
            yield f"redkeep apply: {action} {NAMES[number]}", state


def replicate_writes(state: State, number: int) -> State:
    """Copies this server's writes to its linked replicas, and from those to their replicas."""
    for n in SERVERS:
        server = state.servers[n]
        if (
            server.state == "up"
            and server.linked
            and server.follows == number
            and server.data != state.servers[number].data
        ):
            state = replicate_writes(state.with_server(n, data=state.servers[number].data), n)
    return state


def age_of(server: Server) -> int:
    """Seconds since the server's newest write."""
    return 1000 - 100 * server.data


def reply_of(state: State, asking: int, address: str, command: str) -> str:
    """The reply of a server to INFO, or of a Sentinel to SENTINEL MASTER."""
    known = {"127.0.0.1,6379": asking} | {ADDRESSES[n]: n for n in SERVERS}
    number = known.get(address.replace("26379", "6379"))
    server = Server("down") if number is None else state.servers[number]
    if server.state == "off":
        return ""
    if command == "SENTINEL":
        host, port = ADDRESSES[state.sentinel_primary].split(",")
        flags = ["master", *["s_down,o_down"] * state.suspects_primary]
        flags += ["disconnected"] * (state.servers[state.sentinel_primary].state != "up")
        flags += ["failover_in_progress"] * (state.promoting != NO_SERVER)
        entry = {
            "ip": host,
            "port": port,
            "runid": "" if state.had_power_cut else "x",
            "flags": ",".join(flags),
        }
        entry |= {"config-epoch": 1, "last-ok-ping-reply": 1000, "down-after-milliseconds": 5000}
        return "".join(f"{name}\n{value}\n" for name, value in entry.items())
    if server.state != "up":
        return "Connection refused"
    fields = {"run_id": number, "loading": 0, "role": "master" if server.is_primary else "slave"}
    fields["connected_slaves"] = int(any(s.linked and s.follows == number for s in state.servers))
    if not server.is_primary:
        fields["master_host"], fields["master_port"] = ADDRESSES[server.follows].split(",")
        fields["master_link_status"] = "up" if server.linked else "down"
        fields["master_link_down_since_seconds"] = (
            -1 if state.had_power_cut and not server.copied else age_of(server)
        )
        fields["master_failover_state"] = "failover-in-progress" if server.failing_over else "no-failover"
        fields["slave_repl_offset"] = server.data
    return info(**fields, **({"db0": "keys=1"} if server.data else {}))


def select_replica(state: State) -> int:
    """Models ``sentinelSelectSlave``: chooses by priority, then by offset."""
    candidates = [
        n
        for n in SERVERS
        if n != state.sentinel_primary and state.servers[n].state == "up" and not state.servers[n].is_primary
    ]
    return max(candidates, key=lambda n: (n == state.preferred, state.servers[n].data), default=NO_SERVER)


# The planner's steps ----------------------------------------------------------------------------------------


@cache
def planned_steps(
    sentinels: bool, servers: tuple[Server, ...], sentinel_primary: int
) -> tuple[tuple[str, int, int], ...]:
    """The steps of ``planning/replication/replicas.py``, as (action, server, primary)."""
    desired, healthy = DEPLOYMENTS[sentinels]
    nodes = desired.servers
    addresses = {DEAD_END: NOWHERE, HOLD: Address("127.0.0.1", 2)} | {
        n: Address(*nodes[n].announced) for n in SERVERS
    }
    hosts, views = dict(healthy.hosts), dict(healthy.nodes)
    for node, server in zip(nodes, servers, strict=True):
        folder, facts, view = node.paths.folder.rpartition("/")[2], hosts[node.host], views[node.name]
        assert isinstance(facts, HostFacts)
        assert isinstance(view, NodeView)
        saved = addresses.get(server.on_disk)
        hosts[node.host] = replace(
            facts, saved_primaries={folder: f"{saved.host} {saved.port}" if saved else ""}
        )
        views[node.name] = replace(
            view,
            role="primary" if server.follows == NO_SERVER else "replica",
            primary=addresses.get(server.follows),
            link_up=server.linked,
            offset=server.data,
            info={"master_failover_state": "failover-in-progress" if server.failing_over else "no-failover"},
        )
        if server.state != "up":
            views[node.name] = Unreachable("connection refused", refused=True)
    for node in desired.sentinels:
        view = views[node.name]
        assert isinstance(view, NodeView)
        views[node.name] = replace(
            view, monitored=(replace(view.monitored[0], address=addresses[sentinel_primary]),)
        )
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
        self.reached_from: dict[State, tuple[State, str] | None] = {first: None}
        self.predecessors: dict[State, list[State]] = {}  # only by automatic transitions and by apply
        self.state_with_loss: State | None = None
        waiting = deque(self.reached_from)
        while waiting and self.state_with_loss is None:
            state = waiting.popleft()
            automatic = list(model.automatic(state))
            recovery = automatic or (list(model.run_apply(state)) if state.command_step == ENDED else [])
            for _, after in recovery:
                self.predecessors.setdefault(after, []).append(state)
            for text, after in [
                *recovery,
                *model.command_transitions(state),
                *model.client_writes(state),
                *model.kill_server(state),
                *model.cut_power(state),
            ]:
                if after in self.reached_from:
                    continue
                self.reached_from[after] = (state, text)
                waiting.append(after)
                if has_lost_write(after) or (model.sentinels and has_two_primaries(after)):
                    self.state_with_loss = after
                    break

    def stuck_state(self) -> State | None:
        """Returns the first state from which no healthy state is reachable."""
        recoverable = {
            state for state in self.reached_from if is_healthy(state) or is_unrecoverable(self.model, state)
        }
        waiting = deque(recoverable)
        while waiting:
            for state in self.predecessors.get(waiting.popleft(), ()):
                if state not in recoverable:
                    recoverable.add(state)
                    waiting.append(state)
        return next((s for s in self.reached_from if s.command_step == ENDED and s not in recoverable), None)

    def trace(self, state: State | None) -> str:
        lines = []
        while state is not None and (step := self.reached_from[state]) is not None:
            state, text = step
            lines.append(text)
        return "\n".join(f"{number}. {text}" for number, text in enumerate(reversed(lines), 1))


def has_lost_write(state: State) -> bool:
    stored_writes = 0
    for server in state.servers:
        stored_writes |= server.data
    return bool(state.acknowledged & ~stored_writes)


def has_two_primaries(state: State) -> bool:
    return state.had_power_cut and sum(server.is_primary for server in state.servers) > 1


def is_healthy(state: State) -> bool:
    primaries = [n for n in SERVERS if state.servers[n].is_primary]
    up = [n for n in SERVERS if state.servers[n].state == "up"]
    return len(primaries) == 1 and all(n in primaries or state.servers[n].linked for n in up)


def is_unrecoverable(model: Model, state: State) -> bool:
    """Whether no server is left, or the primary is permanently dead and there are no Sentinels. This also happens
    without a switchover, and the operator then removes the host.
    """
    if model.sentinels:  # a former primary waits for the Sentinels' primary until `redkeep apply --lost`
        return state.servers[state.sentinel_primary].state == "dead" and all(
            s.state == "dead" or (s.state == "down" and s.on_disk == NO_SERVER) for s in state.servers
        )
    dead = [n for n in SERVERS if state.servers[n].state == "dead"]
    is_waiting = any(s.state == "down" and s.on_disk == NO_SERVER for s in state.servers)
    if dead and is_waiting and not any(s.is_primary for s in state.servers):
        return True  # the dead server can have replaced it, so only `redkeep promote` starts it
    return any(
        all(s.state == "dead" or chain_primary(state, n) == d for n, s in enumerate(state.servers))
        for d in dead
    )


def chain_primary(state: State, number: int) -> int:
    """Returns the primary at the end of this server's replication chain."""
    for _ in SERVERS:
        server = state.servers[number]
        if server.state != "up" or server.follows not in SERVERS or server.failing_over:
            break
        number = state.servers[number].follows
    return number


@pytest.mark.long("*sentinel*-2*", "*sentinel-append*")
@pytest.mark.parametrize("replicas", [1, 2])
@pytest.mark.parametrize("durable", [True, False], ids=["append-only file", "snapshot"])
@pytest.mark.parametrize("sentinels", [True, False], ids=["sentinel", "standalone"])
def test_no_interruption_loses_writes_or_gets_stuck(sentinels: bool, durable: bool, replicas: int) -> None:
    search = Search(Model(sentinels, durable, replicas=replicas))
    assert search.state_with_loss is None, search.trace(search.state_with_loss)
    assert (stuck := search.stuck_state()) is None, search.trace(stuck)
    assert len(search.reached_from) > 100


@pytest.mark.parametrize(
    ("model", "step"),
    [
        (Model(sentinels=True, durable=True, fence=False), "the old primary acknowledges a write"),
        (Model(sentinels=True, durable=True, holds=False, max_kills=0), "all hosts lose power"),
        (Model(sentinels=True, durable=False, delays_start=False), "the candidate is killed"),
        (Model(sentinels=False, durable=False, delays_start=False), "the candidate is killed"),
    ],
)
def test_model_finds_the_loss_if_a_precaution_is_missing(model: Model, step: str) -> None:
    search = Search(model)
    assert search.state_with_loss is not None
    assert step in search.trace(search.state_with_loss)
