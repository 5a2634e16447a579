"""Runs a temporary MySQL or MariaDB server on a copy of the old data, without the old accounts, plugins or settings.

The server runs in a sandbox without network, where ``sandbox_dir`` appears as ``/work`` (see ``server.py``).
"""

from __future__ import annotations

import math
import os
import re
import struct
import subprocess
from collections.abc import Mapping
from pathlib import Path
from types import MappingProxyType
from typing import Any

import pymysql

from redkeep.errors import EngineError
from redkeep.messages import tr
from redkeep.rescue.databases.datadir import DataDirectory
from redkeep.rescue.databases.server import (
    DatabaseServer,
    ServerError,
    Write,
    find_program,
    folders_to_search,
    page_starts,
)
from redkeep.rescue.disk.tree import Tree, is_file, text_of, to_bytes
from redkeep.rescue.inspection.databases import (
    BINARY_LOG,
    describe_mysql,
    is_mysql_directory,
    mysql_directories,
)
from redkeep.rescue.inspection.diskscan import DiskScan

#: These options work with every version, because a server ignores an unknown option that starts with ``--loose-``.
_SAFE_OPTIONS = [
    "--no-defaults",
    "--datadir=/work/data",
    "--tmpdir=/work/tmp",
    "--socket=/work/s",
    "--pid-file=/work/pid",
    "--plugin-dir=/work/none",
    "--secure-file-priv=/work/none",
    "--skip-networking",
    "--skip-grant-tables",
    "--skip-symbolic-links",
    "--skip-slave-start",
    "--skip-external-locking",
    "--local-infile=0",
    "--skip-name-resolve",
    "--sql-mode=",
    "--max-allowed-packet=1G",
    "--net-write-timeout=86400",
    "--wait-timeout=2000000",
    "--default-time-zone=+00:00",
    "--loose-event-scheduler=OFF",
    "--loose-performance-schema=0",
    "--loose-innodb-buffer-pool-load-at-startup=0",
    "--loose-mysqlx=0",
    "--loose-innodb-buffer-pool-dump-at-shutdown=0",
    "--loose-innodb-use-native-aio=0",
    "--loose-feedback=OFF",
    "--loose-persisted-globals-load=0",
    "--loose-log-error-verbosity=3",
]
_USER = "redkeep"
IMPORT_HINT = tr(
    "the rows are still in the .ibd files. On a server of the same version, for each table: run its original CREATE TABLE, "
    "ALTER TABLE ... DISCARD TABLESPACE, copy the .ibd file into the schema's folder, ALTER TABLE ... IMPORT TABLESPACE"
)
#: Options of the dump program. ``--compact`` suppresses its SET lines, because ``mysqldump.py`` writes the necessary ones.
_DUMP_OPTIONS = [
    "--no-defaults",
    f"--user={_USER}",
    "--socket=/work/s",
    "--compact",
    "--hex-blob",
    "--skip-lock-tables",
    "--no-tablespaces",
    "--loose-set-gtid-purged=OFF",
    "--max-allowed-packet=1G",
    "--default-character-set=utf8mb4",
]
#: The first line of MariaDB's dumps, which MySQL's client mistakes for a command.
_MARIADB_FIRST_LINE = b"/*M!999999\\- enable the sandbox mode */ \n"
#: Exceptions caused by a malformed reply.
_PROTOCOL_ERRORS = (OSError, ValueError, LookupError, TypeError, AssertionError, struct.error)
#: Matches data files, but no configuration files.
_DATA_FILES = re.compile(
    rb"ibdata\w*|ib_logfile\d+|undo[\w.]*|aria_log[\w.]*|[\w.-]+\.ib[du]|tc\.log|ddl_recovery[\w.-]*\.log|"
    rb"#ib_\w+\.dblwr|#innodb_redo/#ib_redo\d+(?:_tmp)?|"
    rb"[^/]+/(?:db\.opt|[^/]+\.(?:frm|ibd|MYD|MYI|MAD|MAI|CSV|CSM|ARZ|ARM|ARN|MRG|TRG|TRN|par|sdi|cfg))",
    re.DOTALL,
)
#: A data directory has at least one of these files.
_MARKER_FILES = (b"/ibdata1", b"/mysql.ibd", b"/mysql/user.frm", b"/mysql/global_priv.frm", b"/mysql/db.frm")
#: Option -> the pattern that finds its correct value in the log, after the server has failed with a wrong value.
_OPTIONS_FROM_LOG = {
    "--lower-case-table-names=": r"data dictionary \('([12])'\)",
    "--innodb-page-size=": r"uses page size (\d+), but",
}
#: (first MySQL version, first version that is too new, the conda-forge version that reads the data of this range).
#: MySQL 8.4 and 9 can also run crash recovery for earlier versions, but not for redo logs from before 8.0.30.
_CONDA_VERSIONS = (((5, 7), (5, 8), "5.7"), ((8, 0, 30), (8, 4), "8.4"), ((8, 4), (math.inf,), "9"))
_PAGE_BYTES = 16384  # InnoDB's default
_BIN_DIRS = [Path(p) for p in ("/usr/sbin", "/usr/bin", "/usr/libexec", "/usr/local/sbin", "/usr/local/bin")]


