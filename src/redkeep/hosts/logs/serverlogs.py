"""Reads the logs of servers. Also reads their systemd units and init scripts. Changes nothing."""

from __future__ import annotations

import re
import secrets
from collections.abc import Iterable, Mapping, Sequence

from redkeep.errors import HostError
from redkeep.hosts.base import Host
from redkeep.hosts.shell import split_at_marks
from redkeep.hostscripts import invocation
from redkeep.model.doctor.nodedetails import ServerLog

#: The command line overrides the file.
_OPTION = r" --(port|daemonize|supervised|pidfile) ([\w./-]+)"


async def running_logs(host: Host, files: Sequence[str]) -> dict[str, ServerLog]:
    """Returns path -> the last lines of that log file. Files that cannot be read are left out."""
    parts = await run_sections(host, "logs/running", *files)
    return {file: ServerLog(file, tuple(lines)) for file, lines in parts}


async def stopped_units(host: Host) -> list[ServerLog]:
    """Returns the logs of the inactive systemd services that seem to run Redis or Valkey."""
    return _parse(await run_sections(host, "logs/services"))


async def loaded_units(host: Host, names: Iterable[str]) -> list[ServerLog]:
    """Returns the services that run, are enabled or have failed, and those with these names. Omits Redkeep's own."""
    return _parse(await run_sections(host, "logs/services", *names, LOADED="yes"))


def _parse(sections: Iterable[tuple[str, list[str]]]) -> list[ServerLog]:
    logs: list[ServerLog] = []
    properties: Mapping[str, str] = {}
    config, settings, journal = "", dict[str, str](), list[str]()
    for header, lines in sections:
        if header == "@unit":
            properties = dict(line.split("=", 1) for line in lines if "=" in line)
        elif header.startswith("@config"):
            config = header.removeprefix("@config").strip()
            pairs = [line.split(None, 1) for line in lines]
            settings = {p[0].lower(): p[1].strip().strip("\"'") for p in pairs if len(p) == 2}
            settings |= dict(re.findall(_OPTION, properties.get("ExecStart", "")))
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


async def run_sections(
    host: Host, name: str, *arguments: str, **variables: str
) -> list[tuple[str, list[str]]]:
    """Runs the script as root, or as the login user if that fails. Returns the header and the lines of each section.

    The mark that starts a section is random, because clients can inject lines into a server's log.
    """
    mark = secrets.token_hex(8)
    script = invocation(name, *arguments, MARK=mark, **variables)
    for root in (True, False):
        try:
            result = await host.run(script, check=False, root=root)
        except HostError:
            continue
        if result.ok:
            return split_at_marks(result.stdout, mark)
    return []
