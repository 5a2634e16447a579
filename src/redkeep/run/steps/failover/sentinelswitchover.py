"""A switchover through Sentinels that loses no acknowledged write, even if Redkeep is killed.

SENTINEL FAILOVER alone leaves the old primary writable for about ten seconds, and those writes are lost (17,500 writes in
one test). So the old primary becomes a replica *before* another server is promoted:

1. Pause writes on the old primary until all replicas have its offset. If they do not catch up, nothing changes.
2. Make the old primary a replica of an address where nothing listens. It now refuses writes, even after a restart,
   but still sends data to its replicas. If a primary reports itself as a replica, Sentinels consider it down. So if
   Redkeep is killed now, they promote a replica after 20 s plus ``down-after-milliseconds``.
3. When the candidate (the replica to promote) has the same offset, make the old primary a replica of the candidate.
   The old primary then gets every write after the promotion. If this were done earlier, a full sync from a lagging
   candidate could lose writes.
4. Run SENTINEL FAILOVER. The Sentinels do not vote on that command, so Redkeep checks the quorum beforehand.

REPLICAOF NO ONE could coincide with a promotion and give two primaries. So only ``abortedfailover.py`` undoes step 2.
The hosts' stop script uses the same protocol (``hostscripts/switchover/main.sh``).

Valkey 9's SENTINEL FAILOVER name COORDINATED also loses nothing, but if that Sentinel dies midway, no server accepts
writes for 41 to 71 s (measured).
"""

from __future__ import annotations

import asyncio
import contextlib
import time
from collections.abc import Awaitable, Callable, Sequence
from functools import partial

from redkeep.errors import EngineError, RedkeepError, RefusedError, WireError
from redkeep.messages import joined, tr
from redkeep.model.advice import Run
from redkeep.model.topology import Address, Observed
from redkeep.planning.desired import DesiredNode
from redkeep.planning.failover.switchover import NOWHERE
from redkeep.planning.provision import is_displaced
from redkeep.run.context import Context, reports_primary, role_of
from redkeep.run.replication.blockedreaders import closing_commands
from redkeep.run.replication.sentinelreadings import (
    READING_SECONDS,
    Entries,
    replica_entries,
    wait_for_readings,
)
from redkeep.run.steps.failover.abortedfailover import AbortedFailover, SwitchoverUndone
from redkeep.run.steps.failover.formeraddresses import forget_former_addresses
from redkeep.run.steps.failover.replicapriority import BEST_PRIORITY, has_rivals, prefer_replica
from redkeep.run.waiting import wait_for
from redkeep.tasks import in_background, raise_first_error
from redkeep.wire import replies
from redkeep.wire.client import Client

#: Milliseconds that writes are paused while replicas catch up. The pause also ends if Redkeep is killed.
CATCH_UP_MS = 1000
#: Milliseconds that writes stay paused after step 2, so that they wait instead of failing with READONLY.
PAUSE_MS = 3000
#: The two pauses together last at most this part of ``down-after-milliseconds``. A pause also holds a Sentinel's
#: PUBLISH and the PING behind it, so after a longer one the Sentinels agree that the old primary is down. They start a
#: second failover, or apply that agreement to the new primary for 5 s (``sentinelAskMasterStateToOtherSentinels``).
#: Either loses writes. The pause itself protects no data after step 2.
PAUSE_SHARE = 0.8
#: Lifetime in seconds of the connection to the Sentinel. Closing it keeps a delayed SENTINEL FAILOVER from arriving.
#: By then the Sentinels might have promoted a replica, and a second failover would lose its writes (1,450 writes in
#: one test). The Sentinels wait at least 20 s after writes stop (``sentinelCheckSubjectivelyDown``: two INFO periods).
COMMAND_EXPIRY = 20
#: Seconds to wait for an earlier failover, which ends when all replicas replicate from the new primary.
IDLE_LIMIT = 60.0
#: Seconds to wait until new Sentinels know the others.
_DISCOVERY_LIMIT = 10.0
#: The failover should start this many milliseconds after the Sentinel's last INFO to the replica. The Sentinel
#: promotes the replica about 210 ms after the start (three timer ticks of 52 to 100 ms). It notices the promotion with
#: its next INFO, which is due 1000 ms after the last one. With this value, both happen in the same tick.
INFO_AGE_MS = 790
#: Number of round trips between ``_align_with_info`` and SENTINEL FAILOVER, without the old primary's two role changes.
#: The number is rounded up: an early start adds only a few milliseconds to the pause, but a late start adds a second.
ROUND_TRIPS = 11
#: Maximum seconds that ``_align_with_info`` waits for the Sentinel's next INFO, which is sent every 10 s.
ALIGN_LIMIT = 12.0
PROMOTION_LIMIT = 120.0  # seconds
#: Seconds to wait until another Sentinel reports the new primary. After that, clients have to retry.
ANNOUNCE_LIMIT = 2.0
#: Seconds between two checks while writes are paused.
POLL = 0.001


