"""The English and the Chinese README have the same commands."""

from __future__ import annotations

import re
from collections.abc import Callable
from pathlib import Path

import pytest

EXTRACTORS: dict[str, Callable[[str], set[str]]] = {
    "commands": lambda text: set(re.findall(r"`(redkeep [^`]+)`", text)),
    "options": lambda text: set(re.findall(r"--[a-z][a-z-]+", text)),
    "words of code": lambda text: set(re.findall(r"`([a-z][\w-]+)`", text)),
    "lines of a terminal": lambda text: {
        re.split(r"\s{3,}", line.strip())[0] for line in text.splitlines() if line.startswith("    redkeep ")
    },
}


@pytest.mark.parametrize("kind", EXTRACTORS)
def test_both_readmes_have_the_same_commands(root: Path, kind: str) -> None:
    english, chinese = ((root / name).read_text(encoding="utf-8") for name in ("README.md", "README.zh.md"))
    assert EXTRACTORS[kind](english)
    assert EXTRACTORS[kind](english) == EXTRACTORS[kind](chinese)
    assert english.count("\n## ") == chinese.count("\n## ")
