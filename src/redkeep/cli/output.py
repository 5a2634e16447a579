"""Writes to standard output and standard error, and formats text and tables. Marked texts are translated here."""

from __future__ import annotations

import codecs
import io
import os
import re
import sys
import textwrap
from collections.abc import Callable, Iterable, Iterator, Sequence
from contextlib import suppress
from typing import Any

from redkeep.cli.colours import Colours, coloured
from redkeep.errors import RedkeepError, UsageError
from redkeep.messages import tr
from redkeep.messages.columns import left, width, wrap_wide
from redkeep.messages.language import CHINESE, ENGLISH, WITH_TRANSLATIONS, language
from redkeep.messages.text import advised, commands_of, concatenated, map_commands, split_at_commands
from redkeep.messages.translation import translated


class CommandLineError(UsageError):
    """Invalid command-line arguments. Never shown with a traceback."""


class OutputClosed(Exception):
    """The program that read our output has ended (``redkeep log | head``)."""


class OutputError(RedkeepError):
    """The output cannot be written (``redkeep status > FILE`` on a full disk)."""


def out(text: str, colours: Colours | None = None) -> None:
    """Translates a text, and prints it with ``out_verbatim``."""
    out_verbatim(coloured(translated(text), colours or {}, sys.stdout))


def out_verbatim(text: str) -> None:
    """Prints to standard output. Raises ``OutputClosed`` or ``OutputError``."""
    try:
        sys.stdout.write(text.removesuffix("\n") + "\n")
        sys.stdout.flush()
    except BrokenPipeError:
        raise OutputClosed from None
    except OSError as error:
        raise OutputError(
            tr("the result cannot be written: {reason}", reason=error.strerror),
            where=tr("standard output"),
            next=tr("free some space or send the output elsewhere, then run the same command again"),
        ) from None


def out_json(document: Any) -> None:
    import json

    ascii_only = sys.stdout.encoding.lower() != "utf-8"  # JSON must be UTF-8, and ASCII is valid UTF-8
    if os.environ.get(WITH_TRANSLATIONS) and isinstance(document, dict):
        document = {**document, "translations": dict(_translations(document))}
    text = json.dumps(_with_argv(document), indent=2, ensure_ascii=ascii_only, default=str)
    # A byte of a file name that is not UTF-8 becomes an escape such as \udcc5, which os.fsencode turns back.
    out_verbatim(text.encode(errors="backslashreplace").decode())


def _translations(value: Any) -> Iterator[tuple[str, str]]:
    """Yields each sentence of a document with its Chinese translation."""
    if isinstance(value, dict | list | tuple):
        for item in value.values() if isinstance(value, dict) else value:
            yield from _translations(item)
    elif isinstance(value, str) and " " in value and (translation := translated(value, CHINESE)) != value:
        yield value, translation


def _with_argv(value: Any) -> Any:
    """Adds ``next_argv`` beside each advice that carries a command of Redkeep."""
    if isinstance(value, list | tuple):
        return [_with_argv(item) for item in value]
    if not isinstance(value, dict):
        return value
    result = {key: _with_argv(item) for key, item in value.items()}
    for key in ("next", "command", "fix"):
        if run := advised(value.get(key)):
            result.setdefault("next_argv", list(run.argv))
    return result


def show[T](result: T, json: bool, text: Callable[[T], str], colours: Colours | None = None) -> None:
    """Prints a result as text or as JSON. For JSON, the result must be a dict or have ``as_json()``."""
    if json:
        out_json(result if isinstance(result, dict) else result.as_json())  # type: ignore[attr-defined]
    else:
        out(text(result), colours)


def err(text: str, colours: Colours | None = None) -> None:
    """Prints to standard error, ignoring write errors."""
    try:
        sys.stderr.write(coloured(translated(text), colours or {}, sys.stderr) + "\n")
        sys.stderr.flush()
    except OSError:
        pass


def show_error(error: RedkeepError, *, as_json: bool) -> None:
    """Prints what happened, where, and what to do next. Without a terminal, each part is one unlabelled line."""
    if as_json:
        out_json({"error": error.as_json()})
        return
    parts = [("", error.what), (tr("where: "), error.where), (tr("next:  "), error.next)]
    for label, text in [("", tr("stopped: not confirmed"))] if error.is_declined else parts:
        if not text:
            continue
        label = (
            label if sys.stderr.isatty() else ""
        )  # wrapped parts can take several lines, so they need labels
        if sys.stderr.isatty():
            err(wrapped_lines(label + text))
        else:
            err("\n".join(map(clean, translated(text).splitlines())))


def clean(text: str) -> str:
    """Escapes control characters, so that text from a server or host cannot control the terminal."""
    if text.isprintable():
        return text
    return concatenated(  # a command is printable
        piece if piece.isprintable() else "".join(c if c.isprintable() else _escaped(c) for c in piece)
        for piece in split_at_commands(text)
    )


