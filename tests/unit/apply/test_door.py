"""Every command that changes a deployment uses the one door, and no refusal advises a command that is refused too."""

from __future__ import annotations

import ast
import asyncio
import itertools
from pathlib import Path
from typing import Any

import pytest
from tests.unit.migrate.migrationmodel import request_of

import redkeep
from redkeep.cli.commandline import NAMES
from redkeep.messages.text import commands_of
from redkeep.planning.migrate.facts import Facts
from redkeep.planning.migrate.next import refusal as planner_refusal
from redkeep.planning.migrate.record import Migration
from redkeep.run.door import GUARDS, blocked_by
from redkeep.run.session import Session

SOURCE = Path(redkeep.__file__).parent

#: Commands that change no deployment. ``cli`` and ``bench`` are clients, and ``demo`` calls apply and drill.
OTHER_COMMANDS = {
    *("demo", "size", "bench", "init", "plan", "url", "client", "status", "cli", "explain", "log", "history"),
    *("watch", "schema", "completion", "recover", "keys", "top"),
}
#: Files that open a deployment only to look at it.
LOOKING_FILES = {
    *(
        "usecases/cli.py",
        "usecases/log.py",
        "usecases/apply/plan.py",
        "usecases/status.py",
        "usecases/url.py",
    ),
    *("usecases/recover.py", "watch/deployments.py", "doctor/explain/figures/__init__.py", "drill/demo.py"),
    *("backup/rehearsal.py", "backup/keyhistory.py", "keys/accounting.py", "doctor/top.py"),
    "run/opening.py",
    "alerts/retest.py",
    "backup/restore/follow.py",  # follows or stops jobs that came through the door, and that hold the lock
}

MIGRATIONS = [
    None,
    *(
        Facts(Migration("10.0.0.9:6379", "h1:6379", phase=phase, copied=copied), alone=alone)
        for phase in ("following", "cut-over", "moved")
        for copied in (False, True)
        for alone in (False, True)
    ),
]
STATES = [
    {name: request for name, request in zip(("restore", "reshard"), parts, strict=True) if request}
    for parts in itertools.product((None, {"id": "20260101-000000"}), (None, {"request": "--even"}))
]


def test_every_command_has_guards_or_changes_nothing() -> None:
    assert set(NAMES) - {command.split()[0] for command in GUARDS} - OTHER_COMMANDS == set()


def test_every_file_that_opens_or_locks_a_deployment_uses_the_door_or_only_looks() -> None:
    bypassing = []
    for path in SOURCE.rglob("*.py"):
        calls = {
            ast.unparse(n.func) for n in ast.walk(ast.parse(path.read_text())) if isinstance(n, ast.Call)
        }
        name = str(path.relative_to(SOURCE))
        changes = calls & {"deployment.locked", "converge", "run_plan", "deployment.unfinished.put"}
        if (
            not calls & {"begin_change", "begin_apply"}
            and calls & {"open_deployment", "open_for_look"}
            and (changes or name not in LOOKING_FILES)
        ):
            bypassing.append(name)
    assert bypassing == []


def test_the_lock_refuses_a_command_that_did_not_use_the_door() -> None:
    async def lock() -> None:
        async with Session(*[None] * 8).locked("restart"):
            pass

    with pytest.raises(RuntimeError, match="without begin_change"):
        asyncio.run(lock())


def test_no_refusal_advises_a_command_that_is_refused() -> None:
    refusals: list[Any] = []
    for command, requests, migration in itertools.product(GUARDS, STATES, MIGRATIONS):
        if refusal := blocked_by(command, requests, migration):
            refusals.append(refusal)
            advised = [run for _, run in commands_of(refusal.next)]
            assert advised, refusal
            for run in advised:
                if run.command == "migrate":
                    assert planner_refusal(request_of(run), migration) is None, (command, migration, run)
                else:
                    assert blocked_by(run.command, requests, migration) is None, (command, requests, run)
    assert {refusal.work for refusal in refusals} >= {"migration", "migration end", "restore", "reshard"}
    assert not any(blocked_by(command, {}, None) for command in GUARDS)
