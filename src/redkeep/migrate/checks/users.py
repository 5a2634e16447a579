"""Compares the ACL users of the old server with the accounts of the deployment file."""

from __future__ import annotations

import json
from collections.abc import Iterator

from redkeep.keys.primaries import Primary
from redkeep.messages import joined, tr
from redkeep.migrate.oldserver import optional
from redkeep.migrate.sides import Sides
from redkeep.model.deploymentfile.editing import Entry
from redkeep.planning.accounts.rights import Rights
from redkeep.planning.hostfiles.acl import APP, digest, is_account
from redkeep.planning.hostfiles.aclchanges import acl_changes
from redkeep.planning.takeover.users import old_users
from redkeep.wire import replies


async def _acl_list(node: Primary) -> list[str]:
    return [replies.text(line) for line in await optional(node.client, "ACL", "LIST") or ()]


async def accounts_are_applied(sides: Sides) -> bool:
    wanted = filter(is_account, sides.new_node.acl)
    return not acl_changes(wanted, await _acl_list(sides.new), sides.new.engine)


async def both_accept_default(sides: Sides) -> bool:
    """Whether the user ``default`` is switched off on neither side, as far as the old server shows."""
    return sides.deployment.spec.application.enabled and not await old_default_is_off(sides)


async def old_default_is_off(sides: Sides) -> bool:
    return any(user.name == APP and not user.on for user in map(Rights.of, await _acl_list(sides.old)))


async def missing_logins(sides: Sides) -> list[tuple[str, str, Entry]]:
    """Returns each old user that could not log in to the deployment, why, and the entry of the file that lets it."""
    return list(_missing_logins(sides, await _acl_list(sides.old)))


def _missing_logins(sides: Sides, lines: list[str]) -> Iterator[tuple[str, str, Entry]]:
    spec, passwords = sides.deployment.spec, sides.deployment.secrets.accounts
    usable = {user.name for user in map(Rights.of, lines) if user.on}
    enabled = {APP: spec.application.enabled} | {name: each.enabled for name, each in spec.accounts.items()}
    for name in sorted(name for name in usable if not enabled.get(name, True)):
        yield name, tr("the deployment file switches it off"), ((), "")
    for user in old_users(lines, sides.old.engine, sides.new.engine, sentinels=spec.mode == "sentinel"):
        if user.name not in usable:
            continue
        if account := spec.accounts.get(user.name):
            own = digest(passwords[user.name])
            if other := [each for each in user.hashes if each not in (own, *account.password_sha256)]:
                path = ("accounts", user.name, "password_sha256")
                value = json.dumps([*account.password_sha256, *other])
                yield user.name, tr("its account refuses the old password"), (path, value)
        elif user.account:
            effect = joined("; ", filter(None, [tr("as an account it keeps its password"), user.difference]))
            yield user.name, effect, (("accounts", user.name), user.account)
        else:
            yield user.name, tr("it cannot become an account: {reason}", reason=user.difference), ((), "")
