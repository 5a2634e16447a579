"""Serves the read-only status page of ``redkeep watch`` from a separate thread.

The page is in ``web/``. It polls ``/state`` and ``/band`` (the chart data) every second. ``/metrics`` is for
Prometheus.
"""

from __future__ import annotations

import asyncio
import socket
import threading
from collections.abc import Callable, Collection
from contextlib import suppress
from dataclasses import dataclass, field
from importlib.resources import files
from pathlib import Path
from typing import TYPE_CHECKING, Any

from redkeep.errors import RedkeepError, UsageError
from redkeep.watch import history
from redkeep.watch.clock import now
from redkeep.watch.texts import Words

if TYPE_CHECKING:
    from starlette.requests import Request
    from starlette.responses import Response

    from redkeep.model.spec import Spec
    from redkeep.watch.history import Columns
    from redkeep.watch.incidents import Incident
    from redkeep.watch.probe import Probe

PORT = 7777
#: Hours that the page can show, and the seconds that one column stands for.
_STEPS = {1: 60, 24: 600, 720: 4 * 3600}
#: Seconds after which the state is stale, as in ``page.js``.
_STALE_SECONDS = 30
_TYPES = {
    "html": "text/html; charset=utf-8",
    "css": "text/css",
    "js": "text/javascript",
    "woff2": "font/woff2",
}
_FILES = ("index.html", "page.css", "page.js", "text.woff2", "bold.woff2", "mono.woff2")
_HEADERS = {
    # No external resources or inline scripts: node names and logs are untrusted.
    "Content-Security-Policy": "default-src 'self'; img-src data:; frame-ancestors 'none'",
    "Cache-Control": "no-store",
    "X-Content-Type-Options": "nosniff",
}


