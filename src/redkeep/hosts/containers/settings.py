"""Reads the settings with which a container's server starts, and its log."""

from __future__ import annotations

import posixpath
from collections.abc import Mapping
from dataclasses import field

from redkeep.hosts.base import Host
from redkeep.hosts.containers.logins import config_files, read_files, server_options
from redkeep.hosts.facts.configfiles import ConfigFiles, read_settings
from redkeep.hostscripts import invocation
from redkeep.model.containers.container import Container
from redkeep.model.doctor.nodedetails import ServerLog
from redkeep.model.values import Value


class StartSettings(Value):
    #: the path in the container; empty without one
    file: str
    #: of its files, and then of its options; ``None`` if its file cannot be read
    values: Mapping[str, tuple[str, ...]] | None = field(repr=False)
    options: frozenset[str]


async def start_settings(host: Host, container: Container, file: str | None) -> StartSettings:
    """``file`` is from INFO, or ``None`` if the server does not answer. Raises ``HostError``."""
    if file is None:
        file = next((posixpath.join(container.folder, path) for path in config_files(container)), "")
    options = server_options(container)
    paths = [*filter(None, [file]), *(value for name, value in options if name == "include")]
    lines = await read_files(host, container, paths, follow="include")
    found = read_settings(ConfigFiles(lines, {}), next(iter(paths), ""), paths[1:])
    names = frozenset(name for name, _ in options)
    if file and not lines.get(file) and not container.host_path(file) and not container.options_variable:
        return StartSettings(file, None, names)
    # What CONFIG REWRITE has added to a file of the container's own layer ends with the container.
    lost = frozenset() if container.is_kept(file) else found.rewritten
    values = {name: each for name, each in (found.values or {}).items() if name not in lost}
    if "save" in names:  # the options replace the file's save points
        values.pop("save", None)
    for name, value in options:
        values[name] = (*values.get(name, ()), value)
    return StartSettings(file, values, names)


async def container_log(host: Host, container: Container, file: str) -> ServerLog:
    """``file`` is the server's ``logfile``. Raises ``HostError``."""
    is_file = bool(file) and not file.startswith("/dev/")
    command = invocation(
        "logs/container", TOOL=container.tool, CONTAINER=container.id, FILE=file if is_file else ""
    )
    lines = (await host.run(command, check=False)).stdout.splitlines()
    return ServerLog(file, tuple(lines), container=container.tool)
