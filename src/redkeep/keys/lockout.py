"""Takes the rights of applications away while a restore or a migration is going to replace their keys.

On a running server, a user's rules are stored in one of its key patterns. So any later command can bring them back,
whatever has ended this one. For a server that restarts, the aclfile switches the users off instead: with fewer rights
for ``default``, it would skip the transactions in its append-only file.
"""

from __future__ import annotations

import shlex

from redkeep.errors import ReplyError
from redkeep.hosts.base import Host
from redkeep.hosts.detach import detached
from redkeep.hosts.facts.host import OPERATOR_LOCK
from redkeep.hostscripts import invocation, script
from redkeep.model.hostfiles import RemoteFile
from redkeep.planning.hostfiles.acl import (
    ACCOUNT_MARK,
    ADMIN,
    CLOSED,
    CLOSED_MARK,
    OWN_WITH_KEYS,
    is_application,
    is_closed,
    stored_rules,
)
from redkeep.planning.hostfiles.gate import shell_variables
from redkeep.planning.hostfiles.layout import Layout
from redkeep.wire import replies
from redkeep.wire.client import Client


async def close_server(client: Client, *, may_read: bool = False) -> None:
    """With ``may_read``, applications lose only the right to write. This never gives them a right back."""
    for name, words, selectors in await _application_users(client):
        stored = next((word for word in words if word.startswith(CLOSED)), "")
        patterns = [word for word in words if word[0] in "~%" and word != stored]
        if stored and (may_read or not patterns):
            continue
        rules, clear = [word for word in words if word[0] in "~%+-"], []
        if "~" in selectors:  # our own selectors have only channels
            rules, clear = [*rules, selectors], ["clearselectors"]
        stored = stored or CLOSED + " ".join(rules).encode().hex()
        # DBSIZE, SCAN and FLUSHALL name no key, and some commands of modules are in no category.
        command = ("ACL", "SETUSER", name, *clear, "resetkeys", stored, "-@write", *_back_on(words))
        if not may_read:
            await client.call(*command, "-@read")
            continue
        readable = [word.partition("~")[2] for word in patterns if not word.startswith("%W~")]
        try:
            await client.call(*command, *(f"%R~{pattern}" for pattern in readable))
        except ReplyError:  # before 7.0. There, "~*" cannot stand beside another pattern
            await client.call(*command, *("~**" if pattern == "*" else f"~{pattern}" for pattern in readable))


async def open_server(client: Client) -> None:
    for name, words, _ in await _application_users(client):
        rules = _back_on(words)
        if stored := stored_rules(words):
            rules += ["resetkeys", "-@all", *stored]
        if rules:
            await client.call("ACL", "SETUSER", name, *rules)


async def is_server_closed(client: Client) -> bool:
    return all(is_closed(" ".join(words)) for _, words, _ in await _application_users(client))


async def close_files(host: Host, layout: Layout, *, closed: bool) -> None:
    """Changes the aclfiles of the host's servers, which they read when they start. Ends ``reopen_if_abandoned``."""
    marks = {"MARK": CLOSED_MARK, "ACCOUNT": ACCOUNT_MARK, "OWN": OWN_WITH_KEYS}
    await host.run(invocation("nodes/closeusers", BASE=layout.base, CLOSED=closed, **marks))


async def reopen_if_abandoned(host: Host, layout: Layout, password: str, *, systemd: bool) -> None:
    """Makes the host run ``open_server`` by itself if the caller loses its lock before ``close_files``.

    ``password`` is the administrator's.
    """
    folder = f"{layout.base}/reopen"
    login = shell_variables({"GATE_USER": ADMIN, "GATE_PASSWORD": password, "CLOSED": CLOSED})
    await host.run(f"umask 077 && mkdir -p {shlex.quote(folder)}")
    await host.write(
        [
            RemoteFile(f"{folder}/reopen", script("nodes/reopen").encode(), 0o700),
            RemoteFile(f"{folder}/login", login.encode(), 0o600),
        ]
    )
    lock = f"{layout.base}/{OPERATOR_LOCK}"
    await host.run(detached("bash", f"{folder}/reopen", layout.base, lock, systemd=systemd))


def _back_on(words: list[str]) -> list[str]:
    """Returns the rules that undo ``close_files`` on a server that has started since. The mark has replaced ``nopass``."""
    if CLOSED_MARK not in words:
        return []
    has_password = any(word[0] == "#" and word != CLOSED_MARK for word in words)
    return ["on", f"!{CLOSED_MARK[1:]}" if has_password else "nopass"]


async def _application_users(client: Client) -> list[tuple[str, list[str], str]]:
    """Returns the name, the rules and the selectors of each user that applications can have."""
    users = []
    for line in filter(is_application, map(replies.text, await client.call("ACL", "LIST"))):
        own = line.partition(" (")[0]
        _, name, *words = own.split()
        users.append((name, words, line.removeprefix(own).strip()))
    return users
