"""The operator's terminal, as a login needs it. A login can happen in any command, and again in the middle of one."""

from __future__ import annotations

from contextvars import ContextVar
from typing import Protocol


class Prompts(Protocol):
    """Asks one question at a time. ``--yes`` answers none of them."""

    async def ask(self, prompt: str, *, echo: bool = False) -> str | None:
        """Returns the typed line, or ``None`` at the end of input (Ctrl-D)."""

    def say(self, text: str) -> None:
        """Shows a line of text."""


#: The command line sets this if it runs at a terminal.
TERMINAL: ContextVar[Prompts | None] = ContextVar("terminal", default=None)
#: True while a command refuses to ask, even at a terminal. Its errors then do not advise typing.
UNATTENDED: ContextVar[bool] = ContextVar("unattended", default=False)
