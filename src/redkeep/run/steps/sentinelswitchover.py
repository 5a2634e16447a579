"""A switchover where Sentinels watch: they promote the replica, and no acknowledged write is lost, also if we are killed.

SENTINEL FAILOVER alone leaves the old primary writable for about ten seconds, and those writes are lost (measured: 17,500).
So the old primary becomes a replica *before* another server is promoted, and the order is:

1. Pause writes on the old primary until all replicas have the same offset. Up to here the switchover can be refused.
2. Make it a replica of an address where nothing listens. It refuses writes from now on, also after a restart, and still
   sends its replicas what they lack. Sentinels treat a primary that reports the role of a replica as down: if we are killed
   now, they promote a replica by themselves, after 20 s and ``down-after-milliseconds``.
3. When the candidate has the same offset, make the old primary its replica: it then has all that the candidate accepts
   after its promotion. Done before, it could ask a candidate that lacks writes for a full copy, and lose them as well.
4. SENTINEL FAILOVER. It is not a vote, so a quorum is asked for beforehand.

There is no way back after 2: REPLICAOF NO ONE could come at the same time as a promotion, and give two primaries. The hosts'
stop script does the same (``planning/hostfiles/hooks/leave.sh``).

Valkey 9's SENTINEL FAILOVER name COORDINATED loses nothing either, but if that Sentinel dies in the middle, nothing accepts
writes for 41 to 71 s (measured).
"""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import Awaitable, Callable, Sequence

from redkeep.errors import EngineError, RedkeepError, RefusedError, ReplyError, WireError
from redkeep.model.topology import Address
from redkeep.planning.desired import DesiredNode
from redkeep.planning.switchover import NOWHERE
from redkeep.run.steps.context import Context, role_of, until
from redkeep.run.steps.preferring import preferred
from redkeep.wire import replies
from redkeep.wire.client import Client

#: Milliseconds for which writes are paused while replicas catch up. If we are killed meanwhile, they go on after that.
CATCH_UP_MS = 1000
#: Milliseconds for which writers wait behind the fence for the new primary, instead of failing with READONLY.
CHANGE_MS = 3000
#: Seconds after which SENTINEL FAILOVER must not reach the Sentinel any more: by then the Sentinels may have promoted a
#: replica by themselves, which accepts writes, and a second failover loses them (measured: 1,450). They wait for 20 s at
#: least (``sentinelCheckSubjectivelyDown``: two INFO periods), and begin to when writes have stopped.
EXPIRY = 20
#: Seconds that an earlier failover may still take: its end is when every replica follows the new primary.
IDLE_LIMIT = 60.0
#: Seconds for a Sentinel to see a replica as one that it may promote: it asks each for INFO every ten.
SEEN_LIMIT = 25.0
#: Milliseconds since the Sentinel last asked the replica, at which it is told to begin. It goes through a failover in
#: ticks of 52 to 100 ms; in the third it promotes the replica, and asks it in the same tick if it is time.
AGE_MS = 790
#: Round trips between what it says of that and its hearing of the failover, beside the old primary's two changes of role.
#: Rather more than there are: too early costs the difference, too late costs a second.
TRIPS = 8
#: Seconds that this moment is waited for; it comes every ten.
STEP_LIMIT = 12.0
#: Seconds to wait for a promotion.
PROMOTION_LIMIT = 120.0
#: Seconds for the other Sentinels to hear of it; should they not, clients find out by themselves.
TOLD_LIMIT = 2.0
#: Seconds between two looks while writes are held.
POLL = 0.001


async def by_sentinels(context: Context, old: DesiredNode, new: DesiredNode) -> None:
    """Raises ``RefusedError`` where nothing was changed, ``EngineError`` otherwise."""
    asked = await _with_a_quorum(context, old)
    loop = asyncio.get_running_loop()
    begun = loop.time()
    await context.fleet.call(old, "CONFIG", "REWRITE")  # if it cannot, that is seen before any change
    writing = loop.time() - begun
    async with preferred(context, new):
        await _seen_by(context, asked, new)
        async with await context.fleet.expiring(asked, EXPIRY) as sentinel:
            await sentinel.call("PING")
            await _in_step(context, asked, new, 2 * writing)
            await _paused_until_equal(context, old, new)
            await _fenced(context, sentinel, old, new)
        promoted = await _promoted(context, old)
        try:
            await _follow(context, old, *promoted.announced)
            await _told(context, asked, promoted)
            await cut_off(context, old)
        finally:
            await _unpause(context, old)
    if promoted != new:
        raise EngineError(
            f"the Sentinels promoted {promoted.name}, not {new.name}; nothing was lost by it",
            where=context.desired.spec.name,
            next="run it again to go on to that one",
        )