class MySQL(DatabaseServer):
    RECOVERY_MODES = ("", *(f"--innodb-force-recovery={level}" for level in range(1, 7)))
    LOAD = "mariadb < data/SCHEMA.sql"
    VERIFY = "mariadb --batch --skip-column-names < verify.sql | diff verify.expected - && echo the same"
    _connection: Any = None
    _extra_options: Mapping[str, str] = MappingProxyType({"--lower-case-table-names=": "0"})
    find_datadirs = staticmethod(mysql_directories)

    @staticmethod
    def describe(scan: DiskScan, path: bytes) -> dict[str, Any] | None:
        has_marker = any(is_file(scan.tree, path + name) for name in _MARKER_FILES)
        return describe_mysql(scan, path) if has_marker and is_mysql_directory(scan.tree, path) else None

    @staticmethod
    def select_files(tree: Tree, datadir: DataDirectory) -> None:
        datadir.select_files(tree, _should_copy)
        # Crash recovery needs the last binary logs. A transaction is committed as soon as it is in the binary log,
        # and the redo log records the commit only later (XA recovery).
        logs = [path for path in map(to_bytes, datadir.description["binary_logs"]) if is_file(tree, path)]
        for path in logs[-2:]:
            directory, _, name = path.rpartition(b"/")
            if directory == logs[-1].rpartition(b"/")[0]:
                datadir.add(tree, path, name, tree.stat(path))

    @staticmethod
    def program_folders(description: Mapping[str, Any], server: str) -> list[Path]:
        paths = folders_to_search(server, _BIN_DIRS)
        mysqld = find_program(paths, "mariadbd", "mysqld")
        if Path(server).is_file():
            mysqld = Path(server).resolve() if os.access(server, os.X_OK) else None
            paths += [] if find_program(paths, "mariadb-dump", "mysqldump") else _BIN_DIRS
        if mysqld is None or find_program(paths, "mariadb-dump", "mysqldump") is None:
            return []
        major = int(description["version"].partition(".")[0] or 0)
        if description["flavor"] == "MySQL" and major >= 8:  # MariaDB cannot read this data
            version = subprocess.run([mysqld, "--version"], capture_output=True, timeout=60).stdout
            return [] if b"MariaDB" in version else paths
        return paths

    @staticmethod
    def install_hint(description: Mapping[str, Any]) -> tuple[str, str]:
        flavor, version = description["flavor"].lower(), description["version"] or "VERSION"
        number = tuple(map(int, re.findall(r"\d+", version)))
        site = f"https://archive.mariadb.org/mariadb-{version}/"
        if flavor == "mysql":
            site = "https://downloads.mysql.com/archives/community/"
            for first, end, series in _CONDA_VERSIONS:
                if first <= number < end:
                    name = f"mysql-{series}"
                    return name, f"micromamba create -y -p {name} -c conda-forge mysql={series} && "
        name = f"{flavor}-{version}"
        return f"{name}-*/", tr(
            "unpack {name}-linux*-x86_64.tar.* from {site} here, then run: ", name=name, site=site
        )

    @staticmethod
    def max_page_lsn(name: bytes, data: bytes, offset: int) -> int:
        """Each page has its log sequence number (LSN) at offset 16, and the lower half again at its end (fil0types.h)."""
        if not (name.endswith(b".ibd") or name.startswith((b"ibdata", b"undo"))):
            return 0
        pages = [data[start : start + _PAGE_BYTES] for start in page_starts(data, offset, _PAGE_BYTES)]
        return max((int.from_bytes(p[16:24], "big") for p in pages if p[20:24] == p[-4:]), default=0)

    @property
    def inconsistent(self) -> bool:
        """Whether a page is newer than the end of the redo log. This means that the files were copied at different times."""
        log_ends = re.findall(r"scanned up to log sequence number (\d+)", self.recovery_log)
        log_ends = log_ends or re.findall(r"started; log sequence number (\d+)", self.recovery_log)
        log_end = int(log_ends[-1]) if log_ends else self.max_lsn
        return "is in the future" in self.recovery_log or self.max_lsn > log_end

    def prepare_sandbox(self) -> None:
        for name in ("tmp", "none"):
            (self.sandbox_dir / name).mkdir(mode=0o700)
        index = "".join(f"/work/data/{name}\n" for name in self.binlogs)
        (self.sandbox_dir / "binlog.index").write_text(index)

    @property
    def binlogs(self) -> list[str]:
        return [os.fsdecode(file.name) for file in self.datadir.files if BINARY_LOG.fullmatch(file.name)]

    @property
    def recovery_level(self) -> int:
        """The value of ``innodb_force_recovery``."""
        return int(self.recovery_mode[-1:] or 0)

    @property
    def lacks_ibdata(self) -> bool:
        """Whether the system tablespace is missing. Without it, InnoDB cannot find its tables."""
        return not any(file.name.startswith(b"ibdata") for file in self.datadir.files)

    def recover(self, tree: Tree) -> list[dict[str, Any]]:
        try:
            return super().recover(tree)
        except ServerError:
            if not self.lacks_ibdata:
                raise
            where = f"{text_of(self.datadir.path)}/ibdata1"
            raise EngineError(tr("the file is missing"), where=where, next=IMPORT_HINT) from None

    def start(self) -> None:
        self._connection = None
        if self.lacks_ibdata:  # delete InnoDB's logs, so that the server can start and read other tables
            self.run_client(["/bin/sh", "-c", "rm -f /work/data/ib*"])
        basedir = self.folders[0].parent
        program = str(self.program or self.program_path("mariadbd", "mysqld"))
        argv = [program, *_SAFE_OPTIONS, *filter(None, [self.recovery_mode])]
        argv += _innodb_options(self.datadir)
        argv += [option + value for option, value in self._extra_options.items()]
        argv += [] if basedir.is_relative_to("/usr") else [f"--basedir={basedir}"]
        may_have_crashed = self.datadir.description["state"] != "clean"
        is_first_normal_start = not self.recovery_mode and not self.recovery_log
        if self.binlogs and may_have_crashed and is_first_normal_start:
            prefix = self.binlogs[-1].rpartition(".")[0]
            argv += [f"--log-bin=/work/data/{prefix}", "--log-bin-index=/work/binlog.index", "--server-id=1"]
        else:
            argv += ["--loose-skip-log-bin"]
        try:
            self.launch(argv, self._is_ready)
        except ServerError:
            # Try again if the log asks for an option value that we have not passed yet.
            required = {
                option: match[1]
                for option, pattern in _OPTIONS_FROM_LOG.items()
                if (match := re.search(pattern, self.log))
            }
            if required.items() <= self._extra_options.items():
                raise
            self._extra_options = {**self._extra_options, **required}
            self.restart()
        self.recovery_log = self.recovery_log or self.log

    def _is_ready(self) -> bool:
        try:
            self._connection = self._connect()
        except pymysql.MySQLError, OSError:
            return False
        return True

    def _connect(self) -> Any:
        """Connects through /proc, because a socket path is limited to 107 bytes (unix(7))."""
        descriptor = os.open(self.sandbox_dir, os.O_PATH | os.O_DIRECTORY)
        try:
            return pymysql.connect(
                unix_socket=f"/proc/self/fd/{descriptor}/s",
                user=_USER,
                charset="utf8mb4",
                use_unicode=False,
                conv={},  # values from the server stay bytes
                autocommit=None,  # PyMySQL needs a converter to set it
                connect_timeout=5,
                init_command="SET SESSION time_zone='+00:00', SESSION sql_mode='', SESSION autocommit=1",
            )
        finally:
            os.close(descriptor)

    def rows(self, query: str, *arguments: str) -> list[tuple[str, ...]]:
        """Returns the rows of a query as text. ``%s`` marks an argument. Raises ``ServerError``."""
        for argument in arguments:
            value = to_bytes(argument).hex()
            query = query.replace("%s", f"X'{value}'" if value else "''", 1)
        with self.restart_after_crash(), self.watchdog():
            try:
                if self._connection is None or not self._connection.open:
                    self._connection = self._connect()
                with self._connection.cursor() as cursor:
                    cursor.execute(to_bytes(query))
                    return [tuple(map(_value_text, row)) for row in cursor.fetchall()]
            except (pymysql.MySQLError, *_PROTOCOL_ERRORS) as error:
                message = tr("invalid reply from the temporary server ({kind})", kind=type(error).__name__)
                if isinstance(error, pymysql.MySQLError) and len(error.args) > 1:
                    message = " ".join(_value_text(error.args[1]).split())[:300]
                raise ServerError(self.failure_reason(message)) from None

    def dump(self, write: Write, *options: str, size: int | None = None) -> None:
        """Runs the dump program with these options. Raises ``ServerError``, possibly after partial output."""
        argv = [self.program_path("mariadb-dump", "mysqldump"), *_DUMP_OPTIONS, *options]
        with self.restart_after_crash():
            self.run_client(argv, lambda data: write(data.removeprefix(_MARIADB_FIRST_LINE)), size=size)

    def make_routines_visible(self) -> None:
        """Makes the server list its stored routines and events. Might upgrade the system tables, and restarts MariaDB.

        MariaDB lists them only if its system tables have the current format and its grant tables are active.
        """
        try:
            self.rows("SHOW FUNCTION STATUS")
        except ServerError:
            argv = [self.program_path("mariadb-upgrade", "mysql_upgrade"), "--no-defaults", f"--user={_USER}"]
            with self.restart_after_crash():
                self.run_client([*argv, "--socket=/work/s", "--upgrade-system-tables", "--force"])
        if "MariaDB" in self.rows("SELECT VERSION()")[0][0]:
            self.rows("FLUSH PRIVILEGES")
            self.rows(f"CREATE OR REPLACE USER {_USER}@localhost")
            self.rows(f"GRANT ALL ON *.* TO {_USER}@localhost")
            self._extra_options = {**self._extra_options, "--skip-grant-tables=": "0"}
            self.restart()

    def stop(self) -> None:
        if self._connection is not None and self._connection.open:
            self._connection.close()
        self._connection = None
        super().stop()


