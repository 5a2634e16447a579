"""After clients have moved, the old server replicates from the new one, so that ``migrate --back`` loses no write."""

from __future__ import annotations

from redkeep.errors import ReplyError
from redkeep.messages import tr
from redkeep.migrate.control import config_get, config_set, replication_info
from redkeep.migrate.oldside import OldSide
from redkeep.migrate.replication.replicate import (
    may_rewrite_old,
    replicates_from,
    set_old_role,
    warn_if_unsaved,
)
from redkeep.migrate.replication.tls import new_address
from redkeep.migrate.sides import INVALID_LOGIN, Sides
from redkeep.planning.hostfiles.acl import REPLICATION
from redkeep.planning.migrate.facts import can_partial_sync, why_no_replica
from redkeep.run.replication.replicas import wait_for_replica

#: Timeout of the MIGRATE command that tests the connection. It is short, because MIGRATE blocks the old server's
#: clients.
_TIMEOUT_MS = 300
#: Seconds to wait for the old server's replication link. The server tries to connect once a second.
_LINK_SECONDS = 5.0


def can_full_sync(sides: Sides) -> bool:
    """Whether the old server can load the new one's snapshots. If not, only partial resynchronization works."""
    return sides.old.engine.loads_from(sides.new.engine)


def why_incompatible(sides: Sides) -> str:
    """Returns why the old server can never replicate from the new one, or an empty string."""
    return (
        why_no_replica(sides.migration, sides.old.engine, sides.new.engine, tls=sides.new_uses_tls)
        or sides.facts.module_gap
    )


def replication_login(sides: Sides) -> dict[str, str]:
    """Returns the settings with which the old server authenticates to the new one."""
    settings = {"masteruser": REPLICATION, "masterauth": sides.deployment.secrets.replication}
    if "tls-replication" in sides.migration.settings:
        settings["tls-replication"] = "yes" if sides.old_uses_tls else "no"
    return settings


async def why_no_rollback(sides: Sides) -> str:
    """Tests, before clients move, whether the old server could replicate from the new server.

    Returns the reason if it could not, or else an empty string. The test writes a short-lived key on the old server.
    """
    if reason := why_incompatible(sides):
        return reason
    address, client = new_address(sides), sides.old.client
    key = "redkeep:migrate"
    try:
        if sides.old_uses_tls:  # MIGRATE uses TLS only with tls-cluster
            await client.call("CONFIG", "SET", "tls-cluster", "yes")
        await client.call("SET", key, "", "PX", 10_000)
        await client.call("MIGRATE", address.host, address.port, key, 0, _TIMEOUT_MS, "COPY")
    except ReplyError as error:
        if "tls" in error.what.lower():
            return tr("the old server cannot use TLS for its connections: {reason}", reason=error.what)
        if error.code == "IOERR":
            if sides.old_uses_tls:
                return tr(
                    "the old server cannot reach {address}, or does not trust its CA "
                    "(add .redkeep/*/pki/ca.crt to its tls-ca-cert-file)",
                    address=address,
                )
            return tr("the old server cannot reach {address}", address=address)
    finally:
        if sides.old_uses_tls:
            await client.call("CONFIG", "SET", "tls-cluster", "no")
    return ""


async def replicate_from_new(sides: Sides) -> bool:
    """Makes the old server replicate from the deployment's current primary. Returns whether it now does.

    The old server might be unable to load that primary's snapshots. Once it falls too far behind, it would then request
    about ten full synchronizations a second. So in that case its credentials are made invalid after it has connected,
    and it cannot reconnect by itself.
    """
    if why_incompatible(sides):
        return False
    address, old = new_address(sides), sides.old.client
    info, partial_only = await replication_info(sides.old), not can_full_sync(sides)
    if partial_only and not can_partial_sync(info, await replication_info(sides.new)):
        return False
    # With another login, it was given back to its applications since the cutover, and must keep their writes.
    if (await config_get(old, ["masteruser"]))["masteruser"] not in (
        REPLICATION,
        INVALID_LOGIN["masteruser"],
    ):
        return False
    await config_set(old, replication_login(sides))  # replacing a lost host changes the password
    if not replicates_from(info, address):
        await set_old_role(sides, address.host, address.port)

    async def ask() -> dict[str, str]:
        nonlocal info
        info = await replication_info(sides.old)
        return info | {
            "master_sync_read_bytes": "0"
        }  # a full sync goes on alone, and must not extend the wait

    await wait_for_replica(sides.old.name, ask, stalled_after=_LINK_SECONDS, poll=0.05)
    if partial_only:
        await old.call("CONFIG", "SET", "masteruser", INVALID_LOGIN["masteruser"])
    await save_old_config(sides)
    return info.get("master_link_status") == "up" or (
        info.get("master_sync_in_progress") == "1" and not partial_only
    )


async def save_old_config(sides: OldSide) -> None:
    if await may_rewrite_old(sides):
        warn_if_unsaved(sides, *await sides.old.client.pipeline([("CONFIG", "REWRITE")]))
