"""Reads the counters of servers twice, and probes how long each server lets a cheap command wait in between."""

from __future__ import annotations

import asyncio
import statistics
import time
from collections import Counter
from collections.abc import Mapping, Sequence
from dataclasses import replace
from itertools import cycle

from redkeep.errors import ReplyError
from redkeep.model.doctor.checkup import Node, number
from redkeep.model.doctor.usage import OWN_NAME, Connection, Usage, counter
from redkeep.observe.usage.clients import calls_by_user
from redkeep.planning.hostfiles.layout import deployment_of
from redkeep.wire import replies
from redkeep.wire.client import Client
from redkeep.wire.commandlog import CLIENT_LIST, SLOWLOG, connections, is_own, logged_commands

NAME_CONNECTION = ("CLIENT", "SETNAME", f"{OWN_NAME}usage")
_INFO = ("INFO", "all")
#: CLIENT LIST blocks a server for about 3 ms per thousand clients, so it is repeated only up to this number of clients.
_FEW_CLIENTS = 1000
#: A probe that takes longer is repeated at once. Under a CPU limit, each probe after a pause would be delayed equally.
_SLOW_PROBE_S = 0.01
#: The pauses while all probes are slow. A CPU limit lets a server run once in 100 ms, so its delay depends on when a
#: probe is sent. The delay of a network does not.
_VARIED_PAUSES_S = (0.09, 0.02, 0.07, 0.02)

#: What other Redkeep processes send: all of them, ``redkeep watch``, and those that read or move keys.
_QUESTIONS = frozenset(
    (
        "ping",
        "time",
        "info",
        "cluster",
        "config",
        "client",
        "slowlog",
        "latency",
        "acl",
        "command",
        "module",
        "pubsub",
        "auth",
        "readonly",
        "commandlog",
        "subscribe",
    )
)
_WATCH_COMMANDS = _QUESTIONS | {"setrange"}  # it runs status and check too
_KEY_COMMANDS = frozenset((
    "scan", "randomkey", "type", "pttl", "memory", "object", "strlen", "getrange", "llen", "hlen", "scard", "zcard",
    "xlen", "dump", "restore", "restore-asking", "migrate", "eval", "evalsha", "eval_ro", "dbsize", "select",
))  # fmt: skip
#: What ``check`` and ``top`` send.
_LOOKING = (_QUESTIONS | _KEY_COMMANDS | {"monitor", "hotkeys"}) - {
    "dump",
    "restore",
    "restore-asking",
    "migrate",
    "eval",
    "evalsha",
    "eval_ro",
}


