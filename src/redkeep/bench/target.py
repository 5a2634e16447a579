"""Prepares a benchmark target: a running server (a URL), or a host on which a temporary server is started."""

from __future__ import annotations

import contextlib
import json
import re
import secrets
import shlex
import sys
from collections.abc import AsyncIterator
from dataclasses import dataclass, field
from importlib.resources import files
from typing import Any

from redkeep.bench.hostfacts import measure_host, measure_network
from redkeep.errors import EngineError, RefusedError, UsageError, WireError
from redkeep.hosts.base import Host, RunningCommand
from redkeep.hosts.local import LocalHost
from redkeep.hosts.ssh.sessions import host_key_prompt
from redkeep.hostscripts import invocation
from redkeep.install import condaforge
from redkeep.keys.primaries import primaries_at_url
from redkeep.messages import tr
from redkeep.model.advice import Run
from redkeep.model.events import Approve, Emit, Note
from redkeep.model.slots import hash_tag
from redkeep.model.typed.pem import pem_text
from redkeep.model.typed.targets import Access, names_container, parse_target
from redkeep.model.values import Value
from redkeep.observe.vantages import HostSelection, vantage_points
from redkeep.run.targethosts import target_hosts
from redkeep.smallfiles import read_small
from redkeep.wire.client import Opener

#: Port of the first temporary server. In a comparison, the second server has the next port.
PORT = 16379
_CONNECTIONS = 50
#: Seconds to wait for a result after the planned end of a measurement.
_GRACE_SECONDS = 60.0
#: Starts Python, which reads the source code of ``load.py`` from the first line of standard input (a JSON string) and
#: runs it. ``load.py`` then reads its settings and requests from the following lines.
_START_GENERATOR = "exec {python} -u -c 'import sys, json; exec(json.loads(sys.stdin.readline()))'"


class BenchOptions(Value):
    access: Access
    value_bytes: int = 100
    #: the fraction of operations that are writes, from 0 to 1
    writes: float = 0.2
    #: test the server even if it already has keys (--with-data)
    allow_keys: bool = False


@dataclass
class BenchTarget:
    """A server, and the session in which its load generator (``load.py``) runs."""

    name: str
    engine: str
    #: the host on which the load generator runs
    source: str
    #: the metrics of the server's host (``hostfacts.py``); empty if the server was given by its address
    host: dict[str, Any]
    address: str
    session: RunningCommand = field(repr=False)

    async def measure(self, seconds: float, rate: float = 0) -> dict[str, Any]:
        """Runs one measurement at ``rate`` operations per second. A rate of 0 means unlimited."""
        await self.session.send(json.dumps({"seconds": seconds, "rate": rate}).encode() + b"\n")
        return await self.read_result(seconds)

    async def read_result(self, seconds: float = 0) -> dict[str, Any]:
        line = await self.session.line(timeout=seconds + _GRACE_SECONDS)
        reply: dict[str, Any] = json.loads(line or '{"error": "no answer"}')
        if "error" in reply:
            what = tr(
                "the load generator on {source} stopped: {error}", source=self.source, error=reply["error"]
            )
            hint = tr(
                "install Python 3 on {source}, and open this port to that host in the security group",
                source=self.source,
            )
            if reply["error"].split(" ")[0].isupper():  # an error code of the server, such as NOPERM or OOM
                hint = tr(
                    "use a server with free memory, and a user that may run GET, SET, MSET, DEL and INFO"
                )
            raise WireError(what, where=self.address, next=hint)
        return reply


def _is_server_address(name: str) -> bool:
    """Whether ``name`` is a URL or HOST:PORT, rather than an SSH login or ``local``."""
    return "://" in name or (":" in name and "@" not in name)


@contextlib.asynccontextmanager
async def open_target(
    name: str, load_host: str, options: BenchOptions, approve: Approve, emit: Emit, *, index: int = 0
) -> AsyncIterator[BenchTarget]:
    """Prepares the server and starts the load generator on ``load_host``.

    If ``load_host`` is empty, the generator runs on the target host, or on the operator's computer if ``name`` is a
    server's address. ``index`` is 1 for the second target of a comparison.
    """
    metrics: dict[str, Any] = {}
    async with contextlib.AsyncExitStack() as stack:
        if names_container(name):
            source = await _host_of_container(name, load_host, options.access, approve, stack)
        else:
            source = await _connect_host(
                load_host or ("local" if _is_server_address(name) else name), approve, stack
            )
        if _is_server_address(name):
            engine, config = await _connect_server(name, options, source, approve, stack)
        else:
            host = await _connect_host(name, approve, stack) if load_host else source
            engine, config, metrics = await _start_server(
                host, PORT + index, stack, remote=bool(load_host), emit=emit
            )
            if load_host:
                emit(
                    Note(
                        tr(
                            "Measuring the network from {source} to {host}.",
                            source=source.name,
                            host=host.name,
                        )
                    )
                )
                metrics |= await measure_network(source, host, config["host"], PORT + 10)
        python = sys.executable if source.is_local else "python3"
        session = await source.start(_START_GENERATOR.format(python=shlex.quote(python)))
        stack.push_async_callback(session.close)
        program = files("redkeep.bench").joinpath("load.py").read_text(encoding="utf-8")
        config |= {"connections": _CONNECTIONS, "value": options.value_bytes, "writes": options.writes}
        await session.send(f"{json.dumps(program)}\n{json.dumps(config)}\n".encode())
        display_name = str(parse_target(name)) if _is_server_address(name) else name
        address = f"{config['host']}:{config['port']}"
        target = BenchTarget(display_name, engine, source.name, metrics, address, session)
        await target.read_result()
        yield target


