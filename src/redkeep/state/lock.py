"""A lock on every host, so that only one operator changes a deployment at a time.

The lock is released when its shell session ends, so a killed command never leaves a lock behind. The command that
holds the lock sends heartbeats. If the network fails, the hosts release the lock after 30 seconds.
Only a restore and the repair of an outage take the lock from its holder, and only from a backup.
"""

from __future__ import annotations

import asyncio
import contextlib
import getpass
import math
import os
import shlex
import socket
from collections.abc import AsyncIterator, Collection, Sequence
from contextvars import ContextVar
from itertools import islice, starmap

from redkeep.errors import HostError, LockedError
from redkeep.hosts.base import Host, RunningCommand
from redkeep.hosts.facts.host import OPERATOR_LOCK, FactsQuery, gather_facts
from redkeep.hostscripts import invocation
from redkeep.messages import tr, trn
from redkeep.messages.recognition import recognized
from redkeep.model.advice import Run
from redkeep.model.state.lockholder import LockHolder, operator_line
from redkeep.model.topology import Observed
from redkeep.model.typed.sizes import duration
from redkeep.planning.window.turns import TURN_SECONDS
from redkeep.state.heartbeat import beating
from redkeep.tasks import in_background, raise_first_error

_HEARTBEAT_SECONDS = 10.0
#: Only a host whose disk hangs needs this long. SSH notices a dead host much earlier.
_ANSWER_SECONDS = 120.0
#: For ``lock.sh``, by the purpose of the lock. The door lets a repair pass a running backup only while a server is down.
_STOPS_BACKUPS = {"restore": "all", **dict.fromkeys(("apply", "promote", "salvage"), "manual")}
#: The holder, and the session on each host, of the lock that this task holds.
_HELD: ContextVar[tuple[str, dict[str, RunningCommand]]] = ContextVar("held")


@contextlib.asynccontextmanager
async def locked(hosts: Sequence[tuple[Host, str]], *, purpose: str, holder: str = "") -> AsyncIterator[None]:
    """Holds the deployment's lock on all hosts while the block runs, or raises ``LockedError``.

    Each entry of ``hosts`` is a host and the deployment's folder on that host. The first host is locked before the
    others, so only one of two simultaneous operators wins. If the lock is lost, the block is cancelled.
    """
    holder = holder or operator_line(user_name(), socket.gethostname(), purpose)
    sessions: dict[str, RunningCommand] = {}
    _HELD.set((holder, sessions))
    worker = asyncio.current_task()
    listeners: list[asyncio.Task[bool]] = []
    lost: list[str] = []

    async def acquire(host: Host, base: str) -> None:
        sessions[host.name] = await _acquire(host, base, holder)

    def send_heartbeats() -> None:
        ended = [name for name, session in list(sessions.items()) if not session.offer(b"\n")]
        if ended and not lost and worker is not None:
            lost.extend(ended)
            worker.cancel()

    try:
        with beating(send_heartbeats, _HEARTBEAT_SECONDS):  # the first host must not wait for a slow one
            for group in (hosts[:1], hosts[1:]):
                raise_first_error(await asyncio.gather(*starmap(acquire, group), return_exceptions=True))
            if purpose == "backup":
                listeners = [asyncio.create_task(_gives_way(s, worker)) for s in sessions.values()]
            yield
    except asyncio.CancelledError:
        for name, listener in zip(sessions, listeners, strict=False):
            if listener.done() and not listener.cancelled() and listener.result():
                raise gave_way_error(name) from None
        if not lost:
            raise
        raise LockedError(
            tr("the lock was lost: a host restarted, or there was no connection to it for 30 seconds"),
            where=", ".join(lost),
            next=tr("run the same command again; another operator might have started a command meanwhile"),
        ) from None
    finally:
        for task in listeners:
            task.cancel()
        await asyncio.gather(*(s.close() for s in sessions.values()), return_exceptions=True)


@contextlib.asynccontextmanager
async def unlocked(host: Host, base: str) -> AsyncIterator[None]:
    """Inside ``locked``, for a reboot: gives up the lock of one host, and takes it again."""
    holder, sessions = _HELD.get()
    await sessions.pop(host.name).close()
    yield
    sessions[host.name] = await _acquire(host, base, holder)


