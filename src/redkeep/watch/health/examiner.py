"""Decides when ``redkeep status`` and ``redkeep check`` run, and passes their results to the alerts and the page."""

from __future__ import annotations

from collections.abc import Coroutine, Iterator
from typing import TYPE_CHECKING, Any

from redkeep.model.troubles import TROUBLES
from redkeep.watch.alerts.announcer import Announcer
from redkeep.watch.alerts.fixes import FixWatch
from redkeep.watch.deployments import WatchedDeployment
from redkeep.watch.health.checkups import Checkup, HealthReport

if TYPE_CHECKING:
    from redkeep.watch.page.content import StatusPage

#: Seconds between runs of redkeep check: normally, while it finds an error, and during an incident or after it failed.
_CHECK_INTERVAL_S, _CHECK_AFTER_ERROR_S, _CHECK_IN_INCIDENT_S = 3600.0, 300.0, 50.0
#: Seconds between runs of redkeep status: normally, while it says that writes fail, and to confirm a problem.
_STATUS_INTERVAL_S, _STATUS_IN_OUTAGE_S, _STATUS_TO_CONFIRM_S = 60.0, 20.0, 10.0
_ALERT_RULES = [rule for row in TROUBLES.values() if row.is_watched for rule in row.rules]


class Examiner:
    def __init__(self, announcer: Announcer, page: StatusPage | None, *, managed: bool) -> None:
        self._announcer, self._page, self._managed = announcer, page, managed
        self.status, self._check = Checkup("status"), Checkup("check")
        self._fixes = FixWatch(announcer)
        #: whether redkeep status said that a failover would work, when writes last worked
        self.failover_ready = not managed
        #: whether an incident or a planned change is under way; ``watch/monitor.py`` sets this
        self.busy = False
        self._was_paused = False
        if page:
            page.managed = managed

    @property
    def inspects_keys(self) -> bool:
        return self._check.running

    def forget(self, *, settled: bool = False) -> None:
        """Drops what the commands said before the state changed. They run again in a moment, or at once if ``settled``."""
        self.status.forget(settled=settled)
        self._set_health(None)
        self._forget_findings()

    def due(self, deployment: WatchedDeployment) -> Iterator[Coroutine[Any, Any, None]]:
        """Yields the work that the caller has to start now."""
        if self._was_paused and not self._announcer.is_paused:
            self.status.run_soon()
        self._was_paused, health = self._announcer.is_paused, self._announcer.health
        unconfirmed = self._announcer.confirming or (self.status.runs == 1 and health and not health.good)
        pause = _STATUS_IN_OUTAGE_S if self.busy and health and health.state == "down" else _STATUS_INTERVAL_S
        if self._managed and self.status.start_if_due(_STATUS_TO_CONFIRM_S if unconfirmed else pause):
            yield self._run_status(deployment)
        is_calm = health and health.answers.get("writes") == "yes" and not self.busy
        if self._managed and is_calm and self._fixes.start_if_due():
            yield self._learn_fixes(deployment)
        findings = self._check.result["findings"] if self._check.result else ()
        pause = _CHECK_AFTER_ERROR_S if any(f["severity"] == "error" for f in findings) else _CHECK_INTERVAL_S
        if self._check.start_if_due(_CHECK_IN_INCIDENT_S if self.busy or self._check.error else pause):
            yield self.run_check(deployment)

    async def run_check(self, deployment: WatchedDeployment) -> None:
        """Runs ``redkeep check``, shows its findings on the page, and sends warnings for ``_ALERT_RULES``."""
        if not await self._check.run(deployment):
            return
        result, error = self._check.result, self._check.error
        if not self._managed:
            self._set_health(HealthReport.of_check(result) if result else HealthReport.unknown(error))
        if self._page:
            self._page.show_findings(result["findings"] if result else None, error)
        if not result:
            return
        health = self._announcer.health
        for rule in _ALERT_RULES:
            if rule.startswith("backup-") and health and health.answers.get("backups", "yes") != "yes":
                continue  # redkeep status causes the message
            if findings := [finding for finding in result["findings"] if finding["rule"] == rule]:
                self._announcer.warn(rule, *self._announcer.texts.warning(findings))
            else:
                self._announcer.withdraw(rule)

    async def _learn_fixes(self, deployment: WatchedDeployment) -> None:
        await self._fixes.learn(deployment)
        self.status.run_soon()

    async def _run_status(self, deployment: WatchedDeployment) -> None:
        knows_fixes = self._fixes.has_looked
        if not await self.status.run(deployment):
            return
        before, result = self._announcer.health, self.status.result
        health = (
            HealthReport.of_status(result)
            if result
            else HealthReport.unknown(self.status.error, self.status.advice)
        )
        if self._page and result:
            self._page.show_inventory(result, len(deployment.description["sentinels"]))
        self._set_health(health)
        if health.answers.get("writes") == "yes":
            self.failover_ready = health.answers.get("failover") == "yes"
        if before and (before.answers, before.state, before.kept) != (
            health.answers,
            health.state,
            health.kept,
        ):
            self._forget_findings()
        self._announcer.report_health(explained=self.busy)
        if knows_fixes and result and not self.busy:
            self._fixes.report(result["updates"])

    def _set_health(self, health: HealthReport | None) -> None:
        self._announcer.health = health
        if self._page:
            self._page.show_health(health)

    def _forget_findings(self) -> None:
        self._check.forget()
        if self._page:
            self._page.show_findings(None)
