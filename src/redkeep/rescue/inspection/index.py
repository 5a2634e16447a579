"""Walks the old disk once, and collects the paths of the files that the other inspection modules read."""

from __future__ import annotations

import heapq
import re
from collections.abc import Callable
from dataclasses import dataclass, field

from redkeep.rescue.disk.tree import (
    Skipped,
    Stat,
    Tree,
    first_bytes,
    walk,
)
from redkeep.rescue.redis.aof import is_aof
from redkeep.rescue.redis.rdb import is_rdb

#: Maximum number of paths kept per category. Counting continues beyond it.
MAX_PATHS = 2_000
#: Kernel interfaces and other runtime-only directories.
_NOT_ENTERED = {b"/proc", b"/sys", b"/dev/pts", b"/dev/mqueue"}
_LIBRARY_DIRS = re.compile(rb"/(?:node_modules|vendor|site-packages|dist-packages)/")
#: Where programs keep their own test data and documentation.
_PACKAGE_DIRS = (b"/usr/share/", b"/usr/lib/", b"/usr/src/", b"/snap/", b"/var/lib/docker/overlay2/")
#: The default web root of nginx on CentOS.
_WEB_ROOT = b"/usr/share/nginx/html/"

#: Files that mark a data directory.
_DATABASE_MARKERS = frozenset(
    b"ibdata1 user.frm mysql.ibd PG_VERSION WiredTiger node.lock influxd.bolt neostore".split()
)
#: Usual file names of database dumps.
_DUMP = re.compile(rb".+\.(?:sql|dump|bson)(?:\.(?:gz|bz2|xz|zst|zip))?$", re.DOTALL | re.IGNORECASE)

#: Minimum size in bytes of an RDB or append-only file with one key.
_MIN_REDIS_BYTES = 16

_SETTINGS = re.compile(
    rb"(?:\.env(?:\.\w+)?|(?:application|bootstrap)[\w.-]*\.(?:ya?ml|properties)|wp-config\.php|config\.inc\.php|"
    rb"\.env\.php|env\.php|config_(?:global|ucenter)\.php|configuration\.php|settings\.php|LocalSettings\.php|database\.php|"
    rb"(?:docker-)?compose(?:[.-][\w-]+)?\.ya?ml|app\.ini|config\.php|parameters\.ya?ml|ecosystem\.config\.js(?:on)?|(?:local_)?settings\.py)$"
)


@dataclass
class Index:
    """Paths of interest, and totals. ``size`` is the apparent size of all files in bytes."""

    files: int = 0
    directories: int = 0
    size: int = 0
    jars: list[tuple[bytes, Stat]] = field(default_factory=list)
    #: heap of (rank, path) of Redis files; keeps the largest if there are too many
    redis: list[tuple[int, bytes]] = field(default_factory=list)
    redis_conf: list[tuple[bytes, Stat]] = field(default_factory=list)
    nginx_conf: list[tuple[bytes, Stat]] = field(default_factory=list)
    settings: list[tuple[bytes, Stat]] = field(default_factory=list)
    package_jsons: list[tuple[bytes, Stat]] = field(default_factory=list)
    databases: list[tuple[bytes, Stat]] = field(default_factory=list)
    dumps: list[tuple[bytes, Stat]] = field(default_factory=list)
    suid: list[tuple[bytes, Stat]] = field(default_factory=list)
    #: shell scripts and Git configurations, which may contain passwords
    scripts: list[tuple[bytes, Stat]] = field(default_factory=list)
    temp_programs: list[tuple[bytes, Stat]] = field(default_factory=list)
    skipped: list[Skipped] = field(default_factory=list)


def build_index(tree: Tree, on_progress: Callable[[int], None]) -> Index:
    """Walks the whole disk. Calls ``on_progress`` from time to time with the number of files so far."""
    result = Index()

    def skip(what: Skipped) -> None:
        if len(result.skipped) < MAX_PATHS:
            result.skipped.append(what)

    for path, entry in walk(tree, b"/", skipped=skip, enter=lambda p, e: p not in _NOT_ENTERED):
        name = path[path.rindex(b"/") + 1 :]
        if entry.kind == "directory":
            result.directories += 1
            continue
        if entry.kind == "symlink" and name in (b"nginx.conf", b"redis.conf"):
            _classify(result, path, name, entry)
        if entry.kind != "file":
            continue
        result.files += 1
        result.size += entry.size
        if result.files % 20_000 == 0:
            on_progress(result.files)
        if entry.mode & 0o6000 and entry.mode & 0o111:
            _append_limited(result.suid, path, entry)
        _classify(result, path, name, entry)
        if name.endswith((b".rdb", b".aof", b".aof.manifest")) or _has_redis_header(tree, path, entry):
            manifest = name.endswith(b".manifest")  # small, but lists the other files
            heapq.heappush(result.redis, (entry.size + (manifest << 62), path))
            if len(result.redis) > MAX_PATHS:
                heapq.heappop(result.redis)
    return result


def _has_redis_header(tree: Tree, path: bytes, entry: Stat) -> bool:
    """Detects a Redis file by its content, since an intruder or a backup may have renamed it."""
    if entry.size < _MIN_REDIS_BYTES or path.startswith(_PACKAGE_DIRS) or _LIBRARY_DIRS.search(path):
        return False
    header = first_bytes(tree, path, 32)
    return is_rdb(header) or is_aof(header)


def _classify(result: Index, path: bytes, name: bytes, entry: Stat) -> None:
    if name in _DATABASE_MARKERS:
        _append_limited(result.databases, path, entry)
    if path.startswith(_PACKAGE_DIRS) and not path.startswith(_WEB_ROOT):
        return
    if name.endswith((b".jar", b".war")):
        _append_limited(result.jars, path, entry)
    elif name == b"nginx.conf":
        _append_limited(result.nginx_conf, path, entry)
    elif name == b"package.json" and b"/node_modules/" not in path:
        _append_limited(result.package_jsons, path, entry)
    elif name.endswith(b".conf") and re.search(rb"redis|valkey|sentinel|^\d+\.conf$", name):
        _append_limited(result.redis_conf, path, entry)
    elif _SETTINGS.fullmatch(name) and not _LIBRARY_DIRS.search(path):
        _append_limited(result.settings, path, entry)
    if name.endswith(b".sh") or path.endswith(b"/.git/config"):
        _append_limited(result.scripts, path, entry)
    if _DUMP.match(name) and entry.size >= 1 << 10:
        _append_limited(result.dumps, path, entry)
    if path.startswith((b"/tmp/", b"/var/tmp/", b"/dev/shm/")) and entry.mode & 0o111 and entry.size:
        _append_limited(result.temp_programs, path, entry)


def _append_limited(into: list[tuple[bytes, Stat]], path: bytes, entry: Stat) -> None:
    if len(into) < MAX_PATHS:
        into.append((path, entry))
