"""Finds and installs the server software on a host. There is one module for each value of ``engine.source``:

bundled.py   copies conda-forge's build from this computer
package.py   installs the distribution's package, with apt.py or dnf.py
repository.py adds the makers' repository, and installs its package with package.py
tarball.py   compiles a source archive on one host of each kind, with releases.py, archive.py and toolchain.py
binary.py    uses a program that is already on the host

choice.py picks one of them if the deployment file does not.
"""

from __future__ import annotations

import asyncio
from collections.abc import Collection, Mapping, Sequence
from dataclasses import replace
from importlib import import_module
from typing import Any

from redkeep.errors import EngineError, HostError
from redkeep.hosts.base import Host
from redkeep.install.installation import Ask, Forecast, Installation, Notify
from redkeep.model.engine.versions import Engine, EngineRequest, Installed, Version
from redkeep.model.topology import HostFacts, Unreachable


def _module(request: EngineRequest) -> Any:
    """Imports the module of a source. Each has the functions ``find``, ``forecast`` and ``install``."""
    return import_module(f"redkeep.install.{request.source}")


async def find(host: Host, facts: HostFacts | None, request: EngineRequest) -> Installed | None:
    """Returns the requested server program if it is installed. This runs one command on the host, in about 10 ms.

    Raises ``EngineError`` if something is missing on this computer, such as the source archive.
    """
    installed: Installed | None = await _module(request).find(host, facts, request)
    return installed


async def find_all(
    hosts: Mapping[str, Host],
    request: EngineRequest,
    facts: Mapping[str, HostFacts | Unreachable] | None = None,
) -> dict[str, Installed] | None:
    """Returns host name -> the requested server, for the hosts where it is installed.

    Without ``facts``, only packages and ``binary`` can be checked. For other sources, the result is ``None``.
    """
    if facts is None and not (request.is_packaged or request.source == "binary"):
        return None

    async def find_on(name: str) -> Installed | None:
        host_facts = facts[name] if facts else None
        if isinstance(host_facts, Unreachable):
            return None
        try:
            return await hosts[name].ahead.take(find, hosts[name], host_facts, request)
        except HostError:
            if facts:
                raise
            return None  # the caller gets the same error when it reads the host's facts

    installed = await asyncio.gather(*map(find_on, hosts))
    return {name: server for name, server in zip(hosts, installed, strict=True) if server}


def find_ahead(host: Host, request: EngineRequest, given: Collection[str]) -> None:
    """Begins what ``find_all`` will probably ask a remote host. ``given`` are the file's keys under ``engine``."""
    if request.source in ("package", "binary"):
        host.ahead.begin(find, host, None, request)
    if request.source == "bundled" or "source" not in given:
        from redkeep.install import bundled

        is_open = "flavor" not in given and "source" not in given
        bundled.find_ahead(host, replace(request, flavor="valkey") if is_open else request)


async def forecast(jobs: Sequence[Installation]) -> list[Forecast | EngineError]:
    """For each job, returns what ``install`` would install, or the error that it would raise. Changes nothing."""

    async def result(job: Installation) -> Forecast | EngineError:
        try:
            expected: Forecast = await _module(job.request).forecast(job)
        except EngineError as error:
            return error
        return expected

    return await asyncio.gather(*map(result, jobs))


async def install(
    host: Host,
    facts: HostFacts,
    request: EngineRequest,
    note: Notify,
    ask: Ask | None = None,
    peers: Sequence[tuple[Host, HostFacts]] = (),
) -> Installed:
    """Installs the server if it is missing. Safe to repeat and to interrupt.

    ``note`` reports progress and warnings. ``ask`` requests confirmation before a compiler is installed.
    Raises ``HostError``, or ``EngineError`` if the server cannot be obtained, built or run.
    """
    installed: Installed = await _module(request).install(
        Installation(host, facts, request, note, ask, tuple(peers))
    )
    return installed


async def expected(request: EngineRequest) -> Engine:
    """Returns the engine that a plan assumes before the installation, without contacting a host."""
    if request.source == "tarball" and request.path:
        from redkeep.install import tarball

        return await tarball.expected(request)
    if request.source == "bundled":
        from redkeep.install import bundled

        return bundled.expected(request)
    version = request.version or request.repository.series or ("7.0" if request.flavor == "redis" else "7.2")
    return Engine(request.flavor, Version.parse(version if "." in version else f"{version}.0"))
