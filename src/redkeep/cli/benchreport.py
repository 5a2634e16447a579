"""Formats the results of ``redkeep bench`` as text and as an HTML page with plots.

Each ``result`` is the document that ``--json`` prints. The load rises in steps, and these keys describe one server:

- ``engine``: a list of the server's measurements, one for each step
- ``knee``: the last step with low latency, if there is one
- ``most``: the measurement of the maximum throughput, without a rate limit
"""

from __future__ import annotations

import math
from collections.abc import Sequence
from statistics import median
from typing import Any

from redkeep.cli.htmlreport import page
from redkeep.cli.output import clean, wrapped
from redkeep.model.typed.sizes import human

_METRICS = {
    "throughput": "operations a second",
    "cpu_us": "CPU time per operation, µs",
    "p50_ms": "median latency, ms",
    "p99_ms": "99th percentile latency, ms",
}
#: Latency percentile -> CSS variable with its color in the plot.
_LATENCIES = {"p50_ms": "--good", "p99_ms": "--ack", "p999_ms": "--bad"}
#: Size of a plot in SVG units. The bare numbers in the plotting code are margins in these units.
_WIDTH, _HEIGHT = 1000, 300
#: Key of a measurement of the host -> (label, format of the value).
_HOST_METRICS = {
    "cpu": ("processor", "{}"),
    "vcpus": ("vCPU", "{}"),
    "threads_per_core": ("threads per core", "{}"),
    "cpu_events_per_second": ("processor speed (sysbench)", "{:,.0f} events/s"),
    "memory_mib_per_second": ("memory, random 1 KiB (sysbench)", "{:,.0f} MiB/s"),
    "fsync_p50_ms": ("fsync, median (fio)", "{:.2f} ms"),
    "fsync_p99_ms": ("fsync, 99th percentile (fio)", "{:.2f} ms"),
    "longest_pause_ms": ("longest pause of a busy program", "{:.1f} ms"),
    "steal_percent": ("time taken by other guests (steal)", "{} %"),
    "clock_source": ("clock source", "{}"),
    "round_trip_p50_us": ("round trip, median (sockperf)", "{:.0f} µs"),
    "round_trip_p99_us": ("round trip, 99th percentile (sockperf)", "{:.0f} µs"),
    "gbit_per_second": ("bandwidth (iperf3)", "{} Gbit/s"),
    "packets_per_second": ("packets (iperf3)", "{:,} a second"),
}


def measured_text(result: dict[str, Any]) -> str:
    maximum, knee, source = result["most"], result["knee"], result["load_from"]
    source = "this computer" if source == "local" else source
    send_delay_ms = max(step["generator_late_p99_ms"] for step in result["engine"])
    text = f"At most {maximum['throughput']:,} operations a second. "
    text += (
        f"Latency stays low up to {knee['load']:,} operations a second."
        if knee
        else "Latency is high under any load."
    )
    lines = [wrapped(f"{result['name']}, {result['server']}, with load from {source}:"), wrapped(text), ""]
    lines.append(f"{'operations/s':>12}{'median':>12}{'99 %':>12}{'99.9 %':>12}")
    for step in result["engine"]:
        lines.append(f"{step['load']:>12,}" + "".join(f"{step[name]:>9,.2f} ms" for name in _LATENCIES))
    if maximum["server_busy"] < 0.8:
        text = f"The server was busy only {maximum['server_busy']:.0%} of the time, so something else is the bottleneck: "
        text += "other programs, the network, or the computer that generates the load (change it with --from HOST)."
        lines += ["", wrapped(text)]
    if send_delay_ms > 1:
        text = (
            f"Requests were sent up to {send_delay_ms:.0f} ms late, because other programs kept {source} busy. The "
            "latencies include this delay."
        )
        lines += ["", wrapped(text)]
    host = [f"{value:>16}  {name}" for name, value in _host_rows(result["host"]) if name != "processor"]
    return "\n".join([*lines, "", *host, *_install_hint(result["host"])]).rstrip()


def _host_rows(host: dict[str, Any]) -> list[tuple[str, str]]:
    rows = [
        (name, form.format(host[key]))
        for key, (name, form) in _HOST_METRICS.items()
        if host.get(key) is not None
    ]
    return [*rows, ("memory", human(host["memory_bytes"]))] if host else []


def _install_hint(*hosts: dict[str, Any]) -> list[str]:
    # "missing" lists the tools that are not installed for the host tests, "missing_between" for the network test.
    tools = {t for host in hosts for key in ("missing", "missing_between") for t in host.get(key, ())}
    text = f"For more measurements, run on the tested host: apt-get install {' '.join(sorted(tools))}"
    return ["", wrapped(text)] if tools else []


