"""The one door for changes. Every command that changes a deployment calls ``begin_change``.

``GUARDS`` says what each command needs. ``Session.locked`` refuses a command that did not come through here, and
checks the hosts' records again once it holds the lock.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Iterator, Mapping
from pathlib import Path
from typing import Any, Literal

from redkeep.errors import RefusedError
from redkeep.messages import tr
from redkeep.model.advice import Run, about
from redkeep.model.migrate.otherdeployment import Partner
from redkeep.model.values import Value
from redkeep.planning.backup import restore
from redkeep.planning.derive import State
from redkeep.planning.growth.allowed import check_identity
from redkeep.planning.growth.tls import is_changing_tls
from redkeep.planning.growth.tocluster import is_converting
from redkeep.planning.identity import check_owner
from redkeep.planning.migrate.facts import Facts, OldView
from redkeep.planning.migrate.states import is_reshaped, serves_applications, state_of
from redkeep.planning.migrate.texts import advice
from redkeep.planning.provision import is_displaced
from redkeep.run.migrate.observing import facts_in, migration_facts
from redkeep.run.migrate.storing import stored_migration
from redkeep.run.observing import current_state
from redkeep.run.preconditions import (
    check_hosts,
    check_names,
    refuse_conflict,
    require_all_hosts,
    require_majority,
)
from redkeep.run.session import Session
from redkeep.state.lock import require_unlocked

#: Work that is half done, and that other commands may have to wait for. A migration is first "migration", and once this
#: deployment is the primary, "migration end". It is also "migration layout" while the servers differ from the file.
Work = Literal["migration", "migration layout", "migration end", "restore", "reshard"]


class Guards(Value):
    #: the hosts that must answer
    hosts: Literal["all", "majority", "any"]
    #: the half-done work during which the command is refused
    waits_for: tuple[Work, ...] = ()
    #: "owner": the hosts belong to this deployment. "file": also, the file asks for no change that is impossible.
    identity: Literal["file", "owner", "unchecked"] = "owner"


_ROLES: tuple[Work, ...] = ("migration", "migration layout")
_KEYS: tuple[Work, ...] = (*_ROLES, "restore")

NO_RESTART = tr("a restart would leave too few servers for a failover")
NO_ROTATION = tr("a missing host would return with old passwords, and could not join the others")

GUARDS = {
    # These do not wait for a restore, which might need them before it can continue. apply checks the file
    # itself, and whether its edit needs all hosts (``leftout.py``).
    "apply": Guards("majority", _ROLES, "unchecked"),
    # The file is unchanged, but the servers need steps. A migration by copy cannot end on a broken server.
    "apply (repair)": Guards("all", ("migration layout",), "unchecked"),
    "restart": Guards("all", _ROLES, "file"),
    "update": Guards("all", (*_KEYS, "reshard"), "file"),
    "rotate": Guards("all", _ROLES, "file"),
    "reshard": Guards("all", _ROLES, "file"),
    "switchover": Guards("majority", _ROLES),
    # These end an outage, so they work without the failed hosts.
    "promote": Guards("any", ("migration",)),
    "salvage": Guards("any"),
    "check --fix": Guards("any"),
    # A backup of half of the keys would be the newest verified one. Keys written now would be replaced later.
    "backup now": Guards("majority", ("migration", "restore")),
    "backup claim": Guards("majority", ("restore",)),
    "restore": Guards("majority", _ROLES),
    "restore --out": Guards("any"),
    "rescue redis --into": Guards("all", _KEYS),
    "kept restore": Guards("any", ("migration", "restore")),
    "kept dismiss": Guards("any"),
    "drill": Guards("all", _KEYS),
    "migrate": Guards("all", ("restore", "reshard")),
    # ``planning/migrate/next.py`` says which hosts each request needs.
    "migrate (begun)": Guards("any"),
    "release": Guards("all", (*_KEYS, "migration end", "reshard"), "file"),
    # An interrupted release has deleted records already.
    "release (begun)": Guards("any", identity="unchecked"),
    # destroy has its own test of the owner, because it also works on hosts with half-made or damaged records.
    "destroy": Guards("any", identity="unchecked"),
}
#: A manual backup gives way to these, and to a repair while a server is down.
_RESTORES, _REPAIRS = ("restore", "restore --out"), ("apply", "apply (repair)", "promote", "salvage")
#: Why a command needs all hosts.
_WHY_ALL = {
    "restart": NO_RESTART,
    "update": NO_RESTART,
    "rotate": NO_ROTATION,
    "reshard": tr("one more failure in the middle of a move could stop the Cluster, or lose keys"),
    "drill": tr("one more fault could cause a real outage"),
    "release": tr("a missing host would keep Redkeep's scripts and timers, and start with them"),
    **dict.fromkeys(
        ("migrate", "rescue redis --into"),
        tr("a missing server could return without the new keys, and become the primary"),
    ),
}


class HalfDone(Value):
    work: Work
    #: what is half done, and the commands that end it
    what: str
    next: str


async def begin_change(
    deployment: Session,
    command: str,
    state: State | None = None,
    *,
    first: Callable[[State], Awaitable[None]] | None = None,
) -> State:
    """Observes the deployment, unless ``state`` is given. Raises an error if ``command`` may not change it now.

    ``first`` is a repair that must not wait for unreachable hosts. It runs before the guards that need those hosts.
    """
    guards, unfinished, spec = GUARDS[command], deployment.unfinished, deployment.spec
    state = state or await current_state(deployment)
    is_down = any(node.name not in state.observed.views for node in state.desired.servers)
    require_unlocked(state.observed, is_urgent=command in _RESTORES or (is_down and command in _REPAIRS))
    file_was_applied = not deployment.edit.waits
    observed_migration = await migration_facts(deployment, state) if guards.waits_for else None

    def check_records() -> None:
        stored, migration = stored_migration(deployment), observed_migration
        if not migration or migration.migration != stored:  # another command might have run in the meantime
            migration = facts_in(state, stored, OldView()) if stored else None
        if blocking := blocked_by(command, unfinished.requests, migration):
            raise RefusedError(blocking.what, where=str(deployment.file), next=blocking.next)
        partner = Partner.read(unfinished.requests)
        if (
            partner
            and partner.takes_keys
            and ("migration layout" in guards.waits_for or command == "check --fix")
        ):
            what, advice_text = partner_texts(deployment.file, partner)
            raise RefusedError(what, where=str(deployment.file), next=advice_text)
        if file_was_applied and deployment.edit.waits and guards.identity != "unchecked":
            raise RefusedError(
                tr("another command applied a different deployment file in the meantime"),
                where=str(deployment.file),
                next=tr("get the current file, then run the same command again"),
            )

    def check_under_lock() -> None:
        check_records()
        if guards.hosts != "any":
            refuse_conflict(deployment)

    check_records()
    deployment.allow_changes(check_under_lock)
    if first:
        await first(state)
    if guards.hosts != "any":
        require_majority(deployment, state)
    if guards.hosts == "all":
        require_all_hosts(deployment, state, _WHY_ALL.get(command, ""))
    if guards.identity == "file":
        check_hosts(state)
        check_identity(state.desired, state.observed, state.identity)
    elif guards.identity == "owner":
        check_owner(state.desired, state.observed, state.identity)
        check_names(state)
    needs_one_form = guards.identity != "unchecked" and (
        guards.hosts == "all" or "migration layout" in guards.waits_for
    )
    if needs_one_form and (
        is_converting(state.desired, state.observed) or is_changing_tls(state.desired, state.observed)
    ):
        raise RefusedError(
            tr("the servers do not have the `mode` or `tls` of the deployment file yet"),
            where=str(deployment.file),
            next=tr("{apply}, then run the command again", apply=Run("apply")),
        )
    if state.tls.stage == "both" and command in ("release", "migrate"):
        raise RefusedError(
            tr("this has to wait while the deployment has `tls: both`"),
            where=str(deployment.file),
            next=tr("write `tls: true` or `tls: false`, then run {apply}", apply=Run("apply")),
        )
    if spec.mode == "cluster" and command in ("reshard", "switchover", "drill"):
        _require_data_folders(state)
    return state


def _require_data_folders(state: State) -> None:
    for node, _ in state.desired.answering_servers(state.observed):
        if is_displaced(node, state.observed):
            raise RefusedError(
                tr(
                    "this server's data folder was deleted or moved. "
                    "A change of the Cluster would stop it, and lose its keys"
                ),
                where=node.name,
                next=tr("{apply}, then run the command again", apply=Run("apply")),
            )


def partner_texts(file: Path, partner: Partner) -> tuple[str, str]:
    """Says what the other deployment of a migration means for this one, and how that ends."""
    if not partner.takes_keys:
        what = tr("the firewalls let the hosts of {name} in, for a migration", name=partner.name)
        return what, tr(
            "--finish and --cancel close them. On another computer, also give the old deployment file"
        )
    with about(Path("NEW.yaml")):
        cancel = Run("migrate", str(file), "--cancel").conditional
    return (
        tr("the keys of this deployment move, or have moved, to {name}", name=partner.name),
        tr(
            "once that migration has finished: {destroy}. To go on here instead: {cancel}",
            destroy=Run("destroy").conditional,
            cancel=cancel,
        ),
    )


def blocked_by(command: str, requests: Mapping[str, Any], migration: Facts | None) -> HalfDone | None:
    """Returns the work that must end before ``command`` can run. ``requests`` is ``Unfinished.requests``."""
    waits_for = GUARDS[command].waits_for
    all_work = list(_half_done(requests, migration)) if waits_for else []
    if not any(half.work in waits_for for half in all_work):
        return None
    return all_work[0]  # the commands that end the later ones might wait for this one


def _half_done(requests: Mapping[str, Any], migration: Facts | None) -> Iterator[HalfDone]:
    """Yields the work in the order in which it can be ended."""
    if migration:
        source, ways = migration.migration.source, advice(migration)
        what = tr(
            "the migration from {source} is not finished, and other changes have to wait", source=source
        )
        if not serves_applications(migration) and state_of(migration) != "abandoned":
            what = tr("a migration from {source} is under way, and other changes have to wait", source=source)
            yield HalfDone("migration", what, ways)
        yield HalfDone("migration layout" if is_reshaped(migration) else "migration end", what, ways)
    if step := restore.next_step(requests, restore.Facts()):
        yield HalfDone("restore", step.what, step.advice.text)
    if requests.get("reshard"):
        yield HalfDone(
            "reshard", tr("a reshard is unfinished"), tr("to finish it: {reshard}", reshard=Run("reshard"))
        )
