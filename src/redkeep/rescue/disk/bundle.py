"""A bundle: the files extracted from the old disk, stored as plain non-executable files with a manifest.

BUNDLE/bundle.json      the marker file: identifies the source disk
BUNDLE/files/...        the files under their original paths; mode 0600, no links, no devices
BUNDLE/manifest.jsonl   one line per path, sorted: size, mode, owner, time, hash
BUNDLE/not-taken.json   what was not extracted
BUNDLE/progress.jsonl   the files that are already copied; exists only until the extraction ends
"""

from __future__ import annotations

import base64
import json
import os
import stat
from collections.abc import Mapping
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path
from typing import Any, TextIO

from redkeep.errors import RefusedError, UnreadableData
from redkeep.messages import tr
from redkeep.model.state.formats import MALFORMED, Format
from redkeep.rescue.disk.journal import journal_warning
from redkeep.rescue.disk.mountedfiles import MountedFiles, call_local
from redkeep.rescue.disk.tree import Tree, text_of
from redkeep.rescue.output import write_atomic, write_json

FORMAT = "redkeep rescue bundle"
#: The format in the marker file is that of the whole bundle.
BUNDLE = Format(tr("the bundle's description"), tr("extract the files again, into a new directory"))
#: Manifest lines have no number. Those of format 0 also list the applications that a path belongs to.
_ENTRY = Format(
    tr("the bundle's manifest"),
    tr("run redkeep rescue extract again"),
    migrations={0: lambda entry: {key: value for key, value in entry.items() if key != "belongs"}},
    is_format_0=lambda entry: "belongs" in entry,
)
MARKER, MANIFEST, NOT_TAKEN, PROGRESS = "bundle.json", "manifest.jsonl", "not-taken.json", "progress.jsonl"


@dataclass(frozen=True, slots=True)
class ManifestEntry:
    """One path in a bundle.

    ``hash`` is from ``hash_content``, and is empty unless the entry is a file that was copied. ``target`` is the target
    of a link. ``problem`` says why the copy is incomplete.
    """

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
        if document["path"].encode() != self.path:  # the path is not valid UTF-8
            document["path_base64"] = base64.b64encode(self.path).decode()
        document |= {"kind": self.kind, "size": self.size, "mode": f"{self.mode:04o}"}
        document |= {"uid": self.uid, "gid": self.gid, "mtime": self.mtime}
        optional = {"hash": self.hash, "target": self.target, "problem": self.problem}
        return document | {key: value for key, value in optional.items() if value}


def _parse_entry(line: str) -> ManifestEntry:
    """Raises one of ``MALFORMED`` if the line is invalid."""
    document = _ENTRY.migrated(json.loads(line), MANIFEST)
    path, encoded_path = document.pop("path"), document.pop("path_base64", None)
    mode = int(document.pop("mode"), 8)
    return ManifestEntry(
        base64.b64decode(encoded_path) if encoded_path else path.encode(), mode=mode, **document
    )


class Bundle:
    def __init__(self, directory: Path) -> None:
        self.directory = directory
        self.files = directory / "files"

    def begin(self, identity: Mapping[str, Any]) -> dict[bytes, ManifestEntry]:
        """Creates the bundle if needed, and returns the entries that are already in it.

        ``identity`` identifies the source. Raises ``RefusedError`` for a bundle from another source.
        """
        identity = {"format": FORMAT, **BUNDLE.numbered(identity)}
        self.directory.mkdir(mode=0o700, parents=True, exist_ok=True)
        marker, where = self.directory / MARKER, str(self.directory)
        if not marker.exists():
            if any(path.name != f"{MARKER}.new" for path in self.directory.iterdir()):
                what = tr("the bundle's directory is not empty, and is not a bundle")
                raise RefusedError(what, where=where, next=tr("choose a new or empty directory"))
            write_json(marker, identity)
        stored = BUNDLE.read(marker.read_bytes(), str(marker), dict)
        if stored.get("disk") == "directory":  # format 0 does not identify a directory by its machine ID
            stored["disk"] = identity["disk"]
        if stored != identity:
            what = tr("this bundle was made from another disk, or this disk has changed since")
            raise RefusedError(what, where=where, next=tr("choose a new directory"))
        self.files.mkdir(mode=0o700, exist_ok=True)
        return _read_entries(self.directory / MANIFEST) | _read_entries(self.directory / PROGRESS)

    def open_progress_log(self) -> TextIO:
        """Opens the log of finished files.

        If the process is killed, the last few lines are lost, and those files are copied again.
        """
        file = (self.directory / PROGRESS).open("a", encoding="ascii", buffering=1 << 16)
        file.write("\n")  # ends a partial line from a killed run
        return file

    def finish(self, entries: Mapping[bytes, ManifestEntry]) -> None:
        """Writes the manifest and removes the progress log."""
        lines = [json.dumps(entries[path].as_json()) + "\n" for path in sorted(entries)]
        write_atomic(self.directory / MANIFEST, "".join(lines))
        (self.directory / PROGRESS).unlink(missing_ok=True)


def _read_entries(path: Path) -> dict[bytes, ManifestEntry]:
    """Reads a manifest or a progress log, and skips incomplete lines. A missing file has no entries."""
    entries = {}
    with suppress(FileNotFoundError), path.open(encoding="ascii", errors="replace") as lines:
        for line in lines:
            with suppress(*MALFORMED):
                entry = _parse_entry(line)
                entries[entry.path] = entry
    return entries


