"""Settings of servers and Sentinels, as values and as the text of their files.

Two files replace the usual redis.conf: a server starts as ``SERVER data/node.conf --include conf/managed.conf``. The
server rewrites node.conf. Redkeep writes managed.conf (managedconf.py), which is read last. So Redkeep's settings
survive CONFIG REWRITE and failovers (tested on Redis 7.0 and Valkey 9.1).

Redkeep writes a Sentinel's file only once, and later changes it with SENTINEL commands.
"""

from __future__ import annotations

import re
from collections.abc import Mapping

from redkeep.model.deploymentfile.spec import Spec
from redkeep.model.engine.serverdefaults import defaults_of
from redkeep.model.engine.versions import Capability, Engine
from redkeep.model.network.privateranges import is_public
from redkeep.model.network.tlsstage import (
    FROZEN_QUORUM,
    PORT_OFFSETS,
    TLS_OFFSET,
    TWO_PORTS,
    TlsStage,
)
from redkeep.model.topology import BUS_OFFSET
from redkeep.model.typed.sizes import parse_size
from redkeep.model.values import Value
from redkeep.planning.hostfiles.events import is_watched
from redkeep.planning.hostfiles.layout import Layout, NodePaths
from redkeep.planning.hostfiles.quoting import quote

#: Save a snapshot after 1 change in an hour, 100 in five minutes, or 10,000 in one minute: the default since Redis 7.0.
SAVE_POINTS = "3600 1 300 100 60 10000"
_IGNORE_DISK_ERRORS = "replica-ignore-disk-write-errors"

#: Some cloud networks drop idle connections in less than 300 s, the default of Redis and Valkey.
TCP_KEEPALIVE_SECONDS = 60

#: The replication backlog, for replicas that disconnect briefly. The default, 1 MiB, holds only seconds of writes.
BACKLOG_BYTES = 64 * 1024**2
#: The backlog counts for maxmemory, so it gets at most this share.
_BACKLOG_SHARE, _MIN_BACKLOG_BYTES = 0.25, 1024**2

#: Used only while a Cluster is being created. A new node waits for the node timeout (at least 500 ms, at most 5 s)
#: before it accepts commands. With the shortest timeout, creation takes 0.5 s instead of 7 s (Redis 7.0, Valkey 9.1).
#: Diskless loading avoids another delay: Valkey 9 checks for a received snapshot file only once per second.
CREATION_SETTINGS = {
    "cluster-node-timeout": "500",
    "repl-diskless-sync-delay": "0",
    "repl-diskless-load": "on-empty-db",
}
#: A large Cluster needs a longer node timeout during creation, because all nodes ping each other twice per timeout.
CREATION_TIMEOUT_MS_PER_NODE = 30

AGE_LIMIT = "cluster-replica-validity-factor"
_BUFFER_LIMIT = "client-output-buffer-limit"

#: Never shown in a plan, a journal or an error.
SECRET_SETTINGS = frozenset({"masterauth", "primaryauth", "requirepass", "tls-key-file-pass"})


class NodeNetwork(Value):
    """The addresses that a node binds, and those that it announces to peers and clients."""

    port: int
    bind: tuple[str, ...]
    announce: str
    client_announce: str = ""
    #: whether ``port`` is a TLS port
    tls: bool = False
    stage: TlsStage = ""

    @property
    def number(self) -> int:
        """The port in the node's name."""
        return self.port - PORT_OFFSETS[self.stage][0]

    @property
    def ports(self) -> tuple[int, ...]:
        return tuple(self.number + offset for offset in PORT_OFFSETS[self.stage])

    @property
    def for_clients(self) -> str:
        return self.client_announce or self.announce


