"""Recognizes texts that another process made: a job on a host, an earlier command, or a library."""

from __future__ import annotations

import re
from functools import cache, lru_cache
from string import Formatter

from redkeep.messages import Message, joined, tr
from redkeep.messages.language import ENGLISH, language
from redkeep.messages.text import Suggestion, commands_of
from redkeep.messages.translation import catalogue

#: Where texts are joined, the widest gap first.
_SEPARATORS = ("\n", ". ", "; ", ": ", ", ")
#: Longer texts are only split, because the time to match them can grow with a power of their length.
_MAX_LENGTH = 600
#: A template with fewer letters matches too much. Its values must be commands, numbers or names, not plain words.
_FEW_LETTERS = 12


class _Formatted:
    """A value that is formatted already."""

    def __init__(self, text: str) -> None:
        self._text = text

    def __format__(self, spec: str) -> str:
        return self._text

    def __repr__(self) -> str:
        return self._text


def recognized(text: str, into: str = "") -> str:
    """Returns an equal text that ``translated`` can translate, if it fits templates of the catalogue.

    Use it only for Redkeep's own sentences. A server's reply or a user's text might fit a template by chance.
    """
    into = into or language()
    if into == ENGLISH or isinstance(text, Message | Suggestion):
        return text
    return tr(text) if text in catalogue(into) else _recognize(text, into)


def _recognize(text: str, into: str) -> str:
    """Equal texts can have different commands, so a text with commands is not cached."""
    if commands := commands_of(text):
        return commands[0][1] if text == commands[0][1] else _match.__wrapped__(text, into)
    return _match(text, into)


@lru_cache(maxsize=1000)
def _match(text: str, into: str) -> str:
    core = text.strip()
    if " " not in core:
        return text
    if core != text:
        before, _, after = text.partition(core)
        return joined("", (before, _recognize(core, into), after))
    for literal, template in _templates(into) if len(text) <= _MAX_LENGTH else ():
        if literal in text and (match := _pattern(template).fullmatch(text)):
            values = {
                name: _Formatted(_recognize(text[slice(*match.span(name))], into))
                for name in match.groupdict()
            }
            if (message := tr(template, **values)) == text:
                return message
    for separator in _SEPARATORS:
        if separator in text:
            pieces = text.split(separator)
            if separator == ". ":
                pieces = [*(piece + "." for piece in pieces[:-1]), pieces[-1]]
            # Before a colon, or in a list, a single word might be the name of a host.
            recognize = _recognize if separator in (": ", ", ") else recognized
            return joined(separator.lstrip("."), [recognize(piece, into) for piece in pieces])
    return joined("", (_recognize(text[:-1], into), ".")) if text.endswith(".") else text


@cache
def _templates(into: str) -> list[tuple[str, str]]:
    """Returns each template with its longest literal text. Templates with the most literal text come first."""
    literals = {t: re.split(r"\{[^{}]*\}", t) for t in catalogue(into) if "\x04" not in t and "{{" not in t}
    order = sorted(literals, key=lambda template: -sum(map(len, literals[template])))
    return [(max(literals[template], key=len), template) for template in order]


@cache
def _pattern(template: str) -> re.Pattern[str]:
    try:
        fields = list(Formatter().parse(template))
    except ValueError:  # a text without values can have any braces
        fields = [(template, None, None, None)]
    letters = sum(c.isalpha() for literal, *_ in fields for c in literal)
    pattern, names = "", set()
    for index, (literal, name, spec, _) in enumerate(fields):
        pattern += re.escape(literal)
        if name is None or not name.isidentifier():
            continue
        if spec or name == "count":
            value = r" *[-+]?\d[\d,.:% -]*?"
        elif letters < _FEW_LETTERS and ":%Y" not in template:  # a date is specific enough
            value = r"redkeep (?:(?![.,;:] ).)+?|(?![a-z]+(?!\S))\S+"
        elif name == "nodes" and index:  # a list of names must not swallow the next clause
            value = r"(?:(?!; ).)*?"
        else:  # a value at the beginning must not swallow the text that was joined before the message
            value = r"(?:(?![.;:] ).)*?" if index == 0 and not literal else ".*?"
        pattern += f"(?P={name})" if name in names else f"(?P<{name}>{value})"
        names.add(name)
    return re.compile(pattern)
