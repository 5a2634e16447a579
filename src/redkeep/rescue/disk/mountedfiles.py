"""Reads files through the functions of ``helper.py``, and caches the results.

All paths here are *mounted paths*: the current mount point of one of the old disk's file systems, followed by a path
without symbolic links. ``tree.py`` converts the old host's paths to mounted paths.

SSH round trips are slow, so many directories are listed at once, and small files are read ahead.
"""

from __future__ import annotations

import stat
from collections.abc import Callable, Iterator
from contextlib import suppress
from dataclasses import dataclass
from typing import Any, Literal, Self

from redkeep.rescue.disk import helper

Kind = Literal["file", "directory", "symlink", "device", "fifo", "socket", "unknown"]

#: Number of bytes that callers read and process at a time.
CHUNK = 1 << 20
#: Files up to this size are read as a whole.
_SMALL_FILE_BYTES = 256 << 10
#: Initial and maximum total size of the small files that one request reads ahead.
_MIN_READ_AHEAD, _MAX_READ_AHEAD = 32 << 10, 8 << 20
#: A large file that is read in sequence is requested in pieces of this size.
_LARGE_READ_BYTES = 4 << 20
#: The cache of small files and the cache of directory entries are emptied when they exceed these limits.
_MAX_CACHED_BYTES, _MAX_CACHED_ENTRIES = 64 << 20, 2_000_000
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
    """One inode. ``size`` is in bytes, ``mtime`` in seconds since 1970."""

    kind: Kind
    mode: int
    uid: int
    gid: int
    size: int
    mtime: int
    device: int
    inode: int


class Content:
    """An open regular file. ``size`` is its size when opened; reads may end early if the file changes."""

    def __init__(self, files: MountedFiles, path: bytes, size: int, header: bytes) -> None:
        """``header`` has the first bytes of the file, which came with the directory listing."""
        self._files, self._path, self.size = files, path, size
        #: the part of the file that was read last, and its offset
        self._buffer, self._buffer_offset = header, 0

    def read(self, offset: int, length: int) -> bytes:
        """Returns ``length`` bytes, or fewer at the end of the file. Holes are read as zeros."""
        length = max(0, min(length, self.size - offset))
        buffer_end = self._buffer_offset + len(self._buffer)
        if offset < self._buffer_offset or offset + length > buffer_end:
            self._buffer_offset, self._buffer = self._files.read_range(
                self._path, offset, length, sequential=offset == buffer_end
            )
        begin = offset - self._buffer_offset
        return self._buffer[begin : begin + length]

    def segments(self) -> Iterator[tuple[int, int]]:
        """Yields the offset and length of each data segment, in order. The other parts of the file are holes."""
        if self.size > CHUNK:
            yield from self._files.segments(self._path)
        elif self.size:
            yield 0, self.size

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *error: object) -> None:
        self._buffer = b""


def call_local(name: str, *arguments: Any) -> tuple[Any, bytes]:
    """Calls a function of ``helper.py`` in this process, for local directories."""
    return helper.FUNCTIONS[name](*arguments)


