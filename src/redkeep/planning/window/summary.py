"""What ``plan`` and ``status`` say about the window."""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import replace
from datetime import datetime
from typing import Any, Literal

from redkeep.messages import joined, tr, trn
from redkeep.messages.lists import listed
from redkeep.messages.recognition import recognized
from redkeep.model.advice import Run
from redkeep.model.engine.process import Package
from redkeep.model.engine.repository import is_maintained
from redkeep.model.grouping import by_key
from redkeep.model.restarts.upkeep import Refusal, Upkeep
from redkeep.model.state.lockholder import LockHolder
from redkeep.model.typed.timezones import rule_of, zone_of
from redkeep.model.updates.fixes import Updates
from redkeep.model.values import Value
from redkeep.model.window.hours import Period, Window
from redkeep.model.window.lastround import LastRound
from redkeep.planning.derive import State
from redkeep.planning.hostfiles.window import no_reboot_reason, no_restart_reason
from redkeep.planning.restarts.stopping.guard import Evidence
from redkeep.planning.window.due import (
    Policy,
    Signs,
    against_fix,
    against_reboot,
    against_restart,
    pinned_refusal,
)
from redkeep.planning.window.pause import ExpectedPause
from redkeep.planning.window.supply import lacking_fixes, with_cure, without_package

_REFUSALS = {
    "fix": tr("the window installs no fix on {hosts}, because {reason}"),
    "offer": tr("a fix might never be offered to {hosts}, because {reason}"),
    "restart": tr("the window leaves out {hosts}, because {reason}"),
    "reboot": tr("the window does not reboot {hosts}, because {reason}"),
}
_MIRROR = tr(
    "if you have a current copy of the official repository, write its URL as engine.mirror before the first apply"
)
_BUT_REBOOTS, _AND_NO_REBOOTS = tr("{effect}, but reboots"), tr("{effect} and no reboots")


class Foreseen(Value):
    host: str
    #: ``restart`` includes the others. ``offer``: it would install a fix, but none is promised.
    work: Literal["fix", "offer", "restart", "reboot"]
    refusal: Refusal

    def as_json(self) -> dict[str, Any]:
        return {**self.as_dict("host", "work"), **self.refusal.as_json()}


class Supply(Value):
    """What a host knows of the source of its package."""

    package: Package | None = None
    #: the versions in its package lists, if they are known
    offered: Sequence[str] | None = None
    #: why its last attempt to read them has failed
    unread: Refusal | None = None


def _unsupplied(state: State, host: str, supply: Supply) -> Foreseen | None:
    request, facts = state.observation.engine_request, state.observed.facts
    engine = next(node.engine for node in state.desired.on(host))
    hosts = [each for name, each in facts.items() if state.desired.on(name)]

    def cured(reason: str) -> Refusal:
        """The line for the repository is no cure where ``plan`` has just tried that."""
        if (
            (option := state.request.engine)
            and option.passed_over
            and is_maintained("valkey", facts[host].system, facts[host].system_version)
        ):
            return Refusal(reason, _MIRROR)
        return with_cure(reason, engine, hosts, supply.package if request.is_packaged else None)

    if not request.is_packaged:
        reason = without_package(is_own=request.source != "bundled" and not request.is_official)
        return Foreseen(host, "fix", cured(reason))
    if request.source == "repository" and (state.desired.spec.engine.version or "").count(".") > 1:
        return Foreseen(host, "fix", pinned_refusal())  # each of the makers' fixes has a new version
    if supply.unread:
        return Foreseen(host, "fix", supply.unread)
    if supply.package and (reason := lacking_fixes(supply.package, facts[host], supply.offered)):
        return Foreseen(host, "offer", cured(reason))
    return None


