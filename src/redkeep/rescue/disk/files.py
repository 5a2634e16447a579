"""Cached access to the old server's files by their mounted paths. ``tree.py`` resolves the old server's paths to these.

SSH round trips are slow, so many directories are listed at once, and small files are read ahead.
"""

from __future__ import annotations

import stat
from collections.abc import Callable, Iterator
from contextlib import suppress
from dataclasses import dataclass
from typing import Any, Literal, Self

Kind = Literal["file", "directory", "symlink", "device", "fifo", "socket", "unknown"]

#: Calls a function of ``helper.py`` by name and returns its result.
HelperCall = Callable[..., tuple[Any, bytes]]
CHUNK = 1 << 20
#: Files up to this size are read as a whole.
SMALL = 256 << 10
#: Initial and maximum read-ahead in bytes, for small files that are read in sequence.
READ_AHEAD, MAX_READ_AHEAD = 32 << 10, 8 << 20
#: Bytes per read of a large file.
LARGE_READ = 4 << 20
#: Cache limits: bytes of small files, and directory entries.
_MAX_BYTES, _MAX_ENTRIES = 64 << 20, 2_000_000
_FLAGS = {"immutable": 0x10, "append-only": 0x20}  # ioctl_iflags(2)
_KINDS: dict[int, Kind] = {
    stat.S_IFREG: "file",
    stat.S_IFDIR: "directory",
    stat.S_IFLNK: "symlink",
    stat.S_IFBLK: "device",
    stat.S_IFCHR: "device",
    stat.S_IFIFO: "fifo",
    stat.S_IFSOCK: "socket",
}


@dataclass(frozen=True, slots=True)
class Stat:
    """One inode. ``size`` is in bytes, ``mtime`` in seconds since 1970. ``identity`` is unique to the inode."""

    kind: Kind
    mode: int
    uid: int
    gid: int
    size: int
    mtime: int
    links: int
    identity: tuple[int, int]


#: A directory's entries, sorted by name.
Children = dict[bytes, Stat]


def kind_of(mode: int) -> Kind:
    return _KINDS.get(stat.S_IFMT(mode), "unknown")


class Content:
    """An open regular file. ``size`` is its size when opened; reads may end early if the file changes."""

    def __init__(self, files: Files, path: bytes, size: int, header: bytes) -> None:
        """``header``: the first bytes, which are known already."""
        self._files, self._path, self.size = files, path, size
        self._at, self._data = 0, header

    def read(self, offset: int, length: int) -> bytes:
        """At most ``length`` bytes, fewer only at the end. Holes read as zeros."""
        length = max(0, min(length, self.size - offset))
        if not self._at <= offset <= offset + length <= self._at + len(self._data):
            sequential = offset == self._at + len(self._data)
            self._at, self._data = self._files.read_range(self._path, offset, length, sequential)
        return self._data[offset - self._at : offset - self._at + length]

    def segments(self) -> Iterator[tuple[int, int]]:
        """Yields the offset and length of each data segment, in order. The rest are holes."""
        if self.size > CHUNK:
            yield from self._files.segments(self._path)
        elif self.size:
            yield 0, self.size

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *error: object) -> None:
        self._data = b""


def is_valid_name(name: bytes) -> bool:
    """Whether the name is a valid directory entry. Damaged or forged directories may contain invalid ones."""
    return bool(name) and name not in (b".", b"..") and b"/" not in name and b"\0" not in name


