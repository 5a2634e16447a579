"""Repairs of replication: the logins of replicas and Sentinels, and a ``replicaof`` that is not saved."""

from __future__ import annotations

from redkeep.doctor.repairs.base import (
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
from redkeep.doctor.rulehelpers.logins import ReplicaLogin, login_of, refusal, refused_sentinels
from redkeep.model.checkup import Node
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
