"""Reads append-only files without a server, to count keys and to find flushes and damage. Can also copy the files.

The copy has only the write commands (see also ``replay.py``), and none of the damaged parts. Other commands are left
out, because a forged file might contain CONFIG, MODULE, REPLICAOF or DEBUG, and a server runs whatever it reads there.
"""

from __future__ import annotations

import re
import time
from collections import Counter
from collections.abc import Callable, Iterator
from dataclasses import dataclass, field
from typing import Any

from redkeep.keys.datafiles.content import CHUNK, Content, chunks, text_of
from redkeep.keys.datafiles.rdb import COUNT_TIMED_OUT, RdbRecord
from redkeep.keys.datafiles.reader import Reader, UnexpectedEnd
from redkeep.keys.datafiles.replay import REWRITTEN_START, for_replay, words_of
from redkeep.keys.datafiles.suspects import Suspect, add_suspect
from redkeep.messages import tr
from redkeep.model.engine.commands import command_categories, commands_in

#: Maximum number of key hashes stored per database, at about 100 bytes each. Further keys are not counted.
_MAX_KEYS = 10_000_000
#: Only this much of each argument of a command is read into memory.
_MAX_WORD_BYTES = 64 << 10
#: A longer command is copied unchanged.
_MAX_REWRITTEN_BYTES = 64 << 20
#: How far to search for the next valid command after damage.
_MAX_SEARCH_BYTES = 1 << 30
#: Zeros do not count for that, up to this size: a hole grows for as long as the disk is full.
_MAX_HOLE_BYTES = 64 << 30
#: Maximum number of flushes, and of damaged ranges, in a summary.
_MAX_LISTED = 1000
#: Prefix of the problem text for a file that a crash truncated but that is otherwise intact.
TRUNCATED = tr("it ends in the middle of a command")

#: The start of an append-only file: a command as a RESP array of strings, or a timestamp.
_HEADER = re.compile(rb"\*[1-9]\d{0,6}\r\n\$\d{1,9}\r\n|#TS:\d+\r\n")
#: The start of a command, used to resume after damage. A power cut can leave zeros in place of whole commands.
_COMMAND_START = re.compile(rb"(?:\r\n|\0)(\*[1-9]\d{0,6}\r\n\$\d{1,9}\r\n)")

#: The commands that are copied. PFCOUNT is among them, because it updates a cached count in the value. The
#: commands of vector sets are in no ACL category.
_WRITE_COMMANDS = {name.partition("|")[0] for name in commands_in("@write")}
_WRITE_COMMANDS |= {"pfcount", "vadd", "vrem", "vsetattr"}
_WRITE_COMMANDS -= {"cluster", "function", "migrate", "pfdebug"}
SCRIPT_COMMANDS = frozenset({"eval", "evalsha", "script", "function", "fcall"})
#: Commands that can be dropped without losing data.
_HARMLESS_COMMANDS = frozenset({"publish", "spublish", "ping", "replconf"})


def is_unknown_command(name: str) -> bool:
    """Whether a newer engine might have this command. Modules name their commands like JSON.SET."""
    return bool(re.fullmatch(r"[a-z_]{2,31}", name)) and name not in command_categories()


class KeyCounter:
    """Estimates the number of keys in a data set: the RDB and append-only files of one server.

    Keys that have expired are still counted, and so are lists or sets whose last element was removed.
    """

    def __init__(self) -> None:
        self._keys: dict[int, set[int]] = {}
        #: database -> the number of keys in an RDB file that were counted without reading their names
        self.unnamed: Counter[int] = Counter()
        #: false if the files might have more keys than were counted
        self.count_complete = True
        #: the largest number of keys that one flush removed
        self.most_flushed = 0

    @property
    def count(self) -> int:
        return self.unnamed.total() + sum(map(len, self._keys.values()))

    def add_record(self, record: RdbRecord) -> None:
        if record.kind in ("key", "module key"):
            # The record omits a very long key name, so use the key's offset as its name.
            self._add(record.database, record.name or b"%d" % record.begin)

    def add_command(self, database: int, name: str, words: list[bytes]) -> None:
        if name in ("del", "unlink"):
            self._keys.setdefault(database, set()).difference_update(map(hash, words[1:]))
        elif name in ("mset", "msetnx"):
            for key in words[1::2]:
                self._add(database, key)
        elif len(words) > 1:
            self._add(database, words[1])

    def flush(self, name: str, database: int) -> int:
        """Applies FLUSHALL or FLUSHDB, and returns the number of keys removed."""
        databases = [database] if name == "flushdb" else [*self._keys, *self.unnamed]
        removed = sum(len(self._keys.pop(d, ())) + self.unnamed.pop(d, 0) for d in databases)
        self.most_flushed = max(self.most_flushed, removed)
        return removed

    def _add(self, database: int, key: bytes) -> None:
        keys = self._keys.setdefault(database, set())
        if len(keys) < _MAX_KEYS:
            keys.add(hash(key))


