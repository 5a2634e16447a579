"""Runs ``redkeep keys`` and ``redkeep top``, for the alerts about memory and for the page.

Both put some load on the servers. So ``top`` runs only while the page is open, and ``keys`` only for the page
or for a memory that can become full.
"""

from __future__ import annotations

import time
from collections.abc import Callable, Collection, Coroutine, Iterator, Mapping, Sequence
from typing import TYPE_CHECKING, Any

from redkeep.messages import joined, tr
from redkeep.messages.language import CHINESE
from redkeep.messages.translation import translated
from redkeep.model.typed.sizes import human
from redkeep.watch import clock
from redkeep.watch.alerts.texts import Texts
from redkeep.watch.deployments import WatchedDeployment, with_chinese
from redkeep.watch.health.checkups import Checkup
from redkeep.watch.history.store import History, PatternSample
from redkeep.watch.probes.probe import Probe

if TYPE_CHECKING:
    from redkeep.watch.page.content import StatusPage

#: Seconds between runs of redkeep keys: normally, while the page is open, and while the memory changes quickly.
_KEYS_INTERVAL_S, _KEYS_FOR_PAGE_S, _KEYS_ON_CHANGE_S = 3600.0, 600.0, 30.0
#: The memory has changed if it differs by this fraction, and by more than these bytes, from that at the last run.
_CHANGE, _MIN_CHANGE_BYTES = 0.1, 2**20
#: Seconds between runs of redkeep top while the page is open.
_TOP_INTERVAL_S = 20.0
#: Seconds after its last request for which the page counts as open.
_OPEN_S = 30.0
#: Seconds after writes began to fail for which the alert about full memory waits for redkeep keys.
_MAX_ALERT_DELAY_S = 8.0
#: A pattern has grown if its growth is at least this fraction of its size. Samples differ by a few percent.
_MIN_GROWTH = 0.15
#: A pattern with a smaller fraction of the memory is no cause.
_MIN_SHARE = 0.02
#: The number of patterns that are stored, the rows of a table on the page, and the characters of a name and a sentence.
_STORED_PATTERNS, _ROWS, _MAX_NAME, _MAX_SENTENCE = 100, 5, 80, 400
_LARGEST_PART = {
    "clients": tr("Buffers of clients take most memory: {size}."),
    "scripts": tr("Cached scripts take most memory: {size}."),
    "replication": tr("Replication buffers take most memory: {size}."),
}


class UsageWatcher:
    def __init__(self, history: History, page: StatusPage | None, on_keys: Callable[[], None]) -> None:
        """``on_keys`` is called after each run of ``redkeep keys``."""
        self._history, self._page, self._on_keys = history, page, on_keys
        self._keys, self._top = Checkup("keys"), Checkup("top")
        #: whether ``redkeep keys`` is wanted, and has not run yet
        self.awaited = False
        #: the memory of the primaries, and the time, when the last run of ``redkeep keys`` began
        self._memory_at_run, self._measured_at = 0, 0.0
        self._ran_when_full = False
        #: whether the alert about full memory was sent before its cause was known
        self.cause_is_owed = False
        #: since when a shard refuses writes because its memory is full
        self._full_since: float | None = None
        #: the largest growth first: pattern, bytes, and the time since which it has grown
        self._growth: list[tuple[str, int, float]] = []

    def due(
        self, deployment: WatchedDeployment, probes: Collection[Probe]
    ) -> Iterator[Coroutine[Any, Any, None]]:
        """Yields the work that the caller has to start now."""
        self._full_since = max((since for probe in probes if (since := probe.full_since)), default=None)
        down = any(probe.down for probe in probes)
        is_open = bool(self._page and time.monotonic() - self._page.requested < _OPEN_S)
        can_fill = any(probe.maxmemory and not probe.evicts for probe in probes)
        wanted = bool(self._full_since) or ((is_open or can_fill) and not down)
        self.awaited = wanted and not self._keys.runs
        memory = sum(probe.memory or 0 for probe in probes)
        pause = _KEYS_FOR_PAGE_S if is_open else _KEYS_INTERVAL_S
        if self._is_outdated():
            pause = 0.0
        elif not down and abs(memory - self._memory_at_run) > max(_MIN_CHANGE_BYTES, memory * _CHANGE):
            pause = pause if self._keys.error else _KEYS_ON_CHANGE_S
        if wanted and self._keys.start_if_due(pause):
            self._memory_at_run = memory
            yield self._run_keys(deployment)
        if self._page and is_open and self._top.start_if_due(_TOP_INTERVAL_S):
            yield self._run_top(deployment, self._page)

    @property
    def inspects_keys(self) -> bool:
        return self._keys.running or self._top.running

    def _is_outdated(self) -> bool:
        """Whether the memory became full after the last run. A memory at its limit does that many times a minute."""
        if self._ran_when_full and clock.now() - self._measured_at < _KEYS_ON_CHANGE_S:
            return False
        return bool(self._full_since and self._full_since > self._measured_at)

    def holds_alert(self) -> bool:
        """Whether the alert about full memory should wait a moment, because its cause is being measured."""
        if not self._is_outdated():
            return False
        self.cause_is_owed = clock.now() - (self._full_since or 0) >= _MAX_ALERT_DELAY_S
        return not self.cause_is_owed

    def cause(self, texts: Texts) -> str:
        """Says in one line what has grown, or else what is largest. Empty if that is not known."""
        report = self._keys.result
        if not report or self._is_outdated():
            return ""
        process = report["process"] or {"keys": 0}
        part = max(("keys", "clients", "scripts", "replication"), key=lambda name: process.get(name, 0))
        if part != "keys" and process[part] > max(process["used"] / 2, _MIN_CHANGE_BYTES):
            return texts.tr(_LARGEST_PART[part], size=human(process[part]))
        patterns = {p["pattern"]: p for p in report["patterns"]}
        if self._growth:
            name, grown, since = self._growth[0]
            span = texts.duration(max(1.0, self._measured_at - since))
            text = texts.tr(
                "The keys {pattern} grew by {growth} in {duration}, to {size}",
                pattern=_shown(name),
                growth=human(grown),
                duration=span,
                size=human(patterns[name]["bytes"]),
            )
        elif patterns:
            name = next(iter(patterns))
            text = texts.tr(
                "The keys {pattern} take most memory: {size}",
                pattern=_shown(name),
                size=human(patterns[name]["bytes"]),
            )
        else:
            return ""
        if patterns[name]["bytes"] < process.get("used", 0) * _MIN_SHARE:
            return ""
        lasting = patterns[name]["without_expiry"] == patterns[name]["keys"]
        return texts.sentence(texts.tr("{text}, and they never expire", text=text) if lasting else text)

    async def _run_keys(self, deployment: WatchedDeployment) -> None:
        began, full = clock.now(), bool(self._full_since)
        await self._keys.run(deployment)
        self._measured_at, self._ran_when_full, self.awaited = began, full, False
        if report := self._keys.result:
            sizes = {p["pattern"]: p["bytes"] for p in report["patterns"][:_STORED_PATTERNS]}
            self._growth = growth(self._history.save_patterns(sizes), sizes)
        if self._page:
            summary = _keys_summary(report, self._growth) if report else {"error": self._keys.error}
            self._page.show_usage("keys", summary)
        self._on_keys()

    async def _run_top(self, deployment: WatchedDeployment, page: StatusPage) -> None:
        await self._top.run(deployment)
        report = self._top.result
        page.show_usage("top", _top_summary(report) if report else {"error": self._top.error})


