"""Reads the version, origin and key count of RDB files without a server. Can also copy a file without some records.

The format follows ``rdb.h`` and ``rdb.c`` of Redis 2.4 to 8 and Valkey 7.2 to 9. Value types from 22 up differ between
Redis and Valkey. At an unknown type from a later version, counting stops and the count is marked as incomplete.
"""

from __future__ import annotations

import contextlib
import itertools
import re
import time
from collections import Counter
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass, field
from pathlib import Path
from typing import IO, Any, Literal, NamedTuple

from redkeep.errors import UnreadableData
from redkeep.keys.datafiles.checksum import checksum_holds
from redkeep.keys.datafiles.content import Content, chunks, local_file, text_of
from redkeep.keys.datafiles.reader import DamagedRdb, Reader
from redkeep.keys.datafiles.suspects import Suspect, add_suspect
from redkeep.messages import tr
from redkeep.model.engine.versions import Engine, Version, oldest_that_reads
from redkeep.model.events import Emit

#: Valkey has its own magic string since 9.0, when the formats diverged.
_HEADER = re.compile(rb"REDIS(\d{4})|VALKEY(\d{3})")
#: Values up to this size are checked for suspicious content.
_MAX_CHECKED_BYTES = 64 << 10
_MAX_MODULES = 50
_MAX_IMPORTED_RANGES = 1 << 14
#: Maximum size of a script or function whose code is read. Longer code is skipped.
_MAX_SCRIPT_BYTES = 16 << 20
#: A module ID consists of a name and a 10-bit version. The name is nine 6-bit indexes into this list (module.c).
_MODULE_NAME_CHARACTERS = "ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789-_"
#: The highest value type that means the same in Redis and Valkey.
_LAST_COMMON_TYPE = 21

#: Value type (RDB_TYPE_* in rdb.h) -> the layout of such a value, which is all that is needed to skip it:
#:   s      a string
#:   n      a number in the RDB length encoding
#:   8      eight bytes
#:   d      a floating-point number as text
#:   a      a whole array of Redis 8.8
#:   (...)  a count, followed by that many repetitions of the layout in the parentheses
_LAYOUTS = dict.fromkeys((0, 9, 10, 11, 12, 13, 16, 17, 20), "s") | {
    1: "(s)",  # list
    2: "(s)",  # set
    3: "(sd)",  # sorted set with scores as text
    4: "(ss)",  # hash
    5: "(s8)",  # sorted set
    14: "(s)",  # list of ziplists
    15: "(ss)nnn(snn(888n)(s8(88)))",  # stream
    18: "(ns)",  # list of listpacks
    19: "(ss)nnnnnnnn(snnn(888n)(s8(88)))",  # stream, since Redis 7.0
    21: "(ss)nnnnnnnn(snnn(888n)(s88(88)))",  # stream, since Redis 7.2
}
_VALKEY_LAYOUTS = {
    22: "(ss8)",  # 9.0: hashes with expiring fields
    23: "(s(ss))",  # 9.2: path hash
}
_REDIS_LAYOUTS = {
    24: "8(nss)",  # 7.4: hashes with expiring fields
    25: "8s",
    26: "(ss)nnnnnnnn(snnn(888n)(s88(88)))nn(s(snn))nn",  # 8.6: stream with idempotent producers
    27: "(ss)nnnnnnnn(snnn(888n)(s88(88))(88))nn(s(snn))nn",  # 8.8: stream with released entries
    28: "a",  # 8.8: array
}
_TYPE_STRING, _TYPE_MODULE = 0, 7
#: A parsed layout. Each element is a function that skips one item, or a nested layout that repeats.
ValueLayout = tuple[Any, ...]

#: Opcodes (RDB_OPCODE_* in rdb.h). A byte below 0xF3 is not an opcode, but the value type of a key.
_SLOT_INFO, _FUNCTION, _MODULE_AUX, _IDLE, _FREQUENCY, _AUX = 0xF4, 0xF5, 0xF7, 0xF8, 0xF9, 0xFA
_RESIZE_DB, _EXPIRY_MS, _EXPIRY_SECONDS, _SELECT_DB, _EOF = 0xFB, 0xFC, 0xFD, 0xFE, 0xFF
_KEY_METADATA = 0xF3  # since Redis 8.6
_SLOT_IMPORT = 0xF3  # since Valkey 9.0
#: Opcodes that only Redis Enterprise writes (defines.h of github.com/redis/librdb).
_ENTERPRISE = (101, 102, 107, 121)

