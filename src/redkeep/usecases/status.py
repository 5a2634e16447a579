"""The status of a deployment: nodes, roles, hash slots, memory and lag, as each node reports them."""

from __future__ import annotations

import asyncio
import time
from collections.abc import Callable, Sequence
from dataclasses import replace
from pathlib import Path

from redkeep.hosts.ssh.sessions import Sessions
from redkeep.messages import joined, tr
from redkeep.messages.lists import listed
from redkeep.model.advice import Run
from redkeep.model.backup.running import RunningBackup
from redkeep.model.copies.kept import KeptCopy
from redkeep.model.copies.lossnotices import noticed_losses
from redkeep.model.deploymentfile.spec import Spec
from redkeep.model.doctor.checkup import BackupTimes
from redkeep.model.events import Approve
from redkeep.model.health import Health, HealthState
from redkeep.model.migrate.otherdeployment import Partner
from redkeep.model.state.lockholder import LockHolder
from redkeep.model.topology import Address, HostFacts, NodeView, Observed, Unreachable
from redkeep.model.updates.fixes import Updates
from redkeep.model.values import Value
from redkeep.planning.copies.awaiting import Deadline, deadlines
from redkeep.planning.derive import State
from redkeep.planning.desired import Desired, DesiredNode
from redkeep.planning.endpoint.proxies import unreachable_proxy_notes
from redkeep.planning.failover.survival import shared_host_note
from redkeep.planning.failover.switchover import primary_hints
from redkeep.planning.growth.tls import is_changing_tls, tls_notes
from redkeep.planning.growth.tocluster import is_converting
from redkeep.planning.health.alertstatus import AlertStatus
from redkeep.planning.health.replaced import replacement, undone_promotion_note
from redkeep.planning.health.writewarnings import maxmemory_of
from redkeep.planning.identity import check_owner
from redkeep.planning.slots.reshard import primary_of_node
from redkeep.planning.takeover.sockets import open_socket_notes
from redkeep.planning.window.summary import WindowStatus, update_advice
from redkeep.run.door import partner_texts
from redkeep.run.health.applied import as_applied
from redkeep.run.health.assess import assess, pending_steps
from redkeep.run.jobs.lastrestore import restore_lines
from redkeep.run.keeping import awaiting_notice
from redkeep.run.migrate.observing import no_hosts_error
from redkeep.run.olderfile import might_be_older, older_file_risk
from redkeep.run.opening import open_for_look
from redkeep.run.preconditions import check_duplicate_hosts, check_names
from redkeep.run.removedhosts import contact_removed
from redkeep.run.session import Session
from redkeep.run.updates import known_updates, state_and_software
from redkeep.run.window import missing_after_reboots, window_status
from redkeep.state.lock import lock_holder, window_turn
from redkeep.state.secrets.rotation import rotation_lines
from redkeep.state.unfinished import unfinished_lines
from redkeep.usecases.endpoint import ProxyStatus, front_lines, proxy_statuses
from redkeep.usecases.growth import clients_to_move

_OTHER_FORM = tr("the servers do not have the `mode` or `tls` of the deployment file yet")


class NodeStatus(Value):
    """One node. If it is unreachable, its values are ``None`` and ``link`` has the reason."""

    name: str
    host: str
    role: str
    #: the address that the node gives to clients
    announced: str
    primary: str | None = None
    #: the number of hash slots
    slots: int | None = None
    memory_bytes: int | None = None
    #: ``maxmemory``; 0 without a limit
    limit_bytes: int | None = None
    #: the state of the replication link: "up", "syncing" or "down"
    link: str = ""
    lag_bytes: int | None = None
    version: str | None = None
    #: for a primary that was or might have been replaced: "no" or "unknown"
    current: str | None = None
    #: whether the replica stays more than a few seconds behind
    behind: bool = False
    #: what the server fails to do although it answers: "writes" or "saves"
    fails: str | None = None

    @classmethod
    def of(
        cls,
        name: str,
        host: str,
        announced: str,
        view: NodeView,
        primary: str = "",
        primary_view: NodeView | None = None,
    ) -> NodeStatus:
        """Returns the status of a reachable node. ``primary`` and ``primary_view`` describe the node's primary."""
        return cls(
            name,
            host,
            view.role,
            announced,
            primary or (str(view.primary) if view.primary else None),
            view.cluster.me.slot_count if view.cluster else None,
            view.memory,
            maxmemory_of(view),
            "up" if view.link_up else tr("syncing") if view.syncing else "down",
            max(0, primary_view.offset - view.offset) if primary_view else None,
            str(view.engine),
        )


