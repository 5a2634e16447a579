"""Finds the password of a server in its unit and its files. ``hosts/containers/logins.py`` does that for a container."""

from __future__ import annotations

import re
import shlex

from redkeep.hosts.base import Host
from redkeep.hosts.containers.logins import Login, logins_in
from redkeep.hosts.facts.processes import ServerProcess, processes
from redkeep.model.doctor.nodedetails import ServerLog


async def server_logins(host: Host, unit: ServerLog, pid: int) -> list[Login]:
    """``pid`` is the process that would get the password. Raises ``HostError``.

    The files are read as the user of that process, so it gets no password that it could not read itself.
    """

    async def lines_of(file: str) -> tuple[list[str], str]:
        facts = (await processes(host, [ServerProcess(pid, file)])).get(pid)
        settings = (facts.settings if facts else None) or {}
        lines = [f"requirepass {shlex.quote(value)}" for value in settings.get("requirepass", ())]
        lines += [f"user {value}" for value in settings.get("user", ())]
        if facts and facts.supervisor == unit.unit:
            options = re.findall(r" --requirepass (\S+)", unit.properties.get("ExecStart", ""))
            lines += [f"requirepass {shlex.quote(value)}" for value in options]
        return lines, "".join(settings.get("aclfile", ())[-1:])

    lines, acl_file = await lines_of(unit.config_file)
    if acl_file:
        lines += (await lines_of(acl_file))[0]
    return logins_in(lines)
