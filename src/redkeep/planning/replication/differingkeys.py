"""Finds replicas whose keys are known to differ from their primary's, although their link is up."""

from __future__ import annotations

import re

from redkeep.messages import tr
from redkeep.model.topology import NodeView, Observed
from redkeep.planning.desired import Desired

#: The file in a replica's data folder that makes its next start copy all keys (``forget_position`` in gate/disk.sh).
DIFFERS_MARK = "gate.differs"
#: In the replication stream, the shortest name of a key takes this number of bytes: ``$0\\r\\n\\r\\n``.
_BYTES_PER_KEY = 6


def differing_replicas(desired: Desired, observed: Observed) -> dict[str, str]:
    """Returns replica -> the evidence. A FLUSHALL that is on its way looks the same, so confirm it a moment later."""
    result = {}
    servers = [] if open_slots(observed) else list(desired.answering_servers(observed))
    primaries = {v.info.get("master_replid"): (n, v) for n, v in servers if v.role == "primary"}
    for node, view in servers:
        if view.role != "replica" or not view.link_up or view.info.get("loading") == "1":
            continue
        primary, of_primary = primaries.get(view.info.get("master_replid"), (None, None))
        if not (primary and of_primary) or node.settings.get("replica-ignore-maxmemory") == "no":
            continue
        on_their_way = abs(of_primary.offset - view.offset) // _BYTES_PER_KEY
        # Some versions leave expired keys on a replica after a restart of its primary.
        surplus = (
            0 if node.settings.get("replica-read-only") == "no" else _lasting(view) - _lasting(of_primary)
        )
        if max(of_primary.keys - view.keys, surplus) > on_their_way:
            result[node.name] = tr(
                "it is in sync, but has {own:,} keys, and {primary} has {other:,} (INFO)",
                own=view.keys,
                primary=primary.name,
                other=of_primary.keys,
            )
    return result


def open_slots(observed: Observed) -> set[int]:
    """Returns the hash slots that a primary marks as migrating or importing."""
    own_lines = (view.cluster.me for view in observed.views.values() if view.cluster)
    return {slot for me in own_lines if me.is_primary for slot in (*me.migrating, *me.importing)}


def _lasting(view: NodeView) -> int:
    """Returns the number of keys without an expiry."""
    counts = (re.search(r"\bexpires=(\d{1,19})", view.info[f"db{number}"]) for number in view.used_databases)
    return view.keys - sum(int(count[1]) for count in counts if count)
