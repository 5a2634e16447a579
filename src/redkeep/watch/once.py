"""``redkeep watch --once``: probes every shard once."""

from __future__ import annotations

from pathlib import Path
from typing import TYPE_CHECKING, Any

from redkeep.model.values import Value
from redkeep.watch import clock, history, texts
from redkeep.watch.monitor import failover_possible, status_sentence, wait_for_probes
from redkeep.watch.source import ExternalDeployment, run_probes

if TYPE_CHECKING:
    from redkeep.model.events import Approve
    from redkeep.model.spec import Spec
    from redkeep.watch.probe import Probe

_DAY = 86400


class WatchStatus(Value):
    """``state``: error if a shard accepts no writes, warning if a shard has no replica in sync, otherwise ok."""

    state: str
    sentence: str
    findings: list[dict[str, str]]
    #: incidents of the last day, if this machine has a history
    events: list[dict[str, Any]]

    def as_json(self) -> dict[str, Any]:
        return dict(self.__dict__)


async def check_once(
    spec: Spec, file: Path, *, approve: Approve, foreign: ExternalDeployment | None = None
) -> WatchStatus:
    probes: dict[int, Probe] = {}
    async with run_probes(spec, file, approve, probes, foreign) as source:
        await wait_for_probes(probes)
        text = texts.Words("en", source.mode, foreign.check if foreign else "")
        failover = failover_possible(probes, source)
        findings = [
            texts.finding(text, p.shard, p.outages, failover=failover)
            for p in probes.values()
            if p.outages or p.alone_since
        ]
        summary = status_sentence(probes)
    state = "error" if any(p.outages for p in probes.values()) else "warning" if findings else "ok"
    events = (
        history.read(file, spec.name, clock.now() - _DAY)[0] if history.path(file, spec.name).exists() else []
    )
    return WatchStatus(state, summary, findings, [texts.as_json(incident) for incident in events])