class Status(Value):
    name: str
    mode: str
    engine: str
    state: HealthState
    nodes: tuple[NodeStatus, ...]
    #: problems that can stop writes or prevent a failover, each with its fix
    problems: tuple[str, ...] = ()
    #: notes and optional next steps for the user
    suggestions: tuple[str, ...] = ()
    #: None if the hosts take no scheduled backups
    backup: BackupTimes | None = None
    #: None if Redkeep did not create the deployment
    health: Health | None = None
    #: the records which say that writes may be missing; they do not change ``state``
    kept: tuple[KeptCopy, ...] = ()
    proxies: tuple[ProxyStatus, ...] = ()
    #: the command to run now, if there is one
    next: str | None = None
    #: fixes, restarts and reboots that are due; they do not change ``state``
    updates: Updates | None = None
    running_backups: tuple[RunningBackup, ...] = ()
    #: None if Redkeep did not create the deployment
    alerts: AlertStatus | None = None
    #: None without ``updates.window``
    window: WindowStatus | None = None
    #: the shards whose restarted replicas wait for a server that might have newer data
    waits: tuple[Deadline, ...] = ()

    @property
    def update_advice(self) -> list[str]:
        return update_advice(self.updates, self.window) if self.updates else []


async def status(
    spec: Spec,
    file: Path,
    *,
    approve: Approve,
    sessions: Sessions | None = None,
    preview: Callable[[Sequence[NodeStatus], Sequence[str]], None] | None = None,
) -> Status:
    """Queries every host and node, and includes unreachable nodes in the result.

    While some hosts are silent, ``preview`` gets the nodes of the other hosts, and the names of the silent ones.

    Raises ``RefusedError`` if the hosts belong to another deployment, whose servers would wrongly appear to be down.
    Raises ``HostUnreachable`` if no host answers.
    """

    def show_early(deployment: Session, state: State) -> bool:
        desired, observed, pending = state.desired, state.observed, deployment.fleet.pending
        check_owner(desired, observed, state.identity)
        if preview:
            preview(
                [_node_status(n, desired, observed) for n in desired.all_nodes if n.host not in pending],
                pending,
            )
        return False  # the judgement needs every host

    async with (
        open_for_look(
            spec, file, approve, show_early, proxies=True, sessions=sessions, reads=["software", "backups"]
        ) as (deployment, _),
        contact_removed(deployment) as removed,
    ):
        if not deployment.fleet.reachable_hosts:
            raise no_hosts_error(deployment)
        state, software = await state_and_software(deployment, thorough=False)
        seen_at = time.time()
        check_duplicate_hosts(state)
        check_names(state)
        check_owner(state.desired, state.observed, state.identity)
        applied = await as_applied(deployment, state)
        assessment, window = await asyncio.gather(
            assess(deployment, state, removed, applied=applied), window_status(*applied, software)
        )
        edit_line = _edit_line(spec, deployment, state, is_busy=bool(assessment.migration))
        changed = deployment.unfinished.upgraded or deployment.unfinished.edit(spec).waits
        deployment, state = applied
        desired, observed = state.desired, state.observed
        nodes = tuple(
            replace(
                _node_status(n, desired, observed),
                behind=n.name in assessment.lagging,
                fails=_fails(n.name, assessment.health),
            )
            for n in desired.all_nodes
        )
        health = assessment.health
        _, holder = lock_holder(observed)
        advice = (
            [tr("another command is changing the deployment now: {holder}", holder=holder)] if holder else []
        )
        if LockHolder.read(holder).kind == "backup":
            advice = (
                [] if assessment.running_backups else [tr("a backup is running: {holder}", holder=holder)]
            )
        if turn := window_turn(holder):
            advice = [joined(": ", turn)]
        advice += [] if holder else await missing_after_reboots(deployment, state)
        advice += _coming_notices(desired, observed)
        advice += rotation_lines(deployment.secrets_file)
        migration = assessment.migration
        advice += filter(None, [edit_line, undone_promotion_note(desired, observed)])
        # A migration can change the servers' roles on purpose.
        if not (migration and migration.reshaped):
            advice += primary_hints(desired, observed, () if holder else deployment.unfinished.switchover)
        advice += [
            line for line in unfinished_lines(deployment.unfinished, observed) if line not in health.texts
        ]
        if migration and migration.progress:
            advice.append(migration.progress)
        if migration and migration.line not in health.texts:
            advice.append(migration.line)
        advice += [*front_lines(deployment), *unreachable_proxy_notes(desired, observed, removed_only=True)]
        if partner := Partner.read(deployment.unfinished.requests):
            advice.append(joined("; ", partner_texts(file, partner)))
        if is_converting(desired, observed) or is_changing_tls(desired, observed):
            advice += [] if changed or holder else [joined(": ", [_OTHER_FORM, Run("apply")])]
        elif desired.tls_stage == "both" and health.state != "down":
            advice += [*await clients_to_move(deployment, state), *tls_notes(desired)]
        advice += await restore_lines(deployment, state)
        if health.state == "ok":
            roles = {name: view.role for name, view in observed.views.items()}
            advice += filter(None, [shared_host_note(deployment.spec, state.placement, roles)])
            advice += open_socket_notes(spec, observed)
        versions = {n.version for n in nodes} - {None}
        engine = str(versions.pop() if len(versions) == 1 else state.expected_engine)
        return Status(
            spec.name,
            deployment.spec.mode,
            engine,
            health.state,
            nodes,
            health.texts,
            tuple(map(assessment.postponing.text, advice)),
            assessment.backup,
            health,
            noticed_losses(observed.kept, spec),
            proxy_statuses(deployment, state),
            health.next,
            known_updates(deployment, state, software),
            assessment.running_backups,
            AlertStatus.of_hosts(desired, observed, time.time()),
            window,
            tuple(deadlines(desired, observed, seen_at)),
        )


