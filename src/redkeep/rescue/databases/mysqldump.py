"""Dumps a rescued MySQL server, and reports for each table whether it is complete.

``data/SCHEMA.sql`` has the "exact" tables, which are known to be complete and unchanged. ``uncertain/SCHEMA.sql`` has
the other tables, which might lack changes or contain uncommitted rows. ``code/SCHEMA.sql`` has views, triggers, routines
and events, which might contain an intruder's back doors.
"""

from __future__ import annotations

import re
from collections import Counter

from redkeep.messages import joined, tr, tr_in
from redkeep.model.events import Emit, Progress
from redkeep.rescue.databases.mysql import IMPORT_HINT, MySQL
from redkeep.rescue.databases.result import (
    INCONSISTENT_COPY,
    DumpResult,
    Schema,
    Table,
    display_name,
    file_name,
)
from redkeep.rescue.databases.server import ServerError
from redkeep.rescue.disk.tree import text_of, to_bytes
from redkeep.rescue.inspection.databases import decode_name
from redkeep.rescue.output import open_private

_SYSTEM_SCHEMAS = ("mysql", "information_schema", "performance_schema", "sys")
#: InnoDB's crash recovery does not cover the tables of these storage engines, so they are always checked.
_CHECKED_ENGINES = {"MyISAM", "Aria", "CSV", "ARCHIVE"}
_NOT_CLOSED = "client is using or hasn't closed the table properly"
_SESSION_SETUP = (
    "SET NAMES utf8mb4;\nSET time_zone = '+00:00', foreign_key_checks = 0, unique_checks = 0;\n"
    "SET sql_mode = 'NO_AUTO_VALUE_ON_ZERO';\n"
)
_CODE_HEADER = (
    "-- This code is from a server that may have been broken into. Read it before you run it.\n"
    "-- Each object runs with the rights of its DEFINER. Events run automatically.\n"
)
_ACCOUNTS_HEADER = (
    "-- Delete accounts that you do not know. Global privileges (ON *.*) are left out.\n"
    "-- Then run for each account: ALTER USER `name`@`host` IDENTIFIED BY 'new password' ACCOUNT UNLOCK;\n"
)
_BUILTIN_USERS = ("root", "mysql.sys", "mysql.session", "mysql.infoschema", "mariadb.sys", "debian-sys-maint")
#: Each table of ``information_schema`` that lists stored code -> the prefix of its column names.
_CODE_TABLES = {"views": "table", "triggers": "trigger", "routines": "routine", "events": "event"}
_WHERE_TABLE = "WHERE table_schema = %s AND table_name = %s"


def dump(server: MySQL, result: DumpResult, emit: Emit) -> str:
    """Dumps all schemas and returns the server's version. Raises ``ServerError`` if nothing can be read."""
    ((version,),) = server.rows("SELECT VERSION()")
    _record_recovery(server, result)
    query = "SELECT schema_name, default_character_set_name, default_collation_name FROM information_schema.schemata"
    schemas = sorted(row for row in server.rows(query) if row[0].lower() not in _SYSTEM_SCHEMAS)
    # The keys of sizes and partly_unreadable are (schema, table). The key None stands for the files that all tables share.
    sizes: Counter[tuple[str, str] | None] = Counter()
    partly_unreadable = set()
    for file in server.datadir.files:
        sizes[_table_of(file.name)] += file.size
        if file.path in server.datadir.unreadable_bytes and file.data_bytes:
            partly_unreadable.add(_table_of(file.name))
    for number, (name, charset, collation) in enumerate(schemas):
        schema = Schema(name, result.folder)
        result.schemas.append(schema)
        header = f"{_SESSION_SETUP}CREATE DATABASE IF NOT EXISTS {quoted(name)}"
        header += f" DEFAULT CHARACTER SET {charset} COLLATE {collation};\nUSE {quoted(name)};\n"
        try:
            rows = server.rows(f"SHOW FULL TABLES FROM {quoted(name)}")
        except ServerError as error:
            result.left_out.append((tr("schema {name}", name=name), str(error)))
            continue
        # Dump sequences first, because column defaults depend on them.
        rows.sort(key=lambda row: row[1] != "SEQUENCE")
        schema.tables = [Table(table_name) for table_name, kind, *_ in rows if kind != "VIEW"]
        for table in schema.tables:
            emit(
                Progress(
                    display_name(tr("dumping {schema}.{table}", schema=name, table=table.name)),
                    number,
                    len(schemas),
                    "schemas",
                )
            )
            if (name, table.name) in partly_unreadable or None in partly_unreadable:
                table.add_problem(tr("part of its files cannot be read; the rest appears intact"))
            try:
                definition, options = _check_table(server, name, table, result)
                _dump_table(server, schema, table, header, definition, options, sizes.get((name, table.name)))
            except ServerError as error:
                table.add_problem(str(error), "lost")
        emit(
            Progress(
                tr("dumping {display_name}", display_name=display_name(name)),
                number + 1,
                len(schemas),
                "schemas",
            )
        )
    _report_unlisted_tables(server, result)
    try:
        _dump_accounts(server, result)
    except ServerError as error:
        result.left_out.append(("accounts", str(error)))
    _dump_code(server, result)
    return f"{'MariaDB' if 'MariaDB' in version else 'MySQL'} {version.partition('-')[0]}"


