"""The copies of a shard in an observation: the best one, their ages, and what cannot be told about them.

``model/copies/comparison.py`` has the comparison. ``planning/failover/recovery.py`` turns the result into advice.
"""

from __future__ import annotations

import math
import time
from collections.abc import Iterable
from dataclasses import replace

from redkeep.messages import joined, tr
from redkeep.model.copies.comparison import Copy, best_of, compare, was_never_linked
from redkeep.model.copies.stale import Stale
from redkeep.model.copies.texts import ages, cannot_tell
from redkeep.model.topology import NodeView, Observed
from redkeep.planning.desired import Desired, DesiredNode


def has_copy(view: NodeView) -> bool:
    is_whole = view.info.get("loading") != "1" and not view.syncing
    return is_whole and (view.keys > 0 or not was_never_linked(view.info))


def complete_until(observed: Observed, replica: DesiredNode) -> int | None:
    """Returns a time of its host's clock up to which the replica has every write. The state of its link says nothing."""
    view, facts = observed.views.get(replica.name), observed.facts.get(replica.host)
    if view is None or facts is None:
        return None
    if (stale := stale_note(observed, replica)) and stale.since and not was_never_linked(view.info):
        return stale.since - 1  # its host has compared the offsets every second
    if view.copy.complete_age is not None and view.copy.clock:
        return view.copy.clock - view.copy.complete_age
    heard = facts.heard.get(replica.paths.name)
    return heard.complete_until(view.info) if heard else None


def copy_of(observed: Observed, node: DesiredNode) -> Copy:
    """Returns what the server reports, and what its host has noted."""
    copy = observed.views[node.name].copy
    if not (second := complete_until(observed, node)):
        return copy
    facts = observed.facts[node.host]
    seconds = math.ceil(time.time() + facts.clock_offset + facts.clock_uncertainty - second)
    return replace(copy, complete_age=seconds) if seconds > 0 else copy


def best_copy(observed: Observed, nodes: Iterable[DesiredNode]) -> DesiredNode | None:
    """Returns the server to prefer of these, which all answer. Of equally good ones, the first."""
    return best_of((node, copy_of(observed, node)) for node in nodes)


def replicas_with_data(desired: Desired, observed: Observed, shard: int) -> list[DesiredNode]:
    servers = desired.answering_servers(observed)
    return [n for n, view in servers if n.shard == shard and view.role == "replica" and has_copy(view)]


def best_replica(desired: Desired, observed: Observed, node: DesiredNode) -> DesiredNode | None:
    """Returns the replica in the node's shard with the newest data."""
    return best_copy(observed, replicas_with_data(desired, observed, node.shard))


def newer_replica(desired: Desired, observed: Observed, node: DesiredNode) -> DesiredNode | None:
    """Returns the best of the replicas that are proved to have newer data than this server."""
    own, others = copy_of(observed, node), replicas_with_data(desired, observed, node.shard)
    return best_copy(observed, (n for n in others if compare(copy_of(observed, n), own) == "newer"))


def stale_note(observed: Observed, replica: DesiredNode) -> Stale | None:
    """Returns the writes that this replica may lack, if its host keeps it out of elections for that reason."""
    view, facts = observed.views.get(replica.name), observed.facts.get(replica.host)
    note = facts.stale.get(replica.paths.name) if facts else None
    if note and view and view.role == "replica" and (view.is_barred_by_host or was_never_linked(view.info)):
        return note
    return None


def data_age(observed: Observed, replica: DesiredNode) -> str:
    """Returns the words that follow the number of the replica's keys."""
    return ages(copy_of(observed, replica))


def starting_replicas(desired: Desired, observed: Observed, node: DesiredNode) -> list[DesiredNode]:
    """Returns the shard's other replicas that wait at their gate or load, so nothing is known of their data."""
    followed = desired.at(observed.views[node.name].primary) if node.name in observed.views else None

    def is_starting(other: DesiredNode) -> bool:
        if view := observed.views.get(other.name):
            return view.info.get("loading") == "1" and not view.syncing
        facts = observed.facts.get(other.host)
        return facts is not None and facts.services.get(other.paths.unit) == "activating"

    others = (n for n in desired.servers if n.shard == node.shard and n not in (node, followed))
    return [other for other in others if is_starting(other)]


def doubt(desired: Desired, observed: Observed, node: DesiredNode) -> str:
    """Names the replicas that might have newer data than this server. Empty if none might."""
    others = [n for n in replicas_with_data(desired, observed, node.shard) if n != node]
    read = cannot_tell(node.name, copy_of(observed, node), [(n.name, copy_of(observed, n)) for n in others])
    unread = (
        tr(
            "Redkeep cannot tell whether {other} has newer data than {name}: it is still starting",
            other=other.name,
            name=node.name,
        )
        for other in starting_replicas(desired, observed, node)
    )
    return joined(". ", filter(None, [read, *unread]))


def why_chosen(desired: Desired, observed: Observed, node: DesiredNode) -> str:
    """Returns the reason of the step that makes this replica the primary."""
    if unsure := doubt(desired, observed, node):
        chosen = tr(
            "no server accepts writes, so this replica with {keys} keys{age} becomes the primary",
            keys=observed.views[node.name].keys,
            age=data_age(observed, node),
        )
        return joined(". ", [chosen, unsure])
    return tr("no server accepts writes, and this replica has the newest data")