#: The latest RDB versions whose types are all supported here.
_KNOWN_VERSIONS = {"redis": 14, "valkey": 80}

#: The type of vector sets. They are a module, which the bundled Redis includes.
VECTOR_SET = "vectorset"

COUNT_TIMED_OUT = tr("not all keys were counted, because reading took too long")

RecordKind = Literal["key", "module key", "function", "module", "script", "database", "import", "other"]


class RdbRecord(NamedTuple):
    """One record of an RDB file, from the offset ``begin`` up to the offset ``end``."""

    kind: RecordKind
    begin: int
    end: int
    database: int
    #: the key, the code of a function or script, or the name of a module
    name: bytes
    #: for a module key, the name of its type
    module: str = ""


@dataclass
class Rdb:
    """The summary of an RDB file."""

    version: int
    flavor: Literal["redis", "valkey"] = "redis"
    #: the file's metadata, such as ``redis-ver`` and ``ctime``
    aux: dict[str, str] = field(default_factory=dict)
    #: database -> the number of keys that were counted
    keys: dict[int, int] = field(default_factory=dict)
    #: the number of keys that have an expiry
    expiring: int = 0
    functions: int = 0
    reached_end: bool = False
    #: why reading stopped before the end of the file
    problem: str = ""
    suspects: list[Suspect] = field(default_factory=list)
    #: database -> the number of keys that the file declares at the start of the database
    declared_keys: dict[int, int] = field(default_factory=dict)
    #: the offset at which reading stopped
    end: int = 0
    modules: set[str] = field(default_factory=set)
    #: value types that only recent versions of the same flavor (Redis or Valkey) can read
    flavor_types: set[int] = field(default_factory=set)
    #: whether reading stopped at something valid that this parser does not read
    unknown_feature: bool = False
    #: the type or opcode at which reading stopped, unless a wrong checksum shows that it is damage
    unknown_code: int | None = None
    #: the name of each import of hash slots that was under way -> its first and last slots
    imports: dict[bytes, list[tuple[int, int]]] = field(default_factory=dict)

    @property
    def written_by(self) -> str:
        """The version of the server that wrote the file, or "" if the file does not record it."""
        return self.aux.get("valkey-ver") or self.aux.get("redis-ver") or ""

    @property
    def writer(self) -> Engine | None:
        """The release that wrote the file, if the file records it."""
        version = re.match(r"(\d{1,4})\.(\d{1,4})\.(\d{0,4})", self.written_by)
        flavor: Literal["redis", "valkey"] = "valkey" if "valkey-ver" in self.aux else "redis"
        return (
            Engine(flavor, Version(*(int(number or 0) for number in version.groups()))) if version else None
        )

    @property
    def is_of_tested_series(self) -> bool:
        """False if a series that no test has run wrote the file, which can then have unknown commands too."""
        return not self.writer or self.writer.is_tested

    @property
    def suitable_server(self) -> str:
        """Names a server that could read the whole file."""
        if self.unknown_code in _ENTERPRISE and self.flavor == "redis":
            return "Redis Enterprise"
        oldest, name = oldest_that_reads(self.flavor, self.version), self.flavor.capitalize()
        if oldest and self.unknown_code is None:
            return tr(
                "{flavor} {major}.{minor} or later", flavor=name, major=oldest.major, minor=oldest.minor
            )
        # A server of a tested series writes no unknown version.
        if not oldest and f"{self.flavor}-ver" in self.aux and self.is_of_tested_series:
            return tr("a later {flavor} than Redkeep knows", flavor=name)
        version = self.written_by if re.fullmatch(r"[\d.]{1,20}", self.written_by) else tr("(unknown)")
        return tr(
            "the one that wrote it, which calls itself {flavor} {version}", flavor=name, version=version
        )

    @property
    def newer_format(self) -> bool:
        """Whether the RDB version is newer than this parser. What looks like damage might then be a new feature."""
        return self.unknown_feature or self.version > _KNOWN_VERSIONS[self.flavor]

    @property
    def total(self) -> int:
        """The number of keys counted, or the number the file declares if counting stopped early."""
        counted = sum(self.keys.values())
        return counted if self.reached_end else max(counted, sum(self.declared_keys.values()))

    @property
    def may_have_more_keys(self) -> bool:
        """Whether a server might find more keys than were counted. False for a damaged file."""
        return not self.reached_end and (self.newer_format or self.problem == COUNT_TIMED_OUT)

    @property
    def uncounted_keys(self) -> Counter[int]:
        """The number of declared keys that were not counted but are still in the file, by database."""
        return Counter(self.declared_keys) - Counter(self.keys) if self.may_have_more_keys else Counter()

    def as_json(self) -> dict[str, Any]:
        return {
            "rdb_version": self.version,
            "flavor": self.flavor,
            "written_by": self.written_by,
            "written_at": int(self.aux["ctime"]) if self.aux.get("ctime", "").isdigit() else None,
            "keys": self.total,
            "keys_by_database": {str(k): v for k, v in self.keys.items()},
            "keys_exact": self.reached_end,
            "expiring": self.expiring,
            "functions": self.functions,
            "modules": sorted(self.modules),
            "problem": self.problem,
            "unknown_format": self.newer_format or self.unknown_code is not None,
        }


