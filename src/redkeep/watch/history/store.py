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
from typing import Any

from redkeep.errors import NewerRecord, RedkeepError, RefusedError
from redkeep.messages import tr
from redkeep.model.advice import Run
from redkeep.model.state.formats import MALFORMED, Format
from redkeep.state.localstate import LocalState
from redkeep.watch.alerts.incidents import Incident
from redkeep.watch.clock import now
from redkeep.watch.probes.traffic import Traffic

#: A *watch* is a running ``redkeep watch``. It counts as stopped after this time without ``History.save_alive``.
MAX_SILENCE_S = 60.0
RETENTION_S = 30 * 86400  # of metrics only
#: The time that one row of the table ``period`` covers.
SUMMARY_STEP_S = 4 * 3600
#: The format is SQLite's ``user_version``. A file in which that is 0 has format 1.
HISTORY = Format(
    "the history", tr("check that the disk is not full. If the file is damaged, rename or delete it")
)
#: The table ``period`` is a summary of the table ``minute``, so that the status page need not read every minute of 30
#: days. The table ``watched`` has the start and end of each run of the watch. The one row of ``alerts`` belongs to
#: ``watch/alerts/announcer.py``. The table ``traffic`` has a ``Traffic`` of the whole deployment for each minute. A
#: metric that is not known is null.
_TABLES = f"""
pragma journal_mode = wal;
create table if not exists incident (began real primary key, facts text not null);
create table if not exists watched (began real primary key, ended real not null);
create table if not exists minute (shard integer, time integer, commands integer, slowest integer, memory integer,
                                   primary key (time, shard)) without rowid;
create table if not exists period (shard integer, time integer, commands real, slowest integer, memory integer,
                                   minutes integer, primary key (time, shard)) without rowid;
create table if not exists traffic (time integer primary key, hits real, misses real, evictions real, memory integer,
                                    connections integer, lag integer);
create table if not exists disk (host text, time integer, free integer, primary key (time, host)) without rowid;
create table if not exists patterns (time integer primary key, sizes text not null);
create table if not exists alerts (id integer primary key check (id = 1), facts text not null);
drop trigger if exists summarize;
create trigger summarize after insert on minute begin
    insert into period values (new.shard, new.time / {SUMMARY_STEP_S} * {SUMMARY_STEP_S}, new.commands, new.slowest,
                               new.memory, new.commands is not null)
    on conflict (time, shard) do update set
        commands = coalesce((commands * minutes + new.commands) / (minutes + 1), commands, new.commands),
        slowest = coalesce(max(slowest, new.slowest), slowest, new.slowest),
        memory = coalesce(max(memory, new.memory), memory, new.memory),
        minutes = minutes + (new.commands is not null);
end;
pragma user_version = {HISTORY.current};
"""  # noqa: S608
#: Unix time, commands per second, the slowest write in milliseconds, and the memory in bytes.
Metrics = tuple[int, int | None, int | None, int | None]
#: Unix time, and the bytes of each pattern of keys.
PatternSample = tuple[float, dict[str, int]]
#: Start and end, in Unix time.
Period = tuple[float, float]


