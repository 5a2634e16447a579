"""With Sentinels, restarted servers wait for one that might return with newer data. See ``hostscripts/bar/``."""

from __future__ import annotations

from redkeep.messages import tr
from redkeep.model.finding import listed
from redkeep.model.topology import Observed
from redkeep.model.values import Value
from redkeep.planning.desired import Desired, DesiredNode
from redkeep.planning.quorum import epoch_of


class Wait(Value):
    #: the server that the Sentinels have named last
    primary: DesiredNode
    #: whether it runs again. It then waits itself, for hosts on which a successor might have been promoted.
    has_returned: bool
    text: str


def current_wait(desired: Desired, observed: Observed) -> Wait | None:
    """Returns the wait, if it is the reason why no server is the primary."""
    entries = desired.sentinel_entries(observed.nodes).values()
    running = desired.answering_servers(observed)
    if not (entries and running) or any(
        view.role == "primary" or view.link_up or not view.is_barred_since_start for _, view in running
    ):
        return None
    primary = desired.at(max(entries, key=epoch_of).address)
    if primary is None:
        return None
    if (view := observed.views.get(primary.name)) is None:
        text = tr(
            "{primary} might return with newer data, so the restarted replicas stay out of elections for at most "
            "five minutes",
            primary=primary.name,
        )
        return Wait(primary, False, text)
    absent = {node.host: None for node in desired.nodes if node.name not in observed.views}
    if not absent or view.info.get("loading") == "1":
        return None  # it is about to take its role back
    text = tr(
        "{primary} was the last primary, and waits at most five minutes for {hosts}, where a replica might have been "
        "promoted",
        primary=primary.name,
        hosts=listed(absent),
    )
    return Wait(primary, True, text)


def needlessly_barred(desired: Desired, observed: Observed) -> list[DesiredNode]:
    """Returns the servers that wait, if the operator has given up all that they could wait for."""
    if any(n.name not in observed.views and n.host not in desired.lost_hosts for n in desired.all_servers):
        return []
    return [node for node, view in desired.answering_servers(observed) if view.is_barred_since_start]
