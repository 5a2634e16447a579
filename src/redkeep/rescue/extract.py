"""Extracts files from the old disk into a bundle, and verifies the copies."""

from __future__ import annotations

import errno
import hashlib
import json
import os
import time
from collections.abc import Mapping, Sequence
from contextlib import suppress
from dataclasses import replace
from pathlib import Path
from typing import Any

from redkeep.errors import RedkeepError, UsageError
from redkeep.model.events import Emit, Note
from redkeep.rescue.disk.bundle import Bundle, ManifestEntry
from redkeep.rescue.disk.helperhost import absolute
from redkeep.rescue.disk.journal import directory_tree
from redkeep.rescue.disk.source import OldDisk, open_disk, refuse_inside, require_space
from redkeep.rescue.disk.tree import (
    MAX_HOLE_BYTES,
    Skipped,
    Stat,
    Tree,
    digest_of,
    read_text,
    reason,
    text_of,
    walk,
)
from redkeep.rescue.output import open_private
from redkeep.rescue.skipped import LEFT_OUT, NOT_ENTERED, not_taken
from redkeep.rescue.survey import survey
from redkeep.run.progress import ProgressMeter

_MIB = 1 << 20
#: Fatal errors of the bundle's disk. Other errors, such as a path that is too long, skip only that path.
_FATAL_ERRNOS = (errno.ENOSPC, errno.EDQUOT, errno.EROFS)


def job(
    source: str, bundle: str, only: list[str], also: list[str], partition: str, emit: Emit
) -> dict[str, Any]:
    """Runs in the isolated process and returns the ``--json`` document. ``only``: extract just these paths.

    A rerun resumes an interrupted extraction, or verifies a complete one without changing it. Raises ``RefusedError``
    if the bundle is inside the old disk or its disk is too small, and ``RedkeepError`` if that disk fills up.
    """
    for given in (*only, *also):
        if not given.startswith("/"):
            where = "--only" if given in only else "--also"
            raise UsageError(f"not a path on that disk: {given}", where=where, next="use an absolute path")
    command = ["redkeep", "rescue", "extract", *(absolute(Path(place)) for place in (source, bundle))]
    command += [word for given in only for word in ("--only", given)]
    command += ["--partition", partition] if partition else []
    with open_disk(Path(source), partition=partition) as disk:
        command += ["--mount"] if disk.mounted_here else []
        refuse_inside(disk.where, Path(bundle), "bundle")
        extractor = _Extractor(disk.tree, emit)
        for given in (*only, *also):
            extractor.add_path(os.fsencode(given), requested=True)
        not_finished = []
        if not only:
            scan = survey(disk, emit)[1]
            for path in dict.fromkeys(scan.to_extract):
                extractor.add_path(path)
            not_finished = scan.not_finished
        document = _extract(disk, Path(bundle), extractor, command)
        document["not_finished"] = not_finished
        document["complete"] = document["complete"] and not not_finished
        return document


