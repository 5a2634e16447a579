"""Benchmarks a host with fio, sysbench, iperf3 and sockperf. Tools that are not installed are reported and skipped."""

from __future__ import annotations

import contextlib
import json
import re
import shlex
from typing import TYPE_CHECKING, Any

from redkeep.hostscripts import invocation

if TYPE_CHECKING:
    from redkeep.hosts.base import Host

_TEST_SECONDS = 2
#: Tool -> its shell command. Each command runs in an empty folder of its own.
_TOOLS = {
    "fio": "fio --name=f --rw=write --bs=4k --size=64m --fdatasync=1 --time_based --output-format=json "
    f"--runtime={_TEST_SECONDS}",
    "sysbench": f"sysbench cpu --threads=1 --time={_TEST_SECONDS} run; sysbench memory --threads=1 --time={_TEST_SECONDS} "
    "--memory-block-size=1K --memory-access-mode=rnd --memory-total-size=1T run",
}


async def measure_host(host: Host, cli: str) -> dict[str, Any]:
    """Returns the host's metrics. The entry "missing" lists the tools that are not installed.

    ``cli`` is the path of valkey-cli on the host.
    """
    hardware = await _run(host, invocation("bench/hardware"))
    cpu, vcpus, siblings, memory, clock, counters_before = hardware.split("\n")[:6]
    thread_ranges = [part.split("-") for part in siblings.split(",") if part]
    metrics: dict[str, Any] = {
        "cpu": cpu,
        "vcpus": int(vcpus),
        "threads_per_core": sum(int(r[-1]) - int(r[0]) + 1 for r in thread_ranges) or None,
        "memory_bytes": int(memory) * 1024,
        "clock_source": clock,
    }
    # valkey-cli prints "Max latency so far: N microseconds."
    pauses_us = re.findall(
        r"far: (\d+)", await _run(host, f"{shlex.quote(cli)} --intrinsic-latency {_TEST_SECONDS}")
    )
    if pauses_us:
        metrics["longest_pause_ms"] = int(pauses_us[-1]) / 1000
    outputs, metrics["missing"] = await _run_tools(host, _TOOLS)
    with contextlib.suppress(ValueError, LookupError):
        text = outputs["fio"]
        percentiles = json.loads(text[text.index("{") :])["jobs"][0]["sync"]["lat_ns"]["percentile"]
        metrics |= {f"fsync_p{p}_ms": percentiles[f"{p}.000000"] / 1e6 for p in (50, 99)}
    for name, pattern in (
        ("cpu_events_per_second", r"events per second: *([\d.]+)"),
        ("memory_mib_per_second", r"\(([\d.]+) MiB/sec"),
    ):
        if match := re.search(pattern, outputs["sysbench"]):
            metrics[name] = float(match[1])
    # fields of /proc/stat (proc(5)): user nice system idle iowait irq softirq steal
    counters_after = (await _run(host, "head -n 1 /proc/stat")).split()[1:9]
    ticks = [int(b) - int(a) for a, b in zip(counters_before.split()[1:9], counters_after, strict=True)]
    metrics["steal_percent"] = round(100 * ticks[7] / max(1, sum(ticks)), 1)
    return metrics


async def measure_network(source: Host, host: Host, address: str, port: int) -> dict[str, Any]:
    """Measures bandwidth, packet rate and round-trip time from ``source`` to ``host`` at ``address``.

    In the result, ``missing_between`` lists the network tools that are not installed on ``source``.
    """
    metrics: dict[str, Any] = {}
    client_options = f"-c {address} -p {port} -t {_TEST_SECONDS}"
    session = await host.start(invocation("bench/listeners", ADDRESS=address, PORT=port))
    await session.line(timeout=20)
    commands = {
        "iperf3": f"iperf3 -J {client_options}; iperf3 -J -u -b 0 -l 64 {client_options}",
        "sockperf": f"sockperf ping-pong --tcp --full-rtt -i {address} -p {port + 1} -t {_TEST_SECONDS}",
    }
    try:
        outputs, metrics["missing_between"] = await _run_tools(source, commands)
    finally:
        await session.close()
    with contextlib.suppress(ValueError, LookupError):
        tcp, tcp_json_end = json.JSONDecoder().raw_decode(outputs["iperf3"])
        metrics["gbit_per_second"] = round(tcp["end"]["sum_received"]["bits_per_second"] / 1e9, 2)
        udp = json.loads(outputs["iperf3"][tcp_json_end:])["end"]["sum"]
        metrics["packets_per_second"] = round((udp["packets"] - udp["lost_packets"]) / udp["seconds"])
    for percentile in (50, 99):
        if match := re.search(rf"percentile {percentile}.000 = *([\d.]+)", outputs["sockperf"]):
            metrics[f"round_trip_p{percentile}_us"] = float(match[1])
    return metrics


async def _run_tools(host: Host, commands: dict[str, str]) -> tuple[dict[str, str], list[str]]:
    """Returns each tool's output, and the missing tools. A tool that prints nothing counts as missing."""
    outputs, missing = {}, []
    for tool, command in commands.items():
        outputs[tool] = await _run(host, invocation("bench/tool", TOOL=tool, MEASURE=command))
        if not outputs[tool]:
            missing.append(tool)
    return outputs, missing


async def _run(host: Host, script: str) -> str:
    return (await host.run(script, check=False, root=False, timeout=60)).stdout
