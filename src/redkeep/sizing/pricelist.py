"""Reads a CSV file of host types and prices, as people type it and as spreadsheets save it; see docs/size.md."""

from __future__ import annotations

import csv
import difflib
import io
import re
from collections.abc import Callable, Iterable, Iterator

from redkeep.errors import UsageError
from redkeep.messages import tr
from redkeep.messages.lists import either
from redkeep.model.typed.text import AmbiguousNumber, parse_number, plain, yes_or_no
from redkeep.sizing.importing import Row

#: Column with numbers -> the unit that may follow a number in it.
_UNITS = {
    "vcpu": "v?cpus?|cores?|核",
    "memory_gib": "gi?b?",
    "packets_per_second": "pps",
    "bandwidth_gbps": "gbps|gbit/s",
    "operations_per_second": "ops(?:/s)?",
    "price_month": "/ ?(?:month|mo|月)",
}
#: Columns whose numbers have no fraction, so that 300.000 and 300,000 mean the same.
_COUNTS = ("packets_per_second", "operations_per_second")
_COLUMNS = ("provider", "type", "currency", "for_sale", *_UNITS)
#: A heading, without spaces and punctuation -> its column.
_HEADINGS = {column.replace("_", ""): column for column in _COLUMNS} | {
    "instancetype": "type",
    "vcpus": "vcpu",
    "memorygb": "memory_gib",
    "pricepermonth": "price_month",
    "monthlyprice": "price_month",
}
_DELIMITERS = ",;\t|，；"
_UNKNOWN = frozenset(
    ("", "-", "--", "/", "?", "n/a", "#n/a", "n.a.", "na", "nan", "null", "\\n", "none",
     "unknown", "tbd", "无", "暂无", "未知")
)  # fmt: skip
#: A currency sign -> its code. Several currencies share the other signs, so those stay as they are.
_CURRENCIES = {"€": "EUR", "£": "GBP", "元": "CNY", "RMB": "CNY", "US$": "USD", "￥": "¥"}
_CURRENCY = re.compile(r"^(US\$|[$€£¥￥]|[A-Z]{3})|([$€£¥￥元]|[A-Z]{3})$")
#: A sign that several currencies share -> their codes.
_SHARED_SIGNS = {
    "$": ("USD", "CAD", "AUD", "NZD", "HKD", "SGD", "TWD", "MOP", "MXN", "BRL", "ARS", "CLP", "COP"),
    "¥": ("CNY", "CNH", "JPY"),
}
#: Currencies whose prices are written with a decimal point.
_POINT_CURRENCIES = ("USD", "$", "CNY", "¥", "JPY", "GBP", "HKD", "SGD", "AUD", "INR")
_NOTES = re.compile(r"notes?|comments?|remarks?|description|备注|说明", re.IGNORECASE)
_TOTAL = re.compile(r"(grand |sub)?totals?:?|sum:?|合计:?|总计:?", re.IGNORECASE)


def table_rows(text: str, file: str, warn: Callable[[str], None]) -> list[tuple[int, Row]]:
    """Returns (line, values) for each row below the header. Numbers are written like 1500.5. Raises ``UsageError``."""
    delimiter, header_line, headings = _find_header(text, file)
    header = _columns(headings)
    _warn_of_headings(headings, f"{file}:{header_line}", warn)
    rows = []
    lines = text.split("\n")
    for line, cells in _records(text, delimiter):
        if line > header_line and (row := _row(header, cells, f"{file}:{line}")):
            if delimiter in ",，":
                _check_split_numbers(headings, cells, lines[line - 1], f"{file}:{line}", warn)
            rows.append((line, row))
    shown = _decimal_separator(row for _, row in rows)
    decimal = shown or ("" if delimiter in ";；" else ".")
    for line, row in rows:
        price, currency = row.get("price_month", ""), row.get("currency", "")
        if not shown and decimal and re.fullmatch(r"[1-9]\d{0,2}\.\d{3}", price):
            if delimiter != "," and currency and currency not in _POINT_CURRENCIES:
                _number(price, "price_month", "", f"{file}:{line}")  # raises an error with both readings
            warn(
                tr(
                    "{file}:{line}: the price {price} is read as {value:g}, not as {other}",
                    file=file,
                    line=line,
                    price=price,
                    value=float(price),
                    other=price.replace(".", ""),
                )
            )
        for column in _UNITS.keys() & row.keys():
            row[column] = _number(row[column], column, decimal, f"{file}:{line}")
    _warn_of_repeats(rows, file, warn)
    return rows


