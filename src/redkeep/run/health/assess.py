"""The one judgement of health. ``status``, ``check``, ``watch`` and the end of ``apply`` all use ``assess``.

The conditions are in ``planning/health/``. Nothing here changes a host or a key.
"""

from __future__ import annotations

import asyncio
import time
from collections import defaultdict
from collections.abc import Collection, Iterator, Mapping
from dataclasses import replace

from redkeep.errors import RedkeepError
from redkeep.messages import joined, tr
from redkeep.model.advice import Run
from redkeep.model.backup.running import RunningBackup
from redkeep.model.doctor.checkup import BackupTimes, MigrationStatus
from redkeep.model.health import (
    Advice,
    Condition,
    Health,
    Topic,
)
from redkeep.model.migrate.otherdeployment import Partner
from redkeep.model.network.transfer import RateMeter, Transfer
from redkeep.model.state.missedchanges import hosts_behind
from redkeep.model.topology import Observed
from redkeep.model.troubles import Kind
from redkeep.model.values import Value
from redkeep.planning.backup import restore
from redkeep.planning.derive import State
from redkeep.planning.desired import Desired
from redkeep.planning.health.backups import backup_conditions, last_backup_condition
from redkeep.planning.health.behind import behind_conditions
from redkeep.planning.health.clearclients import clear_client_conditions
from redkeep.planning.health.clocks import clock_conditions
from redkeep.planning.health.cuts import with_cut
from redkeep.planning.health.data import at_rest_conditions, data_conditions, foreign_replica_conditions
from redkeep.planning.health.drift import counted, drift_fact
from redkeep.planning.health.hosts import backup_setup_condition, host_conditions, open_port_conditions
from redkeep.planning.health.keptlimit import outgrown_share
from redkeep.planning.health.limits import limit_conditions
from redkeep.planning.health.machines import machine_conditions
from redkeep.planning.health.modules import module_conditions
from redkeep.planning.health.nodes import (
    answering_conditions,
    link_conditions,
    node_conditions,
    promotion_conditions,
)
from redkeep.planning.health.replaced import replacement
from redkeep.planning.health.replicas import full_syncs, loop_conditions
from redkeep.planning.health.sentinels import (
    lacking_command_conditions,
    renamed_command_conditions,
    sentinel_conditions,
)
from redkeep.planning.health.series import series_conditions
from redkeep.planning.health.writes import write_conditions
from redkeep.planning.hostfiles.acl import is_closed
from redkeep.planning.identity import identities
from redkeep.planning.migrate.record import MIGRATE
from redkeep.planning.migrate.texts import status_of
from redkeep.planning.planner import steps_left
from redkeep.planning.restarts.nextstart import next_start_conditions
from redkeep.planning.takeover.ownprogram import own_program_conditions
from redkeep.run.fleet import Fleet
from redkeep.run.health.applied import as_applied, is_comparable
from redkeep.run.health.backuptimes import backup_times
from redkeep.run.health.certificates import certificate_conditions
from redkeep.run.health.endpoint import proxy_conditions
from redkeep.run.health.loadfailures import recovery_conditions
from redkeep.run.health.networkcut import sides_of
from redkeep.run.health.nodeprobes import Probes, probe_nodes
from redkeep.run.health.postponed import Postponing, ask_door
from redkeep.run.health.replicalag import lag_conditions
from redkeep.run.health.verdict import verdict
from redkeep.run.jobs.lastrestore import given_up_conditions
from redkeep.run.migrate.job import with_first_step
from redkeep.run.migrate.observing import migration_facts
from redkeep.run.olderfile import older_file_risk
from redkeep.run.removedhosts import RemovedHosts
from redkeep.run.session import Session
from redkeep.run.waiting import wait_for
from redkeep.state.lock import lock_holder

#: After a change of the primary, Sentinels log in again within a second, and send their news every two seconds.
_SETTLE_S = 2.5
#: Steps that are needed only after a change by hand or a fault, and never because Redkeep itself was upgraded.
_NEVER_AFTER_UPGRADE = ("start", "replicate", "monitor", "restore-sentinel", "set-sentinel-password")


class Assessment(Value):
    health: Health
    #: ``None`` if the hosts take no scheduled backups
    backup: BackupTimes | None
    migration: MigrationStatus | None
    #: for further advice; that of ``health`` has passed it
    postponing: Postponing
    #: the replicas that are too far behind
    lagging: frozenset[str] = frozenset()
    running_backups: tuple[RunningBackup, ...] = ()


