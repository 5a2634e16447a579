"""Applications that load a server while a test looks at it. They are other processes, as real ones are."""

from __future__ import annotations

import shutil
import signal
import socket
import subprocess
import sys
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager

import pytest

from redkeep.model.finding import Finding
from tests.lab.machines import cgroups
from tests.live.doctor.diagnosis import doctor
from tests.live.servers import Server, downloaded, until


@contextmanager
def program(*command: str) -> Iterator[None]:
    quiet = {"stdout": subprocess.DEVNULL, "stderr": subprocess.DEVNULL, "stdin": subprocess.DEVNULL}
    with subprocess.Popen(["setpriv", "--pdeathsig", "KILL", *command], **quiet) as process:
        try:
            yield
        finally:
            process.kill()


def repeating(server: Server, *command: str, pause: float = 0.0):
    """One connection that sends the command again and again."""
    cli = shutil.which("redis-cli") or downloaded("valkey").removesuffix("server") + "cli"
    return program(cli, "-p", str(server.port), "-r", "-1", "-i", str(pause), *command)


def flooding(server: Server, *command: str, options: str = "-c 2 -P 16"):
    """As many commands as the server takes. With the option ``-r N``, ``__rand_int__`` is one of N numbers."""
    return program(
        "redis-benchmark", "-p", str(server.port), "-l", "-q", "-n", "100000000", *options.split(), *command
    )


@contextmanager
def connections(server: Server, count: int, commands: str) -> Iterator[list[socket.socket]]:
    """Connections that each send these inline commands once, and read nothing."""
    with ExitStack() as stack:
        opened = [
            stack.enter_context(socket.create_connection(("127.0.0.1", server.port))) for _ in range(count)
        ]
        for connection in opened:
            connection.sendall(f"{commands}\r\n".encode())
        yield opened


@contextmanager
def stopping(server: Server, stop_s: float, run_s: float) -> Iterator[None]:
    """Stops the server in bursts, as a CPU limit does."""
    send = f"os.kill({server.process.pid}, signal.SIG"
    loop = f"while True: {send}STOP); time.sleep({stop_s}); {send}CONT); time.sleep({run_s})"
    try:
        with program(sys.executable, "-c", f"import os, signal, time\n{loop}"):
            yield
    finally:
        server.process.send_signal(signal.SIGCONT)


@contextmanager
def cpu_limit(server: Server, percent: int) -> Iterator[None]:
    """Limits the server to this share of one processor. Skips the test if the controller is missing."""
    if reason := cgroups.why_missing("cpu"):
        pytest.skip(reason)
    with cgroups.limited("cpu") as group:
        group.limit_processor(percent)
        group.add(server.process.pid)
        yield


def fill(server: Server, count: int, call: str) -> None:
    """Runs ``redis.call(CALL)`` for each ``i`` up to ``count``, and clears the slow log."""
    server.client().eval(f"for i = 1, {count} do redis.call({call}) end", 0)
    server.client().execute_command("SLOWLOG", "RESET")


def named_first(rule: str, target: Server | str, *words: str, **access: str) -> Finding:
    """Checks until the first finding is of this rule and has the words. A busy machine can hide a load for a while."""
    seen = []

    def first() -> Finding | None:
        diagnosis = doctor(target, **access)
        seen.append(diagnosis.summary)
        finding = diagnosis.findings[0]
        return finding if finding.rule == rule and all(word in finding.evidence for word in words) else None

    try:
        return until(first, seconds=20)
    except AssertionError as error:
        raise AssertionError(f"{error}\nthe last check:\n{seen[-1] if seen else ''}") from error