def is_rdb(header: bytes) -> bool:
    return _HEADER.fullmatch(header[:9]) is not None


def read_rdb(
    content: Content,
    *,
    seconds: float = 20.0,
    find_suspects: bool = True,
    on_record: Callable[[RdbRecord], None] | None = None,
    key_bytes: int = 1024,
) -> Rdb:
    """Reads an RDB file for at most ``seconds``. Raises ``DamagedRdb`` if the file has no RDB header.

    Damage after the header raises no error: the result then has a ``problem``, and counts the keys before the damage.
    ``on_record`` is called in order with every complete record after the header. A key that is longer than
    ``key_bytes`` has an empty name there.
    """
    reader = Reader(content, 0)
    header = _HEADER.fullmatch(reader.take(9))
    if header is None:
        raise DamagedRdb(tr("not an RDB file"))
    rdb = Rdb(int(header[1] or header[2]), "redis" if header[1] else "valkey")
    deadline = time.monotonic() + seconds
    try:
        _BodyParser(reader, rdb, on_record).run(deadline, find_suspects, key_bytes)
    except (DamagedRdb, OSError, OverflowError, MemoryError) as error:
        rdb.problem = str(error) or type(error).__name__
    rdb.end = reader.at
    if rdb.unknown_code is not None and not rdb.newer_format:
        with contextlib.suppress(OSError, UnreadableData):
            holds = checksum_holds(content, deadline)
            rdb.unknown_feature = bool(holds)
            rdb.unknown_code = None if holds is False else rdb.unknown_code
    return rdb


