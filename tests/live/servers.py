"""Finds the server binaries on this machine, and runs them on loopback.

    for binary in available(): ...
    with running(binary, folder, "appendonly yes\\n") as server: server.client().ping()

Tests use the newest bundled Valkey, ``redis-server`` and ``valkey-server`` on the PATH, and ``REDKEEP_TEST_SERVERS``:
a colon-separated list of server paths, or of releases to download, such as ``redis-7.2``.

The Makefile runs this file to download the servers before the tests start.
"""

from __future__ import annotations

import asyncio
import contextlib
import functools
import os
import shutil
import socket
import subprocess
import sys
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from dataclasses import dataclass, field, replace
from functools import partial
from pathlib import Path
from typing import Any

import redis
from redis.backoff import NoBackoff
from redis.retry import Retry

from redkeep.install import condaforge
from redkeep.model.engine.versions import Engine
from tests import traces
from tests.lab.machines.namespaces import call_in_network
from tests.ports import free_block


@dataclass(frozen=True)
class Binary:
    """A server binary of this machine."""

    path: str
    engine: Engine

    def __str__(self) -> str:
        return f"{self.engine.flavor}-{self.engine.version}{'' if self.engine.tls else '-plain'}"


@functools.cache
def downloaded(name: str, architecture: str = os.uname().machine) -> str:
    """The path of a program that Redkeep downloads: ``rclone``, or the newest server of a series such as ``redis-7.2``."""
    program = next(p for p in condaforge.pinned(architecture) if p.folder.startswith(name))
    with ThreadPoolExecutor(1) as thread:  # the current thread may already run an event loop
        folder = thread.submit(asyncio.run, condaforge.fetch(program, print)).result()
    return f"{folder}/bin/{program.name}"


@functools.cache
def available() -> tuple[Binary, ...]:
    """Returns the servers on this machine, one per version, sorted by flavor and version."""
    requested = [n for n in os.environ.get("REDKEEP_TEST_SERVERS", "").split(":") if n]
    paths = [downloaded("valkey"), shutil.which("redis-server"), shutil.which("valkey-server")]
    paths += [name if "/" in name else downloaded(name) for name in requested]
    binaries: dict[str, Binary] = {}
    for path in paths:
        if path and Path(path).exists():
            banner = subprocess.run(
                [path, "--version"], check=True, capture_output=True, text=True, timeout=60
            )
            binary = Binary(path, replace(Engine.from_banner(banner.stdout), tls=_supports_tls(path)))
            binaries.setdefault(str(binary), binary)
    return tuple(sorted(binaries.values(), key=lambda b: (b.engine.flavor, b.engine.version)))


def _supports_tls(path: str) -> bool:
    """Returns whether the server was built with TLS. Only such a build complains about a missing certificate."""
    result = subprocess.run(
        [path, "--port", "0", "--tls-port", str(free_port())],
        check=False,
        capture_output=True,
        text=True,
        timeout=60,
    )
    return "No tls-cert-file configured" in result.stdout + result.stderr


def free_port() -> int:
    """A port whose bus port (plus 10000) is free too."""
    return free_block(1)


@dataclass
class Server:
    """A running server. ``defaults`` are the redis-py arguments that ``client()`` uses for every client."""

    binary: Binary
    folder: Path
    port: int
    process: subprocess.Popen[bytes] = field(repr=False)
    defaults: dict[str, Any] = field(default_factory=dict, repr=False)

    @property
    def log(self) -> str:
        return (self.folder / "log").read_text(errors="replace")

    def client(self, user: str | None = None, password: str | None = None, **overrides: Any) -> Any:
        """Returns a client that never retries, because retries would hide errors from the test."""
        no_retry = Retry(NoBackoff(), 0)
        arguments = {
            "socket_timeout": 30,
            "decode_responses": True,
            "retry": no_retry,
            **self.defaults,
            **overrides,
        }
        if self.binary.engine.version.major < 6:
            arguments.setdefault("protocol", 2)  # no HELLO before Redis 6
        return redis.Redis(host="127.0.0.1", port=self.port, username=user, password=password, **arguments)


