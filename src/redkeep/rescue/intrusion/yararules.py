"""``rescue inspect --yara``: matches the user's YARA rules against the files of the old disk."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Any

from redkeep.errors import UsageError
from redkeep.libraries import require
from redkeep.messages import tr
from redkeep.rescue.disk.tree import walk
from redkeep.rescue.inspection.diskscan import DiskScan
from redkeep.rescue.intrusion.rules import Sign

#: Each file is read into memory, so larger files are skipped.
_MAX_FILE_BYTES = 32 << 20
_MAX_MATCHES, _FILE_TIMEOUT_S = 1_000, 30


def compile_rules(file: str) -> Any:
    """Raises ``UsageError`` for invalid rules, and ``RedkeepError`` if the library is missing."""
    require("yara", "--yara")
    import yara

    try:
        return yara.compile(filepath=file)
    except (yara.Error, OSError) as error:
        hint = tr("give a text file with valid YARA rules")
        raise UsageError(
            tr("the rules cannot be used: {error}", error=error), where=file, next=hint
        ) from None


def matches(scan: DiskScan, rules: Any) -> Iterator[Sign]:
    """``rules`` is the result of ``compile_rules``."""
    import yara

    match_count = too_large = 0
    for path, entry in walk(scan.tree, b"/", enter=lambda directory, _: directory not in (b"/proc", b"/sys")):
        if entry.kind != "file" or not entry.size:
            continue
        if entry.size > _MAX_FILE_BYTES:
            too_large += 1
            continue
        if match_count >= _MAX_MATCHES:
            scan.not_looked_at.append(tr("YARA: stopped after {count:,} matches", count=match_count))
            break
        try:
            with scan.tree.open(path) as content:
                found = rules.match(data=content.read(0, entry.size), timeout=_FILE_TIMEOUT_S)
        except (OSError, yara.Error) as error:
            scan.note_unread(path, tr("not matched with YARA: {error}", error=error))
            continue
        match_count += len(found)
        for match in found:
            tags = f" ({', '.join(match.tags)})" if match.tags else ""
            yield Sign(
                "yara",
                path,
                tr("matches {rule}{tags}", rule=match.rule, tags=tags),
                why=str(match.meta.get("description", "")),
            )
    if too_large:
        scan.not_looked_at.append(
            tr("YARA: {count:,} files larger than {size} MiB", count=too_large, size=_MAX_FILE_BYTES >> 20)
        )