class _BodyParser:
    def __init__(self, reader: Reader, rdb: Rdb, on_record: Callable[[RdbRecord], None] | None) -> None:
        self._reader, self._rdb, self._on_record = reader, rdb, on_record
        self._database = 0
        self._begin = reader.at  # start of the current record
        self._skip_functions = {
            "s": reader.skip_string,
            "n": reader.count,
            "8": lambda: reader.skip(8),
            "d": self._skip_text_double,
            "a": self._skip_array,
        }
        layouts = _LAYOUTS | (_VALKEY_LAYOUTS if rdb.flavor == "valkey" else _REDIS_LAYOUTS)
        self._layouts = {code: self._parse_layout(iter(text)) for code, text in layouts.items()}

    def _parse_layout(self, text: Iterator[str]) -> ValueLayout:
        """Parses the symbols up to the next ``)``, or up to the end of the text."""
        return tuple(
            self._parse_layout(text) if symbol == "(" else self._skip_functions[symbol]
            for symbol in iter(lambda: next(text, ")"), ")")
        )

    def _skip(self, layout: ValueLayout) -> None:
        for step in layout:
            if isinstance(step, tuple):
                for _ in range(self._reader.count()):
                    self._skip(step)
            else:
                step()

    def run(self, deadline: float, find_suspects: bool, key_bytes: int) -> None:
        reader, rdb = self._reader, self._rdb
        for count in itertools.count(1):
            if count % 4096 == 0 and time.monotonic() > deadline:
                rdb.problem = COUNT_TIMED_OUT
                return
            code = reader.byte()
            if code == _EOF:
                if rdb.version >= 5:
                    reader.take(8)  # checksum
                rdb.reached_end = True
                return
            if code == _KEY_METADATA and rdb.flavor == "redis":
                # Only modules write this. The server decides what to do with such a file.
                rdb.unknown_feature, rdb.unknown_code = True, code
                raise DamagedRdb(tr("metadata of a module, at byte {offset}", offset=reader.at))
            if code >= _SLOT_IMPORT:
                self._read_opcode(code)
                continue
            if code not in self._layouts and code != _TYPE_MODULE:
                raise self._unknown(code)
            key, module = reader.string(key_bytes), ""
            if code == _TYPE_STRING and find_suspects:
                if value := reader.string(_MAX_CHECKED_BYTES):
                    add_suspect(rdb.suspects, self._database, key or b"?", value)
            elif code == _TYPE_MODULE:
                module = self._skip_module_value()
            else:
                self._skip(self._layouts[code])
            if code > _LAST_COMMON_TYPE:
                rdb.flavor_types.add(code)
            rdb.keys[self._database] = rdb.keys.get(self._database, 0) + 1
            self._end_record("module key" if code == _TYPE_MODULE else "key", key or b"", module)

    def _unknown(self, code: int) -> DamagedRdb:
        self._rdb.unknown_code = code
        return DamagedRdb(
            tr(
                "a record of type {code}, whose format Redkeep does not know, at byte {offset}",
                code=code,
                offset=self._reader.at - 1,
            )
        )

    def _end_record(self, kind: RecordKind, name: bytes = b"", module: str = "") -> None:
        begin, self._begin = self._begin, self._reader.at
        if self._on_record is not None:
            self._on_record(RdbRecord(kind, begin, self._begin, self._database, name, module))

    def _read_opcode(self, code: int) -> None:
        """Reads the data of an opcode. Expiry, idle time and frequency are part of the next key's record."""
        reader = self._reader
        if code in (_EXPIRY_MS, _EXPIRY_SECONDS):
            reader.skip(8 if code == _EXPIRY_MS else 4)
            self._rdb.expiring += 1
        elif code == _FREQUENCY:
            reader.skip(1)
        elif code == _IDLE:
            reader.count()
        elif code == _AUX:
            self._read_aux_field()
        elif code == _SELECT_DB:
            self._database = reader.count()
            self._end_record("database")
        elif code == _MODULE_AUX:
            self._end_record("module", self._skip_module_value().encode())
        elif code == _FUNCTION:
            self._read_script("function")
            self._rdb.functions += 1
        elif code == _RESIZE_DB:
            keys, _expiring = reader.count(), reader.count()
            self._rdb.declared_keys[self._database] = keys
            self._end_record("other")
        elif code == _SLOT_INFO:
            for _ in range(3):  # the hash slot, and its numbers of keys and of expiring keys
                reader.count()
            self._end_record("other")
        elif code == _SLOT_IMPORT:
            name, count = reader.string(256) or b"", reader.count()
            if count + sum(map(len, self._rdb.imports.values())) > _MAX_IMPORTED_RANGES or not count:
                raise DamagedRdb(tr("an invalid length at byte {offset}", offset=reader.at))
            self._rdb.imports[name] = [(reader.count(), reader.count()) for _ in range(count)]
            self._end_record("import", name)
        else:
            raise self._unknown(code)

    def _read_script(self, kind: RecordKind) -> None:
        self._end_record(kind, self._reader.string(_MAX_SCRIPT_BYTES if self._on_record else 0) or b"")

    def _read_aux_field(self) -> None:
        key = self._reader.string(256)
        if key == b"lua":  # in files of Redis 4 to 6
            self._read_script("script")
            return
        value = self._reader.string(256)
        if key is not None and value is not None and len(self._rdb.aux) < 64:
            self._rdb.aux[text_of(key)] = text_of(value)
        self._end_record("other")

    def _skip_text_double(self) -> None:
        size = self._reader.byte()
        if size < 253:  # 253 to 255 stand for NaN and the two infinities, and no text follows
            self._reader.skip(size)

    def _skip_array(self) -> None:
        reader = self._reader
        elements = reader.count()
        if reader.count():  # whether the position of ARINSERT follows
            reader.count()
        for _ in range(elements):
            reader.count()  # the index
            tag = reader.count()
            if tag in (1, 2):  # an integer or a double
                reader.skip(8)
            elif tag in (0, 3):  # a long or a short string
                reader.skip_string()
            else:
                raise DamagedRdb(tr("an invalid array element, at byte {offset}", offset=reader.at))

    def _skip_module_value(self) -> str:
        """Skips a module value and returns the module's name."""
        reader = self._reader
        module_id = reader.count()
        name = "".join(_MODULE_NAME_CHARACTERS[module_id >> shift & 63] for shift in range(58, 9, -6))
        if len(self._rdb.modules) < _MAX_MODULES:
            self._rdb.modules.add(name)
        while code := reader.count():  # RDB_MODULE_OPCODE_* in rdb.h; 0 ends the value
            if code in (1, 2):  # a signed or an unsigned integer
                reader.count()
            elif code in (3, 4):  # a float or a double
                reader.skip(4 if code == 3 else 8)
            elif code == 5:
                reader.skip_string()
            else:
                raise DamagedRdb(tr("an invalid module value, at byte {offset}", offset=reader.at))
        return name


