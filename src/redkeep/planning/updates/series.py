"""Which series each host's package should have, and on which hosts it has left that series. Only for packages.

``hostscripts/alerts/series.sh`` has the same rule for the hosts' alerts.
"""

from __future__ import annotations

from collections.abc import Iterator

from redkeep.model.engine.versions import Engine, EngineRequest
from redkeep.model.topology import Observed
from redkeep.model.updates.packageversions import is_newer, series_of, version_matches
from redkeep.model.updates.series import SeriesChange
from redkeep.planning.observation import Observation
from redkeep.planning.placement.assignment import host_of


def asks_for(request: EngineRequest, series: str) -> bool:
    """``version: "8"`` asks for 8.8, and so does ``version: 8.8.1``."""
    version = request.version or ""
    return bool(version) and (series_of(version) == series or version_matches(version, series))


def series_changes(seen: Observation, observed: Observed) -> Iterator[SeriesChange]:
    request = seen.engine_request
    for host, facts in observed.facts.items() if request.is_packaged else ():
        installed = _installed_series(seen, observed, host)
        if not installed or asks_for(request, installed):
            continue
        running, recorded = running_series(request, observed, host), facts.series.recorded.get(request.flavor)
        if others := running - {installed}:
            yield SeriesChange(host, min(others), installed)
        elif recorded and is_newer(installed, recorded):
            # Without a version in the file, a change that all nodes have made is complete.
            is_left_behind = recorded in running_series(request, observed)
            if request.version or not running or is_left_behind:
                yield SeriesChange(host, recorded, installed)


def wanted_series(seen: Observation, observed: Observed, expected: Engine) -> dict[str, str]:
    """Returns host -> series. A change that the file has not asked for does not count."""
    request = seen.engine_request
    if not request.is_packaged:
        return {}
    former = {change.host: change.running for change in series_changes(seen, observed)}
    return {
        host: series_of(request.version or "")
        or (request.repository.series if request.source == "repository" else "")
        or former.get(host)
        or _installed_series(seen, observed, host)
        or facts.series.recorded.get(request.flavor)
        or series_of(str(expected.version))
        for host, facts in observed.facts.items()
    }


def running_series(request: EngineRequest, observed: Observed, host: str = "") -> set[str]:
    """Returns the series of the nodes that run the package's program: on this host, or else on all."""
    program = f"/usr/bin/{request.flavor}-server"
    return {
        series_of(str(view.engine.version))
        for name, view in observed.views.items()
        if host in ("", host_of(name))
        and name not in observed.adopted
        and view.engine.flavor == request.flavor
        and view.info.get("executable", program) == program
    }


def _installed_series(seen: Observation, observed: Observed, host: str) -> str:
    """``seen.installed`` lacks a program whose version the file does not ask for."""
    if host in seen.installed:
        return series_of(str(seen.installed[host].engine.version))
    return series_of(observed.facts[host].series.installed.get(seen.engine_request.flavor, ""))