def _escaped(character: str) -> str:
    """Python keeps a byte of a name that is not valid in the locale's encoding as a code from U+DC80 to U+DCFF."""
    code = ord(character)
    return f"\\x{code - 0xDC00 if 0xDC80 <= code <= 0xDCFF else code:02x}"


def tolerate_any_bytes() -> None:
    """Lets the standard streams print what their encoding lacks as escapes, and read damaged characters."""

    def escape(error: UnicodeError) -> tuple[str | bytes, int]:
        assert isinstance(error, UnicodeEncodeError)
        return clean(error.object[error.start : error.end]).encode("ascii", "backslashreplace"), error.end

    codecs.register_error("redkeep.escape", escape)
    for stream in (sys.stdout, sys.stderr):
        if isinstance(stream, io.TextIOWrapper):
            with suppress(OSError):  # a calling program has replaced the stream's file
                stream.reconfigure(errors="redkeep.escape")
    if isinstance(sys.stdin, io.TextIOWrapper) and sys.stdin.isatty():
        sys.stdin.reconfigure(errors="replace")


#: Text is wrapped at this number of columns, the default width of a terminal.
WIDTH = 80
#: Matches a shell command that follows a colon at the end of a text.
_COMMAND = re.compile(
    r"(?:(?<=: )|(?<=：))(?:redkeep|sudo|sysctl|systemctl|ssh|ssh-add|ssh-copy-id|ssh-keygen|mkdir|eval|apt-get|dnf|yum"
    r"|rm|env|redis-cli|valkey-cli) [^;，；。（]*$"
)


def wrapped(text: str, first: str = "", rest: str = "") -> str:
    """Escapes text with ``clean`` and wraps it. ``first`` prefixes the first line, and ``rest`` the other lines.

    Words and commands of Redkeep are not broken, and a trailing command that does not fit gets its own line,
    so that paths and commands can be copied.
    """
    text = clean(translated(text))
    if any(text[start + len(run) :] in (".", "。") for start, run in commands_of(text)):
        text = text[:-1]  # it would be pasted as a part of the last word
    command = _COMMAND.search(text) if width(first) + width(text) > WIDTH else None
    if command:
        return f"{wrapped(text[: command.start()].rstrip(), first, rest)}\n{rest}  {command[0]}"
    # While it is wrapped, a command is one word of its width, made of a letter that the text lacks.
    commands = [run for _, run in commands_of(text)]
    letter = next((c for c in map(chr, range(0x250, 0x2AF)) if c not in text), "")
    if not (commands and letter):
        return _filled(text, first, rest)
    text = map_commands(text, lambda run: letter * width(run))
    return re.sub(f"{letter}+", lambda _: commands.pop(0), _filled(text, first, rest))


def _filled(text: str, first: str, rest: str) -> str:
    if language() != ENGLISH and not (first + text).isascii():
        return "\n".join(wrap_wide(text, WIDTH, first, rest)) if text else ""
    return textwrap.fill(
        text,
        WIDTH,
        initial_indent=first,
        subsequent_indent=rest,
        break_long_words=False,
        break_on_hyphens=False,
    )


def wrapped_lines(text: str) -> str:
    """Wraps each line separately, keeping its indentation."""
    lines = []
    for line in translated(text).splitlines():
        indent = " " * (len(line) - len(line.lstrip()))
        is_command = line.startswith(("  sysctl ", "  echo "))
        lines.append(clean(line) if is_command else wrapped(line.lstrip(), indent, indent))
    return "\n".join(lines)


def bullets(lines: Iterable[str]) -> str:
    """Lines of an item that begin with two spaces are commands, and are not wrapped."""
    result: list[str] = []
    for item in lines:
        text, *commands = translated(item).split("\n  ")
        result += [wrapped(text, "  - ", "    "), *(f"      {clean(command)}" for command in commands)]
    return "\n".join(result)


def table(rows: Sequence[Sequence[str]], *, indent: str = "") -> str:
    """Aligns the cells in columns. The last cell is wrapped if at least a quarter of the line is left for it."""
    rows = [[translated(cell) for cell in row] for row in rows]
    widths = [max(width(row[i]) for row in rows) for i in range(len(rows[0]) - 1)]
    lines = []
    for *cells, last in rows:
        start = indent + "".join(f"{left(c, w)}  " for c, w in zip(cells, widths, strict=True))
        can_wrap = last and width(start) < WIDTH * 3 // 4
        lines.append(wrapped(last, start, " " * width(start)) if can_wrap else start + last)
    return "\n".join(map(str.rstrip, lines))


def bars(counts: Sequence[int]) -> str:
    """Draws the counts as a one-line bar chart. Only a count of 0 has no bar."""
    highest = max(counts, default=0)
    return "".join(" ▁▂▃▄▅▆▇█"[max(1, round(count / highest * 8)) if count else 0] for count in counts)
