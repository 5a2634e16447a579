"""Renders a drill (a test with a deliberate fault) as an HTML page, from the template ``reports/drill.html``.

A ``record`` is a drill in its JSON form (``model/drill.py``). Its *window* is the time during which no write succeeded.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any

from redkeep.cli.htmlreport import page

#: Mode -> (outage in seconds after kill -9 of a primary, default cluster-node-timeout or down-after-milliseconds).
#: Measured with the defaults of Redis 7.0.15 on one machine, with a client writing every millisecond.
_OUTAGE_WITH_ENGINE_DEFAULTS = {"cluster": (17.9, 15_000), "sentinel": (30.6, 30_000)}
#: Height of a chart, and position of its middle line from the top.
_HEIGHT, _MIDDLE = 120, 70


def report(record: dict[str, Any], earlier_drills: Sequence[dict[str, Any]]) -> str:
    """Returns the HTML page. ``earlier_drills`` are the records before it, oldest first."""
    runs, lost = record["runs"], record["lost"]
    stale_reads = sum(run["stale_reads"] for run in runs)
    window_note = "affected shard"
    if len(runs) > 1:
        shortest, longest = (_duration(record[f"{which}_window_ms"]) for which in ("shortest", "longest"))
        window_note = f"median of {len(runs)}, {shortest} to {longest}"
    tiles = [  # the large numbers at the top of the page: (CSS class, value, label)
        ("", _duration(record["median_window_ms"]), f"without writes ({window_note})"),
        (
            "bad" if lost else "good",
            f"{lost:,}",
            f"of {sum(r['acknowledged'] for r in runs):,} acknowledged writes lost",
        ),
        ("bad" if stale_reads else "good", f"{stale_reads:,}", "stale reads"),
        (
            "",
            _duration(max((r["redundant_again_ms"] for r in runs), default=0.0)),
            "until every node was healthy again",
        ),
    ]
    values = {
        "began": record["began"],
        "mode": record["mode"],
        "engine": record["engine"],
        "detection": f"{record['settings']['detection_ms']:,} ms",
        "clients": str(record["settings"]["clients"]),
        "tiles": [{"kind": kind, "value": value, "what": what} for kind, value, what in tiles],
        "compared": _comparison_rows(record, earlier_drills),
        "libraries": [_library_values(n, run) for n, run in enumerate(runs, 1) if run.get("client")],
        "proxies": [
            {
                "run": number,
                "host": proxy["host"],
                "window": _duration(proxy["window_ms"]),
                "kind": "bad" if proxy["lost"] else "",
                **{name: f"{proxy[name]:,}" for name in ("acknowledged", "lost", "errors")},
            }
            for number, run in enumerate(runs, 1)
            for proxy in run.get("proxies", ())
        ],
        "runs": [_run_values(number, run, float(record["slice_ms"])) for number, run in enumerate(runs, 1)],
    }
    return page("drill.html", f"{record['fault']} on {record['name']}", values)


def _comparison_rows(
    record: dict[str, Any], earlier_drills: Sequence[dict[str, Any]]
) -> list[dict[str, str]]:
    """Compares this drill with the previous drill of the same fault, and with a server that has default settings."""
    drills = [("this drill", record)]
    comparable = [
        r for r in earlier_drills if r.get("fault") == record["fault"] and r.get("mode") == record["mode"]
    ]
    if comparable:
        began = str(comparable[-1]["began"]).replace("T", " ").removesuffix("Z")
        drills.append((f"previous drill, {began}", comparable[-1]))
    rows = [
        (
            what,
            drill["median_window_ms"],
            f"{drill['lost']:,}",
            drill.get("settings", {}).get("detection_ms", 0),
        )
        for what, drill in drills
    ]
    if record["mode"] in _OUTAGE_WITH_ENGINE_DEFAULTS and record["fault"] in (
        "primary-kill",
        "primary-hang",
        "host-loss",
    ):
        seconds, detection = _OUTAGE_WITH_ENGINE_DEFAULTS[record["mode"]]
        rows.append(("the engine's defaults (kill -9, Redis 7.0)", seconds * 1000, "", detection))
    return [
        {"what": what, "window": _duration(window), "lost": lost, "detection": f"{detection:,} ms"}
        for what, window, lost, detection in rows
    ]


def _library_values(number: int, run: dict[str, Any]) -> dict[str, Any]:
    """Compares the user's client library with the test client that is built into Redkeep."""
    client = run["client"]
    return {
        "run": number,
        "window": _duration(run["window_ms"]),
        "errors": f"{run['errors']:,}",
        "library": client["library"],
        "not_resumed_within": _duration(client["watched_ms"]) if client["window_ms"] is None else "",
        "client_window": _duration(client["window_ms"]) if client["window_ms"] else "under 250 ms",
        "failed": f"{client['failed']:,}",
        "client_errors": client["errors"][:3],
    }