async def _fenced(context: Context, sentinel: Client, old: DesiredNode, new: DesiredNode) -> None:
    """Steps 2 to 4. Whatever fails after the first of them, the Sentinels promote a replica."""
    await _follow(context, old, NOWHERE.host, NOWHERE.port, first=[("CLIENT", "PAUSE", CHANGE_MS, "WRITE")])

    async def equal() -> bool:
        mine, its = await asyncio.gather(_offset(context, old), _offset(context, new))
        return mine == its

    try:
        late = EngineError("it does not catch up with the old primary", where=new.name)
        await until(equal, seconds=EXPIRY / 2, failure=late, poll=POLL)
        await _follow(context, old, *new.announced)
        await sentinel.call("SENTINEL", "FAILOVER", context.desired.spec.name)
    except RedkeepError as error:
        context.note(
            f"{error.where}: {error.what}. The Sentinels go on by themselves, in about half a minute"
        )


async def _follow(
    context: Context, node: DesiredNode, host: str, port: int, *, first: Sequence[tuple[str | int, ...]] = ()
) -> None:
    """Makes it a replica, and writes that to its file, so that a restart does not undo it."""
    client = await context.fleet.client(node)
    commands = [*first, ("REPLICAOF", host, port), ("CONFIG", "REWRITE")]
    answers = await client.all([("MULTI",), *commands, ("EXEC",)])
    for answer in answers[-1]:
        if isinstance(answer, ReplyError):
            raise answer


async def _in_step(context: Context, asked: DesiredNode, new: DesiredNode, changing: float) -> None:
    """Waits for the moment at which the Sentinel will ask the replica again soon after it was promoted.

    ``changing``: seconds that the old primary's changes of role take before that.

    Clients learn of the new primary when the Sentinel has seen its INFO. During a failover it asks a second after the
    last time (``sentinelSendPeriodicCommands``), and at the wrong moment clients wait for all of that second.
    """
    loop = asyncio.get_running_loop()
    deadline = loop.time() + STEP_LIMIT
    while loop.time() < deadline:
        begun = loop.time()
        entry = await _entry(context, asked, new)
        trip = (loop.time() - begun) * 1000
        ahead = AGE_MS - int((entry or {}).get("info-refresh", "0")) - trip * TRIPS - changing * 1000
        if ahead >= 0:
            await asyncio.sleep(ahead / 1000)
            return
        await asyncio.sleep(0.05)


async def cut_off(context: Context, old: DesiredNode) -> None:
    """Ends the clients' connections to the old primary, held writers among them, as Sentinels do (``sentinelSendSlaveOf``).

    Some libraries look for the primary only when they connect, and an answer READONLY is none of their reasons to:
    Lettuce never came back from a switchover without this (measured). It leaves our own connection.
    """
    await _insist(context, old, "CLIENT", "KILL", "TYPE", "normal")


async def sentinels_agree(context: Context, new: DesiredNode) -> bool:
    """Whether all that answer name it as the primary."""
    for sentinel in context.desired.sentinels:
        with contextlib.suppress(WireError):  # one that does not answer will hear of it from the others
            if await _named_by(context, sentinel) != new:
                return False
    return True


async def _named_by(context: Context, sentinel: DesiredNode) -> DesiredNode | None:
    """The primary, as this Sentinel tells clients."""
    said = await context.fleet.call(
        sentinel, "SENTINEL", "GET-MASTER-ADDR-BY-NAME", context.desired.spec.name
    )
    assert isinstance(said, list)
    return context.desired.at(Address(replies.text(said[0]), int(said[1])))


async def sentinels_idle(context: Context) -> bool:
    """Whether none that answers is at a failover. One that still is, while another makes the next, ends with an address of
    its own and the same epoch, and nothing corrects it (measured)."""
    for sentinel in context.desired.sentinels:
        with contextlib.suppress(WireError):
            if "failover_in_progress" in await _flags(context, sentinel):
                return False
    return True


