"""Engines: the server software, given by its flavor (Redis or Valkey) and version, and what each version can do.

The rules in doctor/rules also compare versions. End-of-life dates are in endoflife.py.

Sources: the release notes of the versions listed here, and tests against these versions.
"""

from __future__ import annotations

import re
from dataclasses import field
from enum import Enum
from functools import total_ordering
from typing import Literal

from redkeep.errors import EngineError
from redkeep.messages import tr
from redkeep.model.engine import entrylayouts
from redkeep.model.engine.repository import Repository
from redkeep.model.values import Value

Flavor = Literal["redis", "valkey"]
Source = Literal["bundled", "package", "tarball", "binary", "repository"]


@total_ordering
class Version(Value):
    """A server version. Release candidates need no special handling: ``7.0-rc1`` reports itself as 6.9.x."""

    major: int
    minor: int = 0
    patch: int = 0

    @classmethod
    def parse(cls, text: str) -> Version:
        match = re.search(r"(\d+)\.(\d+)(?:\.(\d+))?", text)
        if not match:
            raise EngineError(
                tr("not a server version: {text!r}", text=text[:80]),
                next=tr("expected something like 7.0.15"),
            )
        return cls(int(match[1]), int(match[2]), int(match[3] or 0))

    @property
    def numbers(self) -> tuple[int, int, int]:
        return self.major, self.minor, self.patch

    def __lt__(self, other: Version) -> bool:
        return self.numbers < other.numbers

    def __str__(self) -> str:
        return f"{self.major}.{self.minor}.{self.patch}"


class Capability(Enum):
    """A feature that only some versions have.

    Its value is (first Redis version, first Valkey version, description). A version is ``None`` if that flavor lacks
    the feature.
    """

    ACL_SUBCOMMANDS = (7, 0), (7, 2), "ACL rules can forbid one subcommand (-config|set)"
    ACL_SELECTORS = (7, 0), (7, 2), "ACL rules can contain selectors"
    ACL_DATABASES = None, (9, 1), "ACL rules can name databases (db=1)"
    # Valkey pull requests 3801 and 4155.
    ACL_BOTH_DATABASES = (
        None,
        (9, 1, 2),
        "COPY and MOVE check the rights to their source and destination database",
    )
    BOTH_PORTS = (7, 2), (7, 2), "a Cluster node knows the clear port and the TLS port of each node"
    CLIENT_SETINFO = (7, 2), (7, 2), "CLIENT SETINFO"
    ATOMIC_MIGRATION_SOURCE = None, (9, 0), "CLUSTER MIGRATESLOTS on the source"
    ATOMIC_MIGRATION_TARGET = (8, 4), None, "CLUSTER MIGRATION IMPORT on the destination"
    CLIENT_ADDRESS = None, (8, 1), "cluster-announce-client-ipv4: a separate address for clients"
    SENTINEL_HOSTNAMES = (6, 2), (7, 2), "sentinel resolve-hostnames"
    SENTINEL_ACL = (6, 2), (7, 2), "a Sentinel has its own ACL users"
    PUBSUB_ACL = (6, 2), (7, 2), "ACL rules can contain channel patterns (&*)"
    PROTECTED_CONFIGS = (7, 0), (7, 2), "enable-protected-configs guards dir and dbfilename"
    SHUTDOWN_FAILOVER = None, (9, 0), "shutdown-on-sigterm failover"
    MULTIPART_AOF = (7, 0), (7, 2), "appenddirname: the append-only file is a folder"
    MULTI_CONFIG = (7, 0), (7, 2), "CONFIG SET takes several settings, and CONFIG GET several patterns"
    PRIMARY_NAMES = None, (8, 0), "primaryauth and primaryuser are the names that CONFIG REWRITE writes"
    SENTINEL_COORDINATED = None, (9, 0), "SENTINEL FAILOVER name COORDINATED"
    SETSLOT_REPLICATED = None, (8, 0), "CLUSTER SETSLOT waits for the replicas"
    REPLICA_NAMES = (5, 0), (7, 2), "REPLICAOF and min-replicas-to-write; older versions have only SLAVEOF"
    PAUSE_WRITES = (6, 2), (7, 2), "CLIENT PAUSE WRITE: reads and administration continue"
    SANITIZE = (6, 2), (7, 2), "sanitize-dump-payload: loaded data is validated as untrusted"
    RELAXED_RDB = (
        None,
        (8, 1),
        "rdb-version-check relaxed: loads newer formats if they contain no new data types",
    )
    FIELD_TTL = (7, 4), (9, 0), "HPEXPIREAT: each field of a hash can have its own expiry"
    # Both from the pages of these commands; read, not run.
    MEMBER_TTL = (8, 12), None, "SPEXPIREAT: each member of a set can have its own expiry"
    BLESS = (8, 12), None, "BLESS: a mark, which DUMP omits, keeps a key from being evicted"
    SET_AT = (6, 2), (7, 2), "SET with PXAT, which newer versions send to their replicas"
    EXPIRETIME = (7, 0), (7, 2), "PEXPIRETIME, and SET with PXAT: expiry as a point in time"
    # Redis pull request 15722; read, not run. From 8.12 on, it is on by default.
    BUS_PROTECTED_MODE = (
        (8, 10, 2),
        None,
        "cluster-bus-port-protected-mode: a Cluster node starts only with TLS",
    )
    # Redis pull request 14545; tested on 8.6 and 8.8. No Valkey that we have tested has its pull request 3984.
    REPLAY_WITHOUT_ACL = (
        (8, 6),
        None,
        "transactions of the append-only file are replayed whatever the user default may do",
    )
    # Valkey pull requests 1305 and 1356. Tested on 9.1; we assume that older versions wait between two votes.
    VOTES_AT_ONCE = None, (9, 1), "a Cluster's primaries can vote twice for one shard without waiting"
    # Source: the log of 9.1 ("can initiate the election immediately"). We assume that older versions lack this.
    ELECTS_AT_ONCE = None, (9, 1), "a Cluster's best replica asks for votes without the random wait"


