"""Plans replication and Sentinel monitoring outside Cluster mode.

A server's initial role is in its first node.conf, so a new deployment needs no step here. Afterwards the servers and
Sentinels decide the roles, and only servers without a primary get one. This module also corrects the results of
an interrupted switchover: no primary at all, or a role that a restart would undo. (Cluster nodes save every role
change in nodes.conf themselves.)
"""

from __future__ import annotations

from collections.abc import Iterator

from redkeep.errors import RefusedError
from redkeep.messages import tr
from redkeep.model.advice import Run
from redkeep.model.doctor.sentinelfile import PASSWORDS, saved_settings
from redkeep.model.plan import Step
from redkeep.model.topology import NodeView, Observed, SentinelEntry
from redkeep.planning.backup.refill import refills
from redkeep.planning.copies.bestcopy import why_chosen
from redkeep.planning.desired import Desired, DesiredNode
from redkeep.planning.failover.quorum import MAX_PLAUSIBLE_EPOCH, ORDERED_EPOCHS, epoch_of, refusing_peers
from redkeep.planning.failover.switchover import replica_to_promote
from redkeep.planning.health.writewarnings import failed_saves
from redkeep.planning.hostfiles.aclchanges import user_changes
from redkeep.planning.hostfiles.redisconf import same_value, sentinel_settings
from redkeep.planning.network.readdress import primary_by_roles, readdressed_hosts


def current_primary(desired: Desired, observed: Observed) -> DesiredNode:
    """Returns the primary that the Sentinels and servers report, or the planned primary of a new deployment.

    Raises ``RefusedError`` if two servers with data are both primaries and there is no Sentinel to decide.
    """
    if refilled := refills(desired, observed):
        return refilled[0].node
    if readdressed_hosts(desired, observed) and (node := primary_by_roles(desired, observed)):
        return node
    if node := _primary_with_last_copy(desired, observed):
        return node
    views = desired.answering_servers(observed)
    for entry in sorted(desired.sentinel_entries(observed.nodes).values(), key=epoch_of, reverse=True):
        if (node := desired.at(entry.address)) and not _is_stranded(desired, observed, entry):
            return node
    planned = next(n for n in desired.servers if n.initial_role == "primary")
    primaries = [(n, v) for n, v in views if v.role == "primary"]
    addresses = (v.primary for _, v in views if v.primary)
    with_replicas = {node.name for a in addresses if (node := desired.at(a))}
    candidates = (
        [n for n, v in primaries if n.name in with_replicas]
        or [n for n, v in primaries if v.keys]
        or [n for n, _ in primaries]
    )
    if len(candidates) > 1 and not desired.sentinels:
        raise RefusedError(
            tr(
                "more than one server is a primary with data of its own, and Redkeep cannot decide which data is right"
            ),
            where=", ".join(n.name for n in candidates),
            next=tr(
                "compare them by hand, make the others replicas with REPLICAOF, and run {apply} again",
                apply=Run("apply"),
            ),
        )
    if not candidates and len(with_replicas) == 1:
        return desired.node(*with_replicas)  # unreachable now, but all others replicate from it
    return planned if planned in candidates or not candidates else candidates[0]


def sentinels_are_blind(desired: Desired, observed: Observed) -> bool:
    """Whether too few Sentinels know a replica. They learn of replicas, and of each other, only from a running primary."""
    entries = desired.sentinel_entries(observed.nodes).values()
    return sum(bool(entry.replicas) for entry in entries) < desired.spec.quorum


def _is_stranded(desired: Desired, observed: Observed, entry: SentinelEntry) -> bool:
    """Whether this Sentinel watches a lost primary, and is never going to learn of its successor."""
    watched = desired.at(entry.address)
    return (
        watched is not None
        and watched.host in desired.lost_hosts
        and (not entry.replicas or sentinels_are_blind(desired, observed))
        and any(view.role == "primary" for _, view in desired.answering_servers(observed))
    )


def replication_steps(desired: Desired, observed: Observed) -> Iterator[Step]:
    """Attaches servers without a valid primary to the current one. Starts or promotes a server first, if needed."""
    if down := _down_servers_with_data(desired, observed):
        action = "start-anyway" if _primary_with_last_copy(desired, observed) else "start"
        why = tr("this server is down and might have data, and all servers that answer are empty")
        yield from (node.step("start", action, why) for node in down)
        return
    if candidate := replica_to_promote(desired, observed):
        yield candidate.step("replicate", "promote", why_chosen(desired, observed, candidate))
        return
    primary = current_primary(desired, observed)
    entries = desired.sentinel_entries(observed.nodes).values()
    known_to_sentinels = {a for e in entries for a in (e.address, *e.replicas)}
    for node in desired.servers:
        view = observed.views.get(node.name)
        if view is None:
            continue
        if node == primary or _has_valid_source(desired, observed, view, primary):
            yield from _save_role_steps(node, view, observed)
            continue
        # Sentinels demote a former primary that comes back, unless its address changed while it was down.
        left_to_sentinels = desired.sentinels and (not entries or node.announced in known_to_sentinels)
        if view.role == "primary" and view.keys and left_to_sentinels:
            continue
        why = tr("it has no primary")
        if (source := desired.at(view.primary)) and source not in desired.leaving:
            why = tr("it follows {node}, which is not the primary", node=source.name)
        elif view.primary:
            why = tr(
                "it follows {primary}, which is not part of this deployment or is being removed",
                primary=view.primary,
            )
        yield node.step("replicate", "replicate", why, primary=primary.name)


