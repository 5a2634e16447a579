"""A bundle: the files extracted from the old disk, stored as plain non-executable files with a manifest.

BUNDLE/bundle.json      identifies the source
BUNDLE/files/...        the files under their original paths; mode 0600, no links, no devices
BUNDLE/manifest.jsonl   one line per path, sorted: size, mode, owner, time, hash
BUNDLE/not-taken.json   what was not extracted
BUNDLE/progress.jsonl   the finished files, during extraction
"""

from __future__ import annotations

import base64
import json
import os
import stat
from collections.abc import Iterator, Mapping
from dataclasses import dataclass
from pathlib import Path
from typing import Any, TextIO

from redkeep.errors import RefusedError, UnreadableData
from redkeep.rescue.disk.files import Files
from redkeep.rescue.disk.journal import call_local, journal_warning
from redkeep.rescue.disk.tree import Tree, text_of
from redkeep.rescue.output import write_atomic

FORMAT = "redkeep rescue bundle"
VERSION = 1
NOT_TAKEN = "not-taken.json"


@dataclass(frozen=True, slots=True)
class ManifestEntry:
    """A manifest entry. ``hash``: from ``digest_of``. ``target``: for links. ``problem``: why the copy is incomplete."""

    path: bytes
    kind: str
    size: int
    mode: int
    uid: int
    gid: int
    mtime: int
    hash: str = ""
    target: str = ""
    problem: str = ""

    def as_json(self) -> dict[str, Any]:
        document: dict[str, Any] = {"path": text_of(self.path)}
        if document["path"].encode() != self.path:
            document["path_base64"] = base64.b64encode(self.path).decode()
        document |= {"kind": self.kind, "size": self.size, "mode": f"{self.mode:04o}"}
        document |= {"uid": self.uid, "gid": self.gid, "mtime": self.mtime}
        more = {"hash": self.hash, "target": self.target, "problem": self.problem}
        return document | {key: value for key, value in more.items() if value}


def parse_entry(document: dict[str, Any]) -> ManifestEntry:
    """Parses a manifest entry. Raises ``KeyError``, ``TypeError`` or ``ValueError`` if it is invalid."""
    path, raw = document.pop("path"), document.pop("path_base64", None)
    mode = int(document.pop("mode"), 8)
    return ManifestEntry(base64.b64decode(raw) if raw else path.encode(), mode=mode, **document)


class Bundle:
    """``identity`` identifies the source. A bundle from another source is never extended."""

    def __init__(self, directory: Path, identity: Mapping[str, Any]) -> None:
        self.directory = directory
        self.files = directory / "files"
        self._identity = {"format": FORMAT, "version": VERSION, **identity}

    def begin(self) -> dict[bytes, ManifestEntry]:
        """Creates the bundle if needed, and returns the items already in it. Raises ``RefusedError``."""
        self.directory.mkdir(mode=0o700, parents=True, exist_ok=True)
        marker = self.directory / "bundle.json"
        if not marker.exists():
            if any(p.name != "bundle.json.new" for p in self.directory.iterdir()):
                raise RefusedError(
                    "the bundle's directory is not empty, and is not a bundle",
                    where=str(self.directory),
                    next="choose a new or empty directory",
                )
            write_atomic(marker, json.dumps(self._identity, indent=1) + "\n")
        if _read_json(marker) != self._identity:
            raise RefusedError(
                "this bundle was made from another disk, or from another state of this disk",
                where=str(self.directory),
                next="choose a new directory",
            )
        self.files.mkdir(mode=0o700, exist_ok=True)
        done = {item.path: item for item in _items(self.directory / "manifest.jsonl")}
        return done | {item.path: item for item in _items(self.directory / "progress.jsonl")}

    def progress(self) -> TextIO:
        """Opens the progress log. A kill loses its last few lines, and those files are then copied again."""
        file = (self.directory / "progress.jsonl").open("a", encoding="ascii", buffering=1 << 16)
        file.write("\n")  # ends a partial line from a killed run
        return file

    def finish(self, items: Mapping[bytes, ManifestEntry]) -> Path:
        """Writes the manifest and removes the progress log."""
        manifest = self.directory / "manifest.jsonl"
        lines = [json.dumps(items[path].as_json()) for path in sorted(items)]
        write_atomic(manifest, "".join(line + "\n" for line in lines))
        (self.directory / "progress.jsonl").unlink(missing_ok=True)
        return manifest

    def write_not_taken(self, document: Mapping[str, Any]) -> None:
        """Records what was not extracted."""
        write_atomic(self.directory / NOT_TAKEN, json.dumps(document, indent=1) + "\n")


