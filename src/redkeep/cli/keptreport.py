"""Formats the results of ``redkeep kept``, and the notice about missing writes that ``status`` and ``log`` end with."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import TYPE_CHECKING

from redkeep.cli.output import bullets, clean, wrapped
from redkeep.messages import tr
from redkeep.model.advice import Run
from redkeep.model.copies.lossnotices import (
    INCOMPLETE,
    WAITING,
    cause,
    clock_time,
    loss_notices,
    missing_writes,
    no_files,
)
from redkeep.model.keys.typedpatterns import keys_options, patterns_text, prefix_as_pattern
from redkeep.model.typed.sizes import human

if TYPE_CHECKING:
    from redkeep.kept.records import Dismissed, Listing
    from redkeep.kept.recovery import Comparison, Comparisons, Request
    from redkeep.kept.undo import Undone
    from redkeep.keys.comparing import Difference
    from redkeep.model.copies.kept import KeptCopy

_BEFORE_RESTORE = tr("This copy is from before a restore, which has replaced its keys on purpose.")
_FOREIGN = tr("This copy has the keys of another server, which do not belong into the deployment.")

_MAX_WITHHELD = 20
_NOT_YET = tr("If a former primary has only just returned, look again in a minute.")


def losses_text(copies: Sequence[KeptCopy], *, stored_until: int | None = None) -> str:
    """Returns a paragraph to append to other text. Empty if there are no copies."""
    if not copies:
        return ""
    lines = [tr("\n\nPossible loss of writes:")]
    for notice in loss_notices(copies, stored_until=stored_until):
        lines += [wrapped(f"W{notice.what[1:]}.", "  - ", "    "), wrapped(notice.files, "    ", "    ")]
        lines += [f"      {clean(place)}" for place in notice.places]
        lines.append(wrapped(notice.advice + " " + notice.command, "    ", "    "))
    return "\n".join(lines)


def listing_text(listing: Listing) -> str:
    parts = [_record_text(copy) for copy in listing.copies]
    if with_files := [copy for copy in listing.copies if copy.files and copy.after_fork != "no"]:
        parts.append(_advice(tr("To see the keys that differ"), Run("kept show", _target(with_files))))
    elif any(copy.waiting for copy in listing.copies):
        parts.append(
            tr("If that disk is full, make room on it. A minute later, run:") + "\n  " + Run("kept list")
        )
    elif listing.copies:
        parts.append(
            _advice(tr("To end the notice"), Run("kept dismiss", _target(listing.copies)).conditional)
        )
    elif listing.unreachable:
        parts.append(tr("No reachable host has a record of missing writes."))
    else:
        parts += [tr("No host has a record of missing writes."), _NOT_YET]
    return "\n\n".join([*parts, *_unreachable(listing.unreachable)])


def _record_text(copy: KeptCopy) -> str:
    lines = [copy.id, _indented(f"W{missing_writes([copy])[1:]}: {cause(copy)}.")]
    if copy.waiting:
        return "\n".join([*lines, _indented(WAITING), f"    {copy.host}:{clean(copy.path)}"])
    if copy.files:
        lines += [_indented(_why_left_out(copy))] * copy.needs_selection
        lines += [_indented(INCOMPLETE)] * copy.incomplete
        size = human(copy.size)
        kept = (
            tr("Old files ({size}) are kept until {time} in:", size=size, time=clock_time(copy.expires))
            if copy.expires
            else tr("Old files ({size}) are kept in:", size=size)
        )
        lines += [
            _indented(kept),
            f"    {copy.host}:{clean(copy.path)}",
        ]
    if not copy.unusable and (not copy.files or copy.after_fork == "no"):
        lines.append(_indented(no_files([copy])))
    return "\n".join(lines)


def _why_left_out(copy: KeptCopy) -> str:
    return _FOREIGN if copy.foreign else _BEFORE_RESTORE


def differences_text(result: Comparisons, request: Request, limit: int) -> str:
    parts = []
    for found in result.copies:
        lines = [_record_text(found.copy), *_not_read(found)]
        if found.keys is not None:
            counts = tr(
                "only in the copy: {missing:,}, other value: {changed:,}",
                missing=len(found.missing),
                changed=len(found.changed),
            )
            if not (found.missing or found.changed or found.modules_left_out):
                counts = (
                    tr("none is a lost write") if found.not_lost else tr("all are the same in the deployment")
                )
            text = (
                tr("Keys in the copy: {count:,}; {counts}.")
                if request.match == "*"
                else tr("Keys in the copy that match {pattern}: {count:,}; {counts}.")
            )
            lines.append(
                _indented(text.format(pattern=patterns_text(request.match), count=found.keys, counts=counts))
            )
            lines += _not_lost(found)
            doubtful = set(found.doubtful)
            lost = [key for key in found.missing if key not in doubtful]
            lines += _key_lines(tr("Only in the copy (lost):"), lost, limit)
            lines += _key_lines(tr("Only in the copy (lost, or deleted since):"), found.doubtful, limit)
            lines += _key_lines(
                tr("Other value (a write is lost, or the key was changed since):"), found.changed, limit
            )
        parts.append("\n".join(lines))
    return _with_next_steps(parts, result, request, restored=False)


def _key_lines(title: str, keys: Sequence[Difference], limit: int) -> list[str]:
    lines = [_indented(title)] if keys else []
    for difference in keys[: limit or None]:
        remarks = [tr("database {database}", database=difference.database)] if difference.database else []
        remarks += [difference.description] if difference.what not in ("missing", "another value") else []
        name = clean(difference.key.decode(errors="backslashreplace"))
        lines.append(f"    {name}" + (f"  ({', '.join(remarks)})" if remarks else ""))
    if 0 < limit < len(keys):
        lines.append(tr("    and {count:,} more (--limit 0 prints all)", count=len(keys) - limit))
    return lines


def restored_text(result: Comparisons, request: Request) -> str:
    parts = []
    for found in result.copies:
        if found.copy.waiting:
            parts.append(_record_text(found.copy))
            continue
        lines = [found.copy.id, *_not_read(found), *[_indented(INCOMPLETE)] * found.copy.incomplete]
        if written := found.written:
            counts = tr("Keys written back: {count:,}.", count=written.restored)
            if request.replace:
                counts += tr(" Overwritten: {count:,}.", count=written.replaced)
            elif found.changed:
                counts += tr(
                    " Keys with another value, left as they are: {count:,}.", count=len(found.changed)
                )
            if written.left:
                counts += tr(
                    " Written by an application meanwhile, and left as they are: {count:,}.",
                    count=written.left,
                )
            lines += [_indented(counts), *_not_lost(found), *_ends_early(found)]
            if written.withheld:
                title = tr("NOT written back (lost, or deleted since): {count:,}", count=written.withheld)
                lines += _key_lines(title, found.doubtful[:_MAX_WITHHELD], 0)
                lines += ["    ..."] * (written.withheld > _MAX_WITHHELD)
            if written.saved_to:
                lines += [
                    _indented(tr("The overwritten values are saved in:")),
                    f"    {clean(written.saved_to)}",
                ]
            if written.undo:
                lines.append(tr("To undo the restore: {command}", command=written.undo))
        elif found.copy.needs_selection and found.copy.files and not found.problems:
            lines += [
                _indented(_why_left_out(found.copy)),
                _indented(tr("Keys written back: {count:,}.", count=0)),
            ]
        elif not found.problems:
            lines.append(_indented(no_files([found.copy])))
        parts.append("\n".join(lines))
    return _with_next_steps(parts, result, request, restored=True)


def _with_next_steps(parts: list[str], result: Comparisons, request: Request, *, restored: bool) -> str:
    is_waiting = any(found.copy.waiting for found in result.copies)  # such a copy gets another ID
    target = ["--all"] if is_waiting or not request.ids else request.ids
    has_more = any(found.modules_left_out for found in result.copies)
    others = [*(("--server", request.server) if request.server else ()), *["--all-keys"] * request.all_keys]
    options = [*(() if request.match == "*" and not has_more else keys_options(request.match)), *others]
    steps = []
    wanted = [found for found in result.copies if not found.copy.needs_selection]
    ids = target if is_waiting or len(wanted) == len(result.copies) else [found.copy.id for found in wanted]
    if not restored and any(len(found.missing) > len(found.doubtful) for found in wanted):
        steps.append(_advice(tr("To write back the missing keys"), Run("kept restore", *ids, *options)))
    is_done = restored and request.is_selection
    doubtful = [] if is_done else [key.key for found in wanted for key in found.doubtful]
    if doubtful:
        text = tr("A key that may have been deleted on purpose comes back only if --keys names it")
        pattern = _pattern_of(doubtful) if request.match == "*" else request.match
        command = Run("kept restore", *ids, *keys_options(pattern), *others).conditional
        steps.append(_advice(wrapped(text), command))
    if (
        not (request.replace or is_waiting)
        and len(result.copies) == len(wanted) == 1
        and result.copies[0].changed
    ):
        command = Run("kept restore", result.copies[0].copy.id, *options, "--replace")
        if wanted[0].certain and not wanted[0].changed_since:
            steps.append(_advice(tr("To overwrite the other values with the old ones"), command))
        else:
            steps.append(
                wrapped(tr("The deployment's values can be newer, and --replace would undo their changes."))
            )
    lacks_writes = is_waiting or any(found.copy.incomplete for found in result.copies)
    if not (has_more or lacks_writes or (restored and doubtful)) and any(
        not found.copy.dismissed for found in result.copies
    ):
        steps.append(
            _advice(
                tr("To end the notice and delete the old files"), Run("kept dismiss", *target).conditional
            )
        )
    parts = parts or [tr("There is no kept copy with writes that may be missing."), _NOT_YET]
    return "\n\n".join(filter(None, [*parts, *_unreachable(result.unreachable), "\n".join(steps)]))


def _pattern_of(keys: Sequence[bytes]) -> str:
    """Returns the only name, or a pattern for the start that all names have."""
    printable = ""
    for first, last in zip(min(keys), max(keys), strict=False):
        if first != last or not 32 <= first < 127:
            break
        printable += chr(first)
    return prefix_as_pattern(printable) + ("" if {*keys} == {printable.encode()} else "*")


def _ends_early(found: Comparison) -> list[str]:
    """Without an append-only file, a server has its latest writes only in memory."""
    copy = found.copy
    if copy.files.keys() != {"dump.rdb"} or not copy.written or copy.written >= (copy.until or 0):
        return []
    text = tr(
        "This copy is a snapshot of {time}. Later writes were in no file, so they cannot come back. "
        "With `persistence: rdb+aof`, they would.",
        time=clock_time(copy.written),
    )
    return [_indented(text)]


def _not_lost(found: Comparison) -> list[str]:
    text = tr(
        "Left out, because the deployment has deleted or changed them since: {count:,} (see --all-keys).",
        count=found.not_lost,
    )
    return [_indented(text)] if found.not_lost else []


def undone_text(result: Undone) -> str:
    text = wrapped(
        tr(
            "Keys deleted: {deleted:,}. Values put back: {put_back:,}. Changed since, and left as they are: {left:,}.",
            deleted=result.deleted,
            put_back=result.put_back,
            left=result.left,
        )
    )
    return (
        text + "\n" + _advice(tr("To put back all overwritten values even so"), result.next)
        if result.next
        else text
    )


def dismissed_text(result: Dismissed) -> str:
    lines = [
        tr("{copy}: dismissed", copy=c.id) + (tr(", {size} deleted", size=human(c.size)) if c.files else "")
        for c in result.dismissed
    ]
    return "\n\n".join(
        ["\n".join(lines) or tr("There is no notice to end."), *_unreachable(result.unreachable)]
    )


def _not_read(found: Comparison) -> list[str]:
    if found.copy.waiting and found.copy.unusable:
        return []
    lines = [wrapped(problem, "    - ", "      ") for problem in found.problems]
    return [_indented(tr("Not everything could be read:")), *lines] if lines else []


def _unreachable(hosts: Mapping[str, str]) -> list[str]:
    lines = bullets(name + ": " + reason for name, reason in hosts.items())
    return (
        [tr("These hosts cannot be reached, and might have more copies:\n{lines}", lines=lines)]
        if hosts
        else []
    )


def _target(copies: Sequence[KeptCopy]) -> str:
    return copies[0].id if len(copies) == 1 and not copies[0].waiting else "--all"


def _advice(text: str, command: Run) -> str:
    return f"{text}:\n  {command}"


def _indented(text: str) -> str:
    return wrapped(text, "  ", "  ")
