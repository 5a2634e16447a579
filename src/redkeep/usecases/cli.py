"""Runs redis-cli or valkey-cli on the operator's computer, and connects it to a server through SSH."""

from __future__ import annotations

import asyncio
import os
import shutil
import signal
import sys
from asyncio.subprocess import Process
from collections.abc import AsyncIterator, Callable, Sequence
from contextlib import AbstractAsyncContextManager, asynccontextmanager, suppress
from functools import partial
from pathlib import Path
from typing import Any

from redkeep.errors import EngineError, HostError, HostUnreachable, RefusedError, ReplyError
from redkeep.hosts.base import Host, Streams
from redkeep.hosts.ssh.sessions import Sessions
from redkeep.install import bundled
from redkeep.messages import tr
from redkeep.model.advice import Run
from redkeep.model.deploymentfile.spec import Spec
from redkeep.model.engine.commands import commands_in
from redkeep.model.events import Approve, Emit, Note
from redkeep.model.slots import key_slot
from redkeep.model.topology import NodeView, Unreachable
from redkeep.planning.derive import State
from redkeep.planning.desired import DesiredNode
from redkeep.planning.failover.confirmedprimaries import confirmed_primaries
from redkeep.planning.hostfiles.acl import ADMIN, APP, is_closed
from redkeep.run.fleet import Fleet
from redkeep.run.observing import current_state
from redkeep.run.opening import open_for_look
from redkeep.run.session import Session
from redkeep.tasks import in_background
from redkeep.usecases.accounts import account_password, chosen_account
from redkeep.usecases.clilines import lines_by_node
from redkeep.usecases.clitext import print_readable

#: Timeout in seconds for connecting from a host to a server on that host.
_CONNECT_TIMEOUT = 10.0
#: Options of the client that change only its output.
_OUTPUT_OPTIONS = frozenset({"--raw", "--no-raw", "--csv", "--json", "--quoted-json", "-2", "-3"})


async def cli(
    spec: Spec,
    file: Path,
    words: Sequence[str],
    sessions: Sessions,
    *,
    approve: Approve,
    emit: Emit,
    user: str = "admin",
    account: str = "",
    raw: bool = False,
) -> int:
    """Returns the exit status of the client. ``words`` are the arguments ``[NODE or HOST] [COMMAND ...]``."""
    try:
        account, program = chosen_account(spec, account, user), await _client_program(spec, emit)
    except BaseException:
        await sessions.close()
        raise

    def suffices(deployment: Session, state: State) -> bool:
        if named := _named_node(state, words):
            return named.host not in deployment.fleet.pending
        return bool(confirmed_primaries(state.desired, state.observed))

    async with open_for_look(spec, file, approve, suffices, sessions=sessions) as (deployment, early):
        deployment.require_created()
        deployment.local_state.ensure()  # writes the CA file, which the client reads
        spec, hosts = deployment.spec, deployment.fleet.reachable_hosts.values()
        # The server is not known yet. A connection to the first one of each host usually saves a round trip.
        async with in_background(
            *(_connect(host, spec.port) for host in hosts if not host.is_local)
        ) as guesses:
            state = early or await current_state(deployment)
            node, command = await _pick_node(state, words, deployment.fleet)
        spare = []
        for name, streams in (
            task.result() for task in guesses if not (task.cancelled() or task.exception())
        ):
            if (name, spec.port) == (node.host, node.port) and not set(command) <= _OUTPUT_OPTIONS:
                spare.append(streams)
            else:
                streams[1].close()
        if error := deployment.fleet.failed.get(node.host):
            raise HostUnreachable(
                tr("{node} cannot be reached: {reason}", node=node.name, reason=error.what),
                where=error.where,
                next=tr(
                    "start that host, or name another node. To see which ones answer: {status}",
                    status=Run("status"),
                ),
            )
        if isinstance(view := state.observed.nodes.get(node.name), Unreachable) and view.kind == "timeout":
            emit(
                Note(
                    tr(
                        "No answer from {nodes}. If it hangs, first run: {restart}",
                        nodes=node.name,
                        restart=Run("restart", node.name),
                    )
                )
            )
        if user == "admin" and _is_locked_out(state, node) and _may_write(command):
            emit(Note(tr("A migration or a restore is going to replace these keys, so writes are refused.")))
            user = "app"
        password = deployment.secrets.app if user == "app" else deployment.secrets.admin
        options = ["--user", APP if user == "app" else ADMIN] if password else []
        if account:
            password, options = account_password(deployment, account), ["--user", account]
            options += ["-n", str(database)] if (database := spec.accounts[account].database) else []
        # An interactive session needs the terminal itself, and options of the client choose their own format.
        readable = bool(command) and not (raw or command[0].startswith("-")) and sys.stdout.isatty()
        if raw or readable:
            options.append("--raw" if raw else "--no-raw")
        if state.tls.on:
            options += ["--tls", "--cacert", str(deployment.local_state.ca_file)]

        @asynccontextmanager
        async def client(node: DesiredNode, stdin: int | None = None) -> AsyncIterator[Process]:
            def report(error: Exception) -> None:
                reason = error.what if isinstance(error, HostError) else str(error) or type(error).__name__
                emit(Note(tr("{node} cannot be reached: {reason}", node=node.name, reason=reason)))

            async with _relay(deployment.fleet.hosts[node.host], node.port, spare, report) as port:
                process = await asyncio.create_subprocess_exec(
                    program,
                    *("-h", "127.0.0.1", "-p", str(port), *options, *command),
                    env={**os.environ, "REDISCLI_AUTH": password or ""},
                    stdin=stdin,
                    stdout=asyncio.subprocess.PIPE if readable else None,
                )
                try:
                    yield process
                finally:
                    if process.stdin:
                        process.stdin.close()
                    await process.wait()

        if spec.mode == "cluster" and set(words) <= _OUTPUT_OPTIONS and sys.stdin and not sys.stdin.isatty():
            # The client's option -c cannot follow redirects: this computer might reach the nodes only through SSH.
            lines = lines_by_node(sys.stdin.buffer, node, partial(_owner_of_key, state, deployment.fleet))
            return await _feed_clients(lines, partial(client, stdin=asyncio.subprocess.PIPE))
        async with client(node) as process:
            # let the client handle Ctrl-C
            asyncio.get_running_loop().add_signal_handler(signal.SIGINT, lambda: None)
            if process.stdout:
                await print_readable(process.stdout, sys.stdout)
            return await process.wait()