#: (first server version, RDB version), newest first.
_RDB_VERSIONS: dict[Flavor, tuple[tuple[Version, int], ...]] = {
    "redis": (
        (Version(8, 12), 17),
        (Version(8, 10), 15),
        (Version(8, 8), 14),
        (Version(8, 6), 13),
        (Version(7, 4), 12),
        (Version(7, 2), 11),
        (Version(7, 0), 10),
        (Version(0), 9),
    ),
    "valkey": ((Version(9, 2), 81), (Version(9, 0), 80), (Version(0), 11)),
}

#: The newest release series that ``_RDB_VERSIONS`` and the tables of endoflife.py cover.
_NEWEST_KNOWN: dict[Flavor, tuple[int, int]] = {"redis": (8, 12), "valkey": (9, 2)}
#: The newest series that the tests run. Later ones may store things with a key that Redkeep does not see.
_NEWEST_TESTED: dict[Flavor, tuple[int, int]] = {"redis": (8, 8), "valkey": (9, 1)}

#: Oldest versions that Redkeep deploys. They are the oldest with security fixes (as of late 2026).
_OLDEST: dict[Flavor, Version] = {"redis": Version(6, 2), "valkey": Version(7, 2)}
#: Oldest Redis version that Redkeep builds from a tarball.
_OLDEST_FROM_SOURCE = Version(6, 0)