@dataclass
class StatusPage:
    spec: Spec
    file: Path
    port: int = PORT
    state: dict[str, Any] = field(default_factory=dict)
    #: shard -> seconds until its memory is full
    full: dict[int, float | None] = field(default_factory=dict)
    #: none before the first redkeep check, and after an incident until the next one
    findings: list[dict[str, str]] | None = None
    #: language -> message formatter
    words: dict[str, Words] = field(default_factory=lambda: {"en": Words("en"), "zh": Words("zh")})
    #: cache: seconds per column -> (minute of the last read, columns)
    _cache: dict[int, tuple[float, Columns]] = field(default_factory=dict)

    def start(self) -> str:
        """Starts the server and returns its URL. Raises ``RedkeepError`` if the port is in use or a package is
        missing.
        """
        try:
            import uvicorn
            from starlette.applications import Starlette
            from starlette.middleware import Middleware
            from starlette.middleware.trustedhost import TrustedHostMiddleware
            from starlette.routing import Route
        except ImportError as error:
            raise RedkeepError(
                f"the page needs {error.name}, which is not installed",
                where="redkeep watch --page",
                next="pip install 'redkeep[watch]'",
            ) from None
        listening = socket.socket()
        listening.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        try:
            listening.bind(("127.0.0.1", self.port))
        except OSError as error:
            raise UsageError(
                f"the page cannot use port {self.port}: {error.strerror}",
                where="redkeep watch --page",
                next=f"another port: redkeep watch --page {self.port + 1}",
            ) from None
        app = Starlette(
            routes=[
                Route("/state", self._state),
                Route("/band", self._band),
                Route("/metrics", self._metrics),
                Route("/", _static),
                Route("/{name}", _static),
            ],
            # Prevents DNS rebinding, which would let any website read this page.
            middleware=[Middleware(TrustedHostMiddleware, allowed_hosts=["127.0.0.1", "localhost"])],
        )
        server = uvicorn.Server(uvicorn.Config(app, log_level="error", access_log=False, lifespan="off"))
        thread = threading.Thread(target=lambda: asyncio.run(server.serve([listening])), daemon=True)
        thread.start()
        return f"http://127.0.0.1:{listening.getsockname()[1]}"

    def show(self, probes: Collection[Probe], incident: Incident | None, engine: str) -> None:
        """Updates the displayed state from the probes."""
        down = [p.shard for p in probes if p.down_since is not None]
        alone = [p.shard for p in probes if p.alone_since is not None]
        unseen = incident is not None and bool(incident.down) and incident.unseen
        self.state = {
            "name": self.spec.name,
            "engine": engine,
            "looked": now(),
            "state": "error" if down else "warning" if alone else "ok",
            "sentence": self._translated(
                lambda words: words.sentence(len(probes), down, alone, unseen=unseen)
            ),
            "reason": self._translated(lambda words: words.since(incident) if incident else ""),
            "shards": [self._shard(probe) for probe in probes],
        }

    def check(self, findings: list[dict[str, str]]) -> None:
        """Stores the errors and warnings of ``redkeep check``. Their Chinese text is the summary of the rule's page."""
        pages = files("redkeep").joinpath("pages", "zh")
        self.findings = [
            finding
            | {"zh": pages.joinpath(f"{finding['rule']}.md").read_text(encoding="utf-8").split("\n\n")[1]}
            for finding in findings
            if finding["severity"] != "info"
        ]

    def _shard(self, probe: Probe) -> dict[str, Any]:
        def role(name: str) -> str:
            return "silent" if name in probe.silent else "primary" if name == probe.primary else "replica"

        full = self.full.get(probe.shard)
        return {
            "number": probe.shard,
            "nodes": [{"name": name, "role": role(name)} for name in probe.nodes],
            "writable": probe.down_since is None,
            "missing": probe.missing,
            "commands": probe.commands,
            "slowest": round(probe.slowest * 1000),
            "memory": probe.memory,
            "limit": probe.limit,
            "full_in": self._length(full) if full is not None else None,
        }

    def _length(self, seconds: float) -> dict[str, object]:
        return self._translated(lambda words: words.length(seconds))

    def _translated(self, text: Callable[[Words], object]) -> dict[str, object]:
        return {code: text(words) for code, words in self.words.items()}

    def _incident(self, incident: Incident) -> dict[str, Any]:
        planned = f"{incident.planned}: " if incident.planned else ""
        return {
            "began": incident.began,
            "lost": bool(incident.outages),
            "text": self._translated(lambda words: planned + words.summary(incident)),
            "steps": self._translated(lambda words: words.steps(incident)[:14]),
        }

    async def _state(self, _request: Request) -> Response:
        incidents = self._incidents(now() - history.RETENTION)
        age = now() - self.state.get("looked", 0)  # the browser's clock may be wrong
        return _json(
            {
                **self.state,
                "age": age,
                "incidents": [self._incident(incident) for incident in incidents[:-31:-1]],
                "findings": self.findings,
            }
        )

    def _incidents(self, since: float) -> list[Incident]:
        """Returns an empty list if the history is unreadable, so that the page still shows the current state."""
        try:
            return history.read(self.file, self.spec.name, since)[0]
        except RedkeepError:
            return []

    def _minutes(self, since: float, step: int) -> Columns:
        """Returns the metrics, cached for a minute: reading 30 days of a large Cluster takes a second."""
        minute = now() // 60
        cached_at, columns = self._cache.get(step, (0, {}))
        if cached_at != minute:
            with suppress(RedkeepError):
                columns = history.minutes(self.file, self.spec.name, since, step)
            self._cache[step] = minute, columns
        return columns

    async def _band(self, request: Request) -> Response:
        hours = {"24": 24, "720": 720}.get(request.query_params.get("hours", ""), 1)
        step = _STEPS[hours]
        end = now()
        since = (end - hours * 3600) // step * step
        incidents = self._incidents(since)
        outages = [o for i in incidents for o in i.outages]
        return _json(
            {
                "from": since,
                "to": end,
                "step": step,
                "shards": self._minutes(since, step),
                "outages": [
                    (o.shard, o.began, o.ended or end, self._length(o.seconds(end))) for o in outages
                ],
                "alone": [(shard, i.began, i.ended or end) for i in incidents for shard in i.alone],
            }
        )

    async def _metrics(self, _: Request) -> Response:
        """Serves Redkeep's own metrics; redis_exporter provides the rest."""
        from starlette.responses import PlainTextResponse

        updated, name = self.state.get("looked", 0), f'deployment="{self.spec.name}"'
        lines = [f"redkeep_watch_last_look_seconds{{{name}}} {updated:.0f}"]
        # Omit stale values: they could make a failed deployment look healthy.
        for shard in self.state["shards"] if now() - updated < _STALE_SECONDS else ():
            labels = f'{{{name},shard="{shard["number"]}"}}'
            lines += [
                f"redkeep_shard_writable{labels} {int(shard['writable'])}",
                f"redkeep_shard_replicas_missing{labels} {shard['missing']}",
                f"redkeep_shard_slowest_write_seconds{labels} {shard['slowest'] / 1000}",
            ]
            if (full := self.full.get(shard["number"])) is not None:
                lines.append(f"redkeep_shard_memory_full_seconds{labels} {full:.0f}")
        return PlainTextResponse("\n".join([*lines, ""]), headers=_HEADERS)


async def _static(request: Request) -> Response:
    from starlette.responses import Response

    name = request.path_params.get("name", "index.html")
    kind = name.rpartition(".")[2]
    if name not in _FILES:
        return Response(status_code=404)
    text = files("redkeep.watch").joinpath("web", name).read_bytes()
    return Response(text, media_type=_TYPES[kind], headers=_HEADERS)


def _json(content: object) -> Response:
    from starlette.responses import JSONResponse

    return JSONResponse(content, headers=_HEADERS)