@dataclass
class ParseState:
    """What ``commands`` reports to its caller besides the commands."""

    #: why parsing stopped before the end of the file
    problem: str = ""
    #: whether the problem is only that the last command is incomplete
    truncated: bool = False
    #: the last timestamp in the file so far, in seconds since 1970, or 0
    timestamp: int = 0


def is_aof(header: bytes) -> bool:
    """Whether a file's first 32 bytes start with a command or a timestamp. False for a file with an RDB preamble."""
    return _HEADER.match(header) is not None


def commands(content: Content, begin: int, state: ParseState) -> Iterator[tuple[int, int, list[bytes]]]:
    """Yields the start offset, the end offset and the words of each command. Long words are truncated.

    If parsing fails, sets ``state.problem`` and stops.
    """
    reader = Reader(content, begin)
    while True:
        offset = reader.at
        try:
            line = reader.line()
            if line is None:
                return
            if line.startswith(b"#"):  # an annotation; aof-timestamp-enabled writes timestamps in this form
                if line.startswith(b"#TS:") and line[4:].isdigit():
                    state.timestamp = int(line[4:])
                continue
            count = int(line[1:])
            if not line.startswith(b"*") or not 0 < count <= 1 << 20:
                raise ValueError
            words = [_read_word(reader) for _ in range(count)]
        except UnexpectedEnd:
            state.truncated = True
            state.problem = tr("{truncated} that begins at byte {offset}", truncated=TRUNCATED, offset=offset)
            return
        except ValueError:
            state.truncated = False
            state.problem = tr("damaged at byte {offset}", offset=offset)
            return
        yield offset, reader.at, words


def _read_word(reader: Reader) -> bytes:
    header = reader.line()
    if not header:
        raise UnexpectedEnd
    size = int(header[1:])
    if not header.startswith(b"$") or size < 0:
        raise ValueError
    word = reader.take(min(size, _MAX_WORD_BYTES))
    reader.skip(size - len(word))
    if reader.take(2) != b"\r\n":
        raise ValueError
    return word


@dataclass(frozen=True)
class Flush:
    """A FLUSHALL or FLUSHDB in an append-only file. The field names are keys in the JSON report."""

    number: int  # the first flush has the number 1
    name: str
    file: str
    offset: int
    commands: int  # the number of commands before the flush
    keys: int  # roughly the number of keys that the flush removed
    copied: int  # the number of bytes that were copied before the flush
    damaged: int  # the number of damaged ranges before the flush
    at: int  # the time of the flush in seconds since 1970, or 0 if unknown


@dataclass
class AofSummary:
    """Totals for all files of a data set. The field names are keys in the JSON report."""

    commands: int = 0
    #: command name -> the number of such commands that were not copied
    left_out: dict[str, int] = field(default_factory=dict)
    #: the damaged byte ranges; "database_unsure" is true if the range might contain a SELECT
    damaged: list[dict[str, Any]] = field(default_factory=list)
    damaged_bytes: int = 0
    #: the size of the incomplete commands at the ends of files
    cut_tail_bytes: int = 0
    flushes: list[Flush] = field(default_factory=list)
    #: the number of commands that the option --before-flush removed from the copy
    commands_after_the_cut: int = 0
    #: the number of transactions that have no EXEC, and are therefore not copied
    transactions_cut: int = 0
    #: the highest selected database, plus one
    databases: int = 0
    scripts_and_functions: int = 0
    #: a description of the first damage, or of the exceeded time limit
    problem: str = ""
    #: whether the problem is only that the last command is incomplete
    truncated: bool = False
    #: keys that an intruder might have written
    suspects: list[Suspect] = field(default_factory=list)


