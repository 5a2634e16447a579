"""Inspects a Redis or Valkey source archive on this computer, without executing any of it.

The source tree may be anywhere in the archive, for example inside a Python source package.
"""

from __future__ import annotations

import functools
import re
import tarfile
from pathlib import Path

from redkeep.errors import EngineError
from redkeep.hosts.shell import sha256
from redkeep.messages import tr
from redkeep.model.engine.versions import Engine, Flavor, Version
from redkeep.model.values import Value


class SourceArchive(Value):
    path: Path
    #: the path of the source tree inside the archive, such as ``a/b/``; empty if the tree is at the top
    tree: str
    engine: Engine
    digest: str
    includes_jemalloc: bool
    #: true for a Redis that includes the library fast_float, which needs a C++ compiler
    needs_cplusplus: bool

    @property
    def name(self) -> str:
        """The name of the installation folder, unique for each archive."""
        return f"{self.engine.flavor}-{self.engine.version}-{self.digest[:12]}"


def archive_digest(path: Path) -> str:
    """Returns the SHA-256 of the archive. Raises ``EngineError`` if it cannot be read."""
    try:
        status = path.stat()
        return _digest(path, status.st_mtime_ns, status.st_size)
    except OSError as error:
        raise _unusable(path, tr("the sources cannot be read: {reason}", reason=error.strerror)) from None


@functools.lru_cache(maxsize=8)
def _digest(path: Path, _mtime: int, _size: int) -> str:
    """``_mtime`` and ``_size`` are part of the cache key, so that a changed file is read again."""
    return sha256(path)


def read_archive(path: Path) -> SourceArchive:
    """Finds the source tree and reads its version. Raises ``EngineError`` if the archive has no source tree."""
    return _read(path, archive_digest(path))


@functools.lru_cache(maxsize=8)
def _read(path: Path, digest: str) -> SourceArchive:
    try:
        with tarfile.open(path) as archive:
            names = {member.name.removeprefix("./"): member for member in archive if member.isfile()}
            roots = [
                name.removesuffix("src/version.h") for name in names if f"/{name}".endswith("/src/version.h")
            ]
            trees = [root for root in roots if {f"{root}src/server.c", f"{root}src/redis.c"} & names.keys()]
            if not trees:
                raise _unusable(path, tr("there is no source tree of Redis or Valkey in it"))
            tree = min(trees, key=len)
            stream = archive.extractfile(names[f"{tree}src/version.h"])
            assert stream is not None  # it is a file
            header = stream.read().decode(errors="replace")
    except (tarfile.TarError, EOFError, OSError) as error:
        raise _unusable(
            path, tr("not a source archive: {reason}", reason=str(error).splitlines()[0].rstrip(":"))
        ) from None
    # Valkey also declares REDIS_VERSION, for compatibility
    declared = dict(re.findall(r'#define\s+(VALKEY|REDIS)_VERSION\s+"([^"]+)"', header))
    flavor: Flavor = "valkey" if "VALKEY" in declared else "redis"
    includes_fast_float = any(name.startswith(f"{tree}deps/fast_float/") for name in names)
    return SourceArchive(
        path,
        tree,
        Engine(flavor, Version.parse(declared.get(flavor.upper(), ""))),
        digest,
        includes_jemalloc=f"{tree}deps/jemalloc/configure" in names,
        needs_cplusplus=flavor == "redis" and includes_fast_float,
    )


def _unusable(path: Path, what: str) -> EngineError:
    return EngineError(
        what,
        where=str(path),
        next=tr("set the key `engine.path` to a source archive (.tar.gz, .tgz or .tar.xz)"),
    )
