"""Rules on starts and restarts: servers that fail to start, are not restarted, or lose data in a restart."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Callable, Iterator

from redkeep.doctor.rulehelpers.commands import cli, on_host
from redkeep.doctor.rulehelpers.promotion import detection_seconds, has_replicas
from redkeep.doctor.rulehelpers.registry import Fix, Issue, rule
from redkeep.doctor.rulehelpers.startadvice import start_risks_data
from redkeep.doctor.rules.hostdown import down_issue
from redkeep.model.checkup import Checkup, Node
from redkeep.model.finding import Command, listed
from redkeep.model.process import ProcessFacts
from redkeep.model.sizes import duration
from redkeep.model.topology import NodeView
from redkeep.planning.analysis.startfailures import restart_command, start_failure

#: Time allowed for a failover after the failure is detected. A later restart is safe.
_ELECTION_S = 5.0


@rule("restart-rollback", "warning", needs=("config", "process", "restart"))
def restart_rollback(checkup: Checkup) -> Iterator[Issue]:
    def snapshots_only(node: Node) -> bool:
        return bool(node.setting("save")) and node.setting("appendonly") == "no"

    yield from _restart_issues(checkup, snapshots_only, "appendonly no, save {save} (CONFIG GET)")


@rule("empty-restart-wipe", "error", needs=("config", "process", "restart"))
def empty_restart_wipe(checkup: Checkup) -> Iterator[Issue]:
    def no_persistence(node: Node) -> bool:
        return node.setting("save") == "" and node.setting("appendonly") == "no"

    yield from _restart_issues(checkup, no_persistence, 'appendonly no, save "" (CONFIG GET)')


def _restart_issues(checkup: Checkup, persists: Callable[[Node], bool], template: str) -> Iterator[Issue]:
    """Primaries that are restarted before their replicas can take over. Redkeep's start gate prevents the loss."""
    groups: dict[tuple[str, str], list[Node]] = defaultdict(list)
    for node, view in checkup.primaries:
        process = node.process
        if process is None or not persists(node) or not has_replicas(checkup, node, view):
            continue
        if restart := _early_restart(checkup, node, view, process):
            evidence = f"{template.format(save=node.setting('save'))}; {restart}"
            groups[evidence, process.gate].append(node)
    for (evidence, gate), nodes in groups.items():
        accepted = f"Redkeep's gate ({gate}) asks its peers first" if gate else ""
        fix = "nothing to do" if gate else _restart_fix(checkup, nodes)
        yield Issue(listed(nodes), evidence, fix, accepted=accepted)


def _restart_fix(checkup: Checkup, nodes: list[Node]) -> tuple[str, ...]:
    delay = "set RestartSec=60 in its unit, so that Sentinel or Cluster (if used) can promote a replica first"
    if checkup.spec is not None:
        return (f"set persistence: aof in the deployment file, then run redkeep apply. Or {delay}",)
    disks = {n.name: n.process.disk for n in nodes if n.process and n.process.disk}
    full = [
        n.name
        for n in nodes
        if n.live_view and n.name in disks and disks[n.name].free < 2 * n.live_view.memory
    ]
    if full:
        return (f"{delay}. Or set appendonly yes when there is space on the disk of {listed(full)}",)
    return (*(_enable_aof(checkup, n) for n in nodes), f"or {delay}")


def _enable_aof(checkup: Checkup, node: Node) -> Command:
    """Enables AOF. CONFIG REWRITE waits until the AOF is complete; otherwise a restart could find no data."""
    done = "aof_rewrite_(in_progress|scheduled):0|aof_last_bgrewrite_status:ok"
    info = cli(checkup, node, "INFO", "persistence")
    return Command(
        f"{cli(checkup, node, 'CONFIG', 'SET', 'appendonly', 'yes')} && "
        f"until [ $({info} | grep -cE '{done}') = 3 ]; do sleep 1; done && {cli(checkup, node, 'CONFIG', 'REWRITE')}"
    )