def quoted(*names: str) -> str:
    """Returns a quoted, dotted MySQL identifier."""
    return ".".join("`" + name.replace("`", "``") + "`" for name in names)


def _record_recovery(server: MySQL, result: DumpResult) -> None:
    """Records whether the server had crashed and what might be lost, based on its startup log."""
    description = server.datadir.description
    if description["state"] == "unknown" and not server.recovery_level:
        if "crash recovery" in server.recovery_log:
            description.update(state="crashed", why=tr("the server recovered it from its redo log"))
        else:
            description.update(state="clean", why=tr("it needed no recovery"))
    if server.lacks_ibdata and any(file.name.endswith(b".ibd") for file in server.datadir.files):
        result.left_out.append((tr("InnoDB tables"), tr("ibdata1 is missing; {hint}", hint=IMPORT_HINT)))
    if server.recovery_level >= 3:  # from this level on, InnoDB skips parts of its crash recovery
        result.left_out.append(
            (tr("InnoDB's crash recovery"), tr("partly skipped: recent changes may be missing"))
        )
    prepared = re.search(r"Found (\d+) prepared [Tt]ransaction", server.recovery_log)
    if prepared and (server.recovery_level or not server.binlogs):
        why = tr("only the binary log shows whether they were committed, and it is missing")
        result.left_out.append((tr("the last {count} transactions", count=prepared[1]), why))


def _check_table(server: MySQL, schema: str, table: Table, result: DumpResult) -> tuple[str, list[str]]:
    """Checks the table, and repairs it if it is damaged. Records its problems and checksum in ``table``, and a
    verification query in ``result``. Returns the CREATE TABLE statement and the dump program's options for the rows.
    """
    name = quoted(schema, table.name)
    query = f"SELECT engine, table_type FROM information_schema.tables {_WHERE_TABLE}"  # noqa: S608
    engine, kind = next(iter(server.rows(query, schema, table.name)), ("", ""))
    table.engine = engine
    if server.inconsistent:
        table.add_problem(INCONSISTENT_COPY)
    if server.recovery_level >= 3 and engine not in _CHECKED_ENGINES:
        table.add_problem(tr("read without a full crash recovery: recent changes may be missing or partial"))
    elif server.recovery_level or engine in _CHECKED_ENGINES:
        problems = _table_problems(server, f"CHECK TABLE {name}")
        if any(_NOT_CLOSED not in problem for problem in problems):
            remaining = _table_problems(server, f"REPAIR TABLE {name}")
            state = tr("damaged") if remaining else tr("damaged, and repaired on the copy")
            table.add_problem(state + ": " + "; ".join(remaining or problems)[:300])
        elif problems and server.datadir.description["state"] != "clean":
            why = tr(
                "it was open when the server stopped; it appears intact, but the last writes may be missing"
            )
            table.add_problem(why)
    definition = server.rows(f"SHOW CREATE TABLE {name}")[0][1] + ";\n"
    options, period = ["--no-create-info"], ""
    if kind == "SEQUENCE":
        definition, options = "", []  # the dump itself has CREATE SEQUENCE and its next value
    elif kind == "SYSTEM VERSIONED":
        ((version,),) = server.rows("SELECT VERSION()")
        dumps_history = tuple(map(int, re.findall(r"\d+", version)[:2])) >= (10, 11)
        versioned_by_transaction = re.search(r" bigint.* GENERATED ALWAYS AS ROW START", definition)
        if dumps_history and not versioned_by_transaction:
            options, period = [*options, "--dump-history"], " FOR SYSTEM_TIME ALL"
        else:  # mariadb-dump cannot dump the history
            table.add_problem(
                tr("a table with system versioning: its history is not in the dump"), "incomplete"
            )
    try:
        checksum_query = _checksum_query(schema, table.name, _columns(server, schema, table.name)) + period
        ((_, count, table.contents),) = server.rows(checksum_query)
        table.rows = int(count)
        ((_, checksum),) = server.rows(f"CHECKSUM TABLE {name}")
        table.checksum_table = int(checksum) if checksum else None
    except ServerError as error:
        table.add_problem(str(error))
    if table.state == "exact":
        result.verify = (result.verify or _SESSION_SETUP) + f"{checksum_query};\n"
        # The mysql client escapes these characters in --batch mode.
        escapes = str.maketrans({"\\": "\\\\", "\t": "\\t", "\n": "\\n"})
        answer = [display_name(f"{schema}.{table.name}"), count, table.contents]
        result.expected += "\t".join(value.translate(escapes) for value in answer) + "\n"
    return definition, options