def _run_values(number: int, run: dict[str, Any], slice_ms: float) -> dict[str, Any]:
    promotion = (
        "" if run["voted_ms"] is None else f"; a replica was primary after {_duration(run['voted_ms'])}"
    )
    summary = (
        f"No writes for {_duration(run['window_ms'])}{promotion}; {run['lost']:,} of {run['acknowledged']:,} "
        f"acknowledged writes lost; {run['errors']:,} errors; {run['stale_reads']:,} of {run['reads']:,} reads stale."
    )
    # A sample covers ``slice_ms`` milliseconds: (milliseconds since the fault, writes, highest latency, errors).
    samples = [s for shard in run["shards"] for s in shard["series"]] or [[0.0, 0, 0.0, 0]]
    times, writes, latencies, _ = zip(*samples, strict=True)
    first, last = min(times), max(times) + slice_ms
    max_writes, max_latency = max(writes) or 1, max(latencies) or 1
    shards = [
        {
            "shard": shard["shard"],
            "window": _duration(shard["window_ms"]),
            "lost": f"{shard['lost']:,}",
            "chart": _chart(shard, run["events"], (first, last), (max_writes, max_latency), slice_ms),
            "first": f"{first / 1000:.1f}",
            "last": f"{last / 1000:+.1f}",
            "max_writes": f"{max_writes * 1000 / slice_ms:,.0f}",
            "max_latency": f"{max_latency:,.0f}",
        }
        for shard in run["shards"]
    ]
    return {
        "number": number,
        "fault": run["fault"],
        "subject": run["subject"],
        "summary": summary,
        "shards": shards,
        "events": [
            {"at": f"{e['at_ms']:,.0f} ms", "node": e["node"], "what": e["what"]} for e in run["events"]
        ],
        "count": len(run["events"]),
        "opened": " open" if len(run["events"]) <= 20 else "",
    }


def _chart(
    shard: dict[str, Any],
    events: Sequence[dict[str, Any]],
    span: tuple[float, float],
    maxima: tuple[float, float],
    slice_ms: float,
) -> dict[str, Any]:
    """Draws acknowledged writes above the middle line, latency below it, and errors on it. The outage is shaded.

    ``span`` is the first and last time in milliseconds. ``maxima`` are the writes and latency at full bar height.
    """
    (first, last), (max_writes, max_latency) = span, maxima
    scale = 1000 / (last - first)
    width = max(slice_ms * scale, 0.6)
    shapes: list[dict[str, Any]] = []

    def bar(x: float, y: float, bar_width: float, bar_height: float, color: str, pale: bool = False) -> None:
        sizes = {"x": x, "y": y, "width": bar_width, "height": bar_height}
        shapes.append({name: f"{size:.1f}" for name, size in sizes.items()} | {"color": color, "pale": pale})

    def line(at_ms: float, color: str, thickness: int, note: str) -> None:
        shapes.append(
            {"x": f"{(at_ms - first) * scale:.1f}", "color": color, "width": thickness, "note": note}
        )

    outage_ms = shard["window_ms"] if shard["errors"] else 0.0
    bar(-first * scale, 0, outage_ms * scale, _HEIGHT, "--bad", pale=True)
    line(0, "--bad", 3, "the fault")
    for at, acknowledged, latency, errors in shard["series"]:
        x = (at - first) * scale
        if acknowledged:
            bar_height = acknowledged / max_writes * (_MIDDLE - 4)
            bar(x, _MIDDLE - bar_height, width, bar_height, "--ack")
            bar(x, _MIDDLE, width, latency / max_latency * (_HEIGHT - _MIDDLE - 4), "--late")
        if errors:
            bar(x, _MIDDLE - 3, max(width, 1.5), 6, "--bad")
    for event in events:
        line(event["at_ms"], "--mark", 1, f"{event['at_ms']:,.0f} ms: {event['node']} {event['what']}")
    return {"height": _HEIGHT, "shapes": shapes}


def _duration(milliseconds: float) -> str:
    return f"{milliseconds / 1000:,.2f} s" if milliseconds >= 1000 else f"{milliseconds:,.0f} ms"
