"""The result of a database rescue: the state of each table, and queries to verify the tables after loading."""

from __future__ import annotations

import hashlib
import urllib.parse
from dataclasses import asdict, dataclass, field
from pathlib import Path
from typing import Any, Literal

from redkeep.messages import tr
from redkeep.rescue.disk.tree import text_of, to_bytes

#: "exact": the dump is known to have all rows, unchanged. "uncertain": it might lack changes or have uncommitted rows.
#: "incomplete": it lacks a part of the table. "lost": it has none of the rows.
TableState = Literal["exact", "uncertain", "incomplete", "lost"]
INCONSISTENT_COPY = tr(
    "copied while the server wrote, so tables are from different points in time; use a disk snapshot"
)


def display_name(name: str) -> str:
    """Returns the name with invalid UTF-8 escaped, for JSON and display."""
    return text_of(to_bytes(name))


def file_name(schema: str) -> str:
    """Returns a unique file name for the schema. The name is safe: it cannot point outside its directory."""
    name = urllib.parse.quote(to_bytes(schema), safe="")
    name = name.replace(".", "%2E") if name.startswith(".") else name
    if len(name) > 180:
        name = name[:150] + "-" + hashlib.sha256(name.encode()).hexdigest()[:16]
    return name


@dataclass
class Table:
    name: str
    state: TableState = "exact"
    #: why the table is not exact
    why: str = ""
    rows: int | None = None
    #: a checksum of all values, independent of the order of the rows
    contents: str = ""
    #: only for MySQL: the storage engine, and the result of CHECKSUM TABLE
    engine: str = ""
    checksum_table: int | None = None

    def add_problem(self, why: str, state: TableState = "uncertain") -> None:
        self.state = state
        if why and why != self.why:
            self.why = f"{self.why}; {why}" if self.why else why


@dataclass
class Schema:
    """A MySQL schema or a PostgreSQL database. ``folder`` is the output directory of the rescue."""

    name: str
    folder: Path
    tables: list[Table] = field(default_factory=list)
    #: only for MySQL: "views", "triggers", "routines" or "events" -> their number, if there are any
    code: dict[str, int] = field(default_factory=dict)

    def file(self, *, exact: bool) -> Path:
        """Returns the path of the dump file: one file has the "exact" tables, another has all other tables."""
        return self.folder / ("data" if exact else "uncertain") / f"{file_name(self.name)}.sql"

    def as_json(self) -> dict[str, Any]:
        files = {"dump": self.file(exact=True), "uncertain_dump": self.file(exact=False)}
        return {
            "name": display_name(self.name),
            **{
                key: str(file.relative_to(self.folder)) if file.exists() else None
                for key, file in files.items()
            },
            "code": self.code,
            "tables": [asdict(table) | {"name": display_name(table.name)} for table in self.tables],
        }


@dataclass
class DumpResult:
    """Everything that was dumped into the output directory ``folder``."""

    folder: Path
    schemas: list[Schema] = field(default_factory=list)
    #: (what, why) for everything that is missing from the dumps
    left_out: list[tuple[str, str]] = field(default_factory=list)
    #: (what, why) for everything that the user should review, because an intruder might have created it
    to_review: list[tuple[str, ...]] = field(default_factory=list)
    #: queries to run after loading the dumps
    verify: str = ""
    #: the expected output of those queries
    expected: str = ""
    #: only for MySQL: the number of accounts in accounts.sql
    accounts: int = 0
