"""Files that a Valkey node saved while it imported hash slots (CLUSTER MIGRATESLOTS).

Such a snapshot has a record for each import, on which a server outside a Cluster aborts. The keys of those slots are
incomplete copies: until the import has ended, another node owns them.
"""

from __future__ import annotations

import mmap
import re
from collections.abc import Mapping, Sequence
from pathlib import Path

from redkeep.errors import UnreadableData
from redkeep.keys.datafiles.content import chunks, local_file
from redkeep.keys.datafiles.rdb import RdbRecord, is_rdb, read_start, select_ranges, write_ranges
from redkeep.keys.datafiles.replay import slot_deletion, words_of
from redkeep.messages import tr
from redkeep.messages.lists import listed
from redkeep.model.slots import SLOTS, key_slot

#: The name of each import -> its first and last slots.
Imports = Mapping[bytes, Sequence[tuple[int, int]]]
_MAX_KEY_BYTES = 512 << 20
#: The commands with which a node's append-only file records the start and the end of an import.
_SYNC_SLOTS = re.compile(rb"\*\d+\r\n\$7\r\nCLUSTER\r\n\$9\r\nSYNCSLOTS\r\n(?:\$\d+\r\n[^\r\n]*\r\n)+")


def remove_imports(snapshot: Path, *, with_keys: bool) -> Imports:
    """Rewrites a snapshot without the records of imports, if it has any, and returns them. Raises ``UnreadableData``.

    ``with_keys`` also removes the keys of their slots.
    """
    with local_file(snapshot) as content:
        if not is_rdb(content.read(0, 9)) or not (imports := read_start(content).imports):
            return {}
        ranges = [each for slots in imports.values() for each in slots] if with_keys else []
        foreign = {slot for first, last in ranges for slot in range(first, min(last + 1, SLOTS))}

        def keep(record: RdbRecord) -> bool:
            if foreign and record.kind in ("key", "module key"):
                return key_slot(record.name) not in foreign
            return record.kind != "import"

        rdb, kept = select_ranges(content, keep, key_bytes=_MAX_KEY_BYTES)
        if not rdb.reached_end and with_keys:
            raise UnreadableData(
                tr("the file cannot be copied: {reason}", reason=rdb.problem),
                where=snapshot.parent.name,
                next=tr("it was saved while hash slots moved. Use another backup"),
            )
        new = snapshot.with_suffix(".new")
        with new.open("xb") as copy:
            if rdb.reached_end:
                write_ranges(copy, content, rdb, kept)
            else:  # the server judges the rest; the checksum no longer fits
                for begin, end in (*kept[:-1], (kept[-1][0], content.size - 8)):
                    copy.writelines(chunks(content, begin, end))
                copy.write(bytes(8))
    new.replace(snapshot)
    return imports


def undo_open_imports(base: Path, commands: Path) -> None:
    """Makes a snapshot and its later commands loadable, without the keys of imports that have not ended in them."""
    imports = dict(remove_imports(base, with_keys=False))
    with commands.open("r+b") as file:
        if not file.read(1):
            found = []
        else:
            with mmap.mmap(file.fileno(), 0, access=mmap.ACCESS_READ) as text:
                found = _SYNC_SLOTS.findall(text)
        for words in map(words_of, found):
            name = words[words.index(b"NAME") + 1 :][:1] if b"NAME" in words else []
            if name and words[2] == b"FINISH":
                imports.pop(name[0], None)
            elif name and words[2] == b"ESTABLISH" and b"SLOTSRANGE" in words:
                edges = [int(word) for word in words[words.index(b"SLOTSRANGE") + 1 :] if word.isdigit()]
                imports[name[0]] = list(zip(edges[::2], edges[1::2], strict=False))
        if imports:
            file.seek(0, 2)
            file.write(
                slot_deletion([b"%d" % n for slots in imports.values() for each in slots for n in each])
            )


def imports_note(name: str, imports: Imports) -> str:
    return tr(
        "{name} was saved while its server imported the hash slots {slots}. Keys of these slots can be incomplete "
        "or out of date: their owner was another node",
        name=name,
        slots=listed(f"{first}-{last}" for slots in imports.values() for first, last in slots),
    )
