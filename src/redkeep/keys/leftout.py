"""Names the data of modules in files, which a temporary server without modules leaves out."""

from __future__ import annotations

import re
from collections import Counter
from collections.abc import Iterator
from dataclasses import dataclass, field

from redkeep.keys.datafiles.aof import AofReader, ParseState, commands
from redkeep.keys.datafiles.content import Content
from redkeep.keys.datafiles.rdb import VECTOR_SET, RdbRecord
from redkeep.messages import tr
from redkeep.messages.lists import listed

#: Some modules save a record even if they are unused: the opcode, their ID, the place in the file, and only zeros.
_EMPTY_RECORD = re.compile(rb"\xf7\x81.{8}\x02.(?:[\x01\x02\x05]\0|\x05\x01\0)*\0", re.DOTALL)
_MAX_EMPTY_BYTES = 256
#: With this record, Search only notes which edition has written the file.
_EDITION = b"scdtype00"
#: The beginning of a dump of a module's value. The exception is the ID of vector sets.
_PAYLOAD = re.compile(rb"\x07\x81(?!\xbd\xe7\x2d\xa2\xbb\x1e)")
_RESTORES = ("restore", "restore-asking")
_MAX_NAMES = 20


@dataclass
class ModuleData:
    #: type -> the number of its keys in a snapshot
    keys: Counter[str] = field(default_factory=Counter)
    #: the types that have data outside keys
    outside: set[str] = field(default_factory=set)
    #: command -> its number in an append-only file
    writes: dict[str, int] = field(default_factory=dict)
    #: some of the keys and indexes
    names: list[str] = field(default_factory=list)

    def add_record(self, content: Content, record: RdbRecord) -> None:
        if record.kind == "module key" and record.module != VECTOR_SET:
            self.keys[record.module] += 1
            self._add_name(record.name)
        elif record.kind == "module" and record.name != _EDITION:
            size = record.end - record.begin
            if size > _MAX_EMPTY_BYTES or not _EMPTY_RECORD.fullmatch(content.read(record.begin, size)):
                self.outside.add(record.name.decode())

    def add_commands(self, reader: AofReader, content: Content, begin: int) -> None:
        """Call it after the reader has read this file from ``begin``."""
        for name, count in reader.summary.left_out.items():
            if re.fullmatch(r"\w+\.[\w.]+", name):  # modules name their commands like JSON.SET
                self.writes[name.upper()] = count
                self._add_name(reader.first_keys.get(name, b""))
        # A key that came with a hash slot is a RESTORE, whose failure does not stop the loading.
        if reader.first_keys.keys() & _RESTORES:
            for _, _, words in commands(content, begin, ParseState()):
                if words[0].lower().decode("latin-1") in _RESTORES and words[3:] and _PAYLOAD.match(words[3]):
                    self.writes["RESTORE"] = self.writes.get("RESTORE", 0) + 1
                    self._add_name(words[1])

    def _add_name(self, key: bytes) -> None:
        name = key[:60].decode(errors="backslashreplace")
        if name and name not in self.names and len(self.names) < _MAX_NAMES:
            self.names.append(name)

    def descriptions(self) -> Iterator[str]:
        if self.keys:
            yield tr(
                "keys of modules: {counts}",
                counts=listed((f"{kind} ({n:,})" for kind, n in self.keys.items()), _MAX_NAMES),
            )
        if self.writes:
            yield tr(
                "writes of modules: {counts}",
                counts=listed((f"{name} ({n:,})" for name, n in self.writes.items()), _MAX_NAMES),
            )
        if self.outside:
            yield tr("indexes or other data outside keys: {types}", types=listed(sorted(self.outside)))
        if self.names:
            yield tr("among their names: {names}", names=", ".join(self.names))