@dataclass
class AofReader:
    """Reads the files of a data set one after another, and optionally copies them."""

    keys: KeyCounter
    #: writes bytes to the copy; ``None`` if no copy is wanted
    write: Callable[[bytes], object] | None = None
    #: receives the code of each script and function, whether or not it is copied
    save_script: Callable[[str, bytes], object] = lambda kind, code: None
    #: whether scripts and functions are copied
    with_scripts: bool = False
    on_progress: Callable[[int], object] = lambda done: None
    #: whether commands that Redkeep does not know are copied, so that the server either runs them or refuses the file
    with_unknown: bool = False
    #: for each file
    timeout_s: float = float("inf")
    summary: AofSummary = field(default_factory=AofSummary)
    #: the offset of the first damage in the last file, or else of the end of its last command that was read
    intact_bytes: int = 0
    #: the name of each write command, and of each command of a module -> the first key that it was used with
    first_keys: dict[str, bytes] = field(default_factory=dict)
    _database: int = 0
    _copied_bytes: int = 0

    def read(self, content: Content, begin: int, name: str) -> None:
        """Reads one file from offset ``begin``. Raises ``OSError`` if it is unreadable."""
        self._content, self._file_name = content, name
        self._pending_ranges: list[tuple[int, int]] = []  # byte ranges to keep, not written yet
        self._transaction_ranges: list[tuple[int, int]] | None = None  # None outside of MULTI ... EXEC
        #: where a later process went on inside the open transaction (see ``gaps.py``)
        self._restart: int | None = None
        self._replacements: dict[int, bytes] = {}  # offset of a range -> what to write in its place
        at, deadline = begin, time.monotonic() + self.timeout_s
        self.intact_bytes, intact, selection = begin, True, list[bytes]()
        while True:
            state = ParseState()
            for offset, end, words in commands(content, at, state):
                if offset > at if state.timestamp else words == selection:
                    self._note_restart(offset)
                if words[0] == b"SELECT":
                    selection = words
                self._handle_command(offset, end, words, state.timestamp)
                at = end
                if intact:
                    self.intact_bytes = end
                if self.summary.commands % 4096 == 0:
                    self.on_progress(end)
                    if time.monotonic() > deadline:
                        self.summary.problem, self.summary.truncated = COUNT_TIMED_OUT, False
                        return
            if not state.problem:
                break
            resume_at, intact = _next_command(content, at), False
            self._drop_transaction()
            if resume_at is None:
                if state.truncated:
                    self.summary.cut_tail_bytes += content.size - at
                    if not self.summary.problem:
                        self.summary.problem, self.summary.truncated = state.problem, True
                else:
                    self._record_damage(at, content.size)
                break
            self._record_damage(at, resume_at)
            at = resume_at
        self._drop_transaction()
        self._write_pending()

    def _handle_command(self, offset: int, end: int, words: list[bytes], timestamp: int) -> None:
        summary = self.summary
        name = text_of(words[0][:32]).lower()
        summary.commands += 1
        if name in ("flushall", "flushdb"):
            keys = self.keys.flush(name, self._database)
            if len(summary.flushes) < _MAX_LISTED:
                flush = Flush(
                    number=len(summary.flushes) + 1,
                    name=name.upper(),
                    file=self._file_name,
                    offset=offset,
                    commands=summary.commands - 1,
                    keys=keys,
                    copied=self._copied_bytes,
                    damaged=len(summary.damaged),
                    at=timestamp,
                )
                summary.flushes.append(flush)
        if name == "multi":
            self._drop_transaction()
            self._transaction_ranges = [(offset, end)]
        elif name == "exec":
            transaction, self._transaction_ranges, self._restart = self._transaction_ranges, None, None
            if transaction:  # an EXEC without MULTI results from damage
                for piece in (*transaction, (offset, end)):
                    self._keep_range(*piece)
        elif name == "select" and len(words) > 1 and words[1].isdigit() and len(words[1]) < 9:
            self._database = int(words[1])
            summary.databases = max(summary.databases, self._database + 1)
            self._keep_range(offset, end)
        elif name in ("hpersist", "trimslots", "cluster") and self._keep_rewritten(offset, end):
            self.first_keys.setdefault(name, b"".join(words[1:2]))
        elif name in _WRITE_COMMANDS or (self.with_unknown and is_unknown_command(name)):
            self.first_keys.setdefault(name, b"".join(words[1:2]))
            if name in ("swapdb", "move", "copy"):
                summary.databases = max(summary.databases, _databases_needed(name, words))
            self.keys.add_command(self._database, name, words)
            self._keep_range(offset, end)
            if len(words) > 2:
                add_suspect(summary.suspects, self._database, words[1], words[2], is_string=name == "set")
        elif name in SCRIPT_COMMANDS:
            self._handle_script(name, words, offset, end)
        elif name not in _HARMLESS_COMMANDS:
            self._leave_out(name)
            if "." in name and name in summary.left_out:  # modules name their commands like JSON.SET
                self.first_keys.setdefault(name, b"".join(words[1:2]))

    def _keep_rewritten(self, offset: int, end: int) -> bool:
        """Marks a command for copying in the form that ``for_replay`` gives it. Returns false if it has none."""
        if not REWRITTEN_START.match(self._content.read(offset, 64)) or end - offset > _MAX_REWRITTEN_BYTES:
            return False
        replacement = for_replay(words_of(self._content.read(offset, end - offset)))
        if replacement is not None:
            self._replacements[offset] = replacement
            self._keep_range(offset, end)
        return replacement is not None

    def _handle_script(self, name: str, words: list[bytes], offset: int, end: int) -> None:
        self.summary.scripts_and_functions += 1
        if name == "eval":
            self.save_script(name, words[1] if len(words) > 1 else b"")
        elif name in ("script", "function"):  # SCRIPT LOAD and FUNCTION LOAD end with the code
            self.save_script(name, words[-1])
        if self.with_scripts:
            self._keep_range(offset, end)
        else:
            self._leave_out(name)

    def _leave_out(self, name: str) -> None:
        counts = self.summary.left_out
        if name in counts or len(counts) < 100:
            counts[name] = counts.get(name, 0) + 1

    def _keep_range(self, begin: int, end: int) -> None:
        """Marks these bytes for copying. Inside a transaction, they are held back until its EXEC."""
        ranges = self._transaction_ranges
        if ranges is None:
            ranges = self._pending_ranges
            self._copied_bytes += len(self._replacements.get(begin, b"")) or end - begin
        if ranges and ranges[-1][1] == begin and not self._replacements.keys() & {ranges[-1][0], begin}:
            ranges[-1] = (ranges[-1][0], end)
        else:
            ranges.append((begin, end))
            if ranges is self._pending_ranges and len(ranges) > 1000:
                self._write_pending()

    def _note_restart(self, offset: int) -> None:
        if self._transaction_ranges and self._restart is None:
            self._restart = offset

    def _drop_transaction(self) -> None:
        """Discards a transaction without EXEC, but not what a later process has appended to it."""
        ranges, restart = self._transaction_ranges, self._restart
        self._transaction_ranges = self._restart = None
        if ranges is not None:
            self.summary.transactions_cut += 1
            for begin, end in ranges:
                if restart is not None and end > restart:
                    self._keep_range(max(begin, restart), end)

    def _record_damage(self, begin: int, end: int) -> None:
        self.summary.problem = self.summary.problem or tr("damaged at byte {offset}", offset=begin)
        self.summary.damaged_bytes += end - begin
        if len(self.summary.damaged) < _MAX_LISTED:
            piece = self._content.read(begin, min(end - begin, 1 << 16)).lower()
            self.summary.damaged.append(
                {"file": self._file_name, "from": begin, "to": end, "database_unsure": b"select" in piece}
            )

    def _write_pending(self) -> None:
        for begin, end in self._pending_ranges:
            replacement = self._replacements.pop(begin, None)
            if self.write is not None:
                for data in [replacement] if replacement else chunks(self._content, begin, end):
                    self.write(data)
        self._pending_ranges.clear()


