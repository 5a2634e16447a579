"""A server's process, program and disk, as its host shows them."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import field

from redkeep.model.values import Value


class Disk(Value):
    """The file system of a server's folder. Sizes are in bytes."""

    id: str
    folder: str
    size: int
    free: int


class Package(Value):
    """The distribution package of a program. ``fixes``: CVE numbers in its changelog; ``None`` without a changelog."""

    name: str
    version: str
    vendor: str
    fixes: frozenset[str] | None = None


class ProcessFacts(Value):
    """A server's process and files on its host. Unreadable values are empty or ``None``."""

    pid: int = 0
    config_file: str = ""
    #: directives of the configuration file, includes resolved; a directive may have several values
    settings: Mapping[str, tuple[str, ...]] | None = field(default=None, repr=False)
    open_files: int | None = None
    supervisor: str = ""  # the unit or container of the process
    restart: str = ""  # the supervisor's restart policy
    starts_at_boot: bool | None = None
    restart_seconds: float | None = None  # the supervisor's delay before a restart
    gate: str = ""  # how Redkeep's check before every start (gate.sh) is run; empty if it is not
    rewritten: frozenset[str] = frozenset()  # directives that the server wrote itself
    file_changed: float | None = None  # Unix time, by the host's clock
    options: frozenset[str] = frozenset()  # settings that are also on the command line
    swapped: int | None = None  # bytes in swap
    huge_pages: bool | None = None  # whether the kernel may give the process huge pages
    disk: Disk | None = None
    package: Package | None = None
    #: seconds since the OOM killer killed a server in the same control group (unit, container)
    oom_killed: float | None = None
