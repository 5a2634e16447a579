"""Runs a temporary PostgreSQL server of the same major version on a copy of the old data, without the old settings.

Writes one dump per database, and reports for each table whether it is complete. The server runs in a sandbox without
network, where ``sandbox_dir`` appears as ``/work`` (see ``server.py``).
"""

from __future__ import annotations

import re
import struct
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Any

from redkeep.messages import tr
from redkeep.model.events import Emit, Progress
from redkeep.rescue.databases.datadir import DataDirectory
from redkeep.rescue.databases.result import INCONSISTENT_COPY, DumpResult, Schema, Table, display_name
from redkeep.rescue.databases.server import (
    DatabaseServer,
    ServerError,
    Write,
    find_program,
    first_error,
    folders_to_search,
    page_starts,
)
from redkeep.rescue.disk.tree import Tree, to_bytes
from redkeep.rescue.inspection.databases import describe_postgres, postgres_directories
from redkeep.rescue.output import open_private
from redkeep.rescue.sandbox import user

_SAFE_SETTINGS = {
    "listen_addresses": "",
    "unix_socket_directories": "/work",
    "hba_file": "/work/trust",
    "config_file": "/work/empty",
    "ident_file": "/work/empty",
    "dynamic_shared_memory_type": "mmap",
    "shared_buffers": "64MB",
    "max_prepared_transactions": "1000",
    "autovacuum": "off",
    "archive_mode": "off",
    "fsync": "off",
    "lc_messages": "C",
    "log_timezone": "GMT",
    "logging_collector": "off",
}
#: Overrides settings of databases and roles (ALTER DATABASE ... SET) that could load libraries or block the dump.
#: ``session_replication_role=replica`` disables ordinary triggers, which an intruder can also put on system tables.
_SESSION_OPTIONS = (
    "-c session_preload_libraries= -c local_preload_libraries= -c default_transaction_read_only=off "
    "-c statement_timeout=0 -c search_path=pg_catalog -c session_replication_role=replica"
)
_PAGE_BYTES = 8192
#: Program directories of Debian's and PostgreSQL's own packages. ``{}`` is the major version.
_BIN_DIRS = ("/usr/lib/postgresql/{}/bin", "/usr/pgsql-{}/bin", "/usr/local/pgsql-{}/bin")
#: Replaces missing locales. It sorts differently, but that affects only text indexes, which a dump does not read.
_C_LOCALE = Path("/usr/lib/locale/C.utf8")
#: The files that are not copied: settings, logs and runtime files. The files ``NUMBER_init`` are not copied either,
#: because crash recovery would then erase the unlogged tables (reinit.c). Recovery still recreates such a file from the
#: write-ahead log (WAL) if its table was created or truncated after the last checkpoint.
_EXCLUDED = re.compile(
    rb"(?:postmaster\.(?:pid|opts)|[^/]+\.(?:conf|signal|crt|key|pem)|log/.*|pg_log/.*|pg_stat_tmp/.*|.*/pgsql_tmp/.*)|"
    rb"(?:.*/)?\d+_init(?:\.\d+)?",
    re.DOTALL,
)


