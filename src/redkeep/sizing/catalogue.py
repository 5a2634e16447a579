"""The types of cloud hosts (instance types), from ``types.csv`` and the user's files.

An empty value in these files means "unknown". Redkeep never guesses it.
"""

from __future__ import annotations

import csv
import json
import re
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from pathlib import Path

from redkeep.errors import UsageError
from redkeep.messages import tr
from redkeep.model.events import Emit, Note, ignore
from redkeep.model.typed.text import decode, parse_number
from redkeep.model.values import Value
from redkeep.sizing.importing import Row, response_rows
from redkeep.sizing.pricelist import table_rows
from redkeep.smallfiles import read_small

BUILT_IN_TYPES = Path(__file__).with_name("types.csv")
#: The first bytes of .xlsx and .ods files, and of .xls files.
_WORKBOOKS = (b"PK\x03\x04", b"\xd0\xcf\x11\xe0")
#: Other names of the clouds that ``types.csv`` has.
_CLOUD_NAMES = {
    **dict.fromkeys(("aliyun", "alicloud", "alibaba cloud", "ali", "阿里", "阿里云"), "alibaba"),
    **dict.fromkeys(("qcloud", "tencentcloud", "tencent cloud", "腾讯", "腾讯云"), "tencent"),
}


class HostType(Value):
    """A type of cloud host. ``memory`` is in bytes. A limit of 0 means that the limit is unknown."""

    provider: str
    name: str
    vcpu: int
    memory: int
    #: network limits for both directions together: packets per second, and Gbit/s
    packets: float = 0
    gbps: float = 0
    currency: str = ""
    #: per month; ``None`` if unknown
    price: float | None = None
    #: operations per second of one Redis or Valkey process, from ``redkeep bench``
    operations: float = 0


def cloud_key(name: str) -> str:
    """Returns one text for all the ways to write a cloud's name."""
    return _CLOUD_NAMES.get(name.strip().casefold(), name.strip().casefold())


def of_clouds(types: Sequence[HostType], clouds: Sequence[str]) -> list[HostType]:
    """Returns the types of these clouds, in the order of the clouds. Raises ``UsageError`` for a cloud without types."""
    known = dict.fromkeys(cloud_key(type_.provider) for type_ in types)
    wanted = dict.fromkeys(map(cloud_key, clouds))
    if unknown := [cloud for cloud in wanted if cloud not in known]:
        hint = tr("choose one of {known}, or add its types with --import FILE", known=", ".join(known))
        raise UsageError(
            tr("no server types of {cloud!r}", cloud=unknown[0][:60]), where="--cloud", next=hint
        )
    return [type_ for cloud in wanted for type_ in types if cloud_key(type_.provider) == cloud]


def catalogue(files: Iterable[Path], emit: Emit = ignore) -> list[HostType]:
    """Returns all types that are for sale. Later files update rows with the same provider and type, or add new ones.

    A file is CSV, or the JSON output of a cloud's command-line tool.
    """
    merged: dict[tuple[str, str], Row] = {}
    locations: dict[tuple[str, str], str] = {}
    for file in (BUILT_IN_TYPES, *files):
        try:
            for number, cells in _read_rows(file, lambda text: emit(Note(tr("warning  {text}", text=text)))):
                key = (cloud_key(cells.get("provider", "")), cells.get("type", "").casefold())
                row = merged.setdefault(key, {})
                row |= cells | {name: row[name] for name in ("provider", "type") if name in row}
                locations[key] = f"{file}:{number}"
        except (OSError, ValueError, csv.Error, RecursionError) as error:
            raise UsageError(
                tr("cannot read the server types: {error}", error=error),
                where=str(file),
                next=tr("see docs/size.md for the formats"),
            ) from None
    return [_parse_row(row, locations[key]) for key, row in merged.items() if row.get("for_sale") != "no"]


def _read_rows(file: Path, warn: Callable[[str], None]) -> Iterator[tuple[int, Row]]:
    """Yields (line or entry number, values) for each CSV line or JSON entry that is not empty."""
    data = read_small(file, limit_mb=100)
    if data.startswith(_WORKBOOKS):
        raise UsageError(
            tr("this is a workbook, not a text file"), where=str(file), next=tr("save the sheet as CSV")
        )
    text = decode(data)
    if re.match(r'\s*(\{|\[\s*[]["{])', text):
        numbered = list(enumerate(response_rows(json.loads(text), file.stem), 1))
    else:
        numbered = table_rows(text, str(file), warn)
    for number, row in numbered:
        cells = {column: str(value).strip() for column, value in row.items() if value}
        if not "".join(cells.values()).isprintable():
            raise ValueError(tr("entry {number} contains control characters", number=number))
        yield number, cells


def _number(text: str) -> float:
    return float(parse_number(text, "."))


def _parse_row(row: Mapping[str, str], where: str) -> HostType:
    try:
        return HostType(
            row["provider"],
            row["type"],
            int(_number(row["vcpu"])),
            int(_number(row["memory_gib"]) * 2**30),
            _number(row.get("packets_per_second", "0")),
            _number(row.get("bandwidth_gbps", "0")),
            row.get("currency", ""),
            _number(row["price_month"]) if "price_month" in row else None,
            _number(row.get("operations_per_second", "0")),
        )
    except KeyError as error:
        hint = tr("a new type needs these columns: provider,type,vcpu,memory_gib")
        raise UsageError(
            tr("this type has no {column} value", column=error.args[0]), where=where, next=hint
        ) from None
    except ValueError as error:
        raise UsageError(
            str(error), where=where, next=tr("write it like 1500 or 1.5, or leave it empty")
        ) from None