async def sentinel_switchover(
    context: Context, observed: Observed, old: DesiredNode, new: DesiredNode
) -> None:
    """Raises ``RefusedError`` for a failure before any change, and ``EngineError`` for a failure after a change."""
    leader = await _choose_sentinel(context, old)  # also waits for a failover, which a reset would cut short
    if await forget_former_addresses(context, observed, old):
        leader = await _choose_sentinel(context, old)
    begun = time.monotonic()
    for command in _saving_role(context, old):  # fails before any change if the file is not writable
        await context.fleet.call(old, *command)
    rewrite_seconds = time.monotonic() - begun
    async with prefer_replica(context, new):
        await _wait_until_promotable(context, leader, new)
        async with await context.fleet.expiring_client(leader, COMMAND_EXPIRY) as sentinel:
            await sentinel.call("PING")
            await _align_with_info(context, leader, new, 2 * rewrite_seconds)
            paused_at = await _pause_until_synced(context, old, new)
            await _demote_and_fail_over(context, sentinel, old, new, paused_at)
        aborted = AbortedFailover(context, old, observed.views[old.name].run_id)
        async with in_background(aborted.watch(PROMOTION_LIMIT)):
            promoted = await _wait_for_promotion(context, old)
        if promoted == old and aborted.gave_back:
            await _unpause(context, old)
            raise SwitchoverUndone(
                tr(
                    "the Sentinels did not promote {new}; {old} is the primary again, and no write was lost",
                    new=new.name,
                    old=old.name,
                ),
                where=context.spec.name,
                next=tr("{check} shows why they have not done so", check=Run("check")),
            )
        if promoted == old:
            return  # the candidate died, and the old primary has its role again; switchoverend.py reports that
        try:
            await _replicate_from(context, old, *promoted.announced)
            await _wait_for_announcement(context, leader, promoted)
            await disconnect_clients(context, old)
        finally:
            await _unpause(context, old)
    if promoted != new:
        raise EngineError(
            tr(
                "the Sentinels promoted {promoted}, not {new}; no data was lost",
                promoted=promoted.name,
                new=new.name,
            ),
            where=context.spec.name,
            next=tr("run the command again to switch over to the requested replica"),
        )


async def _demote_and_fail_over(
    context: Context,
    sentinel: Client,
    old: DesiredNode,
    new: DesiredNode,
    paused_at: float,
) -> None:
    """Runs steps 2 to 4. If anything fails after step 2, the Sentinels still promote a replica."""
    closing = await closing_commands(await context.fleet.client(old))
    left_ms = context.spec.timing.detection_ms * PAUSE_SHARE - (time.monotonic() - paused_at) * 1000
    pause_ms = int(max(1, min(PAUSE_MS, left_ms)))  # a shorter pause does not end the first one
    await _replicate_from(
        context, old, NOWHERE.host, NOWHERE.port, first=[("CLIENT", "PAUSE", pause_ms, "WRITE"), *closing]
    )

    async def caught_up() -> bool:
        old_offset, new_offset = await asyncio.gather(_offset(context, old), _offset(context, new))
        return old_offset == new_offset

    try:
        if not await wait_for(
            tr("{node} to be in sync", node=new.name), caught_up, stalled_after=COMMAND_EXPIRY / 2, poll=POLL
        ):
            raise EngineError(tr("this replica did not catch up with the old primary"), where=new.name)
        await _replicate_from(context, old, *new.announced)
        await sentinel.call("SENTINEL", "FAILOVER", context.spec.name)
    except RedkeepError as error:
        context.note(joined(": ", [error.where, error.what]))


def _saving_role(context: Context, node: DesiredNode) -> list[tuple[str, ...]]:
    """A server whose folder was deleted can write no file. It would restart without keys, which its gate handles."""
    return [] if is_displaced(node, context.observed) else [("CONFIG", "REWRITE")]