def _warn_of_headings(headings: list[str], where: str, warn: Callable[[str], None]) -> None:
    """Names each ignored column that resembles a missing one. Without a column of prices, any might have them."""
    header = _columns(headings)
    missing = {heading: column for heading, column in _HEADINGS.items() if column not in header}
    for heading, column in zip(map(plain, headings), header, strict=True):
        if column or not heading or _NOTES.fullmatch(heading):
            continue
        if close := difflib.get_close_matches(re.sub(r"[\W_]", "", heading.lower()), missing, 1, 0.7):
            warn(
                tr(
                    "{where}: the column {heading!r} is ignored; did you mean {similar}?",
                    where=where,
                    heading=heading,
                    similar=missing[close[0]],
                )
            )
        elif "price_month" not in header:
            warn(
                tr(
                    "{where}: the column {heading!r} is ignored; prices belong in a column price_month",
                    where=where,
                    heading=heading,
                )
            )


def _check_split_numbers(
    headings: list[str], cells: list[str], line: str, where: str, warn: Callable[[str], None]
) -> None:
    """Finds a number such as 1,500 without quotes, whose second part has landed in an ignored column."""
    header = _columns(headings)
    for i in range(1, min(len(header), len(cells))):
        if header[i - 1] not in _UNITS or header[i]:
            continue
        joined = f"{plain(cells[i - 1])},{plain(cells[i])}"
        thousands = re.fullmatch(r"\D{0,4}[1-9]\d{0,2},\d{3}(\.\d+)?", joined)
        cents = header[i - 1] == "price_month" and re.fullmatch(r"\D{0,4}\d+,\d\d?", joined)
        if not (thousands or cents) or joined not in plain(line):
            continue
        heading = plain(headings[i])
        what = tr(
            "{text} may be one number, or {column} and the column {heading!r}",
            text=joined,
            column=header[i - 1],
            heading=heading,
        )
        hint = tr(
            'write "{text}" in quotes if it is one number; otherwise put a space after the comma', text=joined
        )
        if thousands and (not heading or _NOTES.fullmatch(heading)):
            raise UsageError(what, where=where, next=hint)
        if header[i - 1] == "price_month" and (thousands or not heading or _NOTES.fullmatch(heading)):
            warn(tr("{where}: {what}. It is read as two values; {hint}", where=where, what=what, hint=hint))


def _warn_of_repeats(rows: Iterable[tuple[int, Row]], file: str, warn: Callable[[str], None]) -> None:
    earlier: dict[tuple[str, str, str], tuple[int, str]] = {}
    for line, row in rows:
        name = row.get("type", "")
        for column in sorted(row.keys() - {"provider", "type"}):
            key, value = (row.get("provider", "").casefold(), name.casefold(), column), row[column]
            first, other = earlier.get(key, (line, value))
            if (float(other) != float(value)) if column in _UNITS else other != value:
                warn(
                    tr(
                        "{file}:{line}: {name!r} has {column} {other} in line {first} and {value} here; the last counts",
                        file=file,
                        line=line,
                        name=name,
                        column=column,
                        other=other,
                        first=first,
                        value=value,
                    )
                )
            earlier[key] = line, value


def _records(text: str, delimiter: str) -> Iterator[tuple[int, list[str]]]:
    """Yields each record with the number of its first line."""
    reader = csv.reader(io.StringIO(text), delimiter=delimiter, skipinitialspace=True)
    line = 1
    for cells in reader:
        yield line, cells
        line = reader.line_num + 1


def _columns(cells: list[str]) -> list[str]:
    """Returns the column that each heading names, or an empty string."""
    return [_HEADINGS.get(re.sub(r"[\W_]", "", plain(cell).lower()), "") for cell in cells]


