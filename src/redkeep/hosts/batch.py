"""Sends the brief scripts that begin together on a host as one script. See ``brief`` of ``Host.run``.

For each script, a host starts sshd, the login shell and ``timeout``. That costs several times as much as reading a file.
"""

from __future__ import annotations

import asyncio
import os
from collections.abc import Awaitable, Callable, Sequence
from dataclasses import replace

from redkeep.hosts.result import Result

#: Turns of the event loop that a script waits for others. Each nested ``gather`` begins its calls one turn later.
_TURNS = 8
#: Linux allows 128 KB for one argument, and ``ssh/launch.py`` escapes the script.
_MAX_CHARACTERS = 40_000


class Batch:
    def __init__(self, execute: Callable[[str], Awaitable[Result]]) -> None:
        self._execute = execute
        self._scripts: list[str] = []
        self._sending: asyncio.Task[list[Result | None]] | None = None

    async def run(self, script: str) -> Result:
        if self._sending is None or sum(map(len, self._scripts)) + len(script) > _MAX_CHARACTERS:
            self._scripts = []
            self._sending = asyncio.create_task(self._send(self._scripts))
            self._sending.add_done_callback(lambda done: done.cancelled() or done.exception())
        self._scripts.append(script)
        number = len(self._scripts) - 1
        results = await asyncio.shield(self._sending)  # other callers wait for it too
        return results[number] or await self._execute(script)

    async def _send(self, scripts: list[str]) -> list[Result | None]:
        for _ in range(_TURNS):
            await asyncio.sleep(0)
        if self._scripts is scripts:
            self._sending = None
        if len(scripts) == 1:
            return [await self._execute(scripts[0])]
        mark = os.urandom(8).hex()
        return _split(await self._execute(_joined(scripts, mark)), mark, len(scripts))


def _joined(scripts: Sequence[str], mark: str) -> str:
    """Each output has the mark before the first script. After each script, it has the mark and the exit status."""
    start = f"# brief scripts\nended() {{ printf '{mark}%03d' \"$1\"; printf {mark} >&2; }}\nended 0\n"
    return start + "".join(f"(\n{script}\n)\nended $?\n" for script in scripts)


def _split(whole: Result, mark: str, count: int) -> list[Result | None]:
    """The script that was running at a timeout gets that result. Those after it have not run, and get ``None``."""
    outputs, errors = (text.split(mark.encode())[1:] for text in (whole.output, whole.errors))
    if not (outputs and errors):
        return [whole] * count
    ended = min(len(outputs), len(errors)) - 1
    results: list[Result | None] = [
        replace(
            whole, status=int(outputs[n + 1][:3]), output=outputs[n][3:], errors=errors[n], timed_out=False
        )
        for n in range(ended)
    ]
    if ended < count:
        results.append(replace(whole, output=outputs[ended][3:], errors=errors[ended]))
    return results + [None] * (count - len(results))
