"""Stores incidents, per-minute metrics and the uptime of ``redkeep watch`` in ``.redkeep/NAME/history.sqlite``."""

from __future__ import annotations

import fcntl
import json
import os
import sqlite3
from collections.abc import Iterator
from contextlib import closing, contextmanager, suppress
from dataclasses import asdict
from pathlib import Path

from redkeep.errors import RedkeepError, RefusedError
from redkeep.run.localstate import LocalState
from redkeep.watch.clock import now
from redkeep.watch.incidents import Incident

#: The watch counts as stopped if it did not call ``History.alive`` for this number of seconds.
GAP = 60.0
#: Seconds for which per-minute metrics are kept, and seconds that one row of the table ``period`` covers.
RETENTION, PERIOD = 30 * 86400, 4 * 3600
#: ``period`` is a summary of ``minute``, so that the page does not read every minute of 30 days.
_TABLES = f"""
pragma journal_mode = wal;
create table if not exists incident (began real primary key, facts text not null);
create table if not exists watched (began real primary key, ended real not null);
create table if not exists minute (shard integer, time integer, commands integer, slowest integer, memory integer,
                                   primary key (time, shard)) without rowid;
create table if not exists period (shard integer, time integer, commands real, slowest integer, memory integer,
                                   minutes integer, primary key (time, shard)) without rowid;
create table if not exists disk (host text, time integer, free integer, primary key (time, host)) without rowid;
create trigger if not exists summarize after insert on minute begin
    insert into period values (new.shard, new.time / {PERIOD} * {PERIOD}, new.commands, new.slowest, new.memory, 1)
    on conflict (time, shard) do update set commands = (commands * minutes + new.commands) / (minutes + 1),
        slowest = max(slowest, new.slowest), memory = max(memory, new.memory), minutes = minutes + 1;
end;
"""  # noqa: S608
#: Start and end, in Unix time.
Period = tuple[float, float]


class History:
    """Writes the history. Does not raise disk errors, so that monitoring continues."""

    def __init__(self, file: Path, name: str) -> None:
        self._file, self._name = file, name
        self._database: sqlite3.Connection | None = None
        self._began = self._last = 0.0
        #: start time -> an incident that could not be written
        self._unsaved: dict[float, Incident] = {}

    def save(self, incident: Incident) -> None:
        """Stores an incident. If this fails, the next call of ``alive`` tries again."""
        facts = json.dumps(asdict(incident))
        self._unsaved[incident.began] = incident
        if not self._write("insert or replace into incident values (?, ?)", incident.began, facts):
            del self._unsaved[incident.began]

    def minute(self, shard: int, commands: int, slowest: int, memory: int) -> None:
        """Stores one minute: ``commands`` per second, the ``slowest`` write in milliseconds, ``memory`` in bytes."""
        time = int(now()) // 60 * 60
        self._write("delete from minute where time < ?", time - RETENTION)
        self._write("delete from period where time < ?", time - RETENTION)
        self._write(
            "insert or ignore into minute values (?, ?, ?, ?, ?)", shard, time, commands, slowest, memory
        )

    def disk(self, host: str, free: int) -> list[tuple[int, int]]:
        """Stores a host's free bytes. Returns (time, free bytes) of the last day, or nothing after a disk error."""
        time = int(now())
        self._write("delete from disk where time < ?", time - 86400)
        error = self._write("insert or replace into disk values (?, ?, ?)", host, time, free)
        if self._database and not error:
            with suppress(sqlite3.Error):
                query = "select time, free from disk where host = ? order by time"
                return self._database.execute(query, (host,)).fetchall()
        return []

    def alive(self, now: float) -> str:
        """Records that the watch runs. Returns the text of a disk error, or an empty string."""
        if abs(now - self._last) > GAP:
            self._began = now
        self._last = now
        for incident in list(self._unsaved.values()):
            self.save(incident)
        return self._write("insert or replace into watched values (?, ?)", self._began, now)

    def close(self) -> None:
        if self._database:
            self._database.close()

    def _open(self) -> sqlite3.Connection:
        with LocalState(self._file, self._name).locked():  # creates the folder
            database = sqlite3.connect(path(self._file, self._name), isolation_level=None)
        try:
            database.executescript(_TABLES)
        except sqlite3.Error:
            database.close()
            raise
        return database

    def _write(self, statement: str, *values: float | str) -> str:
        try:
            self._database = self._database or self._open()
            self._database.execute(statement, values)
        except (sqlite3.Error, OSError) as error:
            return str(error)
        return ""