def _early_restart(checkup: Checkup, node: Node, view: NodeView, process: ProcessFacts) -> str:
    """Describes what restarts the server before a failover. Empty if nothing does, or if unknown (containers)."""
    if process.restart in ("no", "") and not (
        process.gate or process.supervisor.endswith(_INSTANT_SUPERVISORS)
    ):
        return ""
    detection = detection_seconds(checkup, node, view)
    delay = process.restart_seconds
    if delay is not None and detection is not None and delay > detection + _ELECTION_S:
        return ""
    restarter = f"{process.supervisor} restarts it"
    if process.restart:
        restarter += (
            f" (Restart={process.restart}{f', after {duration(delay)}' if delay is not None else ''})"
        )
    failover = (
        "no replica is promoted automatically"
        if detection is None
        else f"a failover begins after {duration(detection)}"
    )
    return f"{restarter}, and {failover}"


#: Supervisors whose settings Redkeep does not read. All of them restart a process immediately.
_INSTANT_SUPERVISORS = ("supervise", "supervisord", "runsv", "circusd", "pm2")


@rule("not-supervised", "warning", needs=("process", "restart"))
def not_supervised(checkup: Checkup) -> Iterator[Issue]:
    groups: dict[tuple[str, str, str], list[Node]] = defaultdict(list)
    for node, _ in checkup.answering:
        if node.process is None:
            continue
        process, accepted = node.process, ""
        if not process.supervisor:
            evidence = "it belongs to no unit, container or supervisor (/proc/PID/cgroup)"
        elif process.restart == "no":
            evidence = f"{process.supervisor} has Restart=no (systemctl show)"
        elif process.starts_at_boot is False:
            evidence = f"{process.supervisor} is not enabled (systemctl is-enabled)"
        elif process.supervisor == "bin/supervise":
            evidence = "bin/supervise restarts it after a crash, but nothing starts it after a reboot"
            host = checkup.hosts.get(node.host)
            no_systemd = host and host.live_facts and not host.live_facts.systemd
            accepted = "the host has no usable systemd" if no_systemd else ""
        else:
            continue
        gap = "with RestartSec= longer than a failover, so that an old primary does not return too early"
        fix = f"create a systemd unit: Restart=always, {gap}. Then run: systemctl enable --now UNIT"
        if checkup.spec:
            fix = Command("redkeep apply")
        elif (unit := process.supervisor).endswith(".service"):
            fix = f"systemctl edit {unit}: [Service] Restart=always, {gap}. Then run: systemctl enable {unit}"
        groups[evidence, accepted, fix].append(node)
    for (evidence, accepted, fix), nodes in groups.items():
        yield Issue(
            listed(nodes),
            evidence,
            "run redkeep apply on a host with systemd" if accepted else fix,
            accepted=accepted,
        )


@rule("start-failed", "error", needs=("host",))
def start_failed(checkup: Checkup) -> Iterator[Issue]:
    for node in checkup.nodes:
        if node.live_view or node.log is None or not node.log.unit:
            continue
        failure, state = start_failure(node.log), node.log.properties
        commands = [c for c in failure.commands if checkup.spec is None or c != restart_command(node.log)]
        lines = [on_host(checkup, node, line) for line in commands]
        if checkup.spec:  # apply also rewrites the unit file
            lines = [*([] if state.get("LoadState") == "masked" else lines), Command("redkeep apply")]
        fix: Fix = (failure.advice, *lines)
        if start_risks_data(checkup, [node.address]):
            first = down_issue(checkup, node.name, node.name, [node]).fix
            # as text, so that pasting the commands does not start the server too early
            later = f"after that, {failure.advice} {'; '.join(lines)}"
            fix = (first, later) if isinstance(first, str) else (*first, later)
        unit = f"container {node.log.unit}" if node.log.container else node.log.unit
        yield Issue(
            node.name,
            f"{unit} is {state.get('ActiveState', 'not active')} ({state.get('SubState', '?')}): {failure.log_line}",
            fix,
        )