def server_settings(
    spec: Spec,
    network: NodeNetwork,
    engine: Engine,
    layout: Layout,
    paths: NodePaths,
    *,
    replication_password: str,
    maxmemory: int,
) -> dict[str, str]:
    """Returns the settings that Redkeep or the deployment file chooses, with values as CONFIG GET shows them."""
    settings = {
        **_network_settings(network, layout),
        "protected-mode": "no" if spec.auth == "none" else "yes",
        "dir": paths.data,
        "aclfile": paths.acl,
        # gate/main.sh, which runs before every start, reads the log to see whether the last shutdown was clean.
        "logfile": f"{paths.data}/server.log",
        "tcp-keepalive": str(TCP_KEEPALIVE_SECONDS),
        "masteruser": "replication",
        "masterauth": replication_password,
        "replica-announce-ip": network.announce,
        "replica-announce-port": str(network.port),
        # A switchover briefly changes a replica's priority. This entry resets it if the switchover is interrupted.
        "replica-priority": "100",
        "repl-backlog-size": str(_backlog_bytes(spec, maxmemory)),
        "repl-diskless-sync": "yes",
        # The delay lets several replicas share one snapshot. A single replica needs no delay.
        "repl-diskless-sync-delay": "1" if spec.replicas > 1 else "0",
        # An empty replica has nothing to lose, so it needs no temporary snapshot file. But without one, it answers only
        # after each 2 MB, which takes seconds on a thin link.
        "repl-diskless-load": "disabled"
        if is_public(network.announce) and spec.persistence != "none"
        else "on-empty-db",
        "maxmemory": str(maxmemory),
        "maxmemory-policy": spec.eviction,
        "save": SAVE_POINTS if spec.rdb else "",
        "appendonly": "yes" if spec.aof else "no",
        "appendfsync": spec.appendfsync,
    }
    if spec.aof and engine.supports(Capability.MULTIPART_AOF):
        settings["aof-timestamp-enabled"] = "yes"  # needed for redkeep restore --at
    # The kernel kills a saving child when memory runs out. That must not stop writes which another file has.
    if spec.rdb and spec.aof:
        settings["stop-writes-on-bgsave-error"] = "no"
    elif spec.rdb and _IGNORE_DISK_ERRORS in defaults_of(engine):
        settings[_IGNORE_DISK_ERRORS] = "yes"  # or a replica exits at its primary's next write
    if engine.supports(Capability.SANITIZE):
        # The application may run RESTORE, and without this check a forged value could crash the server or run code.
        settings["sanitize-dump-payload"] = "clients"
    if network.stage in TWO_PORTS:
        settings |= _tls_settings(network.number + TLS_OFFSET, layout) | {"port": str(network.number)}
    if network.tls or network.stage:
        settings["tls-replication"] = "yes" if network.tls else "no"
    if is_watched(spec):
        settings["repl-ping-replica-period"] = (
            "1"  # so that a silent link is a broken one, and not an idle one
        )
    if spec.mode == "cluster":
        settings |= _cluster_settings(spec, network, engine)
    settings |= spec.settings
    if (limits := settings.get(_BUFFER_LIMIT)) is not None:
        # A class of clients that the value does not name would keep its earlier limits.
        default = _buffer_limits(defaults_of(engine)[_BUFFER_LIMIT])
        others = (
            str(word)
            for kind in default
            if kind not in _buffer_limits(limits)
            for word in (kind, *default[kind])
        )
        settings[_BUFFER_LIMIT] = " ".join([*others, *limits.split()])
    return settings


def creation_settings(settings: Mapping[str, str], node_count: int = 0) -> dict[str, str]:
    """Returns the settings that temporarily override ``settings`` while a Cluster is created."""
    overrides = {k: v for k, v in CREATION_SETTINGS.items() if settings.get(k, v) != v}
    timeout = "cluster-node-timeout"
    if timeout in overrides:
        overrides[timeout] = str(max(int(overrides[timeout]), CREATION_TIMEOUT_MS_PER_NODE * node_count))
        if int(overrides[timeout]) >= int(settings[timeout]):
            del overrides[timeout]
    return overrides


