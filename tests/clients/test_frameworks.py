"""Tests the output of ``redkeep client`` in the projects in ``projects/``, which follow each framework's
documentation.

Each program waits for an input line, clears its cache or queue, and prints ``hello`` and the number of entries left.
After another input line, it prints ``ok`` or ``failed ...`` for each operation. It must recover after a primary is
killed.
"""

from __future__ import annotations

import os
import signal
import subprocess
import threading
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager, suppress
from dataclasses import dataclass, field
from pathlib import Path
from typing import cast

import pytest

from redkeep.clients.libraries import find
from tests.clients.project import JAVA, MAVEN, NPM, PIP, Project, build_project
from tests.clients.stage import VARIANTS, Mode, Stage, staged, until

pytestmark = [pytest.mark.live, pytest.mark.clients, pytest.mark.timeout(1500)]

#: Number of consecutive successful operations after which a program counts as healthy.
HEALTHY_OPERATIONS = 20
#: Seconds that a program may take to start: on a busy machine, Java needs minutes.
_START_TIMEOUT = 900.0

_DJANGO = (
    " && mkdir x && (cd x && PYTHONPATH=../site python -m django startproject mysite .) && cp x/mysite/* mysite && "
    "grep -h '^    [A-Z_]* = ' mysite/redis_cache.py | sed 's/^ *//' >> mysite/settings.py"
)


QUICK = (
    Project("node-redis", "npm node", NPM, "exec node app.mjs"),
    Project("bullmq", "npm node", NPM, "exec node app.mjs"),
    Project("phpredis", "php", "php -m | grep -qx redis", "exec php app.php"),
    Project("django", "", PIP + _DJANGO, "PYTHONPATH=site exec python app.py"),
    Project("flask-caching", "", PIP, "PYTHONPATH=site exec python app.py"),
    Project("aiocache", "", PIP, "PYTHONPATH=site exec python app.py"),
    Project("celery", "", PIP, "PYTHONPATH=site exec python app.py"),
)
RARE = (
    Project("rq", "", PIP, "PYTHONPATH=site exec python app.py"),
    Project("predis", "php", "", "exec php app.php"),
    Project("sidekiq", "sidekiq", "", "exec sidekiq -c 1 -r ./app.rb"),
    Project("redisson", "java mvn", MAVEN, JAVA),
    Project("spring-cache", "java mvn", MAVEN, JAVA, library="spring-boot"),
    Project("spring-session", "java mvn", MAVEN, JAVA, library="spring-boot"),
    Project("redis-rs", "cargo", "cargo build -q --locked", 'exec "$CARGO_TARGET_DIR/debug/hello"'),
)

SPRING = tuple(
    Project(
        f"spring-{version}",
        "java mvn",
        f"sed -i 's/<version>4[.][0-9.]*/<version>{version}/' pom.xml && {MAVEN}",
        JAVA,
        library=f"spring-boot-{version[0]}",
        folder="spring-cache",
    )
    for version in ("2.7.18", "3.2.12", "3.5.16")
)


@dataclass
class RunningProgram:
    process: subprocess.Popen[str]
    lines: list[str] = field(default_factory=list)

    def read(self) -> None:
        assert self.process.stdout is not None
        for line in self.process.stdout:
            self.lines.append(line.strip())

    def send_line(self) -> None:
        assert self.process.stdin is not None
        with suppress(BrokenPipeError):  # the program has exited; its output shows why
            self.process.stdin.write("\n")
            self.process.stdin.flush()

    def hello(self) -> str:
        """Returns the program's ``hello`` line, or its last lines if it exited earlier."""
        self.send_line()
        until(lambda: bool(self._greeting()) or self.process.poll() is not None, "hello", _START_TIMEOUT)
        return self._greeting() or " | ".join(self.lines[-8:])

    def _greeting(self) -> str:
        return next((line for line in self.lines if line.startswith("hello")), "")

    def healthy(self, since: int) -> bool:
        outcomes = [line for line in self.lines[since:] if line == "ok" or line.startswith("failed")]
        return len(outcomes) >= HEALTHY_OPERATIONS and set(outcomes[-HEALTHY_OPERATIONS:]) == {"ok"}


