"""Simulated servers and Sentinels: their roles, their links, and the few commands that the window sends."""

import hashlib
import itertools

from redkeep.errors import NodeUnreachable
from redkeep.model.engine.versions import Engine, Version
from redkeep.model.topology import (
    Address,
    ClusterNode,
    ClusterView,
    NodeView,
    ReplicaLine,
    SentinelEntry,
    SentinelPeer,
)

AT = Address("10.0.0.1", 6379)
#: Seconds until a restarted node answers, until it is in sync, and until a lost primary is replaced.
START_S, SYNC_S, ELECTION_S = 2, 5, 6
PROGRAM = {"executable": "/usr/bin/redis-server"}
_IDS = itertools.count(1)


class Node:
    def __init__(self, world, host, port, shard, role):
        self.world, self.host, self.port, self.shard, self.role = world, host, port, shard, role
        self.name, self.kind = f"{host.name}:{port}", "sentinel" if role == "sentinel" else "server"
        self.folder, self.ports = f"sentinel-{port}" if role == "sentinel" else str(port), (port,)
        self.version, self.replaced, self.clients, self.scripts = host.package, (), [], set()
        self.run_id, self.started, self.synced, self.is_crashing = f"{next(_IDS)}", -99.0, -99.0, False
        self.loaded = self.saved = -99.0
        #: fields of INFO, besides or in place of the usual ones
        self.fields = {}

    @property
    def runs(self):
        return self.started <= self.world.now

    @property
    def is_healthy(self):
        return self.runs and max(self.loaded, self.synced if self.role == "replica" else 0) <= self.world.now

    @property
    def peers(self):
        return [n for n in self.world.nodes if n.kind == "server" and n.shard == self.shard and n is not self]

    def stop(self):
        self.started, self.clients, self.scripts = float("inf"), [], set()
        if self.role == "primary" and self.world.mode != "standalone":
            self.world.loop.call_later(ELECTION_S, self._be_replaced)

    def _be_replaced(self):
        if self.role == "primary" and not self.runs and (best := self.candidate):
            best.promote()

    @property
    def candidate(self):
        return next((node for node in self.peers if node.is_healthy), None)

    def start(self):
        self.version, self.replaced, self.run_id = self.host.package, (), f"{next(_IDS)}"
        self.is_crashing = self.version in self.world.broken | self.world.crashing
        if not self.is_crashing:
            self.started = self.world.now + START_S + self.host.slow_stop_s
            self.loaded = self.started + self.host.loading_s
            self.synced = self.loaded + SYNC_S

    def promote(self):
        for node in self.peers:
            node.role = "replica"
        self.role = "primary"

    def view(self):
        now, engine = self.world.now, Engine("redis", Version.parse(self.version.rpartition(":")[2]))
        if self.kind == "sentinel":
            return NodeView("sentinel", engine, self.run_id, PROGRAM, {}, monitored=(self._entry(),))
        info = {"master_replid": str(self.shard), "slave_priority": "100", **PROGRAM}
        info["server_time_usec"] = str(int((self.world.epoch + now + self.host.clock_error) * 1e6))
        if now < self.loaded:
            info |= {"loading": "1", "loading_loaded_bytes": str(int(now))}
        info |= {
            "aof_enabled": "1",
            "aof_rewrite_in_progress": str(int(now < self.saved)),
            "aof_last_bgrewrite_status": "ok",
            "rdb_last_bgsave_status": "ok",
            "used_memory": str(200 << 20),
            "min_slaves_good_slaves": str(sum(node.is_healthy for node in self.peers)),
            **self.fields,
        }
        lines = tuple(ReplicaLine(AT, "online", 0, 0) for node in self.peers if node.is_healthy)
        cluster = self._cluster() if self.world.mode == "cluster" else None
        return NodeView(
            self.role, engine, self.run_id, info, {}, 0, AT, self.is_healthy, False, lines, cluster
        )

    def _entry(self):
        def peer(node, flag):
            fields = {"slave-priority": "100", "master-link-status": "ok"}
            return SentinelPeer(AT, node.run_id, frozenset([flag]), fields)

        nodes = [node for node in self.world.nodes if node.is_healthy and node is not self]
        settings = {"runid": next((node.run_id for node in nodes if node.role == "primary"), "")}
        replicas = tuple(peer(node, "slave") for node in nodes if node.role == "replica")
        others = tuple(peer(node, "sentinel") for node in nodes if node.role == "sentinel")
        return SentinelEntry("shop", AT, frozenset(["master"]), 2, 0, (), (), settings, replicas, others)

    def _cluster(self):
        primaries = {node.shard: node.name for node in self.world.nodes if node.role == "primary"}
        lines = tuple(
            ClusterNode(n.name, AT, 0, frozenset(), primaries[n.shard] * (n.role == "replica"), 0, n.runs, ())
            for n in self.world.nodes
        )
        return ClusterView(self.name, True, 16384, 0, lines)


class Connection:
    def __init__(self, host, node, user):
        self.host, self.node, self.user, self.id, self.name = host, node, user, next(_IDS), ""
        self._require_path()
        self.used = node.world.now
        node.clients.append(self)

    def _require_path(self):
        node = self.node
        if not node.runs or (node.host is not self.host and (self.host.is_cut or node.host.is_cut)):
            raise NodeUnreachable("no answer")

    def require_open(self):
        self._require_path()
        if self not in self.node.clients:
            raise NodeUnreachable("closed")

    def close(self):
        if self in self.node.clients and self.host.is_on:  # after a power cut, it stays listed
            self.node.clients.remove(self)

    async def pipeline(self, commands):
        return [await self.call(*command) for command in commands]

    async def call(self, *words):
        self.require_open()
        node, now = self.node, self.node.world.now
        match words:
            case "CLIENT", "SETNAME", name:
                node.world.note_notice(self.host, name)
                if not self.host.is_mute:
                    self.name, self.used = name, now
            case "CLIENT", "LIST":
                lines = (
                    f"id={c.id} name={c.name} idle={int(now - c.used)} user={c.user}" for c in node.clients
                )
                return "\n".join(lines).encode()
            case "INFO", "server":
                return f"run_id:{node.run_id}\r\nuptime_in_seconds:{int(now - node.started)}\r\n".encode()
            case "SCRIPT", "LOAD", text:
                node.scripts.add(hashlib.sha1(text.encode(), usedforsecurity=False).hexdigest())
            case "SCRIPT", "EXISTS", *digests:
                return [int(digest in node.scripts) for digest in digests]
            case ("BGREWRITEAOF" | "BGSAVE" as command,):
                node.world.note(self.host, command)
                node.saved = now + node.host.save_s
            case "CLUSTER", "FAILOVER":
                assert node.role == "replica"
                assert all(each.is_healthy for each in node.world.nodes) or now < node.world.disturbed + 1
                node.host.take_backs += 1
                if not node.host.refuses_role:
                    node.world.loop.call_later(1, node.promote)
            case _:
                raise AssertionError(words)
        return b"OK"
