"""Turns a refusal of the planner into an error, with the details that only the command has."""

from __future__ import annotations

from dataclasses import replace

from redkeep.errors import HostUnreachable, RedkeepError, RefusedError, UsageError
from redkeep.messages import joined, tr
from redkeep.migrate.checks.latewrites import differing_keys
from redkeep.migrate.oldside import OldSide
from redkeep.migrate.sides import Sides
from redkeep.model.advice import Run
from redkeep.planning.migrate.next import Reason
from redkeep.planning.migrate.states import is_reshaped, serves_applications, state_of
from redkeep.planning.migrate.texts import advice, remedy, why_refused
from redkeep.run.preconditions import require_all_hosts


async def refusal_error(sides: OldSide, reason: Reason) -> RedkeepError:
    facts, goal, where = sides.facts, sides.choices.goal, sides.migration.source
    if reason == "other-server":
        accept = Run("migrate", where, *["--abandon"] * (goal == "abandon"), "--accept-loss").conditional
        first = tr(
            "give the old server's address; to go on with this server and its keys: {command}", command=accept
        )
        hint = joined("; ", [first, tr("for other ways: {status}", status=Run("status"))])
        return RefusedError(why_refused(reason, facts), where=where, next=hint)
    if reason == "old-server" and (error := sides.old_error):
        first = error.next
        if goal == "abandon" and state_of(replace(facts, old="unknown")) not in ("stale", "following"):
            first = joined("; ", [first, _by_hand(sides)])
        error.next = first if facts.missing not in ("", "removed") else advice(facts, goal, first)
        return error
    if reason == "hosts" and isinstance(sides, Sides):
        try:
            require_all_hosts(sides.deployment, sides.state, in_use=serves_applications(facts))
        except HostUnreachable as missing:
            can_replace = serves_applications(facts) and not is_reshaped(facts)
            missing.next = advice(
                facts,
                goal,
                missing.next if can_replace else tr("start the hosts, then run the command again"),
            )
            return missing
    if reason == "late-writes" and isinstance(sides, Sides):
        where = await differing_keys(sides)
    kind = UsageError if reason == "no-primary" else RefusedError
    return kind(why_refused(reason, facts), where=where, next=advice(facts, goal, remedy(reason)))


def _by_hand(sides: OldSide) -> str:
    """The commands that make the old server accept writes."""
    migration = sides.migration
    limits = [
        f"CONFIG SET {name} {value}" for name, value in migration.settings.items() if name.startswith("min-")
    ]
    commands = [
        *["REPLICAOF NO ONE"] * (not migration.copied),
        *(limits or ["CONFIG SET min-replicas-to-write 0"]),
        *map(" ".join, next(iter(migration.reverts.values()), ())),
    ]
    return tr(
        "if it runs but cannot be reached from here, keep applications away from the deployment, and send the"
        " old primary these commands: {commands}. Make the same changes in its configuration file",
        commands=", ".join(commands),
    )
