"""Reads the logs of servers. For stopped servers, also reads their systemd units. Changes nothing."""

from __future__ import annotations

import re
import secrets
import shlex
from collections.abc import Mapping, Sequence

from redkeep.errors import HostError
from redkeep.hosts.base import Host
from redkeep.hosts.shell import fill_script, split_at_marks
from redkeep.model.nodedetails import ServerLog

#: The beginning of both scripts below. They read at most the last 60 lines and 60 kB of a log, and skip symbolic links.
_PREAMBLE = r"""
export LC_ALL=C PATH="$PATH:/usr/sbin:/sbin"
readable() { [ -f "$1" ] && [ ! -L "$1" ]; }
last_lines() { tail -c 60000 "$1" | tail -n 60; }
"""

_READ_LOGS = 'for f in FILES; do readable "$f" && { echo "MARK$f"; last_lines "$f"; }; done'

#: Prints four sections for each stopped unit: its properties, a few settings from its configuration file (such as the
#: port and the log file), the journal of its last start (selected by InvocationID), and the end of its log file.
_READ_STOPPED_UNITS = r"""
[ -d /run/systemd/system ] || exit 0
names=$(
  { systemctl list-unit-files --no-legend --type=service; systemctl list-units --all --plain --no-legend --type=service; } |
  grep -E 'redis|valkey|keydb|sentinel|^redkeep-.*-[0-9]+\.service' |
  awk '$1 !~ /@\.service/ && ($2 != "masked" || /^redkeep-/) && $2 != "alias" { print $1 }' | sort -u)
for u in $names; do
  info=$(systemctl show -p Id,LoadState,ActiveState,SubState,Result,ExecMainStatus,User,Type,InvocationID,ExecStart "$u")
  case $info in *ActiveState=active*) continue ;; esac
  echo "MARK@unit"; echo "$info"
  config=$(echo "$info" | grep -oE 'argv\[\]=[^;]*' | grep -oE '/[^ ]+\.conf' | head -n 1)
  echo "MARK@config $config"
  [ -z "$config" ] || grep -siE '^ *((tls-)?port|logfile|dir|bind|user|append(dir|file)name|cluster-config-file) ' "$config"
  echo "MARK@journal"
  id=$(echo "$info" | sed -n 's/^InvocationID=//p')
  if [ -n "$id" ]; then journalctl -q -o cat --no-pager -n 60 "_SYSTEMD_INVOCATION_ID=$id"; fi 2>/dev/null
  log=$(grep -siE '^ *logfile ' "$config" /dev/null | tail -n 1 | awk '{ print $2 }' | tr -d "\"'")
  echo "MARK@log"; readable "$log" && last_lines "$log"
done
"""


async def running_logs(host: Host, files: Sequence[str]) -> dict[str, ServerLog]:
    """Returns path -> the last lines of that log file. Files that cannot be read are left out."""
    parts = await _run(host, _READ_LOGS, FILES=shlex.join(files))
    return {file: ServerLog(file, tuple(lines)) for file, lines in parts}


async def stopped_units(host: Host) -> list[ServerLog]:
    """Returns the logs of the inactive systemd services that seem to run Redis or Valkey."""
    logs: list[ServerLog] = []
    properties: Mapping[str, str] = {}
    config, settings, journal = "", dict[str, str](), list[str]()
    for header, lines in await _run(host, _READ_STOPPED_UNITS):
        if header == "@unit":
            properties = dict(line.split("=", 1) for line in lines if "=" in line)
        elif header.startswith("@config"):
            config = header.removeprefix("@config").strip()
            pairs = [line.split(None, 1) for line in lines]
            settings = {p[0].lower(): p[1].strip().strip("\"'") for p in pairs if len(p) == 2}
        elif header == "@journal":
            journal = lines
        elif header == "@log":
            # A starting server logs "oO0OoO0OoO0Oo Redis is starting oO0OoO0OoO0Oo".
            starts = [i for i, line in enumerate(lines) if re.search(r"oO0O|is starting", line)]
            log = ServerLog(
                file=settings.get("logfile", ""),
                lines=tuple(lines[max(starts, default=0) :]),  # since the last start
                unit=properties.get("Id", ""),
                properties=properties,
                config_file=config,
                settings=settings,
                journal=tuple(journal),
            )
            logs.append(log)
    return logs


async def _run(host: Host, script: str, **placeholders: str) -> list[tuple[str, list[str]]]:
    """Runs the script as root, or as the login user if that fails. Returns the header and the lines of each section.

    The mark that starts a section is random, because clients can inject lines into a server's log.
    """
    mark = secrets.token_hex(8)
    script = fill_script(f"{_PREAMBLE}{script}\nexit 0", MARK=mark, **placeholders)
    for root in (True, False):
        try:
            result = await host.run(script, check=False, root=root)
        except HostError:
            continue
        if result.ok:
            return split_at_marks(result.stdout, mark)
    return []
