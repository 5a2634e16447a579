"""Parses ACL LIST and determines which commands a user may run."""

from __future__ import annotations

from collections.abc import Iterable
from functools import lru_cache

from redkeep.model.engine.commands import allowed_commands, commands_in
from redkeep.model.values import Value

#: Commands that reveal no data and change nothing. A load balancer's health check may run them without a password.
_HARMLESS_NAMES = (
    "ping echo auth hello reset quit info time role command client|setname client|setinfo client|id"
)
_HARMLESS = frozenset().union(*map(commands_in, _HARMLESS_NAMES.split()))


class AclUser(Value):
    """One line of ACL LIST.

    ``digests`` has the SHA-256 of each password. ``rules`` has the command rules, such as ``+@read``, in order.
    ``selectors`` has the command rules of each selector (an extra rule set in parentheses, Redis 7.0 or later).
    A command is allowed if ``rules`` or any selector allows it.
    """

    name: str
    on: bool
    nopass: bool
    digests: tuple[str, ...]
    rules: tuple[str, ...]
    selectors: tuple[tuple[str, ...], ...] = ()


def parse_acl_list(lines: Iterable[str]) -> tuple[AclUser, ...]:
    """Parses ACL LIST. Cached, because the servers of a deployment mostly have the same users."""
    return _parse_cached(tuple(lines))


@lru_cache(maxsize=64)
def _parse_cached(lines: tuple[str, ...]) -> tuple[AclUser, ...]:
    return tuple(
        _parse_user(words) for line in lines if len(words := line.split()) > 1 and words[0] == "user"
    )


def _parse_user(words: list[str]) -> AclUser:
    rule_sets: list[list[str]] = [[]]  # the user's own rules, then the rules of each selector
    in_selector = False
    for word in words[2:]:
        if word.startswith("("):
            rule_sets.append([])
            in_selector = True
        if in_selector:
            rule_sets[-1].append(word.strip("()"))
        else:
            rule_sets[0].append(word)
        in_selector = in_selector and not word.endswith(")")
    rules = rule_sets[0]
    return AclUser(
        words[1],
        "on" in rules,
        "nopass" in rules,
        tuple(w[1:] for w in rules if w.startswith("#")),
        _command_rules(rules),
        tuple(map(_command_rules, rule_sets[1:])),
    )


def _command_rules(words: Iterable[str]) -> tuple[str, ...]:
    normalized = ({"allcommands": "+@all", "nocommands": "-@all"}.get(word, word) for word in words)
    return tuple(word for word in normalized if word[:1] in ("+", "-"))


def is_harmless(user: AclUser) -> bool:
    """Whether the user can only run commands that reveal no data and change nothing."""
    return all(allowed_commands(rules) <= _HARMLESS for rules in (user.rules, *user.selectors))


@lru_cache(maxsize=1024)
def may_run(user: AclUser, command: str) -> bool:
    """Whether the user may run ``command|subcommand``, or ``command`` with all its subcommands."""
    parts = {name for name in commands_in(command) if "|" in name and not name.endswith("|help")} or {command}
    return any(parts <= allowed_commands(rules) for rules in (user.rules, *user.selectors))