class Postgres(DatabaseServer):
    RECOVERY_MODES = ("", tr("without its write-ahead log"))
    LOAD = "psql -f data/NAME.sql postgres"
    VERIFY = "psql -X -A -t -q -f verify.sql postgres | diff verify.expected - && echo the same"
    #: the name of the first superuser, which varies between installations
    superuser = ""
    #: the locales that the data needs and that this machine lacks
    _missing_locales: frozenset[str] = frozenset()
    find_datadirs = staticmethod(postgres_directories)
    describe = staticmethod(describe_postgres)

    @staticmethod
    def select_files(tree: Tree, datadir: DataDirectory) -> None:
        datadir.select_files(tree, lambda name: not _EXCLUDED.fullmatch(name))

    @staticmethod
    def program_folders(description: Mapping[str, Any], server: str) -> list[Path]:
        paths = folders_to_search(server, [Path(place.format(description["version"])) for place in _BIN_DIRS])
        paths = [folder for folder in paths if find_program([folder], "postgres")]
        return paths if description["version"] and find_program(paths, "pg_dumpall") else []

    @staticmethod
    def install_hint(description: Mapping[str, Any]) -> tuple[str, str]:
        version = description["version"] or "VERSION"
        name = f"postgresql-{version}"
        return name, f"micromamba create -y -p {name} -c conda-forge postgresql={version} && "

    @staticmethod
    def max_page_lsn(name: bytes, data: bytes, offset: int) -> int:
        """Returns the highest LSN (log sequence number) of the pages in a chunk of a file.

        A page begins with its LSN in two halves, and has its size and version at offset 18 (``bufpage.h``).
        """
        if not name.startswith((b"base/", b"global/", b"pg_tblspc/")):
            return 0
        headers = [data[start : start + 20] for start in page_starts(data, offset, _PAGE_BYTES)]
        lsns = [struct.unpack("<II", header[:8]) for header in headers if header[18:] == b"\x04\x20"]
        return max((high << 32 | low for high, low in lsns), default=0)

    @property
    def major(self) -> int:
        return int(self.datadir.description["version"].partition(".")[0])

    def prepare_sandbox(self) -> None:
        (self.sandbox_dir / "passwd").write_text(f"postgres:x:{user()}:{user()}::/work:/bin/sh\n")
        (self.sandbox_dir / "trust").write_text("local all all trust\n")
        (self.sandbox_dir / "empty").touch()
        (self.sandbox_dir / "locale").mkdir()
        for name in self._missing_locales:
            (self.sandbox_dir / "locale" / name).symlink_to(_C_LOCALE)

    def _command(self, name: str, *arguments: str, **variables: str) -> list[str]:
        assignments = [f"{key}={value}" for key, value in variables.items()]
        return ["env", "LOCPATH=/work/locale", *assignments, self.program_path(name), *arguments]

    def start(self) -> None:
        if self.recovery_mode:  # discard the WAL and use the data files as they are
            name = "pg_resetwal" if find_program(self.folders, "pg_resetwal") else "pg_resetxlog"
            # A server that stopped with a PANIC error does not delete this file.
            self.run_client(["/bin/rm", "-f", "/work/data/postmaster.pid"])
            self.run_client(self._command(name, "-f", "/work/data"))
        options = [word for key, value in _SAFE_SETTINGS.items() for word in ("-c", f"{key}={value}")]
        if self.major >= 17:
            # Since version 17, an event trigger can run at every login.
            options += ["-c", "event_triggers=off"]
        if not self.superuser:
            self._recover_single_user(options)
        self.launch(self._command("postgres", "-D", "/work/data", *options), self._is_ready)

    def _is_ready(self) -> bool:
        return (self.sandbox_dir / ".s.PGSQL.5432").exists() and "ready to accept connections" in self.log

    def _recover_single_user(self, options: list[str]) -> None:
        """Runs crash recovery in single-user mode, and finds the name of the superuser.

        Tries again as long as each attempt reports a new missing locale or a new conflicting file.
        """
        argv = self._command("postgres", "--single", "-D", "/work/data", *options, "template1")
        query = b"SELECT 'superuser=' || rolname FROM pg_authid WHERE oid = 10\n"
        known_conflicts: set[str] = set()
        while not self.superuser:
            out, error = bytearray(), ""
            try:
                self.run_client(argv, out.extend, query)
            except ServerError as failed:
                error = str(failed)
            stderr = self.errors
            locales = set(re.findall(r'LC_\w+ "([A-Za-z][\w.@-]*)", +which is not recognized', stderr))
            # A conflict means that this attempt recreated a NUMBER_init file from the WAL. The next attempt finds that
            # file, and removes the conflicting files by itself.
            conflicts = set(re.findall(r'could not create file "([^"]+)": File exists', stderr))
            if match := re.search(rb'= "superuser=(.*)"\t\(typeid', out):
                self.superuser = match[1].decode("utf-8", "surrogateescape")
            elif conflicts <= known_conflicts and (
                locales <= self._missing_locales or not _C_LOCALE.exists()
            ):
                raise ServerError(error or first_error(stderr, 0))
            known_conflicts |= conflicts
            self._missing_locales |= locales
            self.new_sandbox()

    def _run_on_database(
        self,
        command: Sequence[str],
        database: str,
        write: Write,
        sql: str = "",
        *,
        ignore_damage: bool = False,
    ) -> None:
        """Runs a client program, such as psql, with ``sql`` as its input.

        The user and the database are passed in environment variables, because a name in an argument could be
        misread as an option.
        """
        options = "-c zero_damaged_pages=on -c ignore_checksum_failure=on" if ignore_damage else ""
        variables = {"PGHOST": "/work", "PGUSER": self.superuser, "PGDATABASE": database}
        argv = self._command(
            *command, **variables, PGCLIENTENCODING="UTF8", PGOPTIONS=f"{options} {_SESSION_OPTIONS}"
        )
        with self.restart_after_crash():
            self.run_client(argv, write, to_bytes(sql))

    def rows(
        self,
        database: str,
        queries: str,
        columns: int,
        *,
        skip_errors: bool = False,
        ignore_damage: bool = False,
    ) -> list[tuple[str, ...]]:
        """Runs the queries, and returns their rows as text. Each row must have ``columns`` values. Raises ``ServerError``.

        If ``skip_errors`` is true, failing queries are skipped, and their messages are in ``self.errors``.
        """
        out = bytearray()
        flags = ["-X", "-A", "-t", "-q", "-z", "-0", "-v", f"ON_ERROR_STOP={'off' if skip_errors else 'on'}"]
        self._run_on_database(["psql", *flags], database, out.extend, queries, ignore_damage=ignore_damage)
        values = out.decode("utf-8", "surrogateescape").split("\0")[:-1]
        return list(zip(*[iter(values)] * columns, strict=True))  # group the values into rows

    def dump(self, write: Write, database: str, options: Sequence[str], *, ignore_damage: bool) -> None:
        """Dumps one database. Raises ``ServerError``, possibly after partial output."""
        # Every server already has the database "postgres", and the command in ``LOAD`` connects to it.
        if database != "postgres":
            options = ["--create", *options]
        self._run_on_database(
            ["pg_dump", "--no-tablespaces", *options], database, write, ignore_damage=ignore_damage
        )

    def dump_roles(self) -> bytes:
        """Dumps all roles. Omits ``CREATE ROLE postgres``, because a new server already has that role."""
        out = bytearray()
        self._run_on_database(["pg_dumpall", "--roles-only"], "template1", out.extend)
        return bytes(out).replace(b"\nCREATE ROLE postgres;\n", b"\n")


