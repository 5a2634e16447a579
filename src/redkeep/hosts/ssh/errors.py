"""Builds the errors of SSH sessions, each with advice for the user.

In all functions, ``host`` is the host's name in the deployment file, ``login`` is its SSH destination, and ``label``
is the host's name in ``known_hosts``.
"""

from __future__ import annotations

import os
import re
import shlex
import socket
from collections.abc import Sequence
from pathlib import Path

from redkeep.errors import HostUnreachable
from redkeep.hosts.ssh.config import SshSettings
from redkeep.hosts.ssh.userkeys import new_key_file
from redkeep.messages import joined, tr
from redkeep.model.typed.prompts import UNATTENDED

#: What sshd prints instead of running a command, if the account's password has expired (session.c, do_pwchange).
EXPIRED = "Password change required"


def key_changed(
    host: str, label: str, known: set[str], offered: set[str], files: Sequence[Path] = ()
) -> HostUnreachable:
    """``files`` are the ``known_hosts`` files with the old key. Without files, that key is in the deployment file."""
    forget = " && ".join(shlex.join(["ssh-keygen", "-R", label, "-f", str(file)]) for file in files)
    return HostUnreachable(
        tr(
            "the SSH host key of {host} has changed: the machine was reinstalled, or this is an attack",
            host=host,
        ),
        where=tr(
            "{label}: expected {known}, offered {offered}",
            label=label,
            known=joined(tr(" or "), sorted(known)),
            offered=joined(tr(" and "), sorted(offered)),
        ),
        next=tr(
            "compare the key in the cloud console. If the new key is right, forget the old key: {command}",
            command=forget,
        )
        if files
        else tr(
            "compare the key in the cloud console. If the new key is right, correct the fingerprint in the deployment file"
        ),
    )


def key_unknown(host: str, label: str, offered: str) -> HostUnreachable:
    return HostUnreachable(
        tr("the SSH host key of {host} is not known, and was not accepted", host=host),
        where=f"{label}: {offered}",
        next=tr(
            "accept the key when asked, log in once with ssh, or set the host's `fingerprint` in the deployment file"
        ),
    )


def session_lost(host: str, login: str, error: Exception | None) -> HostUnreachable:
    reason = str(error).strip() if error else tr("the host closed the connection")
    return HostUnreachable(
        tr(
            "the SSH session with {host} was lost: {reason}", host=host, reason=reason or type(error).__name__
        ),
        where=tr("host {host} ({login})", host=host, login=login),
        next=tr("check that the host is up and reachable, then run the command again to continue"),
    )


def _where(host: str, settings: SshSettings) -> str:
    destination = settings.destination
    port = f":{destination.port}" if destination.port else ""
    return tr(
        "host {host} ({user}@{address}{port})",
        host=host,
        user=settings.user,
        address=destination.host,
        port=port,
    )


def no_sudo(host: str, settings: SshSettings, output: str) -> HostUnreachable:
    lines = [line for line in output.splitlines() if line.strip() and not line.startswith("This incident")]
    user, reason = settings.user, lines[-1].strip() if lines else "refused"
    rule = f"{user} ALL=(ALL) NOPASSWD: ALL"
    hint = tr("log in as root, or add this line to a file in /etc/sudoers.d: {rule}", rule=rule)
    if re.search(r"script: .*not found", reason):
        what = tr(
            "sudo on {host} needs a terminal (requiretty), and the program script is missing there", host=host
        )
        hint = tr(
            "log in as root, or add this line to a file in /etc/sudoers.d: Defaults:{user} !requiretty",
            user=user,
        )
    elif "not found" in reason:
        what = tr("{user} on {host} is not root, and there is no sudo", user=user, host=host)
    elif "is required" in reason:
        what = tr("sudo asks {user} on {host} for a password", user=user, host=host)
        file = "/etc/sudoers.d/redkeep-" + re.sub(r"\W", "-", user)  # sudo ignores names with a dot
        hint = _or_typing(
            tr("type it at a terminal, or {others}"),
            tr(
                "set SSH_ASKPASS, or let sudo work without it: "
                "ssh -t {login} \"echo '{rule}' | sudo tee {file}\"",
                login=settings.destination.words,
                rule=rule,
                file=file,
            ),
        )
    else:
        what = tr("{user} on {host} may not use sudo: {reason}", user=user, host=host, reason=reason)
    return HostUnreachable(what, where=tr("host {host}", host=host), next=hint)


def wrong_sudo_password(host: str, settings: SshSettings) -> HostUnreachable:
    return HostUnreachable(
        tr("sudo on {host} does not accept the password of {user}", host=host, user=settings.user),
        where=_where(host, settings),
        next=tr(
            "run the command again, or test the password: ssh -t {login} sudo true",
            login=settings.destination.words,
        ),
    )


