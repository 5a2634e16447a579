"""``redkeep status`` for an adopted deployment: one that Redkeep did not create (``adopted: true``)."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path

from redkeep.doctor.check import examine_adopted, raise_unreachable, source_of_file
from redkeep.errors import WireError
from redkeep.messages import tr
from redkeep.messages.lists import listed
from redkeep.model.advice import Run
from redkeep.model.deploymentfile.spec import Spec
from redkeep.model.doctor.checkup import Checkup, Node
from redkeep.model.events import Approve
from redkeep.model.health import HealthState
from redkeep.model.logs.timeline import deaths, seconds_ago, unexplained_start
from redkeep.model.slots import SLOTS
from redkeep.model.topology import Unreachable
from redkeep.model.typed.targets import Access
from redkeep.observe.pastevents import with_events
from redkeep.planning.hostfiles.layout import deployment_of
from redkeep.usecases.status import NodeStatus, Status

_RECENT_S = 3600


async def adopted_status(spec: Spec, file: Path, access: Access, approve: Approve) -> Status:
    """Returns the status of all nodes, including unreachable ones."""
    checkup: Checkup | None = None
    with suppress(WireError):
        checkup, _ = await examine_adopted(spec, file, access)
        checkup = await with_events(checkup, {})
    if checkup is None or not checkup.answering:  # the nodes might be reachable only from their hosts
        async with source_of_file(spec, file, access, approve, usage=False) as source:
            checkup, _ = await source.observe()
            checkup = await with_events(checkup, source.points.to_examine)
    password_withheld = any(visit.login == "withheld" for visit in checkup.visits.values())
    # If Redkeep withheld the password for safety, it could not query the server. That does not mean "down".
    if not checkup.answering or (password_withheld and not checkup.servers):
        raise_unreachable(checkup)
    engines = Counter(str(v.engine) for _, v in checkup.servers or checkup.answering)
    nodes = tuple(_node_status(checkup, n) for n in checkup.nodes)
    managed = [n.name for n, v in checkup.answering if deployment_of(v.info.get("config_file", ""))]
    unmanaged = [n.name for n, _ in checkup.answering if n.name not in managed]
    hint = tr(
        "redkeep apply was interrupted; run it again to take over {unmanaged}", unmanaged=listed(unmanaged)
    )
    suggestions = (*([hint] if managed and unmanaged else []), *_past_trouble(checkup))
    engine = engines.most_common(1)[0][0]
    return Status(spec.name, spec.mode, engine, _health(spec, checkup), nodes, suggestions=suggestions)


def _past_trouble(checkup: Checkup) -> Iterator[str]:
    """The state is that of this moment, so servers that crash and come back look healthy."""
    if crashed := [node for node in checkup.nodes if deaths(checkup, node)]:
        yield tr(
            "{crashed} crashed or was killed in the last day: see {check}",
            crashed=listed(crashed),
            check=Run("check"),
        )
    starts = (unexplained_start(checkup, node) for node, _ in checkup.servers if node not in crashed)
    if recent := [
        s for s in starts if s and "loaded-keys" in s.circumstances and seconds_ago(checkup, s) < _RECENT_S
    ]:
        yield tr(
            "{recent} restarted in the last hour: see {log}",
            recent=listed(s.subject for s in recent),
            log=Run("log"),
        )


def _node_status(checkup: Checkup, node: Node) -> NodeStatus:
    view = node.view
    if isinstance(view, Unreachable):
        visit = checkup.visit(node)
        reason = visit.login_detail if visit and visit.login_detail else view.reason
        return NodeStatus(node.name, node.host, "unreachable", node.name, link=reason)
    primary = checkup.primary_of(node)
    primary_view = primary.live_view if primary else None
    return NodeStatus.of(node.name, node.host, str(node.address), view, str(primary or ""), primary_view)


def _health(spec: Spec, checkup: Checkup) -> HealthState:
    if spec.mode == "cluster":
        clusters = [v.cluster for _, v in checkup.primaries if v.cluster and v.cluster.state_ok]
        if sum(cluster.me.slot_count for cluster in clusters) < SLOTS:
            return "down"
    elif not checkup.primaries:
        return "down"
    healthy = len(checkup.answering) == len(checkup.nodes) and all(v.link_up for _, v in checkup.answering)
    return "ok" if healthy and (spec.mode == "cluster" or len(checkup.primaries) == 1) else "degraded"
