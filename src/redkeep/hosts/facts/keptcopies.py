"""Reads the records of kept copies on a host. The servers' user can write them, so their text is untrusted.

``gather_facts`` includes this query.
"""

from __future__ import annotations

import base64
import re
import shlex
from collections import defaultdict
from collections.abc import Mapping

from redkeep import hostscripts
from redkeep.hosts.base import Host
from redkeep.hosts.shell import as_user
from redkeep.messages import tr
from redkeep.model.copies.descent import Position
from redkeep.model.copies.kept import KeptCopy

#: The highest format of a record that this Redkeep reads.
RECORD_FORMAT = 1
#: Enough for thousands of records.
_MAX_BYTES = 2_000_000
_MAX_ERROR_LENGTH = 300
#: The exit status on a host of a release that keeps no copies.
_NO_SUCH_PROGRAM = 127

_ADDRESS = re.compile(r"([\w.:-]{1,253}),(\d{1,5})", re.ASCII)
_KEPT = r"/(?P<port>\d{1,5})/data/kept"
_LINE = re.compile(
    rf"(?:(?P<kind>folder|unreadable|failed|copy|seen|size (?P<size>\d{{1,18}})) )?(?P<kept>/.*?{_KEPT})"
    r"(?:/(?P<name>[\w-]{1,40})(?:/(?P<file>[\w./-]+))?)?(?::(?P<text>.*))?",
    re.ASCII,
)


def kept_query(base: str, user: str) -> str:
    """Returns the shell command whose output ``parse_kept`` reads. It starts no process if no server has kept/."""
    listing = shlex.quote(hostscripts.script("kept/list"))
    missed = hostscripts.invocation("kept/missed", BASE=base)
    # base64 keeps a record's text from being read as a section of the host facts.
    return (
        f'set -- {shlex.quote(base)}/[0-9]*/data/kept; [ ! -e "$1" ] || {{ printf "folder %s\\n" "$@"; '
        f'({missed}); {as_user(user)}sh -c {listing} sh "$@"; }} | head -c {_MAX_BYTES} | base64'
    )


async def query_kept(host: Host, base: str, user: str) -> str:
    """Runs only this query, in one round trip. Raises ``HostError``."""
    result = await host.run(f"export LC_ALL=C; {kept_query(base, user)}", title=tr("reading the kept copies"))
    return result.stdout


async def read_kept(host: Host, base: str, user: str) -> tuple[KeptCopy, ...]:
    return parse_kept(await query_kept(host, base, user), host.name)


async def record_now(host: Host, keep_script: str) -> bool:
    """Lets the host record which servers have replaced their data, and returns whether that has worked.

    Its timer would be up to a minute late.
    """
    result = await host.run(shlex.quote(keep_script), timeout=120.0, check=False)
    return result.status in (0, _NO_SUCH_PROGRAM)


def failed_look(host: str, port: int, kept: str) -> KeptCopy:
    """Stands for the record that the host could not write in the folder ``kept``."""
    problem = tr("its host's last look has failed")
    return KeptCopy(host, port, f"{kept}/current", problem=problem, unusable=True, waiting=True)


def parse_missed_restores(output: str) -> tuple[tuple[str, int], ...]:
    """Returns each host that has missed a restore, with its time (``hostscripts/outdated.sh``)."""
    text = base64.b64decode(output).decode(errors="replace")
    return tuple((host, int(at)) for host, at in re.findall(r"(?m)^missed (\S+) ([0-9]{1,10})$", text))


def parse_kept(output: str, host: str) -> tuple[KeptCopy, ...]:
    """A folder or record that cannot be read becomes a ``KeptCopy`` with a ``problem``."""
    lines = base64.b64decode(output).decode(errors="replace").split("\n")
    ports: dict[str, int] = {}
    records: dict[str, dict[str, str]] = defaultdict(dict)
    files: dict[str, dict[str, int]] = defaultdict(dict)
    seen: set[str] = set()
    unreadable: dict[str, int] = {}
    failed: list[KeptCopy] = []
    for line in filter(None, map(_LINE.fullmatch, lines)):
        port, path = int(line["port"]), f"{line['kept']}/{line['name']}"
        if line["kind"] == "unreadable" or (line["kind"] == "folder" and "end" not in lines):
            unreadable[line["kept"]] = port
        elif line["kind"] == "failed":
            failed.append(failed_look(host, port, line["kept"]))
        elif line["kind"] == "copy" and line["name"]:
            ports[path] = port
        elif line["kind"] == "seen":
            seen.add(path)
        elif line["size"] and line["file"]:
            files[path][line["file"]] = int(line["size"])
        elif line["file"] == "record":
            key, _, value = (line["text"] or "").partition("=")
            records[path][key] = value.strip()
    copies = [
        _copy(host, port, path, records[path], files[path], dismissed=path in seen)
        for path, port in ports.items()
    ]
    copies += [
        KeptCopy(host, port, p, problem=tr("the folder cannot be read"), unusable=True)
        for p, port in unreadable.items()
    ]
    return (*copies, *failed)


def _copy(
    host: str, port: int, path: str, record: Mapping[str, str], files: Mapping[str, int], *, dismissed: bool
) -> KeptCopy:
    version, problem = _time(record.get("format")), ""
    newer = version is not None and version > RECORD_FORMAT
    if newer:
        problem = tr("a newer Redkeep wrote its record: upgrade Redkeep")
    elif not version or not re.fullmatch(r"[a-z-]{1,30}", record.get("reason", "")):
        problem = tr("its record is damaged") if record else tr("its record is missing or empty")
    if problem:
        return KeptCopy(host, port, path, files=files, dismissed=dismissed, problem=problem, unusable=newer)
    return KeptCopy(
        host,
        port,
        path,
        record["reason"],
        since=_time(record.get("from")),
        until=_time(record.get("until")),
        kept=_time(record.get("kept")),
        expires=_time(record.get("expires")),
        files=files,
        removed=record.get("files") == "removed" and not files,  # the host writes that first
        incomplete=record.get("incomplete") == "yes",
        dismissed=dismissed,
        error=record.get("error", "")[:_MAX_ERROR_LENGTH],
        fork=Position.parse(record.get("fork_id"), record.get("fork_offset")),
        fork_time=_time(record.get("fork_time")),
        snapshot=Position.parse(record.get("snapshot_id"), record.get("snapshot_offset")),
        foreign=":".join(foreign.groups())
        if (foreign := _ADDRESS.fullmatch(record.get("foreign", "")))
        else "",
        written=_time(record.get("written")),
    )


def _time(text: str | None) -> int | None:
    return int(text) if text and re.fullmatch(r"[0-9]{1,10} *", text) else None
