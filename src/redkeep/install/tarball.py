"""``source: tarball``: builds Redis or Valkey from the operator's source archive, or from the official one.

One host of each kind builds, and the others get a copy. That host needs a compiler but no internet access. The new
program is tested, then moved into place in one rename.

The build runs in a temporary folder, under a UID that neither distributions nor systemd assign
(https://systemd.io/UIDS-GIDS). The user ``nobody`` is not safe: other services run as that user and could change the
files that root installs.
"""

from __future__ import annotations

import asyncio
import re
import secrets
import shlex
from collections.abc import Awaitable, Callable, Hashable
from dataclasses import replace
from pathlib import Path
from typing import Any

from redkeep.errors import EngineError
from redkeep.hosts.base import Host
from redkeep.hostscripts import invocation
from redkeep.install import downloads
from redkeep.install.archive import SourceArchive, archive_digest, read_archive
from redkeep.install.installation import (
    ABSENT,
    Forecast,
    Installation,
    check_engine,
    identify_server,
    install_folder,
    is_requested,
    other_sources_hint,
)
from redkeep.install.releases import Release, archive_url, find_release
from redkeep.install.toolchain import Toolchain, packages_to_install, prepare_toolchain
from redkeep.install.unpacking import unpack
from redkeep.install.urls import shown
from redkeep.messages import tr
from redkeep.model.engine.versions import Engine, EngineRequest, Installed
from redkeep.model.topology import HostFacts

#: Long enough for a small and busy host, on which a build has a low priority.
_BUILD_TIMEOUT_S, _TESTS_TIMEOUT_S = 3 * 3600.0, 3 * 3600.0
#: A host with less memory, such as a witness, builds only if no other one can.
_BUILD_BYTES = 400 << 20

#: Exit status of the build script -> message.
_FAILURES = {
    71: tr("the build failed"),
    72: tr("the server was built but does not work"),
    73: tr("the test suite failed"),
}

#: Matches the lines of build output that explain a failure.
_ERROR_LINE = re.compile(
    r"\berror\b:|fatal error|undefined reference|cannot find -l|No space left|not found|Killed|\[err\]|No such file|Stop\.$"
)

#: The running tasks of ``_once``.
_shared: dict[Hashable, asyncio.Future[Any]] = {}


async def find(host: Host, facts: HostFacts, request: EngineRequest) -> Installed | None:
    """Returns the server program that was built from exactly this archive, if any."""
    if request.is_official:  # without a full version, the release is not chosen yet
        folder, glob = f"/{request.flavor}-{request.version}-official", ""
    else:
        folder, glob = "", f"/{request.flavor}-*-{archive_digest(_archive_path(request))[:12]}"
    guard = invocation("install/whole", install_folder(host, facts) + folder, GLOB=glob, DAMAGED=ABSENT)
    glob += f"/bin/{request.flavor}-server"
    installed = await identify_server(host, install_folder(host, facts) + folder, glob=glob, guard=guard)
    return installed if installed and is_requested(request, installed.engine) else None


async def forecast(job: Installation) -> Forecast:
    return await _once(("forecast", job.request, _kind(job.facts)), lambda: _forecast(job))


async def _forecast(job: Installation) -> Forecast:
    request, jobs, notes = job.request, _same_kind(job), []
    if holder := await _with_build(jobs):
        return Forecast(holder[1].engine)
    if request.is_official:
        release = await _release(job)
        url = await archive_url(release)
        engine = release.engine
        if release.note:
            notes.append(release.note)
        notes.append(
            tr(
                "{url} is downloaded, and checked with the hash in {hash_source}",
                url=shown(url),
                hash_source=release.hash_source,
            )
        )
    else:
        engine = await expected(request)
    packages = await packages_to_install(jobs[0], engine)
    first = tr(", after installing {packages}", packages=" ".join(packages)) if packages else ""
    return Forecast(
        engine,
        (
            *notes,
            tr(
                "{host} builds {engine} in a few minutes{first}",
                host=jobs[0].host.name,
                engine=engine.name,
                first=first,
            ),
        ),
        asks=bool(packages),
    )


async def install(job: Installation) -> Installed:
    """Builds and installs the server, which takes a minute or more. Reuses a build on any host of the same kind."""
    host, facts, request = job.host, job.facts, job.request
    if installed := await find(host, facts, request):
        return installed
    builder, name, packed = await _once(
        ("build", request, _kind(facts)), lambda: _build_for_all(_same_kind(job))
    )
    folder = f"{install_folder(host, facts)}/{name}"
    if builder is not host:
        job.note(tr("copying the build from {builder} to {host}", builder=builder.name, host=host.name))
        await unpack(host, packed, folder)
    try:
        if installed := await identify_server(host, f"{folder}/bin/{request.flavor}-server"):
            return installed
    except EngineError as error:
        job.note(tr("the copy does not work on {host}: {reason}", host=host.name, reason=error.what))
    await host.run(f"rm -rf {shlex.quote(folder)}")
    return await _build_here(job)


async def _once[T](key: Hashable, work: Callable[[], Awaitable[T]]) -> T:
    """Runs ``work``, unless it already runs for this key. All callers get its result or its error."""
    if key not in _shared:
        _shared[key] = asyncio.ensure_future(work())
        _shared[key].add_done_callback(lambda _: _shared.pop(key))
    result: T = await _shared[key]
    return result


def _kind(facts: HostFacts) -> tuple[str, ...]:
    """Hosts that agree in these facts can run the same build."""
    return facts.system, facts.system_version, facts.architecture, facts.libc


