"""Reads the summaries of keys that hostscripts/backup/summary.sh stores beside the snapshots."""

from __future__ import annotations

from collections import Counter
from collections.abc import Sequence
from contextlib import suppress
from urllib.parse import unquote_to_bytes

from redkeep.backup.backups import Backup
from redkeep.backup.reading import Script
from redkeep.errors import RedkeepError, RefusedError
from redkeep.messages import tr
from redkeep.model.keys.patterns import MAX_SHOWN_NAME_BYTES, shown_name
from redkeep.model.keys.tally import Row, Tally
from redkeep.model.memory.contents import LargeKey
from redkeep.model.state.formats import Document, Format

SUMMARY = Format(tr("the summary of a backup's keys"), tr("add --all, which measures the backup itself"))


async def read_summaries(script: Script, backups: Sequence[Backup]) -> dict[str, Tally]:
    """Returns backup ID -> its keys, for those backups that have a readable summary of every shard."""
    try:
        output = await script.run("summaries", *(backup.id for backup in backups)) if backups else ""
    except RedkeepError as error:
        if not error.what.startswith("usage:"):  # the script of an earlier release has no such command
            raise
        output = ""
    texts = {path: text for path, _, text in (line.partition(" ") for line in output.splitlines())}
    tallies = {}
    for backup in backups:
        with suppress(RefusedError):
            total = Tally()
            for snapshot in backup.snapshots:
                path = f"{backup.id}/{snapshot.name}"
                total.absorb(
                    parse_summary(
                        texts.get(path, ""), snapshot.node, tr("the backup store: {file}", file=path)
                    )
                )
            tallies[backup.id] = total
    return tallies


def parse_summary(text: str, node: str, where: str) -> Tally:
    """Raises ``DamagedRecord`` or ``NewerRecord``."""

    def parse(document: Document) -> Tally:
        tally = Tally(
            databases=Counter({int(number): _count(keys) for number, keys in document["databases"]})
        )
        for shape, kind, *sums in document["shapes"]:
            keys, size, forever, forever_size = map(_count, sums)
            tally.rows[unquote_to_bytes(shape)] = Row(
                keys, keys, size, forever, forever_size, types=[_word(kind)]
            )
        for key, kind, size, database, elements, expires in document["largest"]:
            name, length = (
                shown_name(unquote_to_bytes(key)[: MAX_SHOWN_NAME_BYTES + 1]),
                _count(elements) or None,
            )
            ttl = None if expires else -1
            tally.largest.append(
                LargeKey(name, _word(kind), _count(size), _count(database), node, length, ttl)
            )
        return tally

    return SUMMARY.read(text, where, parse)


def _count(value: object) -> int:
    if type(value) is not int or not 0 <= value < 1 << 63:
        raise ValueError
    return value


def _word(value: str) -> str:
    return shown_name(unquote_to_bytes(value)[:40])
