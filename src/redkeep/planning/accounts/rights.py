"""Says what each account can do and still see, and what its application loses by a plan."""

from __future__ import annotations

import re
from collections.abc import Collection, Iterable, Iterator

from redkeep.messages import joined, tr
from redkeep.messages.lists import listed
from redkeep.model.advice import Run
from redkeep.model.deploymentfile.accounts import EVERYTHING, Account
from redkeep.model.deploymentfile.spec import Spec
from redkeep.model.engine.commands import allowed_commands
from redkeep.model.engine.versions import Capability, Engine
from redkeep.model.topology import Observed
from redkeep.model.values import Value
from redkeep.planning.desired import Desired
from redkeep.planning.failover.switchover import is_primary
from redkeep.planning.hostfiles.acl import (
    ACCOUNT_MARK,
    APP,
    CLOSED,
    CLOSED_MARK,
    TESTER,
    account_role,
    is_account,
)
from redkeep.planning.hostfiles.aclchanges import acl_changes, removed_accounts

#: Commands that show the names of all keys, whatever the user's patterns are.
_SHOW_NAMES = ("keys", "scan", "randomkey", "clusterscan", "cluster|getkeysinslot", "client|tracking")
#: Commands that show what other clients do, but no value.
_SHOW_ACTIVITY = ("info", "dbsize", "client|list", "pubsub|channels", "function|list")


class Rights(Value):
    """One line of ACL LIST or of an aclfile. Apart from ``selectors``, the fields describe the user's own rules."""

    name: str
    on: bool
    #: SHA-256 of each password
    hashes: tuple[str, ...]
    #: key rules, such as ``~shop:*`` and ``%R~*``
    keys: tuple[str, ...]
    channels: tuple[str, ...]
    #: empty if the user can use all databases
    databases: tuple[str, ...]
    rules: tuple[str, ...]
    #: the command rules of each selector
    selectors: tuple[tuple[str, ...], ...]

    @classmethod
    def of(cls, line: str) -> Rights:
        own, *selectors = line.split(" (")
        _, name, *words = own.split(" ")
        words = [{"allkeys": "~*", "allchannels": "&*"}.get(word, word) for word in words if word]
        return cls(
            name,
            "on" in words or CLOSED_MARK in words,
            tuple(w[1:] for w in words if w[0] == "#" and not w.startswith((ACCOUNT_MARK, CLOSED_MARK))),
            tuple(w for w in words if w[0] in "~%"),
            tuple(w[1:] for w in words if w[0] == "&"),
            tuple(n for w in words if w.startswith("db=") for n in w[3:].split(",")),
            tuple(w for w in words if w[0] in "+-"),
            tuple(tuple(w for w in part.rstrip(")").split() if w[0] in "+-") for part in selectors),
        )


def locked_out_users(wanted: Iterable[str], listed: Iterable[str]) -> list[str]:
    """Returns the users whose connections might have logged in with something that no longer works.

    No server tells with which password a connection has logged in, so that is all connections of these users.
    """
    current = {line.split()[1]: line for line in listed}
    names = []
    for line in wanted:
        after = Rights.of(line)
        if (old := current.get(after.name)) is None:
            continue
        before = Rights.of(old)
        loses_login = "nopass" not in line.split() and (
            "nopass" in old.split() or {*before.hashes} - {*after.hashes}
        )
        if (before.on and not after.on) or loses_login:
            names.append(after.name)
    return names


def account_lines(spec: Spec, engine: Engine) -> tuple[str, ...]:
    """Returns one line for each account, and one for the user ``default``. Empty without accounts."""
    lines = [f"{name}: " + _describe(account, engine) for name, account in spec.accounts.items()]
    if not spec.application.enabled:
        lines.append(tr("{user}: switched off", user=APP))
    elif lines and spec.auth == "none":
        lines.append(tr("{user}: every client can use all keys without a password (auth: none)", user=APP))
    elif lines:
        lines.append(
            tr("{user}: can use all keys. To switch it off: application: {{enabled: false}}", user=APP)
        )
    return tuple(lines)