def _fails(node: str, health: Health) -> str | None:
    if any(p.topic == "writes" and p.node == node for p in health.problems):
        return "writes"
    return "saves" if any(p.kind == "save-failed" and node in p.stops for p in health.problems) else None


def _coming_notices(desired: Desired, observed: Observed) -> list[str]:
    failed = {(copy.host, copy.port) for copy in observed.kept if copy.waiting}
    return [
        tr(
            "{node} was a primary, and has just copied the data of another one, so writes may be missing. Within a "
            "minute, {status} gives the period",
            node=node.name,
            status=Run("status").conditional,
        )
        for node in awaiting_notice(desired, observed)
        if (node.host, node.number) not in failed
    ]


def _edit_line(spec: Spec, deployment: Session, state: State, *, is_busy: bool) -> str:
    """Says what waits for ``apply``: an edit of the file, or an upgrade of Redkeep."""
    if older := older_file_risk(deployment, state):
        return older.what + "; " + older.next
    if deployment.written:
        keys = listed(change.key for change in deployment.unfinished.edit(spec).of_hosts)
        return joined(": ", [_OTHER_FORM, Run("plan")]) + (keys and " (" + keys + ")")
    edit, upgraded = deployment.edit, deployment.unfinished.upgraded
    if is_busy or lock_holder(state.observed)[1]:
        return ""
    if deployment.spec.persistence != spec.persistence and not edit.waits:
        return tr(
            "Redkeep was upgraded. The next apply turns the append-only file on, so that a crash loses at most "
            "two seconds of writes: {plan}",
            plan=Run("plan"),
        )
    if not (edit.waits or upgraded):
        return ""
    pending = listed(change.key for change in edit.of_hosts) or pending_steps(state)
    is_edit = edit.of_hosts or not upgraded
    return pending and tr(
        "{what} since the last apply: {plan} ({pending})",
        what=tr("the deployment file was changed") if is_edit else tr("Redkeep was upgraded"),
        pending=pending,
        plan=Run("plan"),
    ) + might_be_older(deployment)


def _node_status(node: DesiredNode, desired: Desired, observed: Observed) -> NodeStatus:
    announced = str(Address(node.network.for_clients or "?", node.port))
    view = observed.nodes.get(node.name, Unreachable(tr("not asked")))
    if isinstance(view, Unreachable):
        host = observed.hosts.get(node.host)
        reason = f"host: {host.reason}" if isinstance(host, Unreachable) else view.reason
        if isinstance(host, HostFacts) and host.services.get(node.paths.unit) == "activating":
            reason = tr("waits at its start gate ({explain})", explain=Run("explain", "gate"))
            reason = reason if desired.hosts[node.host].engine or node not in desired.nodes else view.reason
        return NodeStatus(node.name, node.host, "unreachable", announced, link=reason)
    if view.primary is None:
        status, replaced = (
            NodeStatus.of(node.name, node.host, announced, view),
            replacement(desired, observed),
        )
        return replace(status, current=replaced.answer) if replaced else status
    primary = primary_of_node(node.name, desired, observed) if view.cluster else None
    primary = primary or desired.at(view.primary)  # also in a Cluster, if the primary is down
    name = primary.name if primary else ""
    return NodeStatus.of(node.name, node.host, announced, view, name, observed.views.get(name))
