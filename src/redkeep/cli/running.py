"""Runs the asynchronous part of a command, and defines the exit statuses that commands return."""

from __future__ import annotations

from collections.abc import Callable, Coroutine
from typing import TYPE_CHECKING, Any

from redkeep.errors import RedkeepError
from redkeep.messages import tr

if TYPE_CHECKING:
    from redkeep.model.events import Approve, Emit


#: Exit status of a command that did only a part of its work.
INCOMPLETE = 1
#: Exit status of a command that worked, and found errors in what it examined.
ERRORS_FOUND = 3
#: The commands that are silent on purpose.
_IDLING = ("watch", "top", "demo", "cli")


def run[T](
    use_case: Callable[[Approve, Emit], Coroutine[Any, Any, T]],
    *,
    yes: bool = False,
    applications_ready: bool = False,
) -> T:
    """Runs ``use_case(approve, emit)`` in a new event loop, and returns its result.

    The use case calls ``approve`` to ask the user for a confirmation, and ``emit`` to report progress. Both write to
    standard error, even with ``--json``. ``yes`` and ``applications_ready`` are the command-line options.
    """
    import asyncio
    import logging
    import os

    from redkeep.cli.loginprompts import LoginPrompts, open_terminal
    from redkeep.cli.terminal import Confirmations, progress_view
    from redkeep.model.advice import SUBJECT
    from redkeep.model.events import REPORT_TO
    from redkeep.model.typed.prompts import TERMINAL
    from redkeep.tasks import in_background

    async def main() -> T:
        view = progress_view()
        confirmations = Confirmations(view, yes=yes, applications_ready=applications_ready)
        REPORT_TO.set(view.emit)
        terminal = open_terminal()
        TERMINAL.set(None if terminal is None else LoginPrompts(view, terminal))
        try:
            async with in_background(view.keep_reporting(idles=SUBJECT.get().command in _IDLING)):
                return await use_case(confirmations.approve, view.emit)
        finally:
            view.stop()
            if terminal is not None:
                os.close(terminal)

    logging.getLogger("asyncio").setLevel(
        logging.ERROR
    )  # it warns if a cancelled process ends after the loop
    try:
        return asyncio.run(main())
    except BrokenPipeError as error:
        hint = tr("run the same command again to finish")
        raise RedkeepError(tr("a connection broke: {error}", error=error), next=hint) from error
