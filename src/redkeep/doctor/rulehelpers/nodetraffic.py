"""Which connections, commands and errors of a node come from other nodes. Rules blame applications only for the rest.

A replica or Sentinel that cannot log in has no flag and no name in CLIENT LIST, and the check might not have its
address. But each of its attempts sends the same commands, which INFO commandstats counts (since 6.2):

    replica     PING, AUTH, two or more REPLCONF, and PSYNC unless AUTH has failed
    Sentinel    AUTH, CLIENT SETNAME, then SUBSCRIBE on one connection; PING, INFO and PUBLISH on another
"""

from __future__ import annotations

from collections.abc import Iterable
from functools import cached_property

from redkeep.doctor.rulehelpers.logins import (
    refused_peers,
    refused_sentinels,
    replication_login,
    replication_login_error,
)
from redkeep.messages import tr
from redkeep.model.doctor.checkup import Checkup, Node, number
from redkeep.model.doctor.nodedetails import AclLogEntry
from redkeep.model.doctor.usage import OWN_NAME, Connection, Usage
from redkeep.observe.usage.clients import is_application
from redkeep.observe.usage.errorreplies import rising
from redkeep.observe.usage.servertime import REPLICATION, own_work

#: MIGRATE, and what it sends to the other server.
MOVES_KEYS = ("migrate", "restore", "restore-asking")
MOVE_FEWER_KEYS = tr(
    "keys are being moved between servers (MIGRATE). Wait until that ends, or move fewer keys at a time"
)
RAISE_MAXCLIENTS = tr("raise maxclients: most connections are from other nodes, which need them")
#: Before 7.0, the counters have no subcommands.
_SETNAME = ("client|setname", "client")
_OF_SENTINELS = ("ping", "info", "publish", "subscribe", *_SETNAME)
#: A Sentinel repeats a refused PUBLISH at each tick of its timer, up to 20 times a second. It also sends PING.
_PEER_ERRORS_PER_S = 22
#: A node that is still refused renews its entry of ACL LOG within this time.
_RETRY_S = 20