async def _replicate_from(
    context: Context, node: DesiredNode, host: str, port: int, *, first: Sequence[tuple[str | int, ...]] = ()
) -> None:
    """Makes the node a replica, and saves that role so that it survives a restart.

    The commands in ``first`` run before that, in the same transaction. By default, they close the blocked readers.
    """
    client = await context.fleet.client(node)
    commands = [
        *(first or await closing_commands(client)),
        ("REPLICAOF", host, port),
        *_saving_role(context, node),
    ]
    answers = await client.all([("MULTI",), *commands, ("EXEC",)])
    raise_first_error(answers[-1])


async def _align_with_info(
    context: Context, leader: DesiredNode, new: DesiredNode, demotion_seconds: float
) -> None:
    """Times the failover so that the Sentinel's next INFO reaches the replica just after its promotion.

    Clients learn of the new primary only after that INFO. During a failover, the Sentinel sends each INFO one second
    after the previous one (``sentinelSendPeriodicCommands``), so bad timing costs clients a full second.
    """
    deadline = time.monotonic() + ALIGN_LIMIT
    while time.monotonic() < deadline:
        begun = time.monotonic()
        entries = await replica_entries(partial(context.fleet.call, leader), context.spec.name)
        entry = _entry_of(context, entries, new)
        round_trip_ms = (time.monotonic() - begun) * 1000
        info_age_ms = int((entry or {}).get("info-refresh", "0"))
        wait_ms = INFO_AGE_MS - info_age_ms - round_trip_ms * ROUND_TRIPS - demotion_seconds * 1000
        if wait_ms >= 0:
            await asyncio.sleep(wait_ms / 1000)
            return
        await asyncio.sleep(0.05)


async def disconnect_clients(context: Context, old: DesiredNode) -> None:
    """Closes all other client connections to the old primary, as Sentinels do (``sentinelSendSlaveOf``).

    Some libraries look up the primary only when they connect, and not after a READONLY error. Without this, Lettuce
    never recovered from a switchover (measured).
    """
    await _call_with_retry(context, old, "CLIENT", "KILL", "TYPE", "normal")


async def sentinels_agree(context: Context, new: DesiredNode) -> bool:
    """Whether all reachable Sentinels report ``new`` as the primary."""
    for sentinel in context.desired.sentinels:
        with contextlib.suppress(WireError):  # an unreachable Sentinel is updated by the others later
            if await _reported_primary(context, sentinel) != new:
                return False
    return True


async def _reported_primary(context: Context, sentinel: DesiredNode) -> DesiredNode | None:
    """Returns the primary that this Sentinel reports to clients."""
    reply = await context.fleet.call(sentinel, "SENTINEL", "GET-MASTER-ADDR-BY-NAME", context.spec.name)
    assert isinstance(reply, list)
    return context.desired.at(Address(replies.text(reply[0]), int(reply[1])))


async def sentinels_idle(context: Context) -> bool:
    """Whether no reachable Sentinel is in a failover.

    If two failovers overlap, one Sentinel ends up with a different primary than the others in the same epoch, and
    nothing corrects that (measured).
    """
    for sentinel in context.desired.sentinels:
        with contextlib.suppress(WireError):
            if "failover_in_progress" in await _primary_flags(context, sentinel):
                return False
    return True


async def _choose_sentinel(context: Context, old: DesiredNode) -> DesiredNode:
    """Returns the Sentinel that will run the failover (the leader). It has a quorum, and it sees the primary as up.

    Prefers a Sentinel that is not on the primary's host. Among those, prefers the last one, because clients ask the
    first one. The leader reports the old primary in SENTINEL MASTERS (used by redis-py) until all replicas are
    reconfigured, but the other Sentinels report the new primary at once.
    """
    if not await wait_for(
        tr("the Sentinels to finish a failover"),
        lambda: sentinels_idle(context),
        stalled_after=IDLE_LIMIT,
        poll=0.05,
    ):
        raise _refused(old, tr("the Sentinels have another failover in progress"))
    if any(node.sentinel for node in context.desired.leaving):
        await wait_for(
            tr("the new Sentinels to find the others"),
            lambda: _know_each_other(context),
            stalled_after=_DISCOVERY_LIMIT,
        )
    problems = []
    reversed_sentinels = context.desired.sentinels[::-1]
    for sentinel in sorted(reversed_sentinels, key=lambda n: n.host == old.host):
        try:
            await context.fleet.call(sentinel, "SENTINEL", "CKQUORUM", context.spec.name)
            flags = await _primary_flags(context, sentinel)
            reported = await _reported_primary(context, sentinel)
        except WireError as error:
            problems.append(f"{sentinel.name}: {error.what}")
            continue
        if reported not in (None, old):
            # Sentinels demote no server that they consider down. A failover would discard the real primary's writes.
            raise _refused(
                old, tr("{sentinel} reports another server as the primary", sentinel=sentinel.name)
            )
        if "_down" not in flags:
            return sentinel
        problems.append(tr("{sentinel}: reports the primary as down", sentinel=sentinel.name))
    raise _refused(old, tr("no Sentinel has a quorum for a failover: ") + "; ".join(problems))


