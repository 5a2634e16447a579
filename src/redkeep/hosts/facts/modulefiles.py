"""Looks at the files of modules on a host, without loading them."""

from __future__ import annotations

from collections.abc import Iterable

from redkeep.hosts.base import Host
from redkeep.hostscripts import invocation
from redkeep.model.modules.installed import FileFault, ModuleFile


async def read_module_files(host: Host, paths: Iterable[str], user: str) -> dict[str, ModuleFile]:
    """``user`` runs the servers. Raises ``HostError``."""
    result = await host.run(invocation("facts/modulefiles", *paths, SERVER_USER=user))
    return parse_module_files(result.stdout.splitlines())


def parse_module_files(lines: Iterable[str]) -> dict[str, ModuleFile]:
    files = {}
    for line in lines:
        match line.split():
            case [path, digest]:
                files[path] = ModuleFile(path, None, digest)
            case [path, digest, "missing" | "writable" | "unreadable" | "hidden" as kind, *places]:
                files[path] = ModuleFile(path, FileFault(kind, tuple(places)), digest)
    return files
