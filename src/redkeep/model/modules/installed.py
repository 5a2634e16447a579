"""Server modules: where their makers install them, what the hosts record about them, and the file that loads them.

A server for a deployment's data is its program plus the lines of ``conf/modules.conf``. Every start on a host takes
them from that file: the real server through its gate, and temporary ones through ``hostscripts/lib/modules.sh``.
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Mapping
from dataclasses import field
from typing import Any, Literal

from redkeep.model.engine.versions import Flavor
from redkeep.model.values import Value

#: Name in the deployment file -> the file of each maker.
MAKERS_FILES: dict[str, dict[Flavor, str]] = {
    "json": {"redis": "rejson.so", "valkey": "libjson.so"},
    "search": {"redis": "redisearch.so", "valkey": "libsearch.so"},
    "bloom": {"redis": "redisbloom.so", "valkey": "libvalkey_bloom.so"},
    "timeseries": {"redis": "redistimeseries.so"},
}
MAKERS_FOLDERS: dict[Flavor, tuple[str, ...]] = {
    "redis": (
        "/usr/lib/redis/modules",
        "/usr/lib64/redis/modules",
        "/usr/local/lib/redis/modules",
        "/opt/redis-stack/lib",
    ),
    "valkey": ("/usr/lib/valkey/modules", "/usr/lib64/valkey/modules"),
}
#: Redis 8 and Valkey 9.1 list these parts of themselves as modules.
BUILT_IN = frozenset({"vectorset", "lua"})

PATH = re.compile(r"(/[\w.+@~=-]+)+")
#: CONFIG REWRITE saves a module's arguments without quotes (``rewriteConfigLoadmoduleOption`` in config.c).
ARGUMENT = re.compile(r"""[^\s"'\\\x00-\x1f\x7f]+""")
COMMAND = re.compile(r"\w[\w.|:+-]*", re.ASCII)

#: The traits of a command. Each is one letter, because every look at a host reads the record.
WRITES, READS, ADMINISTERS = "w", "r", "a"
#: It is in the ACL category @dangerous; it is in neither @read nor @write.
DANGEROUS, UNCATEGORIZED = "d", "u"
#: It can use keys that the server does not check; it only reads, but asks for the right to write its keys.
UNCHECKED_KEYS, CLAIMS_WRITES = "k", "c"

#: The file in a replica's data folder that makes its next start give up files with the data of an unwanted module.
UNLOADS_MARK = "gate.unloads"


def candidate_paths(entry: str, flavor: Flavor) -> list[str]:
    """Returns where the file of an entry can be. The makers of this flavor come first."""
    word = entry.split()[0]
    if word not in MAKERS_FILES:
        return [word]
    files = sorted(MAKERS_FILES[word].items(), key=lambda item: item[0] != flavor)
    return [f"{folder}/{file}" for maker, file in files for folder in MAKERS_FOLDERS[maker]]


def title_of(entry: str) -> str:
    """Returns ``json``, or the name of the file."""
    return entry.split()[0].rpartition("/")[2]


class LoadedModule(Value):
    """A module that a server has. Only MODULE LIST of 7.0 and later tells its path and arguments."""

    name: str
    version: int
    path: str = ""
    args: tuple[str, ...] = ()


class Module(Value):
    """A module of a deployment, as the identity records it. It has no name until a trial server has loaded it."""

    #: as in the deployment file: ``json``, or a path and its arguments
    entry: str
    #: as in MODULE LIST
    name: str = ""
    #: host -> the file
    paths: Mapping[str, str] = field(default_factory=dict)
    #: command -> its traits
    commands: Mapping[str, str] = field(default_factory=dict, repr=False)
    #: Whether applications may use it. True from the moment at which every server has had it.
    usable: bool = False

    @property
    def title(self) -> str:
        return title_of(self.entry)

    @property
    def args(self) -> tuple[str, ...]:
        return tuple(self.entry.split()[1:])

    @classmethod
    def from_document(cls, data: Any) -> Module:
        """Raises one of ``MALFORMED`` (``model/state/formats.py``). The values become lines of the servers' files."""
        commands = {name: str(traits) for name, traits in data["commands"].items()}
        module = cls(data["entry"], str(data["name"]), dict(data["paths"]), commands, data["usable"] is True)
        if not (
            all(map(ARGUMENT.fullmatch, module.entry.split(" ")))
            and all(map(COMMAND.fullmatch, commands))
            and set(module.paths.values()) <= set(candidate_paths(module.entry, "redis"))
        ):
            raise ValueError("modules")
        return module


class FileFault(Value):
    """Why a module's file must not or cannot be loaded (``hostscripts/lib/modulefault.sh``)."""

    kind: Literal["missing", "writable", "unreadable", "hidden"]
    #: the file itself, or folders above it
    paths: tuple[str, ...] = ()


class ModuleFile(Value):
    path: str
    fault: FileFault | None = None
    digest: str = ""


class ModuleTrial(Value):
    """What one host has for the entries of the deployment file. All three lists are in the order of the entries."""

    files: tuple[ModuleFile, ...]
    #: empty unless a trial server has loaded all files
    loaded: tuple[LoadedModule, ...] = ()
    commands: tuple[Mapping[str, str], ...] = field(default=(), repr=False)
    #: why the trial server did not start; empty if it did, or if the host has no server to try
    failure: str = ""


def load_line(path: str, args: Iterable[str]) -> str:
    return " ".join(["loadmodule", path, *args])


def modules_conf(modules: Iterable[Module], host: str) -> str:
    """Returns the text of ``conf/modules.conf``."""
    heading = "# Written by Redkeep. Every server for this data loads these. To change them, edit the deployment file."
    lines = (load_line(module.paths[host], module.args) for module in modules if host in module.paths)
    return "\n".join([heading, *lines]) + "\n"


def load_lines(conf: str) -> tuple[str, ...]:
    """Returns the lines of ``conf/modules.conf`` that a temporary server needs."""
    return tuple(line for line in conf.splitlines() if line.startswith("loadmodule "))
