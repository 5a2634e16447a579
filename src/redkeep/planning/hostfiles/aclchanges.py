"""Compares the users of acl.py with those that a server has.

Since 7.2, ACL LIST prints the command rules as given, except those that a later rule overrides. Up to 7.0, a server
stores a bitmap and derives new rules from that (``ACLDescribe...Rules`` in acl.c). So we compare the commands that the
rules allow. For 6.2 and older, acl.py writes the rules as the server prints them. A selector (7.0 or later) is an
additional set of rules; the server prints it last, in parentheses.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from typing import TYPE_CHECKING

from redkeep.model.engine.commands import allowed_commands, commands_in
from redkeep.model.engine.versions import Capability, Engine
from redkeep.model.topology import HostFacts, NodeView, Unreachable
from redkeep.planning.hostfiles.acl import (
    ADMIN,
    APP,
    CLOSED_MARK,
    GATE,
    GUEST,
    REPLICATION,
    SENTINEL,
    WATCH,
    closed_line,
    is_account,
    is_closed,
    is_endpoint_user,
    is_shard_user,
    stored_rules,
)

if TYPE_CHECKING:
    from redkeep.planning.desired import DesiredNode


def acl_changes(wanted: Iterable[str], listed: Iterable[str], engine: Engine) -> tuple[str, ...]:
    """Returns the ACL SETUSER arguments that give a server the ``wanted`` users. ``listed`` is its ACL LIST.

    Other users are kept: see ``unmanaged_users``. We avoid ACL LOAD, because up to Redis 7.0 it closes the connections
    of all users except ``default``, including those of replicas, Sentinels and Redkeep (measured on 6.0.20, 6.2.14 and
    7.0.15).
    """
    wanted_users = {line.split()[1]: line for line in wanted}
    listed_users = {line.split()[1]: line for line in listed}
    can_expand_rules = engine.supports(Capability.ACL_SUBCOMMANDS)
    changes = []
    for name, line in wanted_users.items():
        current = listed_users.get(name)
        same = current is not None and (
            _canonical(line) == _canonical(current)
            or (can_expand_rules and _canonical(line, engine) == _canonical(current, engine))
            or (is_account(line) and _account_rights(line, engine) == _account_rights(current, engine))
        )
        if not same:
            rules = line.removeprefix(f"user {name} ").removeprefix(
                "reset "
            )  # a hand-made user's line lacks it
            changes.append(f"{name} reset {rules}")
    return tuple(changes)


def user_changes(node: DesiredNode, listed: Sequence[str], engine: Engine) -> tuple[str, ...]:
    """``acl_changes`` for a node. While a migration locks applications out, their users are closed, and stay so."""
    if not node.locked_out:
        return acl_changes(node.acl, listed, engine)
    closed = {line.split()[1] for line in listed if is_closed(line)}
    return acl_changes(
        (closed_line(line) for line in node.acl if line.split()[1] not in closed), listed, engine
    )


def removed_accounts(wanted: Iterable[str], listed: Iterable[str]) -> list[str]:
    """Returns the accounts that a server still has, and that the deployment file no longer has.

    The user of a shard that the server has left counts as one.
    """
    names = {line.split()[1] for line in wanted}
    own = (line.split()[1] for line in listed if is_account(line) or is_shard_user(line.split()[1]))
    return [name for name in own if name not in names]


#: Commands that are in the same categories in Redis 6.2 as in later versions.
_SAME_IN_6 = frozenset(("get", "set", "del", "keys", "sort", "flushall", "flushdb", "swapdb", "shutdown"))


def _account_rights(line: str, engine: Engine) -> list[tuple[frozenset[str], frozenset[str]]]:
    """Like ``_canonical``, but without what older servers print in their own way.

    The account's mark shows every change of the deployment file, so only a change by hand can be missed.
    """
    compared = (
        allowed_commands(["+@all"], engine) if engine.supports(Capability.ACL_SUBCOMMANDS) else _SAME_IN_6
    )
    compared -= {name.partition("|")[0] for name in compared if "|" in name}
    return [
        (compared.intersection(commands), frozenset(w for w in others if commands == () or w[0] not in "+-"))
        for commands, others in _canonical(line, engine)
    ]


def revoked_rights(user: str, wanted: Iterable[str], listed: Iterable[str], engine: Engine) -> frozenset[str]:
    """Returns the passwords (``#...``, ``nopass``), keys, channels and commands that the user would lose.

    ``listed`` is the server's ACL LIST. Up to 6.2 this returns rules instead of command names, including new rules that
    deny something (``-keys``).
    """
    expand_for = engine if engine.supports(Capability.ACL_SUBCOMMANDS) else None

    def rights_in(lines: Iterable[str]) -> set[str]:
        parts = (part for line in lines if line.split()[1] == user for part in _canonical(line, expand_for))
        return {word for ordered, others in parts for word in (*ordered, *others)}

    after, before = rights_in(wanted), rights_in(map(_opened_line, listed))
    unlimited = (pattern[0] for pattern in ("&*", "~*") if pattern in after)
    ignored = ("-", *unlimited)
    lost = {word for word in before - after if not word.startswith(ignored) and word not in ("on", "off")}
    return frozenset(lost | {word for word in after - before if word.startswith("-")})


def unmanaged_users(
    listed: Iterable[str], saved: Iterable[str] = (), wanted: Iterable[str] = ()
) -> tuple[str, ...]:
    """Returns the aclfile lines of users that Redkeep did not create (an exporter's, for example), sorted by name.

    ``listed`` is the server's ACL LIST, ``saved`` its aclfile. Of two equivalent lines the saved one is used, because
    older servers print the rules in a different order after each start. A lock-out is no part of the lines.
    """
    saved_lines = {_canonical(line): line for line in map(_opened_line, saved)}
    listed = [
        line
        for line in map(_opened_line, listed)
        if not (is_endpoint_user(line) or is_shard_user(line.split()[1]))
    ]
    managed = {APP, ADMIN, REPLICATION, SENTINEL, GATE, WATCH, GUEST}
    managed |= {line.split()[1] for line in wanted}
    others = (line for line in listed if line.split()[1] not in managed and not is_account(line))
    return tuple(sorted(saved_lines.get(_canonical(line), line) for line in others))


#: Words that state a default, or that only some versions print (``alldbs``: Valkey 9.1.0, not 9.1.2).
_IGNORED_WORDS = frozenset(("reset", "resetchannels", "resetkeys", "sanitize-payload", "alldbs", "-@all"))
_SYNONYMS = {"allkeys": "~*", "allchannels": "&*", "allcommands": "+@all", "nocommands": "-@all"}


#: A Sentinel has few commands, so up to 7.0 its ACL LIST shows them as these categories (seen on 6.2.14 and 7.0.15).
_SENTINEL_CATEGORIES = {
    "@pubsub": ("publish", "subscribe", "unsubscribe", "psubscribe", "punsubscribe"),
    "@fast": ("publish", "role", "ping", "auth", "hello"),
    "@read": ("role",),
    "@connection": ("auth", "hello", "ping", "command", "client"),
}


def _canonical(line: str, engine: Engine | None = None) -> tuple[tuple[tuple[str, ...], frozenset[str]], ...]:
    """Returns the rights in an ACL line in a form that can be compared.

    The result has one entry for the user, and one for each selector. If ``engine`` is given, rules are expanded to the
    commands that they allow in this engine.
    """
    parts = (part.rstrip(")").split() for part in " ".join(line.split()[2:]).split(" ("))
    return tuple(_rights(words, engine) for words in parts)


def _rights(words: list[str], engine: Engine | None) -> tuple[tuple[str, ...], frozenset[str]]:
    """Returns the rules whose order matters (categories) as a tuple, and all other rules as a set.

    The set is needed because older servers print single commands in an order that changes at every start. If
    ``engine`` is given, the tuple has the allowed commands instead of the categories.
    """
    # Servers print the commands of a module as that module spells them.
    normalized = [word.lower() if word[0] in "+-" else _SYNONYMS.get(word, word) for word in words]
    rules = [word for word in normalized if word not in _IGNORED_WORDS]
    if any(rule.startswith("+sentinel|") for rule in rules):
        return (), _sentinel_commands(rules)
    if engine:
        others = (r for r in rules if r[0] not in "+-" or not commands_in(r[1:], engine))
        return tuple(sorted(allowed_commands(normalized, engine))), frozenset(others)
    categories = tuple(word for word in rules if word[1:2] == "@")
    return categories, frozenset(rules) - frozenset(categories)


def _sentinel_commands(rules: list[str]) -> frozenset[str]:
    """Applies the rules of a Sentinel user in order, and returns the commands that they allow."""
    permitted: set[str] = set()
    for rule in rules:
        names = _SENTINEL_CATEGORIES.get(rule[1:], (rule[1:],))
        if rule.startswith("-"):
            permitted = {word for word in permitted if word[1:].split("|")[0] not in names}
        else:
            permitted |= {rule[0] + name for name in names}
    return frozenset(permitted)


def users_to_keep(
    nodes: Sequence[DesiredNode],
    hosts: Mapping[str, HostFacts | Unreachable],
    views: Mapping[str, NodeView | Unreachable],
) -> dict[str, tuple[str, ...]]:
    """Returns node -> its unmanaged users, read from the running server or else from its aclfile.

    A new node gets the users of an existing node of the same kind.
    """
    node_users: dict[str, tuple[str, ...]] = {}
    new_nodes = []
    for node in nodes:
        facts, view = hosts[node.host], views.get(node.name)
        saved = facts.saved_users(node.paths.acl) if isinstance(facts, HostFacts) else []
        listed = view.acl if isinstance(view, NodeView) else saved
        if users := unmanaged_users(listed, saved, node.acl):
            node_users[node.name] = users
        elif not listed:
            new_nodes.append(node)
    for node in new_nodes:
        same_kind = (
            node_users[n.name] for n in nodes if n.name in node_users and n.sentinel == node.sentinel
        )
        if users := next(same_kind, ()):
            node_users[node.name] = users
    return node_users


def _opened_line(line: str) -> str:
    """Returns a line of an aclfile or of ACL LIST as it was before a lock-out (``keys/lockout.py``)."""
    own, *selectors = line.removesuffix(f" off {CLOSED_MARK}").split(" (")
    _, name, *words = own.split()
    if CLOSED_MARK in words:
        words = ["on" if word == "off" else word for word in words if word != CLOSED_MARK]
        words += ["nopass"] * all(word[0] != "#" for word in words)
    if rules := stored_rules(words):
        words = [word for word in words if word[0] not in "~%+-"] + rules
    return " (".join([" ".join(["user", name, *words]), *selectors])
