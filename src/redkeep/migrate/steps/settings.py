"""Changes the settings of both sides for a swap of roles, and restores them."""

from __future__ import annotations

from redkeep.messages import tr
from redkeep.migrate.control import (
    CLOSED,
    config_get,
    config_set,
    replication_info,
)
from redkeep.migrate.oldside import OldSide
from redkeep.migrate.replication.intocluster import forget_old_server
from redkeep.migrate.replication.link import stop_reconnecting
from redkeep.migrate.replication.replicate import (
    promote_new,
)
from redkeep.migrate.replication.rollback import (
    can_full_sync,
    replication_login,
    save_old_config,
    why_incompatible,
)
from redkeep.migrate.replication.skipped import (
    allow_new_writes,
)
from redkeep.migrate.sides import Sides
from redkeep.migrate.steps.lockout import let_in
from redkeep.migrate.steps.sentinels import disable_failover, enable_failover
from redkeep.model.plan import Step
from redkeep.run.waiting import wait_for

#: Settings of the old server that a cutover changes.
_CHANGED_SETTINGS = (
    *("masteruser", "masterauth", "replica-priority", "repl-diskless-load", "tls-replication"),
    *("min-replicas-max-lag", "min-replicas-to-write", "replica-read-only", "replica-serve-stale-data"),
)
#: With these settings, the old server refuses writes as a replica, and its keys can be compared.
AS_REPLICA = {"replica-read-only": "yes", "replica-serve-stale-data": "yes"}


async def prepare_old(sides: Sides) -> None:
    """Configures the old server to replicate from the deployment, and never to be promoted by a Sentinel."""
    await disable_failover(sides)
    # At a container's own address, the Sentinel of another host would find another container, and make it a replica.
    relay = sides.migration.relay
    announced = {"replica-announce-ip": relay.ip, "replica-announce-port": str(relay.port)} if relay else {}
    current = await config_get(sides.old.client, [*_CHANGED_SETTINGS, *announced])
    await sides.store(settings={**current, **sides.migration.settings})
    # A replica deletes its keys before it loads a snapshot, even one that it cannot read. With the value "swapdb", it
    # deletes them only after it has loaded the snapshot.
    safe_load = {} if can_full_sync(sides) else {"repl-diskless-load": "swapdb"}
    settings = {} if why_incompatible(sides) else replication_login(sides) | safe_load
    await config_set(sides.old.client, {**settings, **announced, **AS_REPLICA, "replica-priority": "0"})


async def reset_old_settings(sides: OldSide, *, read_only: bool = False) -> None:
    """Restores the old server's settings from before the cutover. With ``read_only``, it stays a read-only replica."""
    if not sides.migration.settings:
        return
    await config_set(sides.old.client, {**sides.migration.settings, **(AS_REPLICA if read_only else {})})
    await save_old_config(sides)
    await sides.store(settings={})


async def reset_new_settings(sides: Sides) -> None:
    """Restores the new server's normal settings.

    A Cluster then forgets the old server. Sentinels resume monitoring the new server.
    """
    await stop_reconnecting(sides)
    await sides.save_settings(sides.disk_settings)
    await allow_new_writes(sides)
    normal = {**sides.new_node.settings, **sides.disk_settings}
    await config_set(sides.new.client, {name: normal[name] for name in sides.replica_settings})
    if sides.into_cluster:
        await forget_old_server(sides)
    await sides.rewrite_config(sides.new_node)
    if sides.state.desired.sentinels:
        # A Sentinel reads the list of replicas when it starts monitoring, and then only every ten seconds. So first
        # wait up to two seconds for the replicas to connect.
        replicas = len(sides.state.desired.servers)  # the other new servers, and the old one

        async def connected() -> bool:
            return int((await replication_info(sides.new))["connected_slaves"]) >= replicas

        await wait_for(tr("the replicas to connect"), connected, stalled_after=2, must_answer=True)
        await sides.run_step(
            Step("monitor", "watch-again", "", args={"primary": sides.new_node.name, "keep": True})
        )


async def restore_old(sides: OldSide) -> None:
    """Gives the old server and its Sentinels their own settings back."""
    if not sides.old_error:
        await reset_old_settings(sides)
        await enable_failover(sides)
    elif changed := [*sides.migration.settings, *sides.migration.sentinels]:
        sides.warn(
            tr(
                "these settings and Sentinels of the old server stay as --cut-over left them: {names}",
                names=", ".join(changed),
            )
        )


async def stop_replicating(sides: Sides) -> None:
    """Makes the new server an ordinary primary with the keys that it has."""
    await stop_reconnecting(sides)
    await promote_new(sides)
    await reset_new_settings(sides)


async def open_new(sides: Sides) -> None:
    """Lets the deployment accept writes."""
    if not sides.migration.copied:
        await stop_replicating(sides)
    for node, view in sides.state.desired.answering_servers(sides.state.observed):
        if (
            sides.migration.moved_at or CLOSED.items() <= view.config.items()
        ):  # --abandon might have closed it
            await sides.save_settings(sides.disk_settings if node.name == sides.new_node.name else {}, node)
            client = await sides.deployment.fleet.client(node)
            await config_set(client, {name: node.settings[name] for name in CLOSED})
            await sides.rewrite_config(node)
    if sides.migration.ending != "cancel":
        await let_in(sides)
