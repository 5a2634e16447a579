"""What ``redkeep apply`` and ``redkeep backup list`` say about the other owners in the store."""

from __future__ import annotations

from collections.abc import Iterator

from redkeep.backup.owners import Catalog
from redkeep.messages import tr
from redkeep.model.advice import Run
from redkeep.model.typed.sizes import duration
from redkeep.state.secrets.passwords import use_saved_key

#: Hosts that back up their writes use the store every minute.
_WRITES_SILENCE_S = 600
#: The same limit for hosts without a schedule.
_MANUAL_SILENCE_S = 86400


def owner_notices(catalog: Catalog, interval: int | None, now: float) -> Iterator[str]:
    """``interval`` is the number of seconds between scheduled backups."""
    if catalog.needs_another_key:
        yield tr(
            "warning  the store has backups of earlier hosts that are encrypted with another key. If you do not "
            "need them, run {backup_claim}. To restore them: {advice}",
            advice=use_saved_key(),
            backup_claim=Run("backup claim").conditional,
        )
    for other in catalog.owners.values():
        silence = max(0, now - other.last_active)
        limit = _WRITES_SILENCE_S if other.chains else 2 * interval if interval else _MANUAL_SILENCE_S
        replaced = other.record.installation == catalog.me.source and other.last_active <= catalog.own.began
        if other != catalog.own and silence < limit and not (other.record.destroyed or replaced):
            advice = tr("Their backups are kept apart from those of these hosts")
            if other.began < catalog.own.began and not catalog.me.claimed:
                advice = tr(
                    "If they are lost, ignore this. If they keep running, these hosts count as a spare"
                )
                advice += (
                    ""
                    if catalog.awaits_restore
                    else tr(", until you run: {backup_claim}", backup_claim=Run("backup claim").conditional)
                )
            yield tr(
                "warning  other hosts may still write to this backup store: {other} did so {silence} ago. "
                "{advice}",
                other=other,
                silence=duration(silence),
                advice=advice,
            )
    if catalog.awaits_restore:
        yield tr(
            "the store has the backups of earlier hosts: {owner}. To bring their data back, run {restore}. Only "
            "if you do not want that data: {backup_claim}",
            owner=catalog.history[0].owner,
            restore=Run("restore").conditional,
            backup_claim=Run("backup claim").conditional,
        )