def login_refused(
    host: str, settings: SshSettings, keys: Sequence[Path], problems: Sequence[str], *, takes_password: bool
) -> HostUnreachable:
    """``keys`` are the files of the operator's keys, and ``problems`` says why other files could not be used."""
    file = keys[0] if keys else new_key_file()
    quoted = shlex.quote(str(file))
    # ssh-copy-id needs the public half in a file.
    steps = [] if Path(f"{file}.pub").exists() or not keys else [f"ssh-keygen -y -f {quoted} >{quoted}.pub"]
    if not keys and not problems:
        steps += [] if file.parent.is_dir() else [f"mkdir -m 700 {shlex.quote(str(file.parent))}"]
        steps.append(f"ssh-keygen -t ed25519 -N '' -f {quoted}")
    commands = " && ".join([*steps, f"ssh-copy-id -i {quoted} {settings.destination.words}"])
    reason = tr("it rejected all SSH keys") if keys or settings.agent else tr("this computer has no SSH key")
    if takes_password:
        reason += tr(", and asks for a password")
        advice = _or_typing(
            tr("type the password at a terminal, or {others}"),
            tr("set SSH_ASKPASS, or load your key (ssh-add), or install a key"),
        )
    else:
        advice = tr(
            "check the user name, load your key (ssh-add), or name its file with IdentityFile in ~/.ssh/config. "
            "If the host has no key of yours, add one in the cloud console, or allow passwords there and run"
        )
    return HostUnreachable(
        "; ".join(
            [
                tr("{host} does not accept this login: {reason}", host=host, reason=reason),
                *(tr("cannot use {problem}", problem=p) for p in problems),
            ]
        ),
        where=_where(host, settings),
        next=f"{advice}: {commands}",
    )


def wrong_password(host: str, settings: SshSettings) -> HostUnreachable:
    return HostUnreachable(
        tr(
            "{host} does not accept this login: the password is wrong, or {user} may not log in with one",
            host=host,
            user=settings.user,
        ),
        where=_where(host, settings),
        next=tr(
            "check the user name and the password, or reset the password in the cloud console. "
            "To test the login: ssh {login}",
            login=settings.destination.words,
        ),
    )


def password_expired(host: str, settings: SshSettings, reason: str) -> HostUnreachable:
    return HostUnreachable(
        tr("the password of {user} on {host} has expired", user=settings.user, host=host)
        + (
            tr(", and was not changed: {reason}", reason=reason)
            if reason
            else tr(", and must be changed first")
        ),
        where=_where(host, settings),
        next=tr("log in once, and choose a new password: ssh {login}", login=settings.destination.words),
    )


def key_locked(host: str, settings: SshSettings, file: Path, *, wrong: bool) -> HostUnreachable:
    start_agent = "" if settings.agent else 'eval "$(ssh-agent -s)" && '
    return HostUnreachable(
        tr("the passphrase of the SSH key {file} is wrong", file=file)
        if wrong
        else tr("the SSH key {file} needs its passphrase", file=file),
        where=_where(host, settings),
        next=_or_typing(
            tr("type it at a terminal, or {others}"),
            tr(
                "set SSH_ASKPASS, or load the key into an agent: {start_agent}ssh-add {file}",
                start_agent=start_agent,
                file=shlex.quote(str(file)),
            ),
        ),
    )


def not_started(host: str, settings: SshSettings, output: str) -> HostUnreachable:
    """``output`` is what the login printed instead of starting a command."""
    if EXPIRED in output:
        return password_expired(host, settings, "")
    reason = output.splitlines()[-1] if output else tr("it printed no reason")
    return HostUnreachable(
        tr("the login on {host} runs no commands: {reason}", host=host, reason=reason),
        where=_where(host, settings),
        next=tr(
            "check the user name, and that its .bashrc neither exits nor starts another shell. "
            "This must print ok: ssh {login} echo ok",
            login=settings.destination.words,
        ),
    )


def connect_failed(host: str, login: str, error: Exception) -> HostUnreachable:
    text = str(error).strip() or type(error).__name__
    match error:
        case TimeoutError():
            what = tr("{host} did not answer in time", host=host)
            advice = tr(
                "start the host, or allow your address on its SSH port (security group), then run the command again"
            )
        case socket.gaierror() if re.search(r"fill-in-\d+\.invalid", login):  # from rescue plan
            what = tr("the address of {host} is not filled in yet", host=host)
            advice = tr("write the new host's login into the deployment file, as in ssh: root@203.0.113.11")
        case socket.gaierror():
            what = tr("the name of {host} could not be resolved", host=host)
            advice = tr("check the ssh address in the deployment file, or the alias in ~/.ssh/config")
        case _ if isinstance(error, ConnectionRefusedError) or "refused" in text.lower():
            what = tr("{host} refuses SSH connections: nothing listens on that port", host=host)
            advice = tr("check the SSH port, and that sshd runs on the host")
        case OSError():
            what = tr(
                "cannot reach {host}: {reason}",
                host=host,
                reason=tr(os.strerror(error.errno)) if error.errno else text,
            )
            advice = tr("check the address, and your own network")
        case _:
            what = tr("no SSH session with {host}: {reason}", host=host, reason=text)
            advice = tr("test the login with: ssh -v")
    return HostUnreachable(what, where=tr("host {host} ({login})", host=host, login=login), next=advice)


def _or_typing(template: str, others: str) -> str:
    return others if UNATTENDED.get() else template.format(others=others)