def _databases_needed(name: str, words: list[bytes]) -> int:
    """Returns the number of databases that a server needs for SWAPDB, MOVE or COPY."""
    numbers = words[1 if name == "swapdb" else 2 if name == "move" else 3 :]
    return max((int(word) + 1 for word in numbers if word.isdigit() and len(word) < 9), default=0)


def _next_command(content: Content, after: int) -> int | None:
    """Returns the offset of the next complete, known command after the damage."""
    at, limit = after, after + _MAX_SEARCH_BYTES
    while at < min(content.size, limit):
        piece = content.read(at, CHUNK)
        if piece == bytes(CHUNK) and limit < after + _MAX_HOLE_BYTES:
            at, limit = at + CHUNK - 1, limit + CHUNK
            continue
        for match in _COMMAND_START.finditer(piece):
            if _is_command(content, begin := at + match.start(1)):
                return begin
        if len(piece) < CHUNK:
            return None
        at += len(piece) - 64  # overlap, because the start of a command may span two pieces
    return None


def _is_command(content: Content, begin: int) -> bool:
    """Whether a known command starts at this offset, and is followed by another command, a hole or the end of the file."""
    first = next(commands(content, begin, ParseState()), None)
    if first is None:
        return False
    _, end, words = first
    name = text_of(words[0][:32]).lower()
    known = name in _WRITE_COMMANDS or name in ("select", "multi", "exec")
    return known and (end == content.size or content.read(end, 1) in (b"*", b"#", b"\0"))
