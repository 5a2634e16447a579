"""The units that start ``hostscripts/events.sh`` when something has happened to a host's servers."""

from __future__ import annotations

from collections.abc import Sequence

from redkeep.hostscripts import LAUNCHER
from redkeep.model.deploymentfile.spec import Spec
from redkeep.planning.hostfiles.layout import Layout, NodePaths
from redkeep.planning.hostfiles.units import HostSystem

#: Seconds between two ticks. A host without a Sentinel gets no event when its network is cut.
_WITHOUT_SENTINEL_SECONDS, _WITHOUT_SERVER_SECONDS = 2, 60


def is_watched(spec: Spec) -> bool:
    """Whether the hosts apply ``model/failover/rule.py`` to running servers. No network can be cut on one computer."""
    return spec.mode != "standalone" and _can_fall_behind(spec)


def _can_fall_behind(spec: Spec) -> bool:
    return bool(spec.replicas) and not spec.is_cache and not spec.is_local


def has_events(spec: Spec, nodes: Sequence[NodePaths]) -> bool:
    """Whether a host with these nodes runs the units. In standalone mode, they only note the primary's offset."""
    return _can_fall_behind(spec) and not all(node.sentinel for node in nodes)


def tick_seconds(spec: Spec) -> int:
    """How often a host compares its replica with the primary, or notes its primary's offset.

    ``begin_missing`` in bar/missing.sh allows for that.
    """
    return max(2, spec.timing.loss_limit_s // 2 - 1)


def event_units(spec: Spec, layout: Layout, nodes: Sequence[NodePaths], system: HostSystem) -> dict[str, str]:
    """Returns path -> text. ``nodes`` are those of the host. The timer of ``keep`` starts these units."""
    servers = [node for node in nodes if not node.sentinel] if is_watched(spec) else []
    sentinels = [node for node in nodes if node.sentinel] if servers else []
    only_timer = bool(servers) and spec.mode == "sentinel" and not sentinels
    if only_timer:
        seconds = _WITHOUT_SENTINEL_SECONDS
    elif has_events(spec, nodes):
        seconds = tick_seconds(spec)
    else:
        seconds = _WITHOUT_SERVER_SECONDS
    argument = " notes" if spec.mode == "standalone" else " always" * only_timer
    watches = [f"PathExists={node.data}/event\n" for node in sentinels]
    watches += [f"PathModified={node.data}/server.log\n" for node in servers]
    if not watches:  # a path unit needs one
        watches = [f"PathModified={layout.events_script}\n"]
    head = f"# Written by Redkeep.\n[Unit]\nDescription=Events of {layout.name} (Redkeep)\n"
    if system.is_old:
        options = "\n[Service]\nStartLimitInterval=0\n"
    else:
        options = "StartLimitIntervalSec=0\n\n[Service]\nSyslogLevel=notice\nLogLevelMax=notice\n"
    return {
        layout.events_path_file: f"{head}\n[Path]\n{''.join(watches)}",
        layout.events_timer_file: (
            f"{head}\n[Timer]\nOnActiveSec={seconds}\nOnUnitInactiveSec={seconds}\nAccuracySec=100ms\n"
        ),
        layout.events_service_file: (
            f"{head}{options}ExecStart={LAUNCHER} {layout.events_script}{argument}\n"
            "SyslogIdentifier=gate\nOOMScoreAdjust=-500\n"
        ),
    }
