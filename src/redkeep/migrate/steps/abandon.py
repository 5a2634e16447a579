"""``redkeep migrate --abandon``: goes on with the old server after a cutover, also if the deployment's hosts are dead.

It deletes nothing. The deployment keeps its keys, and refuses writes until ``--cancel`` or ``redkeep destroy``.
"""

from __future__ import annotations

import time
from dataclasses import replace
from datetime import UTC, datetime

from redkeep.errors import RefusedError
from redkeep.messages import joined, tr
from redkeep.messages.lists import listed
from redkeep.migrate.control import CLOSED, config_get, config_set
from redkeep.migrate.copy.keysteps import KeySteps, compare_result
from redkeep.migrate.copy.keywork import check_keys
from redkeep.migrate.copy.verify import examples, skipped_commands, wait_for_offset
from redkeep.migrate.oldside import OldSide
from redkeep.migrate.replication.link import stop_reconnecting
from redkeep.migrate.replication.replicate import set_old_role
from redkeep.migrate.sides import INVALID_LOGIN, Sides
from redkeep.migrate.steps.fence import blocked_writes, lift_fence
from redkeep.migrate.steps.front import as_old_server, why_not_in_front
from redkeep.migrate.steps.proxies import lead_without_hosts
from redkeep.migrate.steps.sentinels import enable_failover
from redkeep.migrate.steps.settings import reset_old_settings
from redkeep.migrate.steps.undo import remove_undo
from redkeep.model.advice import Run
from redkeep.model.events import Note
from redkeep.model.topology import Unreachable
from redkeep.planning.failover.switchover import NOWHERE
from redkeep.planning.hostfiles.acl import REPLICATION
from redkeep.planning.migrate.facts import few_keys_left
from redkeep.planning.migrate.texts import advice


async def may_abandon(sides: OldSide) -> None:
    await sides.old_primaries.refresh()
    await _require_own_block(sides)
    given_up, left = await _given_up(sides), sum(sides.old_primaries.databases.values())
    if few_keys_left(left, sides.migration.keys) and not sides.facts.linked:
        lost = tr(
            "WARNING: The old server has lost its keys: it had {keys:,} before the cut-over, and has {left:,}. "
            "Applications get only those.",
            keys=sides.migration.keys,
            left=left,
        )
        given_up = joined(" ", [lost, given_up])
    sides.report(given_up=given_up)
    sides.emit(Note(given_up))
    changes = [
        tr(
            "they must use the old server again, which has {count:,} keys",
            count=left,
        )
    ]
    if missing := sides.missing_hosts:
        changes.append(
            tr(
                "they must stay away from {hosts}: a server there that runs or returns accepts writes",
                hosts=listed(missing),
            )
        )
    text = tr("give up the deployment, and go on with {source}?", source=sides.migration.source)
    await sides.confirm(
        text, tr("The old server accepts writes again. No key is deleted on either side."), changes
    )


async def _require_own_block(sides: OldSide) -> None:
    """The old server's own failover can have made it a replica. Promoting it would then give two primaries."""
    info = sides.old.info
    upstream = f"{info.get('master_host')}:{info.get('master_port')}"
    if (
        sides.facts.old != "replica"
        or upstream == str(NOWHERE)
        or sides.facts.linked
        or info.get("master_link_status") != "up"
    ):
        return
    login = (await config_get(sides.old.client, ["masteruser"])).get("masteruser")
    if login not in (REPLICATION, INVALID_LOGIN["masteruser"]):
        raise RefusedError(
            tr(
                "the old server has become a replica of {primary}, so applications write to another server",
                primary=upstream,
            ),
            where=sides.old.name,
            next=tr(
                "wait for the end of its failover, or make it the primary again; then repeat the command"
            ),
        )


async def _given_up(sides: OldSide) -> str:
    """Names the writes that the old server lacks: by their time, and by their keys if the deployment answers."""
    facts, info, since = sides.facts, sides.old.info, sides.migration.moved_at
    if facts.linked and await skipped_commands(sides.old) in ("", "0"):
        return tr("The two servers replicate, so no write is given up.")
    idle = max(
        int(info.get(name, -1)) for name in ("master_link_down_since_seconds", "master_last_io_seconds_ago")
    )
    if (
        facts.old == "replica"
        and not facts.linked
        and info.get("master_port") != str(NOWHERE.port)
        and idle >= 0
    ):
        text = tr(
            "Given up: the deployment's writes that had not reached the old server when its replication "
            "stopped, at {at} or up to a minute before. If it was behind then, it lacks earlier writes too.",
            at=_utc(time.time() - idle),
        )
    else:
        at = _utc(since) if since else tr("its time is not known")
        text = (
            tr("Given up: all writes to the deployment since the cut-over ({at}).", at=at)
            if sides.migration.copied
            else tr(
                "Given up: the deployment's writes since the cut-over ({at}) that the old server has not replicated.",
                at=at,
            )
        )
    if isinstance(sides, Sides) and facts.new == "primary":
        async with sides.only_warn(tr("the keys of the two sides were not compared")):
            result = compare_result(
                await check_keys(sides, KeySteps.compare_once, from_old=False, extra=True)
            )
            sides.report(
                keys=result.equal + result.different,
                different=result.different,
                differences=result.differences,
            )
            keys = tr("Keys that differ on the old server: {count:,}.", count=result.different)
            text = joined(" ", filter(None, [text, keys, examples(result) if result.different else ""]))
    return text


