"""What a host shows about the next start of its nodes (``hostscripts/facts/nextstart.sh``)."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import field

from redkeep.model.modules.installed import ModuleFile
from redkeep.model.values import Value

#: The lines of a configuration file that CONFIG GET does not know: loadServerConfigFromString in config.c.
NOT_SETTINGS = frozenset(
    {"include", "rename-command", "user", "loadmodule", "sentinel"}
    | {"list-max-ziplist-entries", "list-max-ziplist-value", "lua-replicate-commands", "io-threads-do-reads"}
)


class NextStart(Value):
    """The keys of the first two fields are node folders, such as ``6379``."""

    #: the number and the first word of the first line of its own file that its program refuses
    rejected: Mapping[str, tuple[int, str]] = field(default_factory=dict)
    #: the first words of the lines of that file; missing if the running server has started with the same file
    names: Mapping[str, frozenset[str]] = field(default_factory=dict)
    #: the node folders with files that the servers' user cannot write
    foreign: frozenset[str] = frozenset()
    #: unit -> what undoes it: a drop-in and its line, or the setting that systemd has loaded
    overridden: Mapping[str, str] = field(default_factory=dict)
    #: the programs and folders of a start that the servers' user may not run or enter
    barred: tuple[str, ...] = ()
    #: the folders of running servers that lack a part of their append-only file
    incomplete: frozenset[str] = frozenset()
    #: the folders of running servers whose append-only file was not rewritten after a failed write
    suspect: frozenset[str] = frozenset()
    #: the folders whose gate waits for room to repair that file
    awaiting_room: frozenset[str] = frozenset()
    #: whether a node of the host has replaced a server that was set up by hand
    taken_over: bool = False
    #: path -> each file that a server's modules.conf names
    module_files: Mapping[str, ModuleFile] = field(default_factory=dict)
