"""``source: binary``: uses a server program that is already on the host, at the path in the deployment file.

A deployment that was taken over uses a copy of it (``planning/takeover/ownprogram.py``).
"""

from __future__ import annotations

import contextlib
import hashlib
import posixpath

from redkeep.errors import EngineError
from redkeep.hosts.base import Host
from redkeep.hostscripts import invocation
from redkeep.install.installation import (
    Forecast,
    Installation,
    check_engine,
    find_usable,
    identify_server,
    is_requested,
)
from redkeep.messages import tr
from redkeep.model.advice import Run
from redkeep.model.engine.versions import EngineRequest, Installed
from redkeep.model.topology import HostFacts


async def find(host: Host, _facts: HostFacts | None, request: EngineRequest) -> Installed | None:
    path, copy = _path(host, request), _copy_path(request)
    return await find_usable(host, request, copy if request.needs_copy else path, preferred=copy)


async def install(job: Installation) -> Installed:
    """Raises ``EngineError`` if the program is not usable."""
    if not job.request.needs_copy:
        return await _original(job)
    if not await find(job.host, job.facts, job.request):
        await _copying(job, "copy", (await _source(job)).server)
    copy = await find(job.host, job.facts, job.request)
    return copy or await _original(job)


def _copy_path(request: EngineRequest) -> str:
    """Another path or version in the deployment file gets another copy."""
    digest = hashlib.sha256(f"{request.flavor} {request.version} {request.path}".encode()).hexdigest()[:8]
    return request.copies and f"{request.copies}/{digest}/bin/{posixpath.basename(str(request.path))}"


async def _copying(job: Installation, *arguments: str) -> list[str]:
    request = job.request
    folder, name = _copy_path(request).rpartition("/bin/")[0], posixpath.basename(request.copies)
    script = invocation("install/copy", *arguments, SERVER=str(request.path), FOLDER=folder, NAME=name)
    return (await job.host.run(script, timeout=120)).stdout.splitlines()


async def _source(job: Installation) -> Installed:
    """Returns the program to copy. If its file is gone already, a running node still has it."""
    try:
        source = await _original(job)
    except EngineError as error:
        for path in await _copying(job, "running"):
            with contextlib.suppress(EngineError):
                if job.request.version and (running := await find_usable(job.host, job.request, path)):
                    return running
        error.next = tr("{advice}. Or {other}", advice=_own_engine_hint(job.request), other=error.next)
        raise
    if bound := await _copying(job, "bound", source.server):
        what = tr("{path} needs {library} of the old installation", path=source.server, library=bound[0])
        raise EngineError(what, where=job.where, next=_own_engine_hint(job.request))
    return source


def _own_engine_hint(request: EngineRequest) -> str:
    series = ".".join((request.version or "").split(".")[:2])
    return tr(
        "let Redkeep install the server: write {line}, then run {apply}",
        line=f"engine: {{flavor: {request.flavor}" + (f', version: "{series}"}}' if series else "}"),
        apply=Run("apply").conditional,
    )


async def _original(job: Installation) -> Installed:
    host, request = job.host, job.request
    path, where = _path(host, request), tr("host {host}", host=host.name)
    installed = await identify_server(host, path)
    if installed is None:
        raise EngineError(
            tr("no server program at {path}", path=path),
            where=where,
            next=tr("correct the key `engine.path`, or install the server at that path on every host")
            + await _build_hint(job, path),
        )
    check_engine(host, request, installed.engine, job.note)
    if not is_requested(request, installed.engine):
        raise EngineError(
            tr(
                "{path} is {engine}, but version {version} was requested",
                path=path,
                engine=installed.engine,
                version=request.version,
            ),
            where=where,
            next=tr("correct the key `engine.version` or `engine.path`"),
        )
    return installed


async def _build_hint(job: Installation, path: str) -> str:
    """A copy of another host's program might lack its libraries, so this offers the same release from its sources."""
    for peer, _ in job.peers:
        if peer is not job.host and (found := await identify_server(peer, path)):
            return tr(
                ". {host} has it, so you can copy it from there. Or let Redkeep install the same version on all "
                "hosts: write engine: {{flavor: {flavor}, source: tarball, version: {version}}}",
                host=peer.name,
                flavor=found.engine.flavor,
                version=found.engine.version,
            )
    return ""


async def forecast(job: Installation) -> Forecast:
    return Forecast((await (_source if job.request.needs_copy else _original)(job)).engine)


def _path(host: Host, request: EngineRequest) -> str:
    if not request.path or not request.path.startswith("/"):
        raise EngineError(
            tr(
                "`source: binary` needs the absolute path of a server program, not {path!r}",
                path=request.path,
            ),
            where=tr("engine.path, for host {host}", host=host.name),
            next=tr("write `path: /usr/local/bin/redis-server` under the key `engine`"),
        )
    return request.path