def _utc(at: float) -> str:
    return f"{datetime.fromtimestamp(at, UTC):%Y-%m-%d %H:%M:%S} UTC"


async def begin(sides: OldSide) -> None:
    await sides.store(phase="moved", ending="abandon")


async def close_new(sides: OldSide) -> None:
    """Makes the deployment's servers refuse writes, also those that start later on a host that answers."""
    if not isinstance(sides, Sides):
        return
    fleet, desired, observed = sides.deployment.fleet, sides.state.desired, sides.state.observed
    if sides.reaches_new_host:
        await stop_reconnecting(sides)
        await remove_undo(sides)
    for node in desired.servers:
        own = sides.disk_settings if node.name == sides.new_node.name else {}
        if node.name == sides.new_node.name and sides.facts.new != "primary" and not sides.migration.copied:
            own = own | INVALID_LOGIN  # it must not load the old server's keys
        if node.host in observed.facts and node.paths.own_config in observed.facts[node.host].existing_paths:
            async with sides.only_warn(tr("{node} accepts writes again after a restart", node=node.name)):
                await sides.save_settings(own | CLOSED, node)
        if node.name in observed.views:
            await config_set(await fleet.client(node), CLOSED)
        elif node.host in observed.facts:
            sides.warn(
                tr("{node} does not answer. If it only hangs, it can still accept writes", node=node.name)
            )
    if sides.facts.linked and sides.facts.old == "replica":
        async with sides.only_warn(tr("the old server lacks the last writes")):
            await wait_for_offset(sides.new, sides.old)


async def open_old(sides: OldSide) -> None:
    if not sides.migration.copied and sides.facts.old == "replica":
        await set_old_role(sides, "NO", "ONE")
    await _leave_new_sentinels(sides)
    if not sides.migration.settings and sides.facts.old == "fenced":
        sides.warn(tr("the old server's own value of min-replicas-to-write is not known, so it is set to 0"))
        await sides.store(
            settings={"min-slaves-to-write": "0"}, copied=sides.migration.copied or not sides.resumed
        )
    await (lift_fence(sides) if sides.migration.copied else reset_old_settings(sides))
    if await blocked_writes(sides) != "none":
        sides.warn(
            tr("the old server still refuses writes: check its replicas, and its own min-replicas-to-write")
        )
    await _lead_proxies(sides)
    await enable_failover(sides)
    await sides.store(ending="abandoned", settings={}, reverts={}, old_replicas=[], mark={}, late_writes="")
    hint = advice(replace(sides.facts, migration=sides.migration, old="primary", closed=True))
    if missing := sides.missing_hosts:
        hint = tr(
            "after a return of {hosts}, repeat at once: {abandon}",
            hosts=listed(missing),
            abandon=Run("migrate", "--abandon"),
        )
    elif not isinstance(sides, Sides):
        hint = ""
    sides.report(phase="abandoned", way_back=False, next=hint)


async def _leave_new_sentinels(sides: OldSide) -> None:
    """The deployment's Sentinels list the old server as a replica, and would make it one again after a few seconds."""
    if sides.migration.copied or sides.deployment.spec.mode != "sentinel":
        return
    if sides.missing_hosts and not sides.migration.password:
        sides.warn(
            tr(
                "the old server has no password, so a Sentinel that returns makes it a replica again. Keep "
                "the deployment's hosts off, or give the old server a password"
            )
        )
    if isinstance(sides, Sides):
        # Under one name, the old and the new Sentinels would tell each other where the primary is.
        verb = "REMOVE" if sides.migration.primary else "RESET"
        for node in sides.state.desired.sentinels:
            if node.name in sides.state.observed.views:
                client = await sides.deployment.fleet.client(node)
                await client.pipeline([("SENTINEL", verb, sides.deployment.spec.name)])


async def _lead_proxies(sides: OldSide) -> None:
    endpoint = sides.deployment.spec.endpoint
    if not endpoint:
        return
    if why_not_in_front(sides) or (isinstance(sides, Sides) and not sides.endpoint):
        sides.warn(
            tr("the endpoint does not lead to the old server: give applications the old server's own address")
        )
    elif isinstance(sides, Sides):
        await sides.lead_proxies()
    else:
        async with sides.only_warn(tr("a proxy might lead to the wrong server. Repeat the command")):
            await lead_without_hosts(sides.deployment, as_old_server(sides.migration))
            sides.report(endpoint=str(endpoint.address))
    for name, view in sides.deployment.proxies.views.items():
        if isinstance(view, Unreachable):
            sides.warn(
                tr("the proxy on {name} is not updated, so its applications can lose the primary", name=name)
            )