def _is_locked_out(state: State, node: DesiredNode) -> bool:
    view = state.observed.views.get(node.name)
    return view is not None and any(map(is_closed, view.acl))


def _may_write(command: Sequence[str]) -> bool:
    """A session, an option of the client and an unknown command can all write."""
    named = commands_in(command[0].lower()) if command else frozenset()
    return not named or not named.isdisjoint(commands_in("@write") | commands_in("@scripting"))


async def _client_program(spec: Spec, emit: Emit) -> str:
    program = (
        shutil.which(f"{spec.engine.flavor}-cli") or shutil.which("valkey-cli") or shutil.which("redis-cli")
    )
    if program is None:
        try:
            program = (await bundled.on_this_computer(lambda text: emit(Note(text)))).cli
        except EngineError as error:
            what = tr("neither redis-cli nor valkey-cli is installed here")
            hint = tr("install one (macOS: brew install redis)")
            raise RefusedError(what, where=error.what, next=hint) from None
    return str(program)


async def _feed_clients(
    lines: AsyncIterator[tuple[DesiredNode, bytes]],
    client: Callable[[DesiredNode], AbstractAsyncContextManager[Process]],
) -> int:
    """Runs one client after the other, so that commands and replies keep their order. Stops if a client fails."""
    item = await anext(lines, None)
    while item:
        node = item[0]
        async with client(node) as process:
            assert process.stdin
            while item and item[0].name == node.name:
                process.stdin.write(item[1])
                try:
                    await process.stdin.drain()
                except ConnectionError:  # the client has exited
                    return await process.wait()
                item = await anext(lines, None)
        if process.returncode:
            return process.returncode
    return 0


async def _pick_node(state: State, words: Sequence[str], fleet: Fleet) -> tuple[DesiredNode, Sequence[str]]:
    """Returns the node to connect to, and the words of the command.

    If the first word is not a node or host, picks the primary that owns the command's key, or else any primary.
    """
    if node := _named_node(state, words):
        return node, words[1:]
    primaries = _primaries(state)
    if not primaries:
        raise RefusedError(tr("no primary answers"), where=state.desired.spec.name, next=Run("status"))
    return await _owner_of_key(state, fleet, words) or primaries[0][0], words


def _named_node(state: State, words: Sequence[str]) -> DesiredNode | None:
    return next((n for n in state.desired.all_nodes if words and words[0] in (n.name, n.host)), None)


def _primaries(state: State) -> list[tuple[DesiredNode, NodeView]]:
    nodes = confirmed_primaries(state.desired, state.observed) or state.desired.all_nodes
    views = state.observed.views
    return [(n, views[n.name]) for n in nodes if n.name in views and views[n.name].role == "primary"]


async def _owner_of_key(state: State, fleet: Fleet, words: Sequence[str | bytes]) -> DesiredNode | None:
    """Returns the primary of a Cluster that owns the command's first key, if the command has keys."""
    primaries = _primaries(state)
    if words and len(primaries) > 1:
        with suppress(ReplyError):  # a command without keys
            keys = await fleet.call(primaries[0][0], "COMMAND", "GETKEYS", *words)
            slot = key_slot(keys[0]) if keys and isinstance(keys, list) else -1
            for node, view in primaries:
                if view.cluster and any(slot in span for span in view.cluster.me.slots):
                    return node
    return None


async def _connect(host: Host, port: int) -> tuple[str, Streams]:
    return host.name, await host.connect("127.0.0.1", port, timeout=_CONNECT_TIMEOUT)


@asynccontextmanager
async def _relay(
    host: Host, port: int, spare: list[Streams], report: Callable[[Exception], None]
) -> AsyncIterator[int]:
    """Yields a local port that is forwarded to ``port`` on the host's loopback address. Uses ``spare`` up first."""

    async def copy(reader: Any, writer: Any) -> None:
        with suppress(OSError, HostError):
            while data := await reader.read(1 << 16):
                writer.write(data)
                await writer.drain()
        writer.close()

    async def forward(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        try:
            remote_reader, remote_writer = spare.pop() if spare else (await _connect(host, port))[1]
        except (OSError, HostError) as error:
            report(error)  # the client says only "I/O error"
            writer.close()
            return
        await asyncio.gather(copy(reader, remote_writer), copy(remote_reader, writer))

    server = await asyncio.start_server(forward, "127.0.0.1", 0)
    try:
        yield server.sockets[0].getsockname()[1]
    finally:
        server.close()
