"""Cloud server types, from ``types.csv`` and the user's files. Empty values are unknown, and never guessed."""

from __future__ import annotations

import csv
import json
from collections.abc import Iterable, Mapping
from pathlib import Path

from redkeep.errors import UsageError
from redkeep.model.values import Value
from redkeep.sizing.importing import rows

SHIPPED = Path(__file__).with_name("types.csv")


class ServerType(Value):
    """``packets`` (per second) and ``gbps``: both directions together. ``operations``: per second and server thread,
    from ``redkeep bench``. For these, 0 means unknown. ``price``: per month, or ``None`` if unknown.
    """

    provider: str
    name: str
    vcpu: int
    memory: int
    packets: float = 0
    gbps: float = 0
    currency: str = ""
    price: float | None = None
    operations: float = 0


def catalogue(files: Iterable[Path]) -> list[ServerType]:
    """Returns all types that are for sale. Later files update rows with the same provider and type, or add new ones.

    A file is CSV, or the JSON output of a cloud's command-line tool.
    """
    merged: dict[tuple[str, str], dict[str, str]] = {}
    places: dict[tuple[str, str], str] = {}
    for file in (SHIPPED, *files):
        try:
            text = file.read_text(encoding="utf-8-sig")
            is_json = text.lstrip().startswith(("{", "["))
            records = rows(json.loads(text), file.stem) if is_json else csv.DictReader(text.splitlines())
            for number, row in enumerate(records, 1 if is_json else 2):
                key = (row.get("provider") or "", row.get("type") or "")
                cells = {k: v.strip() for k, v in row.items() if isinstance(k, str) and v and v.strip()}
                merged.setdefault(key, {}).update(cells)
                places[key] = f"{file}:{number}"
        except (OSError, ValueError, csv.Error) as error:
            raise UsageError(
                f"cannot read the types: {error}", where=str(file), next="check the file"
            ) from None
    return [_parse_row(row, places[key]) for key, row in merged.items() if row.get("for_sale") != "no"]


def _parse_row(row: Mapping[str, str], where: str) -> ServerType:
    try:
        return ServerType(
            row["provider"],
            row["type"],
            int(row["vcpu"]),
            int(float(row["memory_gib"]) * 2**30),
            float(row.get("packets_per_second", 0)),
            float(row.get("bandwidth_gbps", 0)),
            row.get("currency", ""),
            float(row["price_month"]) if "price_month" in row else None,
            float(row.get("operations_per_second", 0)),
        )
    except KeyError as error:
        hint = "needed for a new type: provider,type,vcpu,memory_gib"
        raise UsageError(f"no {error.args[0]} for this type", where=where, next=hint) from None
    except ValueError as error:
        raise UsageError(
            f"not a number: {error}", where=where, next="correct it, or leave it empty"
        ) from None