def _extract(disk: OldDisk, bundle: Path, extractor: _Extractor, command: Sequence[str]) -> dict[str, Any]:
    """``command``: the command line that repeats this extraction."""
    began = time.monotonic()
    extractor.items.pop(b"/", None)
    if not extractor.items:
        hint = "redkeep rescue inspect shows what is on the disk; --only /PATH extracts any path"
        raise UsageError("nothing there to extract", where=disk.tree.where, next=hint)
    # Identify the disk by its file system UUIDs, or by its machine ID if the source is a directory.
    disk_id = " ".join(p.uuid for p in disk.partitions if p.uuid)
    with suppress(OSError):
        disk_id = disk_id or read_text(disk.tree, b"/etc/machine-id").strip()
    identity: dict[str, Any] = {"source": absolute(disk.where), "disk": disk_id or disk.form}
    if disk.journal:  # so that commands on the bundle also warn about it
        identity["unreplayed_journal"] = disk.journal["partitions"]
    is_new = not (bundle / "bundle.json").exists()
    into = Bundle(bundle, identity)
    try:
        todo = extractor.compare(into.begin())
        if is_new:  # a resumed run overwrites the files of the interrupted one
            _require_space(disk.tree, into, todo, len(extractor.items))
        copied = extractor.copy(into, todo)
        manifest = into.finish(extractor.items)
        written = time.monotonic()
        extractor.verify(into)
        files = [i for i in extractor.items.values() if i.kind == "file" and i.hash]
        skipped = not_taken(disk, (item.path for item in files)) | {"command": list(command)}
        into.write_not_taken(skipped)
    except OSError as error:
        full = error.errno in (errno.ENOSPC, errno.EDQUOT)
        what = "the disk is full" if full else f"cannot write: {reason(error)}"
        hint = "free some disk space, then run the command again to resume"
        raise RedkeepError(what, where=str(bundle), next=hint) from None
    return {
        "source": str(disk.where),
        "bundle": str(bundle),
        "files": len(files),
        "bytes": sum(i.size for i in files),
        "copied_files": copied,
        "complete": not extractor.problems and not disk.journal,
        "unreplayed_journal": disk.journal,
        "not_taken": skipped,
        "problems": [{"path": text_of(p.path), "why": p.why} for p in extractor.problems],
        "manifest_sha256": hashlib.sha256(manifest.read_bytes()).hexdigest(),
        "verify_seconds": round(time.monotonic() - written, 2),
        "seconds": round(time.monotonic() - began, 2),
    }


