"""What ``plan`` and ``status`` say about the window."""

from __future__ import annotations

from datetime import datetime
from typing import Any

from redkeep.messages import joined, tr, trn
from redkeep.model.advice import Run
from redkeep.model.finding import listed
from redkeep.model.lockholder import LockHolder
from redkeep.model.timezones import rule_of, zone_of
from redkeep.model.topology import Observed
from redkeep.model.values import Value
from redkeep.model.window import Period, Window
from redkeep.planning.desired import Desired
from redkeep.planning.hostfiles.window import no_restart_reason


class WindowStatus(Value):
    window: Window
    reboot: bool
    #: the period that is open now, or else the next one
    period: Period
    is_open: bool
    #: why the hosts only send a message
    only_tells: str = ""
    #: of the hosts that answer: those whose timer does not run, and those that cannot read the makers' list
    stopped: tuple[str, ...] = ()
    unread: tuple[str, ...] = ()
    #: the host whose turn it is
    turn: str | None = None

    @classmethod
    def of(cls, desired: Desired, observed: Observed, now: float) -> WindowStatus | None:
        spec = desired.spec
        if not (spec.updates and spec.updates.window and all(h.systemd for h in desired.hosts.values())):
            return None
        window = Window.parse(spec.updates.window)
        period = window.next(now, zone_of(rule_of(window.zone) or rule_of("+00:00")))
        hosts = [(host, facts) for name, host in desired.hosts.items() if (facts := observed.facts.get(name))]
        holders = (LockHolder.read(facts.lock_holder) for _, facts in hosts)
        return cls(
            window,
            spec.updates.reboot,
            period,
            period.start <= now,
            no_restart_reason(spec, desired.nodes[0].engine),
            tuple(h.name for h, facts in hosts if facts.services.get(h.layout.window_timer) != "active"),
            tuple(h.name for h, facts in hosts if h.layout.window_unread in facts.existing_paths),
            next((holder.host for holder in holders if holder.window_minutes), None),
        )

    def _moment(self, second: int) -> datetime:
        return datetime.fromtimestamp(second, zone_of(rule_of(self.window.zone) or rule_of("+00:00")))

    @property
    def when(self) -> str:
        window = str(self.window)
        if self.window.end <= self.window.start:  # the hours might have been swapped
            hours = round((self.period.end - self.period.start) / 3600, 2)
            window = joined(", ", [window, trn("{count:g} hour", "{count:g} hours", hours)])
        if self.is_open:
            return tr("{window}; open until {end:%H:%M}", window=window, end=self._moment(self.period.end))
        return tr("{window}; next on {start:%Y-%m-%d}", window=window, start=self._moment(self.period.start))

    @property
    def effect(self) -> str:
        if self.only_tells:
            return tr("only a message, because {reason}", reason=self.only_tells)
        return tr("fixes and reboots") if self.reboot else tr("fixes, but no reboots")

    @property
    def lines(self) -> list[str]:
        lines = [joined("; ", [tr("Window: {when}", when=self.when), self.effect])]
        if self.stopped:
            text = tr(
                "Window: its timer does not run on {hosts}. To start it: {apply}",
                hosts=listed(self.stopped),
                apply=Run("apply").conditional,
            )
            lines.append(text)
        if self.unread:
            text = tr(
                "Window: {hosts} cannot read the makers' list of releases. Give them the key http_proxy, or look "
                "for fixes yourself: {update}",
                hosts=listed(self.unread),
                update=Run("update").conditional,
            )
            lines.append(text)
        return lines

    def as_json(self) -> dict[str, Any]:
        return {
            "window": str(self.window),
            "start": self._moment(self.period.start).isoformat(),
            "end": self._moment(self.period.end).isoformat(),
            "open": self.is_open,
            "only_message": bool(self.only_tells),
            **self.as_dict("reboot", "stopped", "unread", "turn"),
        }
