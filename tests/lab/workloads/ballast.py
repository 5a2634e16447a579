"""Mixed data that compresses poorly, so that a sync over a thin link takes time."""

from __future__ import annotations

import random
import time
from collections.abc import Collection
from contextlib import closing

from tests.histories.resp import Address, Command, Connection, Login, Refused, ask, info
from tests.lab.errors import LabError
from tests.lab.lab import Lab

#: The random bytes in each key, and the number of hash tags that spread the keys over a Cluster.
_KEY_BYTES, _TAGS = 4000, 300
_DEADLINE_S = 300


def load(lab: Lab, servers: Collection[Address], admin: Login, megabytes: float = 15) -> None:
    """Fills each shard, waits for the replicas, and rewrites the append-only files. 15 MB take a minute at 2 Mbit/s.

    ``servers`` are all primaries and replicas. Call it in a network that reaches them.
    """
    with lab.network.unlimited():
        for server in servers:
            if ask(server, admin, "ROLE")[0] == "master":
                replicas = int(info(server, admin, 30)["connected_slaves"])
                with closing(Connection(server, admin, _DEADLINE_S)) as connection:
                    write(connection, "ballast", megabytes)
                    connection.call("WAIT", replicas, 0)
    appending = [server for server in servers if info(server, admin, 30)["aof_enabled"] == "1"]
    for server in appending:
        _wait_for_rewrite(server, admin)
        ask(server, admin, "BGREWRITEAOF", timeout=30)
    for server in appending:
        _wait_for_rewrite(server, admin)


def write(primary: Connection, prefix: str, megabytes: float) -> None:
    """Writes at once into the hash slots of this primary. It replaces the keys of an earlier call with this prefix."""
    tags = [f"{{t-{number}}}" for number in range(_TAGS)]
    replies = primary.pipeline([["EXISTS", tag] for tag in tags])
    tags = [tag for tag, reply in zip(tags, replies, strict=True) if reply == 0]
    if not tags:
        raise replies[0]
    commands: list[Command] = []
    for number in range(int(megabytes * 1e6 / _KEY_BYTES)):
        key = f"{prefix}:{tags[number % len(tags)]}:{number}"
        commands += [["DEL", key], _command(key, number)]
    for reply in primary.pipeline(commands):
        if isinstance(reply, Refused):
            raise reply


def _command(key: str, number: int) -> Command:
    items = [random.randbytes(_KEY_BYTES // 10).decode("latin-1") for _ in range(10)]
    numbered = [word for pair in enumerate(items) for word in pair]
    kinds = [
        ["SET", key, "".join(items)],
        ["SET", key, "".join(items), "EX", 86_400],
        ["HSET", key, *numbered],
        ["RPUSH", key, *items],
        ["SADD", key, *items],
        ["ZADD", key, *numbered],
        ["XADD", key, "*", *numbered],
    ]
    return kinds[number % len(kinds)]


def _wait_for_rewrite(server: Address, admin: Login) -> None:
    deadline = time.monotonic() + _DEADLINE_S
    while time.monotonic() < deadline:
        fields = info(server, admin, 30)
        if fields.get("aof_rewrite_in_progress") == fields.get("aof_rewrite_scheduled") == "0":
            return
        time.sleep(0.1)
    raise LabError(f"{server} does not finish the rewrite of its append-only file")
