"""Rules on starts and restarts: servers that fail to start, are not restarted, or lose data in a restart."""

from __future__ import annotations

import shlex
from collections import defaultdict
from collections.abc import Iterator

from redkeep.doctor.registry import FindingDraft, Fix, rule
from redkeep.doctor.rulehelpers.commands import and_save, cli, explain_command, on_host, set_now
from redkeep.doctor.rulehelpers.containerfixes import definition_of, recreation_warning
from redkeep.doctor.rulehelpers.movedhosts import moved_hosts
from redkeep.doctor.rulehelpers.ownservers import remedy_fix
from redkeep.doctor.rulehelpers.startadvice import start_risks_data
from redkeep.doctor.rulehelpers.startfailures import for_managed_server, start_failure
from redkeep.doctor.rulehelpers.timeouts import detection_seconds
from redkeep.doctor.rules.hostdown import down_finding
from redkeep.messages import tr
from redkeep.messages.lists import listed
from redkeep.model.advice import Run
from redkeep.model.doctor.checkup import Checkup, Node
from redkeep.model.engine.process import ProcessFacts
from redkeep.model.grouping import by_key
from redkeep.model.typed.sizes import duration

#: Time allowed for a failover after the failure is detected. A restart after this time is safe.
_ELECTION_S = 5.0
#: Supervisors whose settings Redkeep does not read. All of them restart a process immediately.
_INSTANT_SUPERVISORS = ("supervise", "supervisord", "runsv", "circusd", "pm2")


@rule("restart-rollback", "warning", needs=("config", "process", "restart"))
def restart_rollback(checkup: Checkup) -> Iterator[FindingDraft]:
    yield from _early_restarts(checkup, [node for node, _ in checkup.primaries if node.setting("save")])


@rule("empty-restart-wipe", "error", needs=("config", "process", "restart"))
def empty_restart_wipe(checkup: Checkup) -> Iterator[FindingDraft]:
    yield from _early_restarts(checkup, [node for node, _ in checkup.primaries if node.setting("save") == ""])


def _early_restarts(checkup: Checkup, primaries: list[Node]) -> Iterator[FindingDraft]:
    """Reports primaries without an append-only file that are restarted before a replica can be promoted.

    Such a primary overwrites its replicas with old data, unless the *gate* (Redkeep's start script) prevents that.
    """
    groups = by_key(
        ((node.setting("save") or '""', restarter, node.process.gate), node)
        for node in primaries
        if node.process and node.setting("appendonly") == "no" and checkup.has_replicas(node)
        if (restarter := _describe_early_restart(node.process, detection_seconds(checkup, node)))
    )
    for (save, restarter, gate), nodes in groups.items():
        evidence = tr("appendonly no, save {save} (CONFIG GET); {restarter}", save=save, restarter=restarter)
        accepted = (
            tr("Redkeep's gate ({gate}) checks the other nodes before each start", gate=gate) if gate else ""
        )
        fix = tr("nothing to do") if gate else _restart_fix(checkup, nodes)
        yield FindingDraft(listed(nodes), evidence, fix, accepted=accepted)


def _describe_early_restart(process: ProcessFacts, detection_s: float | None) -> str:
    """Describes what restarts the server before a failover. Empty if nothing does, or if that is unknown (containers)."""
    has_restart_policy = process.restart not in ("no", "")
    if not (has_restart_policy or process.gate or process.supervisor.endswith(_INSTANT_SUPERVISORS)):
        return ""
    delay = process.restart_seconds
    if delay is not None and detection_s is not None and delay > detection_s + _ELECTION_S:
        return ""
    after = "" if delay is None else tr(", after {delay}", delay=duration(delay))
    policy = (
        tr(" (Restart={restart}{after})", restart=process.restart, after=after) if process.restart else ""
    )
    if detection_s is None:
        return tr(
            "{supervisor} restarts it{policy}, and no replica is promoted automatically",
            supervisor=process.supervisor,
            policy=policy,
        )
    return tr(
        "{supervisor} restarts it{policy}, and a failover begins after {detection}",
        supervisor=process.supervisor,
        policy=policy,
        detection=duration(detection_s),
    )


def _restart_fix(checkup: Checkup, nodes: list[Node]) -> Fix:
    delay_advice = tr(
        "set RestartSec=60 in its unit, so that Sentinel or Cluster (if used) can promote a replica first"
    )
    if checkup.spec is not None:
        return tr("set `persistence: rdb+aof` in the deployment file, then run {apply}", apply=Run("apply"))
    if full := [n for n in nodes if n.live_view and n.disk and n.disk.free < 2 * n.live_view.memory]:
        return tr(
            "{advice}. Or set appendonly yes when there is space on the disk of {nodes}",
            advice=delay_advice,
            nodes=listed(full),
        )
    # run CONFIG REWRITE only after the AOF is complete; otherwise a restart could find no data
    aof_done = "aof_rewrite_(in_progress|scheduled):0|aof_last_bgrewrite_status:ok"
    commands: list[str] = []
    for node in nodes:
        info = cli(checkup, node, "INFO", "persistence")
        wait = f"until [ $({info} | grep -cE '{aof_done}') = 3 ]; do sleep 1; done"
        commands += and_save(
            checkup, node, f"{set_now(checkup, node, 'appendonly', 'yes')} && {wait}", "appendonly yes"
        )
    if all(node.container for node in nodes):  # Docker has no such delay
        return commands
    return *commands, tr("or {advice}", advice=delay_advice)


