"""The YAML text of a deployment file: its values, and the line of each of them.

Scalars follow YAML 1.2's core schema rather than PyYAML's 1.1: ``no`` in ``appendfsync: no`` does not become false,
``1:2:3:4:5:6:7:8`` stays an IPv6 address, and a version such as ``8.10`` does not become 8.1.
"""

from __future__ import annotations

import re
from dataclasses import dataclass, field
from typing import Any

import yaml

from redkeep.errors import SpecError
from redkeep.model.values import Value

#: The location of a value in the file, as keys and list indexes: ``("hosts", 2, "private")``.
KeyPath = tuple[str | int, ...]

#: PyYAML's C parser is ten times as fast, but not always installed.
_LOADER: Any = getattr(yaml, "CBaseLoader", yaml.BaseLoader)
#: Limits in characters and nesting levels. They prevent running out of memory or stack if the wrong file is given.
_MAX_CHARS, _MAX_DEPTH = 1_000_000, 20
#: Maximum number of characters of one message.
_MAX_MESSAGE = 300

_INT = re.compile(r"[-+]?(0|[1-9][0-9]{0,18})")
#: Unquoted word -> its value, for the words that mean null, true or false.
_KEYWORDS: dict[str, bool | None] = {"": None, "~": None}
for _word, _value in (("null", None), ("true", True), ("false", False)):
    _KEYWORDS |= dict.fromkeys((_word, _word.title(), _word.upper()), _value)
_PLAIN_TAGS = frozenset(f"tag:yaml.org,2002:{kind}" for kind in ("str", "seq", "map"))


class Problem(Value):
    """An error in the deployment file: its key (``path``), what is wrong, and what to write instead (``next``).

    ``line`` is set if the error is not on the line of the key's value, as for a duplicate key.
    """

    path: KeyPath
    what: str
    next: str = ""
    line: int | None = None


@dataclass
class Document:
    """The file as plain values (mappings, tuples, str, int, bool, None), and the line (from 1) of each path."""

    filename: str
    data: Any = None
    lines: dict[KeyPath, int] = field(default_factory=dict)
    problems: list[Problem] = field(default_factory=list)

    def where(self, path: KeyPath, line: int | None = None) -> str:
        """Returns a location such as ``redkeep.yaml:12: hosts[2].private``."""
        place = f"{self.filename}:{line or self.line(path)}"
        keys = "".join(f"[{part}]" if isinstance(part, int) else f".{part}" for part in path)
        return f"{place}: {_one_line(keys.removeprefix('.'))}" if path else place

    def line(self, path: KeyPath) -> int:
        """Returns the line of a key. For a missing key, returns the line of the mapping that lacks it."""
        while path and path not in self.lines:
            path = path[:-1]
        return self.lines.get(path, 1)

    def error(self, problems: list[Problem]) -> SpecError:
        """Returns one error that describes the first problem in full, and each other problem in one line."""
        ordered = sorted(problems, key=lambda problem: problem.line or self.line(problem.path))
        first, *rest = ((_one_line(p.what), self.where(p.path, p.line), _one_line(p.next)) for p in ordered)
        what, where, next = first
        others = (f"also {place}: " + "; ".join(filter(None, (bad, hint))) for bad, place, hint in rest)
        return SpecError(what, where=where, next="\n".join(filter(None, (next, *others))))


def _one_line(text: str) -> str:
    """Makes text from the file safe for a message: replaces control characters and limits the length."""
    clean = "".join(char if char.isprintable() else "?" for char in text)
    return clean if len(clean) <= _MAX_MESSAGE else clean[:_MAX_MESSAGE] + "..."