#: Makes the text form of values independent of the server's version and settings. GMT needs no time zone files.
STABLE_OUTPUT = """\
SET client_min_messages = error;
SET search_path = pg_catalog;
SET extra_float_digits = 3;
SET timezone = 'GMT';
SET datestyle = 'ISO, YMD';
SET intervalstyle = 'postgres';
SET bytea_output = 'hex';
"""
_FROM_USER_TABLES = """\
FROM pg_class c JOIN pg_namespace n ON n.oid = c.relnamespace
WHERE c.relkind = 'r' AND n.nspname !~ '^pg_' AND n.nspname <> 'information_schema'
ORDER BY n.nspname::text COLLATE "C", c.relname::text COLLATE "C"
"""
#: One row per table: its quoted name, and whether its changes go to the WAL ("f" for an UNLOGGED table).
TABLES = f"""\
SELECT format('%I.%I', n.nspname, c.relname), c.relpersistence = 'p'
{_FROM_USER_TABLES};
"""
#: One row per table: its name, row count, and an order-independent checksum.
CONTENTS = f"""\
SELECT format('SELECT %L, count(*), coalesce(sum((''x'' || left(md5(t::text), 15))::bit(60)::bigint), 0) FROM ONLY %s t',
  format('%I.%I', n.nspname, c.relname), format('%I.%I', n.nspname, c.relname))
{_FROM_USER_TABLES}\\gexec
"""  # noqa: S608
#: Finds code that an intruder might have added: untrusted functions, file or command access, event triggers.
SUSPICIOUS_CODE = """\
SELECT format('function %I.%I (%s)', n.nspname, p.proname, l.lanname),
  CASE WHEN l.lanpltrusted THEN 'it reads or writes files, or builds and runs commands'
    ELSE 'it can do anything on the host' END
FROM pg_proc p JOIN pg_namespace n ON n.oid = p.pronamespace JOIN pg_language l ON l.oid = p.prolang
WHERE p.oid >= 16384 AND NOT EXISTS (SELECT FROM pg_depend d WHERE d.objid = p.oid AND d.deptype = 'e')
  AND (NOT l.lanpltrusted OR
    p.prosrc ~* '\\m(from|to)\\s+program\\M|\\mexecute\\M|lo_export|lo_import|pg_read_|pg_ls_dir|dblink');
SELECT format('event trigger %I', evtname), 'it runs when tables are created or changed' FROM pg_event_trigger t
WHERE NOT EXISTS (SELECT FROM pg_depend d WHERE d.objid = t.oid AND d.deptype = 'e');
"""
DATABASES = "SELECT datname FROM pg_database WHERE datname <> 'template0' ORDER BY datname;"
SUPERUSERS = "SELECT rolname, 'a superuser' FROM pg_roles WHERE rolsuper AND oid <> 10 ORDER BY rolname;"
#: Runs on the copy. Removes the passwords, which an intruder might know, and allows connections to every database.
UNLOCK = """\
UPDATE pg_authid SET rolpassword = NULL;
UPDATE pg_database SET datallowconn = true WHERE datname <> 'template0';
"""
#: The main file of a table, which is named after a number.
_TABLE_FILE = re.compile(rb"base/\d+/(\d+)")
#: Lower numbers belong to system tables (transam.h).
_FIRST_USER_TABLE = 16384


