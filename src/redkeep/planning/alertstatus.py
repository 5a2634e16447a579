"""Who sends the alerts of a deployment. This is no condition of health, so it changes no state."""

from __future__ import annotations

from dataclasses import replace
from typing import Literal

from redkeep.messages import tr
from redkeep.model.advice import Run
from redkeep.model.deploymentfile.sections import AlertsSpec
from redkeep.model.finding import listed
from redkeep.model.topology import Observed
from redkeep.model.values import Value
from redkeep.planning.desired import Desired


class AlertStatus(Value):
    source: Literal["none", "watch", "hosts"]
    #: of the hosts that answer, those that have no recipient or no timer, or whose last attempt has failed
    failing: tuple[str, ...] = ()
    only_heartbeat: bool = False

    @classmethod
    def of_file(cls, alerts: AlertsSpec | None) -> AlertStatus:
        if alerts is None or not (alerts.to or alerts.heartbeat):
            return cls("none")
        return cls("hosts" if alerts.from_hosts else "watch", only_heartbeat=not alerts.to)

    @classmethod
    def of_hosts(cls, desired: Desired, observed: Observed) -> AlertStatus:
        failing = (
            name
            for name, host in desired.hosts.items()
            if desired.spec.hosts_alert
            and (facts := observed.facts.get(name))
            and (
                host.layout.alerts_recipients not in facts.existing_paths
                or host.layout.alerts_failing in facts.existing_paths
                or (host.systemd and facts.services.get(host.layout.keep_timer) != "active")
            )
        )
        return replace(cls.of_file(desired.spec.alerts), failing=tuple(failing))

    @property
    def line(self) -> str:
        if self.source == "none":
            return tr("Alerts: none; the deployment file has no `alerts:`")
        if self.source == "watch":
            return tr("Alerts: only while a watch runs; `from: hosts` needs none")
        if self.failing:
            return tr(
                "Alerts: {hosts} cannot send. To see why: {apply}",
                hosts=listed(self.failing),
                apply=Run("apply").conditional,
            )
        return (
            tr("Alerts: only a heartbeat from the hosts")
            if self.only_heartbeat
            else tr("Alerts: from the hosts")
        )
