"""Finds and translates the comments of a template, before values such as a password are filled in."""

from __future__ import annotations

import re

from redkeep.messages import tr
from redkeep.messages.translation import translated

_SIGN = r"(?:#|//[!/]?|\{\{comment\}\})"
#: Lines that are only a comment, a comment after code, a block comment, and a docstring.
_COMMENT = re.compile(
    rf"^(?P<sign>[ \t]*{_SIGN} )(?P<lines>.+(?:\n(?P=sign).+)*)"
    rf"|(?<=\S)(?P<after>[ \t]+{_SIGN} )(?P<line>.+)"
    r'|(?P<opening>/\*\* |""")(?P<block>(?s:.+?))(?P<closing> \*/|\s*""")',
    re.MULTILINE,
)


def comments(template: str) -> list[str]:
    """Returns the entries that the catalogue needs for a template."""
    return [_text(match) for match in _COMMENT.finditer(template)]


def with_translated_comments(template: str) -> str:
    def replace(match: re.Match[str]) -> str:
        text = translated(tr(_text(match)))
        if match["sign"]:
            return match["sign"] + text.replace("\n", "\n" + match["sign"])
        return (match["after"] or match["opening"]) + text + (match["closing"] or "")

    return _COMMENT.sub(replace, template)


def _text(match: re.Match[str]) -> str:
    if match["sign"]:
        return match["lines"].replace("\n" + match["sign"], "\n")
    return match["line"] or match["block"]
