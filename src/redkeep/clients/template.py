"""A minimal template engine: ``{{name}}`` is replaced, and lines that begin with ``%%`` are directives.

%% if tls            Keeps the following lines if ``tls`` is true. You can also write ``if not tls`` and
                     ``if tls or login``.
%% else              Keeps the following lines if the condition is false.
%% each sentinels    Repeats the following lines for each item of a list. If the item is a mapping, its keys become
                     variables. Otherwise the item is ``{{line}}``. ``{{,}}`` is a comma, except for the last item.
%% end               Ends the block of an ``if`` or ``each``.
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Iterator, Mapping
from typing import Any

_PLACEHOLDER = re.compile(r"\{\{([a-z_]+|,)\}\}")


def render(text: str, values: Mapping[str, Any]) -> str:
    """Fills in the template. Raises ``KeyError`` for a name without a value, and ``ValueError`` for bad syntax."""
    return "\n".join(_render_lines(text.splitlines(), values)) + "\n"


def _render_lines(text: Iterable[str], values: Mapping[str, Any]) -> Iterator[str]:
    lines = iter(text)
    for line in lines:
        if not line.startswith("%%"):
            yield _PLACEHOLDER.sub(lambda match: str(values[match[1]]), line)
            continue
        directive, *arguments = line.split()[1:]
        if directive == "if":
            if_lines, end = _read_block(lines, "else", "end")
            else_lines, _ = _read_block(lines, "end") if end == "else" else ([], "")
            if arguments[0] == "not":
                holds = not values[arguments[1]]
            else:
                holds = any(values[name] for name in arguments if name != "or")
            yield from _render_lines(if_lines if holds else else_lines, values)
        elif directive == "each":
            body, _ = _read_block(lines, "end")
            items = values[arguments[0]]
            for number, item in enumerate(items, start=1):
                variables = item if isinstance(item, Mapping) else {"line": item}
                comma = {",": "" if number == len(items) else ","}
                yield from _render_lines(body, {**values, **variables, **comma})
        else:
            raise ValueError(f"unknown directive in a template: {line}")


def _read_block(lines: Iterator[str], *ends: str) -> tuple[list[str], str]:
    """Returns the lines of a block, including nested blocks, and the directive that ended it."""
    block: list[str] = []
    depth = 0
    for line in lines:
        directive = line.split()[1] if line.startswith("%%") else ""
        if depth == 0 and directive in ends:
            return block, directive
        depth += {"if": 1, "each": 1, "end": -1}.get(directive, 0)
        block.append(line)
    raise ValueError(f"no {' or '.join(ends)} in a template")
