"""The risks of a plan. ``apply`` asks about each one that the deployment file does not accept, and ``plan`` lists them."""

from __future__ import annotations

from collections.abc import Iterator

from redkeep.errors import RefusedError
from redkeep.messages import joined, tr
from redkeep.model.deploymentfile.risks import RiskName
from redkeep.model.deploymentfile.spec import Spec
from redkeep.model.events import ApprovalKind, Approve, risk_question
from redkeep.model.failover.timing import MIN_SENTINEL_MS
from redkeep.model.finding import Finding, Severity
from redkeep.model.plan import Plan
from redkeep.planning.derive import State
from redkeep.planning.failover.survival import placement_risk
from redkeep.planning.memory.capacity import eviction_risk, memory_overflows
from redkeep.run.olderfile import older_file_risk
from redkeep.run.session import Session
from redkeep.usecases.apply.engine import flaw_risk, mixed_versions_risk


def risk_findings(deployment: Session, state: State, plan: Plan) -> Iterator[Finding]:
    """Yields the risks that ``apply`` asks about, as errors if it would not go on without an answer."""
    spec = deployment.spec
    evictions = eviction_risk(memory_overflows(state.desired, state.observed))
    risks: list[tuple[RiskName, str, str, RefusedError | None]] = [
        ("engine-flaw", "plan-engine-risk", tr("engine"), flaw_risk(deployment, state)),
        ("mixed-versions", "plan-engine-risk", tr("engine"), mixed_versions_risk(deployment, state)),
        ("eviction", "plan-eviction", "maxmemory", evictions),
        ("hasty-failover", "plan-hasty-failover", "failover", _hasty_failover_risk(deployment, state)),
        ("older-file", "plan-older-file", str(deployment.file), older_file_risk(deployment, state)),
    ]
    for name, rule, subject, risk in risks:
        if risk:
            severity: Severity = "error" if plan and name not in spec.accepted_risks else "warning"
            why = tr("apply asks before it accepts this")
            yield Finding(rule, severity, subject, risk.what, why, _advice(spec, name, risk))


async def confirm_risks(deployment: Session, state: State, approve: Approve) -> None:
    spec = deployment.spec
    await confirm_risk(approve, spec, "older-file", older_file_risk(deployment, state))
    await confirm_risk(approve, spec, "one-host", placement_risk(spec, state.placement))
    await confirm_risk(approve, spec, "hasty-failover", _hasty_failover_risk(deployment, state))
    await confirm_risk(approve, spec, "engine-flaw", flaw_risk(deployment, state))
    await confirm_risk(
        approve, spec, "eviction", eviction_risk(memory_overflows(state.desired, state.observed))
    )
    if state.tls.clear_text and not state.observed.adopted:  # an adopted deployment already used clear text
        text = tr("this traffic goes in clear text over public addresses: ") + "; ".join(state.tls.clear_text)
        await confirm_risk(approve, spec, "clear-text", RefusedError(text))


def _hasty_failover_risk(deployment: Session, state: State) -> RefusedError | None:
    """A value that the Sentinels have already holds up no other change."""
    spec = deployment.spec
    has_run = any(facts.started_folders for facts in state.observed.facts.values())
    is_new = not (has_run or state.observed.adopted) or deployment.edit.touches("failover", "mode")
    if not (is_new and spec.mode == "sentinel" and spec.timing.detection_ms < MIN_SENTINEL_MS):
        return None
    return RefusedError(
        tr(
            "with less than {limit} ms, the Sentinels can start a second failover right after the first, which loses "
            "writes",
            limit=MIN_SENTINEL_MS,
        ),
        where="failover",
        next=tr("write failover: fast"),
    )


async def confirm_risk(approve: Approve, spec: Spec, name: RiskName, risk: RefusedError | None) -> None:
    """Raises ``risk``, unless the deployment file or the user accepts it."""
    if risk is None or name in spec.accepted_risks:
        return
    kind: ApprovalKind = "clear-text" if name == "clear-text" else "risk"
    advice = _advice(spec, name, risk)
    risk.next = risk.next and advice
    if not await approve(risk_question(risk, advice, kind)):
        risk.next = advice
        raise risk


def _advice(spec: Spec, name: RiskName, risk: RefusedError) -> str:
    if name in spec.accepted_risks or name == "one-host":  # ``placement_risk`` names the line itself
        return risk.next
    accept = tr("to accept this risk, write {line}", line=spec.line_to_accept(name))
    if name in ("eviction", "lost-writes", "older-file"):
        accept += tr(", and remove that name afterwards")
    return joined("; ", filter(None, (risk.next, accept)))
