"""Says what is wrong with the file of a module, and how to mend that. ``plan`` and ``status`` use the same words."""

from __future__ import annotations

import shlex
from collections.abc import Sequence

from redkeep.messages import tr
from redkeep.model.engine import Flavor
from redkeep.model.finding import Command, listed
from redkeep.model.health import Advice
from redkeep.model.modules import MAKERS_FILES, FileFault, title_of


def file_problem(
    entry: str, path: str, fault: FileFault, hosts: Sequence[str], flavor: Flavor | None
) -> tuple[str, Advice]:
    """``flavor`` is ``None`` while the engine is not chosen."""
    module, where, places = title_of(entry), listed(hosts), shlex.join(fault.paths)
    as_root = tr("Run as root on {hosts}", hosts=where)
    match fault.kind:
        case "missing":
            fact = tr(
                "the module {module} is missing on {hosts}: there is no {path}",
                module=module,
                hosts=where,
                path=path,
            )
            return fact, Advice(_source(entry, flavor))
        case "writable":
            fact = tr(
                "other users of {hosts} can write {places}, and so run their code in the servers as the module {module}",
                hosts=where,
                places=listed(fault.paths),
                module=module,
            )
            return fact, Advice(as_root, Command(f"chown root: {places} && chmod go-w {places}"))
        case "unreadable":
            fact = tr(
                "the servers on {hosts} may not read or execute the module {path}", hosts=where, path=path
            )
            return fact, Advice(as_root, Command(f"chmod a+rx {places}"))
        case "hidden":
            fact = tr(
                "the servers on {hosts} cannot use a module in {folder}: {path}",
                hosts=where,
                folder=places,
                path=path,
            )
            return fact, Advice(tr("Put the file into a folder such as /opt/modules, and write that path"))


def _source(entry: str, flavor: Flavor | None) -> str:
    if entry not in MAKERS_FILES:
        return tr("Copy the file to that path on every host")
    packages = tr("Redis's own package of Redis 8 (apt: redis-server, dnf: redis)")
    if "valkey" in MAKERS_FILES[entry] and flavor != "redis":
        percona = tr("Percona's package {package} for Valkey", package=f"percona-valkey-{entry}")
        packages = percona if flavor else tr("{first} or {second}", first=packages, second=percona)
    return tr(
        "Install {packages} there. Redkeep adds no repository; docs/modules.md has the commands",
        packages=packages,
    )
