"""Who sends the alerts of a deployment. This is no condition of health, so it changes no state."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from dataclasses import replace
from datetime import datetime
from typing import Any, Literal

from redkeep.messages import joined, tr
from redkeep.messages.lists import listed
from redkeep.model.advice import Run
from redkeep.model.deploymentfile.spec import Spec
from redkeep.model.topology import Observed
from redkeep.model.values import Value
from redkeep.planning.desired import Desired

#: A pause that ends later than this is probably a typo.
_LONGEST_PAUSE_S = 366 * 86400


class AlertStatus(Value):
    source: Literal["none", "watch", "hosts"]
    #: of the hosts that answer, those that have no recipient or no timer, or whose last attempt has failed
    failing: tuple[str, ...] = ()
    only_heartbeat: bool = False
    #: ``None`` unless alerts are silent now
    paused_until: datetime | None = None

    @classmethod
    def of_file(cls, spec: Spec, now: float) -> AlertStatus:
        alerts = spec.alerts
        if alerts is None or not (alerts.to or alerts.heartbeat):
            return cls("none")
        end = spec.end_of_pause("alerts") if now < spec.alerts_paused_until else None
        return cls("hosts" if alerts.from_hosts else "watch", only_heartbeat=not alerts.to, paused_until=end)

    @classmethod
    def of_hosts(cls, desired: Desired, observed: Observed, now: float) -> AlertStatus:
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
        return replace(cls.of_file(desired.spec, now), failing=tuple(failing))

    def as_json(self) -> dict[str, Any]:
        return super().as_json() | {"paused_until": self.paused_until and self.paused_until.isoformat()}

    @property
    def silence(self) -> str:
        end = self.paused_until
        return (
            tr("silent until {time}", time=end.isoformat(" ", "auto" if end.second else "minutes"))
            if end
            else ""
        )

    @property
    def line(self) -> str:
        return joined("; ", filter(None, [self._senders, self.silence]))

    @property
    def _senders(self) -> str:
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


def pause_notes(spec: Spec, now: float, is_edited: Callable[[str], bool] = lambda _: False) -> Iterator[str]:
    """Yields the notes of a plan. Loading the file asks no clock, so a pause that is too long is only a warning."""
    if silence := AlertStatus.of_file(spec, now).silence:
        yield tr("alerts: {silence}", silence=silence)
    for key, end in (("alerts", spec.alerts_paused_until), ("updates", spec.window_paused_until)):
        if end > now + _LONGEST_PAUSE_S:
            text = tr("{key} is more than a year ahead. Check its year", key=f"{key}.paused_until")
            yield tr("warning: {text}", text=text)
        elif 0 < end <= now and is_edited(f"{key}.paused_until"):
            text = tr("{key} has passed, so nothing is paused. Check its year", key=f"{key}.paused_until")
            yield tr("warning: {text}", text=text)