async def assess(
    deployment: Session,
    state: State,
    removed: RemovedHosts | None = None,
    *,
    applied: tuple[Session, State] | None = None,
) -> Assessment:
    """Judges the deployment against the file that was applied last, whatever edit waits.

    ``applied`` is the result of ``as_applied``, if the caller has it already.
    """
    repairs = only_repairs(deployment, state)
    is_changing = bool(lock_holder(state.observed)[1])
    of_machines = [] if is_changing else [*machine_conditions(state, deployment.fleet.unconfirmed)]
    edited = deployment, state
    deployment, state = applied or await as_applied(deployment, state)
    fleet, spec = deployment.fleet, deployment.spec
    state = replace(state, observed=replace(state.observed, left_out=frozenset()))
    facts = await migration_facts(deployment, state)
    migration = status_of(facts, running=is_changing) if facts else None
    migration = await with_first_step(deployment, state, migration) if migration else None
    conditions, lagging, backup, of_proxies = await asyncio.gather(
        _serving(fleet, state, migration, at_rest=not (is_changing or migration)),
        lag_conditions(fleet, state.desired, state.observed),
        backup_times(deployment, state),
        proxy_conditions(deployment, state),
    )
    if not any(c.kind == "replica-lags" for c in conditions):  # a silent replica is behind too
        conditions += lagging.values()
    conditions += [
        *of_machines,
        *of_proxies,
        *filter(None, [replacement(state.desired, state.observed)]),
        *host_conditions(state.desired, state.observed),
        *next_start_conditions(state.desired, state.observed),
        *own_program_conditions(state),
        *series_conditions(state, edited[1]),
        *module_conditions(state.desired, state.observed, is_changing=is_changing),
        *limit_conditions(state.observed, conditions),
        *(() if is_changing else loop_conditions(state.observed)),
        *certificate_conditions(state.desired, state.observed),
    ]
    if is_comparable(deployment):
        conditions += open_port_conditions(state.desired, state.observed)
    if not (migration and migration.reshaped):
        conditions += await recovery_conditions(fleet, state.desired, state.observed)
    running_backups = backup.running if backup else ()
    if backup and spec.backup and not (spec.backup.every or backup.problem):
        backup = None
    if backup and spec.backup and spec.backup.every and _backups_expected(deployment, backup):
        conditions.append(backup_setup_condition(state.desired, state.observed))
        conditions += backup_conditions(backup, spec.backup.every, time.time(), spec.name)
        conditions += clock_conditions(state.observed)
    elif backup and spec.backup and not spec.backup.every:
        conditions.append(last_backup_condition(backup))
    returned = await removed.with_old_servers(state) if removed else {}
    if not (returned or is_changing or migration or Partner.read(deployment.unfinished.requests)):
        conditions += foreign_replica_conditions(state.desired, state.observed)
    for host in returned:
        fact = tr("{host} is no longer in the deployment file, but its old servers still run", host=host)
        name, advice = tr("removed hosts run no servers"), Advice(tr("To stop them"), Run("apply"))
        conditions.append(Condition("deployment", name, "no", "removed-host-runs", fact, (advice,)))
    conditions += _change_conditions(deployment, state, migration)
    conditions += await given_up_conditions(deployment, state)
    if (
        all(c.answer == "yes" for c in of_machines)
        and len(parts := await sides_of(fleet, state, conditions)) > 1
    ):
        conditions = with_cut(state.desired, state.observed, conditions, parts)
    lost = {node.partition(":")[0] for c in of_machines if c.kind == "host-removed" for node in c.stops}
    door = replace(ask_door(*edited, facts, repairs=repairs), lost=tuple(sorted(lost)))
    health = verdict(
        conditions,
        door,
        migrating=migration is not None,
        is_locked=is_changing,
        may_apply=not older_file_risk(*edited),
        hosts_edited=not door.absent and _hosts_edited(*edited),
    )
    return Assessment(health, backup, migration, door, frozenset(lagging), running_backups)


def _hosts_edited(deployment: Session, state: State) -> bool:
    # If all hosts are new, none has a record that would show the edit.
    has_record = any(host.name in identities(state.observed.hosts) for host in deployment.spec.hosts)
    return not has_record or (deployment.edit.touches("hosts.") and not deployment.edit.unknown)


def only_repairs(deployment: Session, state: State) -> bool:
    """Whether ``apply`` would enter by the row "apply (repair)" of the door."""
    unfinished = deployment.unfinished
    return MIGRATE in unfinished.requests and not deployment.edit.waits and bool(pending_steps(state))


async def readiness(fleet: Fleet, desired: Desired, observed: Observed) -> list[Condition]:
    """Returns the conditions that come true by themselves after a change, and that a command therefore waits for."""
    if observed.left_out:
        return list(link_conditions(desired, observed))
    return _ready(desired, observed, await probe_nodes(fleet, desired, observed, write=False))


def _ready(
    desired: Desired, observed: Observed, probes: Probes, syncs: Mapping[str, Transfer] | None = None
) -> list[Condition]:
    return [
        *node_conditions(desired, observed, syncs),
        *sentinel_conditions(desired, observed, probes.logins),
    ]


