"""Runs redis-cli or valkey-cli on the operator's computer, and connects it to a server through SSH."""

from __future__ import annotations

import asyncio
import os
import shutil
import signal
from collections.abc import AsyncIterator, Sequence
from contextlib import asynccontextmanager, suppress
from pathlib import Path
from typing import Any

from redkeep.errors import EngineError, HostError, RefusedError, ReplyError
from redkeep.hosts.base import Host
from redkeep.install import bundled
from redkeep.model.deploymentfile.spec import Spec
from redkeep.model.events import Approve, Emit, Note
from redkeep.model.slots import key_slot
from redkeep.planning.desired import DesiredNode
from redkeep.planning.hostfiles.acl import ADMIN, APP
from redkeep.run.deployment import State
from redkeep.run.fleet import Fleet
from redkeep.run.opening import open_deployment

#: Timeout in seconds for connecting from a host to a server on that host.
_CONNECT_TIMEOUT = 10.0


async def cli(
    spec: Spec, file: Path, words: Sequence[str], *, approve: Approve, emit: Emit, user: str = "admin"
) -> int:
    """Returns the exit status of the client. ``words`` are the arguments ``[NODE or HOST] [COMMAND ...]``."""
    program = (
        shutil.which(f"{spec.engine.flavor}-cli") or shutil.which("valkey-cli") or shutil.which("redis-cli")
    )
    if program is None:
        try:
            program = (await bundled.on_this_computer(lambda text: emit(Note(text)))).cli
        except EngineError as error:
            what = "neither redis-cli nor valkey-cli is installed here"
            hint = "install one (macOS: brew install redis)"
            raise RefusedError(what, where=error.what, next=hint) from None
    async with open_deployment(spec, file, save_state=False, approve=approve) as deployment:
        deployment.require_created()
        deployment.local_state.ensure()  # writes the CA file, which the client reads
        state = await deployment.observe()
        node, command = await _pick_node(state, words, deployment.fleet)
        password = deployment.secrets.app if user == "app" else deployment.secrets.admin
        options = ["--user", APP if user == "app" else ADMIN] if password else []
        if state.tls.on:
            options += ["--tls", "--cacert", str(deployment.local_state.ca_file)]
        async with _relay(deployment.fleet.hosts[node.host], node.port) as port:
            # let the client handle Ctrl-C
            asyncio.get_running_loop().add_signal_handler(signal.SIGINT, lambda: None)
            process = await asyncio.create_subprocess_exec(
                str(program),
                *("-h", "127.0.0.1", "-p", str(port), *options, *command),
                env={**os.environ, "REDISCLI_AUTH": password or ""},
            )
            return await process.wait()


async def _pick_node(state: State, words: Sequence[str], fleet: Fleet) -> tuple[DesiredNode, Sequence[str]]:
    """Returns the node to connect to, and the words of the command.

    If the first word is not a node or host, picks the primary that owns the command's key, or else any primary.
    """
    nodes = state.desired.all_nodes
    for node in nodes:
        if words and words[0] in (node.name, node.host):
            return node, words[1:]
    views = state.observed.views
    primaries = [(n, views[n.name]) for n in nodes if n.name in views and views[n.name].role == "primary"]
    if not primaries:
        raise RefusedError("no primary answers", where=state.desired.spec.name, next="redkeep status")
    if words and len(primaries) > 1:
        with suppress(ReplyError):  # a command without keys
            keys = await fleet.call(primaries[0][0], "COMMAND", "GETKEYS", *words)
            slot = key_slot(keys[0]) if isinstance(keys, list) else 0
            for node, view in primaries:
                if view.cluster and any(slot in span for span in view.cluster.me.slots):
                    return node, words
    return primaries[0][0], words


@asynccontextmanager
async def _relay(host: Host, port: int) -> AsyncIterator[int]:
    """Yields a local port that is forwarded to ``port`` on the host's loopback address."""

    async def copy(reader: Any, writer: Any) -> None:
        with suppress(OSError, HostError):
            while data := await reader.read(1 << 16):
                writer.write(data)
                await writer.drain()
        writer.close()

    async def forward(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        try:
            remote_reader, remote_writer = await host.connect("127.0.0.1", port, timeout=_CONNECT_TIMEOUT)
        except (OSError, HostError):
            writer.close()
            return
        await asyncio.gather(copy(reader, remote_writer), copy(remote_reader, writer))

    server = await asyncio.start_server(forward, "127.0.0.1", 0)
    try:
        yield server.sockets[0].getsockname()[1]
    finally:
        server.close()
