"""Turns the ACL users of an old server into accounts of the deployment file, and names what an account cannot express.

An account never gets a pattern that its user did not have.
"""

from __future__ import annotations

import json
from collections.abc import Collection, Iterable, Iterator
from typing import Any

from redkeep.messages import joined, tr
from redkeep.messages.lists import listed
from redkeep.model.deploymentfile.accounts import (
    EVERYTHING,
    FOR_LIBRARIES,
    RESERVED,
    Account,
    check_name,
    check_pattern,
)
from redkeep.model.deploymentfile.application import alternative_to
from redkeep.model.deploymentfile.problems import BadValue
from redkeep.model.engine.commands import allowed_commands, command_categories, commands_in
from redkeep.model.engine.versions import Capability, Engine
from redkeep.model.values import Value
from redkeep.planning.accounts.rights import Rights, comparable
from redkeep.planning.hostfiles.acl import ADMIN, APP, HELLO, is_account

#: A user that was given one of these, and cannot write, belongs to a replica, a Sentinel or an exporter.
_OF_TOOLS = frozenset(("psync", "sync", "replconf", "slaveof", "replicaof", "config|get", "config|rewrite"))


class OldUser(Value):
    name: str
    #: the account as one line of YAML; empty if the user cannot become one
    account: str
    #: what the account lacks, or why there is none; empty if it is the same
    difference: str
    hashes: tuple[str, ...] = ()


def old_users(lines: Collection[str], old: Engine, new: Engine, *, sentinels: bool) -> Iterator[OldUser]:
    """``lines`` is the old server's ACL LIST. Leaves out ``default``, and the users that Redkeep made for itself."""
    knows_redkeep = any(line.startswith(f"user {ADMIN} ") for line in lines)
    for line in lines:
        user = Rights.of(line)
        try:
            check_name(user.name)
        except BadValue as error:
            if user.name != APP and not (knows_redkeep and RESERVED.fullmatch(user.name)):
                yield OldUser(user.name, "", error.what)
        else:
            yield _converted(user, old, new, sentinels=sentinels, from_redkeep=is_account(line))


def _converted(user: Rights, old: Engine, new: Engine, *, sentinels: bool, from_redkeep: bool) -> OldUser:
    # The only selector of a Redkeep account allows PUBLISH.
    rules = [*user.rules, *(["+publish"] if from_redkeep and user.selectors else [])]
    had = allowed_commands(rules, old)
    if reason := _why_no_account(user, had, new):
        return OldUser(user.name, "", reason)
    only_reads = bool(user.keys) and all(rule.startswith("%R~") for rule in user.keys)
    had -= commands_in("@write") if only_reads else frozenset()
    # A read-only account cannot pass keys to these commands.
    writing = commands_in("@write") | (set() if only_reads else {"eval", "evalsha", "fcall"})
    read_only = bool(user.keys) and not comparable(had, old) & writing
    prefixes = ("~", "%RW~", "%R~") if read_only else ("~", "%RW~")
    keys = [rule.partition("~")[2] for rule in user.keys if rule.startswith(prefixes)]
    all_channels = not old.supports(Capability.PUBSUB_ACL) or (from_redkeep and "[^_]*" in user.channels)
    channels = EVERYTHING if all_channels else user.channels
    entry: dict[str, Any] = {} if user.on else {"enabled": False}
    entry |= {"read_only": True} if read_only else {}
    entry["keys"] = [pattern for pattern in keys if _is_valid(pattern)]
    entry["channels"] = [
        p
        for p in channels
        if _is_valid(p) and not (sentinels and Account(channels=(p,)).names_channel(HELLO))
    ]
    selectable = _selectable_databases(rules, old)
    if user.databases or (selectable == {"0"} and new.supports(Capability.ACL_DATABASES)):
        entry["database"], selectable = int(user.databases[0]) if user.databases else 0, None
    lists, lost = _command_lists(Account(**entry), had, rules, old, new)
    if selectable == set():
        lists["deny"] = [*lists.get("deny", ()), "select"]
    entry |= lists | {"password_sha256": list(user.hashes)}
    missing = [r for r in user.keys if not r.startswith(prefixes) or r.partition("~")[2] not in entry["keys"]]
    missing += [f"&{pattern}" for pattern in channels if pattern not in entry["channels"]]
    added = (rule for rule in rules if rule[0] == "+" and not rule.startswith(("+stralgo", "+select|")))
    missing += [rule for rule in added if not commands_in(rule[1:])]
    parts = [tr("the account lacks the rules {rules}", rules=" ".join(missing))] if missing else []
    if user.selectors and not from_redkeep:
        parts.append(tr("the account lacks the rules in parentheses (selectors)"))
    if selectable:
        parts.append(
            tr(
                "the account can select every database, not only {numbers}",
                numbers=listed(sorted(selectable)),
            )
        )
    if lost:
        parts.append(
            tr(
                "the account may not run {commands}",
                commands=listed((c.replace("|", " ").upper() for c in lost), 10),
            )
        )
    text = ", ".join(f"{key}: {json.dumps(value, ensure_ascii=False)}" for key, value in entry.items())
    return OldUser(user.name, f"{{{text}}}", joined("; ", parts), user.hashes)