class MountedFiles:
    def __init__(self, call_helper: Callable[..., tuple[Any, bytes]], *roots: bytes) -> None:
        """``call_helper`` calls a function of ``helper.py``: over a connection, or with ``call_local``.

        ``roots`` are the mounted paths of the root directories of the file systems.
        """
        self._call_helper = call_helper
        self._roots = {
            root: Stat("directory", 0o755, 0, 0, 0, 0, device=hash(root), inode=0) for root in roots
        }
        self._listings: dict[bytes, dict[bytes, Stat] | OSError] = {}
        self._entry_count = 0
        #: path -> the target of a link, or the first bytes of a file
        self._link_or_header: dict[bytes, bytes] = {}
        #: the small files in the order in which they were listed, and the index of each path in that list
        self._small_paths: list[bytes] = []
        self._small_index: dict[bytes, int] = {}
        self._small_data: dict[bytes, bytes | OSError] = {}
        self._cached_bytes = 0
        self._read_ahead = _MIN_READ_AHEAD
        #: the index of the first small file after the last read-ahead
        self._next_index = 0

    def stat(self, path: bytes) -> Stat:
        if path in self._roots:
            return self._roots[path]
        parent, _, name = path.rpartition(b"/")
        return self.children(parent)[name]

    def children(self, path: bytes) -> dict[bytes, Stat]:
        """Returns a directory's entries, sorted by name."""
        if path not in self._listings:
            if self._entry_count > _MAX_CACHED_ENTRIES:
                for cache in (self._listings, self._link_or_header, self._small_paths, self._small_index):
                    cache.clear()
                self._entry_count = 0
            root_length = max(len(root) for root in self._roots if path.startswith(root))
            listings, _ = self._call_helper("list_directories", path.decode("latin-1"), root_length)
            for latin1_path, entries, error in listings:
                directory = latin1_path.encode("latin-1")
                self._listings[directory] = (
                    OSError(*error) if error else self._cache_listing(directory, entries)
                )
        listing = self._listings[path]
        if isinstance(listing, OSError):
            raise listing
        return listing

    def _cache_listing(self, directory: bytes, entries: Any) -> dict[bytes, Stat]:
        children = {}
        for latin1_name, mode, uid, gid, size, mtime, device, inode, link_or_header in sorted(entries):
            name = latin1_name.encode("latin-1")
            if name in (b"", b".", b"..") or b"/" in name or b"\0" in name:  # a damaged or forged directory
                continue
            path = directory + b"/" + name
            kind = _KINDS.get(stat.S_IFMT(mode), "unknown")
            size = size if kind == "file" else 0
            children[name] = Stat(kind, mode & 0o7777, uid, gid, size, mtime, device, inode)
            if link_or_header:
                self._link_or_header[path] = link_or_header.encode("latin-1")
            if 0 < size <= _SMALL_FILE_BYTES:
                self._small_index[path] = len(self._small_paths)
                self._small_paths.append(path)
        self._entry_count += len(children)
        return children

    def link_target(self, path: bytes) -> bytes:
        self.stat(path)  # fills the cache
        return self._link_or_header.get(path, b"")

    def flags(self, path: bytes) -> frozenset[str]:
        bits = self._call_helper("inode_flags", path.decode("latin-1"))[0]
        return frozenset(name for name, bit in _FLAGS.items() if bits & bit)

    def open(self, path: bytes) -> Content:
        return Content(self, path, self.stat(path).size, self._link_or_header.get(path, b""))

    def read_range(self, path: bytes, offset: int, length: int, sequential: bool) -> tuple[int, bytes]:
        """Returns the offset and data of a range that includes the requested range.

        If the caller reads the file in sequence (``sequential``), also reads ahead.
        """
        if self.stat(path).size <= _SMALL_FILE_BYTES:
            with suppress(OSError):  # if a part of the file is unreadable, try only the requested range
                return 0, self._read_small_file(path)
        [data] = self._read([(path, offset, max(length, _LARGE_READ_BYTES if sequential else 0))])
        if isinstance(data, OSError) and sequential:  # the error might be in the read-ahead only
            [data] = self._read([(path, offset, length)])
        if isinstance(data, OSError):
            raise data
        return offset, data

    def _read_small_file(self, path: bytes) -> bytes:
        """Reads a small file, and caches the files listed after it. Each sequential access doubles the read-ahead."""
        if path not in self._small_data:
            index = self._small_index.get(path, 0)
            # Access still counts as sequential if the caller skips up to 100 files.
            sequential = self._next_index <= index <= self._next_index + 100
            self._read_ahead = min(2 * self._read_ahead, _MAX_READ_AHEAD) if sequential else _MIN_READ_AHEAD
            paths, total_bytes = [path], self.stat(path).size
            self._next_index = index + 1
            while self._next_index < len(self._small_paths) and total_bytes < self._read_ahead:
                file = self._small_paths[self._next_index]
                if file not in self._small_data:
                    paths.append(file)
                    total_bytes += self.stat(file).size
                self._next_index += 1
            if self._cached_bytes > _MAX_CACHED_BYTES:
                self._small_data.clear()
                self._cached_bytes = 0
            contents = self._read([(file, 0, self.stat(file).size) for file in paths])
            self._small_data.update(zip(paths, contents, strict=True))
            self._cached_bytes += total_bytes
        data = self._small_data[path]
        if isinstance(data, OSError):
            raise data
        return data

    def _read(self, ranges: list[tuple[bytes, int, int]]) -> Iterator[bytes | OSError]:
        """Reads ranges that are given as (path, offset, length). Yields the data or the error of each range."""
        request = [(path.decode("latin-1"), offset, length) for path, offset, length in ranges]
        lengths, data = self._call_helper("read", request)
        begin = 0
        for length in lengths:
            if isinstance(length, int):
                yield data[begin : begin + length]
                begin += length
            else:
                yield OSError(*length)

    def segments(self, path: bytes) -> list[tuple[int, int]]:
        segments, _ = self._call_helper("data_segments", path.decode("latin-1"))
        return list(map(tuple, segments))