def select_ranges(
    content: Content, keep: Callable[[RdbRecord], bool], *, key_bytes: int = 1024
) -> tuple[Rdb, list[tuple[int, int]]]:
    """Returns the file's summary and the byte ranges to keep. Raises ``DamagedRdb`` if it is not an RDB file."""
    ranges: list[tuple[int, int]] = [(0, 9)]  # the header

    def on_record(record: RdbRecord) -> None:
        if keep(record):
            if ranges[-1][1] == record.begin:
                ranges[-1] = (ranges[-1][0], record.end)
            else:
                ranges.append((record.begin, record.end))

    return read_rdb(content, seconds=float("inf"), on_record=on_record, key_bytes=key_bytes), ranges


def write_ranges(file: IO[bytes], content: Content, rdb: Rdb, ranges: Sequence[tuple[int, int]]) -> None:
    """Writes the ranges, an end marker and a zero checksum, which a server treats as "checksum disabled"."""
    for begin, end in ranges:
        file.writelines(chunks(content, begin, end))
    file.write(b"\xff" + (bytes(8) if rdb.version >= 5 else b""))


def remove_key_at(work: str, file: str, offset: int, emit: Emit) -> dict[str, Any]:
    """Rewrites ``file`` in the folder ``work`` without the key at ``offset``. The temporary server failed to load it.

    Returns the key and its database, or {} if there is no key at that offset. ``rescue/isolation.py`` passes ``emit``.
    """
    path = Path(work) / file
    dropped: list[RdbRecord] = []

    def keep(record: RdbRecord) -> bool:
        damaged = record.kind == "key" and record.begin < offset <= record.end
        if damaged:
            dropped.append(record)
        return not damaged

    new = path.with_name(path.name + ".new")
    new.unlink(missing_ok=True)  # the temporary server might have put a link there
    with local_file(path) as content:
        rdb, ranges = select_ranges(content, keep)
        if not dropped:
            return {}
        with new.open("xb") as copy:
            write_ranges(copy, content, rdb, ranges)
            copy.writelines(chunks(content, rdb.end, content.size))
    new.replace(path)
    return {"database": dropped[0].database, "key": text_of(dropped[0].name)}


def read_start(content: Content) -> Rdb:
    """Reads only the records before the first key. Raises ``DamagedRdb`` if the file has no RDB header."""

    def stop_at_keys(record: RdbRecord) -> None:
        if record.kind in ("database", "key", "module key"):
            raise DamagedRdb

    return read_rdb(content, find_suspects=False, on_record=stop_at_keys)


def unknown_record_note(name: str, rdb: Rdb) -> str:
    """For a file that was read up to an unknown record, and has no checksum."""
    return tr(
        "{name} has {problem}. Without a checksum, its cause is not known: only the {count:,} keys before it were "
        "read. A server that might read the rest is {server}: --server PATH",
        name=name,
        problem=rdb.problem,
        count=sum(rdb.keys.values()),
        server=rdb.suitable_server,
    )
