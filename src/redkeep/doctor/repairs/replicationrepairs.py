"""Replication repairs: the logins (user and password) of replicas and Sentinels, and a ``replicaof`` that is not saved."""

from __future__ import annotations

from redkeep.doctor.repairs.conditions import LinkUp
from redkeep.doctor.repairs.repair import (
    SAVED_BY_SENTINEL,
    Repair,
    RepairInput,
    Repairs,
    Secret,
    ServerCommand,
    config_set,
)
from redkeep.doctor.rulehelpers.commands import why_no_rewrite
from redkeep.doctor.rulehelpers.logins import RefusedSentinel, replication_login, why_login_refused
from redkeep.doctor.rulehelpers.settingdifferences import setting_differences
from redkeep.messages import tr
from redkeep.model.doctor.checkup import Node


def repair_primary_login(primary: Node, inputs: RepairInput) -> Repairs:
    """After a failover, a primary becomes a replica and must log in. Gives it a login that its current replicas accept."""
    replicas = [node for node, _ in inputs.checkup.replicas_of(primary)]
    if change := _change_login(inputs, primary, replicas, accepted_by=replicas):
        why = tr("let it log in to the next primary, with the login that its replicas use")
        yield Repair("primary-cannot-rejoin", primary.name, why, *change)


def repair_replica_login(replica: Node, primary: Node, inputs: RepairInput) -> Repairs:
    replicas = [node for node, _ in inputs.checkup.replicas_of(primary)]
    if change := _change_login(inputs, replica, replicas, accepted_by=[primary]):
        confirmation = None if replica.cluster else LinkUp(replica.name, primary.name)
        why = tr("let it log in to its primary {primary}", primary=primary.name)
        yield Repair("replication-auth", replica.name, why, *change, confirmation=confirmation)


def _change_login(
    inputs: RepairInput, node: Node, replicas: list[Node], accepted_by: list[Node]
) -> tuple[tuple[ServerCommand, ...], str] | None:
    """Finds a login that works on all servers in ``accepted_by``. Returns its ``config_set`` for ``node``, or ``None``.

    It tries the logins of the ``replicas`` first, then the login that the user gave.
    """
    current = replication_login(node)
    # Change nothing if no server refuses the current login: either that login works, or the ACL users are
    # unreadable, and no other login can be verified.
    if (
        current is None
        or not any(why_login_refused(s, current) for s in accepted_by)
        or not inputs.trusts(node)
    ):
        return None
    candidates = [(Secret("setting", replica.name), replication_login(replica)) for replica in replicas]
    for secret, login in [*candidates, (Secret("given"), inputs.given)]:
        if login and login.password and not any(why_login_refused(server, login) for server in accepted_by):
            user = [] if login.user == current.user else [("masteruser", login.user)]
            return config_set(node, *user, ("masterauth", secret))
    return None


def repair_sentinel_login(refused: RefusedSentinel, inputs: RepairInput) -> Repairs:
    if inputs.given_password_accepted_by(refused.server) and inputs.trusts(refused.sentinel):
        command: ServerCommand = ("SENTINEL", "SET", refused.name, "auth-pass", Secret("given"))
        why = tr("let it log in to the servers of {refused}", refused=refused.name)
        yield Repair("replication-auth", refused.sentinel.name, why, (command,), SAVED_BY_SENTINEL)


def save_replicaof(node: Node, inputs: RepairInput) -> Repairs:
    """Saves a replica's role with CONFIG REWRITE, if its primary is trusted (``RepairInput.trusts``).

    CONFIG REWRITE saves all settings, so it runs only if no other setting differs from the configuration file.
    """
    view, primary = node.live_view, inputs.checkup.primary_of(node)
    if (
        view
        and view.link_up
        and node.process
        and primary
        and inputs.trusts(primary)
        and not any(setting_differences(node))
        and not why_no_rewrite(node)
    ):
        why = tr("keep it a replica of {primary} after a restart", primary=view.primary)
        how_saved = tr("CONFIG REWRITE writes the change into {file}", file=node.process.config_file)
        yield Repair("replication-not-persisted", node.name, why, (("CONFIG", "REWRITE"),), how_saved)
