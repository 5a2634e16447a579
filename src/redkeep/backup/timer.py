"""The systemd units that take backups on the hosts."""

from __future__ import annotations

import shlex

from redkeep.hostscripts import LAUNCHER
from redkeep.model.hostfiles import RemoteFile
from redkeep.planning.hostfiles.layout import Layout
from redkeep.planning.hostfiles.units import CURRENT_SYSTEM, HostSystem

_FOLDER = "/etc/systemd/system"
#: Subcommand of backup/main.sh -> (suffix of the unit's name, minutes between its runs).
#: ``due`` runs every five minutes and takes a snapshot if the last one is too old. So a failed backup is retried soon.
#: ``writes`` backs up new writes every minute. It has its own unit, so that it never waits for a snapshot.
_TIMERS = {"due": ("backup", 5), "writes": ("backup-writes", 1)}
#: Seconds between the timers of two hosts. An SFTP server drops logins if too many arrive at once (MaxStartups).
#: RandomizedDelaySec would need systemd 229.
_STAGGER_S = 7


def time_limit_s(memory_bytes: int) -> int:
    """Returns after how long a run counts as hung. That is enough to upload a host's data at about 5 Mbit/s."""
    return min(3600 + 1800 * round(memory_bytes / (1 << 30)), 86400)


def script_path(layout: Layout) -> str:
    return layout.backup_script


def units(
    layout: Layout, host_number: int = 0, memory_bytes: int = 0, system: HostSystem = CURRENT_SYSTEM
) -> tuple[RemoteFile, ...]:
    """Returns a service and a timer for each scheduled command. Each host's timers run at another second."""
    files = []
    script = script_path(layout)
    for command, (suffix, minutes) in _TIMERS.items():
        second = (host_number * _STAGGER_S + (3 if command == "due" else 0)) % 60
        service = f"""\
# Written by Redkeep.
[Unit]
Description=Backup of {layout.name} (Redkeep)
After=network-online.target
{system.scheduled_if_exists(script)}
[Service]
Type=oneshot
ExecStart={LAUNCHER} {script} {command}{" routine" if command == "writes" else ""}
ExecStopPost={LAUNCHER} {script} ended {command} %n
TimeoutStartSec={time_limit_s(memory_bytes)}
SyslogIdentifier=backup
{system.background_lines}"""
        timer = f"""\
# Written by Redkeep.
[Unit]
Description=Backups of {layout.name} (Redkeep)

[Timer]
{system.schedule(minutes, second)}
AccuracySec=1

[Install]
WantedBy=timers.target
"""
        path = f"{_FOLDER}/redkeep-{layout.name}-{suffix}"
        files.append(RemoteFile(f"{path}.service", service.encode(), 0o644))
        files.append(RemoteFile(f"{path}.timer", timer.encode(), 0o644))
    return tuple(files)


def enable_timers_command(layout: Layout) -> str:
    return f"systemctl daemon-reload && systemctl enable -q --now {_timer_names(layout)}"


def mend_timers_command(layout: Layout) -> str:
    """Like ``enable_timers_command``, but spares systemd the reload if the timers run as their files say."""
    names = shlex.join(file.path.rpartition("/")[2] for file in units(layout))
    show = f"systemctl show -p ActiveState -p UnitFileState -p NeedDaemonReload {names}"
    good = "grep -cxE 'ActiveState=active|UnitFileState=enabled|NeedDaemonReload=no'"
    # Each timer has all three lines, and its service the last.
    return f'[ "$({show} | {good})" = {4 * len(_TIMERS)} ] || {{ {enable_timers_command(layout)}; }}'


def remove_timers_command(layout: Layout) -> str:
    """Returns a shell command that removes the timers, if they exist."""
    files = shlex.join(file.path for file in units(layout))
    absent = f"[ ! -e {shlex.quote(f'{_FOLDER}/redkeep-{layout.name}-backup.timer')} ]"
    return f"{absent} || {{ systemctl disable -q --now {_timer_names(layout)}; rm -f {files}; systemctl daemon-reload; }}"


def _timer_names(layout: Layout) -> str:
    return shlex.join(f"redkeep-{layout.name}-{suffix}.timer" for suffix, _ in _TIMERS.values())
