"""The hooks (the scripts in ``hostscripts/`` that run around a server): their settings in ``gate.env``.

The hooks run as the server's user. If they are started as root, they switch to the owner of the data folder.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import field

from redkeep.model.deploymentfile.spec import Mode, Persistence
from redkeep.model.engine.versions import Capability, Engine
from redkeep.model.network.tlsstage import (
    TLS_OFFSET,
)
from redkeep.model.topology import Address
from redkeep.model.values import Value
from redkeep.planning.hostfiles.layout import Layout


class GateSettings(Value):
    """The settings of one server's hooks."""

    mode: Mode
    #: The address that this server announces.
    address: str
    port: int
    #: All other servers of the deployment, also those of other shards, because a server can move to another shard.
    peers: tuple[Address, ...]
    #: The path of the server program.
    server: str
    #: The other addresses of this server.
    aliases: tuple[str, ...] = ()
    sentinels: tuple[Address, ...] = ()
    #: The name under which the Sentinels monitor the primary.
    primary_name: str = ""
    user: str = ""
    password: str = field(default="", repr=False)
    #: Sent only to the server itself, on loopback (``lib/admin.sh``).
    admin_password: str = field(default="", repr=False)
    #: The path of redis-cli or valkey-cli. Without it, the hooks use a plain socket, which does not work with TLS.
    cli: str | None = None
    #: The host's paths, which include those of the certificates; ``None`` without TLS.
    tls: Layout | None = None
    #: Whether ``crashed.sh`` asks for a failover at once.
    crash_failover: bool = False
    persistence: Persistence = "rdb"
    appendfsync: str = "everysec"
    #: How long to wait for unreachable peers, for example after a power failure on all hosts.
    wait_peers_seconds: int = 5
    #: How long to wait for a single reply.
    query_seconds: int = 2
    #: The clear ports of all servers, if the deployment got TLS later.
    clear_ports: tuple[int, ...] = ()
    #: The addresses that the node binds, except loopback. A machine without them is not the member.
    own_addresses: tuple[str, ...] = ()
    #: Whether a primary without replicas relies on its append-only file alone when it stops (``resume/keep.sh``).
    short_stop: bool = False
    #: For ``bar/rule.sh``: the seconds of writes that an elected copy may lack, and whether the deployment is exempt.
    limit_seconds: int = 8
    is_cache: bool = False
    #: Whether the host applies that rule to running servers too (``events.py``).
    is_watched: bool = False


def gate_env(settings: GateSettings) -> str:
    """Returns the text of ``gate.env``: ``KEY='value'`` lines for bash. It contains a password, so use mode 0600."""
    tls = settings.tls
    values = {
        "MODE": settings.mode,
        "ADDRESS": settings.address,
        "PORT": settings.port,
        "ALIASES": " ".join(settings.aliases),
        "PEERS": _addresses(settings.peers),
        "SENTINELS": _addresses(settings.sentinels),
        "PRIMARY_NAME": settings.primary_name,
        "GATE_USER": settings.user,
        "GATE_PASSWORD": settings.password,
        "SERVER": settings.server,
        "CLI": settings.cli or "",
        "TLS_CA": tls.ca if tls else "",
        "TLS_CERT": tls.certificate if tls else "",
        "TLS_KEY": tls.key if tls else "",
        "CRASH_FAILOVER": "yes" if settings.crash_failover and settings.mode != "standalone" else "no",
        "PERSISTENCE": settings.persistence,
        "APPENDFSYNC": settings.appendfsync,
        "WAIT_PEERS": settings.wait_peers_seconds,
        "QUERY_SECONDS": settings.query_seconds,
        "LOSS_LIMIT": settings.limit_seconds,
    }
    if settings.is_cache:
        values["CACHE"] = "yes"
    if settings.is_watched:
        values["WATCHED"] = "yes"
    if settings.short_stop:
        values["SHORT_STOP"] = "yes"
    if settings.admin_password and (settings.peers or settings.short_stop):
        values["ADMIN_PASSWORD"] = settings.admin_password
    if settings.own_addresses:
        values["OWN_ADDRESSES"] = " ".join(settings.own_addresses)
    if settings.clear_ports:
        values["PORT_PAIRS"] = " ".join(f"{port},{port + TLS_OFFSET}" for port in settings.clear_ports)
    return shell_variables(values)


def shell_variables(values: Mapping[str, object]) -> str:
    """Returns ``KEY='value'`` lines for bash."""
    quoted = {key: str(value).replace("'", "'\\''") for key, value in values.items()}
    return "".join(f"{key}='{value}'\n" for key, value in quoted.items())


def gate_acl_rules(
    engine: Engine, mode: Mode, *, sentinel: bool = False, window: bool = False, saves: bool = False
) -> str:
    """Returns the ACL rules of the hooks' user on a server or Sentinel, without name and password.

    In a Cluster the hooks request a failover from the best replica. In other modes they pause writes and change the
    roles themselves. Backups use the same user, and need BGREWRITEAOF.

    ``+command|subcommand`` needs Redis 6.0. ``resetchannels`` needs 6.2; without it, a new user of that version can
    subscribe to every channel.
    """
    if sentinel:
        commands = "+sentinel|master +sentinel|ckquorum +sentinel|failover"
    elif mode == "cluster":
        commands = "+info +bgrewriteaof +cluster|nodes +cluster|failover +client|pause +client|unpause"
    else:
        commands = "+info +bgrewriteaof +replicaof +config|rewrite +client|pause +client|unpause"
        if mode == "standalone" and engine.supports(
            Capability.PAUSE_WRITES
        ):  # these versions also have FAILOVER
            commands += " +failover"
    if not sentinel:
        # See ``vouch`` in keep/history.sh, and gate/position.sh. This user cannot run scripts.
        commands += " +script|load +script|exists +client|list +client|setname"
    if not sentinel and mode != "standalone":
        commands += " +client|kill"  # see ``close_readers`` in switchover/main.sh
    if window:  # see window/board.py, and ``observe_roles``
        commands += " +client|setname +client|list" * sentinel
        commands += " +cluster|info" * (mode == "cluster")
        commands += " +info +sentinel|masters +sentinel|slaves +sentinel|sentinels" * sentinel
    if saves and not sentinel:  # see window/outage.py
        commands += " +bgsave"
    channels = "resetchannels " if engine.supports(Capability.PUBSUB_ACL) else ""
    return f"resetkeys {channels}-@all +ping {commands}"


def _addresses(addresses: tuple[Address, ...]) -> str:
    """Returns ``host,port host,port``. Uses a comma because IPv6 addresses contain colons."""
    return " ".join(f"{address.host},{address.port}" for address in addresses)