def _find_header(text: str, file: str) -> tuple[str, int, list[str]]:
    """Returns the delimiter, the header's line and its headings. Titles and Excel's ``sep=;`` may stand above it."""
    for delimiter in filter(text.__contains__, _DELIMITERS):
        for line, cells in _records(text, delimiter):
            header = _columns(cells)
            if "provider" not in header or "type" not in header:
                continue
            where = f"{file}:{line}"
            if twice := [column for column in _COLUMNS if header.count(column) > 1]:
                raise UsageError(
                    tr("two columns are named {column}", column=twice[0]),
                    where=where,
                    next=tr("remove one of them"),
                )
            for cell, column in zip(cells, header, strict=True):
                if not column and plain(cell).lower() == "price" and "price_month" not in header:
                    hint = tr("if these are prices per month, name the column price_month")
                    raise UsageError(tr("the column price does not say for how long"), where=where, next=hint)
            while not plain(cells[-1]):  # a delimiter at the end of the line makes no column
                cells.pop()
            return delimiter, line, cells
    raise UsageError(
        tr("no line names the columns provider and type"),
        where=file,
        next=tr("add a header line, such as: provider,type,vcpu,memory_gib,currency,price_month"),
    )


def _row(header: list[str], cells: list[str], where: str) -> Row:
    """Returns the known values of a record. Empty for notes, totals and a repeated header."""
    # Spreadsheets write ="text" to keep a cell from being converted.
    cells = [re.sub(r'^="(.*)"$', r"\1", plain(cell)) for cell in cells]
    filled = [cell for cell in cells if cell]
    is_note = len(filled) < 2 and not any(cells[1:])
    if (
        is_note
        or filled[0].startswith("#")
        or _TOTAL.fullmatch(filled[0])
        or _columns(cells)[: len(header)] == header
    ):
        return {}
    if any(cells[len(header) :]):
        hint = tr('put a value that contains the delimiter in quotes, such as "1,500"')
        raise UsageError(tr("this line has more columns than the header line"), where=where, next=hint)
    row = {
        column: cell
        for column, cell in zip(header, cells, strict=False)
        if column and cell.lower() not in _UNKNOWN
    }
    if not row.keys() & {"provider", "type"} and not re.search(r"\d", "".join(row.values())):
        return {}  # a line with units below the header
    if "for_sale" in row:
        if (for_sale := yes_or_no(row["for_sale"])) is None:
            raise UsageError(
                tr("for_sale is not yes or no: {for_sale!r}", for_sale=row["for_sale"]),
                where=where,
                next=tr("write yes or no"),
            )
        row["for_sale"] = "yes" if for_sale else "no"
    for column in _UNITS.keys() & row.keys():
        row[column] = re.sub(f"(?i)(?<=.) ?(?:{_UNITS[column]})$", "", row[column])
    if sign := _CURRENCY.search(row.get("price_month", "")):
        row["price_month"] = _CURRENCY.sub("", row["price_month"], count=1).strip()
        given = row.setdefault("currency", sign[0]).upper()
        one, other = (_CURRENCIES.get(name, name) for name in (given, sign[0]))
        if (
            one != other
            and one not in _SHARED_SIGNS.get(other, ())
            and other not in _SHARED_SIGNS.get(one, ())
        ):
            what = tr(
                "the price is in {sign}, but the column currency says {given!r}", sign=sign[0], given=given
            )
            raise UsageError(what, where=where, next=tr("correct one of them"))
    if currency := row.get("currency", "").upper():
        row["currency"] = _CURRENCIES.get(currency, currency)
    return row


def _decimal_separator(rows: Iterable[Row]) -> str:
    """Returns the separator that the file's clear numbers show, such as 1,5 or 1.500,00. Empty if none or both do."""
    found = set()
    for row in rows:
        for column in _UNITS.keys() & row.keys():
            number = row[column]
            if column in _COUNTS and (grouped := re.fullmatch(r"[1-9]\d{0,2}([.,]\d{3})+", number)):
                found.add("." if "," in grouped[1] else ",")
            elif fraction := re.search(r"([.,])(\d\d?|\d{4,}|\d+[eE].*)$", number):
                found.add(fraction[1])
    return found.pop() if len(found) == 1 else ""


def _number(text: str, column: str, decimal: str, where: str) -> str:
    if column in _COUNTS:
        decimal = "." if "," in text else ","
    elif column == "price_month" and not decimal and "," in text:
        decimal = "."  # a price has two decimals at most, so 1,500 has none
    try:
        return f"{parse_number(text, decimal):f}"
    except AmbiguousNumber as error:
        raise UsageError(
            f"{column}: {error}", where=where, next=tr("write {value}", value=either(error.readings))
        ) from None
    except ValueError:
        shown = text[:80] if text.isprintable() else repr(text[:80])
        hint = tr("write {column} like 1500 or 1.5, or leave it empty", column=column)
        raise UsageError(tr("not a number: {text}", text=shown), where=where, next=hint) from None
