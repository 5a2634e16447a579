"""The settings and the content of the read-only status page.

``webserver.py`` serves the content, and the files in ``web/`` display it in the browser.
"""

from __future__ import annotations

import json
import ssl
import time
from collections.abc import Callable, Collection
from contextlib import suppress
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

from redkeep.errors import RedkeepError, UsageError
from redkeep.messages import tr
from redkeep.model.advice import Run
from redkeep.sending.phrases import capitalized
from redkeep.state.localstate import LocalState
from redkeep.watch.alerts.aftermath import kept_lines
from redkeep.watch.alerts.incidents import Incident
from redkeep.watch.alerts.texts import Texts
from redkeep.watch.clock import now
from redkeep.watch.health.checkups import HealthReport
from redkeep.watch.health.nextstep import NextStep, next_step, remaining
from redkeep.watch.history import store as history
from redkeep.watch.page import overview
from redkeep.watch.page.troublebox import box_text, trouble_box
from redkeep.watch.probes.probe import Probe
from redkeep.watch.probes.traffic import Traffic, total

PORT, LOOPBACK = 7777, "127.0.0.1"
TOKEN_FILE = "page-token"
#: Time range of the chart in hours -> seconds that one column of the chart covers.
_COLUMN_SECONDS = {1: 60, 24: 600, 720: history.SUMMARY_STEP_S}
#: Seconds without an update after which the displayed state is stale. ``page.js`` uses the same number.
_STALE_SECONDS = 30
#: Maximum number of incidents on the page, and of events in one incident. A server that keeps failing can cause
#: thousands.
_MAX_INCIDENTS, _MAX_EVENTS = 30, 30