def dump(server: Postgres, result: DumpResult, emit: Emit) -> str:
    """Dumps all databases and returns the server's version. Raises ``ServerError`` if nothing can be read."""
    lsn = "pg_current_wal_lsn()" if server.major >= 10 else "pg_current_xlog_location()"
    ((wal_end,),) = server.rows("template1", f"SELECT {lsn} - '0/0'", 1)
    databases = [name for (name,) in server.rows("template1", UNLOCK + DATABASES, 1)]
    result.to_review += [("accounts.sql", tr("roles without their passwords; load it first"))]
    result.to_review += [(role, tr(why)) for role, why in server.rows("template1", SUPERUSERS, 2)]
    for number, name in enumerate(databases):
        emit(
            Progress(
                tr("dumping {display_name}", display_name=display_name(name)),
                number,
                len(databases),
                "databases",
            )
        )
        try:
            schema = _dump_database(server, name, result, inconsistent=server.max_lsn > int(wal_end))
            for what, why in server.rows(name, SUSPICIOUS_CODE, 2):
                result.to_review.append((f"{name}: {what}", tr(why)))
        except ServerError as error:
            result.left_out.append((tr("database {name}", name=name), str(error)))
            continue
        if schema.tables or name not in ("postgres", "template1"):
            result.schemas.append(schema)
        else:
            schema.file(exact=True).unlink(missing_ok=True)
            schema.file(exact=False).unlink(missing_ok=True)
    if server.recovery_mode:
        why = tr("it could not be replayed: recent changes are missing")
        result.left_out.append((tr("the write-ahead log"), why))
    matches = [_TABLE_FILE.fullmatch(file.name) for file in server.datadir.files if file.data_bytes]
    has_table_files = any(int(match[1]) >= _FIRST_USER_TABLE for match in matches if match)
    if has_table_files and not any(schema.tables for schema in result.schemas):
        result.left_out.append(
            (tr("files of tables below base/"), tr("the server lists no table for these files"))
        )
    with open_private(result.folder / "accounts.sql", "a+b") as out:
        out.write(server.dump_roles())
    return f"PostgreSQL {server.datadir.description['version']}"


def _dump_database(server: Postgres, name: str, result: DumpResult, *, inconsistent: bool) -> Schema:
    """Checks each table and dumps the database. ``inconsistent`` is true if data pages are newer than the WAL."""
    problem = ""
    if server.recovery_mode:
        problem = tr("read without the write-ahead log: recent changes may be missing or partial")
    elif inconsistent:
        problem = INCONSISTENT_COPY
    elif server.datadir.unreadable_bytes:
        problem = tr("part of its files cannot be read")
    tables = server.rows(name, TABLES, 2)
    intact_tables = server.rows(name, STABLE_OUTPUT + CONTENTS, 3, skip_errors=True)
    error = first_error(server.errors, 0)
    checksums = {table: (int(rows), contents) for table, rows, contents in intact_tables}
    readable = set(checksums)
    if len(checksums) < len(tables):
        salvaged = server.rows(name, STABLE_OUTPUT + CONTENTS, 3, skip_errors=True, ignore_damage=True)
        readable = {table for table, _, _ in salvaged}
    schema = Schema(name, result.folder)
    for table, logged in tables:
        rows, contents = checksums.get(table, (None, ""))
        entry = Table(table, rows=rows, contents=contents)
        schema.tables.append(entry)
        if problem:
            entry.add_problem(problem)
        if table not in checksums:
            why = tr("damaged: {error}; the damaged pages are left out", error=error)
            entry.add_problem(why, "uncertain" if table in readable else "lost")
        elif logged == "f" and server.datadir.description["state"] == "crashed":
            entry.add_problem(tr("an unlogged table: recent changes, or all of its rows, may be missing"))
    exact = not problem and len(checksums) == len(tables)
    options = [f"--exclude-table-data={table}" for table, _ in tables if table not in readable]
    with open_private(schema.file(exact=exact), "a+b") as out:
        server.dump(out.write, name, options, ignore_damage=not exact)
    if all(table.state == "exact" for table in schema.tables) and re.fullmatch(r"[\w -]+", name):
        result.verify += f'\\connect "{name}"\n{STABLE_OUTPUT}{CONTENTS}'
        result.expected += "".join("|".join(row) + "\n" for row in intact_tables)
    return schema
