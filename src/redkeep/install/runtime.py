"""Brings what a job needs to a host: conda-forge's Python with a few libraries, and Redkeep's own code.

The host's own Python is not used, because it can be missing or too old. It runs only for a job, a backup or an alert.
"""

from __future__ import annotations

import asyncio
import functools
import gzip
import hashlib
import io
import os
import posixpath
import shlex
import sys
import tarfile
import threading
from collections.abc import Collection, Iterator
from importlib.util import find_spec
from pathlib import Path

from redkeep.errors import CommandFailed, EngineError
from redkeep.hosts.base import Host
from redkeep.install import condaforge
from redkeep.install.installation import Notify, install_folder
from redkeep.install.unpacking import is_whole, unpack, whole_test
from redkeep.messages import tr
from redkeep.model.topology import HostFacts
from redkeep.model.values import Value

_PACKAGE = Path(__file__).parents[1]
#: The folders of the package that no job imports.
_NOT_ON_HOSTS = frozenset(
    f"redkeep/{name}"
    for name in (
        "bench",
        "cli",
        "doctor",
        "drill",
        "kept",
        "pages",
        "rescue",
        "runbooks",
        "sizing",
        "watch",
    )
)
#: If a host's system is too old for this Python, one of these fails to load.
_COMPILED_MODULES = "_ssl, _hashlib, zlib, hiredis, pydantic_core._pydantic_core"

_PACKING = threading.Lock()

#: the name and content of each file
_Files = tuple[tuple[str, bytes], ...]


class NoRuntime(EngineError):
    """The host cannot run jobs, so the work has to run on the operator's computer."""


class Runtime(Value):
    #: the path of Python on the host
    program: str
    #: the value of PYTHONPATH
    modules: str


def _uses_own_python(host: Host, facts: HostFacts) -> bool:
    return host.is_local and (os.geteuid() == 0 or not facts.root)  # root must not run a user's files


def python_path(host: Host, facts: HostFacts) -> str:
    """Returns the program that ``install`` brings, or an empty string."""
    if _uses_own_python(host, facts):
        return os.path.realpath(sys.executable)
    base = posixpath.dirname(install_folder(host, facts))
    programs = condaforge.pinned(facts.architecture)
    return next((f"{base}/{each.folder}/bin/python" for each in programs if each.name == "python"), "")


def _folders(host: Host, facts: HostFacts, libraries: tuple[str, ...]) -> tuple[Runtime, list[str]]:
    """Returns the runtime, and its folders on the host: Python, Redkeep's code, and the libraries if there are any."""
    program = python_path(host, facts)
    python = program.removesuffix("/bin/python")
    base = posixpath.dirname(python)
    code = f"{base}/code-{_code()[0]}"
    more = [f"{base}/libraries-{_libraries(libraries)[0]}"] if libraries else []
    return Runtime(program, ":".join([code, f"{python}/site-packages", *more])), [python, code, *more]


async def find(host: Host, facts: HostFacts, libraries: tuple[str, ...] = ()) -> Runtime | None:
    """Returns the runtime if the host has all of it."""
    if _uses_own_python(host, facts):
        inherited = os.environ.get("PYTHONPATH", "").split(":")
        paths = [_PACKAGE.parent, *(Path.cwd() / path for path in inherited if path)]
        return Runtime(sys.executable, ":".join(map(str, paths)))
    if not python_path(host, facts):
        return None
    runtime, folders = _folders(host, facts, libraries)
    test = f"{whole_test(*folders)}\n{shlex.quote(runtime.program)} --version"
    return runtime if (await host.run(test, check=False, brief=True)).ok else None


async def is_missing(host: Host, facts: HostFacts) -> bool:
    """Whether ``install`` would copy something."""
    return bool(python_path(host, facts)) and not await find(host, facts)


async def install(host: Host, facts: HostFacts, note: Notify) -> Runtime:
    """Copies what the host does not have yet. Raises ``NoRuntime``."""
    if found := await find(host, facts):
        return found
    where = tr("host {host}", host=host.name)
    program = next((p for p in condaforge.pinned(facts.architecture) if p.name == "python"), None)
    if program is None:
        raise NoRuntime(
            tr("Redkeep has no Python for {architecture} processors", architecture=facts.architecture),
            where=where,
        )
    runtime, (python, code) = _folders(host, facts, ())
    base, (_, files) = posixpath.dirname(python), _code()
    try:
        await asyncio.gather(condaforge.copy(program, host, base, note), _send(host, files, code))
        proof = [
            "env",
            f"PYTHONPATH={runtime.modules}",
            runtime.program,
            "-Pc",
            f"import {_COMPILED_MODULES}",
        ]
        await host.run(shlex.join(proof), title=tr("starting Python"), timeout=300)
    except (EngineError, CommandFailed) as error:
        raise NoRuntime(error.what, where=error.where or where, next=error.next) from None
    return runtime


async def install_with(libraries: tuple[str, ...], host: Host, facts: HostFacts, note: Notify) -> Runtime:
    """Like ``install``, and also copies these packages of this computer. They must work without compiled code."""
    if found := await find(host, facts, libraries):
        return found
    await install(host, facts, note)
    runtime, (*_, folder) = _folders(host, facts, libraries)
    if not await is_whole(host, folder):
        await _send(host, _libraries(libraries)[1], folder)
    return runtime


async def _send(host: Host, files: _Files, folder: str) -> None:
    """xz would save a seventh of 4 MB, and cost this computer seconds in each first ``apply``."""

    def pack_once() -> bytes:
        with _PACKING:
            return _packed(files)

    # On a busy computer, packing in the loop would delay the heartbeats of the lock.
    await unpack(host, await asyncio.to_thread(pack_once), folder)


@functools.cache
def _libraries(names: tuple[str, ...]) -> tuple[str, _Files]:
    """Like ``_code``. Leaves out a package that is not installed."""
    folders = [Path(spec.origin).parent for name in names if (spec := find_spec(name)) and spec.origin]
    return _with_digest(tuple(file for folder in folders for file in _read(folder)))


@functools.cache
def _code() -> tuple[str, _Files]:
    """Returns a digest of the files that hosts get, and those files."""
    return _with_digest(tuple(_read(_PACKAGE, _NOT_ON_HOSTS)))


def _read(package: Path, left_out: Collection[str] = ()) -> Iterator[tuple[str, bytes]]:
    """Every ``apply`` reads these thousand files, which takes several times as long with ``Path.rglob``."""
    for folder, subfolders, names in os.walk(package):
        relative = os.path.relpath(folder, package.parent)
        subfolders[:] = sorted(
            name for name in subfolders if name != "__pycache__" and f"{relative}/{name}" not in left_out
        )
        for name in sorted(names):
            if not name.endswith((".pyc", ".pyi", ".so")):
                with open(f"{folder}/{name}", "rb") as file:  # noqa: PTH123
                    yield f"{relative}/{name}", file.read()


def _with_digest(files: _Files) -> tuple[str, _Files]:
    digest = hashlib.sha256()
    for name, content in files:
        digest.update(f"{name} {len(content)}\n".encode() + content)
    return digest.hexdigest()[:12], files


@functools.cache
def _packed(files: _Files) -> bytes:
    plain = io.BytesIO()
    with tarfile.open(fileobj=plain, mode="w") as archive:
        for name, content in files:
            member = tarfile.TarInfo(name)
            member.mode, member.size = 0o644, len(content)
            archive.addfile(member, io.BytesIO(content))
    return gzip.compress(plain.getvalue(), compresslevel=6)