def _columns(server: MySQL, schema: str, table: str) -> list[tuple[str, ...]]:
    """Returns the name and type of each column."""
    query = f"SELECT column_name, data_type FROM information_schema.columns {_WHERE_TABLE}"  # noqa: S608
    return server.rows(f"{query} ORDER BY ordinal_position", schema, table)


def _checksum_query(schema: str, table: str, columns: list[tuple[str, ...]]) -> str:
    """Returns a query for the row count and a checksum that is independent of storage format and row order."""
    values = [quoted(name) + ("+0" if kind.lower() == "bit" else "") for name, kind in columns]
    row = "CRC32(CONCAT_WS('/'," + ",".join(f"COALESCE(CRC32({value}),'-')" for value in values) + "))"
    label = "'" + display_name(f"{schema}.{table}").replace("\\", "\\\\").replace("'", "''") + "'"
    sums = f"CONCAT(BIT_XOR({row}),'-',COALESCE(SUM({row}),0))"
    return f"SELECT {label}, COUNT(*), {sums} FROM {quoted(schema, table)}"  # noqa: S608  all names are quoted


def _table_problems(server: MySQL, query: str) -> list[str]:
    """Returns the problems that CHECK or REPAIR TABLE reports. Ignores engines that do not support the statement."""
    texts = [" ".join(row[3].split()) for row in server.rows(query) if row[2].lower() not in ("note", "info")]
    return [
        text for text in texts if text not in ("OK", "Table is already up to date") and "support" not in text
    ]


def _dump_table(
    server: MySQL,
    schema: Schema,
    table: Table,
    header: str,
    definition: str,
    options: list[str],
    size: int | None,
) -> None:
    """Appends a table to the dump of its schema.

    ``header`` is written first if the dump file is new. ``size`` is the size of the table's files in bytes.

    If dumping an exact table fails, the table is removed from that dump and dumped again as an uncertain table.
    If dumping an uncertain table fails, the rows that were fully written stay in the dump.
    """
    while True:
        exact = table.state == "exact"
        with open_private(schema.file(exact=exact), "a+b") as out:
            begin = out.tell()
            out.write(to_bytes(definition if begin else header + definition))
            last_row_end = rows_begin = out.tell()

            def write(data: bytes) -> None:
                nonlocal last_row_end
                # Only the end of a row looks like this, because a line break in a value is escaped.
                at = max(data.rfind(b"),\n"), data.rfind(b");\n"))
                if at >= 0:
                    last_row_end = out.tell() + at + 1
                out.write(data)

            words = [*options, "--skip-triggers", "--order-by-primary", "--", schema.name, table.name]
            try:
                server.dump(write, *words, size=size)
                return
            except ServerError as error:
                has_rows = last_row_end > rows_begin
                out.truncate(begin if exact else last_row_end)
                table.add_problem(str(error), "incomplete" if exact or has_rows else "lost")
                table.rows, table.contents, table.checksum_table = None, "", None
                if not exact:
                    out.write(b";\n" if has_rows else b"")
                    return


def _table_of(name: bytes) -> tuple[str, str] | None:
    """Returns the schema and table of a table or partition file, or None for a shared file."""
    schema, _, file = name.partition(b"/")
    table = re.split(b"#[Pp]#", file.rpartition(b".")[0])[0]
    return (decode_name(schema), decode_name(table)) if table and not schema.startswith(b"#") else None


def _report_unlisted_tables(server: MySQL, result: DumpResult) -> None:
    """Reports tables that have files but that the server did not list."""
    listed = {(schema.name, table.name) for schema in result.schemas for table in schema.tables}
    files = [file.name for file in server.datadir.files if file.name.endswith((b".ibd", b".MYD", b".MAD"))]
    with_files = {table for file in files if (table := _table_of(file))}
    for schema, name in sorted(with_files - listed):
        is_internal = name.lower().startswith(("#sql", "fts_"))  # a temporary table, or a full-text index
        if schema not in _SYSTEM_SCHEMAS and not is_internal:
            path = f"{text_of(server.datadir.path)}/{schema}/{name}"
            result.left_out.append((path, tr("the server does not list this table")))