def _same_kind(job: Installation) -> list[Installation]:
    """Returns the job for each host of this kind. Hosts that have a compiler come first, and small ones last."""
    jobs = [
        replace(job, host=host, facts=facts) for host, facts in job.peers if _kind(facts) == _kind(job.facts)
    ]
    return sorted(
        jobs or [job],
        key=lambda other: (0 < other.facts.memory < _BUILD_BYTES, not {"cc", "gcc"} & other.facts.tools),
    )


async def _with_build(jobs: list[Installation]) -> tuple[Host, Installed] | None:
    for job in jobs:
        if installed := await find(job.host, job.facts, job.request):
            return job.host, installed
    return None


async def _build_for_all(jobs: list[Installation]) -> tuple[Host, str, bytes]:
    """Returns a host that has the build, the name of its folder, and that folder as a tar.gz for the other hosts."""
    host, installed = await _with_build(jobs) or (jobs[0].host, await _build_here(jobs[0]))
    folder = Path(installed.server).parent.parent
    if len(jobs) == 1:
        return host, folder.name, b""
    result = await host.run(
        f"tar -czf - -C {shlex.quote(str(folder))} bin build.log", timeout=_BUILD_TIMEOUT_S
    )
    return host, folder.name, result.output


async def _release(job: Installation) -> Release:
    release = await find_release(job.request)
    check_engine(job.host, job.request, release.engine)
    return release


async def _build_here(job: Installation) -> Installed:
    host, request = job.host, job.request
    if request.is_official:
        release = await _release(job)
        url = await archive_url(release)
        path, where = await downloads.download(url, release.digests, job.note), shown(url)
    else:
        path = _archive_path(request)
        where = str(path)
    sources = await asyncio.to_thread(read_archive, path)
    check_engine(host, request, sources.engine, job.note)
    if not is_requested(request, sources.engine):
        raise EngineError(
            tr(
                "the archive contains {engine}, but version {version} was requested",
                engine=sources.engine,
                version=request.version,
            ),
            where=where,
            next=tr("correct the key `engine.version` or `engine.path`"),
        )
    name = f"{request.flavor}-{sources.engine.version}-official" if request.is_official else sources.name
    await _build(
        job, sources, name, await prepare_toolchain(job, sources.engine, cplusplus=sources.needs_cplusplus)
    )
    folder = f"{install_folder(host, job.facts)}/{name}"
    built = await identify_server(host, f"{folder}/bin/{request.flavor}-server")
    if built is None or built.engine.version != sources.engine.version:
        raise EngineError(
            tr(
                "the built server reports {reported}, not {engine}",
                reported=built.engine if built else tr("nothing"),
                engine=sources.engine,
            ),
            where=tr("host {host}", host=host.name),
            next=tr("see {folder}/build.log on that host", folder=folder),
        )
    return built


async def expected(request: EngineRequest) -> Engine:
    """Returns the engine that a build would produce. Assumes TLS support, which needs OpenSSL's headers on the host."""
    return (await asyncio.to_thread(read_archive, _archive_path(request))).engine


async def _build(job: Installation, sources: SourceArchive, name: str, tools: Toolchain) -> None:
    host, base = job.host, install_folder(job.host, job.facts)
    job.note(
        tr("building {engine} on {host}", engine=sources.engine, host=host.name)
        + (tr(", then running its test suite") if job.request.run_tests else "")
    )
    # Do not upload to /tmp: other users see the file name in the process list, and could create the file first.
    archive = f"{base}/.{name}.{secrets.token_hex(4)}"
    if not sources.includes_jemalloc:
        job.note(
            tr(
                "the sources include no jemalloc: {engine} is built with libc's allocator",
                engine=sources.engine,
            )
        )
    settings = {
        "prefix": base,
        "name": name,
        "flavor": sources.engine.flavor,
        "archive": archive,
        "tree": sources.tree,
        "cc": tools.cc,
        "tls": "yes" if tools.tls else "no",
        "malloc": "jemalloc" if sources.includes_jemalloc else "libc",
        "tests": "yes" if job.request.run_tests else "no",
    }
    await host.run(f"umask 022; mkdir -p {shlex.quote(base)}")
    await host.upload(str(sources.path), archive, mode=0o600)
    timeout = _BUILD_TIMEOUT_S + (_TESTS_TIMEOUT_S if job.request.run_tests else 0)
    result = await host.run(invocation("install/compile", **settings), check=False, timeout=timeout)
    if result.ok:
        if sources.includes_jemalloc and "malloc=libc" in result.stdout:
            job.note(tr("jemalloc could not be built on {host}: libc's allocator is used", host=host.name))
        return
    output = re.sub(
        r"\x1b\[[\d;]*m", "", result.stdout or result.stderr
    ).splitlines()  # the Makefiles print colors
    # Show the most specific line. make's "Entering directory" and "Leaving directory" lines are of no use.
    lines = [line.strip() for line in output if line.strip() and "ing directory '" not in line]
    not_from_make = [line for line in lines if not line.startswith("make") or line.endswith("Stop.")]
    errors = list(filter(_ERROR_LINE.search, not_from_make)) or not_from_make or lines or [tr("no output")]
    last_error = re.sub(r"/[\w/.-]*redkeep-build\.\w+/", "", errors[-1])
    failure = _FAILURES.get(result.status, tr("the build was aborted"))
    raise EngineError(
        f"{sources.engine}: {failure}: {last_error}",
        where=tr("host {host}, full log: {base}/{name}.log", host=host.name, base=base, name=name),
        next=tr("fix this and run the command again; ") + other_sources_hint(job.request),
    )


def _archive_path(request: EngineRequest) -> Path:
    assert request.path is not None  # otherwise the request is for an official archive
    return Path(request.path).expanduser()
