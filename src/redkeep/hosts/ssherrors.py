"""Builds the errors that ``ssh.py`` raises, each with advice for the user.

In all functions, ``host`` is the host's name in the deployment file, ``login`` is its SSH destination, and ``label``
is the host's name in ``known_hosts``.
"""

from __future__ import annotations

import os
import socket

from redkeep.errors import HostUnreachable


def key_changed(host: str, label: str, known: set[str], offered: set[str]) -> HostUnreachable:
    return HostUnreachable(
        f"the SSH host key of {host} has changed: the machine was reinstalled, or this is an attack",
        where=f"{label}: expected {' or '.join(sorted(known))}, offered {' and '.join(sorted(offered))}",
        next=f"compare the key in the cloud console. If the new key is right, correct the fingerprint in the deployment "
        f"file, or forget the old key with: ssh-keygen -R '{label}' (also with -f .redkeep/known_hosts)",
    )


def key_unknown(host: str, label: str, offered: str) -> HostUnreachable:
    return HostUnreachable(
        f"the SSH host key of {host} is not known, and was not accepted",
        where=f"{label}: {offered}",
        next="accept the key when asked, log in once with ssh, or set the host's `fingerprint` in the deployment file",
    )


def session_lost(host: str, login: str, error: Exception | None) -> HostUnreachable:
    reason = str(error).strip() if error else "the host closed the connection"
    return HostUnreachable(
        f"the SSH session with {host} was lost: {reason or type(error).__name__}",
        where=f"host {host} ({login})",
        next="check that the host is up and reachable, then run the command again to continue",
    )


def no_sudo(host: str, user: str, output: str) -> HostUnreachable:
    if "not found" in output:
        what = f"{user} on {host} is not root, and there is no sudo"
    elif "password" in output:
        what = f"sudo asks {user} on {host} for a password"
    else:
        what = f"{user} on {host} may not use sudo: {(output.strip() or 'refused').splitlines()[-1]}"
    return HostUnreachable(
        what,
        where=f"host {host}",
        next=f"log in as root, or add this line to a file in /etc/sudoers.d: {user} ALL=(ALL) NOPASSWD: ALL",
    )


def login_refused(host: str, login: str) -> HostUnreachable:
    return HostUnreachable(
        f"{host} does not accept this login: it rejected all SSH keys",
        where=f"host {host} ({login})",
        next="check the user name, copy your public key to the host (ssh-copy-id), or load your key: ssh-add",
    )


def key_unusable(host: str, login: str, reason: str) -> HostUnreachable:
    return HostUnreachable(
        f"a private key for {host} could not be used: {reason}",
        where=f"host {host} ({login})",
        next="load the key with ssh-add, which asks for the key's passphrase",
    )


def connect_failed(host: str, login: str, error: Exception) -> HostUnreachable:
    text = str(error).strip() or type(error).__name__
    match error:
        case TimeoutError():
            what = f"{host} did not answer in time"
            advice = "start the host, or allow your address on its SSH port (security group), then run the command again"
        case socket.gaierror():
            what = f"the name of {host} could not be resolved"
            advice = "check the ssh address in the deployment file, or the alias in ~/.ssh/config"
        case _ if isinstance(error, ConnectionRefusedError) or "refused" in text.lower():
            what = f"{host} refuses SSH connections: nothing listens on that port"
            advice = "check the SSH port, and that sshd runs on the host"
        case OSError():
            what = f"cannot reach {host}: {os.strerror(error.errno) if error.errno else text}"
            advice = "check the address, and your own network"
        case _:
            what = f"no SSH session with {host}: {text}"
            advice = "test the login with: ssh -v"
    return HostUnreachable(what, where=f"host {host} ({login})", next=advice)
