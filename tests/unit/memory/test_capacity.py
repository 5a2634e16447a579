"""Whether the data fits in memory after slots move or ``maxmemory`` is lowered."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import replace
from typing import Any

import pytest
from tests.unit.planning.simulate import Setup, apply_all, bare, desired_of, observe, with_new_nodes

from redkeep.errors import RefusedError
from redkeep.model.deploymentfile.spec import Spec
from redkeep.model.slots import to_ranges
from redkeep.model.topology import NodeView, Observed
from redkeep.planning.desired import Desired
from redkeep.planning.memory.capacity import check_keys_fit, eviction_risk, memory_overflows
from redkeep.planning.slots.reshard import SlotMove

MIB = 1024**2


def after_edit(before: Mapping[str, Any], after: Mapping[str, Any], data: int) -> tuple[Desired, Observed]:
    """Deploys ``before`` with ``data`` bytes on each server, then changes the deployment file to ``after``."""
    common: dict[str, Any] = {"hosts": ("local",), "accept_risk": True}
    old_setup, new_setup = (Setup.of(Spec.model_validate(common | dict(keys))) for keys in (before, after))
    world = with_new_nodes(new_setup, apply_all(old_setup, bare(old_setup)))
    desired = desired_of(new_setup, world)
    observed = observe(new_setup, world)
    info = {
        "used_memory": str(data + MIB),
        "used_memory_dataset": str(data),
        "mem_not_counted_for_evict": "0",
    }
    views = {
        name: replace(view, info={**view.info, **info}, keys=1000) if isinstance(view, NodeView) else view
        for name, view in observed.nodes.items()
    }
    return desired, replace(observed, nodes=views)


CLUSTER = {"mode": "cluster", "replicas": 0, "maxmemory": 64 * MIB}


def test_data_does_not_fit_into_fewer_shards() -> None:
    desired, observed = after_edit(CLUSTER | {"shards": 4}, CLUSTER | {"shards": 3}, 55 * MIB)
    overflows = memory_overflows(desired, observed)
    assert len(overflows) == 3
    assert all(t.used == 56 * MIB and t.incoming > 18 * MIB for t in overflows)
    with pytest.raises(RefusedError, match="would not fit") as refused:
        check_keys_fit(overflows, where="redkeep.yaml", instead="more shards")
    assert "maxmemory: 90MiB or more, or more shards" in refused.value.next


def test_eviction_needs_confirmation() -> None:
    cache = CLUSTER | {"eviction": "allkeys-lru"}
    desired, observed = after_edit(cache | {"shards": 4}, cache | {"shards": 3}, 55 * MIB)
    overflows = memory_overflows(desired, observed)
    check_keys_fit(overflows, where="", instead="")
    assert "would be evicted (allkeys-lru)" in str(eviction_risk(overflows))


@pytest.mark.parametrize(
    ("before", "after", "data"),
    [
        (CLUSTER | {"shards": 4}, CLUSTER | {"shards": 3}, 40 * MIB),
        (CLUSTER | {"shards": 4}, CLUSTER | {"shards": 3, "maxmemory": 128 * MIB}, 55 * MIB),
        (CLUSTER | {"shards": 4, "maxmemory": None}, CLUSTER | {"shards": 3, "maxmemory": None}, 55 * MIB),
        (CLUSTER | {"shards": 3}, CLUSTER | {"shards": 5}, 63 * MIB),
        (CLUSTER | {"shards": 3}, CLUSTER | {"shards": 3}, 70 * MIB),
    ],
    ids=["small data", "raised at the same time", "no limit", "more shards", "full, and nothing changes"],
)
def test_changes_that_fit_into_memory(before: Mapping[str, Any], after: Mapping[str, Any], data: int) -> None:
    assert memory_overflows(*after_edit(before, after, data)) == ()


def test_maxmemory_below_the_used_memory_overflows() -> None:
    standalone = {"mode": "standalone", "replicas": 1}
    desired, observed = after_edit(standalone, standalone | {"maxmemory": 32 * MIB}, 40 * MIB)
    (overflow,) = memory_overflows(desired, observed)
    assert (overflow.used, overflow.incoming, overflow.limit) == (41 * MIB, 0, 32 * MIB)


def test_more_shards_with_a_lower_maxmemory_overflow() -> None:
    """The lower limit applies before any slot has moved."""
    desired, observed = after_edit(
        CLUSTER | {"shards": 3}, CLUSTER | {"shards": 6, "maxmemory": 40 * MIB}, 55 * MIB
    )
    assert len(memory_overflows(desired, observed)) == 3


def test_requested_move_that_does_not_fit_overflows_its_target() -> None:
    desired, observed = after_edit(CLUSTER | {"shards": 3}, CLUSTER | {"shards": 3}, 40 * MIB)
    source, target = (n.name for n in desired.servers[:2])
    move = SlotMove(source, target, to_ranges(range(1000)))
    assert memory_overflows(desired, observed, [(move, 1000, 5 * MIB)]) == ()
    (overflow,) = memory_overflows(desired, observed, [(move, 1000, 30 * MIB)])
    assert overflow.node == target