def _down_servers_with_data(desired: Desired, observed: Observed) -> list[DesiredNode]:
    """Returns the unreachable servers that might have data, if hosts are lost and no reachable server has data.

    In that case a new, empty server must not become the primary.
    """
    views = desired.answering_servers(observed)
    if not desired.lost_hosts or any(view.keys or view.role == "primary" for _, view in views):
        return []
    return [
        node
        for node in desired.all_servers
        if (facts := observed.facts.get(node.host))
        and {node.paths.unit, node.paths.folder} & facts.enabled_units
        and observed.views.get(node.name) is None
    ]


def _primary_with_last_copy(desired: Desired, observed: Observed) -> DesiredNode | None:
    """Returns the former primary if it has the last copy of the data, but does not start.

    The script hostscripts/gate/main.sh delays its start and waits for newer writes, which only the lost hosts had.
    """
    down = _down_servers_with_data(desired, observed)
    if not desired.sentinels or len(down) != 1:
        return None
    saved_primary = observed.facts[down[0].host].saved_primaries.get(down[0].paths.name)
    was_primary = saved_primary == ""
    return down[0] if was_primary else None


def _save_role_steps(node: DesiredNode, view: NodeView, observed: Observed) -> Iterator[Step]:
    """Plans saving the server's role if node.conf would give it a different one at the next start."""
    facts = observed.facts.get(node.host)
    saved = facts.saved_primaries.get(node.paths.name) if facts else None
    current = f"{view.primary.host} {view.primary.port}" if view.primary else ""
    if saved is not None and saved != current:
        saved_role = (
            tr("a replica of {primary}", primary=saved.replace(" ", ":")) if saved else tr("a primary")
        )
        why = tr(
            "after a restart it would be {saved_role}, which is not its current role", saved_role=saved_role
        )
        yield node.step("replicate", "save-role", why)


def sentinel_address_steps(desired: Desired, observed: Observed) -> Iterator[Step]:
    """After an address change, updates what Sentinels announce and monitor, and makes them forget old addresses."""
    for node in desired.sentinels:
        view = observed.views.get(node.name)
        if view is not None and view.announce and view.announce != node.network.announce:
            why = tr(
                "it announces {announced}, but its host's address is now {address}",
                announced=view.announce,
                address=node.network.announce,
            )
            yield node.step("monitor", "announce", why)
    entries = desired.sentinel_entries(observed.nodes)
    outdated = (
        e for e in entries.values() if not desired.at(e.address) or _is_stranded(desired, observed, e)
    )
    if old_address := next((entry.address for entry in outdated), None):
        primary = current_primary(desired, observed)
        why = tr(
            "the Sentinels watch {old_address}, which is no longer the address of a server",
            old_address=old_address,
        )
        yield Step("monitor", "watch-again", "", why=why, args={"primary": primary.name})
        return
    if missed := list(_missed_change_steps(desired, observed)):
        yield from missed
        return
    if desired.leaving:
        return  # the removal of nodes resets the Sentinels anyway
    primary_view = observed.views.get(current_primary(desired, observed).name) if entries else None
    linked = {line.address for line in primary_view.replicas} if primary_view else set()
    for name, entry in entries.items():
        disconnected = [a for a in entry.replicas if a not in linked] + entry.down_sentinels
        stale = [a for a in disconnected if desired.at(a) is None]
        if primary_view is not None and stale:
            why = tr(
                "it still lists {stale}, which is no longer the address of a server",
                stale=", ".join(map(str, stale[:3])),
            )
            # Port 0 is left by ``redis-cli --rdb``, or by a backup of an earlier release. It was never a server.
            args = {} if any(address.port for address in stale) else {"harmless": True}
            yield desired.node(name).step("reset", "reset-sentinel", why, **args)
        elif primary_view and desired.node(name).announced in entry.sentinels and not entry.down_sentinels:
            yield desired.node(name).step(
                "reset", "reset-sentinel", tr("it lists itself as another Sentinel")
            )


