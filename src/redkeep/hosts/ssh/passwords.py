"""Gets the passwords and passphrases of logins from the operator, and keeps them in memory until the process ends.

They come from the terminal, or from the program in ``SSH_ASKPASS``. A password goes only to the host for which it was
given, unless the operator says to use it for another host too.
"""

from __future__ import annotations

import asyncio
import os
import subprocess
from collections.abc import AsyncIterator, Sequence
from contextlib import asynccontextmanager, suppress
from contextvars import ContextVar
from functools import lru_cache

from redkeep.errors import RedkeepError
from redkeep.messages import tr
from redkeep.model.typed.prompts import TERMINAL, Prompts

#: The number of tries at a terminal, as in ssh and sudo.
_TRIES = 3
#: Time for the user to answer the window of an askpass program.
_ASKPASS_SECONDS = 120
#: How long a question waits for each earlier host that has not asked its own yet.
_ORDER_SECONDS = 2.0

#: (purpose, subject) -> the secret that was accepted
_accepted: dict[tuple[str, str], str] = {}
#: The secrets that are not asked for again. Repeated wrong passwords would lock the account, or ban this computer.
_given_up: set[tuple[str, str]] = set()
#: The secrets that were typed at the terminal, oldest first.
_typed: list[tuple[str, str]] = []
#: The logins of the hosts that come before this task's host in the deployment file.
EARLIER_LOGINS: ContextVar[Sequence[asyncio.Task[None]]] = ContextVar("earlier_logins", default=())


@lru_cache(maxsize=1)
def _lock_of(loop: asyncio.AbstractEventLoop) -> asyncio.Lock:
    return asyncio.Lock()


def _askpass_program() -> str:
    """Returns the program to ask instead of the terminal, if any. See SSH_ASKPASS_REQUIRE in ssh(1)."""
    wanted = os.environ.get("SSH_ASKPASS_REQUIRE", "").lower()
    if wanted == "never" or (TERMINAL.get() and wanted not in ("prefer", "force")):
        return ""
    return os.environ.get("SSH_ASKPASS", "")


async def _askpass(program: str, prompt: str) -> str | None:
    try:
        child = await asyncio.create_subprocess_exec(
            program, prompt, stdin=subprocess.DEVNULL, stdout=subprocess.PIPE
        )
    except OSError as error:
        raise RedkeepError(
            tr("the program in SSH_ASKPASS cannot be run: {reason}", reason=error.strerror),
            where=program,
            next=tr(
                "set SSH_ASKPASS to the path of an executable file that prints the password, or unset it"
            ),
        ) from None
    try:
        async with asyncio.timeout(_ASKPASS_SECONDS):
            output, _ = await child.communicate()
    except TimeoutError:
        return None
    finally:
        with suppress(ProcessLookupError):
            child.kill()
    return None if child.returncode else output.decode(errors="replace").partition("\n")[0].rstrip("\r")


class Secret:
    """One password or passphrase, during one attempt to get it. Hold ``turn()`` while asking.

    ``purpose`` is ``login``, ``sudo`` or ``key``. ``subject`` is the account or the key's file.
    """

    def __init__(
        self, purpose: str, subject: str, *, may_ask: bool = True, use_terminal: bool = True
    ) -> None:
        self._key = purpose, subject
        self._program = _askpass_program() if may_ask else ""
        use_terminal = use_terminal and may_ask and not self._program
        #: the terminal, if the answers come from there
        self.terminal: Prompts | None = TERMINAL.get() if use_terminal else None
        #: the number of answers so far
        self.answers = 0
        self._earlier = EARLIER_LOGINS.get()

    @asynccontextmanager
    async def turn(self) -> AsyncIterator[None]:
        """One host holds this from its first question until its answer is verified. Hosts ask in the file's order."""
        lock = _lock_of(asyncio.get_running_loop())
        while self.terminal and (waiting := [login for login in self._earlier if not login.done()]):
            done, _ = await asyncio.wait(
                waiting, timeout=_ORDER_SECONDS * len(waiting), return_when=asyncio.FIRST_COMPLETED
            )
            if not (done or lock.locked()):  # they might be off
                break
        async with lock:
            yield

    @property
    def known(self) -> str | None:
        return _accepted.get(self._key)

    @property
    def can_ask(self) -> bool:
        """A program is asked only once, because it would give the same answer again."""
        tries = _TRIES if self.terminal else 1 if self._program else 0
        return self._key not in _given_up and self.answers < tries

    @property
    def was_wrong(self) -> bool:
        return self._key in _given_up

    async def ask(self, prompt: str) -> str | None:
        """Returns the next answer to try, or ``None`` if there is none. ``prompt`` ends with a colon."""
        if not self.can_ask:
            return None
        purpose = self._key[0]
        earlier = [key for key in _typed if key[0] == purpose != "key" and key in _accepted]
        same = earlier[-1] if self.terminal and earlier and not self.answers else None
        if self.terminal and self.answers:
            self.terminal.say(tr("That was not accepted. Try again."))
        if same:
            prompt = tr(
                "{prompt} (Enter: as for {account}):",
                prompt=prompt.removesuffix(":"),
                account=same[1].partition(" ")[0],
            )
        answer = await self.ask_other(prompt)
        if answer == "" and same:
            answer = _accepted[same]
        self.answers += bool(answer)
        return answer or None

    async def ask_other(self, prompt: str, *, echo: bool = False) -> str | None:
        """Asks a further question of the host, such as for a new password or a one-time code."""
        if self.terminal:
            return await self.terminal.ask(prompt, echo=echo)
        return await _askpass(self._program, f"{prompt} ") if self._program else None

    def accept(self, secret: str) -> None:
        """Keeps the secret for later logins."""
        _accepted[self._key] = secret
        if self.terminal and self._key not in _typed:
            _typed.append(self._key)

    def forget(self) -> None:
        _accepted.pop(self._key, None)

    def give_up(self) -> None:
        if self.answers:
            _given_up.add(self._key)