def read(text: str, filename: str) -> Document:
    """Parses the text. Raises ``SpecError`` for invalid YAML.

    Other errors, such as duplicate keys, are collected in ``Document.problems``.
    """
    document = Document(filename)
    if len(text) > _MAX_CHARS:
        raise SpecError(
            "too long for a deployment file", where=filename, next="specify the deployment file with -f FILE"
        )
    try:
        # Check the depth with the event parser first, because yaml.compose could overflow the C stack.
        depth = 0
        for event in yaml.parse(text, Loader=_LOADER):
            depth += isinstance(event, yaml.CollectionStartEvent) - isinstance(event, yaml.CollectionEndEvent)
            if depth > _MAX_DEPTH:
                line = event.start_mark.line + 1 if event.start_mark else 1
                hint = "compare it with the file that redkeep init writes"
                raise SpecError("nested too deeply", where=f"{filename}:{line}", next=hint)
        root = yaml.compose(text, Loader=_LOADER)
    except yaml.YAMLError as error:
        raise _syntax_error(error, text, filename) from None
    if root is not None:
        document.lines[()] = root.start_mark.line + 1
        document.data = _Builder(document).value(root, ())
    return document


def _syntax_error(error: yaml.YAMLError, text: str, filename: str) -> SpecError:
    if isinstance(error, yaml.MarkedYAMLError):
        mark = error.problem_mark or error.context_mark
        line = mark.line + 1 if mark else 1
        what = ", ".join(part for part in (error.context, error.problem) if part)
    else:  # a character that YAML forbids: the position counts bytes
        line = text.encode()[: getattr(error, "position", 0)].count(b"\n") + 1
        what = getattr(error, "reason", "") or "the file contains a character that YAML does not allow"
    lines = text.splitlines() or [""]
    line = min(line, len(lines))  # an unclosed quote or bracket is reported past the last line
    hint = "check indentation, quotes and brackets on and above this line"
    if "\t" in lines[line - 1]:
        hint = "indent with spaces, not with tabs"
    return SpecError(f"not valid YAML: {what}", where=f"{filename}:{line}", next=hint)


class _Builder:
    """Converts YAML nodes to values, and records their lines and problems."""

    def __init__(self, document: Document) -> None:
        self.document = document
        self.visited: set[int] = set()

    def value(self, node: Any, path: KeyPath) -> Any:
        if id(node) in self.visited:
            self.problem(path, "YAML aliases (*name) are not supported", "repeat the value here")
            return None
        self.visited.add(id(node))
        if node.tag not in _PLAIN_TAGS:
            self.problem(path, f"YAML tags are not supported: {node.tag}", "remove the tag")
        if isinstance(node, yaml.MappingNode):
            return self.mapping(node, path)
        if isinstance(node, yaml.SequenceNode):
            return tuple(self.item(child, (*path, index)) for index, child in enumerate(node.value))
        return _scalar(node)

    def item(self, node: Any, path: KeyPath) -> Any:
        self.document.lines[path] = node.start_mark.line + 1
        return self.value(node, path)

    def mapping(self, node: Any, path: KeyPath) -> dict[str, Any]:
        values: dict[str, Any] = {}
        for key, child in node.value:
            if not isinstance(key, yaml.ScalarNode):
                self.problem(path, "a key must be a word", "write key: value")
                continue
            name = str(key.value)
            child_path = (*path, name)
            line = key.start_mark.line + 1
            if name in values:
                first = self.document.lines[child_path]
                self.problem(
                    child_path, f"duplicate key: {name} is already on line {first}", "keep one of them", line
                )
                continue
            # A scalar can be on a line below its key. For an alias, use the key's line: PyYAML reports the anchor's.
            has_own_line = (
                isinstance(child, yaml.ScalarNode) and child.value and id(child) not in self.visited
            )
            self.document.lines[child_path] = child.start_mark.line + 1 if has_own_line else line
            values[name] = self.value(child, child_path)
        return values

    def problem(self, path: KeyPath, what: str, next: str, line: int | None = None) -> None:
        self.document.problems.append(Problem(path, what, next, line))


def _scalar(node: Any) -> str | int | bool | None:
    text = str(node.value)
    if node.style in ("'", '"', "|", ">"):
        return text
    if text in _KEYWORDS:
        return _KEYWORDS[text]
    return int(text) if _INT.fullmatch(text) else text
