"""Port probes: parsing bash's connection errors and unusual output of hosts."""

from __future__ import annotations

import asyncio
import socket

import pytest

from redkeep.errors import HostUnreachable
from redkeep.hosts.local import LocalHost
from redkeep.hosts.result import Result
from redkeep.model.doctor.checkup import Outcome
from redkeep.observe.reachability import outcome, probe
from redkeep.planning.network.probes import HERE, Probe

REFUSED = "bash: connect: Connection refused bash: line 1: /dev/tcp/10.0.0.1/6379: Connection refused "


@pytest.mark.parametrize(
    ("status", "message", "expected"),
    [
        (0, "", "open"),
        (124, "", "timeout"),
        (1, REFUSED, "refused"),
        (
            1,
            "bash: connect: No route to host bash: line 1: /dev/tcp/10.0.0.1/6379: No route to host",
            "unreachable",
        ),
        (1, "bash: connect: Network is unreachable", "unreachable"),
        (1, "bash: nowhere.invalid: Name or service not known bash: line 1: ...", "unreachable"),
        (127, "bash: command not found", "unreachable"),
        (1, "", "unreachable"),
    ],
)
def test_exit_status_and_message_determine_the_outcome(status: int, message: str, expected: Outcome) -> None:
    assert outcome(status, message) == expected


class FixedOutputHost(LocalHost):
    """Is unreachable if ``answer`` is None. ``again`` answers the second script."""

    def __init__(self, answer: str | None, again: str = "") -> None:
        super().__init__("h1")
        self._answer, self._again = answer, again

    async def run(self, script: str, **options: object) -> Result:
        if self._answer is None:
            raise HostUnreachable("gone")
        answer, self._answer = self._answer, self._again
        return Result(0, answer.encode())


PROBES = [Probe("h1", "h2", "10.0.0.2", port, "server") for port in (6379, 6380, 6381)]


async def test_results_are_parsed_in_any_order_and_after_a_banner() -> None:
    output = f"Welcome\n2 124 \n0 0 \n1 1 {REFUSED}\n"
    results = await probe({"h1": FixedOutputHost(output)}, PROBES)
    assert [(p.port, p.outcome) for p in results] == [(6381, "timeout"), (6379, "open"), (6380, "refused")]
    assert results[2].detail == "Connection refused"


async def test_a_path_is_closed_only_if_it_stays_silent() -> None:
    host = FixedOutputHost(f"0 124 \n1 124 \n2 124 {REFUSED}\n", again="0 124 \n1 0 \n")
    assert [p.outcome for p in await probe({"h1": host}, PROBES)] == ["timeout", "open", "refused"]


@pytest.mark.parametrize("answer", [None, "", "no bash here\n", "99 0 \n"])
async def test_source_host_without_usable_output_gives_no_results(answer: str | None) -> None:
    assert await probe({"h1": FixedOutputHost(answer)}, PROBES) == []


async def test_real_ports_are_probed_directly_and_through_a_shell() -> None:
    with socket.socket() as listening, socket.socket() as closed:
        listening.bind(("127.0.0.1", 0))
        listening.listen()
        closed.bind(("127.0.0.1", 0))  # bound, but not listening
        ports = [listening.getsockname()[1], closed.getsockname()[1]]
        probes = [Probe(source, "h2", "127.0.0.1", p, "client") for source in (HERE, "h1") for p in ports]
        results = await asyncio.wait_for(probe({"h1": LocalHost("h1")}, probes), 30)
    assert {(p.source, p.port): p.outcome for p in results} == {
        (HERE, ports[0]): "open",
        (HERE, ports[1]): "refused",
        ("h1", ports[0]): "open",
        ("h1", ports[1]): "refused",
    }
