"""Tests the settings that ``redkeep client`` prints, with real libraries and real failovers.

Each library whose runtime is installed loses a primary in each mode. For the longer comparison with the
libraries' defaults, run ``python -m tests.clients.table --defaults``.
"""

from __future__ import annotations

from contextlib import ExitStack
from dataclasses import dataclass

import pytest

from redkeep.drill.clientprograms import PROGRAMS, BuiltProgram, ClientProgram
from redkeep.drill.clientwatch import RunningClient, now, run_client
from tests.clients.stage import Stage, until

pytestmark = [pytest.mark.live, pytest.mark.clients, pytest.mark.timeout(1500)]

#: Seconds until writes must resume on a busy machine. Covers a failover, retries, and a JVM that waits for the CPU.
RECOVERY_SECONDS = 120.0

#: Libraries whose first connection is made when an application starts, not with its first command.
_CONNECT_AT_START = ("lettuce", "jedis", "redis-py")


@dataclass(frozen=True)
class Recovery:
    """The result of one fault for each program: its problem, or ``None`` if it recovered."""

    problems: dict[str, str | None]


@pytest.fixture(scope="module")
def recovery(stage: Stage, programs: list[RunningClient]) -> Recovery:
    """Kills a primary while the programs of all libraries run."""
    _wait_for_writes(programs, stage, now())
    fault_time = now()
    with stage.fault("kill", stage.tags[0]):
        stuck = _wait_for_recovery(programs, stage, fault_time)
        return Recovery({p.name: _problem(p, stage, fault_time) if p in stuck else None for p in programs})


@pytest.mark.parametrize("program", PROGRAMS, ids=lambda p: p.name)
def test_writes_come_back_after_a_failover(recovery: Recovery, stage: Stage, program: ClientProgram) -> None:
    if not stage.suits(program.name):
        pytest.skip("cannot send a user name")
    if reason := program.missing():
        pytest.skip(reason)
    assert recovery.problems[program.name] is None


def test_applications_start_during_a_failover(stage: Stage, commands: dict[str, BuiltProgram]) -> None:
    with ExitStack() as stack:
        stack.enter_context(stage.fault("freeze", stage.tags[0]))
        begun = now()
        programs = [
            stack.enter_context(run_client(name, commands[name], "settings", stage.environment()))
            for name in _CONNECT_AT_START
            if name in commands
        ]
        _wait_for_writes(programs, stage, begun)


def _wait_for_writes(programs: list[RunningClient], stage: Stage, since: int) -> None:
    """Waits until every program has written to every shard (``stage.tags`` has one hash tag for each)."""

    def all_wrote() -> bool:
        ended = [p for p in programs if p.process.poll() is not None]
        assert not ended, f"ended before writing: {_describe_silent_programs(ended, stage, since)}"
        return all(_wrote_to_all_shards(p, stage, since) for p in programs)

    until(all_wrote, lambda: f"writes by {_describe_silent_programs(programs, stage, since)}")


def _wait_for_recovery(programs: list[RunningClient], stage: Stage, fault_time: int) -> list[RunningClient]:
    """Returns the programs that did not recover in time. A recovered program wrote to each shard for 2 s without errors."""
    try:
        until(lambda: all(p.is_healthy(stage.tags, fault_time) for p in programs), "writes", RECOVERY_SECONDS)
    except AssertionError:
        return [p for p in programs if not p.is_healthy(stage.tags, fault_time)]
    return []


def _wrote_to_all_shards(program: RunningClient, stage: Stage, since: int) -> bool:
    return all(program.writes_since(tag, since) for tag in stage.tags)


def _describe_silent_programs(programs: list[RunningClient], stage: Stage, since: int) -> str:
    return "; ".join(
        f"{p.name}: {p.errors[:3]} {[line for line in p.tail if not line.lstrip().startswith('at ')][-8:]}"
        for p in programs
        if not _wrote_to_all_shards(p, stage, since)
    )


def _problem(program: RunningClient, stage: Stage, fault_time: int) -> str:
    outage = program.outage(stage.tags[:1], fault_time)
    return f"{outage}, exit status {program.process.poll()}, {program.tail[-5:]}"
