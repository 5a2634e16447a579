"""The data of a deployment: values of every kind that never change, and an application that writes all the time."""

from __future__ import annotations

import binascii
import itertools
import re
import time
from contextlib import ExitStack, closing
from dataclasses import replace

from tests import everykind
from tests.histories.application import Application
from tests.histories.ledger import Ledger
from tests.histories.resp import Address, Connection, ask
from tests.histories.routing import Access, Router
from tests.histories.writes import tag_of
from tests.lab.workloads import ballast

from .deployment import Deployment, Fault

#: The keys of the application, and Redkeep's short-lived test keys.
_CHANGING = re.compile(r"\{t\d+\}|^redkeep:")
#: To read the ballast over a thin link would take minutes.
_NOT_COMPARED = re.compile(rf"{_CHANGING.pattern}|^ballast:")
#: Enough for each kind of write, including transactions, to occur several times.
_FIRST_WRITES = 80


class Workload:
    def __init__(self, deployment: Deployment, stack: ExitStack) -> None:
        self._deployment, self._cluster = deployment, deployment.base.mode == "cluster"
        self._write_every_kind()
        if (lab := deployment.place.lab) and lab.poor:
            ballast.load(lab, [node.address for node in deployment.servers], deployment.admin)
        self._contents, self._dumps = self._read(), self._dump()
        self._app = Application(deployment.writer_access(), Ledger())
        stack.callback(self._app.close)
        self._app.start()

    def _servers(self, *addresses: Address) -> everykind.Servers:
        admin = self._deployment.admin
        return everykind.Servers([port for _, port in addresses], admin.user, admin.password, addresses[0][0])

    def _write_every_kind(self) -> None:
        primaries, admin = self._deployment.primaries(), self._deployment.admin
        if len({host for host, _ in primaries}) == 1:
            everykind.write(self._servers(*primaries), databases=False)
        else:  # everykind.write reaches only one host
            known = set(everykind.command_table(self._servers(primaries[0]))) - {"swapdb", "multi", "exec"}
            access = Access(tuple(primaries), admin)
            with closing(Router(lambda: access, 30)) as router:
                for words in everykind.commands(known):
                    router.send(0, [[word.encode().decode("latin-1") for word in words]])
        for database in () if self._cluster or self._deployment.base.part == "growth" else (1, 5):
            with closing(Connection(primaries[0], admin, 30)) as server:
                server.call("SELECT", database)
                server.call("SET", "text", f"in database {database}")

    def renew(self) -> None:
        """Replaces the application's keys, so that each edit meets recent commands in the append-only file."""
        with self._app.stopped():
            for address in self._deployment.primaries():
                with closing(Connection(address, self._deployment.admin, 30)) as server:
                    keys = filter(_CHANGING.search, server.call("KEYS", "*"))
                    server.pipeline([["DEL", key] for key in keys])
                    for words in () if self._cluster else (["SELECT", 12], ["SET", "text", 12], ["FLUSHDB"]):
                        server.call(*words)
            self._app.ledger = Ledger()
            self._app.fill(_FIRST_WRITES)

    def follow(self) -> None:
        """Gives the application the present addresses, as the operator does after a change."""
        primaries = tuple(self._deployment.primaries())
        sentinels = tuple(node.address for node in self._deployment.nodes if node.sentinel)
        if self._deployment.saved_mode != "sentinel":
            sentinels = ()  # they stop first, so the plan tells applications to leave them before the change
        if self._cluster or len(primaries) == 1:
            access = replace(self._app.access, servers=primaries, sentinels=sentinels)
            if primaries and access != self._app.access:
                self._app.access = access

    def longest_pause(self, since: float) -> float:
        """In seconds, until now. In a Cluster, each third of the hash slots counts by itself."""
        shards: list[list[float]] = [[since, time.time()] for _ in range(3 if self._cluster else 1)]
        for number, write in self._app.ledger.all().items():
            if write.at > since:
                slot = binascii.crc_hqx(b"t%d" % tag_of(number), 0) % 16384
                shards[slot * len(shards) // 16384].append(write.at)
        return max(b - a for times in shards for a, b in itertools.pairwise(sorted(times)))

    @property
    def last_error(self) -> str:
        return self._app.last_error

    def check_writes(self, patience_s: float) -> None:
        deadline = time.monotonic() + patience_s
        self.follow()
        while not self._app.can_write():
            if time.monotonic() > deadline:
                raise Fault("writes-stop", f"a new client cannot write: {self.last_error}")
            time.sleep(0.3)
            self.follow()

    def check_data(self) -> None:
        expected = self._app.ledger.expected()
        if lost := expected - self._app.read(expected):
            raise Fault("data", f"{len(lost)} of {len(expected)} acknowledged writes are missing")
        if wrong := self._app.wrong_values():
            raise Fault("data", "; ".join(wrong[:3]))
        if (dumps := self._dump()) != self._dumps:
            # Redis 7.0 does not replicate this counter of a consumer group.
            ignore = ["entries-read"] if self._deployment.base.engine == "redis" else []
            if found := everykind.differences(self._contents, self._read(), logged=True, ignore=ignore):
                raise Fault("data", "; ".join(found[:3]))
            self._dumps = dumps

    def _dump(self) -> dict[object, object]:
        """Much faster than ``_read``. But equal data can have other dumps after a restart."""
        dumps: dict[object, object] = {}
        for address in self._deployment.primaries():
            dumps[address] = ask(address, self._deployment.admin, "FUNCTION", "DUMP")
            with closing(Connection(address, self._deployment.admin, 30)) as server:
                for database in re.findall(r"db(\d+):", server.call("INFO", "keyspace")):
                    server.call("SELECT", database)
                    keys = sorted(key for key in server.call("KEYS", "*") if not _NOT_COMPARED.search(key))
                    reads = [[command, key] for key in keys for command in ("DUMP", "PEXPIRETIME")]
                    dumps[address, database] = keys, server.pipeline(reads)
        return dumps

    def _read(self) -> everykind.Contents:
        contents = everykind.Contents()
        for address in self._deployment.primaries():
            part = everykind.read(
                self._servers(address), lambda key: _NOT_COMPARED.search(key.decode("latin-1"))
            )
            with closing(Connection(address, self._deployment.admin, 30)) as server:
                # A HyperLogLog is compared by its count: hll-sparse-max-bytes decides about its bytes.
                keys = [key for database, key in part.keys if database == 0]
                counts = server.pipeline([["PFCOUNT", key.decode("latin-1")] for key in keys])
            for key, count in zip(keys, counts, strict=True):
                if isinstance(count, int):
                    part.keys[0, key]["value"] = count
            contents.functions += part.functions
            contents.keys |= part.keys
        return contents
