"""``status`` for states that are hard to cause on real servers."""

from __future__ import annotations

from tests.unit.planning.simulate import desired_of, observe
from tests.unit.planning.test_replication import WITH_SENTINELS, WITH_SENTINELS_UP

from redkeep.cli.commands.status import _text
from redkeep.model.engine import Engine, Version
from redkeep.model.topology import NodeView, Observed
from redkeep.planning.health.nodes import node_conditions
from redkeep.usecases.status import NodeStatus, Status

REDIS = Engine("redis", Version(7, 0, 15))


def test_status_reports_two_primaries_as_a_problem() -> None:
    desired = desired_of(WITH_SENTINELS, WITH_SENTINELS_UP)
    views = {node.name: NodeView("primary", REDIS, node.name, {}, {}) for node in desired.servers[:2]}

    def problems(observed: Observed) -> list[str]:
        return [c.text for c in node_conditions(desired, observed) if "are all primaries" in c.text]

    (problem,) = problems(Observed({}, views))
    assert problem.startswith(f"{', '.join(views)} are all primaries")
    assert not problems(observe(WITH_SENTINELS, WITH_SENTINELS_UP))
    nodes = tuple(NodeStatus.of(name, name[:2], name, view) for name, view in views.items())
    text = _text(Status("shop", "sentinel", "redis 7.0.15", "degraded", nodes))
    assert text.count("one of 2 primaries") == 2, text
