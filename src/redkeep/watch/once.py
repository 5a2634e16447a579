"""``redkeep watch --once``: probes every shard once, and adds what ``redkeep status`` says."""

from __future__ import annotations

from typing import Any

from redkeep.errors import RedkeepError
from redkeep.messages import tr
from redkeep.messages.recognition import recognized
from redkeep.model.values import Value
from redkeep.watch import clock
from redkeep.watch.alerts.aftermath import kept_advice, kept_fact
from redkeep.watch.alerts.texts import Texts, incident_json
from redkeep.watch.deployments import WatchedDeployment, run_redkeep
from redkeep.watch.health.checkups import HealthReport
from redkeep.watch.history import store as history
from redkeep.watch.monitor import wait_for_probes
from redkeep.watch.probes.connections import run_probes
from redkeep.watch.probes.probe import Probe


class WatchStatus(Value):
    #: "error" if a shard accepts no writes, "warning" if a shard has no replica in sync or redkeep status finds
    #: a problem, and otherwise "ok"
    state: str
    #: the state of all shards, in words
    sentence: str
    findings: list[dict[str, str]]
    #: incidents of the last day, if this machine has a history
    events: list[dict[str, Any]]


async def _health(deployment: WatchedDeployment) -> HealthReport:
    if not deployment.description:  # redkeep status does not judge deployments that Redkeep did not create
        return HealthReport("ok")
    try:
        return HealthReport.of_status(await run_redkeep("status", *deployment.arguments))
    except RedkeepError as error:
        return HealthReport.unknown(
            tr("redkeep {command} failed: {what}", command="status", what=error.what), error.next
        )


async def check_once(deployment: WatchedDeployment) -> WatchStatus:
    file, name = deployment.file, deployment.name
    health = await _health(deployment)
    probes: dict[int, Probe] = {}
    async with run_probes(deployment, probes) as info:
        await wait_for_probes(probes)
        texts = Texts("en", info.mode, deployment.check_command)
        # Without a command, the first problem says what a person must do.
        command = health.next if health.problems else texts.status_command
        advice = command and tr("What to do: {command}", command=command)
        findings = []
        for probe in probes.values():
            if probe.outages:
                severity, cause = "error", texts.cause(probe.outages)
            elif probe.no_replica_since:
                severity, cause = "warning", tr("it has no replica in sync")
            else:
                continue
            subject = texts.shards([probe.shard])
            findings.append({"severity": severity, "subject": subject, "text": cause, "next": advice})
        sentence = texts.status(probes.values(), health=health)
    down = health.state == "down" or any(p.outages for p in probes.values())
    state = "error" if down else "warning" if findings or not health.good else "ok"
    for problem in health.problems:
        severity = "error" if health.state == "down" and problem.topic == "writes" else "warning"
        findings.append(
            {
                "severity": severity,
                "subject": problem.topic,
                "text": recognized(problem.text or problem.fact),
                "next": advice,
            }
        )
    for copy in health.kept:
        text, step = kept_fact(texts, copy), kept_advice(texts, copy)
        text = text.removeprefix(f"{copy['node']}: ")
        findings.append({"severity": "warning", "subject": copy["node"], "text": text, "next": step})
    has_history = history.database_path(file, name).exists()
    incidents, _ = history.read(file, name, clock.now() - 86400) if has_history else ([], [])
    return WatchStatus(state, sentence, findings, [incident_json(incident) for incident in incidents])