class NodeTraffic:
    """The traffic from other nodes between the two readings, or since the server's start."""

    def __init__(self, checkup: Checkup, node: Node, *, since_start: bool = False) -> None:
        self._checkup, self._node = checkup, node
        self._usage = usage = node.usage or Usage(node.info, node.info)
        self._read = usage.now if since_start else usage.rise
        self._seconds = usage.now("uptime_in_seconds") if since_start else usage.seconds

    def _count(self, part: str, commands: Iterable[str]) -> int:
        return int(sum(self._read(f"cmdstat_{name}", part) for name in commands))

    def _rejected(self, *commands: str) -> int:
        return self._count("rejected_calls", commands)

    def _failed(self, *commands: str) -> int:
        return self._count("failed_calls", commands)

    def _sent(self, *commands: str) -> int:
        return self._count("calls", commands) + self._rejected(*commands)

    @cached_property
    def _unfinished_handshakes(self) -> int:
        """The attempts of replicas that ended before PSYNC. A linked replica sends REPLCONF each second, and for WAIT."""
        if rejected := self._rejected("replconf"):
            pings = self._rejected("ping") - self._sent("psync")
            return max(0, min(pings, rejected // 2 - self._rejected("psync")))
        if not ((visit := self._checkup.visit(self._node)) and visit.allows_anonymous):
            return 0  # with a password, the server would have rejected REPLCONF
        acks = self._usage.now("connected_slaves") * (round(self._seconds) + self._sent("wait", "waitaof"))
        attempts = min(self._sent("ping"), int(self._sent("replconf") - acks) // 2)
        return max(0, attempts - self._sent("psync"))

    @cached_property
    def _has_refused_sentinels(self) -> bool:
        """An application without a password is rarely refused all of these commands."""
        ever = {name for name in _OF_SENTINELS if self._usage.now(f"cmdstat_{name}", "rejected_calls") >= 2}
        return ever >= {"info", "publish", "subscribe"} and not ever.isdisjoint(_SETNAME)

    @property
    def _sentinel_attempts(self) -> int:
        return min(self._rejected(*_SETNAME), 2 * self._rejected("subscribe")) * self._has_refused_sentinels

    @property
    def _refuses_all(self) -> bool:
        return any(self._read(f"errorstat_{code}") for code in ("LOADING", "BUSY", "MASTERDOWN"))

    @property
    def refuses_replica(self) -> bool:
        """Whether a replica fails for its password or its rights."""
        wrong_login = self._unfinished_handshakes and self._failed("auth")
        return bool(self._rejected("psync") or wrong_login) and not self._refuses_all

    @property
    def refuses_sentinel(self) -> bool:
        return self._has_refused_sentinels and bool(self._rejected("publish")) and not self._refuses_all

    @property
    def new_connections(self) -> int:
        """MIGRATE keeps its connection open, so it does not count."""
        return self._sent("psync") + self._unfinished_handshakes + self._sentinel_attempts

    @property
    def has_most_connections(self) -> bool:
        """The links of the Cluster bus count towards maxclients too."""
        clients = self._node.details.clients
        applications = len(self.of_applications(clients))
        of_nodes = len(clients) - applications + number(self._node.info.get("cluster_connections"))
        return bool(clients) and of_nodes > applications

    @property
    def has_most_commands(self) -> bool:
        """A handshake adds up to two commands to ``own_work``: PING and AUTH."""
        commands = own_work(self._node)
        moved = sum(c.calls_per_second for c in commands if c.name in MOVES_KEYS) * self._seconds
        return (
            2 * (moved + 2 * self.new_connections) > sum(c.calls_per_second for c in commands) * self._seconds
        )

    @property
    def refused_logins(self) -> int:
        attempts = self._unfinished_handshakes + self._sentinel_attempts + self._rejected_moves // 2
        return min(self._failed("auth"), attempts)

    @property
    def _rejected_moves(self) -> int:
        """After an error, MIGRATE sends SELECT again before its keys."""
        keys = self._rejected("restore", "restore-asking")
        selects = min(keys, self._rejected("select"))
        return keys + selects if selects else self._rejected("restore-asking")

    @property
    def rejected_commands(self) -> int:
        """The commands of nodes that the server did not run."""
        pings = min(self._rejected("ping"), self._sent("psync") + self._unfinished_handshakes)
        others = self._rejected(*_OF_SENTINELS) if self._has_refused_sentinels else pings
        return self._rejected(*REPLICATION) + others + self._rejected_moves

    def application_errors(self, code: str) -> int:
        """Like ``rising``, but at most the errors with this code that nodes do not explain."""
        if not (count := rising(self._node, code)):
            return 0
        log = (e for e in self._node.details.acl_log if e.reason != "auth" and e.seconds_ago < _RETRY_S)
        lacks_rights = any(self.explains(e) and not e.client.startswith(OWN_NAME) for e in log)
        denied = max(0, self.rejected_commands - self._rejected("ping")) if lacks_rights else 0
        replayed = int(self._read("unexpected_error_replies"))  # to the commands of its primary
        needless_logins = max(0, self.refused_logins - int(self._read("errorstat_WRONGPASS")))
        of_nodes = {
            "NOAUTH": self.rejected_commands - denied,
            "NOPERM": denied,
            "ERR": replayed + needless_logins + self._failed("migrate", "restore-asking", *REPLICATION),
        }.get(code, replayed)
        return max(0, min(count, int(self._read(f"errorstat_{code}")) - of_nodes))

    @property
    def errors_of_sentinels(self) -> float:
        """The maximum of the errors that no command's counter has: at a Sentinel, or for a renamed command."""
        clients, view = self._node.details.clients, self._node.live_view
        links = sum(c.get("cmd") == "NULL" and c.get("name", "").startswith("sentinel-") for c in clients)
        if view and view.role == "sentinel":
            unnamed = sum(c.get("cmd") == "publish" and not c.get("name") for c in clients)
            known = {r.sentinel.name for r in refused_peers(self._checkup) if r.server is self._node}
            links = (links + max(unnamed, len(known))) * max(1, len(view.monitored))
        return links * _PEER_ERRORS_PER_S * self._seconds

    @property
    def dropped_replicas(self) -> int:
        """The maximum of the replicas' connections that a buffer limit has closed. A full sync can use two."""
        full, partial, linked = (
            int(self._usage.now(name)) for name in ("sync_full", "sync_partial_ok", "connected_slaves")
        )
        return max(0, 2 * (full - linked) + partial)

    def of_applications(self, connections: Iterable[Connection]) -> list[Connection]:
        unnamed = _OF_SENTINELS if self.refuses_sentinel else ()
        return [
            c
            for c in connections
            if is_application(c)
            and (c.get("name") or "P" in c.get("flags", "") or c.get("cmd") not in unnamed)
        ]

    def explains(self, entry: AclLogEntry) -> bool:
        """Whether a node or Redkeep has caused this entry. For logins, also see ``refused_logins``."""
        if entry.client.startswith((OWN_NAME, "sentinel-")):
            return True
        if entry.reason == "auth":
            return self._is_login_of_node(entry)
        if entry.what in (*REPLICATION, "restore-asking", "__sentinel__:hello"):
            return True
        denied = {e.what for e in self._node.details.acl_log if e.user == entry.user}
        return (
            entry.what in _OF_SENTINELS and self._has_refused_sentinels and denied >= {"publish", "subscribe"}
        )

    def _is_login_of_node(self, entry: AclLogEntry) -> bool:
        """One entry sums the logins of all clients with one user. So for a shared user, counters decide if there are any."""
        checkup, counted = self._checkup, "total_error_replies" in self._node.info
        for replica, _ in checkup.replicas_of(self._node):
            login = replication_login(replica)
            is_its_user = login and login.password and (login.user or "default") == entry.user
            if (
                is_its_user
                and (entry.user != "default" or not counted)
                and replication_login_error(checkup, replica)
            ):
                return True
        return not counted and any(
            r.server is self._node and checkup.ip_of(r.sentinel) == entry.host
            for r in refused_sentinels(checkup)
        )
