"""The words in which ``status``, ``check`` and ``log`` say that writes may be missing."""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from datetime import UTC, datetime
from typing import TYPE_CHECKING

from redkeep.messages import joined, tr
from redkeep.messages.lists import listed
from redkeep.messages.text import Command
from redkeep.model.advice import Run
from redkeep.model.copies.kept import KeptCopy, possible_losses
from redkeep.model.values import Value

if TYPE_CHECKING:
    from redkeep.model.deploymentfile.spec import Spec

#: Records that follow each other within this time belong to one incident, and share a notice.
_INCIDENT_SECONDS = 6 * 3600
_MAX_NOTICES = _MAX_PLACES = 3
#: Two hosts that record the same loss can differ by this time: each looks once a minute.
_LOOK_SECONDS = 120

INCOMPLETE = tr(
    "The old files may be incomplete: the server had saved its last writes in newer files, which the sync has "
    "deleted. A backup might have them."
)
WAITING = tr("The host has not written the record yet. Old files may wait in:")
MAKE_ROOM = tr("if that disk is full, make room on it. The host looks again every minute")

_REASONS = {
    "former-primary": tr("{node} was the primary, and its data was then replaced by that of another server"),
    "replica": tr("{node} copied the data of a primary that may have had fewer writes"),
    "damaged": tr("{node} had files that were cut off or damaged"),
    "rollback": tr("{node} started as the primary from files that may lack its last writes"),
    "lost-primary": tr("{node} took over from a primary whose host does not answer"),
}


class LossNotice(Value):
    copies: tuple[KeptCopy, ...]
    #: which writes may be missing, and why
    what: str
    #: what became of the old files; if ``places`` follow, the text ends with a colon
    files: str
    #: ``HOST:FOLDER`` of the copies that have files
    places: tuple[str, ...]
    #: what ``command`` does; ends with a colon
    advice: str
    command: Command


def noticed_losses(copies: Iterable[KeptCopy], spec: Spec) -> tuple[KeptCopy, ...]:
    """The ``possible_losses`` that get a notice. A cache may lose keys at any time."""
    return () if spec.is_cache else possible_losses(copies)


def loss_notices(copies: Sequence[KeptCopy], *, stored_until: int | None = None) -> list[LossNotice]:
    """Returns one notice for each incident. ``copies`` are oldest first.

    ``stored_until`` is the last second of the writes that are backed up, if that is known.
    """
    recorded = [copy for copy in copies if not copy.waiting]
    with_files = [copy for copy in recorded if copy.files and copy.after_fork != "no"]
    # A notice that names files has no period for which there are none.
    covered = [copy for copy in recorded if any(_overlap(copy, other) for other in with_files)]
    kinds = [_incidents(covered), _incidents([copy for copy in recorded if copy not in covered])]
    while sum(map(len, kinds)) > _MAX_NOTICES:
        most = max(kinds, key=len)
        most[:2] = [most[0] + most[1]]
    incidents = sorted([*kinds[0], *kinds[1]], key=lambda incident: incident[0].until or 0)
    notices = [_notice(incident, stored_until) for incident in incidents]
    if waiting := tuple(copy for copy in copies if copy.waiting):
        places = tuple(f"{copy.host}:{copy.path}" for copy in waiting)
        advice = tr("If that disk is full, make room on it. A minute later, run:")
        notices.append(LossNotice(waiting, _what(waiting), WAITING, places, advice, Run("kept list")))
    return notices


def _overlap(one: KeptCopy, other: KeptCopy) -> bool:
    begins = (copy.since or copy.until or 0 for copy in (one, other))
    return one is other or max(begins) <= min(one.until or 0, other.until or 0) + _LOOK_SECONDS


def _incidents(copies: Sequence[KeptCopy]) -> list[list[KeptCopy]]:
    incidents: list[list[KeptCopy]] = []
    for copy in copies:
        if incidents and (copy.until or 0) - (incidents[-1][-1].until or 0) <= _INCIDENT_SECONDS:
            incidents[-1].append(copy)
        else:
            incidents.append([copy])
    return incidents


