"""Compiles the catalogue when the package is built or installed. Hatchling runs this file."""

from __future__ import annotations

from pathlib import Path
from typing import Any

from babel.messages.catalog import Catalog
from babel.messages.mofile import write_mo
from babel.messages.pofile import read_po
from hatchling.builders.hooks.plugin.interface import BuildHookInterface

ROOT = Path(__file__).parent.parent
SOURCE, COMPILED = ROOT / "translations/zh_CN.po", ROOT / "src/redkeep/messages/zh_CN.mo"


def compile_catalogue() -> None:
    """Chinese has one form for all numbers, so the singular and the plural become two plain entries."""
    with SOURCE.open("rb") as file:
        source = read_po(file, abort_invalid=True)
    compiled = Catalog("zh_CN", creation_date=source.creation_date, revision_date=source.creation_date)
    for entry in source:
        templates = entry.id if entry.pluralizable else [entry.id]
        translation = entry.string[0] if entry.pluralizable else entry.string
        if entry.id and translation and not entry.fuzzy:
            for template in templates:
                compiled.add(template, translation, context=entry.context)
    with COMPILED.open("wb") as file:
        write_mo(file, compiled)


class CompileCatalogue(BuildHookInterface):
    def initialize(self, version: str, build_data: dict[str, Any]) -> None:
        compile_catalogue()
