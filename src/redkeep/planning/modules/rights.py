"""The ACL rules of applications for the commands of modules.

Categories do not cover these commands: before 7.2 they have none, and later only if the module sets them. But a name
in an aclfile stops a server whose module lacks that command. So a command is named only where the categories are wrong.
"""

from __future__ import annotations

from collections.abc import Collection, Iterator, Sequence

from redkeep.model.modules.installed import (
    ADMINISTERS,
    CLAIMS_WRITES,
    DANGEROUS,
    READS,
    UNCATEGORIZED,
    UNCHECKED_KEYS,
    WRITES,
    Module,
)


def module_rules(
    modules: Sequence[Module], denied: Collection[str], *, confined: bool = False
) -> Iterator[str]:
    """Yields the rules that follow those for the engine's commands. ``denied`` are the user's entries under ``deny``."""
    if not modules or "@all" in denied:
        return
    if not {"module", "module|list"} & set(denied):
        yield "+module|list"  # client libraries send it
    for module in modules:
        for command, traits in sorted(module.commands.items()):
            by_category = DANGEROUS not in traits and (
                UNCATEGORIZED in traits or not _is_denied(traits, denied)
            )
            allowed = module.usable and _is_allowed(traits, denied, confined=confined)
            if allowed != by_category:
                yield ("+" if allowed else "-") + command


def reads_claiming_writes(modules: Sequence[Module], denied: Collection[str], *, confined: bool) -> list[str]:
    """Returns rules for the commands that a read-only account can run only in a selector with full access to its keys.

    A command without key specifications asks for that access (``RM_CreateCommand`` in module.c).
    """
    return [
        f"+{command}"
        for module in modules
        for command, traits in sorted(module.commands.items())
        if module.usable and CLAIMS_WRITES in traits and _is_allowed(traits, denied, confined=confined)
    ]


def _is_allowed(traits: str, denied: Collection[str], *, confined: bool) -> bool:
    """As with FLUSHALL, a command that is dangerous only to data is allowed."""
    return not (
        ADMINISTERS in traits or (confined and UNCHECKED_KEYS in traits) or _is_denied(traits, denied)
    )


def _is_denied(traits: str, denied: Collection[str]) -> bool:
    categories = {WRITES: "@write", READS: "@read", DANGEROUS: "@dangerous"}
    return "@all" in denied or any(categories.get(trait) in denied for trait in traits)
