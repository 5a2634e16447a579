"""Says what is wrong with the files of modules, and how to mend that. ``plan`` and ``status`` use the same words."""

from __future__ import annotations

import shlex
from collections.abc import Iterable, Iterator, Sequence
from typing import NamedTuple

from redkeep.messages import tr
from redkeep.messages.lists import listed
from redkeep.messages.text import Command
from redkeep.model.engine.versions import Flavor
from redkeep.model.grouping import by_key
from redkeep.model.health import Advice
from redkeep.model.modules.installed import MAKERS_FILES, ModuleFile, title_of


class FileProblem(NamedTuple):
    fact: str
    advice: Advice
    #: the hosts on which servers cannot start
    stops: Sequence[str] = ()


def file_problems(
    files: Iterable[tuple[str, str, ModuleFile]], flavor: Flavor | None
) -> Iterator[FileProblem]:
    """Takes (host, entry, file), and yields one problem for each kind of fault, so that one command mends all files.

    ``flavor`` is ``None`` while the engine is not chosen.
    """
    faults = by_key(
        (f.fault.kind, (host, entry, f.path, f.fault.paths)) for host, entry, f in files if f.fault
    )
    for kind, found in faults.items():
        hosts, entries, paths, groups = ([*dict.fromkeys(column)] for column in zip(*found, strict=True))
        places = sorted({place for group in groups for place in group})
        module, where, path, words = (
            listed(map(title_of, entries)),
            listed(hosts),
            listed(paths),
            shlex.join(places),
        )
        as_root = tr("Run as root on {hosts}", hosts=where)
        match kind:
            case "missing":
                fact = tr(
                    "the module {module} is missing on {hosts}: there is no {path}",
                    module=module,
                    hosts=where,
                    path=path,
                )
                yield FileProblem(fact, Advice(_source(entries, flavor)), hosts)
            case "writable":
                fact = tr(
                    "other users of {hosts} can write {places}, and so run their code in the servers as the module {module}",
                    hosts=where,
                    places=listed(places),
                    module=module,
                )
                command = f"chown root: {words} && chmod go-w {words} && chmod a+rx {shlex.join(paths)}"
                yield FileProblem(fact, Advice(as_root, Command(command)))
            case "unreadable":
                fact = tr(
                    "the servers on {hosts} may not read or execute the module {path}", hosts=where, path=path
                )
                yield FileProblem(fact, Advice(as_root, Command(f"chmod a+rx {words}")), hosts)
            case "hidden":
                fact = tr(
                    "the servers on {hosts} cannot use a module in {folder}: {path}",
                    hosts=where,
                    folder=listed(places),
                    path=path,
                )
                yield FileProblem(
                    fact,
                    Advice(tr("Put the file into a folder such as /opt/modules, and write that path")),
                    hosts,
                )


def _source(entries: Sequence[str], flavor: Flavor | None) -> str:
    if not (named := [entry for entry in entries if entry in MAKERS_FILES]):
        return tr("Copy the file to that path on every host")
    packages = tr("Redis 8 from Redis's own repository (the package redis-server with apt, redis with dnf)")
    if flavor != "redis" and all("valkey" in MAKERS_FILES[entry] for entry in named):
        percona = tr(
            "Percona's package {package} for Valkey",
            package=", ".join(f"percona-valkey-{entry}" for entry in named),
        )
        packages = percona if flavor else tr("{first} or {second}", first=packages, second=percona)
    return tr(
        "Install {packages} there. Redkeep adds no repository; docs/modules.md has the commands",
        packages=packages,
    )