def compared_text(result: dict[str, Any]) -> str:
    lines = [f"A: {clean(result['a'])}", f"B: {clean(result['b'])}", "", wrapped(result["sentence"]), ""]
    lines.append(f"{'':<33}{'A':>11}{'B':>11}  B is better by")
    for name, title in _METRICS.items():
        figure = result["figures"][name]
        low, high = figure["interval_percent"]
        a, b = (f"{figure[side]:>11,.{0 if name == 'throughput' else 2}f}" for side in "ab")
        lines.append(f"{title:<33}{a}{b}  {low:+.0f} to {high:+.0f} %")
    return "\n".join([*lines, *_install_hint(*result["hosts"])])


def measured_page(result: dict[str, Any]) -> str:
    """Returns the page for one server. It plots the latency, on a logarithmic scale, against the load."""
    steps = result["engine"]
    latencies = [max(step[name], 0.001) for step in steps for name in _LATENCIES]
    low, high = math.log10(min(latencies)), math.log10(max(latencies) * 1.2)

    def x(load: float) -> float:
        return 60 + (_WIDTH - 100) * load / float(steps[-1]["load"])

    def y(latency: float) -> float:
        return _HEIGHT - 25 - (_HEIGHT - 40) * (math.log10(max(latency, 0.001)) - low) / (high - low)

    shapes = [
        f"<line x1=60 x2={_WIDTH} y1={y(10**n):.1f} y2={y(10**n):.1f} stroke='var(--line)'/>"
        f"<text x=55 y={y(10**n) + 4:.1f} text-anchor=end>{10**n:g} ms</text>"
        for n in range(math.ceil(low), math.floor(high) + 1)
    ]
    shapes += [
        f"<text x={x(s['load']):.0f} y={_HEIGHT - 5} text-anchor=middle>{s['load']:,}</text>" for s in steps
    ]
    for name, color in _LATENCIES.items():
        points = " ".join(f"{x(step['load']):.1f},{y(step[name]):.1f}" for step in steps)
        shapes.append(f"<polyline points='{points}' fill=none stroke='var({color})' stroke-width=2 />")
    if result["knee"]:
        at = f"{x(result['knee']['load']):.1f}"
        line = f"<line x1={at} x2={at} y1=0 y2={_HEIGHT - 20} stroke='var(--mark)' stroke-dasharray=4 />"
        shapes.append(line)
    values = {"measured": True, "most": f"{result['most']['throughput']:,}", "plot": _plot(shapes, _HEIGHT)}
    hosts = _host_table([result["host"]], [result["name"]])
    return page("bench.html", f"{result['name']}: redkeep bench", result | values | hosts)


def compared_page(result: dict[str, Any]) -> str:
    """Returns the page that compares two servers, with one plot for each metric."""
    figures = []
    for name, title in _METRICS.items():
        low, high = result["figures"][name]["interval_percent"]
        rows = [[r[name] for r in result["rounds"] if r["of"] == side] for side in "ab"]
        figures.append({"what": title, "plot": _dot_plot(rows), "better": f"{low:+.1f} to {high:+.1f} %"})
    values = {"measured": False, "figures": figures} | _host_table(result["hosts"], ["A", "B"])
    return page("bench.html", "redkeep bench compare", result | values)


def _dot_plot(rows: Sequence[Sequence[float]]) -> str:
    """Plots one row of points per server, with a line at their median. Both rows have the same scale, from 0."""
    maximum = max(max(row) for row in rows) * 1.02 or 1
    shapes = []
    for number, row in enumerate(rows):
        top = 15 + 45 * number
        shapes.append(f"<text x=5 y={top + 14}>{'AB'[number]}</text>")
        for i, value in enumerate(row):  # the points get different heights, so that equal values stay visible
            place = f"cx={30 + (_WIDTH - 40) * value / maximum:.1f} cy={top + i * 7 % 20}"
            shapes.append(f"<circle {place} r=4 fill='var(--ack)' opacity=.45></circle>")
        at = 30 + (_WIDTH - 40) * median(row) / maximum
        place = f"x1={at:.1f} x2={at:.1f} y1={top - 8} y2={top + 28}"
        shapes.append(f"<line {place} stroke='var(--bad)' stroke-width=3 />")
        shapes.append(f"<text x={min(at + 6, _WIDTH - 70):.1f} y={top + 32}>{median(row):,.5g}</text>")
    return _plot(shapes, 110)


def _plot(shapes: Sequence[str], height: int) -> str:
    """The template does not escape a plot, so the shapes must contain no text from a server or user."""
    style = "height:auto;font-size:13px;fill:var(--soft)"
    return f"<svg viewBox='0 0 {_WIDTH} {height}' style='{style}' role=img>{''.join(shapes)}</svg>"


def _host_table(hosts: Sequence[dict[str, Any]], names: list[str]) -> dict[str, Any]:
    columns = [dict(_host_rows(host)) for host in hosts]
    labels = dict.fromkeys(name for host in columns for name in host)
    return {
        "names": names,
        "facts": [{"what": name, "cells": [host.get(name, "") for host in columns]} for name in labels],
    }
