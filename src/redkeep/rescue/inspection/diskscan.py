"""``DiskScan``: the state that all inspection modules share, and their methods to read the old disk."""

from __future__ import annotations

import re
from collections.abc import Iterator
from dataclasses import dataclass, field
from fnmatch import fnmatchcase
from posixpath import normpath

from redkeep.messages import tr
from redkeep.model.typed.sizes import human
from redkeep.rescue.disk.tree import (
    MAX_TEXT_BYTES,
    Stat,
    Tree,
    data_chunks,
    error_text,
    is_directory,
    is_file,
    list_names,
    read_all,
    read_text,
    text_of,
    to_bytes,
)
from redkeep.rescue.inspection.index import Index
from redkeep.rescue.inspection.timelimit import TimeLimit

#: Normal crontabs, authorized_keys files and shell profiles are shorter than this.
_LONG_FILE_BYTES = 1 << 20
#: Maximum number of files for one ``include`` pattern.
_MAX_MATCHES = 2_000
#: Directories of programs, logs and the kernel, and directories that hold unrelated things.
_NOT_DATA = re.compile(
    rb"/(?:bin|boot|dev|etc|lib\w*|proc|run|sbin|snap|sys|usr/(?:s?bin|lib\w*|include|src)|var/(?:log|run|lock)|"
    rb"(?:www|home)/wwwlogs|var/lib/(?:containerd|kubelet)|usr/share/(?:zoneinfo|fonts|ca-certificates))(?:/.*)?|"
    rb"/(?:tmp|home|root|opt|srv|usr(?:/\w+)?|var(?:/\w+)?|var/lib/docker(?:/(?:containers|overlay2|image).*)?)?",
    re.DOTALL,
)


@dataclass
class DiskScan:
    tree: Tree
    index: Index
    #: the paths that ``rescue extract`` copies
    to_extract: list[bytes] = field(default_factory=list)
    #: section of the report -> the part of ``to_extract`` that this section added
    marked_by_section: dict[str, list[bytes]] = field(default_factory=dict)
    #: lines for the user about what was not examined, and why
    not_looked_at: list[str] = field(default_factory=list)
    #: the files that took too long to read
    not_finished: list[str] = field(default_factory=list)
    #: the files among the packages' systemd units that no package installed; ``None`` if the packages are unknown
    own_units: set[bytes] | None = None
    #: the part of ``to_extract`` that has uploaded files
    uploads: list[bytes] = field(default_factory=list)
    #: symbolic links that ``rescue extract`` copies without their targets, to find a container's files again
    links_to_extract: set[bytes] = field(default_factory=set)
    #: the cache of ``container_scans``
    containers: list[DiskScan] | None = None

    def __post_init__(self) -> None:
        self.time_limit = TimeLimit(self.tree)

    def on_disk(self, path: bytes) -> bytes:
        """Returns where a path of this scan is on the old disk. Only a ``ContainerScan`` has other paths."""
        return path

    def places(self, path: bytes) -> list[bytes]:
        """Returns all paths on the old disk that have files of this path."""
        return [path]

    def mark_to_extract(self, *paths: bytes) -> None:
        self.to_extract += paths

    def note_unread(self, path: bytes, why: str | OSError) -> None:
        self.not_looked_at.append(f"{text_of(path)}: {error_text(why) if isinstance(why, OSError) else why}")

    def text(self, path: bytes, limit: int = MAX_TEXT_BYTES, *, settings: bool = False) -> str:
        """Returns a file's text, or "" if it is missing or unreadable. Unreadable files are added to ``not_looked_at``."""
        try:
            return (read_settings_text if settings else read_text)(self.tree, path, limit)
        except FileNotFoundError:
            return ""
        except OSError as error:
            if is_file(self.tree, path):
                self.note_unread(path, error)
            return ""

    def lines(self, path: bytes) -> list[str]:
        """Returns a file's lines, or [] if it is missing or unreadable.

        For a long file, only the start and the end are read: an intruder might pad a file to hide lines at its end.
        """
        try:
            with self.tree.open(path) as content:
                if content.size <= _LONG_FILE_BYTES:
                    return text_of(content.read(0, _LONG_FILE_BYTES)).splitlines()
                chunks = [content.read(content.size - _LONG_FILE_BYTES, _LONG_FILE_BYTES)]
                for _, data, _ in data_chunks(content):
                    chunks.insert(-1, data)  # before the end of the file, which was read first
                    if sum(map(len, chunks)) >= 2 * _LONG_FILE_BYTES:
                        self.note_unread(
                            path, tr("read only the start and the end of {size}", size=human(content.size))
                        )
                        break
                return list(dict.fromkeys(text_of(b"\n".join(chunks)).splitlines()))
        except OSError as error:
            if is_file(self.tree, path):
                self.note_unread(path, error)
            return []

    def files(self, directory: bytes) -> Iterator[bytes]:
        """Yields the files in a directory, sorted. Links are resolved on the old disk, not on this computer."""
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
                ][:_MAX_MATCHES]
            else:
                paths = [parent + b"/" + part for parent in paths]
        return [path for path in paths if is_file(self.tree, path)]

    def by_real_path(self, entries: list[tuple[bytes, Stat]]) -> dict[bytes, bytes]:
        """Maps the real path of each configuration file in ``entries`` to the path that its program probably opens.

        If a link leads to the file, the link's path is preferred, because a program resolves relative paths from the
        link's directory.
        """
        links_first = sorted(entries, key=lambda entry: entry[1].kind == "file")
        paths = [path for path, _ in links_first if is_file(self.tree, path)]
        return {self.tree.real(path): path for path in reversed(paths)}  # the first path wins

    def is_directory(self, path: bytes) -> bool:
        return is_directory(self.tree, path)


def may_hold_data(path: bytes) -> bool:
    """Whether a path that settings name can be an application's own, so that all of it is worth copying."""
    return path.startswith(b"/") and not _NOT_DATA.fullmatch(normpath(b"/" + path.strip(b"/")))


def read_settings_text(tree: Tree, path: bytes, limit: int) -> str:
    """Like ``read_text``, but also reads UTF-16, in which Windows may have saved an application's settings.

    Not for scripts: a shell ignores a byte order mark, so an intruder could hide a script's text with one.
    """
    raw = read_all(tree, path, limit)
    if raw.startswith((b"\xff\xfe", b"\xfe\xff")) and b"\0" in raw:
        return raw.decode("utf-16", "replace")
    return text_of(raw).removeprefix("\ufeff")