async def _connect_host(login: str, approve: Approve, stack: contextlib.AsyncExitStack) -> Host:
    if login == "local":
        return LocalHost(sudo=False)
    selection = HostSelection(vantages=(login,))
    points = await stack.enter_async_context(vantage_points(selection, host_key_prompt(approve)))
    for error in points.errors.values():
        raise error
    return next(iter(points.vantages.values()))


async def _host_of_container(
    url: str, load_host: str, access: Access, approve: Approve, stack: contextlib.AsyncExitStack
) -> Host:
    target = parse_target(url)
    assert target.container
    if load_host not in ("", target.container.host):
        hint = tr("remove --from: the load then comes from the container's host")
        raise UsageError(tr("only its own host reaches a container"), where=url, next=hint)
    points = await stack.enter_async_context(target_hosts([target], access, approve))
    return points.host_of(target.container.host)


async def _connect_server(
    url: str, options: BenchOptions, source: Host, approve: Approve, stack: contextlib.AsyncExitStack
) -> tuple[str, dict[str, Any]]:
    """Returns a running server's name and version, and the settings for ``load.py``.

    In a Cluster, only one primary is tested: all test keys get a hash tag that maps to that primary.
    """
    access = options.access

    def opener_for(ip: str, port: int) -> Opener:
        return lambda: source.connect(ip, port, timeout=10.0)

    primaries = await stack.enter_async_context(
        primaries_at_url(url, access, write=True, route=opener_for, approve=approve)
    )
    if primaries.databases and not options.allow_keys:
        raise RefusedError(
            tr(
                "the server has {count:,} keys: the test would slow applications down",
                count=sum(primaries.databases.values()),
            ),
            where=url,
            next=tr("use an empty server, or add --with-data if no application needs this server now"),
        )
    target = parse_target(url)
    index = next(
        (i for i, node in enumerate(primaries.nodes) if node.name in (str(target.address), str(target))), 0
    )
    node = primaries.nodes[index]
    tag = hash_tag(primaries.slots.index(index) if primaries.cluster else None)
    address = (target.container and node.address) or parse_target(node.name).address
    user, password = (target.user, target.password) if target.password else (access.user, access.password)
    if target.container and node.login:
        user, password = node.login.user, node.login.password
    config = {
        "host": address.host,
        "port": address.port,
        "user": user or "default",
        "password": password,
        "database": int(match[1]) if (match := re.search(r"(?<!docker)://[^/]+/(\d+)$", url)) else 0,
        "tls": bool(node.client.certificate),
        "ca": pem_text(read_small(access.ca)) if access.ca else "",
        "prefix": f"redkeep-bench:{{{tag}}}:",
    }
    return str(node.engine), config


async def _start_server(
    host: Host, port: int, stack: contextlib.AsyncExitStack, *, remote: bool, emit: Emit
) -> tuple[str, dict[str, Any], dict[str, Any]]:
    """Runs the bundled Valkey, with a password, until ``stack`` closes.

    If ``remote`` is true, the server accepts clients from other hosts. Returns the engine's name, the settings for
    ``load.py``, and the host's metrics.
    """

    def note(text: str) -> None:
        emit(Note(text))

    architecture, addresses, *_ = (await host.run("uname -m; hostname -I", root=False)).stdout.split("\n")
    program = next((p for p in condaforge.pinned(architecture) if p.name == "valkey-server"), None)
    if program is None:
        hint = tr(
            "install and start redis-server there, then run: {bench}", bench=Run("bench", "redis://HOST:6379")
        )
        raise EngineError(
            tr("there is no bundled server for {architecture}", architecture=architecture),
            where=host.name,
            next=hint,
        )
    base = ""
    if host.is_local:
        folder = str(await condaforge.fetch(program, note))
    else:
        result = await host.run(invocation("bench/folder"))
        base = result.stdout.strip()
        stack.push_async_callback(host.run, f"rm -rf {base}", check=False)
        folder = await condaforge.copy(program, host, base, note)
    address = [*addresses.split(), "127.0.0.1"][0] if remote else "127.0.0.1"
    password = secrets.token_hex(16)
    settings = [f"port {port}", f"bind {address}", f"requirepass {password}", 'save ""', "appendonly no"]
    session = await host.start(
        invocation("bench/server", SERVER=f"{folder}/bin/valkey-server", PROGRAM_FOLDER=base)
    )
    stack.push_async_callback(session.close)
    await session.send("\n".join([*settings, "", ""]).encode())
    first_line = await session.line(timeout=20)
    if first_line != "ready":
        what = tr("the temporary server does not start: {first_line}", first_line=first_line or "no output")
        raise EngineError(
            what,
            where=host.name,
            next=tr("if another program uses port {port} there, stop it: ss -ltnp", port=port),
        )
    note(
        tr(
            "Measuring {host}: CPU speed, disk latency, and how long the system pauses programs.",
            host=host.name,
        )
    )
    metrics = await measure_host(host, f"{folder}/bin/valkey-cli")
    config = {"host": address, "port": port, "user": "default", "password": password, "tls": False}
    return str(program), {**config, "prefix": "redkeep-bench:"}, metrics
