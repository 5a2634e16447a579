"""Incidents as text, in the language of the alerts: what happened. What to do comes from ``watch/health/nextstep.py``."""

from __future__ import annotations

import re
from collections.abc import Callable, Collection, Sequence
from datetime import UTC, datetime
from importlib.resources import files
from pathlib import Path
from typing import Any

from redkeep.messages import joined, tr
from redkeep.messages.translation import translated
from redkeep.model.advice import Run
from redkeep.sending.outagecause import outage_cause
from redkeep.sending.phrases import Phrases, capitalized, clock_time
from redkeep.watch.alerts.incidents import Incident, IncidentEvent, Outage
from redkeep.watch.clock import now
from redkeep.watch.health.checkups import HealthReport
from redkeep.watch.probes.probe import SERVER_SILENT, Probe

#: Maximum number of server log events in an incident on the status page.
_LOG_LINES = 8
#: Seconds without writes after which a failover is no longer expected. Sentinels wait for 30 s by default.
_FAILOVER_OVERDUE_S = 60.0

#: (question of ``redkeep status``, answer) -> what it means.
_ANSWERS = {
    ("writes", "no"): tr("not all writes are safe"),
    ("writes", "unknown"): tr("it is not known whether all writes work"),
    ("writes", "yes"): tr("all writes work again"),
    ("failover", "no"): tr("a failover would not work"),
    ("failover", "unknown"): tr("it is not known whether a failover would work"),
    ("failover", "yes"): tr("a failover would work again"),
    ("backups", "no"): tr("the backups need attention"),
    ("backups", "unknown"): tr("it is not known whether the backups can be restored"),
    ("backups", "yes"): tr("the backups are in order again"),
    ("endpoint", "no"): tr("a proxy of the endpoint is not up to date"),
    ("endpoint", "unknown"): tr("an application host of the endpoint cannot be reached"),
    ("endpoint", "yes"): tr("all proxies of the endpoint are in order again"),
}