class History:
    """Writes the history. Does not raise disk errors, so that monitoring continues."""

    def __init__(self, file: Path, name: str) -> None:
        self._file, self._name = file, name
        self._database: sqlite3.Connection | None = None
        #: the start and end in the current row of the table ``watched``
        self._began = self._last_alive = 0.0
        #: start time -> an incident that could not be written
        self._unsaved: dict[float, Incident] = {}

    def save(self, incident: Incident) -> None:
        """Stores an incident. If this fails, the next call of ``save_alive`` tries again."""
        facts = json.dumps(asdict(incident))
        self._unsaved[incident.began] = incident
        error = self._write("insert or replace into incident values (?, ?)", incident.began, facts)
        if not error:
            del self._unsaved[incident.began]

    def save_minute(self, shard: int, commands: int | None, slowest: int | None, memory: int | None) -> None:
        """Stores a shard's metrics of this minute, and deletes old metrics.

        ``commands`` is per second, ``slowest`` is the slowest write in milliseconds, and ``memory`` is in bytes.
        """
        time = int(now()) // 60 * 60
        self._write("delete from minute where time < ?", time - RETENTION_S)
        self._write("delete from period where time < ?", time - RETENTION_S)
        self._write(
            "insert or ignore into minute values (?, ?, ?, ?, ?)", shard, time, commands, slowest, memory
        )

    def save_traffic(self, traffic: Traffic) -> None:
        time = int(now()) // 60 * 60
        self._write("delete from traffic where time < ?", time - RETENTION_S)
        self._write("insert or ignore into traffic values (?, ?, ?, ?, ?, ?, ?)", time, *traffic)

    def save_free_disk(self, host: str, free: int) -> list[tuple[int, int]]:
        """Stores a host's free bytes. Returns (time, free bytes) of the last day, or nothing after a disk error."""
        time = int(now())
        self._write("delete from disk where time < ?", time - 86400)
        error = self._write("insert or replace into disk values (?, ?, ?)", host, time, free)
        if self._database and not error:
            with suppress(sqlite3.Error):
                query = "select time, free from disk where host = ? order by time"
                return self._database.execute(query, (host,)).fetchall()
        return []

    def save_patterns(self, sizes: dict[str, int]) -> list[PatternSample]:
        """Stores the bytes of each pattern of keys. Returns the samples of the last day before this one, oldest first."""
        time = int(now())
        self._write("delete from patterns where time < ?", time - 86400 - 3600)
        error = self._write("insert or replace into patterns values (?, ?)", time, json.dumps(sizes))
        if self._database and not error:
            with suppress(sqlite3.Error, *MALFORMED):
                rows = self._database.execute("select * from patterns where time < ? order by time", (time,))
                return [(at, {k: int(v) for k, v in dict(json.loads(text)).items()}) for at, text in rows]
        return []

    def save_alerts(self, facts: dict[str, Any]) -> str:
        """Stores which warnings were given, and which are waiting. Returns the text of a disk error, or an empty string."""
        return self._write("insert or replace into alerts values (1, ?)", json.dumps(facts))

    def load_alerts(self) -> dict[str, Any]:
        """Returns nothing if the history cannot be read. Then warnings are repeated, which is better than none."""
        try:
            return read_alerts(self._file, self._name)
        except RedkeepError:
            return {}

    def save_alive(self, now: float) -> str:
        """Records that the watch runs. Returns the text of a disk error, or an empty string."""
        if abs(now - self._last_alive) > MAX_SILENCE_S:
            self._began = now
        self._last_alive = now
        for incident in list(self._unsaved.values()):
            self.save(incident)
        return self._write("insert or replace into watched values (?, ?)", self._began, now)

    def close(self) -> None:
        if self._database:
            self._database.close()

    def _open(self) -> sqlite3.Connection:
        with LocalState(self._file, self._name).locked():  # creates the folder
            database = sqlite3.connect(database_path(self._file, self._name), isolation_level=None)
        try:
            _refuse_newer(database, database_path(self._file, self._name))
            database.executescript(_TABLES)
        except sqlite3.Error, NewerRecord:
            database.close()
            raise
        return database

    def _write(self, statement: str, *values: float | str | None) -> str:
        """Runs an SQL statement. Returns the text of its error, or an empty string."""
        try:
            self._database = self._database or self._open()
            self._database.execute(statement, values)
        except (sqlite3.Error, OSError, NewerRecord) as error:
            return str(error)
        return ""


class WatchedByService(RefusedError):
    """The service of ``redkeep watch --install`` holds the lock."""