class Engine(Value):
    """A server's flavor and version, as the server reports them."""

    flavor: Flavor
    version: Version
    #: whether the server was built with TLS support
    tls: bool = True

    @classmethod
    def from_info(cls, info: dict[str, str]) -> Engine:
        """Parses the ``server`` section of INFO. Valkey always reports redis_version 7.2.4 there, for compatibility."""
        if info.get("server_name") == "valkey" or "valkey_version" in info:
            return cls("valkey", Version.parse(info.get("valkey_version", info.get("redis_version", ""))))
        return cls("redis", Version.parse(info.get("redis_version", "")))

    @classmethod
    def from_banner(cls, text: str) -> Engine:
        """Parses what the server prints for ``--version``, such as ``Redis server v=7.0.15 sha=...``.

        Valkey 7.2 prints ``Server v=7.2.7``, without its name.
        """
        match = re.search(r"(?:(Redis|Valkey) server|^Server) v=(\S+)", text)
        if not match:
            raise EngineError(tr("not a Redis or Valkey server: {text!r}", text=text.strip()[:120]))
        flavor: Flavor = "redis" if match[1] == "Redis" else "valkey"
        return cls(flavor, Version.parse(match[2]))

    def supports(self, capability: Capability) -> bool:
        redis, valkey, _ = capability.value
        since = redis if self.flavor == "redis" else valkey
        return since is not None and self.version >= Version(*since)

    @property
    def oldest_supported(self) -> Version:
        return _OLDEST[self.flavor]

    def refusal(self, *, from_source: bool) -> str | None:
        """Returns why Redkeep does not deploy this version, or ``None`` if it does.

        ``from_source`` is true if the server is built from a tarball, which also allows Redis 6.0.
        """
        oldest = _OLDEST_FROM_SOURCE if from_source and self.flavor == "redis" else self.oldest_supported
        if self.version >= oldest:
            return None
        return tr(
            "{engine} is older than {oldest}: it lacks the replication, ACL and announce settings "
            "that a safe deployment needs, and gets no security fixes",
            engine=self,
            oldest=oldest,
        )

    def warning(self) -> str | None:
        """Returns a warning for a version that is deployable but outdated, or ``None``."""
        if self.flavor == "redis" and self.version < Version(6, 2):
            return tr(
                "Redis {version} is past its end of life and gets no fixes; plan the upgrade to 7.0 or later",
                version=self.version,
            )
        return None

    @property
    def series(self) -> tuple[int, int]:
        return self.version.major, self.version.minor

    @property
    def is_known(self) -> bool:
        """False for a series that is newer than Redkeep's tables of data formats, flaws and end-of-life dates."""
        return self.series <= _NEWEST_KNOWN[self.flavor]

    @property
    def is_tested(self) -> bool:
        return self.series <= _NEWEST_TESTED[self.flavor]

    @property
    def rdb_version(self) -> int:
        """The version of the format of snapshots and full resynchronizations (RDB_VERSION in rdb.h).

        A server loads its own and older formats, not newer ones. Valkey 9 starts its own numbering at 80.
        Unless ``is_known``, this is only a lower limit, so compare engines with ``loads_from``.
        """
        return next(number for since, number in _RDB_VERSIONS[self.flavor] if self.version >= since)

    def loads_from(self, other: Engine) -> bool:
        """Whether this engine reads all data of the ``other`` one: from its files, and in a full sync."""
        return self.reads_format_of(other) and not self.misreads(other)

    def misreads(self, other: Engine) -> bool:
        """Whether this release takes some values of the ``other`` one for damage (``entrylayouts.py``)."""
        return entrylayouts.misreads(
            (self.flavor, self.version.numbers), (other.flavor, other.version.numbers)
        )

    def why_misread(self, other: Engine) -> str:
        return tr(
            "{engine} crashes on a value of {size:,} bytes in a stream or a list that {other} has written",
            engine=self.name,
            size=entrylayouts.VALUE_SIZES[0],
            other=other.name,
        )

    @property
    def mended(self) -> Engine:
        """The first release from this one on that misreads no other."""
        return Engine(self.flavor, Version(*entrylayouts.first_mended(self.flavor, self.version.numbers)))

    def reads_format_of(self, other: Engine) -> bool:
        """Like ``loads_from``, but judges only the series. For example, Redis 7.0 cannot sync from Redis 7.2 (tested)."""
        if not other.is_known:
            return self.flavor == other.flavor and self.series >= other.series
        return other.rdb_version <= self.reads_rdb_of(other)

    def reads_rdb_of(self, other: Engine) -> int:
        """Returns the newest RDB version that this engine reads in files from a server with the flavor of ``other``.

        Redis and Valkey share the RDB versions up to 11.
        """
        return self.rdb_version if self.flavor == other.flavor else min(self.rdb_version, 11)

    @property
    def name(self) -> str:
        """The display name: ``Redis 7.0.15``."""
        return f"{self.flavor.capitalize()} {self.version}"

    @property
    def server(self) -> str:
        return f"{self.flavor}-server"

    @property
    def cli(self) -> str:
        return f"{self.flavor}-cli"

    def __str__(self) -> str:
        return f"{self.flavor} {self.version}"


