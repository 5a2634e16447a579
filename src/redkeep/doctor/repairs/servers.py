"""Repairs of single servers: replication logins, unsaved ``replicaof``, open slots and stale node entries."""

from __future__ import annotations

from redkeep.doctor.repairs.base import (
    IN_NODES_CONF,
    IN_SENTINELS_FILE,
    LinkUp,
    Repair,
    RepairInput,
    Repairs,
    Secret,
    ServerCommand,
    Word,
    config_set,
)
from redkeep.doctor.rules.clusterviews import Cluster, clusters
from redkeep.doctor.rules.dataloss import forget_risk
from redkeep.doctor.rules.logins import ReplicaLogin, login_of, refusal, refused_sentinels
from redkeep.model.checkup import Node
from redkeep.model.topology import ClusterView
from redkeep.planning.analysis.drift import differences


def primary_cannot_rejoin(case: RepairInput) -> Repairs:
    for primary, _ in case.checkup.primaries:
        login = login_of(primary)
        successors = [successor for successor, _ in case.checkup.replicas_of(primary)]
        if (
            login is None
            or not any(refusal(successor, login) for successor in successors)
            or not case.trusts(primary)
        ):
            continue
        known = [(successor.name, other) for successor in successors if (other := login_of(successor))]
        if match := _accepted_login(case, known, successors):
            secret, accepted = match
            commands, keeps = config_set(primary, *_login_settings(login, accepted, secret))
            why = "let it log in to the next primary, with the login that its replicas use"
            yield Repair("primary-cannot-rejoin", primary.name, why, commands, keeps)


def _accepted_login(
    case: RepairInput, known: list[tuple[str, ReplicaLogin]], nodes: list[Node]
) -> tuple[Secret, ReplicaLogin] | None:
    """Returns a login that all ``nodes`` accept. Prefers the servers' own logins to the user's."""
    candidates = [(Secret("setting", name), login) for name, login in known]
    if case.given is not None:
        candidates.append((Secret("given"), case.given))
    return next(
        (
            (secret, login)
            for secret, login in candidates
            if login.password and not any(refusal(node, login) for node in nodes)
        ),
        None,
    )


def _login_settings(
    current: ReplicaLogin, wanted: ReplicaLogin, secret: Secret
) -> tuple[tuple[str, Word], ...]:
    user: tuple[tuple[str, Word], ...] = () if current.user == wanted.user else (("masteruser", wanted.user),)
    return (*user, ("masterauth", secret))


def replication_auth(case: RepairInput) -> Repairs:
    for node, view in case.checkup.replicas:
        primary, login = case.checkup.primary_of(node), login_of(node)
        if primary is None or login is None or not refusal(primary, login) or not case.trusts(node):
            continue
        others = [
            (n.name, peer_login) for n, _ in case.checkup.replicas_of(primary) if (peer_login := login_of(n))
        ]
        if match := _accepted_login(case, others, [primary]):
            secret, accepted = match
            commands, keeps = config_set(node, *_login_settings(login, accepted, secret))
            settled = None if view.cluster else LinkUp(node.name, primary.name)
            why = f"let it log in to its primary {primary.name}"
            yield Repair("replication-auth", node.name, why, commands, keeps, settled=settled)
    for sentinel, entry, other, _ in refused_sentinels(case.checkup) if case.given else ():
        visit = case.checkup.visit(other)
        # SENTINEL SET auth-pass is for the user default
        if case.given and not case.given.user and visit and visit.login == "ok" and case.trusts(sentinel):
            command: ServerCommand = ("SENTINEL", "SET", entry.name, "auth-pass", Secret("given"))
            why = f"let it log in to the servers of {entry.name}"
            yield Repair("replication-auth", sentinel.name, why, (command,), IN_SENTINELS_FILE)


def replication_not_persisted(case: RepairInput) -> Repairs:
    """Runs CONFIG REWRITE if the primary is trusted. It saves all settings, so only ``replicaof`` may differ."""
    for node, view in case.checkup.replicas:
        process, primary = node.process, case.checkup.primary_of(node)
        if view.cluster or not view.link_up or primary is None or not process or process.settings is None:
            continue
        written = process.settings.keys() & {"replicaof", "slaveof"}
        if process.config_file and not written and case.trusts(primary) and not any(differences(node)):
            why = f"keep it a replica of {view.primary} after a restart"
            keeps = f"CONFIG REWRITE writes it into {process.config_file}"
            yield Repair("replication-not-persisted", node.name, why, (("CONFIG", "REWRITE"),), keeps)


def slots_open(case: RepairInput) -> Repairs:
    """Cancels a slot move if the target has no key of the slot yet: first on the source, then on the target."""
    for cluster in clusters(case.checkup):
        for target, view in cluster.members:
            for slot, source_id in view.me.importing.items():
                if target.details.open_slot_keys.get(slot) == 0:
                    yield from _cancel_move(cluster, slot, source_id, target, view)


def _cancel_move(cluster: Cluster, slot: int, source_id: str, target: Node, view: ClusterView) -> Repairs:
    sources = cluster.ids.get(source_id, [])
    if len(sources) != 1 or len(cluster.ids[view.my_id]) != 1:
        return
    source = sources[0]
    source_view = source.live_view.cluster if source.live_view else None
    if source_view is None or not _owns(source_view, source_id, slot) or not _owns(view, source_id, slot):
        return
    goes_to = source_view.me.migrating.get(slot)
    keys = source.details.open_slot_keys.get(slot)
    if goes_to is not None and (goes_to != view.my_id or keys is None):
        return
    stable: tuple[ServerCommand, ...] = (("CLUSTER", "SETSLOT", str(slot), "STABLE"),)
    count: ServerCommand = ("CLUSTER", "COUNTKEYSINSLOT", str(slot))
    why = f"slot {slot} stays with {source.name}: {target.name} has no keys in this slot"
    if goes_to is not None:
        guards = ((count, str(keys)),)
        yield Repair("slots-open", source.name, why, stable, IN_NODES_CONF, stage="slots", guards=guards)
    yield Repair("slots-open", target.name, why, stable, IN_NODES_CONF, guards=((count, "0"),))


def _owns(view: ClusterView, node_id: str, slot: int) -> bool:
    line = view.by_id(node_id)
    return line is not None and any(slot in part for part in line.slots)


def node_stale(case: RepairInput) -> Repairs:
    """Makes all nodes forget entries without slots that have no address, or that failed and only some nodes list."""
    for cluster in clusters(case.checkup):
        # a node that we cannot reach would spread the entry again by gossip
        if not all(
            node_id in cluster.ids or all(line.flags & {"handshake", "noaddr", "fail"} for _, line in lines)
            for node_id, lines in cluster.lines.items()
        ):
            continue
        for node_id, lines in cluster.lines.items():
            gone = all("noaddr" in line.flags for _, line in lines)
            partly_listed = len(lines) < len(cluster.members) and all(
                line.flags & {"noaddr", "fail"} for _, line in lines
            )
            in_handshake = any("handshake" in line.flags for _, line in lines)
            if in_handshake or not (gone or partly_listed) or forget_risk(cluster, node_id):
                continue
            for node, _ in lines:
                command: ServerCommand = ("CLUSTER", "FORGET", node_id)
                why = f"make all nodes forget {node_id[:12]}, which is gone"
                yield Repair("node-stale", node.name, why, (command,), IN_NODES_CONF, stage="remove")