@contextmanager
def running(project: Project, stage: Stage, folder: Path, *options: str) -> Iterator[RunningProgram]:
    """``options`` are those of ``redkeep client``."""
    environment = build_project(project, stage, folder, *options)
    process = subprocess.Popen(
        ["bash", "-c", project.run],
        cwd=folder,
        env=environment,
        text=True,
        stdin=subprocess.PIPE,
        stdout=subprocess.PIPE,
        stderr=subprocess.STDOUT,
        start_new_session=True,
    )
    program = RunningProgram(process)
    reader = threading.Thread(target=program.read, daemon=True)
    reader.start()
    try:
        yield program
    finally:
        with suppress(ProcessLookupError):
            os.killpg(process.pid, signal.SIGKILL)  # Celery's worker is a process of its own
        with suppress(BrokenPipeError), process:  # closes its pipes
            reader.join()


@pytest.mark.parametrize(
    ("projects", "kind"),
    [
        # test_readers.py has most projects with TLS, and test_planned_changes.py has six with one address.
        pytest.param(QUICK, "sentinel-account", id="quick-sentinel-account"),
        pytest.param(QUICK, "cluster", id="quick-cluster"),
        pytest.param(QUICK, "standalone", id="quick-standalone"),
        pytest.param(RARE, "cluster", id="rare-cluster"),
        pytest.param(
            tuple(p for p in RARE if p.name in ("predis", "redis-rs")),
            "standalone-account",
            id="rare-standalone-account",
        ),
        pytest.param(SPRING, "sentinel-tls", id="spring-sentinel-tls"),
        pytest.param(SPRING[:1], "standalone", id="spring-standalone"),
    ],
)
def test_frameworks_survive_a_failover(projects: tuple[Project, ...], kind: str, tmp_path: Path) -> None:
    """All projects share one deployment and one failover, because deploying and failing over are slow."""
    mode, _, variant = kind.partition("-")
    available = [
        p for p in projects if not p.missing() and mode not in find(p.library or p.name).unsupported_modes
    ]
    # A single server would come back without the job or session that a program is just changing.
    durable = "persistence: rdb+aof\n" if mode == "standalone" else ""
    with staged(cast(Mode, mode), tmp_path, durable + VARIANTS[variant]) as stage, ExitStack() as stack:
        programs, greetings = dict[str, RunningProgram](), dict[str, str]()
        # Start the programs one at a time. Clearing a cache deletes the keys of all programs, and compiling the next
        # program leaves no CPU time for the first connection of this one.
        for p in (p for p in available if stage.suits(p.library or p.name)):
            programs[p.name] = stack.enter_context(running(p, stage, tmp_path / p.name))
            greetings[p.name] = programs[p.name].hello()
        assert greetings == dict.fromkeys(programs, "hello 0")
        for program in programs.values():
            program.send_line()

        def wait_healthy(since: dict[str, int]) -> None:
            until(
                lambda: all(p.healthy(since[n]) for n, p in programs.items()),
                lambda: (
                    f"work by { ({n: p.lines[-3:] for n, p in programs.items() if not p.healthy(since[n])}) }"
                ),
            )

        wait_healthy(dict.fromkeys(programs, 0))
        with stage.fault("kill", stage.tags[0]):
            wait_healthy({n: len(p.lines) for n, p in programs.items()})


def test_frameworks_keep_to_the_prefix_of_their_account(tmp_path: Path) -> None:
    with staged("standalone", tmp_path, VARIANTS["prefix"]) as stage:
        for project in (p for p in QUICK if p.name in ("celery", "bullmq") and not p.missing()):
            with running(project, stage, tmp_path / project.name) as program:
                assert program.hello() == "hello 0"
