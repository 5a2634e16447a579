"""Splits the script of ``sh -c`` into words as a shell does, without running it."""

from __future__ import annotations

import re
import shlex
from collections.abc import Mapping

_VARIABLE = r"\$\{(?P<braced>\w+)(?::?-(?P<default>[^}]*)|:?\?[^}]*)?\}|\$(?P<bare>\w+)"
_PART = re.compile(rf"""\\.|'[^']*'|"(?:\\.|[^"\\])*"|{_VARIABLE}|\n|(?<= )\d(?=>)""")
_OPERATORS = ";&|<>"


def is_operator(word: str) -> bool:
    return bool(word) and not word.strip(_OPERATORS)


def script_words(script: str, environment: Mapping[str, str]) -> list[str]:
    """Fills in the variables, except those that the script sets itself. ``$(...)`` stays as it is written."""

    def value(match: re.Match[str]) -> str:
        name = match["braced"] or match["bare"]
        is_own = re.search(rf"\b{name}=", script)
        return match[0] if is_own else environment.get(name) or match["default"] or ""

    def expanded(match: re.Match[str]) -> str:
        part = match[0]
        if part.startswith('"'):
            return re.sub(_VARIABLE, lambda each: re.sub(r'["\\]', r"\\\g<0>", value(each)), part)
        if part.startswith("$"):
            return shlex.join(value(match).split())
        return " ; " if part == "\n" else "" if part.isdecimal() else part

    text = script.replace("\\\n", " ")
    text = re.sub(r"\$\{(\w+):?\+((?:\$\{\w+\}|[^}])*)\}", lambda m: m[2] * bool(environment.get(m[1])), text)
    text = _PART.sub(expanded, text)
    lexer = shlex.shlex(text, posix=True, punctuation_chars=_OPERATORS)
    lexer.whitespace_split, lexer.commenters = True, ""
    try:
        return list(lexer)
    except ValueError:
        return text.split()
