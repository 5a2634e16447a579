"""``redkeep watch --once``: probes every shard once."""

from __future__ import annotations

from typing import Any

from redkeep.model.values import Value
from redkeep.watch import clock, history
from redkeep.watch.connections import run_probes
from redkeep.watch.deployments import WatchedDeployment
from redkeep.watch.monitor import failover_possible, wait_for_probes
from redkeep.watch.probe import Probe
from redkeep.watch.texts import Texts, incident_json


class WatchStatus(Value):
    #: "error" if a shard accepts no writes, "warning" if a shard has no replica in sync, and otherwise "ok"
    state: str
    #: the state of all shards, in words
    sentence: str
    findings: list[dict[str, str]]
    #: incidents of the last day, if this machine has a history
    events: list[dict[str, Any]]


async def check_once(deployment: WatchedDeployment) -> WatchStatus:
    file, name = deployment.file, deployment.name
    probes: dict[int, Probe] = {}
    async with run_probes(deployment, probes) as info:
        await wait_for_probes(probes)
        texts = Texts("en", info.mode, deployment.check_command)
        can_fail_over = failover_possible(probes, info)
        findings = []
        for probe in probes.values():
            if probe.outages:
                severity = "error"
                cause, advice = texts.cause_and_advice(probe.outages, failover_possible=can_fail_over)
            elif probe.no_replica_since:
                severity, cause, advice = "warning", "it has no replica in sync", texts.say("start replicas")
            else:
                continue
            subject = texts.shards([probe.shard])
            findings.append({"severity": severity, "subject": subject, "text": cause, "next": advice})
        sentence = texts.status(probes.values())
    state = "error" if any(p.outages for p in probes.values()) else "warning" if findings else "ok"
    has_history = history.database_path(file, name).exists()
    incidents, _ = history.read(file, name, clock.now() - 86400) if has_history else ([], [])
    return WatchStatus(state, sentence, findings, [incident_json(incident) for incident in incidents])
