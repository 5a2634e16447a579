"""Checks that the hosts have the programs that this deployment needs."""

from __future__ import annotations

import asyncio

from redkeep.hosts.tools import missing_tools
from redkeep.model.finding import Finding, Severity
from redkeep.model.plan import Plan
from redkeep.planning.derive import State
from redkeep.run.session import Session


async def tool_findings(deployment: Session, state: State, plan: Plan) -> list[Finding]:
    """Returns one finding for each host that lacks programs."""
    spec, engine, facts = deployment.spec, state.expected_engine, state.observed.facts
    started = {step.node for step in plan if step.action == "start"}
    # A start of servers that exist already can end an outage, so a missing program must not hold it up.
    ends_outage = bool(started) and all(
        node.host in facts and node.paths.name in facts[node.host].started_folders
        for node in state.desired.nodes
    )
    severity: Severity = "warning" if ends_outage else "error"

    async def check(name: str) -> Finding | None:
        has_user = bool(deployment.layout.user)
        in_use = {
            "every deployment": True,
            "servers under systemd": deployment.systemd and facts[name].systemd,
            "servers without systemd": not deployment.systemd,
            "the servers' own user": has_user,
            "creating the servers' user": has_user and not facts[name].identity,
            "backups": spec.backup,
            "backups of Valkey 9 with TLS": spec.backup
            and (state.tls.on or state.tls.goal)
            and engine.flavor == "valkey"
            and engine.version.major >= 9,
            "application.deny": spec.application.deny and spec.aof,
            "data_dir": spec.data_dir_of(name),
            "taking over servers": state.request.takes_over,
        }
        purposes: dict[str, Severity] = {purpose: severity for purpose, used in in_use.items() if used}
        purposes["redkeep check and redkeep watch"] = "warning"
        return await missing_tools(deployment.fleet.hosts[name], purposes)

    findings = await asyncio.gather(*(check(name) for name in facts if name in state.desired.hosts))
    return [finding for finding in findings if finding]