@contextmanager
def watch_lock(file: Path, name: str) -> Iterator[None]:
    """Raises ``RefusedError`` if another watch runs: two would send every message twice, and mix their histories."""
    try:
        with LocalState(file, name).locked():  # creates the folder
            lock = os.open(path(file, name).with_name("watch.lock"), os.O_RDWR | os.O_CREAT, 0o600)
    except OSError:  # continue without a history; the error is reported on the first write
        yield
        return
    try:
        try:
            fcntl.flock(lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except BlockingIOError:
            raise RefusedError(
                f"another redkeep watch already watches {name}",
                where=str(path(file, name)),
                next=f"stop it first: {os.read(lock, 200).decode()}",
            ) from None
        unit = f"systemctl stop redkeep-watch-{name}"  # after a kill, systemd would restart it
        with suppress(OSError):  # the disk may be full
            os.truncate(lock, 0)
            os.write(lock, (unit if "NOTIFY_SOCKET" in os.environ else f"kill {os.getpid()}").encode())
        yield
    finally:
        os.close(lock)


def path(file: Path, name: str) -> Path:
    return LocalState(file, name).folder / "history.sqlite"


def read(file: Path, name: str, since: float) -> tuple[list[Incident], list[Period]]:
    """Returns incidents and the periods in which a watch ran, oldest first. Raises ``RedkeepError`` without a history."""
    incidents, watched = read_raw(file, name, since)
    last_alive = max((ended for _, ended in watched), default=0.0)
    if now() - last_alive > GAP:  # the watch has stopped: close its open incidents at that time
        for incident in incidents:
            if not incident.ended:
                incident.ended = max(last_alive, incident.began)
                for outage in incident.down:
                    outage.ended = incident.ended
    return incidents, watched


def read_raw(file: Path, name: str, since: float) -> tuple[list[Incident], list[Period]]:
    """Like ``read``, but leaves unfinished incidents open."""
    where = path(file, name)
    if not where.exists():
        raise RedkeepError(
            "redkeep watch has not run here yet", where=str(where), next="start it: redkeep watch --install"
        )
    with _reading(file, name) as database:
        rows = database.execute("select facts from incident where began >= ? order by began", (since,))
        incidents = [Incident.from_json(json.loads(facts)) for (facts,) in rows]
        watched = database.execute(  # also the last period before ``since``, where a gap may begin
            "select began, ended from watched "
            "where began >= (select coalesce(max(began), 0) from watched where began <= ?) order by began",
            (since,),
        ).fetchall()
    return incidents, watched


def minutes(file: Path, name: str, since: float, step: int) -> dict[int, list[tuple[int, int, int, int]]]:
    """Returns for each shard a row per ``step`` seconds: time, commands per second, slowest write (ms) and memory.

    Raises ``RedkeepError``.
    """
    columns: dict[int, list[tuple[int, int, int, int]]] = {}
    with _reading(file, name) as database:
        database.execute("pragma cache_size = -128")  # 128 KiB is enough: each page is read only once
        rows = database.execute(
            "select shard, time / ?1 * ?1, avg(commands), max(slowest), max(memory) "  # noqa: S608
            f"from {'period' if step == PERIOD else 'minute'} where time >= ?2 group by 1, 2",
            (step, since),
        )
        for shard, time, commands, slowest, memory in rows:
            columns.setdefault(shard, []).append((time, round(commands), slowest, memory))
    return columns


@contextmanager
def _reading(file: Path, name: str) -> Iterator[sqlite3.Connection]:
    try:
        with closing(sqlite3.connect(path(file, name))) as database:
            yield database
    except (sqlite3.Error, ValueError, TypeError) as error:
        raise RedkeepError(
            f"the history cannot be used: {error}",
            where=str(path(file, name)),
            next="is there space on the disk? If the file is damaged, move it away",
        ) from error