async def _know_each_other(context: Context) -> bool:
    """A Sentinel learns of the others from their messages, which they send every two seconds."""
    running = [n for n in context.desired.all_nodes if n.sentinel and n.name in context.observed.views]
    entries = context.desired.sentinel_entries(await context.fleet.views(running))
    return all(
        n.name == name or n.announced in entry.sentinels for name, entry in entries.items() for n in running
    )


async def _primary_flags(context: Context, sentinel: DesiredNode) -> str:
    reply = await context.fleet.call(sentinel, "SENTINEL", "MASTER", context.spec.name)
    return replies.flat_map(reply).get("flags", "")


async def _wait_until_promotable(context: Context, sentinel: DesiredNode, new: DesiredNode) -> None:
    """Waits until the Sentinel sees the candidate as up, connected to the primary, and with the best priority."""

    def ready(entries: Entries) -> bool:
        candidate = _entry_of(context, entries, new)
        if candidate is None or not _is_promotable(candidate):
            return False
        if has_rivals(context) and candidate["slave-priority"] != BEST_PRIORITY:
            return False  # an old reading; a rival that has just restarted can become promotable at any time
        rivals = [e for e in entries if e["name"] != candidate["name"] and _is_promotable(e)]
        return all(int(candidate["slave-priority"]) < int(e["slave-priority"]) for e in rivals)

    if not await wait_for_readings(
        tr("{sentinel} to accept {node} as the candidate", sentinel=sentinel.name, node=new.name),
        partial(context.fleet.call, sentinel),
        context.spec.name,
        ready,
    ):
        raise _refused(
            new,
            tr(
                "{sentinel} does not see {new} as the replica to promote",
                sentinel=sentinel.name,
                new=new.name,
            ),
        )


def _entry_of(context: Context, entries: Entries, node: DesiredNode) -> dict[str, str] | None:
    return next((e for e in entries if context.desired.at(Address(e["ip"], int(e["port"]))) == node), None)


def _is_promotable(entry: dict[str, str]) -> bool:
    flags = set(entry.get("flags", "").split(","))
    return (
        not flags & {"s_down", "o_down", "disconnected"}
        and entry.get("master-link-status") == "ok"
        and entry.get("slave-priority", "0") != "0"
    )