@rule("not-supervised", "warning", needs=("process", "restart"))
def not_supervised(checkup: Checkup) -> Iterator[FindingDraft]:
    groups: dict[tuple[str, str, str], list[Node]] = defaultdict(list)
    for node, _ in checkup.answering:
        if node.process is None or any(s.properties.get("SubState") == "start" for s in node.services):
            continue  # systemd knows the process of a unit only after its start
        process, accepted = node.process, ""
        scripts = (
            s.properties.get("InitScript") for s in node.services if s.config_file == process.config_file
        )
        if container := node.container:
            if process.restart == "no":
                fix = tr(
                    "to keep that, write `{line}` into {where}",
                    line="restart: unless-stopped" if container.service else "--restart unless-stopped",
                    where=definition_of(container),
                )
                update = shlex.join([container.tool, "update", "--restart", "unless-stopped", container.name])
                evidence = tr("its container has no restart policy")
                yield FindingDraft(
                    node.name, evidence, (on_host(checkup, node, update), fix + recreation_warning(node))
                )
            continue
        if not process.supervisor and (script := next(filter(None, scripts), "")):
            evidence = tr("{script} starts it, but nothing restarts it after a crash", script=script)
        elif not process.supervisor:
            evidence = tr("it belongs to no unit, container or supervisor (/proc/PID/cgroup)")
        elif process.restart == "no":
            evidence = tr("{supervisor} has Restart=no (systemctl show)", supervisor=process.supervisor)
        elif process.starts_at_boot is False:
            evidence = tr("{supervisor} is not enabled (systemctl is-enabled)", supervisor=process.supervisor)
        elif process.supervisor == "bin/supervise":
            evidence = tr("bin/supervise restarts it after a crash, but nothing starts it after a reboot")
            facts = checkup.facts_of(node)
            accepted = tr("the host has no usable systemd") if facts and not facts.systemd else ""
        else:
            continue
        delay_advice = tr(
            "with RestartSec= longer than a failover, so that an old primary does not return too early"
        )
        fix = tr(
            "create a systemd unit: Restart=always, {delay}. Then run: systemctl enable --now UNIT",
            delay=delay_advice,
        )
        if accepted:
            fix = tr("run {apply} on a host with systemd", apply=Run("apply"))
        elif checkup.spec:
            fix = Run("apply")
        elif (unit := process.supervisor).endswith(".service"):
            fix = tr(
                "systemctl edit {unit}: [Service] Restart=always, {delay}. Then run: systemctl enable {unit}",
                unit=unit,
                delay=delay_advice,
            )
        groups[evidence, accepted, fix].append(node)
    for (evidence, accepted, fix), nodes in groups.items():
        yield FindingDraft(listed(nodes), evidence, fix, accepted=accepted)


@rule("start-failed", "error", needs=("host",))
def start_failed(checkup: Checkup) -> Iterator[FindingDraft]:
    moved = moved_hosts(checkup)
    for node in checkup.nodes:
        if node.host in moved and (facts := checkup.facts_of(node)) and facts.awaiting_address:
            continue  # the rule address-changed reports it
        remedy, facts = checkup.load_remedies.get(node.name), checkup.facts_of(node)
        wait = checkup.promotions.get(node.name)
        if wait and not remedy and facts and str(node.address.port) in facts.awaiting_promotion:
            yield FindingDraft(node.name, wait.problem, (tr("start the other hosts"), *remedy_fix(wait)))
            continue
        if remedy and remedy.command != Run("check"):
            yield FindingDraft(node.name, remedy.problem, remedy_fix(remedy))
            continue
        if node.live_view or node.log is None or not (node.log.unit or checkup.spec):
            if remedy:  # no systemd unit, or the server is loading at this moment
                yield FindingDraft(node.name, remedy.problem, explain_command("start-failed"))
            continue
        failure, state = start_failure(node.log), node.log.properties
        if checkup.spec:
            failure = for_managed_server(failure, node.log)
        lines = [on_host(checkup, node, line) for line in failure.commands]
        if checkup.spec:
            lines.append(Run("apply"))
        fix: Fix = (failure.advice, *lines)
        if start_risks_data(checkup, [node.address]):
            first_step = down_finding(checkup, node.name, node.name, [node]).fix
            # a sentence, not commands, so that pasting the fix does not start the server too early
            later = tr("after that, {advice} {commands}", advice=failure.advice, commands="; ".join(lines))
            fix = (first_step, later) if isinstance(first_step, str) else (*first_step, later)
        unit = tr("container {name}", name=node.log.unit) if node.log.container else node.log.unit
        status, detail = state.get("ActiveState", tr("not active")), state.get("SubState", "?")
        status += "" if detail == status else f" ({detail})"
        subject = (
            tr("{unit} is {status}", unit=unit, status=status)
            if node.log.unit
            else tr("it does not start. Its log says")
        )
        yield FindingDraft(node.name, f"{subject}: {failure.log_line}", fix)
