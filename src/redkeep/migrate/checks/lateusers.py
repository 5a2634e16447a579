"""Compares the users again before the cutover: days can have passed since the first step, which named the differences."""

from __future__ import annotations

from redkeep.errors import RefusedError
from redkeep.messages import tr
from redkeep.messages.lists import listed
from redkeep.migrate.checks.behaviour import login_changes
from redkeep.migrate.checks.users import accounts_are_applied
from redkeep.migrate.oldserver import optional
from redkeep.migrate.sides import Sides
from redkeep.model.advice import Run
from redkeep.model.events import Note
from redkeep.wire import replies
from redkeep.wire.commandlog import is_own


async def late_user_changes(sides: Sides) -> list[str]:
    """Warns about the users that the cutover locks out and that no first step has named, and returns the warnings.

    Raises ``RefusedError`` if an application is connected as such a user.
    """
    late = [
        (name, c.text)
        for name, c in await login_changes(sides)
        if not sides.migration.has_named(name, c.text)
    ]
    if late and (connected := await _connected_users(sides) & {name for name, _ in late}):
        raise RefusedError(
            tr(
                "applications use logins that the deployment would refuse: {users}",
                users=listed(sorted(connected)),
            ),
            where=sides.migration.source,
            next=tr(
                "to see the lines for the deployment file, and to be able to go on: {migrate}",
                migrate=Run("migrate", sides.migration.source),
            ),
        )
    warnings = [text for _, text in late]
    if not await accounts_are_applied(sides):
        warnings.append(
            tr(
                "the servers lack changes of `accounts`: run {apply} right after the cut-over",
                apply=Run("apply"),
            )
        )
    for text in warnings:
        sides.emit(Note(tr("warning: {text}", text=text)))
    return warnings


async def _connected_users(sides: Sides) -> set[str]:
    users = set()
    for node in sides.old_primaries.nodes:
        lines = replies.text(await optional(node.client, "CLIENT", "LIST") or b"").splitlines()
        for client in map(replies.client_fields, lines):
            if not is_own(client) and not set(client.get("flags", "")) & {"M", "S"}:
                users.add(client.get("user", ""))
    return users