async def _with_a_quorum(context: Context, old: DesiredNode) -> DesiredNode:
    """A Sentinel that sees the primary well and can reach enough others; one that would outlive the primary's host first.

    Rather the last than the first: the one that makes the failover says where the primary was until all replicas follow
    the new one (``SENTINEL MASTERS``, which redis-py asks for), the others say it at once, and clients ask the first.
    """
    await until(
        lambda: sentinels_idle(context),
        seconds=IDLE_LIMIT,
        failure=_refused(old, "the Sentinels are still at another failover"),
        poll=0.05,
    )
    said = []
    from_the_last = context.desired.sentinels[::-1]
    for sentinel in sorted(from_the_last, key=lambda n: n.host == old.host):
        try:
            await context.fleet.call(sentinel, "SENTINEL", "CKQUORUM", context.desired.spec.name)
            flags = await _flags(context, sentinel)
        except WireError as error:
            said.append(f"{sentinel.name}: {error.what}")
            continue
        if "_down" not in flags:
            return sentinel
        said.append(f"{sentinel.name}: the primary is down for it")
    raise _refused(old, "no Sentinel has a quorum for it: " + "; ".join(said))


async def _flags(context: Context, sentinel: DesiredNode) -> str:
    said = await context.fleet.call(sentinel, "SENTINEL", "MASTER", context.desired.spec.name)
    return replies.flat_map(said).get("flags", "")


async def _seen_by(context: Context, sentinel: DesiredNode, new: DesiredNode) -> None:
    """Waits until the Sentinel would promote it: it knows the replica, as up, linked and before the others."""

    async def ready() -> bool:
        entries = await _entries(context, sentinel)
        mine = await _entry(context, sentinel, new)
        if mine is None or not _may_be_promoted(mine):
            return False
        rivals = [e for e in entries if e["name"] != mine["name"] and _may_be_promoted(e)]
        return all(int(mine["slave-priority"]) < int(e["slave-priority"]) for e in rivals)

    await until(
        ready,
        seconds=SEEN_LIMIT,
        failure=_refused(new, f"{sentinel.name} does not see {new.name} as the one to promote"),
        poll=0.05,
    )


async def _entries(context: Context, sentinel: DesiredNode) -> list[dict[str, str]]:
    said = await context.fleet.call(sentinel, "SENTINEL", "SLAVES", context.desired.spec.name)
    assert isinstance(said, list)
    return list(map(replies.flat_map, said))


async def _entry(context: Context, sentinel: DesiredNode, node: DesiredNode) -> dict[str, str] | None:
    """What a Sentinel knows of a replica."""
    entries = await _entries(context, sentinel)
    return next((e for e in entries if context.desired.at(Address(e["ip"], int(e["port"]))) == node), None)


def _may_be_promoted(entry: dict[str, str]) -> bool:
    flags = set(entry.get("flags", "").split(","))
    return (
        not flags & {"s_down", "o_down", "disconnected"}
        and entry.get("master-link-status") == "ok"
        and entry.get("slave-priority", "0") != "0"
    )


async def _paused_until_equal(context: Context, old: DesiredNode, new: DesiredNode) -> None:
    """Writes are held, and every replica that has a link has every byte. Otherwise they go on, and it is refused."""
    replicas = await _replicas(context, old, new)
    await context.fleet.call(old, "CLIENT", "PAUSE", CATCH_UP_MS, "WRITE")
    deadline = asyncio.get_running_loop().time() + CATCH_UP_MS / 1000 * 0.8
    try:
        while True:
            mine = await _offset(context, old)
            theirs = await asyncio.gather(*(_offset(context, n) for n in replicas))
            # what was written since the hold ended, none may have: so this is asked first
            if asyncio.get_running_loop().time() > deadline:
                lacking = max(0, *(mine - offset for offset in theirs))
                raise _refused(old, f"its replicas did not catch up in time, {lacking} bytes are lacking")
            if all(offset >= mine for offset in theirs):
                return
            await asyncio.sleep(POLL)
    except BaseException:
        await _unpause(context, old)
        raise


