"""Shared by all inspection modules: an index built in one walk of the disk, the scan state, and a time limit."""

from __future__ import annotations

import heapq
import re
import signal
from collections.abc import Callable, Iterator
from dataclasses import dataclass, field
from fnmatch import fnmatchcase

from redkeep.model.sizes import human
from redkeep.rescue.disk.tree import (
    MAX_TEXT,
    Skipped,
    Stat,
    Tree,
    data_chunks,
    error_text,
    first_bytes,
    is_directory,
    is_file,
    list_names,
    read_text,
    text_of,
    to_bytes,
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


#: CPU seconds for one file. After ``SECONDS`` the file is skipped. After ``KILL_SECONDS`` the process is killed.
SECONDS, KILL_SECONDS = 60, 240


class TimeLimitExceeded(BaseException):
    """Not an ``Exception``, because parsers catch ``Exception`` to handle damaged files."""


def _raise_time_limit(number: int, frame: object) -> None:
    raise TimeLimitExceeded


class TimeLimit:
    """Limits CPU time per file in a ``with`` block. ``last``: the file opened last. ``skip``: files to skip."""

    def __init__(self, tree: Tree) -> None:
        self.last = b""
        self.skip: set[bytes] = set()
        self._active = False
        tree.on_access = self._on_access

    def _on_access(self, path: bytes) -> None:
        if path in self.skip:
            raise TimeoutError(0, f"not read: it took longer than {SECONDS} seconds")
        self.last = path or self.last
        if self._active:
            self._set_timers(SECONDS, KILL_SECONDS)

    def _set_timers(self, skip_after: float, kill_after: float) -> None:
        signal.setitimer(signal.ITIMER_VIRTUAL, skip_after)
        signal.setitimer(signal.ITIMER_PROF, kill_after)

    def __enter__(self) -> None:
        signal.signal(signal.SIGVTALRM, _raise_time_limit)
        self._active = True
        self._set_timers(SECONDS, KILL_SECONDS)

    def __exit__(self, *error: object) -> None:
        self._active = False
        self._set_timers(0, 0)


#: In bytes. Normal crontabs, authorized_keys and profiles are shorter.
LONG_FILE = 1 << 20
#: Maximum number of files for one ``include`` pattern.
_MAX_FILES = 2_000


@dataclass
class DiskScan:
    """The state of an inspection. ``to_extract``: paths for ``extract``. ``not_looked_at``: what was skipped, and why.
    ``not_finished``: files that took too long to read.
    """

    tree: Tree
    build_index: Index
    to_extract: list[bytes] = field(default_factory=list)
    not_looked_at: list[str] = field(default_factory=list)
    not_finished: list[str] = field(default_factory=list)

    def __post_init__(self) -> None:
        self.time_limit = TimeLimit(self.tree)

    def mark_to_extract(self, *paths: bytes) -> None:
        self.to_extract += paths

    def note_unread(self, path: bytes, why: str | OSError) -> None:
        self.not_looked_at.append(f"{text_of(path)}: {error_text(why) if isinstance(why, OSError) else why}")

    def text(self, path: bytes, limit: int = MAX_TEXT) -> str:
        """Returns a file's text, or "" if it is missing or unreadable. Unreadable files are added to ``not_looked_at``."""
        try:
            return read_text(self.tree, path, limit)
        except FileNotFoundError:
            return ""
        except OSError as error:
            if is_file(self.tree, path):
                self.note_unread(path, error)
            return ""

    def lines(self, path: bytes) -> list[str]:
        """Returns a file's lines. An intruder may pad a file to hide lines, so both the first data and the end of a
        long file are read.
        """
        try:
            with self.tree.open(path) as content:
                if content.size <= LONG_FILE:
                    return text_of(content.read(0, LONG_FILE)).splitlines()
                chunks = [content.read(content.size - LONG_FILE, LONG_FILE)]
                for _, data, _ in data_chunks(content):
                    chunks.insert(-1, data)
                    if sum(map(len, chunks)) >= 2 * LONG_FILE:
                        self.note_unread(path, f"read only the start and the end of {human(content.size)}")
                        break
                return list(dict.fromkeys(text_of(b"\n".join(chunks)).splitlines()))
        except OSError as error:
            if is_file(self.tree, path):
                self.note_unread(path, error)
            return []

    def files(self, directory: bytes) -> Iterator[bytes]:
        """Yields the files in a directory, sorted. Follows links inside the old server's root."""
        for name in list_names(self.tree, directory):
            path = directory.rstrip(b"/") + b"/" + name
            if is_file(self.tree, path):
                yield path

    def matching(self, pattern: str, directory: bytes) -> list[bytes]:
        """Returns the files that match an ``include`` pattern (glob(7)), relative to ``directory``."""
        paths = [b"" if pattern.startswith("/") else directory.rstrip(b"/")]
        for part in filter(None, to_bytes(pattern).split(b"/")):
            if re.search(rb"[*?\[]", part):
                paths = [
                    parent + b"/" + name
                    for parent in paths
                    for name in list_names(self.tree, parent or b"/")
                    if fnmatchcase(name.decode("latin-1"), part.decode("latin-1"))
                    and (part.startswith(b".") or not name.startswith(b"."))
                ][:_MAX_FILES]
            else:
                paths = [parent + b"/" + part for parent in paths]
        return [path for path in paths if is_file(self.tree, path)]

    def configurations(self, entries: list[tuple[bytes, Stat]]) -> dict[bytes, bytes]:
        """Maps real paths to the paths that servers read.

        Prefers the path of a link, because a server resolves relative paths from the link's directory.
        """
        links_first = sorted(entries, key=lambda entry: entry[1].kind == "file")
        paths = [path for path, _ in links_first if is_file(self.tree, path)]
        return {self.tree.real(path): path for path in reversed(paths)}

    def is_directory(self, path: bytes) -> bool:
        return is_directory(self.tree, path)
