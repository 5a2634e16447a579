"""Every wait speaks, and ends when nothing moves."""

from __future__ import annotations

import ast
import asyncio
import itertools
from collections.abc import Sequence
from contextlib import nullcontext
from pathlib import Path

import pytest

import redkeep
from redkeep.cli import terminal
from redkeep.errors import NodeUnreachable, StuckError
from redkeep.model.events import Event, Progress, StepStarted, Waiting
from redkeep.model.plan import Step
from redkeep.run import waiting
from redkeep.run.waiting import REPORT_TO, Pending, wait_for, wait_or_fail
from redkeep.tasks import in_background

#: Why -> the files that may sleep in a loop. To await a condition, use ``run/waiting.py``.
MAY_SLEEP = {
    "the mechanism": "run/waiting run/opening cli/terminal",
    "runs until it is stopped": """cli/commands/check cli/commands/demo doctor/top keys/memoryguard migrate/copy/keyjob
        migrate/replication/tunnel migrate/container/program
        watch/clock watch/monitor sending/outbox watch/probes/probe watch/probes/reconnect""",
    "samples, or makes load": """clients/programs/redis_py/load clients/programs/redis_py/roles
        drill/eventlog meter/load migrate/steps/pause observe/usage/hotkeys
        observe/usage/counters observe/usage/memorysurvey observe/usage/readings run/jobs/job run/slots/throttle""",
    "paces work": """keys/comparing migrate/copy/lastcopy run/slots/keymover run/slots/transfer
        run/steps/failover/sentinelswitchover run/steps/failover/switchover""",
    "repeats a failed request a few times": "backup/choosing hosts/ssh/host keys/primaries observe/visits "
    "sending/notify wire/nodeview",
    "has no operator to speak to, and has a time limit": """alerts/deliver window/reports
        window/round window/turn""",
    "lets other tasks have a few turns, and takes no time": "hosts/batch",
    "keeps something alive": "backup/restore/follow backup/restore/places/job run/jobs/team window/board",
    "has no event loop, and has a time limit": "rescue/databases/server run/jobs/worker",
}


def test_only_listed_files_sleep_in_a_loop() -> None:
    package = Path(redkeep.__file__).parent
    sleeping = {
        str(path.relative_to(package).with_suffix(""))
        for path in package.rglob("*.py")
        if "sleep(" in (source := path.read_text())
        for loop in ast.walk(ast.parse(source))
        if isinstance(loop, ast.While | ast.For | ast.AsyncFor) and "sleep(" in ast.unparse(loop)
    }
    assert sleeping <= set(" ".join(MAY_SLEEP.values()).split())


def test_progress_extends_a_wait() -> None:
    counter = itertools.count()

    async def probe() -> bool | Pending:
        return (done := next(counter)) == 4 or Pending(progress=(done,))

    assert asyncio.run(wait_for("work", probe, stalled_after=0.01, poll=0.02))


def test_work_that_starts_over_is_given_up_with_its_cause() -> None:
    counter = itertools.cycle(range(3))

    async def probe() -> Pending:
        return Pending("the link broke", (next(counter),))

    with pytest.raises(StuckError, match=r"a sync.*the link broke"):
        asyncio.run(wait_or_fail("a sync", probe, stalled_after=0.1, where="", next=""))


def test_a_silent_node_is_the_cause_unless_it_must_answer() -> None:
    async def probe() -> bool:
        raise NodeUnreachable("silent")

    assert asyncio.run(wait_for("it", probe, stalled_after=0)) == Pending("silent")
    with pytest.raises(NodeUnreachable):
        asyncio.run(wait_for("it", probe, stalled_after=60, must_answer=True))


def test_a_wait_reports_while_its_probe_hangs_and_reports_its_end(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(waiting, "REPORT_SECONDS", 0.01)
    events: list[Waiting] = []

    async def main() -> None:
        REPORT_TO.set(events.append)
        await wait_for("a reply", lambda: asyncio.sleep(0.05, True), stalled_after=1)

    asyncio.run(main())
    assert "a reply" in events[0].text
    assert events[-1] == Waiting(events[0].id)


STEP = StepStarted(Step("restart", "restart", "b", "b:6379"))


@pytest.mark.parametrize(
    ("events", "state", "expected"),
    [
        ([Progress("copying", 3, 12, "MiB")], "", "3/12 MiB"),
        ([Waiting(n, f"waiting for {n}", 11) for n in range(50)], "", "waiting for 0 and 49 more"),
        ([STEP, Waiting(1, "waiting", 11), Waiting(1)], "", "b:6379 restart"),
        ([], "", "still working"),
        ([], "idles", ""),
        ([STEP], "asks", ""),
    ],
)
def test_what_a_pipe_shows(events: Sequence[Event], state: str, expected: str, monkeypatch, capsys) -> None:
    monkeypatch.setattr(terminal, "PROGRESS_SECONDS", 0.02)

    async def main() -> None:
        view = terminal.PlainView(verbose=False)
        for event in events:
            view.emit(event)
        question = view.question() if state == "asks" else nullcontext()
        async with question, in_background(view.keep_reporting(idles=state == "idles")):
            for _ in range(10):
                await asyncio.sleep(0.01)

    asyncio.run(main())
    lines = capsys.readouterr().err.splitlines()
    assert bool(lines) == bool(expected)
    assert all(expected in line for line in lines)


def test_a_later_round_of_a_wait_reports_the_whole_time(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(waiting, "REPORT_SECONDS", 0.01)
    events: list[Waiting] = []

    async def main() -> None:
        REPORT_TO.set(events.append)
        await wait_for("a reply", lambda: asyncio.sleep(0.05, True), stalled_after=1, waited=3600)

    asyncio.run(main())
    assert events[0].seconds >= 3600
