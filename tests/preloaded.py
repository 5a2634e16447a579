"""Runs ``redkeep`` without its import time, which is most of the run time of many commands.

The first call starts a process that imports everything and forks for each command. Like a new process, a command has
its own arguments, environment, folder, standard streams and exit status.
"""

from __future__ import annotations

import atexit
import ctypes
import dataclasses
import gc
import importlib
import json
import os
import pkgutil
import selectors
import signal
import socket
import subprocess
import sys
import time
import traceback
from collections.abc import Mapping, Sequence
from contextlib import suppress
from functools import cache
from pathlib import Path

from tests import traces

_CLONE_NEWNET = 0x40000000
_PID_DIGITS = 10
#: An exit status that no test expects.
_INVALID_ADVICE = 99


class Process:
    """A command in the background, with the part of ``subprocess.Popen`` that tests need. ``streams`` are file descriptors.

    ``source`` is the folder with the package of another commit.
    """

    def __init__(
        self,
        arguments: Sequence[str],
        cwd: Path,
        env: Mapping[str, str],
        streams: tuple[int, int],
        network: Path | None = None,
        source: Path | None = None,
    ) -> None:
        traces.note_redkeep(arguments, cwd, env)
        namespace = os.open(network or "/proc/thread-self/ns/net", os.O_RDONLY)
        self._pipe, theirs = os.pipe()  # for the PID, and then the exit status
        request = json.dumps([[os.fspath(word) for word in arguments], str(cwd), dict(env)]).encode()
        try:
            socket.send_fds(_server(source), [request], [*streams, theirs, namespace])
        finally:
            os.close(namespace)
            os.close(theirs)
        self.pid = int(os.read(self._pipe, _PID_DIGITS))
        self.returncode: int | None = None

    def poll(self, timeout: float | None = 0) -> int | None:
        if self.returncode is None and self._has_ended(timeout):
            self.returncode = int(os.read(self._pipe, 16) or -signal.SIGKILL)
            os.close(self._pipe)
        return self.returncode

    def _has_ended(self, timeout: float | None) -> bool:
        with selectors.DefaultSelector() as selector:
            selector.register(self._pipe, selectors.EVENT_READ)
            return bool(selector.select(timeout))

    def wait(self, timeout: float | None = None) -> int:
        if (status := self.poll(timeout)) is None:
            raise subprocess.TimeoutExpired("redkeep", timeout or 0)
        return status

    def send_signal(self, number: int) -> None:
        if self.poll() is None:
            with suppress(ProcessLookupError):
                os.kill(self.pid, number)


def run(
    arguments: Sequence[str],
    *,
    cwd: Path,
    env: Mapping[str, str],
    timeout: float,
    network: Path | None = None,
) -> tuple[int, str, str]:
    """Returns exit status, stdout and stderr. ``network`` is a network namespace (default: that of this thread)."""
    pipes = [os.pipe() for _ in range(2)]
    try:
        process = Process(arguments, cwd, env, (pipes[0][1], pipes[1][1]), network)
    finally:
        for _, theirs in pipes:
            os.close(theirs)
    received = {ours: b"" for ours, _ in pipes}
    began = time.time()
    try:
        return _follow(process, received, arguments, timeout)
    finally:
        traces.note_command(["redkeep", *arguments], began, process.returncode, *received.values())


def _follow(
    process: Process, received: dict[int, bytes], arguments: Sequence[str], timeout: float
) -> tuple[int, str, str]:
    deadline = time.monotonic() + timeout
    with selectors.DefaultSelector() as unfinished:
        for ours in received:
            unfinished.register(ours, selectors.EVENT_READ)
        while unfinished.get_map() and time.monotonic() < deadline:
            for key, _ in unfinished.select(deadline - time.monotonic()):
                chunk = os.read(key.fd, 1 << 16)
                received[key.fd] += chunk
                if not chunk:
                    unfinished.unregister(key.fd)
        timed_out = bool(unfinished.get_map())
    for ours in received:
        os.close(ours)
    out, err = (text.decode() for text in received.values())
    if timed_out:
        process.send_signal(signal.SIGKILL)
        process.wait()
        raise subprocess.TimeoutExpired(list(arguments), timeout, out, err)
    return process.wait(), out, err