def _network_settings(network: NodeNetwork, layout: Layout) -> dict[str, str]:
    settings = {"bind": " ".join(network.bind), "port": str(network.port)}
    return settings | {"port": "0"} | _tls_settings(network.port, layout) if network.tls else settings


def _tls_settings(port: int, layout: Layout) -> dict[str, str]:
    return {
        "tls-port": str(port),
        "tls-cert-file": layout.certificate,
        "tls-key-file": layout.key,
        "tls-ca-cert-file": layout.ca,
        # Clients authenticate by password. The Cluster bus still requires certificates; see ``_cluster_settings``.
        "tls-auth-clients": "no",
    }


def _cluster_settings(spec: Spec, network: NodeNetwork, engine: Engine) -> dict[str, str]:
    settings = {
        "cluster-enabled": "yes",
        "cluster-config-file": "nodes.conf",
        "cluster-node-timeout": str(spec.timing.detection_ms),
        # One lost shard must not stop the others.
        "cluster-require-full-coverage": "no",
        "cluster-announce-ip": network.announce,
    }
    if is_watched(spec):
        # The engine then elects a replica only in the first two node timeouts of a silence, which is shorter than the
        # limit allows. After that, the replica's host decides (hostscripts/bar/cluster.sh).
        settings[AGE_LIMIT] = "1"
    if network.tls or network.stage:
        settings["tls-cluster"] = "yes" if network.tls else "no"
        # The bus would resume a session of the client port, and so admit a client that has shown no certificate.
        settings["tls-session-caching"] = "no"
    if network.stage:
        # The bus keeps its port, which would follow the TLS port. A change of cluster-port needs a restart of each
        # server, and that also ends the links of the old kind.
        bus = str(network.number + BUS_OFFSET)
        settings |= {"cluster-announce-bus-port": bus, "cluster-port": bus if network.tls else "0"}
    if engine.supports(Capability.BUS_PROTECTED_MODE):
        # Without TLS, Redkeep's firewall guards the bus. With it too, so that a change of TLS needs no order of settings.
        settings["cluster-bus-port-protected-mode"] = "no"
    if engine.supports(Capability.SHUTDOWN_FAILOVER):
        # Matters only if the server is stopped without switchover/main.sh. After that script, the node is a replica.
        settings["shutdown-on-sigterm"] = "failover"
    if network.client_announce and engine.supports(Capability.CLIENT_ADDRESS):
        kind = "ipv6" if ":" in network.client_announce else "ipv4"
        settings[f"cluster-announce-client-{kind}"] = network.client_announce
    return settings


def sentinel_file(
    spec: Spec,
    network: NodeNetwork,
    layout: Layout,
    paths: NodePaths,
    *,
    primary: tuple[str, int],
    password: str,
    engine: Engine,
    shared_password: str | None = None,
    frozen: bool = False,
) -> str:
    """Returns the initial sentinel.conf.

    ``primary`` is the announced address of the primary. The Sentinel sends ``password`` to servers and other Sentinels.
    If ``shared_password`` is given, it logs in to servers with that password instead, and without a user name.
    A ``frozen`` Sentinel names ``primary`` for ever: it learns of no replica and no other Sentinel, and they not of it.
    """
    host, port = primary
    has_users = engine.supports(Capability.SENTINEL_ACL)
    lines = [
        *(f"{k} {v if k == 'bind' else quote(v)}" for k, v in _network_settings(network, layout).items()),
        *(["tls-replication yes"] if network.tls else []),
        # This cannot change at run time. With "yes", a later `sentinel_auth: none` would lock out all other hosts.
        "protected-mode no",
        f"dir {quote(paths.data)}",
        *([f"aclfile {quote(paths.acl)}"] if has_users else []),
        'logfile ""',
        f"sentinel announce-ip {network.announce}",
        f"sentinel announce-port {network.port}",
        f"sentinel monitor {spec.name} {host} {port} {FROZEN_QUORUM if frozen else spec.quorum}",
        *(f"sentinel {k} {spec.name} {v}" for k, v in sentinel_settings(spec).items() if k != "quorum"),
    ]
    if not (frozen or spec.is_local):
        lines.append(f"sentinel notification-script {spec.name} {quote(layout.notify_script)}")
    if frozen:
        harmless = ("INFO PING", "SUBSCRIBE PING", "PUBLISH INFO")
        lines += [f"sentinel rename-command {spec.name} {pair}" for pair in harmless]
    if shared_password is None:
        lines += [
            f"sentinel auth-user {spec.name} sentinel",
            f"sentinel auth-pass {spec.name} {quote(password)}",
        ]
    elif shared_password:
        lines.append(f"sentinel auth-pass {spec.name} {quote(shared_password)}")
    if has_users:
        lines += ["sentinel sentinel-user sentinel", f"sentinel sentinel-pass {quote(password)}"]
    return "\n".join(lines) + "\n"


