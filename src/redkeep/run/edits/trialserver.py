"""A trial server: an empty server that runs on a host for a moment.

It runs in the sandbox of a server's unit. It listens on loopback with a password of its own, and writes no file.
So ``plan`` can use it too.
"""

from __future__ import annotations

import re
import secrets
import shlex
from collections.abc import AsyncIterator, Mapping, Sequence
from contextlib import asynccontextmanager, suppress

from redkeep.errors import EngineError, WireError
from redkeep.hosts.asunit import as_unit
from redkeep.hostscripts import invocation
from redkeep.messages import tr
from redkeep.model.engine.versions import Installed
from redkeep.planning.hostfiles.managedconf import config_lines
from redkeep.planning.hostfiles.units import OPEN_FILES, trial_sandbox
from redkeep.run.fleet import Fleet
from redkeep.run.waiting import wait_for
from redkeep.tasks import in_background
from redkeep.wire import replies
from redkeep.wire.client import Client, Login

_START_SECONDS = 20.0
#: Address space for data, which also counts the stack and the allocator's arena of each thread.
_MEMORY_KB, _THREAD_KB, _MAX_THREADS = 384 * 1024, 16 * 1024, 256
#: Search starts dozens of threads.
_MODULES_KB = 2 * 1024 * 1024
#: Above the ports of outgoing connections on Linux.
_PORTS = range(61_000, 65_000)
_REJECTION = re.compile(r">>> '(?P<line>.*)'\n(?P<reason>.*)")
_LOG_PREFIX = re.compile(r"^\d+:\w .*? [#*] ")


class NotStarted(EngineError):
    """``where`` is the setting that the server has named, if any."""

    def __init__(self, what: str, *, where: str = "", log: Sequence[str] = ()) -> None:
        super().__init__(what, where=where)
        self.log = [_LOG_PREFIX.sub("", line).strip() for line in log]


def rejected_setting(output: str) -> tuple[str, str] | None:
    """Returns the setting and the reason from the output of a server that cannot parse its configuration."""
    match = _REJECTION.search(output)
    return (match["line"].split(" ", 1)[0], match["reason"].strip()) if match else None


@asynccontextmanager
async def trial_server(
    fleet: Fleet, host: str, program: Installed, settings: Mapping[str, str], modules: Sequence[str]
) -> AsyncIterator[Client]:
    """``modules`` are lines of modules.conf. Raises ``NotStarted`` or ``WireError``."""
    port, password, mark = secrets.choice(_PORTS), secrets.token_hex(16), secrets.token_hex(16)
    own = {
        "bind": "127.0.0.1",
        "port": str(port),
        "requirepass": password,
        "dbfilename": mark,
        "save": "",
    }
    threads = settings.get("io-threads", "")
    script = invocation(
        "nodes/trial",
        SERVER=program.server,
        SERVER_USER=fleet.layout.user,
        OPEN_FILES=OPEN_FILES,
        MEMORY_KB=_MEMORY_KB
        + (_MODULES_KB if modules else 0)
        + _THREAD_KB * (min(int(threads), _MAX_THREADS) if threads.isdecimal() else 0),
    )
    if fleet.systemd and (user := fleet.layout.user):
        # Where the sandbox cannot be had, the script changes its user itself.
        exists = await fleet.hosts[host].run(shlex.join(["id", "-u", user]), check=False)
        sandbox = trial_sandbox(user if exists.ok else "nobody", program.server)
        script = shlex.join(as_unit(["sh", "-c", script], seconds=90, properties=sandbox))
    command = await fleet.hosts[host].start(script)
    log: list[str] = []

    async def read_log() -> None:
        with suppress(OSError):
            await command.send(
                "\n".join([*modules, *config_lines(settings), *config_lines(own), "", ""]).encode()
            )
            while (line := await command.streams[0].readline()) not in (b"", b"@ended\n"):
                log.append(line.decode(errors="replace"))

    try:
        async with in_background(read_log()) as (reading,):
            client: Client | None = None

            async def listens_or_ended() -> bool:
                nonlocal client
                if not reading.done():
                    client = await Client.open(
                        lambda: fleet.connect_to_old(host, "127.0.0.1", port),
                        where="",
                        login=Login("", password),
                    )
                    if modules:  # Redis 7.0 listens before it loads them, and can still exit
                        opened, client = client, None
                        try:
                            await opened.pipeline([("PING",)])
                        except WireError:
                            opened.close()
                            return False
                        client = opened
                return True

            await wait_for(
                tr("the temporary server to be ready"), listens_or_ended, stalled_after=_START_SECONDS
            )
            if client is None:
                name, reason = rejected_setting("".join(log)) or ("", _last_words(log))
                raise NotStarted(reason, where=name, log=log)
            async with client:
                if replies.flat_map(await client.call("CONFIG", "GET", "dbfilename")) != {"dbfilename": mark}:
                    raise NotStarted(tr("another program listens on port {port}", port=port))
                yield client
    finally:
        await command.close()


def _last_words(log: list[str]) -> str:
    lines = [_LOG_PREFIX.sub("", line).strip() for line in "".join(log).partition("\n===")[0].splitlines()]
    last = next(filter(None, reversed(lines)), "")[:200] or tr("no reason given")
    if last.startswith(
        "Module Configuration detected"
    ):  # Redis 8 takes any unknown name for that of a module
        return tr("it has no such setting")
    return tr("a server does not start with it ({reason})", reason=last)