@cache
def _server(source: Path | None) -> socket.socket:
    """Starts the fork server and returns a socket to it. The server exits when the socket is closed."""
    ours, theirs = socket.socketpair(socket.AF_UNIX, socket.SOCK_SEQPACKET)
    with theirs:
        process = subprocess.Popen(
            [sys.executable, "-m", "tests.preloaded", str(theirs.fileno())],
            cwd=Path(__file__).parent.parent,
            env={**os.environ, "PYTHONWARNINGS": "ignore"} | ({"PYTHONPATH": str(source)} if source else {}),
            stdin=subprocess.DEVNULL,
            pass_fds=[theirs.fileno()],
        )

    def end() -> None:
        ours.close()
        process.wait()

    atexit.register(end)
    return ours


def _serve(requests: socket.socket) -> None:
    for module in pkgutil.walk_packages(importlib.import_module("redkeep").__path__, "redkeep."):
        if not module.name.startswith("redkeep.clients.programs.") and "__main__" not in module.name:
            importlib.import_module(module.name)
    if "redkeep.model.advice" in sys.modules:  # releases lack it
        _do_lazy_work()
    gc.collect()
    gc.freeze()  # else the first collection in each command would copy all pages
    signal.signal(signal.SIGCHLD, signal.SIG_IGN)
    while True:
        request, streams, _, _ = socket.recv_fds(requests, 1 << 20, 4)
        if not request:
            return
        if os.fork() == 0:
            requests.close()
            _command(*json.loads(request), *streams)
        for stream in streams:
            os.close(stream)


def _do_lazy_work() -> None:
    """Each command would repeat this, and it does not depend on the environment."""
    from redkeep import hostscripts
    from redkeep.model.values import Value
    from tests import advice

    for cls in filter(dataclasses.is_dataclass, Value.__subclasses__()):  # in older commits, not all are
        dataclasses.fields(cls)
    folder = Path(hostscripts.__file__).parent
    for file in folder.rglob("*.sh"):
        hostscripts.script(str(file.relative_to(folder).with_suffix("")).removesuffix("/main"))
    for name in ("status", "apply", "migrate", "restore"):
        advice.command_of([name])
    advice.record()


def _command(
    arguments: list[str], cwd: str, env: dict[str, str], out: int, err: int, status_pipe: int, network: int
) -> None:
    os.write(status_pipe, f"{os.getpid():{_PID_DIGITS}}".encode())
    status = 1
    try:
        signal.signal(signal.SIGCHLD, signal.SIG_DFL)
        signal.signal(signal.SIGINT, signal.default_int_handler)
        for stream, number in ((out, 1), (err, 2)):
            os.dup2(stream, number)
            os.close(stream)
        if os.geteuid() == 0 and ctypes.CDLL(None, use_errno=True).setns(network, _CLONE_NEWNET):
            raise OSError(ctypes.get_errno(), "setns")
        os.close(network)
        os.chdir(cwd)
        os.environ.clear()
        os.environ.update(env)
        sys.path[:0] = paths = list(filter(None, env.get("PYTHONPATH", "").split(os.pathsep)))
        sys.argv = ["redkeep", *arguments]
        if any(Path(path, "sitecustomize.py").exists() for path in paths):  # as a new Python does
            sys.modules.pop("sitecustomize", None)
            importlib.import_module("sitecustomize")
        importlib.import_module("redkeep.cli.main").main()
    except SystemExit as exit:
        status = exit.code if isinstance(exit.code, int) else int(exit.code is not None)
        if (advice := sys.modules.get("tests.advice")) and (faults := advice.invalid_commands()):
            print("Traceback: the advice is faulty", *faults, sep="\n", file=sys.stderr)
            status = _INVALID_ADVICE
    except BaseException:
        traceback.print_exc()
    finally:
        sys.stdout.flush()
        sys.stderr.flush()
        os.write(status_pipe, str(status).encode())
        os._exit(status)


if __name__ == "__main__":
    _serve(socket.socket(fileno=int(sys.argv[1])))
