"""Decides when the new server may connect to the old one, and waits for its synchronization.

A replica retries without a limit, and loads whatever its primary has, even nothing. So the new server normally has a
login that fails (``Sides.replica_settings``); that does not affect a link that is up. It gets the valid login for one
attempt at a time: from ``synchronize``, and between the commands from ``reconnect.sh``.
"""

from __future__ import annotations

import asyncio
import contextlib
import shlex
from collections.abc import Awaitable, Callable, Mapping

from redkeep.errors import RedkeepError, WireError
from redkeep.keys.primaries import Primary
from redkeep.messages import tr
from redkeep.migrate.control import config_get, config_set
from redkeep.migrate.replication.tls import local_addresses
from redkeep.migrate.sides import INVALID_LOGIN, Sides
from redkeep.model.advice import Run
from redkeep.model.events import Emit, Progress
from redkeep.planning.hostfiles.acl import ADMIN
from redkeep.planning.migrate.record import Migration
from redkeep.run.replication.replicas import Info, wait_for_replica
from redkeep.wire import replies

#: Maximum number of synchronizations in one command. Each full one makes the primary fork.
_MAX_ATTEMPTS = 2
#: Seconds in which a primary must accept a replica's request. A replica tries once a second.
_ACCEPT_SECONDS = 6.0
#: Seconds without a received byte after which a synchronization fails, unless the primary is writing its snapshot.
_STALL_SECONDS = 30.0
#: Parts of the lines in a replica's log that say why a synchronization failed.
_LOG_CAUSES = (
    *("aborted replication", "Error condition on socket", "Error reply to PING", "Timeout"),
    *(
        "Can't handle RDB",
        "Failed trying to load",
        "Write error",
        "Opening the temp file",
        "Unable to connect",
    ),
)


class SyncFailed(WireError):
    """A replica did not get its primary's keys. ``started`` is whether the primary began to send them."""

    started = False


def valid_login(migration: Migration) -> dict[str, str]:
    return {
        "masteruser": "" if migration.user == "default" else migration.user,
        "masterauth": migration.password,
    }


async def synchronize(new: Primary, old: Primary, login: Mapping[str, str], emit: Emit) -> None:
    """Lets the new server synchronize with the old server. Raises ``SyncFailed``."""

    async def allow_login(allowed: bool) -> None:
        await config_set(new.client, login if allowed else INVALID_LOGIN)

    try:
        await wait_for_sync(new, old, emit, allow_login)
    finally:
        with contextlib.suppress(RedkeepError):
            await allow_login(False)


async def wait_for_sync(
    replica: Primary,
    primary: Primary,
    emit: Emit,
    allow_login: Callable[[bool], Awaitable[None]] | None = None,
) -> None:
    """Waits until the replica has all writes that its primary had when their link came up. Raises ``SyncFailed``."""
    loop = asyncio.get_running_loop()
    counted, attempts = await _accepted_requests(primary), 0
    asked_at: float | None = None
    goal: int | None = None

    async def ask() -> Info:
        nonlocal counted, attempts, asked_at, goal
        read_at = loop.time()  # if this computer stalls, the readings below are older than they seem
        accepted = await _accepted_requests(primary)
        text, role = await replica.client.all([("INFO",), ("ROLE",)])
        info, state = replies.info(text), replies.text(role[3]) if len(role) > 3 else ""
        done, total = (int(info.get(f"master_sync_{k}_bytes") or 0) for k in ("read", "total"))
        if accepted > counted or state in ("sync", "connected"):
            if asked_at is not None and allow_login:
                await allow_login(False)
            attempts, counted, asked_at = attempts + (accepted > counted), accepted, None
        elif state == "connect" and asked_at is None:  # no attempt is under way
            if attempts >= _MAX_ATTEMPTS:
                raise sync_failure(
                    replica, primary, tr("broke off {count} times", count=attempts), started=True
                )
            if allow_login:
                await allow_login(True)
            asked_at, goal = loop.time(), None
        if state == "connected":
            goal = goal or int(primary.info["master_repl_offset"])

        if done:
            emit(Progress(tr("copying"), round(done / 2**20, 1), round(max(done, total) / 2**20, 1), "MiB"))
        if asked_at is not None and read_at - asked_at > _ACCEPT_SECONDS:
            raise sync_failure(replica, primary, tr("did not begin"), started=False)
        return info

    async def ask_primary() -> Info:
        return primary.info  # ``ask`` has just read it

    def needed(info: Info) -> int | None:
        return goal if info.get("master_link_status") == "up" else None

    if not await wait_for_replica(
        replica.name, ask, needed, ask_primary=ask_primary, stalled_after=_STALL_SECONDS, poll=0.05
    ):
        what = tr("sent no data for {seconds:.0f} s", seconds=_STALL_SECONDS)
        raise sync_failure(replica, primary, what, started=bool(attempts))