class Meter:
    """Measures one server. Call ``start`` once, and ``read`` after each ``probe``. All raise ``WireError``."""

    def __init__(self, node: Node, client: Client) -> None:
        self._node, self._client = node, client
        self._first: dict[str, str] = {}
        self._started = 0.0
        self._earlier_clients: tuple[Connection, ...] = ()
        #: The commands that the server allows. No other is sent between the readings: it would count as an error.
        self._allowed: list[tuple[str, ...]] = []
        self._not_seen: dict[str, str] = {}
        self._own_calls: Counter[str] = Counter()
        self._own_bytes = 0
        self._pauses = cycle(_VARIED_PAUSES_S)
        #: for each probe: its round trip, and the server's clock minus our clock at sending, if the server told it
        self._probes: list[tuple[float, float | None]] = []

    async def start(self) -> None:
        wanted = [("TIME",), ("PING",), CLIENT_LIST, ("SLOWLOG", "GET", "0")]
        _, *answers, info = await self._client.pipeline([NAME_CONNECTION, *wanted, _INFO])
        self._started = time.monotonic()
        if isinstance(info, ReplyError):
            raise info
        self._first = replies.info(info)
        self._own_calls["info"] += 1  # a command is counted after it has run
        self._own_bytes += sum(len(a) for a in (*answers, info) if isinstance(a, bytes))
        self._earlier_clients = connections(answers[2])
        for command, answer in zip([*wanted[:3], SLOWLOG], answers, strict=True):
            if not isinstance(answer, ReplyError):
                self._allowed.append(command)
            elif len(command) > 1:
                self._not_seen[" ".join(command[:2])] = answer.what

    async def probe(self, seconds: float, pause: float) -> None:
        """Sends a cheap command again and again. TIME shows when the server ran it, even if this computer is slow."""
        command = next((c for c in self._allowed if len(c) == 1), None)
        end, repeated = time.monotonic() + seconds, False
        while command and not self._node.details.blocked and (sent := time.monotonic()) < end:
            (reply,) = await self._client.pipeline([command])
            taken = time.monotonic() - sent
            self._own_calls[command[0].lower()] += 1
            self._probes.append((taken, replies.seconds(reply) - sent if isinstance(reply, list) else None))
            repeated = taken > _SLOW_PROBE_S and not repeated
            if not repeated:
                all_slow = min(taken for taken, _ in self._probes) > _SLOW_PROBE_S
                await asyncio.sleep(max(pause, next(self._pauses)) if all_slow else pause)
        await asyncio.sleep(max(0.0, end - time.monotonic()))

    async def read(self) -> Node:
        """Returns the node with its ``usage`` since the start, and with its current clients and slow log."""
        commands = [c for c in self._allowed if len(c) > 1]
        info, *answers = await self._client.pipeline([_INFO, *commands])
        seconds = time.monotonic() - self._started
        if isinstance(info, ReplyError):
            raise info
        second, by_command = replies.info(info), dict(zip(commands, answers, strict=True))
        on_server = (counter(second, "server_time_usec") - counter(self._first, "server_time_usec")) / 1e6
        clients = connections(by_command.get(CLIENT_LIST))
        slowlog = logged_commands(by_command.get(SLOWLOG), second)
        applications = tuple(c for c in clients if not is_own(c))
        usage = Usage(
            self._first,
            second,
            on_server if 0 < on_server < 2 * seconds else seconds,  # the server's clock might have been set
            self._waits(),
            statistics.median([taken for taken, _ in self._probes] or [0.0]),
            dict(self._own_calls),
            _sent_by_redkeep([*self._earlier_clients, *clients], self._first, second, seconds),
            self._new(applications),
            self._own_bytes,
            calls_by_user(self._earlier_clients, applications),
            not_seen=dict(self._not_seen),
        )
        self._own_bytes += sum(len(a) for a in (*answers, info) if isinstance(a, bytes))
        for name in ["info", *("|".join(c[:2]).lower() for c in commands)]:
            self._own_calls[name if f"cmdstat_{name}" in second else name.partition("|")[0]] += 1
        details = replace(self._node.details, clients=applications, slowlog=slowlog)
        return replace(self._node, usage=usage, details=details)

    async def short_lived_clients(self) -> tuple[Connection, ...]:
        """Looks for new connections several times, because one that sends a single command is rarely seen."""
        seen: dict[str, Connection] = {}
        end = time.monotonic() + 1.0
        looks = 200 if CLIENT_LIST in self._allowed and len(self._earlier_clients) < _FEW_CLIENTS else 0
        for _ in range(looks):
            (reply,) = await self._client.pipeline([CLIENT_LIST])
            seen |= {c["id"]: c for c in self._new(connections(reply))}
            if time.monotonic() > end or sum(c.get("cmd") != "NULL" for c in seen.values()) >= 10:
                break
            await asyncio.sleep(0.002 + len(self._earlier_clients) * 1e-4)
        return tuple(seen.values())

    def _new(self, clients: Sequence[Connection]) -> tuple[Connection, ...]:
        newest = max((number(c.get("id")) for c in self._earlier_clients), default=0)
        return tuple(c for c in clients if number(c.get("id")) > newest and not is_own(c))

    def _waits(self) -> tuple[float, ...]:
        """The fastest probe shows the delay of the network, and the difference between the clocks."""
        fastest = min((taken for taken, _ in self._probes), default=0.0)
        offset = min((ahead for _, ahead in self._probes if ahead is not None), default=0.0)
        return tuple(
            taken - fastest if ahead is None else min(taken, ahead - offset) for taken, ahead in self._probes
        )


def _sent_by_redkeep(
    clients: Sequence[Connection], first: Mapping[str, str], second: Mapping[str, str], seconds: float
) -> frozenset[str]:
    """Returns the commands of other Redkeep processes, except those that an application sends too, or in a flood."""
    calls: Counter[str] = Counter()
    for field in (name for name in second if name.startswith("cmdstat_") and second[name] != first.get(name)):
        calls[field[8:].partition("|")[0]] += int(counter(second, field) - counter(first, field))
    own = _own_commands(clients)
    # These connect too briefly for CLIENT LIST: the scripts on a host of Redkeep, and a status or check.
    if deployment_of(second.get("config_file", "")):
        own |= {"auth", "info", "role", "config", "cluster", "script"}
    if calls["config"] and (calls["acl"] or calls["module"]):
        own |= _LOOKING
    own -= {_last_command(c) for c in clients if number(c.get("idle")) <= 2 and not is_own(c)}
    frequent = _KEY_COMMANDS | {"setrange", "ping", "time"}
    return frozenset(name for name in own if name in frequent or calls[name] < 25 * seconds)


def _own_commands(clients: Sequence[Connection]) -> set[str]:
    """Returns the commands that the other connections of Redkeep might be sending."""
    own: set[str] = set()
    meters = {c.get("id") for c in clients if c.get("name") == NAME_CONNECTION[2]}
    for client in (c for c in clients if number(c.get("idle")) <= 2 and is_own(c)):
        name, command = client.get("name", ""), _last_command(client)
        if client.get("user") == "watch" or name == f"{OWN_NAME}watch":
            own |= _WATCH_COMMANDS
        elif name == NAME_CONNECTION[2]:
            own |= _LOOKING if len(meters) > 1 else set()
        elif command in _KEY_COMMANDS or name.startswith(OWN_NAME):
            own |= _QUESTIONS | _KEY_COMMANDS
    return own


def _last_command(client: Connection) -> str:
    return client.get("cmd", "").partition("|")[0]