def _value_text(value: Any) -> str:
    """Converts a value from the server to text without losing bytes."""
    if isinstance(value, bytes):
        return value.decode("utf-8", "surrogateescape")
    return "" if value is None else str(value)


def _should_copy(name: bytes) -> bool | str:
    if name.endswith((b".isl", b".sym")):
        return tr("this file points to another directory, which is not copied")
    return bool(_DATA_FILES.fullmatch(name))


def _innodb_options(datadir: DataDirectory) -> list[str]:
    """Returns the server options that describe the system tablespace, old redo log and undo files."""
    sizes = {os.fsdecode(file.name): file.size for file in datadir.files if b"/" not in file.name}

    def numbered(prefix: str) -> list[str]:
        return [name for name in sizes if re.fullmatch(rf"{prefix}\d+", name)]

    configured = ""
    for setting in datadir.description["settings"]:
        if re.search("innodb[-_]data[-_]file[-_]path$", setting["key"]):
            configured = setting["value"]
    ibdata = [name for part in configured.split(";") if (name := part.split(":")[0].strip()) in sizes]
    ibdata = ibdata or sorted(numbered("ibdata"), key=lambda name: int(name.removeprefix("ibdata")))
    options = []
    if ibdata:
        parts = [f"{name}:{sizes[name] >> 20}M" for name in ibdata]
        options.append("--innodb-data-file-path=" + ";".join(parts) + ":autoextend")
    if logs := numbered("ib_logfile"):
        options.append(f"--loose-innodb-log-file-size={sizes[logs[0]]}")
        options.append(f"--loose-innodb-log-files-in-group={len(logs)}")
    if undo := numbered("undo"):
        options.append(f"--loose-innodb-undo-tablespaces={len(undo)}")
    return options