def _missed_change_steps(desired: Desired, observed: Observed) -> Iterator[Step]:
    """Tells the primary to each Sentinel that was away when Redkeep named it, or that has never heard of it.

    Most versions take it from the other Sentinels within seconds. Some distrust such a message.
    """
    entries = desired.sentinel_entries(observed.nodes)
    newest = max(entries.values(), key=epoch_of, default=None)
    primary = desired.at(newest.address) if newest else None
    view = observed.views.get(primary.name) if primary else None
    if not (newest and primary and view and view.role == "primary"):
        return
    epoch = epoch_of(newest)
    for name, entry in entries.items():
        behind = entry.address != newest.address and epoch_of(entry) < epoch <= MAX_PLAUSIBLE_EPOCH
        if behind and (epoch % ORDERED_EPOCHS == 0 or newest.address not in entry.replicas):
            why = tr("it has missed that {primary} is the primary", primary=primary.name)
            yield desired.node(name).step("monitor", "watch-again", why, primary=primary.name, epoch=epoch)


def _has_valid_source(desired: Desired, observed: Observed, view: NodeView, primary: DesiredNode) -> bool:
    """Whether the server replicates from the primary, or from another server that is not being removed.

    That other server must be reachable, unless there are Sentinels, which then reattach the replica.
    """
    source = desired.at(view.primary)
    if source is None or source == primary:
        return source is not None
    relay = observed.views.get(source.name)
    if not desired.sentinels and relay and relay.link_up and desired.at(relay.primary) == primary:
        return False  # it has missed a switchover
    return source not in desired.leaving and bool(desired.sentinels or observed.views.get(source.name))


def monitoring_steps(desired: Desired, observed: Observed) -> Iterator[Step]:
    """Yields steps for Sentinels that do not monitor the primary yet, or that have different settings."""
    wanted, entries = sentinel_settings(desired.spec), desired.sentinel_entries(observed.nodes)
    for node in desired.sentinels:
        view, entry = observed.views.get(node.name), entries.get(node.name)
        if view is None:
            continue
        if entry is None:
            primary = current_primary(desired, observed)
            why = tr("it does not watch {deployment}", deployment=desired.spec.name)
            yield node.step("monitor", "monitor", why, primary=primary.name)
            continue
        if node.peer_password != view.peer_password:
            why = tr("its login password differs from the deployment's")
            yield node.step("monitor", "set-sentinel-password", why)
        elif changed := _changed_in_sentinel_file(node, view, observed):
            why = tr(
                "changed by hand: {settings}",
                settings=", ".join(dict.fromkeys(key.partition(" ")[0] for key in changed)),
            )
            yield node.step("monitor", "restore-sentinel", why, settings=changed)
        elif refusing := _refusing_without_cause(desired, observed, entry):
            why = tr(
                "its login at {nodes} failed, and it does not try again by itself", nodes=", ".join(refusing)
            )
            logins = (f"auth-pass {entry.name}", "sentinel-pass")  # setting a password makes it connect again
            yield node.step("reset", "restore-sentinel", why, settings=logins)
        if names := sorted(k for k, v in wanted.items() if not same_value(k, v, entry.settings.get(k, v))):
            changes = ", ".join(f"{k} {entry.settings.get(k)} -> {wanted[k]}" for k in names)
            yield node.step("monitor", "set-sentinel", changes, settings=tuple(names))
        script = desired.hosts[node.host].layout.notify_script
        if not desired.spec.is_local and entry.settings.get("notification-script") != script:
            why = tr("restart it, so that it tells its host when a node stops answering")
            yield node.step("reset", "set-sentinel-script", why, harmless=True)


def _refusing_without_cause(desired: Desired, observed: Observed, entry: SentinelEntry) -> list[str]:
    """Returns the nodes that refuse this Sentinel although their users are right."""
    return [
        node.name
        for address in refusing_peers(entry)
        if (node := desired.at(address))
        and (view := observed.views.get(node.name))
        and not user_changes(node, view.acl, view.engine)
        and not failed_saves(view)  # it then answers PING with MISCONF
    ]


def _changed_in_sentinel_file(node: DesiredNode, view: NodeView, observed: Observed) -> tuple[str, ...]:
    """Returns the keys (``model/doctor/sentinelfile.py``) whose values differ from those that Redkeep gives a new
    Sentinel.
    """
    facts = observed.facts.get(node.host)
    saved = facts.sentinel_settings.get(node.paths.folder) if facts else None
    if saved is None:
        return ()
    wanted = saved_settings(node.initial_config.content.decode().splitlines())
    if view.announce:  # ``sentinel_address_steps`` compares it
        del wanted["announce-ip"]
    changed = [
        key
        for key, value in wanted.items()
        if saved.get(key) != value
        and not (key.startswith(PASSWORDS) and saved.get(key) == node.peer_password)
    ]
    return (*changed, *(key for key in saved if key.startswith("rename-command ")))