async def _accepted_requests(primary: Primary) -> int:
    primary.info = replies.info(await primary.client.call("INFO"))
    return int(primary.info["sync_full"]) + int(primary.info["sync_partial_ok"])


def sync_failure(replica: Primary, primary: Primary, what: str, *, started: bool) -> SyncFailed:
    error = SyncFailed(
        tr(
            "the replication from {primary} to {replica} {what}",
            primary=primary.name,
            replica=replica.name,
            what=what,
        ),
        where=primary.name,
        next=tr("the logs of both servers show why; then repeat the command"),
    )
    error.started = started
    return error


async def explain(sides: Sides, error: SyncFailed) -> None:
    """Adds the cause to a failure of the new server's replication, as far as the two servers show it."""
    await sides.old_primaries.refresh()
    old, by_copy = (
        sides.old,
        tr("Or copy key by key: {copy}", copy=Run("migrate", sides.migration.source, "--copy")),
    )
    log = shlex.quote(f"{sides.new_node.paths.data}/server.log")
    lines = (
        await sides.context().run_as_server_user(sides.new_node, f"tail -n 300 {log}")
    ).stdout.splitlines()
    causes = [line.split(" ", 6)[-1] for line in lines if any(cause in line for cause in _LOG_CAUSES)]
    logged = tr("{node} logs: {line}", node=sides.new.name, line=causes[-1]) if causes else old.name
    name = "client-output-buffer-limit"
    limits = (await config_get(old.client, [name])).get(name, "").replace("slave", "replica").split()
    limit = limits[limits.index("replica") :][:4] if "replica" in limits else []
    if not error.started:
        error.where = logged
        error.next = tr(
            "check that {host} can reach the old server, and that the user has "
            "+psync +replconf +ping. {by_copy}",
            host=sides.new_node.host,
            by_copy=by_copy,
        )
    elif old.info.get("rdb_last_bgsave_status") == "err":
        error.what += tr(": the old server cannot write a snapshot")
        error.next = tr(
            "give it free memory and disk space (its log says which), then repeat the command. {by_copy}",
            by_copy=by_copy,
        )
    elif limit[1:3] in ([], ["0", "0"]) or any(
        word in logged for word in ("Can't handle", "rite error", "temp file")
    ):
        error.where = logged
        error.next += ". " + by_copy
    else:
        error.what += tr(
            ": most likely, the writes during the copy exceed the old server's {name} ({limit})",
            name=name,
            limit=" ".join(limit),
        )
        error.where = tr('the log of {node} then says "overcoming of output buffer limits"', node=old.name)
        larger = max(1 << 30, 4 * int(limit[1]))
        error.next = tr(
            'if it has the memory, send it CONFIG SET {name} "replica {larger} 0 0", '
            "and repeat the command. {by_copy}",
            name=name,
            larger=larger,
            by_copy=by_copy,
        )


async def start_reconnecting(sides: Sides, *, after: str = "") -> None:
    """Starts ``reconnect.sh``, which restores a broken link if the old server still has all its writes.

    It does nothing until the file ``after`` exists.
    """
    old, new = local_addresses(sides)
    variables = {
        "AFTER": after,
        "OLD": f"{old.host},{old.port}",
        "OLD_USER": "" if sides.migration.user == "default" else sides.migration.user,
        "OLD_PASSWORD": sides.migration.password,
        "RUN_ID": sides.old.info["run_id"],
        "NEW": f"{new.host},{new.port}",
        "NEW_USER": ADMIN,
        "NEW_PASSWORD": sides.deployment.secrets.admin,
        "PORT": sides.new_node.port,
        "DATA": sides.new_node.paths.data,
        "INVALID_USER": INVALID_LOGIN["masteruser"],
        "INVALID_PASSWORD": INVALID_LOGIN["masterauth"],
    }
    await sides.start_script("reconnect", variables)


async def stop_reconnecting(sides: Sides) -> None:
    """Ends what can change the new server's login: the job of a first step, and ``reconnect.sh``."""
    await sides.job.remove()
    folder = sides.script_folder("reconnect")
    await sides.new_host.run(f"[ ! -d {folder} ] || flock {folder}/lock rm -rf {folder}")
