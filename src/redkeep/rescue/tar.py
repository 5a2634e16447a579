"""Writes files of a bundle as a tar archive, with their original links, modes and owners."""

from __future__ import annotations

import os
import tarfile
from collections.abc import Iterable, Iterator, Sequence
from contextlib import suppress
from itertools import chain
from pathlib import Path
from posixpath import dirname, join, normpath
from typing import IO, cast

from redkeep.errors import UnreadableData, UsageError
from redkeep.rescue.disk.bundle import bundle_tree, is_bundle
from redkeep.rescue.disk.tree import Content, Stat, Tree, chunks, read_text, reason, text_of, walk
from redkeep.rescue.inspection.applications import ArchiveFile


def write_tar(bundle: Path, named: Sequence[str], out: IO[bytes]) -> list[str]:
    """Archives the named paths recursively. Returns what was skipped, and why.

    A link that points outside these paths is skipped unless it is named itself: on a new host, an intruder's link
    could publish any file. Raises ``UsageError`` and ``UnreadableData``.
    """
    if not is_bundle(bundle):
        raise UnreadableData(
            "not a bundle", where=str(bundle), next="create one: redkeep rescue extract SOURCE BUNDLE"
        )
    tree = bundle_tree(bundle)
    roots = list(dict.fromkeys(normpath(os.fsencode(item)) for item in named))
    entries: dict[bytes, Stat] = {}
    left_out: list[str] = []
    for root in roots:
        try:
            if not root.startswith(b"/") or root == b"/":
                hint = "give paths on the old host, such as /var/www"
                raise UsageError("not a path below /", where=text_of(root), next=hint)
            if tree.real(dirname(root)) != dirname(root):
                raise UsageError(
                    "the path goes through a link",
                    where=text_of(root),
                    next=f"use {text_of(tree.real(root))}",
                )
            entries[root] = tree.stat(root, follow=False)
        except OSError as error:
            hint = f"copy it there with redkeep rescue extract ... --also {text_of(root)}"
            raise UsageError(f"not in the bundle: {reason(error)}", where=text_of(root), next=hint) from None
        if entries[root].kind == "directory":
            entries.update(
                walk(tree, root, skipped=lambda item: left_out.append(f"{text_of(item.path)}: {item.why}"))
            )
    users, groups = (dict(_names(tree, file)) for file in (b"/etc/passwd", b"/etc/group"))
    # Links come last, so that no file is written through one.
    ordered = sorted(entries, key=lambda path: (entries[path].kind == "symlink", path))
    with tarfile.open(fileobj=out, mode="w|", format=tarfile.GNU_FORMAT, encoding="utf-8") as archive:
        for path in ordered:
            entry = entries[path]
            item = tarfile.TarInfo(os.fsdecode(path.lstrip(b"/")))
            item.uid, item.gid, item.mtime = entry.uid, entry.gid, max(0, entry.mtime)
            item.uname, item.gname = users.get(entry.uid, ""), groups.get(entry.gid, "")
            item.mode = entry.mode & 0o777  # drop setuid and setgid
            if entry.kind == "directory":
                item.type, item.mode = tarfile.DIRTYPE, entry.mode & 0o3777
                archive.addfile(item)
            elif entry.kind == "symlink":
                target = tree.target(path)
                if path not in roots and not _within(path, target, roots):
                    left_out.append(
                        f"{text_of(path)}: a link to {text_of(target)}, which is outside the given paths"
                    )
                    continue
                item.type, item.linkname = tarfile.SYMTYPE, os.fsdecode(target)
                archive.addfile(item)
            elif entry.kind == "file":
                with tree.open(path) as content:
                    _add_file(archive, item, content)
    return left_out


def _add_file(archive: tarfile.TarFile, info: tarfile.TarInfo, content: Content) -> None:
    """Adds a file without its holes, which may be larger than any disk.

    Uses GNU tar's sparse format 1.0 in PAX headers: a decimal map of the segments precedes the data.
    https://www.gnu.org/software/tar/manual/html_node/PAX-1.html
    """
    info.size = content.size
    segments = list(content.segments())
    if sum(length for _, length in segments) == content.size:
        archive.addfile(info, cast("IO[bytes]", ArchiveFile(content)))
        return
    segments.append((content.size, 0))  # the end of the file may be a hole
    header = "".join(f"{number}\n" for number in (len(segments), *chain(*segments))).encode()
    header += bytes(-len(header) % tarfile.BLOCKSIZE)
    info.pax_headers = {
        "GNU.sparse.major": "1",
        "GNU.sparse.minor": "0",
        "GNU.sparse.name": info.name,
        "GNU.sparse.realsize": str(content.size),
    }
    info.size = len(header) + sum(length for _, length in segments)
    archive.format = tarfile.PAX_FORMAT
    archive.addfile(info, cast("IO[bytes]", _ChunkReader(chain([header], _data(content, segments)))))
    archive.format = tarfile.GNU_FORMAT


def _data(content: Content, places: Iterable[tuple[int, int]]) -> Iterator[bytes]:
    for offset, length in places:
        yield from chunks(content, offset, offset + length)


class _ChunkReader:
    """Presents an iterator of chunks as a file for ``tarfile``."""

    def __init__(self, data: Iterator[bytes]) -> None:
        self._data, self._rest = data, bytearray()

    def read(self, size: int) -> bytes:
        while len(self._rest) < size and (more := next(self._data, b"")):
            self._rest += more
        data = bytes(self._rest[:size])
        del self._rest[:size]
        return data


def _within(link: bytes, target: bytes, roots: Iterable[bytes]) -> bool:
    """Whether a link points inside one of ``roots``. Rejects ``..`` after a name, since that name may be a link."""
    names = target.split(b"/")
    while names and names[0] == b"..":
        names.pop(0)
    place = normpath(join(dirname(link), target))
    return b".." not in names and any(place == root or place.startswith(root + b"/") for root in roots)


def _names(tree: Tree, file: bytes) -> Iterator[tuple[int, str]]:
    """Yields ID and name from passwd(5) or group(5)."""
    with suppress(OSError):
        for line in read_text(tree, file).splitlines():
            name, _, number, *_ = [*line.split(":"), "", "", ""]
            if number.isdecimal() and name.isascii():
                yield int(number), name