class Texts(Phrases):
    """Formats incidents in one language.

    ``check_command`` is set if Redkeep did not create the deployment. Running that command is then the only advice.
    ``memory_cause`` returns a sentence on what fills the memory, or an empty string.
    """

    def __init__(
        self,
        language: str = "en",
        mode: str = "sentinel",
        check_command: str = "",
        memory_cause: Callable[[Texts], str] = lambda texts: "",
    ) -> None:
        super().__init__(language)
        self._memory_cause = memory_cause
        self._mode, self._check_command = mode, check_command
        self.managed = not check_command

    @property
    def status_command(self) -> str:
        return self._check_command or Run("status")

    def answer(self, topic: str, answer: str) -> str:
        return self.tr(_ANSWERS[topic, answer])

    def status(
        self, probes: Collection[Probe], *, unreachable: bool = False, health: HealthReport | None = None
    ) -> str:
        """Describes the current state in one sentence. ``unreachable`` is true if none of the hosts answers."""
        down = [probe.shard for probe in probes if probe.down]
        if down or unreachable:
            return self.sentence(self.no_writes(down, unreachable=unreachable))
        text = self.tr("writes work")
        if len(probes) > 1:
            text = self.tr("all {count} shards take writes", count=len(probes))
        if health and health.proxy_writes in ("no", "unknown"):
            text = self.proxy_writes(health.proxy_writes)
        elif without_replica := [probe.shard for probe in probes if probe.no_replica_since is not None]:
            lack = self.tr("no replica in sync for {shards}", shards=self.shards(without_replica))
            text = self.tr("{state}, but there is {lack}", state=text, lack=lack)
        elif health and health.answers.get("writes") == "no":
            text = self.answer("writes", "no")
        elif health and health.answers.get("failover") == "no":
            text = self.tr("{state}, but {problem}", state=text, problem=self.answer("failover", "no"))
        return self.sentence(text)

    def proxy_writes(self, answer: str) -> str:
        """For the answers "no" and "unknown"."""
        if answer == "no":
            return self.tr("the primary answers, but writes through the endpoint fail")
        return self.tr("the primary answers, but writes through the endpoint are not confirmed")

    def message(self, name: str, incident: Incident, event: IncidentEvent, advice: str) -> tuple[str, str]:
        """Returns the title and the text of a message.

        The title starts with the deployment's ``name``, so that users can set the name as the keyword that a
        DingTalk bot requires. ``advice`` comes from ``watch/health/nextstep.py``, and once writes work again from
        ``aftermath.py``.
        """
        began = clock_time(incident.began)
        no_replica = self.tr("no replica in sync for {shards}", shards=self.shards(incident.without_replica))
        if incident.interrupted and incident.ended:
            command, text = incident.interrupted, advice
            title = self.tr("the interrupted redkeep {command} is no longer pending", command=command)
        elif incident.interrupted:
            title, text = self.summary(incident), joined("\n", [self.tr("It is half done."), advice])
        elif event == "no writes":
            down = incident.down
            title = self.no_writes({o.shard for o in down}, unreachable=incident.unreachable)
            text = self.tr(
                "Since {time}: {cause}.\n{advice}",
                time=clock_time(min(o.began for o in down)),
                cause=self.cause(down, incident.unreachable),
                advice=joined("\n", filter(None, [self.outlook(incident), advice])),
            )
        elif event == "no replica":
            title = no_replica
            text = self.tr(
                "Since {time}. Writes work, but one more failure would stop them and could lose data.\n{advice}",
                time=began,
                advice=advice,
            )
        elif event == "writes again":
            title = self.tr("writes work again. {summary}", summary=self.summary(incident))
            text = self.tr(
                "Still {lack}: one more failure would stop writes again.\n{advice}",
                lack=no_replica,
                advice=advice,
            )
        else:
            title = self.tr("recovered. {summary}", summary=self.summary(incident))
            text = self.tr(
                "From {began} to {ended}. {advice}",
                began=began,
                ended=clock_time(incident.ended or now()),
                advice=advice,
            )
            if incident.log:
                text += "\n" + self.tr("What the servers logged: {command}", command=Run("log"))
        return self.titled(name, title), text

    def not_delivered(self, recipient: str, reason: str) -> tuple[str, str]:
        return self.tr(
            "messages to {recipient} are not delivered: {reason}", recipient=recipient, reason=reason
        ), self.tr("The watch keeps trying. To see what to do: {watch}", watch=Run("watch", "--test"))

    def memory_full(self, shard: int, seconds_left: float) -> tuple[str, str]:
        title = self.tr(
            "the memory of {shards} will be full in {duration}",
            shards=self.shards([shard]),
            duration=self.duration(seconds_left),
        )
        advice = (
            self.tr("Delete keys, or raise maxmemory in redkeep.yaml and run {apply}", apply=Run("apply"))
            if self.managed
            else self.tr("What to do: {command}", command=self._check_command)
        )
        return title, self.tr(
            "This assumes that usage grows as in the last day. When it is full, writes fail.\n{advice}",
            advice=joined("\n", filter(None, [self._memory_cause(self), advice])),
        )

    def disk_full(self, host: str, seconds_left: float) -> tuple[str, str]:
        title = self.tr(
            "the disk of {host} will be full in {duration}", host=host, duration=self.duration(seconds_left)
        )
        return title, self.tr(
            "This assumes that usage grows as in the last day. When it is full, writes fail.\n{advice}",
            advice=self.tr("Make room on that host's disk"),
        )

    def no_history(self, file: Path, error: str) -> tuple[str, str]:
        """Returns (title, text) of the warning that ``redkeep watch`` cannot write its history file."""
        return self.tr("the history cannot be written: {error}", error=error), self.tr(
            "Messages are still sent. Make room on the disk with {file}, or move this file away if it is damaged.",
            file=file,
        )

    def notice(self, title: str, text: str) -> str:
        """Joins the title and the text of a warning, for the status page."""
        return self._space.join([self.sentence(title), *text.splitlines()])

    def warning(self, findings: Sequence[dict[str, str]]) -> tuple[str, str]:
        """Returns (title, text) of one message about all findings of one rule of ``redkeep check``."""
        title = self.rule_summary(findings[0]["rule"])
        lines = [f"{finding['subject']}: {self.quoted(finding['evidence'])}" for finding in findings[:8]]
        return title, "\n".join(
            [*lines, self.tr("What to do: {command}", command=self.quoted(findings[0]["fix"]))]
        )

    def rule_summary(self, rule: str) -> str:
        """Returns the first paragraph of the help page about a rule of ``redkeep check``."""
        for language in (self._language, "en"):
            if (page := files("redkeep").joinpath("pages", language, f"{rule}.md")).is_file():
                return page.read_text(encoding="utf-8").split("\n\n")[1]
        return rule

    def cause(self, outages: Sequence[Outage], unreachable: bool = False) -> str:
        return translated(outage_cause(outages, unreachable=unreachable)[1], self._language)

    def outlook(self, incident: Incident) -> str:
        """Says what fills a full memory, or that the outage should end by itself. Else empty."""
        kind, _ = outage_cause(incident.down, unreachable=incident.unreachable)
        if kind == "OOM":
            return self._memory_cause(self)
        if kind == "LOADING":
            return self.sentence(self.tr("Writes work again when loading has finished"))
        return self.tr("A replica should take over by itself.") if self.expects_failover(incident) else ""

    def expects_failover(self, incident: Incident) -> bool:
        kind, _ = outage_cause(incident.down, unreachable=incident.unreachable)
        is_early = all(outage.seconds(now()) < _FAILOVER_OVERDUE_S for outage in incident.down)
        return (
            kind in SERVER_SILENT and incident.failover_possible and is_early and self._mode != "standalone"
        )

    def summary(self, incident: Incident) -> str:
        """Describes an incident in one line."""
        return self._semicolon.join([self.headline(incident), *self._failovers(incident)])

    def headline(self, incident: Incident) -> str:
        """Names the effect of an incident: an interrupted command, no replica in sync, or the time without writes."""
        if incident.interrupted:
            return self.tr("redkeep {command} was interrupted", command=incident.interrupted)
        if not (durations := incident.without_writes(now())):
            return capitalized(
                self.tr("no replica in sync for {shards}", shards=self.shards(incident.without_replica))
            )
        if incident.unreachable:
            return capitalized(
                self.tr(
                    "none of its hosts could be reached for {duration}",
                    duration=self.duration(max(durations.values())),
                )
            )
        text = self.outage_durations(durations, at_least=incident.cut_short)
        count = max(sum(o.shard == shard for o in incident.outages) for shard in durations)
        return (
            self.tr("{text} in total ({count} interruptions)", text=text, count=count) if count > 1 else text
        )

    def outcome(self, incident: Incident) -> str:
        """Lists the failovers, and says whether the incident is over."""
        sentences = [failover + self._full_stop for failover in self._failovers(incident)]
        if incident.cut_short:
            sentences.append(self.tr("The watch stopped before this ended."))
        elif incident.ended:
            sentences.append(
                self.tr(
                    "Recovered after {duration}.", duration=self.duration(incident.ended - incident.began)
                )
            )
        else:
            sentences.append(self.tr("Not over yet."))
        return self._space.join(sentences)

    def _failovers(self, incident: Incident) -> list[str]:
        moves = {o.primary: o.primary_after for o in incident.outages if o.failover}  # old -> new primary
        return (
            []
            if incident.unreachable
            else [self.tr("{new} took over from {old}", new=new, old=old) for old, new in moves.items()]
        )

    def timeline(self, incident: Incident) -> list[tuple[float, str]]:
        """Returns (time, text) for each event of the incident, including its first server log events."""
        timeline = self._log(incident)
        for outage in incident.outages:
            shard = self.shards([outage.shard])
            timeline.append(
                (
                    outage.began,
                    self.tr(
                        "writes to {shards} stop: {cause}",
                        shards=shard,
                        cause=self.cause([outage]),
                    ),
                )
            )
            if outage.ended and outage.primary_after and not incident.cut_short:
                timeline.append(
                    (
                        outage.ended,
                        self.tr(
                            "{shards} takes writes again, on {node}", shards=shard, node=outage.primary_after
                        ),
                    )
                )
        if incident.ended and not incident.cut_short:
            command = incident.interrupted
            timeline.append(
                (
                    incident.ended,
                    self.tr("the interrupted redkeep {command} is no longer pending", command=command)
                    if command
                    else self.tr("every shard has a replica in sync"),
                )
            )
        return sorted(timeline)

    def _log(self, incident: Incident) -> list[tuple[float, str]]:
        return [(at, self.titled(node, self.quoted(text))) for at, node, text in incident.log[:_LOG_LINES]]

    def outage_durations(self, seconds_by_shard: dict[int, float], *, at_least: bool = False) -> str:
        """Describes the outage duration of each shard. Shards with equal durations are grouped."""
        groups: dict[str, list[int]] = {}
        for shard, seconds in seconds_by_shard.items():
            text = (
                self.tr("at least {duration}", duration=self.duration(seconds))
                if at_least
                else self.duration(seconds)
            )
            groups.setdefault(text, []).append(shard)
        parts = [
            self.tr("{shards} took no writes for {duration}", shards=self.shards(group), duration=text)
            for text, group in groups.items()
        ]
        return capitalized(self._semicolon.join(parts))

    def duration(self, seconds: float) -> str:
        if seconds < 100:
            return self.tr("{seconds:.1f} s", seconds=seconds)
        return (
            self.tr("{minutes:.0f} min", minutes=seconds / 60)
            if seconds < 6000
            else self.tr("{hours:.1f} h", hours=seconds / 3600)
        )