def sentinel_settings(spec: Spec) -> dict[str, str]:
    """Returns a Sentinel's settings for the primary, as SENTINEL SET takes them and SENTINEL MASTER shows them."""
    return {
        "quorum": str(spec.quorum),
        "down-after-milliseconds": str(spec.timing.detection_ms),
        # A Sentinel that lost a vote retries after twice this timeout. With the default, that takes six minutes.
        "failover-timeout": str(spec.timing.failover_timeout_ms),
        "parallel-syncs": "1",
    }


def same_value(key: str, wanted: str, running: str) -> bool:
    """Whether two values of a setting are equivalent, such as ``2gb`` and its number of bytes."""
    if wanted == running:
        return True
    if key == "bind":
        return wanted.split() == running.split()
    if key == "notify-keyspace-events":
        return event_flags(wanted) == event_flags(running)
    if key == _BUFFER_LIMIT:
        running_limits = _buffer_limits(running)
        return all(running_limits.get(kind) == limits for kind, limits in _buffer_limits(wanted).items())
    size_pattern = re.compile(r"\d+(\.\d+)?\s*[kmg]i?b?", re.IGNORECASE)
    if size_pattern.fullmatch(wanted) or size_pattern.fullmatch(running):
        try:
            return parse_size(wanted) == parse_size(running)
        except ValueError:
            return False
    return wanted.lower().split() == running.lower().split()


def event_flags(flags: str) -> set[str]:
    """Returns the flags of ``notify-keyspace-events`` as a set. The server reorders them and abbreviates "all" as A."""
    return set(flags.replace("A", "g$lshzxetd"))


def _buffer_limits(value: str) -> dict[str, tuple[int | str, ...]]:
    """Parses ``replica 256mb 64mb 60`` into limits by client class, in bytes. Not every class has to appear."""
    words = value.lower().split()
    limits: dict[str, tuple[int | str, ...]] = {}
    for kind, hard, soft, seconds in zip(words[::4], words[1::4], words[2::4], words[3::4], strict=False):
        limits["replica" if kind == "slave" else kind] = (_bytes(hard), _bytes(soft), seconds)
    return limits


def setting_bytes(value: str) -> int:
    """Like ``parse_size``, but also for the largest numbers that a server accepts. Raises ``ValueError``."""
    return int(value) if value.isdecimal() else parse_size(value)


def _bytes(text: str) -> int | str:
    try:
        return parse_size(text)
    except ValueError:
        return text


def _backlog_bytes(spec: Spec, maxmemory: int) -> int:
    if not maxmemory:
        return BACKLOG_BYTES
    if (
        spec.backup and not spec.replicas
    ):  # only a backup would make the server allocate it, and evict keys for it
        return _MIN_BACKLOG_BYTES
    return backlog_bytes(maxmemory)


def backlog_bytes(maxmemory: int) -> int:
    """The backlog of a server with this limit and with replicas."""
    return min(BACKLOG_BYTES, max(_MIN_BACKLOG_BYTES, int(maxmemory * _BACKLOG_SHARE)))
