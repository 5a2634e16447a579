"""Refuses the folders of other deployments, and the changes that a running deployment does not support."""

from __future__ import annotations

from pathlib import Path

from redkeep.errors import RefusedError, SpecError
from redkeep.messages import tr
from redkeep.model.advice import SUBJECT, Run, about
from redkeep.model.network.tlsstage import (
    TLS_OFFSET,
    TWO_PORTS,
)
from redkeep.model.topology import HostFacts, Observed
from redkeep.planning.desired import Desired
from redkeep.planning.engine.upgrade import check_upgrade
from redkeep.planning.growth.forms import cluster_members, plain_servers
from redkeep.planning.growth.tls import check_engine
from redkeep.planning.growth.tocluster import check_conversion, unconverted
from redkeep.planning.hostfiles.managedconf import saved_settings
from redkeep.planning.identity import Identity, check_owner, check_readable, identities, stored_membership

_LAST_PORT = 65_535


def check_identity(desired: Desired, observed: Observed, wanted: Identity) -> None:
    """Raises ``RefusedError`` for another deployment's folder or data, or for an unsupported change."""
    check_readable(desired, observed)
    check_owner(desired, observed, wanted)
    records = identities(observed.hosts)
    for host, facts in observed.facts.items():
        # Servers that accept our password are ours, even without a record (redkeep release deletes it).
        released = not facts.identity and all(n.name in observed.views for n in desired.on(host))
        renamed = desired.hosts[host].layout.damaged_identity in facts.existing_paths
        if unknown := _unknown_path(
            desired, observed, host, facts, known=host in records or released or renamed
        ):
            units = {n.paths.unit for n in desired.on(host)}
            if not facts.identity and any(
                unit in facts.enabled_units or facts.services.get(unit) == "active" for unit in units
            ):
                raise RefusedError(
                    tr(
                        "the servers of {deployment} on this host were released ({release}), and their passwords "
                        "are not on this computer",
                        deployment=wanted.name,
                        release=Run("release").conditional,
                    ),
                    where=f"{host}: {unknown}",
                    next=tr(
                        "copy the deployment file and the folder .redkeep from the computer that ran {release}, "
                        "then {apply}. Do not move the data: these servers use it",
                        release=Run("release").conditional,
                        apply=Run("apply"),
                    ),
                )
            raise RefusedError(
                tr("this host has server data that this deployment did not create"),
                where=f"{host}: {unknown}",
                next=tr(
                    "choose another name in the deployment file, or move the data away; nothing was changed"
                ),
            )
    _check_one_shard(desired, observed)
    if desired.spec.tls == "both" and desired.tls_goal != "both":
        raise RefusedError(
            tr("`tls: both` is only for a deployment that runs without TLS"),
            where="tls",
            next=tr("set tls: true in the deployment file"),
        )
    if not any(observed.facts[host].started_folders for host in records):
        return  # nothing runs yet, so any change is allowed
    for host, identity in records.items():
        # Until a server has restarted in Cluster mode, the previous file takes that change back.
        may_go_back = plain_servers(desired, observed) and not cluster_members(desired, observed)
        if identity.mode == "cluster" != wanted.mode and not may_go_back:
            raise _unsupported(
                tr("the mode changed from {old} to {new}", old=identity.mode, new=wanted.mode),
                host,
                tr("put {key}: {before} back", key="mode", before=identity.mode),
            )
    _check_tls(desired, *max(records.items(), key=lambda item: item[1].serial), wanted)
    check_engine(desired, observed)
    check_conversion(desired, observed)
    _check_new_ports(desired, observed)
    _check_ports(desired, next(iter(records.values())))
    check_upgrade(desired, observed)


def _unknown_path(desired: Desired, observed: Observed, host: str, facts: HostFacts, *, known: bool) -> str:
    """Returns a path in a node's folder that this deployment did not create, or an empty string.

    If a node's folder has data but no configuration file, that data is not ours. A configuration file is ours only if
    the host is ``known`` to belong to this deployment.
    """
    # A running node whose configuration file was deleted still writes its own log and snapshots.
    nodes = [n for n in desired.on(host) if not (known and n.name in observed.views)]
    paths = [p for p in facts.unknown_files if p.startswith(tuple(f"{n.paths.data}/" for n in nodes))]
    if not known:
        paths += [n.paths.own_config for n in nodes if n.paths.own_config in facts.existing_paths]
    return min(paths, default="")