def _describe(account: Account, engine: Engine) -> str:
    if not account.enabled:
        return tr("switched off")
    commands = allowed_commands(account.rules(engine), engine)
    keys, channels = (" ".join(patterns) or "-" for patterns in (account.keys, account.channel_patterns))
    parts = [
        tr("only reads the keys {keys}.", keys=keys)
        if account.read_only
        else tr("reads and writes the keys {keys}.", keys=keys)
    ]
    if prefix := next((pattern for pattern in account.keys if pattern.endswith(":")), ""):
        parts.append(tr("{prefix} is one key: for all that start so, write {prefix}*.", prefix=prefix))
    parts += [] if account.database is None else [tr("Database: {database}.", database=account.database)]
    parts.append(tr("Channels: {channels}.", channels=channels))
    if account.deny:
        parts.append(tr("Denied: {commands}.", commands=_spelled(account.deny)))
    if account.allow:
        parts.append(tr("Also allowed: {commands}.", commands=_spelled(account.allow)))
    if unsafe := account.unsafe_on(engine):
        parts.append(
            tr(
                "Denied because {engine} checks them wrongly: {commands}.",
                engine=engine.name,
                commands=_spelled(unsafe),
            )
        )
    if account.is_confined:
        showing = [c for c in _SHOW_NAMES if c in commands and (account.keys != EVERYTHING or "|" in c)]
        hears = "subscribe" in commands and any(p[0] in "*?[_" for p in account.channel_patterns)
        if showing:
            parts.append(
                tr(
                    "It still sees the names of other keys, not their values: {commands}.",
                    commands=_spelled(showing),
                )
            )
        if hears:
            parts.append(tr("Keyspace events, if they are on, can show it the names of other keys."))
        if activity := [command for command in _SHOW_ACTIVITY if command in commands]:
            parts.append(tr("It sees what other applications do: {commands}.", commands=_spelled(activity)))
    if account.password_sha256:
        parts.append(tr("The passwords of password_sha256 work too."))
    return joined(" ", parts)


def _spelled(commands: Collection[str]) -> str:
    return listed((c if c[0] == "@" else c.replace("|", " ").upper() for c in commands), 8)


def account_changes(desired: Desired, observed: Observed, rotating: Collection[str]) -> Iterator[str]:
    """Yields what applications notice when the primaries get the accounts of the deployment file."""
    for node in desired.servers:
        view = observed.views.get(node.name)
        if view is None or not is_primary(observed, node):
            continue
        current = {line.split()[1]: line for line in view.acl}
        for name in removed_accounts(node.acl, view.acl):
            if name != TESTER and Rights.of(current[name]).on:
                yield tr(
                    "the account {name} is removed, and its connections are closed. Its keys stay", name=name
                )
        for line in node.acl:
            after = Rights.of(line)
            name = after.name
            if name not in current or not (before := Rights.of(current[name])).on or name == TESTER:
                continue
            if not after.on:
                yield tr("the user {name} is switched off, and its connections are closed", name=name)
            elif is_account(line) and acl_changes([line], view.acl, view.engine):
                if (not before.hashes or {*before.hashes} - {*after.hashes}) and account_role(
                    name
                ) not in rotating:
                    yield tr(
                        "a current password of {name} will be refused. Show the valid password: {url}",
                        name=name,
                        url=Run("url", "--account", name, "--reveal"),
                    )
                if CLOSED not in current[name]:
                    yield from _losses(before, after, view.engine)


def _losses(before: Rights, after: Rights, engine: Engine) -> Iterator[str]:
    name = after.name
    old_keys, new_keys = ([rule.partition("~")[2] for rule in each.keys] for each in (before, after))
    if keys := " ".join(_not_covered(old_keys, new_keys)):
        yield tr("the account {name} loses the keys {keys}", name=name, keys=keys)
    # With Sentinels and Redis 6.2, patterns that start so stand for all channels but the Sentinels' own.
    old, new = (EVERYTHING if "[^_]*" in each.channels else each.channels for each in (before, after))
    if channels := " ".join(_not_covered(old, new)):
        yield tr(
            "the account {name} loses the channels {channels}, and their subscribers are disconnected",
            name=name,
            channels=channels,
        )
    if after.databases and after.databases != before.databases:
        yield tr(
            "the account {name} can only use database {database}", name=name, database=after.databases[0]
        )
    old_commands, new_commands = (
        frozenset().union(*(allowed_commands(rules, engine) for rules in (each.rules, *each.selectors)))
        for each in (before, after)
    )
    lost = comparable(old_commands - new_commands, engine)
    if "set" in lost and not new_commands & allowed_commands(["+@write"], engine):
        yield tr("the account {name} cannot write any more", name=name)
        lost -= allowed_commands(["+@write"], engine)
    if lost:
        yield tr(
            "the account {name} loses these commands: {commands}", name=name, commands=_spelled(sorted(lost))
        )


def comparable(commands: frozenset[str], engine: Engine) -> frozenset[str]:
    """Leaves out help, and commands that only hold subcommands. Up to 6.2, subcommands have other categories too."""
    known = allowed_commands(["+@all"], engine)
    containers = {name.partition("|")[0] for name in known if "|" in name}
    exact = engine.supports(Capability.ACL_SUBCOMMANDS)
    return frozenset(c for c in commands - containers if not c.endswith("|help") and (exact or "|" not in c))


def _not_covered(before: Collection[str], after: Collection[str]) -> list[str]:
    prefixes = tuple(pattern[:-1] for pattern in after if re.fullmatch(r"[^*?\[\\]*\*", pattern))
    return [pattern for pattern in before if pattern not in after and not pattern.startswith(prefixes)]