def _foreseen(
    state: State, upkeeps: Mapping[str, Upkeep], supplies: Mapping[str, Supply], *, reboots: bool
) -> Iterator[Foreseen]:
    """Asks what ``due.py`` asks on each host."""
    for host, supply in supplies.items():
        if (upkeep := upkeeps.get(host)) is None:
            yield from filter(None, [_unsupplied(state, host, supply)])
            continue
        nodes = {node.name: node.paths for node in state.desired.on(host)}
        missing = {other: each.still_missing for other, each in upkeeps.items() if other != host}
        signs = Signs(host, nodes, Evidence(state.observed.nodes, upkeep=upkeep, missing=missing))
        policy = Policy(
            True,
            "",
            no_reboot_reason(state.desired.spec, state.placement.nodes, host),
            state.desired.spec.engine.version or "",
        )
        if refusal := against_restart(signs):
            yield Foreseen(host, "restart", refusal)
            continue
        if state.observation.engine_request.is_packaged and (refusal := against_fix(signs, policy)):
            yield Foreseen(host, "fix", refusal)
        elif unsupplied := _unsupplied(state, host, supply):
            yield unsupplied
        if reboots and (refusal := against_reboot(signs, policy)):
            yield Foreseen(host, "reboot", refusal)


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
    #: the Unix time until which the owner has paused it; 0 if that has passed
    paused_until: int = 0
    #: what the hosts would leave to the owner, if it became due
    refusals: tuple[Foreseen, ...] = ()
    hosts: tuple[str, ...] = ()
    last: LastRound = LastRound()
    #: only with ``updates.outage``
    pause: ExpectedPause | None = None

    @classmethod
    def of(
        cls,
        state: State,
        upkeeps: Mapping[str, Upkeep],
        supplies: Mapping[str, Supply],
        last: LastRound,
        now: float,
    ) -> WindowStatus | None:
        desired, observed, spec = state.desired, state.observed, state.desired.spec
        if not (spec.updates and spec.updates.window and all(h.systemd for h in desired.hosts.values())):
            return None
        window, paused_until = Window.parse(spec.updates.window), spec.window_paused_until
        period = window.next(now, zone_of(rule_of(window.zone) or rule_of("+00:00")), paused_until)
        hosts = [(host, facts) for name, host in desired.hosts.items() if (facts := observed.facts.get(name))]
        holders = (LockHolder.read(facts.lock_holder) for _, facts in hosts)
        turn = next((holder.host for holder in holders if holder.window_minutes), None)
        only_tells = no_restart_reason(spec, desired.nodes[0].engine)
        reads_list = (
            not state.observation.engine_request.is_packaged
        )  # the mark outlasts a change of the source
        return cls(
            window,
            spec.updates.reboot,
            period,
            period.start <= now,
            only_tells,
            tuple(h.name for h, facts in hosts if facts.services.get(h.layout.window_timer) != "active"),
            tuple(
                h.name for h, facts in hosts if reads_list and h.layout.window_unread in facts.existing_paths
            ),
            turn,
            paused_until * (paused_until > now),
            ()
            if only_tells
            else tuple(_foreseen(state, {} if turn else upkeeps, supplies, reboots=spec.updates.reboot)),
            tuple(dict.fromkeys(node.host for node in desired.nodes)),
            last,
            ExpectedPause.of(state, last),
        )

    def _moment(self, second: int) -> datetime:
        return datetime.fromtimestamp(second, zone_of(rule_of(self.window.zone) or rule_of("+00:00")))

    @property
    def when(self) -> str:
        window = self.window.shown
        if self.window.end <= self.window.start:  # the hours might have been swapped
            hours = round((self.period.end - self.period.start) / 3600, 2)
            window = joined(", ", [window, trn("{count:g} hour", "{count:g} hours", hours)])
        if self.paused_until:
            window = joined(
                "; ", [window, tr("paused until {end:%Y-%m-%d %H:%M}", end=self._moment(self.paused_until))]
            )
        if self.is_open:
            return tr("{window}; open until {end:%H:%M}", window=window, end=self._moment(self.period.end))
        return tr("{window}; next on {start:%Y-%m-%d}", window=window, start=self._moment(self.period.start))

    def _able(self, *works: str) -> set[str]:
        refused = {each.host for each in self.refusals if each.work in (*works, "restart")}
        return set() if self.only_tells else {*self.hosts} - refused

    @property
    def installing(self) -> set[str]:
        """The hosts that would install a fix that is offered to them."""
        return self._able("fix")

    @property
    def unfixed(self) -> list[str]:
        return sorted({*self.hosts} - self._able("fix", "offer"))

    @property
    def effect(self) -> str:
        if self.only_tells:
            return tr("no fixes, only a message, because {reason}", reason=self.only_tells)
        rebooting = self._able("reboot") if self.reboot else set()
        if not self.unfixed:
            effect = tr("fixes and reboots") if rebooting else tr("fixes, but no reboots")
        else:
            would_install, hosts = self.installing >= {*self.unfixed}, listed(self.unfixed)
            if len(self.unfixed) == len(self.hosts):
                effect = tr("no promised fixes") if would_install else tr("no fixes")
            elif would_install:
                effect = tr("no promised fixes on {hosts}", hosts=hosts)
            else:
                effect = tr("no fixes on {hosts}", hosts=hosts)
            effect = tr(_BUT_REBOOTS if rebooting else _AND_NO_REBOOTS, effect=effect)
        if rebooting and len(rebooting) < len(self.hosts):
            return tr("{effect} (not on all hosts)", effect=effect)
        return effect

    @property
    def headline(self) -> str:
        return joined("; ", [self.effect, self.when] if self.unfixed else [self.when, self.effect])

    @property
    def refusal_lines(self) -> list[str]:
        same = by_key(((each.work, each.refusal), each.host) for each in self.refusals)
        return [
            joined(
                ". ",
                [tr(_REFUSALS[work], hosts=listed(hosts), reason=refusal.reason), *refusal.sentences[1:]],
            )
            for (work, refusal), hosts in same.items()
        ]

    @property
    def _last_lines(self) -> Iterator[str]:
        last = self.last
        if last.opened:
            yield tr(
                "Last round, on {day:%Y-%m-%d}: {what}",
                day=self._moment(last.opened),
                what=recognized(last.title),
            )
        if last.result in ("stopped", "left"):
            # The lines of the present refusals say that again, and this is ``status``.
            said = [text for each in self.refusals for text in each.refusal.sentences]
            said.append(tr("What to do: {command}", command=Run("status")))
            shown = (line for line in last.lines if not any(text in line for text in said))
            yield from ("- " + recognized(line) for line in shown)
        for title in last.undelivered.values():
            yield tr("Update window: this message has not been delivered: {title}", title=recognized(title))

    @property
    def lines(self) -> list[str]:
        lines = [tr("Update window: {when}", when=self.headline)]
        lines += ["- " + self.pause.text] if self.pause else []
        lines += [*("- " + line for line in self.refusal_lines), *self._last_lines]
        if self.stopped:
            text = tr(
                "Update window: its timer does not run on {hosts}. To start it: {apply}",
                hosts=listed(self.stopped),
                apply=Run("apply").conditional,
            )
            lines.append(text)
        if self.unread:
            text = tr(
                "Update window: {hosts} cannot read the official list of releases. Give them the key http_proxy, or look "
                "for fixes yourself: {update}",
                hosts=listed(self.unread),
                update=Run("update").conditional,
            )
            lines.append(text)
        return lines

    def as_json(self) -> dict[str, Any]:
        last = self.last
        return {
            "window": str(self.window),
            "start": self._moment(self.period.start).isoformat(),
            "end": self._moment(self.period.end).isoformat(),
            "open": self.is_open,
            "only_message": bool(self.only_tells),
            **self.as_dict("unfixed", "reboot", "stopped", "unread", "turn", "refusals"),
            "paused_until": self._moment(self.paused_until).isoformat() if self.paused_until else None,
            "last_round": {
                "start": self._moment(last.opened).isoformat(),
                **last.as_dict("result", "title", "lines"),
            }
            if last.opened
            else None,
            "expected_pause": self.pause and self.pause.as_json(),
            "undelivered": list(last.undelivered.values()),
        }


def update_advice(updates: Updates, window: WindowStatus | None) -> list[str]:
    """The lines below the due updates in ``status``. A version that the window has rejected is not advised."""
    rejected = sorted({fix.available for fix in updates.fixes} & {*(window.last.rejected if window else ())})
    text = tr("{version} did not start in the window, which does not install it again. Wait for the next fix")
    lines = [tr(text, version=version) for version in rejected]
    # For any other fix or restart, too, ``update`` would install that version.
    command = replace(updates, fixes=(), restarts=()).next if rejected else updates.next
    lines += [tr("What to do: {command}", command=command)] if command else []
    installs = window and all(
        fix.source == "package" and fix.program != "haproxy" and window.installing >= {*fix.hosts}
        for fix in updates.fixes
    )
    if (
        window
        and installs
        and not (rejected or window.only_tells or window.stopped or window.paused_until or updates.flaws)
    ):
        lines.append(tr("Or wait for the window, which sends a message about what it leaves to you."))
    return lines
