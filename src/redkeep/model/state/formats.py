"""The format versions of stored records: how a record is numbered, migrated and refused (docs/compatibility.md).

Each kind of record defines its ``Format`` beside the code that writes it.
"""

from __future__ import annotations

import json
from collections.abc import Callable, Mapping
from dataclasses import field
from typing import Any

from redkeep.errors import DamagedRecord, NewerRecord
from redkeep.messages import tr
from redkeep.model.advice import Run
from redkeep.model.values import Value

Document = dict[str, Any]

#: The key of a JSON record that has its format.
VERSION = "version"
#: What parsers and migrations raise for a document with missing keys or wrong types.
MALFORMED = (ValueError, KeyError, IndexError, TypeError, AttributeError, OverflowError, RecursionError)


class Format(Value):
    """One kind of stored record. A record without a number has format 1, unless ``is_format_0`` recognizes it."""

    #: the record's name in error messages
    title: str
    #: what the user can do about a damaged record
    repair: str
    #: the command for the value ``{command}`` in that text
    repair_command: str = field(default="", kw_only=True)
    #: the format that this Redkeep writes
    current: int = 1
    #: format -> a function that turns a document of that format into the next format
    migrations: Mapping[int, Callable[[Document], Document]] = field(default_factory=dict)
    #: Formats 0 and 1 have either no number or the same number, so only their keys tell them apart.
    is_format_0: Callable[[Document], bool] | None = None

    def numbered(self, document: Mapping[str, Any]) -> Document:
        return {VERSION: self.current, **document}

    def read[Parsed](self, text: bytes | str, where: str, parse: Callable[[Document], Parsed]) -> Parsed:
        """Migrates a JSON record to the current format, and passes it to ``parse``.

        Raises ``NewerRecord`` or ``DamagedRecord``. The errors never show the contents, which can be secret.
        """
        try:
            return parse(self.migrated(json.loads(text), where))
        except MALFORMED:
            raise self.damaged(where) from None

    def migrated(self, document: Any, where: str) -> Document:
        """Returns the document in the current format. Raises ``NewerRecord``, or one of ``MALFORMED``."""
        number = document.get(VERSION, 1)
        if type(number) is not int:
            raise TypeError(VERSION)
        self.refuse_newer(number, where)
        if number == 1 and self.is_format_0 and self.is_format_0(document):
            number = 0
        for older in range(number, self.current):
            document = self.migrations[older](document)
        return dict(document)

    def refuse_newer(self, number: int, where: str) -> None:
        if number > self.current:
            raise NewerRecord(
                tr(
                    "a newer Redkeep wrote {title} in format {number}; this Redkeep reads up to format {current}",
                    title=self.title,
                    number=number,
                    current=self.current,
                ),
                where=where,
                next=tr("upgrade Redkeep, then run the command again; nothing was changed"),
            )

    def damaged(self, where: str) -> DamagedRecord:
        hint = tr(self.repair, command=Run(self.repair_command)) if self.repair_command else self.repair
        return DamagedRecord(
            tr("{title} is damaged, or is not from Redkeep", title=self.title), where=where, next=hint
        )
