"""The types of cloud hosts (instance types), from ``types.csv`` and the user's files.

An empty value in these files means "unknown". Redkeep never guesses it.
"""

from __future__ import annotations

import codecs
import csv
import json
import re
from collections.abc import Iterable, Iterator, Mapping
from pathlib import Path

from redkeep.errors import UsageError
from redkeep.model.values import Value
from redkeep.sizing.importing import response_rows

BUILT_IN_TYPES = Path(__file__).with_name("types.csv")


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


def catalogue(files: Iterable[Path]) -> list[HostType]:
    """Returns all types that are for sale. Later files update rows with the same provider and type, or add new ones.

    A file is CSV, or the JSON output of a cloud's command-line tool.
    """
    merged: dict[tuple[str, str], dict[str, str]] = {}
    locations: dict[tuple[str, str], str] = {}
    for file in (BUILT_IN_TYPES, *files):
        try:
            for number, cells in _read_rows(file):
                key = (cells.get("provider", ""), cells.get("type", ""))
                merged.setdefault(key, {}).update(cells)
                locations[key] = f"{file}:{number}"
        except (OSError, ValueError, csv.Error, RecursionError) as error:
            raise UsageError(
                f"cannot read the server types: {error}",
                where=str(file),
                next="see docs/size.md for the formats",
            ) from None
    return [_parse_row(row, locations[key]) for key, row in merged.items() if row.get("for_sale") != "no"]


def _read_rows(file: Path) -> Iterator[tuple[int, dict[str, str]]]:
    """Yields (line or entry number, values) for each CSV line or JSON entry that is not empty."""
    text = _decode(file.read_bytes())
    if text.lstrip().startswith(("{", "[")):
        numbered = enumerate(response_rows(json.loads(text), file.stem), 1)
    else:
        delimiter = max(",;\t", key=text.partition("\n")[0].count)
        numbered = enumerate(csv.DictReader(text.splitlines(), delimiter=delimiter, restkey=""), 2)
    for number, row in numbered:
        if any(row.pop("", "") or ""):  # the CSV reader puts surplus values under the key ""
            raise ValueError(f"line {number} has more columns than the header line")
        cells = {k.strip().lower(): str(v).strip() for k, v in row.items() if v and str(v).strip()}
        if not "".join(cells.values()).isprintable():
            raise ValueError(f"entry {number} contains control characters")
        if cells:
            yield number, cells


def _decode(data: bytes) -> str:
    """Decodes UTF-8, UTF-16, which PowerShell writes, and GBK, which Excel writes on Chinese Windows."""
    if data.startswith((codecs.BOM_UTF16_LE, codecs.BOM_UTF16_BE)):
        return data.decode("utf-16")
    try:
        return data.decode("utf-8-sig")
    except UnicodeDecodeError:
        return data.decode("gbk")


def _parse_number(text: str) -> float:
    """Parses ``1.5`` or ``300,000``. Raises ``ValueError``."""
    if not re.fullmatch(r"\d{1,12}(,\d{3}){0,3}(\.\d+)?", text):
        raise ValueError(text)
    return float(text.replace(",", ""))


def _parse_row(row: Mapping[str, str], where: str) -> HostType:
    try:
        return HostType(
            row["provider"],
            row["type"],
            int(_parse_number(row["vcpu"])),
            int(_parse_number(row["memory_gib"]) * 2**30),
            _parse_number(row.get("packets_per_second", "0")),
            _parse_number(row.get("bandwidth_gbps", "0")),
            row.get("currency", ""),
            _parse_number(row["price_month"]) if "price_month" in row else None,
            _parse_number(row.get("operations_per_second", "0")),
        )
    except KeyError as error:
        hint = "a new type needs these columns: provider,type,vcpu,memory_gib"
        raise UsageError(f"this type has no {error.args[0]} value", where=where, next=hint) from None
    except ValueError as error:
        raise UsageError(
            f"not a number: {error}", where=where, next="write it like 1500 or 1.5, or leave it empty"
        ) from None
