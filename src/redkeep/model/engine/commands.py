"""The server commands (``commands.txt``), and which of them a list of ACL rules allows.

Rules use aclfile syntax: ``+@all``, ``-@dangerous``, ``+client|list``. ``+client`` covers all subcommands.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from functools import cache
from importlib.resources import files

from redkeep.model.engine.versions import Engine, Version


@cache
def _command_table() -> tuple[tuple[str, str, frozenset[str]], ...]:
    """Returns the rows of ``commands.txt``: name, first version with this command, and ACL categories.

    The version is written ``REDIS/VALKEY`` if the flavors differ, and ``-`` means that a flavor lacks the command.
    """
    text = files("redkeep.model.engine").joinpath("commands.txt").read_text(encoding="ascii")
    rows = [line.split() for line in text.splitlines() if not line.startswith("#")]
    return tuple((name, since, frozenset(categories)) for name, since, *categories in rows)


@cache
def command_categories(engine: Engine | None = None) -> Mapping[str, frozenset[str]]:
    """Returns the categories of each command of this engine, or of all known commands if no engine is given."""
    if engine is None:
        return {name: categories for name, _, categories in _command_table()}
    available = {}
    for name, since, categories in _command_table():
        redis, _, valkey = since.partition("/")
        first_version = valkey if valkey and engine.flavor == "valkey" else redis
        if first_version != "-" and Version.parse(first_version) <= engine.version:
            available[name] = categories
    return available


@cache
def commands_in(selector: str, engine: Engine | None = None) -> frozenset[str]:
    """Returns the commands that ``@category``, ``command`` or ``command|subcommand`` covers; empty if it is unknown."""
    known = command_categories(engine)
    if selector == "@all":
        return frozenset(known)
    if selector.startswith("@"):
        return frozenset(name for name, categories in known.items() if selector[1:] in categories)
    prefix = f"{selector}|"
    return frozenset(name for name in known if name == selector or ("|" in name and name.startswith(prefix)))


def allowed_commands(rules: Iterable[str], engine: Engine | None = None) -> frozenset[str]:
    """Returns the commands that the rules allow, applied in order. Ignores other rules, such as ``~*``."""
    permitted: frozenset[str] = frozenset()
    for rule in rules:
        if rule[:1] == "+":
            permitted |= commands_in(rule[1:], engine)
        elif rule[:1] == "-":
            permitted -= commands_in(rule[1:], engine)
    return permitted
