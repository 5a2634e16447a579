"""Facts about a server that are read on its host: its process, package and disk."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import field, replace
from datetime import date

from redkeep.messages import tr
from redkeep.model.values import Value


class Disk(Value):
    """The file system of a server's folder. Sizes are in bytes."""

    id: str
    folder: str
    size: int
    free: int


class Package(Value):
    """The distribution package that a program belongs to."""

    name: str
    version: str
    vendor: str
    #: the CVE numbers in the changelog of the package; ``None`` if it has no changelog
    fixes: frozenset[str] | None = None
    #: false for a process that began before the package was installed
    is_running: bool = True
    #: Where its fixes come from: Ubuntu's ``main``, ``universe``, or ``esm`` with Ubuntu Pro; ``locked`` repositories,
    #: which stay at one release of the system; or the repository of the ``makers`` that Redkeep has added. That is
    #: ``added`` until its package is installed. Else empty.
    channel: str = ""
    #: the end of the system's support, if the host knows it
    support_end: date | None = None

    def with_support(self, line: str) -> Package:
        """``line`` is from ``support_of`` in hostscripts/lib/support.sh."""
        channel, _, end = line.partition("\t")
        try:
            return replace(self, channel=channel, support_end=date.fromisoformat(end))
        except ValueError:
            return replace(self, channel=channel)

    @property
    def of_older_program(self) -> Package:
        """The changelog of the installed package says nothing about a program that it has replaced."""
        return replace(self, fixes=frozenset(), is_running=False)


class StartLine(Value):
    """A command in a script or crontab that starts a server."""

    file: str
    number: int
    #: 1 for the first name of a server program in that line, 2 for the second
    position: int

    def __str__(self) -> str:
        return tr("{file} line {number}", file=self.file, number=self.number)


class Starters(Value):
    """What starts a server that was set up by hand (``planning/takeover/starters.py``)."""

    #: systemd services, including those that stand for init scripts
    units: tuple[str, ...] = ()
    lines: tuple[StartLine, ...] = ()
    #: commands that might start this server or another one
    unclear: tuple[StartLine, ...] = ()
    #: the server's configuration file, if no other server uses it
    own_config: str = ""
    #: services that require one of the ``units`` of the host's old nodes
    required_by: tuple[str, ...] = ()
    #: services that run only while such a unit is active (``BindsTo``, ``Requisite``)
    bound_by: tuple[str, ...] = ()


class SocketAccess(Value):
    """An owner, a group and a mode with which a Unix socket lets in no user that it does not let in now."""

    owner: str
    group: str
    mode: int
    #: the users that get in only by other means, such as an ACL
    locked_out: tuple[str, ...] = ()

    @property
    def is_open(self) -> bool:
        """To connect, a user needs the permission to write."""
        return bool(self.mode & 0o002)


class DataFile(Value):
    """A snapshot, or a part of an append-only file. Times are Unix times on the host."""

    #: relative to the server's folder
    name: str
    size: int
    changed: float
    #: when the file was made, or the folder of its append-only file; 0 if unknown
    created: float
    #: when the snapshot with which it begins was taken; 0 without one
    saved: float = 0
    #: the keys in the first database of that snapshot; 0 if the file has no data, ``None`` if unknown
    keys: int | None = None
    #: how many of these have an expiry
    expiring: int = 0


class DataFolder(Value):
    files: tuple[DataFile, ...] = ()
    #: Unix time on the host
    listed: float = 0
    #: whether another server runs in it
    is_shared: bool = False
    #: false if the host has it at another path than the server, as with a container
    is_at_its_path: bool = True
    #: for the server's user, and inside the sandbox of its unit
    is_read_only: bool = False


class ProcessFacts(Value):
    """A server's process and files on its host. Unreadable values are empty or ``None``."""

    pid: int = 0
    config_file: str = ""
    #: directives of the configuration file and the files it includes; a directive can have several values
    settings: Mapping[str, tuple[str, ...]] | None = field(default=None, repr=False)
    #: the lines ``loadmodule`` and ``user`` of the configuration file itself, each as the directive and its first word
    in_main_file: frozenset[tuple[str, str]] = frozenset()
    open_files: int | None = None  # the limit on open files
    supervisor: str = ""  # the systemd unit or container that runs the process
    restart: str = ""  # the supervisor's restart policy
    starts_at_boot: bool | None = None
    restart_seconds: float | None = None  # the supervisor's delay before a restart
    #: the command that runs gate/main.sh, the script that delays a start which could lose data; empty if there is none
    gate: str = ""
    rewritten: frozenset[str] = frozenset()  # directives that the server wrote with CONFIG REWRITE
    file_changed: float | None = None  # when the configuration file last changed: Unix time on the host
    options: frozenset[str] = frozenset()  # settings that are also on the command line
    swapped: int | None = None  # bytes in swap
    huge_pages: bool | None = None  # whether the kernel may give the process huge pages
    disk: Disk | None = None
    #: without files if they were not asked for
    data_folder: DataFolder | None = field(default_factory=DataFolder)
    package: Package | None = None
    #: whether the file of its program was deleted or replaced since its start
    is_replaced: bool = False
    #: seconds since the kernel's OOM killer killed a server in the same unit or container
    oom_killed: float | None = None
    #: only during a takeover: what starts the server at boot
    starters: Starters = field(default_factory=Starters)
    #: only for a takeover: who may use its Unix socket
    socket: SocketAccess | None = None
