"""The users that a server has, and that the deployment file does not. ``apply`` keeps them in the aclfile."""

from __future__ import annotations

from collections.abc import Iterator

from redkeep.messages import joined, tr
from redkeep.messages.lists import listed
from redkeep.model.advice import Run
from redkeep.model.engine.commands import allowed_commands
from redkeep.model.grouping import by_key
from redkeep.model.topology import Observed
from redkeep.planning.accounts.rights import Rights
from redkeep.planning.desired import Desired
from redkeep.planning.hostfiles.aclchanges import unmanaged_users

#: Each of these gives a user all other rights, or control over the server.
_ADMINISTRATION = frozenset(
    {"acl|setuser", "config|set", "module|load", "debug", "replicaof", "slaveof", "shutdown", "cluster|meet"}
)


def dangers(line: str) -> str:
    """Says what makes a line of ACL LIST dangerous. Empty for a user that is switched off."""
    user = Rights.of(line)
    commands = frozenset().union(*map(allowed_commands, (user.rules, *user.selectors)))
    texts = [tr("needs no password")] if "nopass" in line.split() else []
    texts += [tr("has the rights of an administrator")] if commands & _ADMINISTRATION else []
    return joined(", ", texts) if user.on else ""


def stored_user_notes(desired: Desired, observed: Observed) -> Iterator[str]:
    """Names each such user that the plan would write into an aclfile. A takeover has notes of its own."""
    new = by_key(
        ((line.split()[1], dangers(line)), node.name)
        for node in desired.nodes
        if (facts := observed.facts.get(node.host)) and not observed.adopted
        for line in unmanaged_users(node.acl)
        if line not in facts.saved_users(node.paths.acl)
    )
    for (name, danger), nodes in new.items():
        text = tr(
            "the user {name} is not in the deployment file, and apply stores it on {nodes}",
            name=name,
            nodes=listed(nodes),
        )
        yield (
            text + tr(". It {danger}. To remove it first: {check}", danger=danger, check=Run("check"))
            if danger
            else text
        )
