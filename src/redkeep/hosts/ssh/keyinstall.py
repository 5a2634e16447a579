"""After a login with a password, offers to install the operator's key, so that later commands need no password."""

from __future__ import annotations

import getpass
import socket
from collections.abc import Iterable
from pathlib import Path

from redkeep.errors import HostError
from redkeep.hosts.ssh import userkeys
from redkeep.hosts.ssh.host import SshHost
from redkeep.hosts.ssh.login import Login
from redkeep.hostscripts import invocation
from redkeep.messages import tr
from redkeep.messages.recognition import recognized
from redkeep.model.typed.prompts import TERMINAL
from redkeep.model.typed.text import is_yes


async def offer_key(hosts: Iterable[SshHost]) -> None:
    """Asks once for all these hosts and their jump hosts. A failure is reported, and the command goes on."""
    terminal = TERMINAL.get()
    by_key: dict[Path, dict[SshHost, Login]] = {}
    for host in dict.fromkeys(hop for target in hosts for hop in target.route):
        login = host.login
        if login and login.typed_password and "publickey" in login.settings.methods:
            files = [file for file in login.keys.files if userkeys.public_key(file)]
            by_key.setdefault(files[0] if files else userkeys.new_key_file(), {})[host] = login
    if terminal is None:
        return
    for file, logins in by_key.items():
        is_new = not any(login.keys.files for login in logins.values())
        accounts = ", ".join(login.settings.account for login in logins.values())
        question = (
            tr(
                "Create the SSH key {file}, without a passphrase, and install it for {accounts}, "
                "to log in there with the key from now on? [yes/no]"
            )
            if is_new
            else tr(
                "Install your SSH key {file} for {accounts}, to log in there with the key from now on? [yes/no]"
            )
        )
        answer = None
        while answer is None:
            answer = is_yes(
                await terminal.ask(question.format(file=file, accounts=accounts), echo=True) or ""
            )
        if not answer:
            continue
        try:
            if is_new:
                userkeys.create(file)
        except OSError as error:
            terminal.say(
                tr(
                    "The key could not be created: {filename}: {reason}",
                    filename=error.filename,
                    reason=error.strerror,
                )
            )
            continue
        for host, login in logins.items():
            terminal.say(await _install(host, login, file))


async def _install(host: SshHost, login: Login, file: Path) -> str:
    """Returns the result as a line for the user."""
    account, key = login.settings.account, userkeys.public_key(file)
    if key is None:
        return tr(
            "The key was not installed for {account}: {file} cannot be read", account=account, file=file
        )
    key.set_comment(" ".join(f"redkeep: {getpass.getuser()}@{socket.gethostname()} {file.name}".split()))
    try:
        script = invocation("setup/authorizekey")
        result = await host.run(
            script, stdin=key.export_public_key(), root=False, title=tr("installing the key")
        )
        works = await host.accepts_key()
    except HostError as error:
        return tr("The key was not installed for {account}: {reason}", account=account, reason=error.what)
    if works:
        return tr("{account} accepts the key.", account=account)
    reason = recognized(result.stdout.strip()) or tr(
        "check PubkeyAuthentication and AuthorizedKeysFile in its /etc/ssh/sshd_config"
    )
    return tr(
        "The key is in ~/.ssh/authorized_keys of {account}, but the host does not accept it: {reason}",
        account=account,
        reason=reason,
    )
