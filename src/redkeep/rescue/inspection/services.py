"""Finds what the old host started automatically: services, timers and cron jobs."""

from __future__ import annotations

import json
import re
from collections.abc import Iterator
from typing import Any

from redkeep.rescue.disk.tree import is_file, list_names, text_of, to_bytes
from redkeep.rescue.inspection.diskscan import DiskScan
from redkeep.rescue.inspection.settings import masked_command, parse_key_values
from redkeep.rescue.inspection.system import accounts

_UNIT_DIRS = (
    b"/etc/systemd/system",
    b"/usr/lib/systemd/system",
    b"/lib/systemd/system",
    b"/run/systemd/system",
)
#: Where Debian, CentOS and the control panel BT (aaPanel) configure the process manager Supervisor.
_SUPERVISOR_DIRS = (
    b"/etc/supervisor/conf.d",
    b"/etc/supervisord.d",
    b"/www/server/panel/plugin/supervisor/profile",
)
#: The script that runs at the end of each boot. On CentOS, the first is a link to the second.
_RC_LOCAL = (b"/etc/rc.local", b"/etc/rc.d/rc.local")
#: Lines of that script that start nothing of the owner's: comments, shell syntax, and what the distributions put there.
_NO_JOB = re.compile(r"|#.*|exit(?: \d+)?|fi|done|else|esac|[{}]|touch /var/lock/subsys/local")
#: A unit that starts an application, judged without a list of packages.
_APPLICATION = re.compile(
    r"(?<![\w/])/(?:opt|home|srv|data|www|app|root|var/www|usr/local)/|\b(?:java|node) "
)
_MAX_BOOT_JOBS = 100
_CRON_FILES = (b"/etc/crontab", b"/etc/anacrontab")
_CRON_DIRS = (
    b"/etc/cron.d",
    b"/etc/cron.hourly",
    b"/etc/cron.daily",
    b"/etc/cron.weekly",
    b"/etc/cron.monthly",
    b"/var/spool/cron",
    b"/var/spool/cron/crontabs",
)


def describe_services(scan: DiskScan) -> list[dict[str, Any]]:
    """Returns enabled or hand-made systemd units, pm2 and Supervisor programs, cron jobs, rc.local and SysV scripts."""
    services = [*_systemd_units(scan), *_pm2_processes(scan), *_supervisor_programs(scan)]
    services += [
        _service(text_of(path), "cron", line, enabled=True, file=path) for path, line in cron_lines(scan)
    ]
    for path in dict.fromkeys(scan.tree.real(path) for path in _RC_LOCAL if is_file(scan.tree, path)):
        scan.mark_to_extract(path)
        lines = "\n".join(scan.lines(path)).replace("\\\n", " ").splitlines()
        jobs = [line.strip()[:500] for line in lines if not _NO_JOB.fullmatch(line.strip())]
        services += [
            _service("rc.local", "boot", job, enabled=None, file=path) for job in jobs[:_MAX_BOOT_JOBS]
        ]
    for name in list_names(scan.tree, b"/etc/init.d"):
        if name not in (b"functions", b"netconsole", b"network", b"README", b"skeleton"):
            path = b"/etc/init.d/" + name
            services.append(_service(text_of(name), "sysv", text_of(path), enabled=None, file=path))
    return services


def _service(name: str, kind: str, command: str, enabled: bool | None, file: bytes) -> dict[str, Any]:
    """``enabled`` is None if it is unknown. Secrets in the command are masked."""
    return {
        "name": name,
        "kind": kind,
        "runs": masked_command(command),
        "enabled": enabled,
        "file": text_of(file),
    }


def _pm2_processes(scan: DiskScan) -> Iterator[dict[str, Any]]:
    """Yields each user's processes saved by ``pm2 save``."""
    for user in accounts(scan):
        file = to_bytes(f"{user['home'].rstrip('/')}/.pm2/dump.pm2")
        try:
            for process in json.loads(scan.text(file) or "[]"):
                words = [str(process["pm_exec_path"]), *map(str, process.get("args") or [])]
                yield _service(str(process["name"]), "pm2", " ".join(words)[:500], enabled=True, file=file)
        except ValueError, KeyError, TypeError, AttributeError, RecursionError:
            continue