def _dump_code(server: MySQL, result: DumpResult) -> None:
    """Dumps views, triggers, routines and events with the server's own dump tool."""
    try:
        server.make_routines_visible()
    except ServerError as error:
        result.left_out.append((tr("routines and events"), str(error)))
    for schema in result.schemas:
        try:
            names = {}
            for kind, prefix in _CODE_TABLES.items():
                query = f"SELECT {prefix}_name FROM information_schema.{kind} WHERE {prefix}_schema = %s"  # noqa: S608
                names[kind] = [name for (name,) in server.rows(query, schema.name)]
            schema.code = {kind: len(names[kind]) for kind in names if names[kind]}
            if not schema.code:
                continue
            file = f"code/{file_name(schema.name)}.sql"
            with open_private(result.folder / file, "a+b") as out:
                out.write(to_bytes(f"{_CODE_HEADER}SET NAMES utf8mb4;\nUSE {quoted(schema.name)};\n"))
                if names["views"]:
                    words = ["--force", "--no-data", "--skip-triggers"]
                    server.dump(out.write, *words, "--", schema.name, *names["views"])
                words = ["--force", "--no-data", "--no-create-info", "--triggers", "--routines", "--events"]
                server.dump(out.write, *words, "--", schema.name)
            result.to_review.append(
                (
                    file,
                    joined(", ", (f"{count} " + tr_in("disk", kind) for kind, count in schema.code.items())),
                )
            )
        except ServerError as error:
            result.left_out.append(
                (tr("views, triggers, routines and events of {schema}", schema=schema.name), str(error))
            )


def _dump_accounts(server: MySQL, result: DumpResult) -> None:
    """Dumps the accounts with their privileges on schemas and tables.

    The accounts are locked and have no passwords, because an intruder might know the old passwords.
    """

    def system_rows(table: str) -> list[dict[str, str]]:
        """Returns the rows of a system table, or [] if this server does not have the table."""
        names = [name.lower() for name, _ in _columns(server, "mysql", table)]
        values = server.rows(f"SELECT * FROM mysql.{table}") if names else []  # noqa: S608
        return [dict(zip(names, row, strict=True)) for row in values]

    def account(row: dict[str, str], prefix: str = "") -> str:
        """Returns the quoted ``user@host`` from the columns PREFIXuser and PREFIXhost, or only the name of a role."""
        user, host = quoted(row[f"{prefix}user"]), row[f"{prefix}host"]
        return user if not host and user in roles else f"{user}@{quoted(host)}"

    def grant(rights: list[str], target: str, row: dict[str, str]) -> None:
        names = [
            right.replace("_tmp_table", "_temporary_tables").replace("_", " ").upper() for right in rights
        ]
        names = [name for name in names if name not in ("", "GRANT")]
        if names and account(row) in accounts:
            statements.append(f"GRANT {', '.join(names)} ON {target} TO {account(row)};\n")

    def grant_role(role: str, grantee: str, admin: str) -> None:
        if grantee in accounts:
            option = " WITH ADMIN OPTION" if admin == "Y" else ""
            statements.append(f"GRANT {role} TO {grantee}{option};\n")

    users = [row for row in system_rows("user") if row["user"] not in _BUILTIN_USERS]
    # MariaDB's roles have no host.
    roles = {quoted(row["user"]) for row in users if row.get("is_role") == "Y"}
    accounts = [account(row) for row in users]
    statements = []
    for name in accounts:
        if name not in roles:
            statements.append(f"CREATE USER IF NOT EXISTS {name} ACCOUNT LOCK;\n")
        elif name != "`PUBLIC`":  # MariaDB's built-in role for all users
            statements.append(f"CREATE ROLE IF NOT EXISTS {name};\n")
    for row in system_rows("db"):
        rights = [name.removesuffix("_priv") for name, value in row.items() if value == "Y"]
        grant(rights, f"{quoted(row['db'])}.*", row)
    for row in system_rows("tables_priv"):
        grant(row["table_priv"].lower().split(","), quoted(row["db"], row["table_name"]), row)
    for row in system_rows("roles_mapping"):  # MariaDB
        grant_role(quoted(row["role"]), account(row), row["admin_option"])
    for row in system_rows("role_edges"):  # MySQL 8
        grant_role(account(row, "from_"), account(row, "to_"), row["with_admin_option"])
    for row in users:  # MariaDB
        if default := row.get("default_role"):
            statements.append(f"SET DEFAULT ROLE {quoted(default)} FOR {account(row)};\n")
    for row in system_rows("default_roles"):  # MySQL 8
        statements.append(f"SET DEFAULT ROLE {account(row, 'default_role_')} TO {account(row)};\n")
    result.accounts = len(accounts)
    if accounts:
        with open_private(result.folder / "accounts.sql", "a+b") as out:
            out.write(to_bytes(_ACCOUNTS_HEADER + "".join(statements)))
        result.to_review.append(
            ("accounts.sql", tr("{count} accounts, locked and without passwords", count=len(accounts)))
        )
