"""The login between nodes while Redis 5 or 6.0 is taken over.

These versions cannot have Redkeep's users. Until the last old server is replaced, replicas, Sentinels and the hosts'
scripts therefore log in with the applications' password, which keeps all rights, as on the old servers. So replication
and failover work between old and new nodes, also after a restart.
"""

from __future__ import annotations

from collections.abc import Iterator

from redkeep.messages import tr
from redkeep.model.engine.versions import Capability
from redkeep.model.plan import Step
from redkeep.model.topology import NodeView, Observed
from redkeep.planning.desired import Desired


def predates_users(view: NodeView) -> bool:
    return not view.engine.supports(Capability.PUBSUB_ACL)


def needs_shared_login(observed: Observed) -> bool:
    """Whether the nodes must share one login. Once a new server uses it, that holds until the takeover ends."""
    return bool(observed.adopted) and any(
        predates_users(view) if name in observed.adopted else _uses_shared_login(view)
        for name, view in observed.views.items()
        if view.role != "sentinel"
    )


def with_all_rights(users: tuple[str, ...]) -> tuple[str, ...]:
    """Returns these aclfile lines, of which the first is the applications' user, with all rights for that user."""
    words = users[0].split()
    passwords = (word for word in words if word == "nopass" or word.startswith("#"))
    return (" ".join([*words[:4], *passwords, "~* &* +@all"]), *users[1:])


def _uses_shared_login(view: NodeView) -> bool:
    return view.config.get("masteruser") == "" and any(
        line.startswith("user default ") and line.endswith(" +@all") for line in view.acl
    )


def own_login_steps(desired: Desired, observed: Observed) -> Iterator[Step]:
    """Yields the step that ends the shared login. It runs before the applications' user loses its rights."""
    if any(_uses_shared_login(view) for _, view in desired.answering_servers(observed)):
        yield Step(
            "logins", "use-own-users", "", why=tr("the nodes still log in with the applications' password")
        )