def read_json(path: Path) -> Any:
    """Returns ``None`` if the file is missing or invalid."""
    try:
        return json.loads(path.read_bytes())
    except OSError, ValueError, RecursionError:
        return None


#: Names allowed in a bundle's directory. An intruder could make a host's root directory look like a bundle, but that
#: directory contains other names too. ``write_atomic`` can leave a file with the suffix ".new".
_ALLOWED_NAMES = {
    PROGRESS,
    "files",
    *(name + suffix for name in (MARKER, MANIFEST, NOT_TAKEN) for suffix in ("", ".new")),
}
_MAX_MARKER_BYTES = 1 << 20


def is_bundle(directory: Path) -> bool:
    """Whether the directory was made by ``extract``, and holds nothing else. Links are not followed.

    Raises ``DamagedRecord`` or ``NewerRecord`` for a bundle whose marker file cannot be read.
    """
    try:
        names = {path.name for path in directory.iterdir()}
        if MARKER not in names or "etc" in names:  # a host's root directory is never a bundle
            return False
        marker = (directory / MARKER).lstat()
        has_files = "files" in names and stat.S_ISDIR((directory / "files").lstat().st_mode)
    except OSError:
        return False
    if not stat.S_ISREG(marker.st_mode) or marker.st_size > _MAX_MARKER_BYTES:
        return False
    document = read_json(directory / MARKER)
    is_ours = isinstance(document, dict) and document.get("format") == FORMAT
    looks_like_bundle = has_files and names <= _ALLOWED_NAMES
    if is_ours:  # a newer format might have other files
        BUNDLE.read(json.dumps(document), str(directory / MARKER), dict)
    elif looks_like_bundle and names & {MANIFEST, PROGRESS}:
        (directory / MARKER).read_bytes()  # raises the error for missing permissions
        raise BUNDLE.damaged(str(directory / MARKER))
    return is_ours and looks_like_bundle


def read_journal_warning(bundle: Path) -> dict[str, Any] | None:
    """Returns the warning that a file system journal was not replayed, if ``extract`` recorded one."""
    partitions = read_json(bundle / MARKER).get("unreplayed_journal")
    if not isinstance(partitions, list):
        return None
    return journal_warning([str(name)[:200] for name in partitions[:100]])


def bundle_tree(bundle: Path) -> Tree:
    """Returns the bundle as a tree like the original disk, with links, modes, owners and times from the manifest.

    Raises ``UnreadableData`` if the bundle is unfinished.
    """
    hint = _ENTRY.repair
    try:
        with (bundle / MANIFEST).open(encoding="ascii") as lines:
            # A file without a hash was not copied.
            manifest = {
                entry.path: entry for entry in map(_parse_entry, lines) if entry.hash or entry.kind != "file"
            }
    except FileNotFoundError:
        raise UnreadableData(tr("the bundle was never finished"), where=str(bundle), next=hint) from None
    except (OSError, *MALFORMED) as error:
        what = tr("the bundle's manifest cannot be read: {kind}", kind=type(error).__name__)
        raise UnreadableData(what, where=str(bundle / MANIFEST), next=hint) from None
    links_by_directory: dict[bytes, list[ManifestEntry]] = {}
    for entry in manifest.values():
        if entry.kind == "symlink":
            links_by_directory.setdefault(entry.path.rpartition(b"/")[0], []).append(entry)
    root = os.fsencode((bundle / "files").resolve())

    def call_with_manifest(name: str, *arguments: Any) -> tuple[Any, bytes]:
        """Calls the function ``name`` of ``helper.py``, and applies the manifest to directory listings."""
        reply, data = call_local(name, *arguments)
        if name == "list_directories":
            for latin1_path, listing, _ in reply:
                directory = latin1_path.encode("latin-1")[len(root) :]
                links = links_by_directory.get(directory, [])
                listing[:] = _apply_manifest(directory, listing, manifest, links)
        return reply, data

    return Tree(str(bundle), MountedFiles(call_with_manifest, root), root)


def _apply_manifest(
    directory: bytes, listing: list[Any], manifest: dict[bytes, ManifestEntry], links: list[ManifestEntry]
) -> list[Any]:
    """Restores the original modes, owners, times and ``links`` in a listing from ``helper.list_directories``.

    Files that are not in the manifest are omitted. Directories are always kept, because the manifest can lack the
    parents of an extracted path.
    """
    merged = []
    for name, mode, uid, gid, size, mtime, *other_fields in listing:
        entry = manifest.get(directory + b"/" + name.encode("latin-1"))
        if entry:
            mode = stat.S_IFMT(mode) | (entry.mode & 0o7777)
            uid, gid, mtime = entry.uid, entry.gid, entry.mtime
        if entry or stat.S_ISDIR(mode):
            merged.append([name, mode, uid, gid, size, mtime, *other_fields])
    for entry in links:
        name = entry.path.rpartition(b"/")[2].decode("latin-1")
        target = os.fsencode(entry.target).decode("latin-1")
        merged.append([name, stat.S_IFLNK | 0o777, entry.uid, entry.gid, 0, entry.mtime, 0, 0, target])
    return merged