def lock_holder(observed: Observed) -> tuple[str, str]:
    """Returns the first locked host and the holder of its lock, or two empty strings."""
    holders = ((n, recognized(f.lock_holder)) for n, f in observed.facts.items() if f.lock_holder)
    return next(holders, ("", ""))


def require_unlocked(observed: Observed, *, is_urgent: bool = False) -> None:
    """Raises ``LockedError`` if a host is locked, unless the holder is going to give way.

    Call this before asking the user anything, because another operator's running change looks like an interrupted one.
    """
    host, holder = lock_holder(observed)
    if holder and not (is_urgent and LockHolder.read(holder).kind == "backup"):
        raise _locked_error(host, holder)


def require_no_turn(observed: Observed) -> None:
    """Raises ``LockedError`` during a turn in the update window, whose steps would look like damage."""
    host, holder = lock_holder(observed)
    if window_turn(holder):
        raise _locked_error(host, holder)


async def require_no_turn_on(hosts: Collection[Host], base: str) -> None:
    """Like ``require_no_turn``, for a command that has just lost a host: it might be rebooting in its turn.

    That host can be among ``hosts``, so this waits only for most of them.
    """
    async with in_background(*(gather_facts(host, FactsQuery(base)) for host in hosts)) as queries:
        for answer in islice(asyncio.as_completed(queries), len(hosts) // 2 + 1):
            with contextlib.suppress(HostError):
                if window_turn(holder := (await answer).lock_holder):
                    raise _locked_error("", holder)


def gave_way_error(host: str) -> LockedError:
    return LockedError(
        tr("the backup was stopped, because a restore or a repair has begun"),
        where=tr("host {host}", host=host),
        next=tr("when that has ended: {command}", command=Run("backup now").conditional),
    )


def window_turn(holder: str) -> tuple[str, str] | None:
    """If the update window holds the lock: says so, and how long a command must wait."""
    turn = LockHolder.read(holder)
    if not turn.window_minutes:
        return None
    return tr("the hosts are installing fixes in their window, and {host} has its turn", host=turn.host), trn(
        "wait about {count} minute. No host's turn takes longer than {limit}",
        "wait about {count} minutes. No host's turn takes longer than {limit}",
        turn.window_minutes,
        limit=duration(TURN_SECONDS),
    )


def _locked_error(host: str, holder: str) -> LockedError:
    if window := window_turn(holder):
        return LockedError(window[0], where=tr("updates.window in the deployment file"), next=window[1])
    return LockedError(
        tr("another operator is working on this deployment"),
        where=f"{host}: " + (recognized(holder) or tr("holder unknown")),
        next=tr("wait for that command to end. The lock is released even if the command is killed"),
    )


def user_name() -> str:
    try:
        return getpass.getuser()
    except KeyError, OSError:  # in a container, the user might have no name
        return f"uid {os.getuid()}"


async def _acquire(host: Host, base: str, holder: str) -> RunningCommand:
    script = invocation(
        "lock",
        FOLDER=base,
        LOCK=f"{base}/{OPERATOR_LOCK}",
        HOLDER=holder,
        STOPS_BACKUPS=_STOPS_BACKUPS.get(LockHolder.read(holder).kind, ""),
    )
    session = await host.start(f"bash -c {shlex.quote(script)}")
    line = (await session.line(timeout=_ANSWER_SECONDS)).strip()
    if line == "locked":
        return session
    await session.close()
    if line.startswith("held"):
        raise _locked_error(host.name, line.removeprefix("held").removeprefix(" "))
    raise HostError(
        tr("the lock could not be taken"),
        where=f"{host.name}: {base}/{OPERATOR_LOCK}",
        next=tr("check on that host that the disk is not full or read-only: df -h; dmesg | tail"),
    )


async def _gives_way(session: RunningCommand, worker: asyncio.Task[None] | None) -> bool:
    """Waits for the end of the session. Cancels ``worker`` if another command has taken the lock."""
    if await session.line(timeout=math.inf) != "gave way":
        return False
    if worker is not None and not worker.cancelling():
        worker.cancel()
    return True
