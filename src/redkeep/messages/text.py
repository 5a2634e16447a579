"""A string that keeps the commands of Redkeep that were put into it, also when it is joined, cut or translated.

An f-string and ``str.join`` return a plain string, which has no commands. Use ``+``, ``joined`` or ``tr`` instead.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator, Sequence
from typing import Any, Self, SupportsIndex

#: Each command of a text, after its position.
Commands = tuple[tuple[int, "Suggestion"], ...]


class Text(str):
    """A part of a text keeps the commands that lie wholly in that part."""

    _commands: Commands = ()

    def __new__(cls, text: str = "") -> Self:
        new = super().__new__(cls, text)
        if commands := commands_of(text):
            new._commands = commands
        return new

    @property
    def commands(self) -> Commands:
        return self._commands

    def __str__(self) -> str:
        return self

    def __add__(self, other: str) -> str:
        # The other text decides if it can, because a message must stay translatable.
        return other.__radd__(self) if isinstance(other, Text) else concatenated((self, other))

    def __radd__(self, other: str) -> str:
        return concatenated((other, self))

    def __getitem__(self, key: SupportsIndex | slice) -> str:
        part = super().__getitem__(key)
        if not (isinstance(key, slice) and key.step is None and self.commands):
            return part
        start, end, _ = key.indices(len(self))
        return _with(part, ((at - start, c) for at, c in self.commands if start <= at <= end - len(c)))

    def lstrip(self, chars: str | None = None, /) -> str:
        return self[len(self) - len(super().lstrip(chars)) :]

    def rstrip(self, chars: str | None = None, /) -> str:
        return self[: len(super().rstrip(chars))]

    def strip(self, chars: str | None = None, /) -> str:
        return self.lstrip(chars).rstrip(chars)

    def removeprefix(self, prefix: str, /) -> str:
        return self[len(self) - len(super().removeprefix(prefix)) :]

    def removesuffix(self, suffix: str, /) -> str:
        return self[: len(super().removesuffix(suffix))]

    def partition(self, sep: str, /) -> tuple[str, str, str]:
        before, found, _ = super().partition(sep)
        return self[: len(before)], found, self[len(before) + len(found) :]

    def split(self, sep: str | None = None, maxsplit: SupportsIndex = -1) -> list[str]:
        """Without a separator, the pieces are words, which have no commands."""
        pieces = super().split(sep, maxsplit)
        return pieces if sep is None else list(self._cut((len(p), len(p) + len(sep)) for p in pieces))

    def splitlines(self, keepends: bool = False) -> list[str]:
        lines = zip(super().splitlines(keepends), super().splitlines(keepends=True), strict=True)
        return list(self._cut((len(line), len(with_end)) for line, with_end in lines))

    def replace(self, old: str, new: str, count: SupportsIndex = -1, /) -> str:
        return concatenated(self.split(old, count), new) if old else super().replace(old, new, count)

    def _cut(self, sizes: Iterable[tuple[int, int]]) -> Iterator[str]:
        """Yields pieces, given the length of each without and with its separator."""
        start = 0
        for length, step in sizes:
            yield self[start : start + length]
            start += step

    def __deepcopy__(self, memo: object) -> Self:
        return self

    def __reduce_ex__(self, protocol: object) -> tuple[Any, ...]:
        return str, (plain(self),)


class Command(Text):
    """A shell command that works as printed. It gets its own line in a finding's fix."""


class Suggestion(Text):
    """What texts, errors and the output need of a ``Run`` (``model/advice.py``)."""

    #: the words of the same command for any folder
    argv: tuple[str, ...]
    #: whether a program must not run it without reading the text
    is_conditional = False

    @staticmethod
    def received(text: str, argv: Sequence[str] | None) -> str:
        """Returns the command in the JSON of another process of Redkeep. ``argv`` is its ``next_argv``."""
        if not argv:
            return text
        command = Suggestion(text)
        command.argv = tuple(argv)
        return command

    @property
    def commands(self) -> Commands:
        return ((0, self),)


def plain(text: str) -> str:
    """Returns the text without its template and its commands."""
    return str.__str__(text)


def commands_of(text: object) -> Commands:
    return text.commands if isinstance(text, Text) else ()


def advised(text: object) -> Suggestion | None:
    """Returns the first command of a text, unless that is conditional.

    No later command takes its place, because that is an alternative to the first one, or the step after it.
    """
    commands = commands_of(text)
    return commands[0][1] if commands and not commands[0][1].is_conditional else None


def concatenated(texts: Iterable[str], separator: str = "") -> str:
    """Like ``separator.join(texts)``, but keeps the commands. ``joined`` also keeps the templates."""
    pieces = [piece for text in texts for piece in (separator, text)][1:]
    commands, start = [], 0
    for piece in pieces:
        commands += [(start + at, command) for at, command in commands_of(piece)]
        start += len(piece)
    return _with("".join(pieces), commands)


def split_at_commands(text: str) -> list[str]:
    """Returns the plain texts around the commands, and at the odd indexes the commands."""
    pieces, done, whole = [], 0, plain(text)
    for start, command in commands_of(text):
        pieces += [whole[done:start], command]
        done = start + len(command)
    return [*pieces, whole[done:]]


def map_commands(text: str, change: Callable[[Suggestion], str]) -> str:
    return concatenated(change(p) if isinstance(p, Suggestion) else p for p in split_at_commands(text))


def _with(string: str, commands: Iterable[tuple[int, Suggestion]]) -> str:
    if not (kept := tuple(commands)):
        return string
    text = Text(string)
    text._commands = kept
    return text