def _supervisor_programs(scan: DiskScan) -> Iterator[dict[str, Any]]:
    for directory in _SUPERVISOR_DIRS:
        for path in scan.files(directory):
            for key, value in parse_key_values(scan.text(path)).items():
                if program := re.fullmatch(r"program:(.+)\.command", key):
                    yield _service(program[1], "supervisor", value, enabled=True, file=path)


def _systemd_units(scan: DiskScan) -> Iterator[dict[str, Any]]:
    local_dir = b"/etc/systemd/system"
    wants_dirs = [
        name for name in list_names(scan.tree, local_dir) if name.endswith((b".wants", b".requires"))
    ]
    enabled = {unit for name in wants_dirs for unit in list_names(scan.tree, local_dir + b"/" + name)}
    listed: set[bytes] = set()
    for directory in _UNIT_DIRS:
        for name in list_names(scan.tree, directory):
            is_unit = name.endswith((b".service", b".timer", b".path", b".socket"))
            path = directory + b"/" + name
            if name in listed or not is_unit:
                continue
            listed.add(name)
            if text := scan.text(path):
                own = directory == local_dir or _is_own(scan, path, text, enabled=name in enabled)
                if not own and name not in enabled:
                    continue
                runs = (
                    _unit_setting(text, "ExecStart")
                    or _unit_setting(text, "OnCalendar")
                    or _unit_setting(text, "OnBootSec")
                )
                kind = text_of(name.rpartition(b".")[2])
                service = _service(text_of(name), kind, runs, name in enabled, path)
                yield service | {
                    "user": _unit_setting(text, "User"),
                    "directory": _unit_setting(text, "WorkingDirectory"),
                    "own": own,
                }


def _is_own(scan: DiskScan, path: bytes, text: str, *, enabled: bool) -> bool:
    """Whether a unit among those of the packages was put there by hand."""
    if scan.own_units is not None:
        return scan.tree.real(path) in scan.own_units
    settings = " ".join(_unit_setting(text, key) for key in ("ExecStart", "WorkingDirectory"))
    return bool(_APPLICATION.search(settings) or (enabled and masked_command(text[:10_000]) != text[:10_000]))


def _unit_setting(text: str, key: str) -> str:
    """Returns the first value of a setting in a systemd unit, with continued lines joined. Returns "" if there is none."""
    match = re.search(rf"^[ \t]*+{key}[ \t]*+=[ \t]*+((?:\\[\s\S]|[^\\\n])++)$", text, re.MULTILINE)
    return re.sub(r"\\\n\s*", "", match[1]).strip()[:500] if match else ""


def cron_lines(scan: DiskScan) -> Iterator[tuple[bytes, str]]:
    """Yields the file and the line of each cron job.

    For a script in a directory such as /etc/cron.daily, the line is the script's path.
    """
    for path in _CRON_FILES:
        yield from _crontab_lines(scan, path)
    for directory in _CRON_DIRS:
        for path in scan.files(directory):
            if b".placeholder" in path:
                continue
            if directory.endswith(b"ly"):  # hourly, daily, weekly, monthly
                yield path, text_of(path)
            else:
                yield from _crontab_lines(scan, path)


#: The schedule at the start of a crontab(5) or anacrontab(5) line.
_SCHEDULE = re.compile(r"(?:@\w+|(?:[\w*/,~?-]+\s+){4}[\w*/,~?-]+|\d+\s+\d+\s+[\w.-]+)\s+\S")


def _crontab_lines(scan: DiskScan, path: bytes) -> Iterator[tuple[bytes, str]]:
    """Yields valid lines only, as cron does. This skips the binary data of an RDB file that an intruder saved here."""
    for line in scan.lines(path):
        if _SCHEDULE.match(stripped := line.strip()):
            yield path, stripped[:500]
