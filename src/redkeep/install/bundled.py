"""``source: bundled``: conda-forge's build of the server, downloaded to this computer and copied to the hosts.

``redkeep demo`` runs the server from the download cache. Other deployments use a copy, in case the cache is cleared.
"""

from __future__ import annotations

import os
import re
import shlex
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager

from redkeep.errors import EngineError
from redkeep.hosts.base import Host
from redkeep.hostscripts import invocation
from redkeep.install import condaforge
from redkeep.install.condaforge import Program
from redkeep.install.installation import (
    SYSTEM_FOLDER,
    Forecast,
    Installation,
    Notify,
    check_engine,
    install_folder,
    is_requested,
)
from redkeep.install.unpacking import is_whole
from redkeep.messages import tr
from redkeep.model.engine.versions import Engine, EngineRequest, Flavor, Installed, Version
from redkeep.model.topology import HostFacts
from redkeep.planning.placement.preflight import MIN_GLIBC


async def find(host: Host, facts: HostFacts, request: EngineRequest) -> Installed | None:
    """Returns the copy on the host or, if ``request.in_place`` is set, the server in the download cache."""
    program = _newest(request, facts.architecture)
    if program is None:
        return None
    copy_folder = f"{install_folder(host, facts)}/{program.folder}"
    folder = str(condaforge.cache_path(program)) if request.in_place else copy_folder
    if await host.ahead.take(is_whole, host, folder):
        return _installed(program, folder)
    # Only ``redkeep update`` restarts servers for a new library.
    for name in () if request.in_place or request.renews else program.former_folders:
        if await is_whole(host, former := f"{install_folder(host, facts)}/{name}"):
            return _installed(program, former)
    return None


def find_ahead(host: Host, request: EngineRequest) -> None:
    if program := _newest(request, "x86_64"):
        host.ahead.begin(is_whole, host, f"{SYSTEM_FOLDER}/{program.folder}")


def has_old_library(server: str) -> bool:
    """Whether this path is that of a bundled server which this Redkeep pins with a newer OpenSSL."""
    return any(f"/{name}/" in server for p in condaforge.pinned("x86_64") for name in p.former_folders)


async def forecast(installation: Installation) -> Forecast:
    return Forecast(_engine(_program(installation)))


def _program(installation: Installation) -> Program:
    """Returns the build for this host. Raises ``EngineError`` if there is none."""
    facts, request = installation.facts, installation.request
    program = _newest(request, facts.architecture)
    if program is None:
        if available := ", ".join(map(str, _servers(request, facts.architecture))):
            raise installation.failure(
                tr(
                    "{request} was requested, but there is only {available}",
                    request=request,
                    available=available,
                )
            )
        raise installation.failure(
            tr("there is no bundled server for {architecture}", architecture=facts.architecture)
        )
    glibc = re.fullmatch(r"glibc (\d+)\.(\d+).*", facts.libc)
    if not glibc or (int(glibc[1]), int(glibc[2])) < MIN_GLIBC:
        raise installation.failure(
            tr(
                "the bundled server needs glibc {major}.{minor} or later, and the host has {libc}",
                major=MIN_GLIBC[0],
                minor=MIN_GLIBC[1],
                libc=facts.libc or tr("an unknown C library"),
            )
        )
    return program


async def install(installation: Installation) -> Installed:
    """Copies the server to the host, and checks that it runs there."""
    host, facts, request = installation.host, installation.facts, installation.request
    program = _program(installation)
    check_engine(host, request, _engine(program), installation.note)
    if request.in_place:
        folder = str(await condaforge.fetch(program, installation.note))
    else:
        folder = await condaforge.copy(program, host, install_folder(host, facts), installation.note)
    installed = _installed(program, folder)
    result = await host.run(f"{shlex.quote(installed.server)} --version", check=False)
    if not result.ok:
        reason = (result.stderr.strip().splitlines() or [tr("no output")])[-1]
        raise installation.failure(tr("the bundled server does not run there: {reason}", reason=reason))
    return installed


@asynccontextmanager
async def temporary_copy(installation: Installation) -> AsyncIterator[Installed]:
    """Puts the server into a temporary folder of the host, for a trial before anything is installed."""
    host, program = installation.host, _program(installation)
    folder = (await host.run(invocation("install/trialfolder"))).stdout.strip()
    try:
        yield _installed(program, await condaforge.copy(program, host, folder, installation.note))
    finally:
        await host.run(shlex.join(["rm", "-rf", folder]), check=False)


async def on_this_computer(note: Notify, flavor: Flavor = "valkey") -> Installed:
    """Returns the newest server of this flavor (Redis or Valkey). Downloads it if necessary."""
    program = _newest(EngineRequest(flavor, "bundled"), os.uname().machine)
    if program is None or os.uname().sysname != "Linux":
        raise EngineError(
            tr("there is no bundled server for this computer"),
            where=tr("{system} on {machine}", system=os.uname().sysname, machine=os.uname().machine),
            next=tr("install redis-server or valkey-server, and pass it with --server PATH"),
        )
    return _installed(program, str(await condaforge.fetch(program, note)))


async def reader_of(writer: Engine, note: Notify) -> Installed | None:
    """Returns the newest server of the same flavor that reads all data of ``writer``. Downloads it if necessary."""
    programs = _servers(EngineRequest(writer.flavor, "bundled"), os.uname().machine)
    program = next((each for each in programs if _engine(each).loads_from(writer)), None)
    return _installed(program, str(await condaforge.fetch(program, note))) if program else None


async def newest_on(host: Host, facts: HostFacts, flavor: Flavor, note: Notify) -> str:
    """Returns the path of the newest server of this flavor on the host, for a temporary server. Raises ``EngineError``."""
    if host.is_local:
        return (await on_this_computer(note, flavor)).server
    program = _newest(EngineRequest(flavor, "bundled"), facts.architecture)
    if program is None:
        raise EngineError(
            tr("there is no bundled server for {architecture}", architecture=facts.architecture),
            where=tr("host {host}", host=host.name),
        )
    return _installed(program, await condaforge.copy(program, host, install_folder(host, facts), note)).server


def engines(flavor: Flavor) -> list[Engine]:
    """Returns the bundled releases, the newest first."""
    return [_engine(program) for program in _servers(EngineRequest(flavor, "bundled"), "x86_64")]


def expected(request: EngineRequest) -> Engine:
    """Returns the flavor and version that ``install`` would choose. If none matches the request, returns the newest."""
    return _engine(_newest(request, "x86_64") or _servers(request, "x86_64")[0])


def _newest(request: EngineRequest, architecture: str) -> Program | None:
    return next((p for p in _servers(request, architecture) if is_requested(request, _engine(p))), None)


def _servers(request: EngineRequest, architecture: str) -> list[Program]:
    return [p for p in condaforge.pinned(architecture) if p.name == f"{request.flavor}-server"]


def _engine(program: Program) -> Engine:
    return Engine("valkey" if program.name == "valkey-server" else "redis", Version.parse(program.version))


def _installed(program: Program, folder: str) -> Installed:
    engine = _engine(program)
    return Installed(f"{folder}/bin/{engine.server}", f"{folder}/bin/{engine.cli}", engine)
