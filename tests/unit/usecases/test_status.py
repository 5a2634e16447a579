"""``status`` for states that are hard to cause on real servers."""

from __future__ import annotations

from redkeep.cli.commands.status import _text
from redkeep.model.deploymentfile.spec import Spec
from redkeep.model.engine import Engine, Version
from redkeep.model.topology import NodeView, Observed
from redkeep.usecases.status import NodeStatus, Status, several_primaries

REDIS = Engine("redis", Version(7, 0, 15))


def test_status_reports_two_primaries_as_a_problem() -> None:
    views = {name: NodeView("primary", REDIS, name, {}, {}) for name in ("h1:6379", "h2:6379")}
    spec = Spec.model_validate(
        {"mode": "sentinel", "hosts": [{"name": "h1"}, {"name": "h2"}, {"name": "h3"}]}
    )
    (problem,) = several_primaries(spec, Observed({}, views))
    assert problem.startswith("h1:6379, h2:6379 are all primaries")
    assert not list(several_primaries(spec, Observed({}, {"h1:6379": views["h1:6379"]})))
    nodes = tuple(NodeStatus.of(name, name[:2], name, view) for name, view in views.items())
    text = _text(Status("shop", "sentinel", "redis 7.0.15", "degraded", nodes))
    assert text.count("one of 2 primaries") == 2, text