@contextmanager
def watch_lock(file: Path, name: str) -> Iterator[None]:
    """Holds the lock that allows only one watch. Raises ``RefusedError`` if another watch has it.

    Two watches would send every message twice, and mix their histories. Raises ``NewerRecord`` for a newer history.
    """
    path = database_path(file, name)
    with suppress(sqlite3.Error, OSError):  # reported on the first write
        if path.exists():
            with closing(sqlite3.connect(path)) as database:
                _refuse_newer(database, path)
    try:
        with LocalState(file, name).locked():  # creates the folder
            lock = os.open(database_path(file, name).with_name("watch.lock"), os.O_RDWR | os.O_CREAT, 0o600)
    except OSError:  # continue without a history; the error is reported on the first write
        yield
        return
    stop_service = f"systemctl stop redkeep-watch-{name}"
    try:
        try:
            fcntl.flock(lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except BlockingIOError:
            what, holder = (
                tr("another redkeep watch already watches {name}", name=name),
                os.read(lock, 200).decode(),
            )
            if holder == stop_service:
                hint = tr(
                    "it runs as a service; see its output: journalctl -f -u redkeep-watch-{name}", name=name
                )
                raise WatchedByService(what, where=str(path), next=hint) from None
            raise RefusedError(
                what, where=str(path), next=tr("stop it first: {command}", command=holder)
            ) from None
        # The lock file says how to stop this watch. A service needs systemctl: systemd would restart it after a kill.
        is_service = "NOTIFY_SOCKET" in os.environ
        stop_command = stop_service if is_service else f"kill {os.getpid()}"
        with suppress(OSError):  # the disk might be full
            os.truncate(lock, 0)
            os.write(lock, stop_command.encode())
        yield
    finally:
        os.close(lock)


def database_path(file: Path, name: str) -> Path:
    return LocalState(file, name).folder / "history.sqlite"


def read(file: Path, name: str, since: float) -> tuple[list[Incident], list[Period]]:
    """Returns the incidents and the periods in which a watch ran, oldest first.

    Raises ``RedkeepError`` if there is no history.
    """
    incidents, watched = read_raw(file, name, since)
    last_alive = max((ended for _, ended in watched), default=0.0)
    if now() - last_alive > MAX_SILENCE_S:  # the watch has stopped: close its open incidents at that time
        for incident in incidents:
            if not incident.ended:
                incident.ended = max(last_alive, incident.began)
                for outage in incident.down:
                    outage.ended = incident.ended
                incident.cut_short = True
        incidents = [incident for incident in incidents if (incident.ended or 0) >= since]
    return incidents, watched


def read_raw(file: Path, name: str, since: float) -> tuple[list[Incident], list[Period]]:
    """Like ``read``, but leaves unfinished incidents open."""
    path = database_path(file, name)
    if not path.exists():
        raise RedkeepError(
            tr("redkeep watch has not run here yet"),
            where=str(path),
            next=tr(
                "for what has happened so far: {log}. To record outages from now on: {watch}",
                log=Run("log"),
                watch=Run("watch", "--install"),
            ),
        )
    with _reading(file, name) as database:
        rows = database.execute(  # an incident that began earlier may reach into the period
            "select facts from incident "
            "where began >= ?1 or coalesce(json_extract(facts, '$.ended'), ?1) >= ?1 order by began",
            (since,),
        )
        incidents = [Incident.from_json(json.loads(facts)) for (facts,) in rows]
        watched = database.execute(  # include the last run before ``since``: a gap might begin at its end
            "select began, ended from watched "
            "where began >= (select coalesce(max(began), 0) from watched where began <= ?) order by began",
            (since,),
        ).fetchall()
    stops = {
        ended for _, ended in watched
    }  # the next watch closes an outage at the time when the last one stopped
    for incident in incidents:
        incident.cut_short = not stops.isdisjoint([incident.ended, *(o.ended for o in incident.outages)])
    return incidents, watched


def read_alerts(file: Path, name: str) -> dict[str, Any]:
    """Returns what ``History.save_alerts`` stored. Raises ``RedkeepError`` if the history cannot be read."""
    if not database_path(file, name).exists():
        return {}
    with _reading(file, name) as database:
        row = _has_table(database, "alerts") and database.execute("select facts from alerts").fetchone()
        return dict(json.loads(row[0])) if row else {}


def read_metrics(file: Path, name: str, since: float, step: int) -> dict[int, list[Metrics]]:
    """Returns shard -> one row for each ``step`` seconds. Raises ``RedkeepError`` if the history cannot be read."""
    rows_by_shard: dict[int, list[Metrics]] = {}
    with _reading(file, name) as database:
        database.execute("pragma cache_size = -128")  # 128 KiB is enough: each page is read only once
        rows = database.execute(
            "select shard, time / ?1 * ?1, avg(commands), max(slowest), max(memory) "  # noqa: S608
            f"from {'period' if step == SUMMARY_STEP_S else 'minute'} where time >= ?2 group by 1, 2",
            (step, since),
        )
        for shard, time, commands, slowest, memory in rows:
            rows_by_shard.setdefault(shard, []).append((time, commands and round(commands), slowest, memory))
    return rows_by_shard


def read_traffic(file: Path, name: str, since: float, step: int) -> list[tuple[int, Traffic]]:
    """Returns one row for each ``step`` seconds, with average rates, and the highest of the other figures.

    Raises ``RedkeepError`` if the history cannot be read.
    """
    with _reading(file, name) as database:
        if not _has_table(database, "traffic"):  # an older watch wrote this history
            return []
        database.execute("pragma cache_size = -128")
        rows = database.execute(
            "select time / ?1 * ?1, avg(hits), avg(misses), avg(evictions), max(memory), max(connections), max(lag) "
            "from traffic where time >= ?2 group by 1",
            (step, since),
        )
        return [(time, Traffic(*figures)) for time, *figures in rows]


@contextmanager
def _reading(file: Path, name: str) -> Iterator[sqlite3.Connection]:
    path = database_path(file, name)
    try:
        with closing(sqlite3.connect(path)) as database:
            _refuse_newer(database, path)
            yield database
    except (sqlite3.Error, *MALFORMED) as error:
        raise RedkeepError(
            tr("the history cannot be used: {error}", error=error), where=str(path), next=HISTORY.repair
        ) from error


def _has_table(database: sqlite3.Connection, name: str) -> bool:
    return bool(database.execute("select 1 from sqlite_master where name = ?", (name,)).fetchone())


def _refuse_newer(database: sqlite3.Connection, path: Path) -> None:
    HISTORY.refuse_newer(database.execute("pragma user_version").fetchone()[0], str(path))