def read_not_taken(bundle: Path) -> Any:
    """Returns what was not extracted, or ``None`` if an older version made the bundle."""
    return _read_json(bundle / NOT_TAKEN)


def _items(path: Path) -> Iterator[ManifestEntry]:
    """Yields the items of a file, skipping incomplete lines."""
    try:
        file = path.open(encoding="ascii", errors="replace")
    except FileNotFoundError:
        return
    with file:
        for line in file:
            try:
                yield parse_entry(json.loads(line))
            except (ValueError, KeyError, TypeError):
                continue


def _read_json(path: Path) -> Any:
    try:
        return json.loads(path.read_text(encoding="utf-8"))
    except (OSError, ValueError):
        return None


#: Names allowed in a bundle's directory. The old server's root that poses as a bundle has other entries too.
_NAMES = {"progress.jsonl", "files"}
_NAMES |= {name + new for name in ("bundle.json", "manifest.jsonl", NOT_TAKEN) for new in ("", ".new")}
_MAX_MARKER_BYTES = 1 << 20


def is_bundle(where: Path) -> bool:
    """Whether the directory was made by ``extract``, and holds nothing else. Links are not followed."""
    try:
        names = {entry.name for entry in os.scandir(where)}
        if not {"bundle.json", "files"} <= names <= _NAMES:
            return False
        if not stat.S_ISDIR((where / "files").lstat().st_mode):
            return False
        marker = (where / "bundle.json").lstat()
        if not stat.S_ISREG(marker.st_mode) or marker.st_size > _MAX_MARKER_BYTES:
            return False
        document = json.loads((where / "bundle.json").read_bytes())
    except (OSError, ValueError, RecursionError):
        return False
    return isinstance(document, dict) and document.get("format") == FORMAT


def journal_of(where: Path) -> dict[str, Any] | None:
    """Returns the warning about an unreplayed journal, if ``extract`` recorded one."""
    names = json.loads((where / "bundle.json").read_bytes()).get("unreplayed_journal")
    if not isinstance(names, list):
        return None
    return journal_warning([str(name)[:200] for name in names[:100]])


def bundle_tree(where: Path) -> Tree:
    """Returns the bundle as a tree like the original disk, with links, modes, owners and times from the manifest.

    Raises ``UnreadableData`` if the bundle is unfinished.
    """
    hint = "run redkeep rescue extract again"
    try:
        with (where / "manifest.jsonl").open(encoding="ascii") as lines:
            items = {
                item.path: item
                for item in map(parse_entry, map(json.loads, lines))
                if item.hash or item.kind != "file"
            }
    except FileNotFoundError:
        raise UnreadableData("the bundle was never finished", where=str(where), next=hint) from None
    except (OSError, ValueError, KeyError, TypeError) as error:
        what = f"its manifest cannot be read: {type(error).__name__}"
        raise UnreadableData(what, where=str(where / "manifest.jsonl"), next=hint) from None
    links: dict[bytes, list[ManifestEntry]] = {}
    for item in items.values():
        if item.kind == "symlink":
            links.setdefault(item.path.rpartition(b"/")[0], []).append(item)
    root = os.fsencode((where / "files").resolve())

    def call_helper(name: str, *arguments: Any) -> tuple[Any, bytes]:
        """Reads the bundle, and applies the manifest to directory listings."""
        reply, data = call_local(name, *arguments)
        if name == "listed":
            for number, (text, entries) in enumerate(reply):
                directory = text.encode("latin-1")[len(root) :]
                if not entries or isinstance(entries[0], list):
                    reply[number][1] = _apply_manifest(directory, entries, items, links.get(directory, []))
        return reply, data

    return Tree(str(where), Files(call_helper, root), root)


def _apply_manifest(
    directory: bytes, entries: list[Any], items: dict[bytes, ManifestEntry], links: list[ManifestEntry]
) -> list[Any]:
    """Applies the manifest to entries from ``helper.list_directories``. Parent directories may be missing from it."""
    merged = []
    for name, mode, uid, gid, size, mtime, *more in entries:
        item = items.get(directory + b"/" + name.encode("latin-1"))
        if item:
            mode, uid, gid, mtime = stat.S_IFMT(mode) | item.mode & 0o7777, item.uid, item.gid, item.mtime
        if item or stat.S_ISDIR(mode):
            merged.append([name, mode, uid, gid, size, mtime, *more])
    for item in links:
        name = item.path.rpartition(b"/")[2].decode("latin-1")
        target = os.fsencode(item.target).decode("latin-1")
        merged.append([name, stat.S_IFLNK | 0o777, item.uid, item.gid, 0, item.mtime, 1, 0, 0, target])
    return merged
