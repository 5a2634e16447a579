"""Asks for passwords and passphrases at the terminal, without showing them."""

from __future__ import annotations

import asyncio
import os
import sys
import termios
from contextlib import suppress

from redkeep.cli.output import wrapped_lines
from redkeep.cli.terminal import PlainView
from redkeep.model.typed.text import without_broken_characters

#: The index of the local modes, such as ECHO, in the list that ``tcgetattr`` returns.
_LOCAL_MODES = 3


class LoginPrompts:
    """Implements ``model.prompts.Prompts``."""

    def __init__(self, view: PlainView, descriptor: int) -> None:
        self._view = view
        self._descriptor = descriptor

    def say(self, text: str) -> None:
        self._view.write(wrapped_lines(text))

    async def ask(self, prompt: str, *, echo: bool = False) -> str | None:
        async with self._view.question():
            before = termios.tcgetattr(self._descriptor)
            hidden = list(before)
            hidden[_LOCAL_MODES] &= ~termios.ECHO
            try:
                if not echo:  # discard what was typed before: it was visible, and is not meant as a password
                    termios.tcsetattr(self._descriptor, termios.TCSAFLUSH, hidden)
                sys.stderr.write(wrapped_lines(prompt) + " ")
                sys.stderr.flush()
                line = await self._read_line()
            finally:
                with suppress(termios.error, OSError):  # the terminal might be gone
                    termios.tcsetattr(self._descriptor, termios.TCSANOW, before)
                    sys.stderr.write("" if echo else "\n")
        answer = without_broken_characters(line.decode(sys.stderr.encoding, errors="replace"))
        return answer.rstrip("\r\n") if line else None

    async def _read_line(self) -> bytes:
        """Uses no thread, because Ctrl-C would not interrupt one. A terminal returns one line for each read."""
        loop, readable = asyncio.get_running_loop(), asyncio.Event()
        loop.add_reader(self._descriptor, readable.set)
        try:
            await readable.wait()
            return os.read(self._descriptor, 4096)
        except OSError:
            return b""
        finally:
            loop.remove_reader(self._descriptor)


def open_terminal() -> int | None:
    """Returns a new descriptor to read the operator's answers from, or ``None`` if there is no operator to ask.

    Standard input may be a file, as in ``redkeep cli <commands``. A job in the background cannot ask.
    """
    if not sys.stderr.isatty():
        return None
    try:
        foreground = os.tcgetpgrp(sys.stderr.fileno())
    except OSError:  # this is not the process's controlling terminal
        return os.dup(sys.stdin.fileno()) if sys.stdin.isatty() else None
    if foreground != os.getpgrp():
        return None
    if sys.stdin.isatty():
        return os.dup(sys.stdin.fileno())
    try:
        return os.open(os.ttyname(sys.stderr.fileno()), os.O_RDONLY | os.O_NOCTTY)
    except OSError:
        return None
