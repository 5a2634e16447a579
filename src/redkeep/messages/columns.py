"""Measures, pads and wraps text in which Chinese characters take two columns."""

from __future__ import annotations

import re
import unicodedata

#: Chinese characters and their punctuation begin at this code point.
_FIRST_CHINESE = "\u2e80"
#: A line does not begin with the first of these marks, and does not end with the second.
_CLOSING, _OPENING = "，。；：、）」』】》”’？！", "（「『【《“‘"
#: A path, also after the name of a host. Its folders may have brackets, and so may a file with an extension.
_PATH = (
    rf"(?:[A-Za-z0-9.-]+:)?[~.]*/(?:[^\s，。；：、]*/)?[^\s{_CLOSING}{_OPENING}]+(?:（[^\s（）]*）\.[a-z]+)?"
)
#: What is kept on one line: a path, a command of Redkeep, a short phrase in Latin letters, a word, or one other character.
_UNIT = (
    rf"[{_OPENING}]*(?:{_PATH}|(?<![!-~] )redkeep [ -~]*[!-~](?:(?<=/)[^\s{_CLOSING}{_OPENING}]+)?"
    rf"|(?<![!-~] )[!-~](?:(?! [~.]*/)[ -~]){{0,44}}(?![ -~])"
    rf"|[!-~\xa1-\u2015]+|\S)[{_CLOSING}]* *| +"
)


def is_wide(character: str) -> bool:
    return bool(character) and unicodedata.east_asian_width(character) in ("W", "F")


def width(text: str) -> int:
    """Returns the number of columns of a line."""
    return len(text) if text.isascii() else sum(1 + is_wide(c) for c in text if not unicodedata.combining(c))


def left(text: str, columns: int) -> str:
    """``str.ljust`` in columns."""
    return f"{text}{' ' * (columns - width(text))}"


def right(text: str, columns: int) -> str:
    """``str.rjust`` in columns."""
    return f"{' ' * (columns - width(text))}{text}"


def join_lines(lines: list[str]) -> str:
    """Joins lines with a space, except next to Chinese characters and punctuation."""
    text = ""
    for line in filter(None, (line.strip() for line in lines)):
        needs_space = text and text[-1] < _FIRST_CHINESE and line[0] < _FIRST_CHINESE
        text += f" {line}" if needs_space else line
    return text


def wrap_wide(text: str, columns: int, first: str = "", rest: str = "") -> list[str]:
    """Wraps a line between words and between Chinese characters. ``first`` and ``rest`` prefix the lines."""
    lines, is_empty = [first], True
    used, indent = width(first), width(rest)
    for unit in re.findall(_UNIT, text):
        size = width(unit.rstrip(" "))
        fits_a_line = indent + size <= columns
        for piece in [unit] if fits_a_line else re.findall(r"\S+ *| +", unit):
            word = piece.rstrip(" ")
            size = size if fits_a_line else width(word)
            if not is_empty and used + size > columns:
                lines.append(rest)
                used = indent
            lines[-1] += piece
            used += size + len(piece) - len(word)
            is_empty = False
    return [line.rstrip() for line in lines]


def as_sentence(advice: str) -> str:
    """Begins translated advice with a capital, unless it begins with the name of a node."""
    return advice[:1].upper() + advice[1:] if advice.partition(" ")[0].isalpha() else advice
