"""Scripts that take a deployment's units, timers, ports, programs and user off a host. They delete no data."""

from __future__ import annotations

import shlex
from collections.abc import Sequence

from redkeep.hostscripts import invocation
from redkeep.planning.hostfiles.alerts import remove_alerts_script
from redkeep.planning.hostfiles.layout import SHARED_USER, Layout
from redkeep.planning.hostfiles.repository import remove_unused_script
from redkeep.planning.hostfiles.window import remove_window_script
from redkeep.planning.takeover.ownprogram import copies_folder


def remove_units_script(layout: Layout, units: Sequence[str] = (), files: Sequence[str] = ()) -> str:
    """Returns a script that stops these units and removes the deployment's files outside its base folder."""
    remove_units = invocation(
        "removal/units",
        UNITS=[*units, layout.firewall_unit],
        FILES=[
            *files,
            layout.firewall_unit_file,
            layout.firewall_drop_in,
            layout.with_iptables.firewall_drop_in,
            layout.firewall_as_loaded,
            layout.logrotate,
        ],
        KERNEL_FILES=[layout.sysctl, layout.tmpfiles, layout.needrestart],
    )
    repository = f"rm -f {layout.repository_record}\n{remove_unused_script()}"
    return f"{close_all_script(layout)}\n{remove_timers_script(layout)}\n{repository}\n{remove_units}"


def remove_timers_script(layout: Layout) -> str:
    """Returns a script that removes the units for backups, alerts, updates, events, kept copies and outdated servers.

    The hold of the package's series goes with them, because only Redkeep would move it.
    """
    units = f"redkeep-{layout.name}-backup"
    return (
        f"systemctl disable -q --now {units}.timer 2>/dev/null; "
        f"systemctl disable -q --now {units}-writes.timer 2>/dev/null; "
        f"systemctl disable -q --now {layout.keep_timer} 2>/dev/null; "
        f"systemctl stop {layout.events_path} {layout.events_timer} {layout.events_service} 2>/dev/null; "
        f"{remove_window_script(layout)}; "
        f"{remove_alerts_script(layout, systemd=True)}; "
        f"systemctl disable -q --now {layout.outdated_unit} 2>/dev/null; "
        f"rm -rf {layout.outdated} {layout.outdated_script} /etc/systemd/system/{layout.outdated_unit} "
        f"{layout.base}/window {layout.http_proxy} {layout.keep_timer_file} {layout.keep_service_file} "
        f"{layout.series_hold} {layout.series_record} {' '.join(layout.event_unit_files)} "
        f"/etc/systemd/system/{units}.* /etc/systemd/system/{units}-writes.*"
    )


def remove_copies_script(layout: Layout) -> str:
    return f"rm -rf {copies_folder(layout.name)}" if layout.user else "true"


def remove_user_script(layout: Layout) -> str:
    """Returns a script that removes the deployment's system user.

    The user stays if data of removed nodes is still on the host, because a new user could get the same UID and read
    that data. ``SHARED_USER`` always stays, because other deployments might use it.
    """
    if layout.user in ("", SHARED_USER):
        return "true"
    return f"ls -d {shlex.quote(layout.base)}.* >/dev/null 2>&1 || userdel {layout.user} 2>/dev/null || true"


def close_all_script(layout: Layout) -> str:
    """Returns a script that closes all ports that the deployment has opened. It needs the deployment's folder."""
    return invocation(
        "firewall/closeall",
        RECORD=layout.ports_record,
        COMMENT_HEX=layout.ports_comment.encode().hex(),
        UNIT=layout.ports_unit,
        UNIT_SCRIPT=layout.ports_script,
    )
