"""With ``tls: both``: whether the Sentinels at the clear ports name the primary. They follow no failover by themselves."""

from __future__ import annotations

from collections.abc import Iterator

from redkeep.messages import tr
from redkeep.messages.lists import listed
from redkeep.model.health import Condition, to_repair
from redkeep.model.topology import NodeView, Observed
from redkeep.planning.desired import Desired
from redkeep.planning.failover.switchover import is_primary


def clear_client_conditions(desired: Desired, observed: Observed) -> Iterator[Condition]:
    primaries = [node for node in desired.all_servers if is_primary(observed, node)]
    if desired.tls_stage != "both" or len(primaries) != 1:  # without one primary, no client can write
        return
    views = {
        twin.name: observed.twins.get(twin.name) for twin in desired.twins if twin.host in observed.facts
    }
    wrong = [
        name
        for name, view in views.items()
        if isinstance(view, NodeView) and [desired.at(entry.address) for entry in view.monitored] != primaries
    ]
    silent = [name for name, view in views.items() if not isinstance(view, NodeView)]
    if wrong or silent:
        fact = tr(
            "clients in clear text do not get the primary {primary} from {sentinels}",
            primary=primaries[0].name,
            sentinels=listed([*wrong, *silent]),
        )
        # A client asks the next Sentinel only if one does not answer.
        cannot_write = wrong or len(silent) == len(views)
        name = tr("clients in clear text find the primary")
        yield Condition(
            "writes" if cannot_write else "nodes", name, "no", "clear-clients-lost", fact, (to_repair(),)
        )
