"""``source: tarball``: builds Redis or Valkey on the host from the operator's source archive.

The host needs a compiler but no internet access. The new program is tested, then moved into place in one rename.

The build runs in a temporary folder, under a UID that neither distributions nor systemd assign
(https://systemd.io/UIDS-GIDS). The user ``nobody`` is not safe: other services run as that user and could change the
files that root installs.
"""

from __future__ import annotations

import asyncio
import re
import secrets
import shlex
from pathlib import Path

from redkeep.errors import EngineError
from redkeep.hosts.base import Host
from redkeep.hostscripts import invocation
from redkeep.install.archive import SourceArchive, archive_digest, read_archive
from redkeep.install.installation import (
    Installation,
    check_engine,
    identify_server,
    install_folder,
    is_requested,
    other_sources_hint,
)
from redkeep.install.toolchain import Toolchain, prepare_toolchain
from redkeep.model.engine import Engine, EngineRequest, Installed
from redkeep.model.topology import HostFacts

#: Long enough for a small host.
_BUILD_TIMEOUT_S, _TESTS_TIMEOUT_S = 3600.0, 3 * 3600.0

#: Exit status of the build script -> message.
_FAILURES = {
    71: "the build failed",
    72: "the server was built but does not work",
    73: "the test suite failed",
}

#: Matches the lines of build output that explain a failure.
_ERROR_LINE = re.compile(
    r"\berror\b:|fatal error|undefined reference|cannot find -l|No space left|not found|Killed|\[err\]|No such file"
)


async def find(host: Host, facts: HostFacts, request: EngineRequest) -> Installed | None:
    """Returns the server program that was built from exactly this archive, if any."""
    short_digest = archive_digest(_archive_path(request))[:12]
    glob = f"/{request.flavor}-*-{short_digest}/bin/{request.flavor}-server"
    installed = await identify_server(host, install_folder(host, facts), glob=glob)
    return installed if installed and is_requested(request, installed.engine) else None


async def install(job: Installation) -> Installed:
    """Builds and installs the server, which takes a minute or more. Reuses an earlier build."""
    host, facts, request = job.host, job.facts, job.request
    sources = await asyncio.to_thread(read_archive, _archive_path(request))
    check_engine(host, request, sources.engine, job.note)
    if not is_requested(request, sources.engine):
        raise EngineError(
            f"the archive contains {sources.engine}, but version {request.version} was requested",
            where=str(sources.path),
            next="correct the key `engine.version` or `engine.path`",
        )
    if installed := await find(host, facts, request):
        return installed
    await _build(job, sources, await prepare_toolchain(job, sources))
    server = f"{install_folder(host, facts)}/{sources.name}/bin/{request.flavor}-server"
    built = await identify_server(host, server)
    if built is None or built.engine.version != sources.engine.version:
        raise EngineError(
            f"the built server reports {built.engine if built else 'nothing'}, not {sources.engine}",
            where=f"host {host.name}",
            next=f"see {Path(server).parent.parent}/build.log on that host",
        )
    return built


async def expected(request: EngineRequest) -> Engine:
    """Returns the engine that a build would produce. Assumes TLS support, which needs OpenSSL's headers on the host."""
    return (await asyncio.to_thread(read_archive, _archive_path(request))).engine


async def _build(job: Installation, sources: SourceArchive, tools: Toolchain) -> None:
    host, base = job.host, install_folder(job.host, job.facts)
    job.note(
        f"building {sources.engine}" + (", then running its test suite" if job.request.run_tests else "")
    )
    # Do not upload to /tmp: other users see the file name in the process list, and could create the file first.
    archive = f"{base}/.{sources.name}.{secrets.token_hex(4)}"
    if not sources.includes_jemalloc:
        job.note(f"the sources include no jemalloc: {sources.engine} is built with libc's allocator")
    settings = {
        "prefix": base,
        "name": sources.name,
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
            job.note(f"jemalloc could not be built on {host.name}: libc's allocator is used")
        return
    output = (result.stdout or result.stderr).splitlines()
    # Show the most specific line. make's "Entering directory" and "Leaving directory" lines are of no use.
    lines = [line.strip() for line in output if line.strip() and "ing directory '" not in line]
    not_from_make = [line for line in lines if not line.startswith("make")]
    errors = list(filter(_ERROR_LINE.search, not_from_make)) or not_from_make or lines or ["no output"]
    last_error = re.sub(r"/var/tmp/redkeep-build\.\w+/", "", errors[-1])
    failure = _FAILURES.get(result.status, "the build was aborted")
    raise EngineError(
        f"{sources.engine}: {failure}: {last_error}",
        where=f"host {host.name}, full log: {base}/{sources.name}.log",
        next="fix this and run the command again; " + other_sources_hint(job.request),
    )


def _archive_path(request: EngineRequest) -> Path:
    if not request.path:
        raise EngineError(
            "`source: tarball` needs the path of a source archive",
            where="engine.path",
            next="write `path: redis-7.2.5.tar.gz` under the key `engine`",
        )
    return Path(request.path).expanduser()
