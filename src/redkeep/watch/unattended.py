"""Refuses a login that needs typing, before the operator has typed anything: the watch could not repeat that login."""

from __future__ import annotations

import os
from collections.abc import Iterator
from contextlib import contextmanager

from redkeep.errors import RedkeepError
from redkeep.messages import tr
from redkeep.model.typed.prompts import TERMINAL, UNATTENDED


class _NoAnswers:
    """A terminal that shows no question."""

    was_asked = False

    async def ask(self, prompt: str, *, echo: bool = False) -> str | None:
        self.was_asked = True
        return None

    def say(self, text: str) -> None:
        pass


@contextmanager
def without_typing() -> Iterator[list[RedkeepError]]:
    """Raises ``RedkeepError`` if a login in the block wanted a password. Add failed logins to the yielded list."""
    terminal = _NoAnswers()
    failures: list[RedkeepError] = []
    token = TERMINAL.set(terminal if TERMINAL.get() and not os.environ.get("SSH_ASKPASS") else None)
    unattended = UNATTENDED.set(True)
    try:
        yield failures
    except RedkeepError as error:
        if not terminal.was_asked:
            raise
        failures.append(error)
    finally:
        TERMINAL.reset(token)
        UNATTENDED.reset(unattended)
    if terminal.was_asked:
        general = RedkeepError(
            "", next=tr("log in with a key, as root or with sudo without a password; or set SSH_ASKPASS")
        )
        failure = next((error for error in failures if error.next), general)
        what = tr("{who} runs unattended, so it cannot ask for a password or passphrase", who="redkeep watch")
        raise RedkeepError(what, where=failure.where, next=failure.next)
