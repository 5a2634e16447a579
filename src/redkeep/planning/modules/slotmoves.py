"""What modules mean for moves of hash slots. A move carries keys; data outside keys stays on its shard.

``run/slots/moduledata.py`` has the checks that must ask the servers.
"""

from __future__ import annotations

from collections.abc import Collection, Sequence

from redkeep.errors import RefusedError
from redkeep.messages import tr
from redkeep.messages.lists import listed
from redkeep.model.advice import Run
from redkeep.model.modules.makersdata import ONLY_KEYS, unmatched
from redkeep.model.topology import Observed
from redkeep.planning.desired import Desired
from redkeep.planning.slots.reshard import SlotMove


def staying_data(observed: Observed, moves: Sequence[SlotMove]) -> str:
    """Returns a note for the plan, if a source has a module that can have data outside keys."""
    if names := sorted(
        {name for move in moves for name in observed.views[move.source].module_names} - ONLY_KEYS
    ):
        return tr(
            "only keys move: data that {modules} has outside keys stays on its shard", modules=listed(names)
        )
    return ""


def require_removable(desired: Desired, observed: Observed, shards: Collection[int]) -> None:
    """Raises ``RefusedError`` if these shards can have data outside keys, even if they have no hash slots."""
    views = (observed.views.get(node.name) for node in desired.leaving if node.shard in shards)
    if names := sorted({name for view in views if view for name in view.module_names} - ONLY_KEYS):
        raise RefusedError(
            tr(
                "a shard cannot be removed: the module {modules} can have data outside keys, which would be lost",
                modules=listed(names),
            ),
            where=f"{desired.spec.name}: shards",
            next=tr(
                "keep `shards: {count}`, or migrate the keys into a smaller deployment", count=max(shards) + 1
            ),
        )


def require_same_modules(desired: Desired, observed: Observed, moves: Sequence[SlotMove]) -> None:
    """Raises ``RefusedError`` unless every server can store the keys. A replica without a module drops them silently."""
    views, declared = observed.views, {module.name for module in desired.modules}
    unused = {module.name for module in desired.modules if not module.usable}
    in_use = {name for view in views.values() for name in view.module_names} - unused
    for node in desired.servers if moves and in_use else ():
        view = views.get(node.name)
        lacking = in_use - (view.module_names if view else declared)
        for move in moves:
            if view and desired.node(move.target).shard == node.shard:
                lacking |= set(unmatched(views[move.source].modules, view.modules)) - unused
        if lacking:
            raise RefusedError(
                tr(
                    "hash slots cannot move: {node} lacks the module {modules}, or has an older version",
                    node=node.name,
                    modules=listed(sorted(lacking)),
                ),
                where=node.host,
                next=tr(
                    "first list all modules under `modules`, and load them on all servers. {status} shows how",
                    status=Run("status"),
                ),
            )
    for source in (move.source for move in moves if views[move.source].modules):
        # Valkey refuses atomic moves with most modules, and MIGRATE would leave these keys behind.
        if any(
            name.startswith("db") and name[2:].isdecimal() and name != "db0" for name in views[source].info
        ):
            raise RefusedError(
                tr("with modules, hash slots can move only if all keys are in database 0"),
                where=source,
                next=tr("move the other keys to database 0, or delete them"),
            )