class Files:
    """Files by their mounted paths. ``roots``: the root directories of the file systems."""

    def __init__(self, call_helper: HelperCall, *roots: bytes) -> None:
        self._call_helper = call_helper
        self.roots = {root: Stat("directory", 0o755, 0, 0, 0, 0, 1, (hash(root), 0)) for root in roots}
        self._listings: dict[bytes, Children | OSError] = {}
        self._entries = 0
        #: targets of links and first bytes of files
        self._link_or_header: dict[bytes, bytes] = {}
        #: small files in walk order, and the index of each
        self._files: list[bytes] = []
        self._order: dict[bytes, int] = {}
        self._small: dict[bytes, bytes | OSError] = {}
        self._cached_bytes = 0
        self._read_ahead, self._next = READ_AHEAD, 0

    def stat(self, path: bytes) -> Stat:
        if path in self.roots:
            return self.roots[path]
        parent, _, name = path.rpartition(b"/")
        return self.children(parent)[name]

    def children(self, path: bytes) -> Children:
        """Returns a directory's entries, sorted by name."""
        listing = self._listings.get(path)
        if listing is None:
            if self._entries > _MAX_ENTRIES:
                for cache in (self._listings, self._link_or_header, self._files, self._order):
                    cache.clear()
                self._entries = 0
            root = max((root for root in self.roots if path.startswith(root)), key=len)
            for inner, entries in self._call_helper("listed", path.decode("latin-1"), len(root))[0]:
                self._add(inner.encode("latin-1"), entries)
            listing = self._listings[path]
        if isinstance(listing, OSError):
            raise listing
        return listing

    def _add(self, directory: bytes, entries: Any) -> None:
        if entries and not isinstance(entries[0], list):
            self._listings[directory] = OSError(*entries)
            return
        children: Children = {}
        for text, mode, uid, gid, size, mtime, links, device, number, link_or_header in sorted(entries):
            name = text.encode("latin-1")
            if not is_valid_name(name):
                continue
            path = directory + b"/" + name
            size = size if stat.S_ISREG(mode) else 0
            children[name] = Stat(
                kind_of(mode), mode & 0o7777, uid, gid, size, mtime, links, (device, number)
            )
            if link_or_header:
                self._link_or_header[path] = link_or_header.encode("latin-1")
            if 0 < size <= SMALL:
                self._order[path] = len(self._files)
                self._files.append(path)
        self._listings[directory] = children
        self._entries += len(children)

    def target(self, path: bytes) -> bytes:
        self.stat(path)
        return self._link_or_header.get(path, b"")

    def flags(self, path: bytes) -> frozenset[str]:
        bits = self._call_helper("flags", path.decode("latin-1"))[0]
        return frozenset(name for name, bit in _FLAGS.items() if bits & bit)

    def open(self, path: bytes) -> Content:
        return Content(self, path, self.stat(path).size, self._link_or_header.get(path, b""))

    def read_range(self, path: bytes, offset: int, length: int, sequential: bool) -> tuple[int, bytes]:
        """Returns offset and data of a range that covers the request. ``sequential``: the read is sequential."""
        if self.stat(path).size <= SMALL:
            with suppress(OSError):  # on failure, try just the requested range
                return 0, self._read_small_file(path)
        [data] = self._read([(path, offset, max(length, LARGE_READ if sequential else 0))])
        if isinstance(data, OSError) and sequential:  # the error may be in the read-ahead only
            [data] = self._read([(path, offset, length)])
        if isinstance(data, OSError):
            raise data
        return offset, data

    def _read_small_file(self, path: bytes) -> bytes:
        """Reads a small file and the next ones. The read-ahead doubles while access stays sequential."""
        if path not in self._small:
            begin = self._order.get(path, 0)
            sequential = self._next <= begin <= self._next + 100
            self._read_ahead = min(2 * self._read_ahead, MAX_READ_AHEAD) if sequential else READ_AHEAD
            paths, size = [path], self.stat(path).size
            self._next = begin + 1
            while self._next < len(self._files) and size < self._read_ahead:
                file = self._files[self._next]
                if file not in self._small:
                    paths.append(file)
                    size += self.stat(file).size
                self._next += 1
            if self._cached_bytes > _MAX_BYTES:
                self._small.clear()
                self._cached_bytes = 0
            read = self._read([(file, 0, self.stat(file).size) for file in paths])
            self._small.update(zip(paths, read, strict=True))
            self._cached_bytes += size
        data = self._small[path]
        if isinstance(data, OSError):
            raise data
        return data

    def _read(self, ranges: list[tuple[bytes, int, int]]) -> Iterator[bytes | OSError]:
        """Reads ranges given as (path, offset, length)."""
        lengths, data = self._call_helper(
            "read", [(path.decode("latin-1"), at, length) for path, at, length in ranges]
        )
        begin = 0
        for length in lengths:
            if isinstance(length, int):
                yield data[begin : begin + length]
                begin += length
            else:
                yield OSError(*length)

    def segments(self, path: bytes) -> list[tuple[int, int]]:
        return [(begin, length) for begin, length in self._call_helper("segments", path.decode("latin-1"))[0]]