def _notice(copies: Sequence[KeptCopy], stored_until: int | None) -> LossNotice:
    with_files = [copy for copy in copies if copy.files and copy.after_fork != "no"]
    shown = with_files or [copy for copy in copies if copy.problem]
    places = [f"{copy.host}:{copy.path}" for copy in shown[:_MAX_PLACES]]
    places += [tr("and {count} more", count=len(shown) - _MAX_PLACES)] if len(shown) > _MAX_PLACES else []
    if with_files:
        expires = min((copy.expires for copy in with_files if copy.expires), default=None)
        files = (
            tr("The old files are kept until {time} in:", time=clock_time(expires))
            if expires
            else tr("The old files are kept in:")
        )
        if any(copy.incomplete for copy in with_files):
            files = joined(" ", [INCOMPLETE, files])
        advice, command = (
            tr("To see the keys that differ:"),
            Run("kept show", shown[0].id if len(shown) == 1 else "--all"),
        )
    else:
        files = tr("No old files were found in:") if places else no_files(copies)
        if stored_until and any(copy.reason in ("rollback", "damaged") for copy in copies):
            files = joined(" ", [_in_backups(copies, stored_until), files])
        advice, command = tr("To end this notice:"), Run("kept dismiss", *(c.id for c in copies)).conditional
        if len(copies) > _MAX_PLACES:
            advice, command = tr("To list the periods, and to end this notice:"), Run("kept list")
    return LossNotice(tuple(copies), _what(copies), files, tuple(places), advice, command)


def _in_backups(copies: Sequence[KeptCopy], stored_until: int) -> str:
    """Backups that have gone on since then can have a gap in this period."""
    if stored_until <= min(copy.since or 0 for copy in copies):
        return tr("The backups end before these writes.")
    return tr("{list} shows whether the backups reach into this period.", list=Run("backup list").conditional)


def _what(copies: Sequence[KeptCopy]) -> str:
    """A replica accepts no writes. Its record has no period, and only says that a loss could not be ruled out."""
    replicas = [copy for copy in copies if copy.reason == "replica" and not (copy.since or copy.problem)]
    parts = []
    if others := [copy for copy in copies if copy not in replicas]:
        nodes = listed((copy.node for copy in others), 3)
        why = (
            cause(others[0])
            if len(others) == 1
            else tr("{count} periods, on {nodes}", count=len(others), nodes=nodes)
        )
        parts.append(f"{missing_writes(others)}: {why}")
    if replicas:
        nodes = listed((copy.node for copy in replicas), 3)
        parts.append(
            tr(
                "whether {nodes} had more writes than the primary before a full sync is not known",
                nodes=nodes,
            )
        )
    return joined("; ", parts)


def no_files(copies: Sequence[KeptCopy]) -> str:
    """Says why these records have no data files with lost writes."""
    if old := [copy.written for copy in copies if copy.files and copy.written and copy.after_fork == "no"]:
        return tr(
            "The old files are of {time}, before the failover, and hold no lost write.",
            time=clock_time(max(old)),
        )
    if any(copy.removed for copy in copies):
        return tr("The old files were deleted early, because the disk was getting full.")
    if any(copy.dismissed for copy in copies):
        return tr("The record was dismissed, and has no files.")
    return tr("This server has no file with these writes.")


def cause(copy: KeptCopy) -> str:
    """Returns a sentence such as "sz-1:6379 had files that were cut off or damaged"."""
    if copy.problem and copy.waiting:
        return tr("the last look at the files of {node} has failed", node=copy.node)
    if copy.problem:
        return tr("{node} has a kept copy, but {problem}", node=copy.node, problem=copy.problem)
    if copy.foreign:
        return tr(
            "{node} had copied the keys of {address}, a server outside this deployment",
            node=copy.node,
            address=copy.foreign,
        )
    if copy.reason == "damaged" and copy.error:
        return tr("{node} had files that were cut off or damaged ({error})", node=copy.node, error=copy.error)
    text = _REASONS.get(copy.reason, tr("{node} replaced its data")).format(node=copy.node)
    return f"{text} ({copy.error})" if copy.error else text


def missing_writes(copies: Sequence[KeptCopy]) -> str:
    """Returns "writes between A and B may be missing", for the period that covers all these records."""
    starts, ends = [c.since for c in copies if c.since], [c.until for c in copies if c.until]
    if len(ends) < len(copies):
        return tr("writes of an unknown time may be missing")
    end = clock_time(max(ends))
    if len(starts) < len(copies):
        return tr("writes before {end} may be missing", end=end)
    # The times can come from two hosts, whose clocks can differ.
    start, end = clock_time(min(starts + ends)), clock_time(max(starts + ends))
    (start_day, start_time, start_zone), (end_day, end_time, end_zone) = start.split(), end.split()
    if (start_day, start_zone) == (end_day, end_zone):
        start, end = f"{start_day} {start_time}", f"{end_time} {end_zone}"
    return tr("writes between {start} and {end} may be missing", start=start, end=end)


def clock_time(time: int) -> str:
    """Formats a Unix time in this computer's zone: ``2026-03-01 10:15:00 UTC+08:00``."""
    local = datetime.fromtimestamp(time, UTC).astimezone()
    offset = f"{local:%z}"
    return f"{local:%Y-%m-%d %H:%M:%S} UTC" + (f"{offset[:3]}:{offset[3:5]}" if local.utcoffset() else "")