@dataclass
class StatusPage:
    name: str
    file: Path  # the deployment file
    port: int = PORT
    address: str = LOOPBACK
    #: PEM files. If there is a certificate, the page uses TLS and requires the access token in ``TOKEN_FILE``.
    certificate: Path | None = None
    key: Path | None = None
    #: the current state as ``page.js`` reads it; ``show`` sets it
    state: dict[str, Any] = field(default_factory=dict)
    #: shard -> seconds until its memory is full
    memory_full_in: dict[int, float | None] = field(default_factory=dict)
    #: topic -> a warning that is not about one shard, in each language
    notices: dict[str, dict[str, object]] = field(default_factory=dict)
    #: ``None`` while they are not known: before a check has seen the current state, or if the check failed
    findings: list[dict[str, Any]] | None = None
    #: why the last check failed
    findings_error: str = ""
    #: whether ``redkeep status`` judges this deployment, and what it says; ``None`` while that is not known
    managed: bool = False
    health: HealthReport | None = None
    #: "top" and "keys" -> the summary of that command; ``watch/health/usage.py`` sets them
    usage: dict[str, Any] = field(default_factory=lambda: {"top": None, "keys": None})
    #: the time, subject and text of each recent failover that only the servers' logs have, because no watch ran
    unwatched_failovers: list[tuple[float, str, str]] = field(default_factory=list)
    #: when a browser last asked for the state, as monotonic time
    requested: float = float("-inf")
    #: recipient -> whether its last message was delivered
    delivering: dict[str, bool] = field(default_factory=dict)
    #: language -> message formatter
    texts: dict[str, Texts] = field(default_factory=lambda: {"en": Texts("en"), "zh": Texts("zh")})
    #: language -> the next step of ``health``, the cards of ``findings``, and the card about missing backups
    _steps: dict[str, NextStep] = field(default_factory=dict)
    _cards: dict[str, list[dict[str, Any]]] = field(default_factory=dict)
    _no_backup: dict[str, dict[str, Any]] = field(default_factory=dict)
    #: the hosts and the backup, from the last ``redkeep status`` that worked
    _inventory: dict[str, Any] | None = None
    #: cache: seconds per column -> (minute of the last read, the keys with the columns as JSON)
    _cache: dict[int, tuple[float, str]] = field(default_factory=dict)

    def __post_init__(self) -> None:
        """Raises ``UsageError`` if other machines could reach the page without TLS."""
        self.host_names = [LOOPBACK, "localhost"]
        if self.certificate:
            self.host_names[:0] = _certificate_names(self.certificate, self.key)
        elif self.address != LOOPBACK:
            raise UsageError(
                tr("the page needs TLS if other machines can reach it"),
                where=f"--listen {self.address}",
                next=tr("add --page-cert FILE --page-key FILE"),
            )

    @property
    def options(self) -> list[str]:
        """The options of ``redkeep watch`` that serve this page."""
        paths = {"--page-cert": self.certificate, "--page-key": self.key}
        tls = [f"{option}={path.absolute()}" for option, path in paths.items() if path]
        return [f"--page={self.port}", f"--listen={self.address}", *tls]

    @property
    def instructions(self) -> str:
        """How to open the page. The text is logged, so it names the token's file and not the token."""
        if self.certificate:
            token = LocalState(self.file, self.name).folder / TOKEN_FILE
            return tr(
                "The page: https://{host_name}:{port}/?token=TOKEN\nTOKEN is in {token}",
                host_name=self.host_names[0],
                port=self.port,
                token=token,
            )
        local = f"{LOOPBACK}:{self.port}"
        return tr(
            "The page: http://{local}\nFrom another machine: ssh -L {port}:{local} THIS_MACHINE",
            local=local,
            port=self.port,
        )

    def show(
        self,
        probes: Collection[Probe],
        incident: Incident | None,
        engine: str,
        interrupted: Incident | None,
        running: str,
    ) -> None:
        """Updates the displayed state. ``running`` is the Redkeep command that is changing the deployment now, if any.
        ``interrupted`` is the incident for a command that did not finish.
        """
        health = self.health if self.managed else HealthReport("ok")
        down = any(probe.down for probe in probes)
        degraded = interrupted or any(probe.no_replica_since is not None for probe in probes)
        degraded = degraded or not (health and health.good)
        unreachable = bool(incident and incident.down and incident.unreachable)
        is_explained = bool(self.managed and health and health.explains(outage=down))
        # After each change, the health is unknown for a moment. That alone is no trouble.
        has_box = bool(down or running or interrupted or (degraded and (health or incident)))
        steps = self._steps if is_explained else {}
        boxes = {
            code: trouble_box(texts, incident, interrupted, running, steps.get(code))
            for code, texts in (self.texts if has_box else {}).items()
        }
        reason = {code: box_text(box) for code, box in boxes.items()} or self._translated(
            lambda texts: remaining(texts, None) if degraded else ""
        )
        leads_to_findings = is_explained and health and health.next.split()[1:2] == ["check"]
        began = [outage.began for outage in (incident.down if incident else ())]
        began = began or [fault.began for fault in (interrupted, incident) if fault]
        notices = list(self.notices.values())
        if health and health.kept:
            notices.append(self._translated(lambda texts: kept_lines(texts, health.kept)))

        self.state = {
            "name": self.name,
            "engine": engine,
            "looked": now(),
            "state": "error"
            if down or (health and health.state == "down")
            else "warning"
            if degraded
            else "ok",
            "sentence": self._translated(
                lambda texts: texts.status(probes, unreachable=unreachable, health=health)
            ),
            "reason": reason,
            "trouble": boxes or None,
            "since": min(began, default=None),
            # Then the fixes of the findings would compete with the command in the box.
            "has_step": self.managed and (down or is_explained) and not leads_to_findings,
            "inventory": self._inventory
            and self._inventory | {"current": bool(health and health.state != "unknown")},
            "traffic": _traffic_json(total([probe.traffic for probe in probes])),
            "notices": notices,
            "shards": [self._shard_json(probe) for probe in probes],
        }

    def show_health(self, health: HealthReport | None) -> None:
        self.health = health
        self._steps = {code: next_step(texts, health) for code, texts in self.texts.items()}

    def show_inventory(self, status: dict[str, Any], sentinels: int) -> None:
        self._inventory = overview.inventory(status, sentinels) | {"time": now()}
        languages = {} if status.get("backup") else self.texts
        self._no_backup = {code: overview.no_backup_card(texts) for code, texts in languages.items()}

    def show_usage(self, command: str, summary: dict[str, Any]) -> None:
        """Adds the sentences of a summary in each language."""

        def sentences(texts: Texts) -> dict[str, object]:
            lists = {key: [*map(texts.quoted, summary.get(key, ()))] for key in ("findings", "not_seen")}
            return {**lists, "error": texts.quoted(summary.get("error", ""))}

        self.usage[command] = summary | {"texts": self._translated(sentences)}

    def notice(self, topic: str, warning: Callable[[Texts], tuple[str, str]] | None) -> None:
        """Shows a warning below the page's status line. If ``warning`` is ``None``, removes the topic's warning."""
        self.notices.pop(topic, None)
        if warning:
            self.notices[topic] = self._translated(lambda texts: texts.notice(*warning(texts)))

    def show_findings(self, findings: list[dict[str, Any]] | None, error: str = "") -> None:
        """Stores the errors and warnings of ``redkeep check``. Each title is the summary from the rule's help page."""
        self.findings_error = error
        self.findings = findings and [
            finding
            | {"title": {code: texts.rule_summary(finding["rule"]) for code, texts in self.texts.items()}}
            for finding in findings
            if finding["severity"] != "info"
        ]
        self._cards = {code: overview.cards(self.findings or (), texts) for code, texts in self.texts.items()}

    def _shard_json(self, probe: Probe) -> dict[str, Any]:
        def role(name: str) -> str:
            if name in probe.silent_servers or (probe.no_replica_since is not None and name != probe.primary):
                return "failed"
            if name == probe.primary:
                return "primary"
            if probe.missing_replicas == 0:
                return "replica"
            # The probe only counts the replicas that are in sync.
            failed = {*self.health.silent_nodes} & {*probe.nodes} if self.health else set()
            return (
                "failed"
                if name in failed
                else "replica"
                if len(failed) == probe.missing_replicas
                else "unknown"
            )

        full_in = None if probe.down else self.memory_full_in.get(probe.shard)
        slowest = None if probe.down else probe.slowest_write_s
        return {
            "number": probe.shard,
            "nodes": [{"name": name, "role": role(name)} for name in probe.nodes],
            "writable": not probe.down,
            "missing": probe.missing_replicas,
            "commands": probe.commands_per_second,
            "slowest": None if slowest is None else round(slowest * 1000),
            "memory": probe.memory,
            "limit": probe.maxmemory,
            "full_in": self._duration(full_in) if full_in is not None else None,
        }

    def _duration(self, seconds: float) -> dict[str, object]:
        return self._translated(lambda texts: texts.duration(seconds))

    def _translated(self, text: Callable[[Texts], object]) -> dict[str, object]:
        """Calls ``text`` once for each language. Returns language -> result."""
        return {code: text(texts) for code, texts in self.texts.items()}

    def _incident_json(self, incident: Incident) -> dict[str, Any]:
        planned = f"{incident.planned}: " if incident.planned else ""
        durations = incident.without_writes(now())

        def title(texts: Texts) -> str:
            if down := {outage.shard for outage in incident.down}:
                return capitalized(texts.no_writes(down, unreachable=incident.unreachable))
            return texts.headline(incident)

        return {
            "began": incident.began,
            "without_writes": self._duration(max(durations.values())) if durations else None,
            "last_outage": self._last_outage(incident),
            "text": self._translated(lambda texts: planned + title(texts)),
            "outcome": self._translated(lambda texts: texts.outcome(incident)),
            "steps": self._translated(lambda texts: texts.timeline(incident)[:_MAX_EVENTS]),
        }

    def _unwatched_json(self, began: float, subject: str, text: str) -> dict[str, Any]:
        prefix = "" if subject == "deployment" else f"{subject}: "
        return {
            "began": began,
            "without_writes": None,
            "last_outage": None,
            "text": self._translated(lambda texts: prefix + texts.quoted(text)),
            "outcome": self._translated(
                lambda texts: texts.tr("No watch was running. The details: {log}", log=Run("log"))
            ),
            "steps": self._translated(lambda _: []),
        }

    def _last_outage(self, incident: Incident) -> dict[str, Any] | None:
        if not incident.outages:
            return None
        last = max(incident.outages, key=lambda outage: (outage.ended or now(), outage.seconds(now())))

        def length(texts: Texts) -> str:
            text = texts.duration(last.seconds(now()))
            return texts.tr("at least {duration}", duration=text) if incident.cut_short else text

        return {"began": last.began, "length": self._translated(length)}

    def current_state(self) -> dict[str, Any]:
        self.requested = time.monotonic()
        incidents, error = self._read_incidents(now() - history.RETENTION_S)
        entries = [self._incident_json(incident) for incident in incidents[-_MAX_INCIDENTS:]]
        entries += [
            self._unwatched_json(*failover) for failover in self.unwatched_failovers[-_MAX_INCIDENTS:]
        ]
        entries.sort(key=lambda entry: entry["began"])
        return (
            self.state
            | {
                "age": now() - self.state.get("looked", 0),  # the browser's clock might be wrong
                "incidents": entries[::-1][:_MAX_INCIDENTS],
                "incidents_error": error,
                "usage": self.usage,
                "findings": self.findings,
                "findings_error": self.findings_error,
                "cards": {code: self._cards_in(code) for code in self.texts},
            }
        )

    def _cards_in(self, code: str) -> list[dict[str, Any]]:
        cards = [*self._cards.get(code, ()), *filter(None, [self._no_backup.get(code)])]
        return [card | {"fix": []} for card in cards] if self.state.get("has_step") else cards

    def _read_incidents(self, since: float) -> tuple[list[Incident], str]:
        """Also returns why the history is unreadable, if it is. The page then still shows the current state."""
        try:
            return history.read(self.file, self.name, since)[0], ""
        except RedkeepError as error:
            return [], error.what

    def _columns_json(self, since: float, step: int) -> str:
        """Returns the keys with columns of ``step`` seconds. Cached for a minute as JSON, which needs little memory."""
        minute = now() // 60
        cached_at, columns = self._cache.get(step, (0, '"shards": {}, "traffic": []'))
        if cached_at != minute:
            with suppress(RedkeepError):
                shards = history.read_metrics(self.file, self.name, since, step)
                traffic = history.read_traffic(self.file, self.name, since, step)
                rows = [{"time": at, **_traffic_json(figures)} for at, figures in traffic]
                columns = json.dumps({"shards": shards, "traffic": rows})[1:-1]
            self._cache[step] = minute, columns
        return columns

    def chart(self, hours: int) -> str:
        """Returns the chart data of the last 1, 24 or 720 hours, as JSON."""
        step = _COLUMN_SECONDS[hours]
        end = now()
        since = (end - hours * 3600) // step * step
        incidents, _ = self._read_incidents(since)
        outages = [o for i in incidents for o in i.outages]
        chart = {
            "from": since,
            "to": end,
            "step": step,
            "outages": [(o.shard, o.began, o.ended or end, self._duration(o.seconds(end))) for o in outages],
            "alone": [(shard, i.began, i.ended or end) for i in incidents for shard in i.without_replica],
        }
        # The columns are already JSON text, so they are inserted before the closing brace.
        return f"{json.dumps(chart)[:-1]}, {self._columns_json(since, step)}}}"

    def metrics(self) -> str:
        """Returns Redkeep's own metrics for Prometheus. redis_exporter provides the others."""
        updated, name = self.state.get("looked", 0), f'deployment="{self.name}"'
        lines = [f"redkeep_watch_last_look_seconds{{{name}}} {updated:.0f}"]
        # Omit stale and unknown values: they could make a failed deployment look healthy.
        shards = self.state["shards"] if now() - updated < _STALE_SECONDS else ()
        for shard in shards:
            labels = f'{{{name},shard="{shard["number"]}"}}'
            values = {
                "writable": int(shard["writable"]),
                "replicas_missing": shard["missing"],
                "slowest_write_seconds": None if shard["slowest"] is None else shard["slowest"] / 1000,
                "memory_full_seconds": shard["full_in"]
                and round(self.memory_full_in.get(shard["number"]) or 0),
            }
            lines += [f"redkeep_shard_{key}{labels} {v}" for key, v in values.items() if v is not None]
        if shards and (health := self.health) and self.managed:
            lines.append(f"redkeep_healthy{{{name}}} {int(health.good)}")
        for recipient, delivering in self.delivering.items():
            lines.append(f'redkeep_alerts_delivered{{{name},recipient="{recipient}"}} {int(delivering)}')
        return "\n".join([*lines, ""])


def _traffic_json(traffic: Traffic) -> dict[str, float | None]:
    figures = {
        key: getattr(traffic, key) for key in ("memory", "hit_rate", "evictions", "connections", "lag")
    }
    return {key: value and round(value, 3) for key, value in figures.items()}


def _certificate_names(certificate: Path, key: Path | None) -> list[str]:
    """Returns the host names and addresses of a certificate. Raises ``UsageError`` if it cannot be used."""
    from cryptography import x509

    try:
        ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER).load_cert_chain(certificate, key, password="")
        extensions = x509.load_pem_x509_certificate(certificate.read_bytes()).extensions
        names = extensions.get_extension_for_class(x509.SubjectAlternativeName).value
        return [str(name.value) for name in names]
    except (OSError, ValueError, x509.ExtensionNotFound) as error:
        raise UsageError(
            tr("the certificate or its key cannot be used: {error}", error=error),
            where=str(certificate),
            next=tr("use PEM files: --page-cert with a subjectAltName, and --page-key without a passphrase"),
        ) from None
