"""Starts a script on a host, so that the login does not affect it. Every command over SSH passes through here.

The command line means the same in every login shell. It replaces that shell, sets the environment, and prints a mark
on both outputs. What came before the marks is from the login, and is dropped. Input is sent only after the marks, so
sudo gets its password and nothing else, and the script never gets the password.
"""

from __future__ import annotations

import asyncio
import os
import re
import shlex
from collections.abc import Awaitable, Callable, Sequence
from typing import Any

from redkeep.hosts.shell import ENVIRONMENT, GRACE_SECONDS

_RANDOM = os.urandom(8).hex()
# Both texts differ from their form in the command line, which a shell with ``set -x`` prints.
_MARK, _PRINT_MARK = f"started-{_RANDOM}\n".encode(), f"printf 'started-%s\\n' {_RANDOM}"
_PROMPT, _PROMPT_OPTION = f"password%{_RANDOM}:".encode(), f"password%%{_RANDOM}:"

#: Prefixes that run a command as root. ``-k`` makes sudo ask every time, and leaves no session of sudo open.
SUDO = ("sudo", "-n")
SUDO_WITH_PASSWORD = ("sudo", "-k", "-S", "-p", _PROMPT_OPTION)

#: sudo logs its command line. So root gets only this, and the ID of the waiting shell, whose arguments have the script
#: and its launcher. ``_escaped`` leaves no ``!`` in them.
_FROM_PROCESS = (
    'exec 9</proc/$1/cmdline; [ "$(stat -c %u /proc/$1)" = "$SUDO_UID" ] || exit; '
    'set -f; IFS=!; set -- $(tr "\\0" ! <&9); exec sh -c "$(printf %b "$7")" sh "$5" 9<&-'
)

#: byte -> its form in ``_escaped``
_ESCAPES = [
    chr(byte) if 32 <= byte < 127 and chr(byte) not in "'!\\" else r"\n" if byte == 10 else rf"\0{byte:03o}"
    for byte in range(256)
]

#: Returns the next password for sudo, or ``None`` to give up.
Password = Callable[[], Awaitable[str | None]]


class NotStarted(Exception):
    """The script did not start. The text is what the login or sudo printed instead."""


def command_line(
    script: str, *, timeout: float | None = None, sudo: Sequence[str] = (), terminal: bool = False
) -> str:
    """Returns the command for sshd. ``terminal`` gives sudo a controlling terminal, for ``Defaults requiretty``.

    The host enforces ``timeout`` too, or the script would outlive a lost session.
    """
    launcher = f'{ENVIRONMENT}; set -- sh -c "$(printf %b "$1")"; '
    if timeout is not None:  # a host without the program must still be able to report that
        launcher += (
            f'! command -v timeout >/dev/null || set -- timeout -k {GRACE_SECONDS:g} {timeout:g} "$@"; '
        )
    launcher += f'{_PRINT_MARK}; {_PRINT_MARK} >&2; exec "$@"'
    texts = [script, launcher]
    if sudo:
        texts.insert(1, _through_sudo(script, sudo, terminal))
    return """exec /bin/sh -c 'eval "$(printf %b "$2")"' sh """ + " ".join(f"'{_escaped(t)}'" for t in texts)


def _through_sudo(script: str, sudo: Sequence[str], terminal: bool) -> str:
    """Returns shell text that gives the script in ``$1`` to the launcher in ``$3``, as root."""
    title = re.match(r"# ([\w/]+\.sh)\n", script)
    name = f"redkeep:{title[1]}" if title else "redkeep"
    # Linux before 4.2 shows only the first 4 KB of a process's arguments.
    choice = (
        'export LC_ALL=C; if [ "$(wc -c 2>/dev/null </proc/$$/cmdline)" -gt $((${#1} + ${#2} + ${#3})) ] 2>/dev/null; '
        f'then set -- {shlex.quote(_FROM_PROCESS)} $$; else set -- "$(printf %b "$3")" "$1"; fi; '
    )
    as_root = shlex.join([*sudo, "sh", "-c"])
    if not terminal:
        return f'{choice}{as_root} "$1" {name} "$2"; exit'
    # Data bypasses the terminal, which would alter it. script(1) reads from a new, silent terminal, because some
    # versions stop at the end of their input.
    inner = f'exec {as_root} "$REDKEEP_START" {name} "$REDKEEP_SCRIPT" <&3 >&4 2>&5 3<&- 4>&- 5>&-'
    return (
        f'{choice}export SHELL=/bin/sh REDKEEP_START="$1" REDKEEP_SCRIPT="$2"; '
        f"script -qec {shlex.quote(inner)} /dev/null 3<&0 4>&1 5>&2 0<>/dev/ptmx >/dev/null; exit"
    )


def _escaped(text: str) -> str:
    """Escapes text for ``printf %b``, so that sh, csh and fish all leave it alone in single quotes, in any locale."""
    return os.fsencode(text).decode("latin-1").translate(_ESCAPES)


async def await_start(
    process: Any, password: Password | None = None, *, timeout: float | None = None
) -> None:
    """Reads the output of an asyncssh process up to the marks. Calls ``password`` whenever sudo asks.

    Raises ``NotStarted``, or ``TimeoutError`` if the host is silent for ``timeout`` seconds.
    """
    try:
        while True:
            async with asyncio.timeout(timeout):
                if (await process.stderr.readuntil((_MARK, _PROMPT))).endswith(_MARK):
                    await process.stdout.readuntil(_MARK)
                    return
            answer = await password() if password else None
            if answer is None:
                raise NotStarted("sudo: a password is required")
            process.stdin.write(f"{answer}\n".encode())
    except asyncio.IncompleteReadError as error:
        printed = error.partial.strip()
        if not printed:
            async with asyncio.timeout(timeout):
                printed = await process.stdout.read(4096)
        raise NotStarted(printed[-2000:].decode(errors="replace").strip()) from None