@contextmanager
def running(
    binary: Binary,
    folder: Path,
    config: str = "",
    *,
    sentinel: bool = False,
    port: int = 0,
    tls: bool = False,
    network: Path | None = None,
) -> Iterator[Server]:
    """Starts a server with ``config``, waits until it accepts connections, and stops it after the block.

    The kernel kills the server if this process dies (``setpriv --pdeathsig``). With ``tls``, the port is the
    ``tls-port``, and ``config`` must have the other TLS settings. ``network`` is the path of a network namespace to
    run in.
    """
    folder.mkdir(parents=True, exist_ok=True)
    traces.note_folder(folder)
    port = port or free_port()
    ports = f"port 0\ntls-port {port}" if tls else f"port {port}"
    path = folder / ("sentinel.conf" if sentinel else "server.conf")
    save = "" if sentinel else 'save ""\n'
    path.write_text(f"{ports}\nbind 127.0.0.1\ndir {folder}\nlogfile {folder}/log\n{save}{config}")
    command = [binary.path, str(path), *(["--sentinel"] if sentinel else [])]
    if network:
        command = ["nsenter", f"--net={network}", *command]
    if setpriv := shutil.which("setpriv"):
        command = [setpriv, "--pdeathsig", "KILL", *command]
    with (folder / "output").open("ab") as output:
        process = subprocess.Popen(command, stdout=output, stderr=output, stdin=subprocess.DEVNULL)
    try:
        if network:
            call_in_network(network, partial(_wait_for_port, process, port, folder))
        else:
            _wait_for_port(process, port, folder)
        yield Server(binary, folder, port, process)
    finally:
        process.terminate()
        try:
            process.wait(5)
        except subprocess.TimeoutExpired:
            process.kill()
            process.wait(60)


def _wait_for_port(process: subprocess.Popen[bytes], port: int, folder: Path) -> None:
    def output() -> str:
        return "\n".join(
            (folder / n).read_text(errors="replace") for n in ("output", "log") if (folder / n).exists()
        )

    deadline = time.monotonic() + 60
    while time.monotonic() < deadline:
        if process.poll() is not None:
            raise RuntimeError(f"the server ended with status {process.returncode}:\n{output()[-3000:]}")
        with contextlib.suppress(OSError), socket.create_connection(("127.0.0.1", port), 0.2):
            return
        time.sleep(0.01)
    raise RuntimeError(f"the server does not listen on {port}:\n{output()[-3000:]}")


#: Multiplies timeouts, because several tests may share two cores.
TIMEOUT_FACTOR = 5


def until(condition: Callable[[], Any], *, seconds: float = 15.0, what: str = "", pause: float = 0.25) -> Any:
    """Waits until ``condition`` returns a true value, and returns that value. Ignores connection and server errors.

    ``seconds`` is the time limit for an idle machine. The actual limit is ``TIMEOUT_FACTOR`` times longer. Give a
    longer ``pause`` between two tries if the condition runs a command.
    """
    started, last_error = time.monotonic(), None
    while (waited := time.monotonic() - started) < seconds * TIMEOUT_FACTOR:
        try:
            if value := condition():
                return value
        except redis.RedisError as error:
            last_error = error
        # Long waits poll less often, to leave the CPU to other tests.
        time.sleep(min(0.02 + waited / 10, pause))
    raise AssertionError(
        f"not within {seconds * TIMEOUT_FACTOR:g} s: {what or condition}; last error: {last_error}"
    )


def delete_data(folder: Path | str, *, keep_folder: bool = False) -> None:
    """Deletes a node's folder, or only what is in it, although its scripts may still create files there."""
    find = ["find", str(folder), *(["-mindepth", "1"] if keep_folder else []), "-delete"]
    until(
        lambda: not Path(folder).exists() or subprocess.run(find, check=False).returncode == 0,
        what="the deletion",
    )


if __name__ == "__main__":
    for name in ("rclone", "python", *sys.argv[1:]):  # the lab cannot download them
        downloaded(name)
    print("servers for tests:", *available())
