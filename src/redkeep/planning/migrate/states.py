"""Derives the one state of a migration. What is observed outranks what is stored."""

from __future__ import annotations

from typing import Literal

from redkeep.planning.migrate.facts import Facts

#: ``texts.py`` says what each state means.
State = Literal[
    "not-begun", "stale", "following", "source-lost", "source-replaced", "swapping", "moved", "moved-final",
    "returning", "both-writable", "finishing", "cancelling", "abandoning", "abandoned",
]  # fmt: skip


def state_of(facts: Facts) -> State:
    migration = facts.migration
    if not facts.begun:
        return "not-begun"
    if migration.ending in ("finish", "keep"):
        return "finishing"
    if migration.phase == "moved" and not migration.ending:
        return _after_cutover(facts)
    if facts.old in ("silent", "locked") or facts.found.only_in_copy:
        return "source-lost"
    if migration.ending in ("cancel", "leave"):
        return "cancelling"
    if migration.ending:
        complete = migration.ending == "abandoned" and facts.closed and facts.old in ("primary", "unknown")
        return "abandoned" if complete else "abandoning"
    return _before_cutover(facts) if migration.phase == "following" else _in_swap(facts)


def _before_cutover(facts: Facts) -> State:
    if facts.old == "replica":
        return "swapping" if facts.linked and facts.new == "primary" else "source-replaced"
    return "following" if facts.linked or facts.migration.copied else "stale"


def _in_swap(facts: Facts) -> State:
    if not facts.migration.copied and facts.old == facts.new == "primary":
        return "both-writable"
    return "returning" if facts.migration.phase == "back" else "swapping"


def _after_cutover(facts: Facts) -> State:
    if facts.migration.copied:
        fence_is_gone = facts.old == "primary" and facts.migration.settings
        return "both-writable" if fence_is_gone or facts.found.late_writes else "moved-final"
    if facts.old == "primary":
        return "returning" if facts.linked else "both-writable"
    if facts.found.late_writes:
        return "both-writable"
    return "moved-final" if facts.no_way_back else "moved"


def serves_applications(facts: Facts) -> bool:
    """Whether the deployment's keys are the ones that count, so that they can be backed up and repaired."""
    return state_of(facts) in ("moved", "moved-final", "both-writable", "finishing")


def is_reshaped(facts: Facts) -> bool:
    """Whether the migration makes servers or proxies differ from the deployment file, which ``apply`` would undo."""
    migration = facts.migration
    if migration.ending not in ("", "finish"):
        return not (migration.copied and migration.phase == "following")
    if state_of(facts) in ("both-writable", "returning") and facts.new != "deposed" and not facts.missing:
        return True
    return not migration.copied and (facts.alone or migration.phase != "moved")


def old_server_may_follow(facts: Facts) -> bool:
    """Whether the old server might replicate from the deployment's address."""
    return not facts.migration.copied and (
        facts.migration.phase != "following" or state_of(facts) == "swapping"
    )