def against_package(name: str, installed: str, offered: str) -> str:
    """Returns why the ``offered`` version of a server's package cannot take over the data, or an empty string."""
    flavor: Flavor = "valkey" if "valkey" in name else "redis"
    old, new = (Engine(flavor, Version.parse(text.rpartition(":")[2])) for text in (installed, offered))
    return new.why_misread(old) if new.misreads(old) else ""


def newest_tested(flavor: Flavor) -> Engine:
    """Returns the first release of the newest series that the tests run."""
    return Engine(flavor, Version(*_NEWEST_TESTED[flavor]))


def oldest_that_reads(flavor: Flavor, rdb_version: int) -> Version | None:
    """Returns the first version of a flavor that reads this RDB version, or ``None`` if no known version does."""
    known = [since for since, number in _RDB_VERSIONS[flavor] if number >= rdb_version]
    return known[-1] if known else None


#: CONFIG SET refuses these settings (IMMUTABLE_CONFIG in config.c of 6.2 to 9.2).
_IMMUTABLE = frozenset(
    {
        "aclfile", "appenddirname", "appendfilename", "cluster-config-file", "cluster-enabled", "daemonize", "databases",
        "io-threads", "io-threads-do-reads", "logfile", "pidfile", "rdma-port", "supervised", "syslog-enabled",
        "tcp-backlog", "unixsocket", "unixsocketperm", "always-show-logo", "disable-thp", "server_cpulist",
        "enable-protected-configs", "enable-debug-command", "enable-module-command", "socket-mark-id", "cluster-port",
        "forkless-infrastructure-enabled",
    }
)  # fmt: skip


def immutable_settings(engine: Engine) -> frozenset[str]:
    """Returns the settings that need a restart to change."""
    if engine.supports(Capability.MULTI_CONFIG):
        # enable-protected-configs protects `dir` in these versions, so changing `dir` needs a restart too.
        return _IMMUTABLE | {"dir"}
    return _IMMUTABLE | {"bind", "dir", "port", "tls-port"}


class EngineRequest(Value):
    """The server software that the deployment file requests for a host."""

    flavor: Flavor
    source: Source
    #: pins the version of a package: ``7.0.15``, ``7.0``, or the distribution's full version
    version: str | None = None
    #: For a binary, the server program on each host. For a tarball, the source archive on the operator's computer;
    #: without a path, the official archive is downloaded.
    path: str | None = None
    #: Run the bundled server directly from the download cache. Only for demos, because cleaning the cache removes the
    #: server.
    in_place: bool = False
    #: for a tarball: run the test suite of the sources after the build
    run_tests: bool = False
    #: for an official archive: its hash, in place of the published one
    sha256: str | None = None
    #: For a bundled server, the same version with an earlier library does not count as installed. For a repository,
    #: the servers come from another source, and must restart with its package.
    renews: bool = False
    #: for a binary: the folder for the deployment's own copies of programs (``planning/takeover/ownprogram.py``)
    copies: str = ""
    #: for a binary: the program at ``path`` does not count as installed
    needs_copy: bool = False
    repository: Repository = field(default_factory=Repository)

    @property
    def is_packaged(self) -> bool:
        """Whether apt or dnf installs it."""
        return self.source in ("package", "repository")

    @property
    def is_official(self) -> bool:
        """Whether the server is built from the makers' source archive."""
        return self.source == "tarball" and not self.path

    @property
    def has_revision(self) -> bool:
        """Whether it names one build of a distribution, such as ``5:7.0.15-1~deb12u10``."""
        return self.is_packaged and "-" in (self.version or "")

    def __str__(self) -> str:
        version = self.version or (self.repository.series if self.source == "repository" else "")
        return f"{self.flavor} {version}".strip() + f" ({self.source})"


class Installed(Value):
    """The server software on a host.

    ``server`` and ``cli`` are absolute paths of programs. ``engine.tls`` is the result of a test on that host.
    """

    server: str
    cli: str | None
    engine: Engine
    #: the distribution's full version; only for a package
    package: str = ""