def growth(earlier: Sequence[PatternSample], sizes: Mapping[str, int]) -> list[tuple[str, int, float]]:
    """Compares the sizes with the oldest of the samples in which the keys took little memory."""
    if not earlier:
        return []
    lowest = min(sum(sample.values()) for _, sample in earlier)
    since, before = next(pair for pair in earlier if sum(pair[1].values()) <= lowest * 1.05)
    grown = ((name, size - before.get(name, 0), since) for name, size in sizes.items())
    floor = sum(sizes.values()) * 0.02
    return sorted((g for g in grown if g[1] > max(floor, sizes[g[0]] * _MIN_GROWTH)), key=lambda g: -g[1])


def _keys_summary(report: Mapping[str, Any], grown: Sequence[tuple[str, int, float]]) -> dict[str, Any]:
    """Returns what ``web/usage.js`` shows."""
    growth_of = {name: size for name, size, _ in grown}
    return {
        "time": clock.now(),
        **{name: report[name] for name in ("keys", "bytes", "exact", "process")},
        "patterns": [
            p | {"pattern": _shown(p["pattern"]), "growth": growth_of.get(p["pattern"])}
            for p in report["patterns"][:_ROWS]
        ],
        "growth_since": grown[0][2] if grown else None,
        "largest": [key | {"key": _shown(key["key"])} for key in report["largest"][:3]],
        "not_seen": [_sentence(text) for text in report["not_seen"][:3]],
    }


def _top_summary(report: Mapping[str, Any]) -> dict[str, Any]:
    servers = report["servers"]
    findings = [_sentence(joined(": ", [f["subject"], f["evidence"]])) for f in report["findings"][:2]]
    return {
        "time": clock.now(),
        "commands_per_second": sum(server["commands_per_second"] for server in servers) if servers else None,
        "busy_share": max((server["busy_share"] for server in servers), default=None),
        "findings": findings,
        "commands": [
            c | {"name": _shown(c["name"])} for c in report["commands"][:_ROWS] if c["time_share"] >= 0.005
        ],
        "hot_keys": [key | {"key": _shown(key["key"])} for key in report["hot_keys"][:3]],
        "slowest": [
            c | {"name": _shown(c["name"])}
            for c in sorted(report["commands"], key=lambda c: -c["microseconds_per_call"])[:3]
            if c["microseconds_per_call"]
        ],
        "slow_log": [
            c | {"name": _shown(c["name"]), "key": _shown(c["key"])} for c in report["slow_commands"][:_ROWS]
        ],
        "clients": [
            {"client": _shown(f"{c['address']} {c['name']}".strip()), "connections": c["connections"]}
            for c in report["clients"][:3]
        ],
        "not_seen": [_sentence(text) for text in report["not_seen"][:3]],
    }


def _sentence(text: str) -> str:
    return with_chinese(_shown(text, _MAX_SENTENCE), _shown(translated(text, CHINESE), _MAX_SENTENCE))


def _shown(name: str, limit: int = _MAX_NAME) -> str:
    """Names are the users' text. A line feed must not start a new line of a message."""
    text = "".join(c if c.isprintable() else ascii(c)[1:-1] for c in name[:limit])
    return text + "…" * (len(name) > limit)