async def _replicas(context: Context, old: DesiredNode, new: DesiredNode) -> list[DesiredNode]:
    """The replicas that answer, as soon as all of them have a link. One that still copies gets nothing from the old primary
    after step 2, and the Sentinels would promote it if the candidate died."""
    others = [n for n in context.desired.present if n != old]
    links: list[str] = []

    async def linked() -> bool:
        links[:] = await asyncio.gather(*(_link(context, n) for n in others))
        return all(link in ("", "connected") for link in links)

    def copying() -> RedkeepError:
        names = ", ".join(n.name for n, link in found() if link != "connected")
        return _refused(
            old,
            f"{names} is still without a link to it, and would be promoted if {new.name} died; "
            "wait for its copy, or stop that server if it cannot get one",
        )

    def found() -> list[tuple[DesiredNode, str]]:
        return [(n, link) for n, link in zip(others, links, strict=True) if link]

    await until(linked, seconds=SEEN_LIMIT, failure=copying, poll=0.05)
    replicas = [n for n, _ in found()]
    if new not in replicas:
        raise _refused(old, f"{new.name} has no link to it")
    return replicas


async def _link(context: Context, node: DesiredNode) -> str:
    """A replica's state (connect, connecting, sync, connected); nothing where it is none, or does not answer."""
    try:
        role = await role_of(context, node)
    except WireError:
        return ""
    return replies.text(role[3]) if role[:1] == [b"slave"] else ""


async def _offset(context: Context, node: DesiredNode) -> int:
    """Bytes of the history of writes that it has; ROLE does not tell that of a replica without a link."""
    return int(replies.info(await context.fleet.call(node, "INFO", "replication"))["master_repl_offset"])


async def _unpause(context: Context, old: DesiredNode) -> None:
    """Writes go on; if that cannot be said, by the time limit of the hold."""
    await _insist(context, old, "CLIENT", "UNPAUSE")


async def _insist(context: Context, node: DesiredNode, *words: str) -> None:
    """Sentinels end the connections of a server that they reconfigure, ours among them: then it is said on another one."""
    for _ in range(2):
        try:
            await context.fleet.call(node, *words)
            return
        except WireError:
            context.fleet.drop(node)


async def _promoted(context: Context, old: DesiredNode) -> DesiredNode:
    """The replica that has become the primary."""

    async def leads(node: DesiredNode) -> bool:
        return (await role_of(context, node))[:1] == [b"master"]

    others = [n for n in context.desired.present if n != old]
    if found := await _first(context, others, leads, PROMOTION_LIMIT):
        return found
    raise EngineError(
        f"no server accepts writes: the Sentinels promoted no replica within {PROMOTION_LIMIT:.0f} s",
        where=context.desired.spec.name,
        next="redkeep check shows the reason; redkeep apply then continues",
    )


async def _told(context: Context, asked: DesiredNode, new: DesiredNode) -> None:
    """Waits until another Sentinel than the one that makes the failover names the new primary.

    Clients that are let go before come back to the old one, and fail again and again until a Sentinel says so.
    """

    async def names_it(sentinel: DesiredNode) -> bool:
        return await _named_by(context, sentinel) == new

    await _first(context, [n for n in context.desired.sentinels if n != asked], names_it, TOLD_LIMIT)


async def _first(
    context: Context,
    nodes: Sequence[DesiredNode],
    holds: Callable[[DesiredNode], Awaitable[bool]],
    seconds: float,
) -> DesiredNode | None:
    """The first node for which it holds. Each is asked by itself, since one that hangs must not hide another one's answer,
    and on a new connection where the last one ended: Sentinels close those of a server that they promote."""

    async def until_it_holds(node: DesiredNode) -> None:
        while True:
            with contextlib.suppress(WireError):
                if await holds(node):
                    return
            await asyncio.sleep(POLL)

    asking = {asyncio.create_task(until_it_holds(node)): node for node in nodes}
    if not asking:
        return None
    try:
        done, _ = await asyncio.wait(asking, timeout=seconds, return_when=asyncio.FIRST_COMPLETED)
        return asking[done.pop()] if done else None
    finally:
        for task in asking:
            task.cancel()
        await asyncio.gather(*asking, return_exceptions=True)


def _refused(old: DesiredNode, why: str) -> RefusedError:
    return RefusedError(
        f"nothing was changed: {why}", where=old.name, next="look at redkeep status, then run it again"
    )
