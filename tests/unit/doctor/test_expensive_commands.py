"""Which command counts as the cause of a server's load, from two readings of INFO."""

from __future__ import annotations

from datetime import UTC, datetime

import pytest

from redkeep.doctor.rules.load import server_busy
from redkeep.model.doctor.checkup import Checkup, Node
from redkeep.model.doctor.usage import HostPressure, Usage
from redkeep.model.engine.versions import Engine
from redkeep.model.topology import Address, NodeView, Unreachable
from redkeep.observe.usage.bottlenecks import expensive_command


@pytest.mark.parametrize(
    ("name", "calls", "seconds", "processor", "blamed"),
    [
        ("scan", 481, 0.35, 0.25, True),
        ("scan", 400, 0.87, 0.08, True),  # on a starved host too
        ("cluster|slots", 2900, 0.04, 0.1, True),
        ("keys", 10, 0.03, 0.04, True),
        ("get", 90_000, 0.3, 0.6, False),
        ("evalsha", 1000, 0.25, 0.35, False),  # a job queue at work
        ("hgetall", 3000, 0.7, 0.03, False),  # the host stopped the server in the middle of some calls
    ],
)
def test_command_is_blamed_for_its_work(
    name: str, calls: int, seconds: float, processor: float, blamed: bool
) -> None:
    second = {f"cmdstat_{name}": f"calls={calls},usec={seconds * 1e6:.0f}", "used_cpu_sys": str(processor)}
    node = Node("a", Address("10.0.0.1", 6379), "a", Unreachable(""), usage=Usage({}, second, seconds=1.0))
    command = expensive_command(node)
    assert (command.name if command else None) == (name if blamed else None)


@pytest.mark.parametrize(
    ("processor", "waiting", "text"),
    [(0.97, 0.0, "97% busy: GET"), (0.3, 0.6, "30% busy, and waits for a processor 60%"), (0.3, 0.2, "")],
)
def test_many_cheap_commands_fill_a_server(processor: float, waiting: float, text: str) -> None:
    second = {"cmdstat_get": "calls=400000,usec=100000", "used_cpu_sys": str(processor)}
    view = NodeView("primary", Engine.from_info({"redis_version": "7.0.15"}), "id", {}, {})
    usage = Usage({}, second, seconds=1.0, pressure=HostPressure(waiting=waiting))
    node = Node("a", Address("10.0.0.1", 6379), "a", view, usage=usage)
    findings = server_busy(Checkup("a", datetime.now(UTC), (node,)))
    assert [text in finding.evidence for finding in findings] == ([True] if text else [])
