"""Frameworks with confined accounts go through a switchover and a rolling restart, directly and through the endpoint.

The programs of queues print ``sent ID`` for each accepted job, and their workers print ``done ID``.
"""

from __future__ import annotations

import copy
import shutil
import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from dataclasses import replace
from pathlib import Path

import pytest
import yaml

from redkeep.clients.libraries import find
from redkeep.model.deploymentfile.accounts import Account
from redkeep.usecases.client import account_notes
from tests.clients.stage import Stage, staged, until
from tests.clients.test_frameworks import QUICK, RARE, RunningProgram, running
from tests.ports import free_block

pytestmark = [pytest.mark.live, pytest.mark.clients, pytest.mark.timeout(2400)]

NAMES = ("spring-session", "redisson", "celery", "rq", "bullmq", "sidekiq")
PROJECTS = {p.name: p for p in (*QUICK, *RARE) if p.name in NAMES}
#: Starts Maven only once for each pom.xml.
_JAVAC = (
    'cp "$(installed pom.xml mvn -B -q dependency:build-classpath -Dmdep.outputFile=classes)/classes" . && '
    'javac -proc:none -cp "$(cat classes)" -d target/classes src/main/java/com/example/demo/*.java && '
    "find src -path '*/resources/*' -exec cp {} target/classes ';'"
)
PROJECTS |= {name: replace(p, make=_JAVAC) for name, p in PROJECTS.items() if "mvn" in p.tools}
WAYS = {"direct": ["--direct"], "endpoint": []}


def advised_account(library: str, database: int) -> dict:
    """Starts from the manual's account, and adds the lines that ``redkeep client`` prints."""
    account = {"database": database} | ({} if library == "sidekiq" else {"keys": ["shop:*"]})
    notes = account_notes("shop", Account(**account), find(library))
    return account | (yaml.safe_load("\n".join(n for n in notes if n.endswith("]"))) or {})


def jobs(program: RunningProgram, word: str) -> set[str]:
    return {line.split()[1] for line in program.lines[:] if line.startswith(f"{word} ")}


def wait_for_work(programs: dict[str, RunningProgram]) -> None:
    """Waits until each program works again, and has done all jobs that were accepted before."""
    before = {name: (len(p.lines), jobs(p, "sent")) for name, p in programs.items()}

    def waiting() -> dict[str, object]:
        assert not {name: p.lines[-30:] for name, p in programs.items() if p.process.poll() is not None}
        return {
            name: (missing, p.lines[-3:])
            for name, p in programs.items()
            if (missing := before[name][1] - jobs(p, "done")) or not p.healthy(before[name][0])
        }

    until(lambda: not waiting(), lambda: f"work by {waiting()}", 240)
    assert not [name for name, p in programs.items() if "lost the session" in p.lines]


def test_celery_keeps_a_job_that_it_took_just_before_the_pause(tmp_path: Path) -> None:
    folder = tmp_path / "celery"
    with staged("standalone", tmp_path) as stage, running(PROJECTS["celery"], stage, folder) as program:
        assert program.hello() == "hello 0"
        send = [sys.executable, "-c", "import app; app.add.apply_async((1, 1), queue='held')"]
        subprocess.run(send, cwd=folder, env=stage.environment() | {"PYTHONPATH": "site"}, check=True)
        with stage.admin(stage.nodes[0][1]) as server:
            until(lambda: server.info()["blocked_clients"], "waiting worker")
            commands = server.pipeline(transaction=False).rpoplpush("held", "celery")
            commands.client_pause(60_000, all=False).execute()
            until(lambda: server.info()["blocked_clients"], "paused worker")
            server.client_kill_filter(_type="normal")
            server.client_unpause()
        until(lambda: "done 1" in program.lines, "job")


@pytest.mark.skipif(
    not shutil.which("haproxy") or any(p.missing() for p in PROJECTS.values()),
    reason="needs HAProxy, Java, Maven, Node.js and Sidekiq",
)
def test_no_worker_exits_and_no_job_is_lost(tmp_path: Path) -> None:
    runs = {f"{name}-{way}": (name, way) for name in NAMES for way in WAYS}
    accounts = {account: advised_account(runs[account][0], i) for i, account in enumerate(runs, start=1)}
    more = {
        "accounts": accounts,
        "endpoint": {"port": free_block(1), "hosts": ["local"]},
        "settings": {"notify-keyspace-events": "Egx"},
    }
    stage = Stage("sentinel", tmp_path, yaml.safe_dump(more))
    # Twelve programs stall a small machine for longer than the fast profile allows.
    stage.run.write(stage.run.file.read_text().replace("failover: fast\n", ""))
    with ExitStack() as stack:
        stack.callback(stage.destroy)
        stage.create()

        def start(account: str) -> RunningProgram:
            (name, way), own = runs[account], copy.copy(stage)
            own.password = stage.run("url", "--account", account, "--reveal", "--json").ok().json["password"]
            folder = tmp_path / account
            program = stack.enter_context(
                running(PROJECTS[name], own, folder, "--account", account, *WAYS[way])
            )
            stack.callback(lambda: (folder / "output.log").write_text("\n".join(program.lines)))
            assert program.hello() == "hello 0", account
            return program

        programs = {}
        with ThreadPoolExecutor(len(NAMES)) as pool:
            for way in WAYS:  # the first round installs the libraries
                names = [f"{name}-{way}" for name in NAMES]
                programs |= zip(names, pool.map(start, names), strict=True)
        for program in programs.values():
            program.send_line()
        wait_for_work(programs)
        for command in ("switchover", "restart"):
            stage.run(command, "--yes").ok()
            wait_for_work(programs)