def _check_one_shard(desired: Desired, observed: Observed) -> None:
    """A Cluster of one shard has no failover. It is only a stop on the way from one primary to several."""
    if desired.spec.mode != "cluster" or desired.spec.shards > 1:
        return
    stored = stored_membership(observed.hosts)
    if stored is None or any(n.shard for n in cluster_members(desired, observed)):
        raise SpecError(
            tr("a cluster needs 3 shards for a majority vote, not {shards}", shards=1),
            where="shards",
            next=tr("write at least 3, or set `mode: sentinel` for one primary"),
        )


def _check_ports(desired: Desired, stored: Identity) -> None:
    """Existing nodes keep their port, so refuse a change of the key ``port`` instead of ignoring it."""
    had_sentinels = any(shard is None for shard, _ in stored.nodes.values())
    for key, before, nodes in zip(
        ("port", "sentinel_port"),
        stored.ports,
        (desired.servers, desired.sentinels if had_sentinels else ()),
        strict=True,
    ):
        wanted = getattr(desired.spec, key)
        if nodes and before != wanted:
            raise _unsupported(
                tr("{key} changed from {before} to {wanted}", key=key, before=before, wanted=wanted),
                nodes[0].host,
                tr("put {key}: {before} back", key=key, before=before),
            )


def _check_tls(desired: Desired, host: str, old: Identity, new: Identity) -> None:
    if new.tls_stage in TWO_PORTS and (old.mode != desired.spec.mode or unconverted(desired)):
        raise RefusedError(
            tr("`mode` cannot change while the deployment gets TLS"),
            where=host,
            next=tr("finish one of the two changes first; nothing was changed"),
        )
    if old.tls and not new.tls:
        raise _unsupported(tr("TLS would be turned off"), host, tr("set tls: true in the deployment file"))
    if new.tls and not old.tls:
        raise RefusedError(
            tr("TLS would be turned on at once, which would lock out all applications"),
            where=host,
            next=tr(
                "with the present `hosts` and `clients`, apply `tls: both`, move the applications, then apply "
                "`tls: true`. To stay without encryption, set tls: false"
            ),
        )


def _check_new_ports(desired: Desired, observed: Observed) -> None:
    """Refuses if a running node cannot get its bus port or its TLS port."""
    needed = [(node, node.bus_port) for node in unconverted(desired)]
    twins = {(twin.host, twin.port) for twin in desired.twins}
    for node in desired.nodes if desired.tls_stage == "added" and desired.tls_goal else ():
        port, saved = node.number + TLS_OFFSET, saved_settings(observed.facts.get(node.host), node.paths)
        running = observed.views[node.name].config if node.name in observed.views else saved.values
        if running.get("tls-port") != str(port) and (node.host, port) not in twins:
            needed.append((node, port))
    for node, port in needed:
        facts, addresses = observed.facts.get(node.host), ("", "*", "0.0.0.0", "::", *node.network.bind)
        if port > _LAST_PORT or (
            facts and any(s.port == port and s.address in addresses for s in facts.listeners)
        ):
            raise _unsupported(
                tr("{node} needs port {port}, which is not free", node=node.name, port=port),
                node.host,
                tr("free that port"),
            )


def _unsupported(what: str, host: str, hint: str) -> RefusedError:
    old = str(SUBJECT.get().file)
    with about(Path("NEW.yaml")):
        way = tr(
            ". Or write the change into a copy NEW.yaml, with another `name` and `port`. Then {apply}, and {migrate}",
            apply=Run("apply").conditional,
            migrate=Run("migrate", old),
        )
    return RefusedError(
        tr("{what}, but apply cannot change this on a running deployment", what=what),
        where=host,
        next=tr("{hint}; nothing was changed", hint=hint) + way,
    )
