"""Checks and locks the output directory of a rescue, and writes files that only their owner can read."""

from __future__ import annotations

import fcntl
import json
import os
import shutil
from collections.abc import Iterator, Mapping
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import IO, Any

from redkeep.errors import LockedError, RedkeepError, RefusedError, UsageError
from redkeep.messages import tr

#: Records which rescue an output directory belongs to.
_IDENTITY_FILE = "state.json"


def open_private(file: Path, mode: str = "wb") -> IO[bytes]:
    """Opens a file with permissions 0600, without following a symbolic link. Creates missing directories."""

    def opener(path: str, flags: int) -> int:
        return os.open(path, flags | os.O_NOFOLLOW, 0o600)

    file.parent.mkdir(mode=0o700, parents=True, exist_ok=True)
    return open(file, mode, opener=opener)


def write_atomic(file: Path, text: str) -> None:
    """Writes a file completely or not at all."""
    new = file.with_name(file.name + ".new")
    with open_private(new) as out:
        out.write(text.encode("utf-8", "surrogateescape"))
        out.flush()
        os.fsync(out.fileno())
    new.replace(file)


def write_json(file: Path, document: Mapping[str, Any]) -> None:
    write_atomic(file, json.dumps(document, indent=1) + "\n")


@contextmanager
def lock_output(directory: Path, identity: Mapping[str, Any], option: str) -> Iterator[None]:
    """Creates or reuses an output directory, and locks it.

    ``identity`` has the source and the options of this rescue. If the directory has other files, or belongs to a rescue
    with another identity, raises ``RefusedError``. While another command uses the directory, raises ``LockedError``.
    Both errors suggest the command-line ``option`` that selects another directory.
    """
    hint = f"{option} NEW-DIRECTORY"
    try:
        directory.mkdir(mode=0o700, parents=True, exist_ok=True)
        names = {path.name for path in directory.iterdir()} - {f"{_IDENTITY_FILE}.new"}
        descriptor = os.open(directory, os.O_RDONLY | os.O_DIRECTORY | os.O_CLOEXEC)
    except OSError as error:
        what = tr("the directory cannot be written to: {reason}", reason=error.strerror)
        raise RedkeepError(what, where=str(directory), next=hint) from None
    try:
        try:
            fcntl.flock(descriptor, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except BlockingIOError:
            what = tr("another rescue is using this directory")
            raise LockedError(
                what, where=str(directory), next=tr("wait for it, or {hint}", hint=hint)
            ) from None
        if names and _IDENTITY_FILE not in names:
            what = tr("the directory is not empty, and was not created by a rescue")
            raise RefusedError(what, where=str(directory), next=hint)
        if names:
            require_same(directory / _IDENTITY_FILE, identity, hint)
        write_json(directory / _IDENTITY_FILE, identity)
        yield
    finally:
        os.close(descriptor)


def release_if_unused(directory: Path) -> None:
    """Lets any rescue use a locked output directory afterwards, if this rescue has written nothing into it."""
    if [path.name for path in directory.iterdir()] == [_IDENTITY_FILE]:
        (directory / _IDENTITY_FILE).unlink()


def recorded_source(directory: Path) -> str | None:
    """Returns the source of the rescue that an output directory belongs to, if there is one."""
    try:
        return str(json.loads((directory / _IDENTITY_FILE).read_bytes())["source"])
    except OSError, ValueError, LookupError, TypeError:
        return None


def require_same(file: Path, identity: Mapping[str, Any], hint: str) -> None:
    """Raises ``RefusedError`` unless the JSON file has the values of ``identity``."""
    try:
        stored = json.loads(file.read_bytes())
        differing_keys = sorted(key for key in identity if stored.get(key) != identity[key])
    except OSError, ValueError, AttributeError:
        what = tr("the state file of the earlier rescue cannot be read")
        raise RefusedError(what, where=str(file), next=hint) from None
    if differing_keys:
        what = tr(
            "the directory belongs to another rescue (different {names})", names=", ".join(differing_keys)
        )
        raise RefusedError(
            what, where=str(file.parent), next=tr("{hint}, or remove this directory", hint=hint)
        )


def refuse_inside(source: Path, output: Path, output_name: str) -> None:
    """Raises ``RefusedError`` if the output is inside the old disk, and ``UsageError`` if it is not a directory.

    ``output_name`` is the name of the output in error messages, such as "bundle".
    """
    if source.is_dir() and is_inside(output, source):
        hint = tr("choose a directory on another disk")
        raise RefusedError(
            tr("the {output} would be on the disk that is being rescued", output=output_name),
            where=str(output),
            next=hint,
        )
    if output.exists() and not output.is_dir():
        raise UsageError(
            tr("the {output} is not a directory", output=output_name),
            where=str(output),
            next=tr("choose a new directory"),
        )


def check_report_path(source: Path, report: Path) -> None:
    """Raises ``RefusedError`` if the report would change the old disk, and ``RedkeepError`` if it cannot be written."""
    if is_inside(report, source):
        what = tr("the report would be on the disk that is being rescued")
        raise RefusedError(what, where=str(report), next=tr("choose a file on another disk"))
    if report.is_dir() or not report.parent.is_dir():
        why = tr("it is a directory") if report.is_dir() else tr("its directory does not exist")
        raise RedkeepError(
            tr("cannot write the report: {reason}", reason=why),
            where=str(report),
            next=tr("choose another file"),
        )


def write_report(file: Path, text: str) -> None:
    """Writes a file that the user named, which might be a link or a device. Only its owner can read a regular file."""
    try:
        with open(file, "wb", opener=lambda path, flags: os.open(path, flags, 0o600)) as out:
            if file.is_file():
                os.fchmod(out.fileno(), 0o600)
            out.write(text.encode("utf-8", "backslashreplace"))
    except OSError as error:
        what = tr("cannot write the report: {reason}", reason=error.strerror)
        raise RedkeepError(what, where=str(file), next=tr("choose another file")) from None


def require_space(directory: Path, needed_bytes: int, hint: str) -> None:
    """Raises ``RefusedError`` if fewer than ``needed_bytes`` are free on the disk of the directory."""
    free_bytes = shutil.disk_usage(directory).free
    if needed_bytes > free_bytes:
        what = tr(
            "not enough disk space: {needed} MiB are needed, and {free} MiB are free",
            needed=(needed_bytes >> 20) + 1,
            free=free_bytes >> 20,
        )
        raise RefusedError(what, where=str(directory), next=hint)


def is_inside(inner: Path, outer: Path) -> bool:
    """Whether a path, which need not exist yet, is inside a directory after resolving links."""
    inner, outer = inner.resolve(), outer.resolve()
    for parent in (inner, *inner.parents):
        with suppress(OSError):
            if parent == outer or parent.samefile(outer):  # the same directory might be mounted twice
                return True
    return False