async def _serving(
    fleet: Fleet, state: State, migration: MigrationStatus | None, *, at_rest: bool
) -> list[Condition]:
    """Judges writes, nodes and failover. Looks again for a moment if the nodes might only be catching up."""
    desired, observed = state.desired, state.observed
    if migration and migration.reshaped and len(observed.views) == len(observed.nodes):
        # The migration has changed the servers' roles on purpose.
        conditions = [_migration_condition("writes", migration)]
        conditions += answering_conditions(desired, observed)
        return conditions
    conditions, meters = [], defaultdict[str, RateMeter](RateMeter)

    async def is_settled() -> bool:
        nonlocal conditions, observed
        if conditions:
            observed = replace(observed, nodes={**observed.nodes, **await fleet.views(desired.nodes)})
        syncs = full_syncs(desired, observed)
        if conditions:  # the time of the first observation is not known
            syncs = {name: meters[name].read(each, time.monotonic()) for name, each in syncs.items()}
        probes = await probe_nodes(fleet, desired, observed, write=True)
        ready = _ready(desired, observed, probes, syncs)
        conditions = [
            *write_conditions(desired, observed, probes.writes),
            *ready,
            *promotion_conditions(desired, observed),
            *renamed_command_conditions(desired, observed),
            *lacking_command_conditions(desired, probes.lacking),
            *data_conditions(desired, observed),
        ]
        passing = [*at_rest_conditions(desired, observed), *clear_client_conditions(desired, observed)]
        conditions += passing if at_rest else ()
        all_answer = all(n.name in observed.views for n in desired.nodes)
        settled = all(c.answer == "yes" for c in ready) or not all_answer
        return settled and not any(c.kind == "replica-differs" for c in conditions)

    await wait_for(
        tr("all nodes to be healthy"), is_settled, stalled_after=_SETTLE_S, poll=0.25, must_answer=True
    )
    return conditions


def _migration_condition(topic: Topic, migration: MigrationStatus) -> Condition:
    fact, name = "" if migration.healthy else migration.text, tr("the migration is in order")
    return Condition.unless(fact, topic, name, "migration-stuck", *migration.advice, command=migration.next)


def _backups_expected(deployment: Session, backup: BackupTimes) -> bool:
    """The section ``backup`` might have been added since an ``apply`` whose file is unknown."""
    return bool(backup.snapshot or backup.scheduled_since) or not deployment.edit.waits


def _change_conditions(
    deployment: Session, state: State, migration: MigrationStatus | None
) -> Iterator[Condition]:
    """Whether no change is half done, and the hosts and nodes are as the last ``apply`` left them."""
    _, holder = lock_holder(state.observed)
    step = restore.next_step(deployment.unfinished.requests, restore.facts_of(state.observed))
    problem, ways = (step.what, [step.advice]) if step else ("", [])
    yield Condition.unless(problem, "deployment", tr("no restore is half done"), "restore-unfinished", *ways)
    users = (line for view in state.observed.views.values() if view.role == "primary" for line in view.acl)
    uses_old_server = any(node.locked_out for node in state.desired.servers)
    if not (holder or uses_old_server) and any(map(is_closed, users)):
        # The test write is the admin's, and succeeds. Another condition explains this answer.
        kind: Kind = "restore-unfinished" if problem else "migration-stuck" if migration else "drift"
        yield Condition("writes", tr("applications can write"), "no", kind)
    behind = hosts_behind(deployment.unfinished.requests)
    yield from behind_conditions(behind, state.observed)
    if migration:
        yield _migration_condition("deployment", migration)
        return
    title, observed = tr("the deployment matches its file"), state.observed
    if holder or behind.keys() & observed.hosts.keys():
        return  # differences are expected
    if not is_comparable(deployment):
        if deployment.unfinished.has_applied_file:
            fact = tr(
                "the file was edited, and the hosts' record does not tell the applied one, so changes by hand cannot "
                "be found"
            )
            advice = Advice(tr("To see all differences"), Run("plan"))
            yield Condition("deployment", title, "unknown", "drift-unknown", fact, (advice,))
        return
    # Another version of Redkeep wrote other files and settings. That is no fault, so only other differences count.
    state = replace(state, desired=replace(state.desired, proxies=()))  # proxies have conditions of their own
    # An interrupted restore has changed users and settings on purpose, and apply would let applications in.
    pending = pending_steps(
        state, _NEVER_AFTER_UPGRADE if deployment.unfinished.upgraded or problem else None, as_fact=True
    )
    if not pending and any(node.name not in observed.views for node in state.desired.nodes):
        yield Condition("deployment", title, "unknown", "drift-unknown")
    else:
        # apply would also carry out the edit that waits, or refuse it.
        command = Run("plan" if deployment.hides_edit else "apply")
        if pending and (outgrown := outgrown_share(deployment.spec, state.placement, observed)):
            pending = joined("; ", [outgrown, pending])
        yield Condition.unless(pending, "deployment", title, "drift", Advice("", command))


def pending_steps(state: State, actions: Collection[str] | None = None, *, as_fact: bool = False) -> str:
    """Returns a text such as "3 steps" for what ``apply`` would run. Empty if no step has one of the given ``actions``."""
    try:
        steps = steps_left(state.desired, state.observed)
    except RedkeepError as error:
        refusal = tr("refused for now: {reason}", reason=error.what)
        return tr("the deployment differs from its file ({pending})", pending=refusal) if as_fact else refusal
    steps = tuple(step for step in steps if not (as_fact and step.args.get("optional")))
    if not any(actions is None or step.action in actions for step in steps):
        return ""
    return drift_fact(steps) if as_fact else counted(steps)
