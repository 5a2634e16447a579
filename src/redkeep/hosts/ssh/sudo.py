"""Finds out how a login that is not root can run commands as root, and gets sudo's password if it needs one."""

from __future__ import annotations

import re
from dataclasses import field

from redkeep.hosts.ssh import errors as ssherrors
from redkeep.hosts.ssh import launch
from redkeep.hosts.ssh.library import Connection
from redkeep.hosts.ssh.login import Login
from redkeep.messages import tr
from redkeep.model.values import Value

#: sudo can wait for a name server, and pauses after a wrong password.
_TIMEOUT_SECONDS = 60.0


class Sudo(Value):
    """How to start a command. The default starts it as the login user."""

    prefix: tuple[str, ...] = ()
    terminal: bool = False
    password: str | None = field(default=None, repr=False)


async def find_sudo(connection: Connection, login: Login) -> Sudo:
    """Raises ``HostUnreachable`` if sudo cannot be used, and the errors of a lost session."""
    terminal = False
    refusal = await _refusal(connection, Sudo(launch.SUDO))
    if refusal and "must have a tty" in refusal:
        terminal = True
        refusal = await _refusal(connection, Sudo(launch.SUDO, terminal))
    if refusal is None:
        return Sudo(launch.SUDO, terminal)
    settings = login.settings
    if not re.search(r"sudo|script:", refusal.rpartition("\n")[2]):
        raise ssherrors.not_started(login.name, settings, refusal)
    unattended = ssherrors.no_sudo(login.name, settings, refusal)
    if "password is required" not in refusal and "authentication is required" not in refusal:
        raise unattended

    secret = login.secret("sudo")
    # The host has already seen the login's password, so it is safe to try that one without a question.
    known = secret.known or login.secret("login").known
    untried = [known] if known and not secret.was_wrong else []
    if not untried and not secret.can_ask:
        raise ssherrors.wrong_sudo_password(login.name, settings) if secret.was_wrong else unattended
    tried: list[str] = []
    prompt = tr("[sudo] password for {account}", account=settings.account) + ":"

    async def next_password() -> str | None:
        answer = untried.pop() if untried else await secret.ask(prompt)
        tried.extend(filter(None, [answer]))
        return answer

    async with secret.turn():
        secret.forget()
        refusal = await _refusal(connection, Sudo(launch.SUDO_WITH_PASSWORD, terminal), next_password)
        if refusal is None:
            if tried:
                secret.accept(tried[-1])
            return Sudo(launch.SUDO_WITH_PASSWORD, terminal, tried[-1] if tried else None)
    secret.give_up()
    # sudo-rs, of Ubuntu 26.04, says "authentication" where sudo says "password".
    if not re.search(
        r"(?i)incorrect (password|authentication)|(password|authentication) (is required|failed)", refusal
    ):
        raise ssherrors.no_sudo(login.name, settings, refusal)
    raise ssherrors.wrong_sudo_password(login.name, settings) if tried else unattended


async def _refusal(connection: Connection, sudo: Sudo, password: launch.Password | None = None) -> str | None:
    """Runs an empty script with sudo. Returns ``None`` if it ran, or else the reason."""
    command = launch.command_line(":", sudo=sudo.prefix, terminal=sudo.terminal)
    process = await connection.create_process(command, encoding=None)
    try:
        if password is None:
            process.stdin.write_eof()
        await launch.await_start(process, password, timeout=_TIMEOUT_SECONDS)
    except launch.NotStarted as error:
        return str(error)
    finally:
        process.close()
    return None