async def _pause_until_synced(context: Context, old: DesiredNode, new: DesiredNode) -> float:
    """Pauses writes until all replicas have caught up, and returns the ``time.monotonic`` at which the pause began.

    On timeout, resumes writes and raises ``RefusedError``.
    """
    replicas = await _linked_replicas(context, old, new)
    pause_ms = min(CATCH_UP_MS, max(CATCH_UP_MS // 2, int(context.spec.timing.detection_ms * PAUSE_SHARE)))
    paused_at = time.monotonic()
    await context.fleet.call(old, "CLIENT", "PAUSE", pause_ms, "WRITE")
    deadline = time.monotonic() + pause_ms / 1000 * 0.8
    lag = 0

    async def synced() -> bool:
        nonlocal lag
        primary_offset = await _offset(context, old)
        offsets = await asyncio.gather(*(_offset(context, n) for n in replicas))
        lag = max(0, *(primary_offset - offset for offset in offsets))
        return not lag

    try:
        await wait_for(
            tr("{node} to be in sync", node=new.name),
            synced,
            stalled_after=deadline - time.monotonic(),
            poll=POLL,
            must_answer=True,
        )
        if lag or time.monotonic() > deadline:  # once the pause has expired, equal offsets prove nothing
            raise _refused(
                old, tr("its replicas did not catch up in time and are {lag} bytes behind", lag=lag)
            )
        return paused_at
    except BaseException:
        await _unpause(context, old)
        raise


async def _linked_replicas(context: Context, old: DesiredNode, new: DesiredNode) -> list[DesiredNode]:
    """Waits until all reachable replicas are connected to the primary, and returns them.

    After step 2, a replica cannot finish its sync. If the candidate then died, the Sentinels could promote that
    incomplete replica.
    """
    others = [n for n in context.desired.all_servers if n != old]
    links: list[tuple[DesiredNode, str]] = []

    async def linked() -> bool:
        states = await asyncio.gather(*(_link_state(context, n) for n in others))
        links[:] = [(node, state) for node, state in zip(others, states, strict=True) if state]
        return all(state == "connected" for _, state in links)

    if not await wait_for(tr("the replicas to connect"), linked, stalled_after=READING_SECONDS, poll=0.05):
        names = ", ".join(node.name for node, state in links if state != "connected")
        raise _refused(
            old,
            tr(
                "{names} still has no link to the primary, and would be promoted if {new} died. "
                "Wait until that replica is in sync, or stop it",
                names=names,
                new=new.name,
            ),
        )
    replicas = [node for node, _ in links]
    if new not in replicas:
        raise _refused(old, tr("{new} has no link to the primary", new=new.name))
    return replicas


async def _link_state(context: Context, node: DesiredNode) -> str:
    """Returns the state of the node's connection to its primary: connect, connecting, sync or connected.

    Returns an empty string if the node is unreachable or is not a replica.
    """
    try:
        role = await role_of(context, node)
    except WireError:
        return ""
    return replies.text(role[3]) if role[:1] == [b"slave"] else ""


async def _offset(context: Context, node: DesiredNode) -> int:
    """Returns the replication offset from INFO. ROLE does not report it for a replica without a link."""
    return int(replies.info(await context.fleet.call(node, "INFO", "replication"))["master_repl_offset"])


async def _unpause(context: Context, old: DesiredNode) -> None:
    """Resumes writes. If the command fails, the pause still ends by its timeout."""
    await _call_with_retry(context, old, "CLIENT", "UNPAUSE")


async def _call_with_retry(context: Context, node: DesiredNode, *command: str) -> None:
    """Tries twice, because Sentinels close all connections of a server that they reconfigure. Ignores a second failure."""
    for _ in range(2):
        try:
            await context.fleet.call(node, *command)
            return
        except WireError:
            context.fleet.drop(node)


async def _wait_for_promotion(context: Context, old: DesiredNode) -> DesiredNode:
    async def is_promoted(node: DesiredNode) -> bool:
        if node == old:  # only after the candidate's death, so there is no hurry
            await asyncio.sleep(0.5)
        return await reports_primary(context, node)

    if promoted := await _first_matching(context.desired.all_servers, is_promoted, PROMOTION_LIMIT):
        return promoted
    raise EngineError(
        tr(
            "no server accepts writes: the Sentinels promoted no replica within {promotion_limit:.0f} s",
            promotion_limit=PROMOTION_LIMIT,
        ),
        where=context.spec.name,
        next=tr(
            "run {check} to find the reason, then {apply} to continue", check=Run("check"), apply=Run("apply")
        ),
    )


async def _wait_for_announcement(context: Context, leader: DesiredNode, new: DesiredNode) -> None:
    """Waits until a Sentinel other than ``leader`` reports the new primary.

    Clients that Redkeep disconnects before that moment would reconnect to the old primary and keep failing.
    """

    async def reports_new(sentinel: DesiredNode) -> bool:
        return await _reported_primary(context, sentinel) == new

    await _first_matching([n for n in context.desired.sentinels if n != leader], reports_new, ANNOUNCE_LIMIT)


async def _first_matching(
    nodes: Sequence[DesiredNode],
    condition: Callable[[DesiredNode], Awaitable[bool]],
    seconds: float,
) -> DesiredNode | None:
    """Returns the first node that meets the condition, or ``None`` on timeout.

    Polls each node separately, so that a node that hangs does not delay the others. Reconnects after an error, because
    Sentinels close the connections of a server that they promote.
    """

    async def matches(node: DesiredNode) -> bool:
        with contextlib.suppress(WireError):
            return await condition(node)
        return False

    async def poll(node: DesiredNode) -> bool:
        return bool(
            await wait_for(
                tr("the Sentinels to finish a failover"),
                partial(matches, node),
                stalled_after=seconds,
                poll=POLL,
            )
        )

    if not nodes:
        return None
    async with in_background(*map(poll, nodes)) as tasks:
        done, _ = await asyncio.wait(tasks, timeout=seconds, return_when=asyncio.FIRST_COMPLETED)
        return next((nodes[tasks.index(task)] for task in done if task.result()), None)


def _refused(node: DesiredNode, why: str) -> RefusedError:
    return RefusedError(
        tr("nothing was changed: {why}", why=why),
        where=node.name,
        next=tr("fix what {status} shows, then run the command again", status=Run("status")),
    )
