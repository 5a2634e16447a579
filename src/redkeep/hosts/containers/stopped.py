"""Reads the state and log of stopped Docker and Podman containers, to explain why a server does not run."""

from __future__ import annotations

import json
import posixpath
import re
from collections.abc import Mapping, Sequence
from contextlib import suppress
from dataclasses import field, replace
from datetime import datetime
from itertools import pairwise
from typing import Any

from redkeep.errors import HostError
from redkeep.hosts.base import Host
from redkeep.hosts.containers.running import inspected_container
from redkeep.hosts.containers.settings import start_settings
from redkeep.hosts.logs.serverlogs import run_sections
from redkeep.model.containers.container import Container
from redkeep.model.doctor.nodedetails import ServerLog
from redkeep.model.values import Value

#: Docker itself counts a start as successful after this many seconds.
_STARTED_AFTER_S = 10
_TIME = re.compile(r"(\d{4}-\d\d-\d\dT\d\d:\d\d:\d\d)(\.\d+)?(Z|[+-]\d\d:\d\d) ?")
_SERVER_PROGRAM = re.compile(
    r"(?:^|[;&\n]|\bexec )\s*(?:\S*/)?(?:redis|valkey|keydb)-(?:server|sentinel)(?:\s|$)"
)
_SERVER_IMAGE = re.compile(
    r"(?:^|/)(?:redis|valkey|keydb)(?:-stack|-stack-server|-sentinel|-cluster|-bundle)?(?:[:@][^/]*)?$"
)


class StoppedContainer(Value):
    """A container that has ended, has never started, or is in a restart loop."""

    container: Container
    #: Its paths are paths on the host, not in the container.
    log: ServerLog
    #: the host's ports that lead to it while it runs
    published: tuple[int, ...]
    is_restarting: bool
    #: false if it was stopped on request, or has never been started
    has_failed: bool
    #: the Unix time of its last end
    ended: float
    #: its log, with the Unix time before each line
    timed_log: str = field(repr=False)

    @property
    def is_server(self) -> bool:
        """False for clients, exporters and admin pages, and for containers that are not meant to start again."""
        labels, command = self.container.labels, self.container.command
        if labels.get("com.docker.compose.oneoff") == "True" or "com.docker.swarm.task.id" in labels:
            return False
        programs = (
            w for before, w in pairwise(("", *command)) if re.fullmatch(r"(?!-).*|-[a-z]*c|--", before)
        )
        if any(map(_SERVER_PROGRAM.search, programs)):
            return True
        # The image's own script starts the server, unless it is given another program.
        program, first, *_ = (*command, "", "")
        is_own_script = "entrypoint" in program and re.fullmatch(r"|-.*|.*\.conf|.*/run\.sh", first)
        return bool(is_own_script and _SERVER_IMAGE.search(self.container.image))

    @property
    def places(self) -> list[str]:
        """Its published ports or else the port of its server, and ``name:NAME`` for each of its names."""
        words = self.container.command
        ports = [*map(str, self.published)] or [
            value for option, value in pairwise(words) if option == "--port"
        ]
        ports = ports or ["26379" if any("sentinel" in word for word in words) else "6379"]
        return [*ports, *(f"name:{name}" for name in (self.container.name, self.container.service) if name)]


async def stopped_containers(host: Host) -> list[StoppedContainer]:
    """Returns those that seem to contain Redis or Valkey. Empty if the login may not list containers."""
    found = []
    for header, lines in await run_sections(host, "facts/containers"):
        with suppress(ValueError, LookupError, TypeError, AttributeError):  # another format of `inspect`
            tool, now = header.split()
            if stopped := parse(tool, json.loads(lines[0]), lines[1:], int(now)):
                found.append(stopped)
    return found


def by_place(containers: Sequence[StoppedContainer]) -> dict[str, StoppedContainer]:
    """Of several containers with one port or service name, the likeliest server counts."""
    ordered = sorted(containers, key=lambda c: (c.is_server, bool(c.published), c.has_failed, c.ended))
    return {place: each for each in ordered for place in each.places}


async def log_with_settings(host: Host, stopped: StoppedContainer) -> ServerLog:
    """Adds the settings that explain a failed start, and that the log does not name."""
    container, settings = stopped.container, dict(stopped.log.settings)
    with suppress(HostError):
        start = await start_settings(host, container, None)
        last = {name: each[-1].strip("\"'") for name, each in (start.values or {}).items() if each}
        if socket := last.get("unixsocket"):
            settings["unixsocket"] = container.host_path(posixpath.join(container.folder, socket))
        # An image's own script overrides the file.
        if "daemonize" in last and container.shows_its_options and not container.options_variable:
            settings["daemonize"] = last["daemonize"].lower()
        if last.get("requirepass") == "" and "requirepass" in start.options:
            settings["requirepass"] = ""
    return replace(stopped.log, settings=settings)


def parse(tool: str, info: Mapping[str, Any], lines: Sequence[str], now: float) -> StoppedContainer | None:
    """Describes a container with the property names of a systemd unit, so that the same rules explain both.

    ``info`` is the output of ``docker inspect``, and ``now`` the host's time. Returns ``None`` if the container runs.
    """
    state, container = info["State"], inspected_container(tool, info)
    status, code = state["Status"], state["ExitCode"]
    lines = [line for line in lines if line]
    detail = f"{status}, exit status {code}"
    if status == "running":
        is_new = now - _unix_time(state["StartedAt"]) < _STARTED_AFTER_S
        if not (info["RestartCount"] and is_new) or "eady to accept" in "".join(lines[-1:]):
            return None
        status = detail = "restarting"  # its last exit status is unknown while it runs
    exited_cleanly = status == "exited" and code == 0
    # `docker stop` ends a shell script with SIGTERM or SIGKILL. After another kill, a restart policy would start it.
    by_signal = code == 143 or (code == 137 and container.restart in ("always", "unless-stopped"))
    on_request = status in ("exited", "created") and (code == 0 or by_signal) and not state.get("OOMKilled")
    config = next((word for word in container.command if word.endswith(".conf")), "")
    result = "success" if exited_cleanly else "exit-code"
    timed = [(m[0], line[m.end() :]) if (m := _TIME.match(line)) else ("", line) for line in lines]
    log = ServerLog(
        file="",
        lines=tuple([state["Error"]] if state.get("Error") else (text for _, text in timed)),
        unit=container.name,
        properties={
            "ActiveState": "inactive" if exited_cleanly else "failed",
            "SubState": detail,
            "Result": "oom-kill" if state.get("OOMKilled") else result,
            "ExecMainStatus": str(code),
            "User": info["Config"].get("User") or "",
            "Image": container.image,
            "Restart": container.restart or "no",
        },
        config_file=container.host_path(config),
        settings={"dir": container.host_path(info["Config"].get("WorkingDir") or "/data")},
        container=tool,
        definition=container,
    )
    bindings = (b for each in (info["HostConfig"].get("PortBindings") or {}).values() for b in each or ())
    return StoppedContainer(
        container,
        log,
        tuple(sorted({int(b["HostPort"]) for b in bindings if b["HostPort"].isdecimal()})),
        is_restarting=status == "restarting",
        has_failed=not on_request,
        ended=_unix_time(state.get("FinishedAt", "")),
        timed_log="\n".join(f"{_unix_time(time)} {text}" for time, text in timed if time),
    )


def _unix_time(text: str) -> float:
    if not (match := _TIME.match(text)):
        return 0.0
    return datetime.fromisoformat(match[1] + match[3].replace("Z", "+00:00")).timestamp() + float(
        match[2] or 0
    )
