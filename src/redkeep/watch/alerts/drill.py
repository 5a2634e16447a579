"""``redkeep drill alert``: pauses writes on one shard, to test that the alerts of ``redkeep watch`` arrive."""

from __future__ import annotations

import os
from pathlib import Path

from redkeep.errors import RedkeepError, RefusedError
from redkeep.messages import tr
from redkeep.model.advice import Run
from redkeep.model.deploymentfile.spec import Spec
from redkeep.model.events import Approval, Approve, Emit, Note
from redkeep.run import measure
from redkeep.run.door import begin_change
from redkeep.run.opening import open_deployment
from redkeep.run.waiting import Pending, wait_for
from redkeep.sending.notify import not_delivered
from redkeep.sending.replies import Failure
from redkeep.watch.alerts.incidents import NO_WRITES_ALERT_S, Incident
from redkeep.watch.clock import now
from redkeep.watch.history import store as history
from redkeep.watch.history.store import MAX_SILENCE_S

#: Seconds for which writes are paused: long enough for an alert.
_PAUSE_S = NO_WRITES_ALERT_S + 2
#: Seconds by which the pause is longer than an alert needs, and shorter than the Sentinels tolerate.
_MARGIN_S = 1
#: Seconds to wait for the recovery message. After recent incidents, redkeep watch sends that message later.
_TIMEOUT_S = 900.0


async def drill(spec: Spec, file: Path, *, approve: Approve, emit: Emit) -> Incident:
    """Pauses writes, and waits for the alert and the recovery message. Raises ``RedkeepError`` if one is missing.

    No write is lost: clients wait, and the server ends the pause by itself.
    """
    # The pause also blocks the hello messages that Sentinels send every two seconds, so the primary could seem down.
    tolerated_s = spec.timing.detection_ms // 1000 - _MARGIN_S if spec.mode == "sentinel" else _PAUSE_S
    pause_s = max(min(_PAUSE_S, tolerated_s), NO_WRITES_ALERT_S + _MARGIN_S)
    if pause_s > tolerated_s:
        raise RefusedError(
            tr("the Sentinels would treat a pause of {pause_s:.0f} s as a failure", pause_s=pause_s),
            where=f"{file}: failover",
            next=tr("{watch} sends a test message, and pauses nothing", watch=Run("watch", "--test")),
        )
    _, periods = history.read(file, spec.name, now() - MAX_SILENCE_S)
    _, last_alive = periods[-1] if periods else (0.0, 0.0)
    if now() - last_alive > MAX_SILENCE_S / 2:
        raise RefusedError(
            tr("redkeep watch is not running"),
            where=str(file),
            next=tr("start it: {watch}", watch=Run("watch", "--install")),
        )
    if spec.alerts is None or not spec.alerts.to:
        raise RefusedError(
            tr("the deployment file has no address for messages"),
            where=str(file),
            next=tr("add the key `alerts` to the file"),
        )
    if now() < spec.alerts_paused_until:
        raise RefusedError(
            tr("alerts are silent, so no message would come"),
            where=tr("alerts.paused_until in the deployment file"),
            next=tr("{watch} sends a test message, and pauses nothing", watch=Run("watch", "--test")),
        )
    if spec.hosts_alert and not all(os.environ.get(to.env) for to in spec.alerts.to):
        raise RefusedError(
            tr("the hosts do not report so short a pause, and the watch needs the variables of alerts.to"),
            where=str(file),
            next=tr("{watch} sends a test message, and pauses nothing", watch=Run("watch", "--test")),
        )
    async with open_deployment(spec, file, save_state=False, approve=approve) as deployment:
        state = await begin_change(deployment, "drill")
        primaries = await measure.current_primaries(deployment, state)
        shard = next(iter(primaries))
        node, _ = primaries[shard]
        question = Approval(
            "ordinary",
            tr(
                "pause all writes to {shard} of {deployment} for {pause_s:.0f} s?",
                shard=shard,
                deployment=spec.name,
                pause_s=pause_s,
            ),
            tr("Clients wait meanwhile."),
        )
        if not await approve(question):
            raise RefusedError(
                tr("nothing was done"), next=tr("{drill} asks again", drill=Run("drill", "alert"))
            )
        began = now()
        await deployment.fleet.call(node, "CLIENT", "PAUSE", int(pause_s * 1000), "WRITE")
        emit(
            Note(
                tr(
                    "{node} pauses writes for {pause_s:.0f} s; expect an alert, then a recovery message",
                    node=node.name,
                    pause_s=pause_s,
                )
            )
        )
    return await _wait_for_messages(spec.name, file, [to.env for to in spec.alerts.to], began, emit)


async def _wait_for_messages(
    name: str, file: Path, recipients: list[str], began: float, emit: Emit
) -> Incident:
    """Follows the watch through its history. Stops at once if a service refuses a message for a lasting reason."""
    missing = recipients
    failures: dict[str, Failure] = {}
    incident: Incident | None = None

    async def delivered() -> bool | Pending:
        nonlocal missing, failures, incident
        before, failures = failures, {}
        for recipient, stored in history.read_alerts(file, name).get("failures", {}).items():
            if stored.pop("time") >= began:
                failure = failures[recipient] = Failure(**stored)
                if not failure.lasting and failure != before.get(recipient):
                    emit(
                        Note(
                            tr(
                                "not delivered to {recipient}: {reason}; the watch tries again",
                                recipient=recipient,
                                reason=failure.reason,
                            )
                        )
                    )
        if lasting := {recipient: failure for recipient, failure in failures.items() if failure.lasting}:
            raise not_delivered(lasting)
        incidents, _ = history.read(file, name, began - 1)
        if incident := next((i for i in incidents if i.announced and i.outages and not i.cut_short), None):
            # An alert that is still waiting when writes work again is replaced by the recovery message.
            missing = [
                *dict.fromkeys([*incident.unsent, *(r for r in recipients if r not in incident.delivered)])
            ]
            if incident.ended and not missing:
                return True
        return Pending(", ".join(missing))

    what = tr("the delivery of the alerts")
    if await wait_for(what, delivered, stalled_after=began + _TIMEOUT_S - now(), poll=1) and incident:
        return incident
    if failures:
        raise not_delivered(failures)
    raise RedkeepError(
        tr("messages did not arrive within {minutes:.0f} minutes", minutes=_TIMEOUT_S / 60),
        where=f"alerts.to: {', '.join(missing or recipients)}",
        next=tr(
            "see why: journalctl -u redkeep-watch-{name} -n 20; then {watch}",
            name=name,
            watch=Run("watch", "--test"),
        ),
    )
