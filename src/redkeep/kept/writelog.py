"""Reads from an append-only file when some keys were written last."""

from __future__ import annotations

from collections import Counter
from collections.abc import Collection
from dataclasses import dataclass, field
from itertools import pairwise

from redkeep.kept.readable import DataSet
from redkeep.keys.datafiles.aof import ParseState, commands
from redkeep.keys.datafiles.content import local_file

#: These can change keys that they do not name.
_OPAQUE = (b"swapdb", b"eval", b"evalsha", b"fcall")
#: The first argument of these is no key that they change.
_OTHER_ARGUMENT = (b"select", b"xgroup", b"function", b"script", b"copy", b"flushall", b"flushdb")


@dataclass
class WriteLog:
    #: from this Unix time on, the log has every write; ``None`` if it is damaged, or has no timestamps
    since: int | None = None
    #: key -> the time of the last command that can have changed it, in any database
    named: dict[bytes, int] = field(default_factory=dict)
    #: database and key -> the time and the hash of the last command that has changed it for certain
    changed: dict[tuple[int, bytes], tuple[int, int]] = field(default_factory=dict)
    #: the hashes of all such commands
    hashes: Counter[int] = field(default_factory=Counter)
    #: key -> the time and the hash of each command of the ``period`` that can have changed it
    history: dict[bytes, list[tuple[int, int]]] = field(default_factory=dict)

    def add(self, other: WriteLog) -> None:
        """Adds the changes of another log of the same shard."""
        self.hashes += other.hashes
        for key, change in other.changed.items():
            if key not in self.changed or self.changed[key][0] < change[0]:
                self.changed[key] = change


def read_log(data: DataSet, keys: Collection[tuple[int, bytes]], period: range = range(0)) -> WriteLog:
    """``keys`` are pairs of database and name. Of the base, only the time is used."""
    log, names = WriteLog(), {name for _, name in keys}
    if not (data.aof and data.files and data.files[0].name.endswith(".base.rdb")):
        return log
    complete = not data.problems
    for file in data.files[1:]:
        state, database = ParseState(), 0
        with local_file(file.path) as content:
            for _, _, (command, *words) in commands(content, 0, state):
                name = command.lower()
                complete = complete and bool(state.timestamp) and name not in _OPAQUE
                if name == b"select" and words and words[0].isdigit():
                    database = int(words[0])
                for key in names.intersection(words):
                    log.named[key] = state.timestamp
                    if state.timestamp in period:
                        log.history.setdefault(key, []).append((state.timestamp, hash((name, *words))))
                changed = [(database, key) for key in _changed_keys(name, words) if (database, key) in keys]
                if name in (b"flushall", b"flushdb"):
                    changed = [key for key in keys if name == b"flushall" or key[0] == database]
                if changed:
                    log.hashes[digest := hash((name, *words))] += 1
                    log.changed.update(dict.fromkeys(changed, (state.timestamp, digest)))
        complete = complete and (not state.problem or (state.truncated and file is data.files[-1]))
    log.since = data.files[0].modified if complete else None
    return log


def _changed_keys(name: bytes, words: list[bytes]) -> list[bytes]:
    if name in (b"del", b"unlink"):
        return words
    if name in (b"mset", b"msetnx"):
        return words[::2]
    # An empty result deletes the destination.
    if name == b"bitop":
        return words[1:2]
    if name in (b"sort", b"georadius", b"georadiusbymember"):
        return [key for option, key in pairwise(words) if option.lower() in (b"store", b"storedist")]
    return [] if name in _OTHER_ARGUMENT else words[:1]