ENGLISH = Texts()


def incident_json(incident: Incident) -> dict[str, Any]:
    durations = incident.without_writes(now())
    return {
        "time": _utc(incident.began),
        "kind": "change" if incident.planned else "incident",
        "subject": "deployment"
        if incident.interrupted
        else ENGLISH.shards([*durations] or incident.without_replica),
        "text": ENGLISH.summary(incident),
        "ended": _utc(incident.ended) if incident.ended else None,
        "end_unknown": incident.cut_short,
        "planned": incident.planned or None,
        "without_writes": {str(s): round(n, 3) for s, n in durations.items()},
        "messages": incident.delivered,
        "log": [{"time": _utc(at), "subject": subject, "text": text} for at, subject, text in incident.log],
    }


def wrap_with_units(text: str, wrap: Callable[[str], str]) -> str:
    """Calls ``wrap`` so that it breaks no line between a number and its unit. ``web/basics.js`` does the same."""
    glue = "\u2423"  # printable, and no white space
    return wrap(re.sub(r"(?<=\d) (?=(?:s|ms|min|h|秒|分钟|小时)(?![A-Za-z]))", glue, text)).replace(glue, " ")


def _utc(at: float) -> str:
    return datetime.fromtimestamp(at, UTC).isoformat(timespec="milliseconds")
