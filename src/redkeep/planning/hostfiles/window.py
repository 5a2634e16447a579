"""The files of the key ``updates``: a timer, its service, and the settings that ``window/settings.py`` reads."""

from __future__ import annotations

import hashlib
import shlex
from collections.abc import Sequence
from typing import TYPE_CHECKING

from redkeep.hostscripts import LAUNCHER, script
from redkeep.messages import tr
from redkeep.model.engine.versions import Capability, Engine, EngineRequest
from redkeep.model.hostfiles import RemoteFile
from redkeep.model.typed.timezones import rule_of
from redkeep.model.window.hours import Window
from redkeep.planning.hostfiles.gate import shell_variables
from redkeep.planning.hostfiles.layout import Layout
from redkeep.planning.hostfiles.units import HostSystem

if TYPE_CHECKING:
    from redkeep.model.deploymentfile.spec import Spec
    from redkeep.planning.hostfiles.alerts import LookSettings
    from redkeep.planning.placement.assignment import PlacedNode


def allows_outage(spec: Spec) -> bool:
    """Without persistence, a server would come back empty. ``redkeep restart`` can save it, as the admin."""
    return bool(spec.updates and spec.updates.outage) and spec.persistence != "none"


def no_restart_reason(spec: Spec, engine: Engine) -> str:
    """Says why the hosts restart nothing. They then only send a message."""
    return _unless_allowed(spec, no_failover_reason(spec, engine))


def no_reboot_reason(spec: Spec, nodes: Sequence[PlacedNode], host: str) -> str:
    return _unless_allowed(spec, reboot_outage_reason(nodes, host))


def _unless_allowed(spec: Spec, reason: str) -> str:
    if not reason or allows_outage(spec):
        return ""
    if spec.persistence == "none":
        return tr("{reason}, and with persistence: none a server would lose its keys", reason=reason)
    return tr("{reason} (updates.outage: true accepts a pause of writes)", reason=reason)


def _min_replicas(spec: Spec) -> int:
    required = spec.settings.get("min-replicas-to-write", "0")
    return int(required) if required.isdecimal() else 0


def no_failover_reason(spec: Spec, engine: Engine) -> str:
    """Says why a restart could be an outage."""
    if spec.mode == "standalone" or not spec.replicas:
        return tr("no automatic failover would replace a primary")
    if _min_replicas(spec) >= spec.replicas:
        return tr("min-replicas-to-write needs every replica")
    if not engine.supports(Capability.PAUSE_WRITES):
        return tr("{engine} cannot pause writes for a switchover", engine=engine.name)
    return ""


def reboot_outage_reason(nodes: Sequence[PlacedNode], host: str) -> str:
    """Primaries move away before a reboot, so each shard needs a server elsewhere."""
    servers, sentinels = ([n for n in nodes if (n.kind == "sentinel") == kind] for kind in (False, True))
    if {n.shard for n in servers} != {n.shard for n in servers if n.host != host}:
        return tr("a shard has all its servers on that host")
    if sentinels and 2 * sum(n.host != host for n in sentinels) <= len(sentinels):
        return tr("the other hosts have no majority of the Sentinels")
    return ""


def window_files(
    look: LookSettings, host: str, system: HostSystem, request: EngineRequest, engine: Engine, password: str
) -> list[RemoteFile]:
    """``password`` is that of the user ``gate``."""
    spec, layout = look.spec, look.layout
    assert spec.updates is not None
    assert spec.updates.window is not None
    is_copied = request.source == "bundled" or request.is_official
    shared = {
        "WINDOW": spec.updates.window,
        "ZONE": rule_of(Window.parse(spec.updates.window).zone),
        "REBOOT": "yes" if spec.updates.reboot else "",
        "MODE": spec.mode,
        "FLAVOR": request.flavor,
        "SOURCE": "package" if request.is_packaged else "releases" if is_copied else request.source,
        "REPOSITORY": "yes" if request.source == "repository" else "",
        "PINNED": spec.engine.version or "",
        "PASSWORD": password,
        "PAUSED_UNTIL": str(spec.window_paused_until),
    }
    if allows_outage(spec):
        shared |= {
            "OUTAGE": "yes",
            "NO_FAILOVER": "yes" if no_failover_reason(spec, engine) else "",
            "MIN_REPLICAS": str(_min_replicas(spec)),
            "AOF": "yes" if spec.aof else "",
            "BACKUP": "yes" if spec.backup else "",
        }
    members = sorted((node.name, node.ports[0]) for node in look.nodes)
    folders = {
        node.name: layout.node(node.ports[0] if sentinel else node.port, sentinel=sentinel).name
        for node in look.nodes
        for sentinel in [node.kind == "sentinel"]
        if node.host == host
    }
    own = {
        # Hosts with different stamps ignore each other.
        "STAMP": hashlib.sha256(repr((look.deployment_id, shared, members)).encode()).hexdigest(),
        "FOLDERS": " ".join(f"{name}={folder}" for name, folder in sorted(folders.items())),
        "NO_RESTART": no_restart_reason(spec, engine),
        "NO_REBOOT": no_reboot_reason(spec, look.nodes, host),
        "SERVICE_USER": layout.user,
        "CLI": look.cli or "",  # for the code of 0.5.0, which runs until the end of the next apply
        "ASLEEP": layout.window_asleep,
    }
    return [
        RemoteFile(layout.window_script, script("window").encode(), 0o755),
        RemoteFile(layout.window_settings, shell_variables(shared | own).encode(), 0o600),
        *(RemoteFile(path, text.encode(), 0o644) for path, text in window_units(layout, system).items()),
    ]


def window_units(layout: Layout, system: HostSystem) -> dict[str, str]:
    """Returns path -> text. The timer elapses every minute, and the script decides whether the window is open."""
    timer = f"""\
# Written by Redkeep.
[Unit]
Description=Update window of {layout.name} (Redkeep)

[Timer]
{system.schedule(1, 0)}
# A turn goes on after its reboot.
OnBootSec=5
AccuracySec=1

[Install]
WantedBy=timers.target
"""
    quiet = "SyslogLevel=notice\nLogLevelMax=notice\n"
    service = f"""\
# Written by Redkeep.
[Unit]
Description=Update window of {layout.name} (Redkeep)
{system.scheduled_if_exists(layout.window_script)}
[Service]
Type=oneshot
ExecStart={LAUNCHER} {layout.window_script}
SyslogIdentifier=window
SuccessExitStatus=SIGTERM
TimeoutStartSec={"0" if system.is_old else "infinity"}
{"" if system.is_old else quiet}"""
    return {layout.window_timer_file: timer, layout.window_service_file: service}


def remove_window_script(layout: Layout) -> str:
    """Keeps the log. The script goes last, because the plan takes it for the sign that something is left."""
    paths = [
        layout.window_settings,
        layout.window_memory,
        layout.window_last,
        layout.window_unread,
        layout.window_doubt,
        layout.window_asleep,
    ]
    return (
        f"systemctl disable -q --now {layout.window_timer} 2>/dev/null; "
        f"systemctl stop {layout.window_service} 2>/dev/null; "
        f"systemctl reset-failed {layout.window_service} 2>/dev/null; "
    ) + shlex.join(
        ["rm", "-rf", *paths, layout.window_timer_file, layout.window_service_file, layout.window_script]
    )