class _Extractor:
    """``items``: the paths to extract, with their results. ``problems``: the paths missing from the bundle."""

    def __init__(self, tree: Tree, emit: Emit) -> None:
        self._tree, self._emit = tree, emit
        self.items: dict[bytes, ManifestEntry] = {}
        self.problems: list[Skipped] = []

    def add_path(self, path: bytes, *, requested: bool = False) -> None:
        """Adds a path recursively, by its real path to avoid duplicates. ``requested``: the user asked for it, so program
        and log directories are included.
        """
        tree = self._tree
        try:
            itself = tree.stat(path, follow=False)
            if itself.kind == "symlink":
                self._add(path.rstrip(b"/"), itself)
            real = tree.real(path)
            entry = tree.stat(real, follow=False)
        except OSError as error:
            # No problem: a missing path that only a setting refers to, or a dangling link, which is extracted as a link.
            if (requested or error.errno != errno.ENOENT) and path.rstrip(b"/") not in self.items:
                self.problems.append(Skipped(path, reason(error)))
            return
        self._add(real, entry)
        if entry.kind == "unknown":
            self.problems.append(Skipped(path, "its inode cannot be read"))
        if entry.kind == "directory":
            excluded: frozenset[bytes] = frozenset() if requested else LEFT_OUT | NOT_ENTERED
            for below, child in walk(
                tree, real, skipped=self.problems.append, enter=lambda p, e: p not in excluded
            ):
                if child.kind == "directory" or below not in excluded:  # a swap file is left out as well
                    self._add(below, child)

    def _add(self, path: bytes, entry: Stat) -> None:
        if path not in self.items and entry.kind in ("file", "directory", "symlink"):
            e = entry
            self.items[path] = ManifestEntry(path, e.kind, e.size, e.mode, e.uid, e.gid, e.mtime)

    def compare(self, earlier: Mapping[bytes, ManifestEntry]) -> list[ManifestEntry]:
        """Returns the files that are missing or outdated in the bundle. Files from earlier runs stay, and are
        verified.
        """
        todo = []
        for path, item in self.items.items():
            previous = earlier.get(path)
            if (
                previous is not None
                and previous.hash
                and not previous.problem
                and (previous.size, previous.mtime) == (item.size, item.mtime)
            ):
                self.items[path] = replace(item, hash=previous.hash)
            elif item.kind == "file":
                todo.append(item)
        for path in earlier.keys() - self.items.keys():
            self.items[path] = earlier[path]
            if earlier[path].problem:
                self.problems.append(Skipped(path, earlier[path].problem))
        return todo

    def copy(self, into: Bundle, todo: Sequence[ManifestEntry]) -> int:
        """Returns the number of files copied."""
        journal = into.progress()
        progress = ProgressMeter("extracting", sum(min(i.size, MAX_HOLE_BYTES) for i in todo), self._emit)
        files = 0
        try:
            for item in todo:
                try:
                    copied = _copy_file(self._tree, item, into.files)
                    files += 1
                except OSError as error:
                    if error.errno in _FATAL_ERRNOS:
                        raise
                    copied = replace(item, problem=reason(error))
                if copied.problem:
                    self.problems.append(Skipped(item.path, copied.problem))
                self.items[item.path] = copied
                journal.write(json.dumps(copied.as_json()) + "\n")
                if progress.add(min(item.size, MAX_HOLE_BYTES)):
                    journal.flush()
            for path, item in self.items.items():
                if item.kind == "directory":
                    place = into.files / os.fsdecode(path.lstrip(b"/"))
                    try:
                        place.mkdir(mode=0o700, parents=True, exist_ok=True)
                    except OSError as error:
                        if error.errno in _FATAL_ERRNOS:
                            raise
                        self.problems.append(Skipped(path, reason(error)))
                elif item.kind == "symlink" and not item.target:
                    with suppress(OSError):
                        self.items[path] = replace(item, target=text_of(self._tree.target(path)))
        finally:
            journal.close()
        progress.end()
        return files

    def verify(self, into: Bundle) -> None:
        """Reads every copy back. A copy that differs is reported, and the next run extracts it again."""
        files = [i for i in self.items.values() if i.kind == "file" and i.hash]
        progress = ProgressMeter("verifying", sum(min(i.size, MAX_HOLE_BYTES) for i in files), self._emit)
        copies = directory_tree(into.files)
        bad = 0
        for item in files:
            try:
                with copies.open(item.path) as content:
                    same = content.size == item.size and digest_of(content) == (item.hash, 0)
            except OSError:
                same = False
            if not same:
                bad += 1
                why = "the copy in the bundle differs from the original; run the command again"
                self.problems.append(Skipped(item.path, why))
                self.items[item.path] = replace(item, hash="", problem="differs in the bundle")
            progress.add(min(item.size, MAX_HOLE_BYTES))
        if bad:
            into.finish(self.items)
            self._emit(Note(f"{bad} files in the bundle differ from their originals"))
        progress.end()


def _require_space(tree: Tree, into: Bundle, todo: Sequence[ManifestEntry], items: int) -> None:
    needed = items * 600  # manifest, progress and directories
    for item in todo:
        if item.size <= _MIB:
            needed += (item.size + 4095) & ~4095
            continue
        with suppress(OSError), tree.open(item.path) as content:
            # Overlapping segments on a forged disk count separately, because each is written.
            needed += sum(length for _, length in content.segments())
    require_space(into.directory, needed, "choose a directory on a larger disk, or extract less with --only")


def _copy_file(tree: Tree, item: ManifestEntry, top: Path) -> ManifestEntry:
    """Copies a file, keeping the holes that it has on the old disk."""
    with tree.open(item.path) as content, open_private(top / os.fsdecode(item.path.lstrip(b"/"))) as out:

        def write(offset: int, data: bytes) -> None:
            out.seek(offset)
            out.write(data)

        digest, unreadable = digest_of(content, write)
        if unreadable and unreadable == content.size:
            raise OSError(errno.EIO, "nothing of it can be read")
        out.truncate(content.size)
        problem = (
            f"{unreadable:,} bytes of it cannot be read; they are zeros in the bundle" if unreadable else ""
        )
        return replace(item, size=content.size, hash=digest, problem=problem)
