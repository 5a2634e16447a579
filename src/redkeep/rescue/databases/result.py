"""The result of a database rescue: the state of each table, and queries to verify the tables after loading."""

from __future__ import annotations

import hashlib
import urllib.parse
from dataclasses import asdict, dataclass, field
from pathlib import Path
from typing import Any, Literal

from redkeep.rescue.disk.tree import text_of, to_bytes

TableState = Literal["exact", "uncertain", "incomplete", "lost"]
INCONSISTENT_COPY = (
    "copied while the server wrote, so tables are from different points in time; use a disk snapshot"
)


def display_name(name: str) -> str:
    """Returns the name with invalid UTF-8 escaped, for JSON and display."""
    return text_of(to_bytes(name))


def file_name(schema: str) -> str:
    """Returns a unique file name for the schema that cannot escape its directory."""
    name = urllib.parse.quote(to_bytes(schema), safe="")
    name = name.replace(".", "%2E") if name.startswith(".") else name
    if len(name) > 180:
        name = name[:150] + "-" + hashlib.sha256(name.encode()).hexdigest()[:16]
    return name


@dataclass
class Table:
    """``contents``: a checksum of all values, independent of row order."""

    name: str
    state: TableState = "exact"
    why: str = ""
    rows: int | None = None
    contents: str = ""

    def add_problem(self, why: str, state: TableState = "uncertain") -> None:
        self.state, self.why = state, "; ".join(dict.fromkeys(filter(None, (self.why, why))))


@dataclass
class Schema:
    """A MySQL schema or a PostgreSQL database. ``folder``: the output directory of the rescue."""

    name: str
    folder: Path
    tables: list[Table] = field(default_factory=list)

    def file(self, *, exact: bool) -> Path:
        """Returns the dump for exact tables, or the dump for all others."""
        return self.folder / ("data" if exact else "uncertain") / f"{file_name(self.name)}.sql"

    def as_json(self) -> dict[str, Any]:
        files = {"dump": self.file(exact=True), "uncertain_dump": self.file(exact=False)}
        return {
            "name": display_name(self.name),
            **{
                key: str(file.relative_to(self.folder)) if file.exists() else None
                for key, file in files.items()
            },
            "tables": [asdict(table) | {"name": display_name(table.name)} for table in self.tables],
        }


@dataclass
class DumpResult:
    """``left_out``: what is missing from the dumps, and why. ``look_at``: objects that an intruder may have planted.

    ``verify``: queries to run after loading the dumps. ``expected``: their expected output.
    """

    folder: Path
    schemas: list[Schema] = field(default_factory=list)
    left_out: list[tuple[str, str]] = field(default_factory=list)
    look_at: list[tuple[str, ...]] = field(default_factory=list)
    verify: str = ""
    expected: str = ""
