"""Runs inside a command and its jobs: lists their effects, and stops at one. ``../points.py`` is the other side.

It wraps only what every release has: ``_execute`` of the hosts, and ``pipeline`` of the client.
"""

import fcntl
import json
import os
import signal
import sys
from contextlib import contextmanager
from pathlib import Path

import effectnames

_IN_JOB = "redkeep.run.jobs.worker" in sys.orig_argv
_ERROR = "Input/output error"


class Trap:
    def __init__(self, folder):
        self._folder = folder
        self._order = json.loads((folder / "order").read_text())

    @contextmanager
    def _effect(self, name):
        """Surrounds one effect. Yields whether it must fail."""
        name = "job: " * _IN_JOB + name
        with (self._folder / "effects").open("a+") as file:
            fcntl.flock(file, fcntl.LOCK_EX)
            file.seek(0)
            effect = f"{name} #{file.read().splitlines().count(name) + 1}"
            print(name, file=file)
        if self._is_point(f"killed before {effect}"):
            os.kill(os.getpid(), signal.SIGKILL)
        try:
            yield self._is_point(f"error at {effect}")
        finally:  # SHUTDOWN has no reply
            if self._is_point(f"killed after {effect}"):
                os.kill(os.getpid(), signal.SIGKILL)

    def _is_point(self, point):
        if reached := point == self._order["point"]:
            (self._folder / "reached").touch()
        return reached

    def wrap_host(self, kind):
        from redkeep.hosts.base import Result  # releases have it only there

        real = kind._execute

        async def execute(host, script, **options):
            name = effectnames.of_script(script, self._order["deployment"])
            if not name or (host.is_local and effectnames.removes_nothing(script)):
                return await real(host, script, **options)
            with self._effect(f"host {name}") as fails:
                return Result(1, errors=_ERROR.encode()) if fails else await real(host, script, **options)

        kind._execute = execute

    def wrap_client(self):
        from redkeep.errors import ReplyError
        from redkeep.wire.client import Client

        real = Client.pipeline

        async def pipeline(client, commands, **options):
            server = next(
                (role for text, role in self._order["servers"].items() if text in client._where), ""
            )
            names = effectnames.of_pipeline(commands) if server else []
            if not any(names):
                return await real(client, commands, **options)
            with self._effect(f"{server} {effectnames.joined(names)}") as fails:
                if not fails:
                    return await real(client, commands, **options)
                # The server gets a command that it refuses, so that a transaction fails as a whole.
                sent = [("ECHO",) if name else command for name, command in zip(names, commands, strict=True)]
                replies = await real(client, sent, **options)
                return [ReplyError(f"ERR {_ERROR}") if n else r for n, r in zip(names, replies, strict=True)]

        Client.pipeline = pipeline


if _IN_JOB or sys.argv[0] == "redkeep":
    from redkeep.hosts.base import Host
    from redkeep.hosts.local import LocalHost

    trap = Trap(Path(os.environ["SWEEP_TRAP"]))
    trap.wrap_client()
    for kind in {LocalHost, *Host.__subclasses__()}:
        trap.wrap_host(kind)
