"""The options that write a file, and which existing files each may overwrite. Every command passes through here."""

from __future__ import annotations

import re
import stat
from collections.abc import Callable, Mapping
from pathlib import Path

from redkeep.errors import UsageError
from redkeep.messages import tr

#: A kind is recognized by this many bytes at the start of a file.
_START_BYTES = 1 << 16

#: Says whether a file that begins with this text is of the kind. ``None`` if the option overwrites no file.
type Kind = Callable[[str], object] | None

#: The beginning of ``reports/page.html``. The owner's own pages are another kind.
_PAGE = re.compile(
    r"<!doctype html><html lang=[\w-]+><head><meta charset=utf-8><meta name=viewport content='"
).match
_DEPLOYMENT = re.compile(r"""^(\{.*)?["']?(mode|hosts)\b""", re.IGNORECASE | re.MULTILINE).search


def _has_only_our_jobs(text: str) -> bool:
    return set(re.findall(r"job_name: *(\S+)", text)) == {"redkeep", "redis_exporter"}


#: Command and option -> the name of each file in the given folder, or "" for the given file -> its kind.
#: tests/unit/cli/test_every_option.py lists the other options with a path.
OUTPUTS: Mapping[str, Mapping[str, Kind]] = {
    "drill --html": {"": _PAGE},
    "keys --html": {"": _PAGE},
    "rescue inspect --html": {"": _PAGE},
    # These two also need --force.
    "init --file": {"": _DEPLOYMENT},
    "size --write": {"": _DEPLOYMENT},
    # An RDB file can be the last copy of its keys.
    "restore --out": {"": None},
    "watch --prometheus": {
        "prometheus.yml": _has_only_our_jobs,
        "redkeep-rules.yml": re.compile(r"name: redkeep$", re.MULTILINE).search,
        "dashboard.json": re.compile(r'"uid": "redkeep"').search,
        "exporter.env": re.compile(r"(REDIS_(USER|PASSWORD|EXPORTER_TLS_CA_CERT_FILE)=.*\n)*").fullmatch,
    },
}


def refuse_other_files(option: str, given: Path) -> None:
    """Raises ``UsageError`` if ``option``, a key of ``OUTPUTS``, would overwrite a file of another kind."""
    for name, kind in OUTPUTS[option].items():
        if _is_in_the_way(given / name, kind):
            what = (
                tr("{option} would overwrite another kind of file")
                if kind
                else tr("{option} would overwrite an existing file")
            )
            raise UsageError(
                what.format(option=option.split()[-1]),
                where=str(given / name),
                next=tr("choose another folder") if name else tr("name another file"),
            )


def _is_in_the_way(file: Path, kind: Kind) -> bool:
    try:
        mode = file.stat().st_mode
    except OSError:
        return False  # there is no file, or writing fails in the same way
    if kind is None or stat.S_ISBLK(mode):
        return True
    if not stat.S_ISREG(mode):  # a pipe or a terminal holds nothing, and a folder cannot be written
        return False
    try:
        with file.open("rb") as stream:
            start = stream.read(_START_BYTES)
    except OSError:
        return True
    # Without zeros and byte order marks, ASCII reads alike in UTF-8, UTF-16 and GBK.
    text = start.replace(b"\0", b"").decode("ascii", "ignore")
    return bool(start) and not kind(text)