def _selectable_databases(rules: list[str], old: Engine) -> set[str] | None:
    """Returns the arguments that SELECT may have, as in ``+select|1``; ``None`` if it may have any."""
    category = "@connection" if old.supports(Capability.ACL_SUBCOMMANDS) else "@keyspace"
    numbers: set[str] | None = set()
    for rule in rules:
        if rule[1:] in ("@all", "@fast", category, "select"):
            numbers = None if rule[0] == "+" else set()
        elif rule.startswith("+select|") and numbers is not None:
            numbers.add(rule.partition("|")[2])
    return numbers


def _why_no_account(user: Rights, had: frozenset[str], new: Engine) -> str:
    if not user.hashes:
        return tr("it has no password, and every account has one")
    if had & _OF_TOOLS and "set" not in had and not (user.keys and user.rules[:1] == ("+@all",)):
        return tr("it is for replication, Sentinels or monitoring, for which Redkeep has its own users")
    if len(user.databases) > 1:
        return tr("it has several databases, and an account has one or all")
    if user.databases and not new.supports(Capability.ACL_DATABASES):
        return tr("{engine} cannot confine an account to a database", engine=new.name)
    return ""


def _is_valid(pattern: str) -> bool:
    try:
        return "\ufffd" not in check_pattern(pattern)  # stands for bytes that are not UTF-8
    except BadValue:
        return False


def _command_lists(
    plain: Account, had: frozenset[str], rules: list[str], old: Engine, new: Engine
) -> tuple[dict[str, list[str]], list[str]]:
    """Returns the ``allow`` and ``deny`` that give ``plain`` the commands ``had``, and those that it cannot get.

    A user with ``+@all`` gets only the usual commands of an application, because it did not ask for the others.
    The categories that it was denied stay denied, so that the account gets none of their newer commands.
    """
    had_all = rules[:1] == ["+@all"]
    known = comparable(frozenset(command_categories(old).keys() & command_categories(new).keys()), new)
    known -= set(FOR_LIBRARIES.split())
    had &= known
    usual = allowed_commands(plain.rules(new), new) & known
    never = frozenset().union(*map(commands_in, [*plain.never_allowed, *plain.unsafe_on(new)]))
    possible = frozenset(c for c in command_categories() if not alternative_to(c)) - never
    extra = frozenset() if had_all else (had - usual) & possible
    wanted = (had & usual) | extra
    denied = (
        [r[1:] for r in rules if r[:2] == "-@" and commands_in(r[1:]) & usual - had] if had_all else ["@all"]
    )
    left = usual.difference(*map(commands_in, denied))
    lists = {
        "allow": _grouped(wanted - left, known, possible),
        "deny": [*denied, *_grouped(left - had, usual)],
    }
    # Those that work with data come first, because an application is most likely to miss them.
    lost = sorted(had - wanted, key=lambda c: (c in commands_in("@admin"), "|" in c, c))
    return {key: words for key, words in lists.items() if words}, lost


def _grouped(
    commands: frozenset[str], among: frozenset[str], limit: frozenset[str] | None = None
) -> list[str]:
    """Uses a category, or a command for its subcommands, if that adds none of ``among`` and nothing beyond ``limit``."""
    table = command_categories()
    groups: Iterable[str] = {f"@{c}" for name in commands for c in table[name]} - {"@fast", "@slow"}
    groups = sorted(
        {*groups, *(name.partition("|")[0] for name in commands)}, key=lambda g: (-len(commands_in(g)), g)
    )
    words, left = [], set(commands)
    for group in groups:
        members = commands_in(group)
        if members & among <= commands and (limit is None or members <= limit) and len(members & left) > 1:
            words.append(group)
            left -= members
    return [*words, *sorted(left)]
