"""The rule on work that is large for its result. It slows the application, also while the server is mostly idle."""

from __future__ import annotations

from collections.abc import Collection, Iterator, Mapping

from redkeep.doctor.registry import FindingDraft, rule
from redkeep.doctor.rulehelpers.usagetexts import measured, per_second
from redkeep.messages import tr
from redkeep.model.doctor.checkup import Checkup
from redkeep.model.doctor.usage import Usage
from redkeep.model.typed.sizes import human
from redkeep.observe.usage.bottlenecks import expensive_command
from redkeep.observe.usage.clients import senders
from redkeep.observe.usage.servertime import (
    CommandTime,
    categories,
    changes_per_second,
    commands_per_second,
    own_work,
    traffic,
)

#: Calls per second from which needless commands are reported, and from which retries are.
_MIN_RATE, _RETRY_RATE = 50, 200
#: Commands that a connection needs once, or now and then.
_OVERHEAD = frozenset((
    "ping", "echo", "auth", "hello", "select", "client", "readonly", "role", "info", "config", "command", "cluster",
    "script", "function", "dbsize",
))  # fmt: skip
#: Commands with which workers look for a job. The rule busy-polling has those that take one without waiting.
_LOOKS_FOR_JOBS = ("llen", "xlen", "xread", "lrange", "lindex", "zrangebyscore", "blpop", "brpop")
#: The largest size of an empty reply, of a reply to SCAN with about twenty keys, and of a script that is worth loading once.
_EMPTY_BYTES, _FEW_KEYS_BYTES, _SCRIPT_BYTES = 16, 1000, 2000

#: The command, what is wrong with it, and the advice.
Waste = tuple[CommandTime, str, str]


@rule("wasted-commands", "warning", needs=("load",))
def wasted_commands(checkup: Checkup) -> Iterator[FindingDraft]:
    for node, usage in measured(checkup):
        commands = {
            c.name: c for c in own_work(node) if node.role == "primary" or c.name not in ("select", "eval")
        }
        if not commands or expensive_command(node):
            continue
        for find in (_scans, _overhead, _scripts, _retries, _misses):
            for command, problem, fix in find(commands, usage):
                active = senders(node, command.name) or senders(node)
                evidence = tr(
                    "{rate} {command} a second{clients}: {problem} (INFO commandstats, INFO stats)",
                    rate=per_second(command.calls_per_second),
                    command=command.title,
                    clients=tr(" from {clients}", clients=active) if active else "",
                    problem=problem,
                )
                yield FindingDraft(node.name, evidence, fix)


def _rate(commands: Mapping[str, CommandTime], *kinds: str) -> float:
    return sum(c.calls_per_second for c in commands.values() if categories(c.name) & set(kinds))


def _frequent(commands: Mapping[str, CommandTime], names: Collection[str], rate: float) -> list[CommandTime]:
    """Returns the most frequent of these commands, if it has this rate."""
    found = [c for c in commands.values() if c.word in names and c.calls_per_second >= rate]
    return sorted(found, key=lambda c: -c.calls_per_second)[:1]


def _scans(commands: Mapping[str, CommandTime], usage: Usage) -> Iterator[Waste]:
    for scan in _frequent(commands, ["scan"], _MIN_RATE):
        if traffic(usage)[1] / commands_per_second(usage) < _FEW_KEYS_BYTES:
            yield (
                scan,
                tr("each returns few keys or none, and a search must pass all keys"),
                tr("give SCAN a COUNT of 1000, or keep the names in a set instead of searching with MATCH"),
            )


def _overhead(commands: Mapping[str, CommandTime], usage: Usage) -> Iterator[Waste]:
    """Leaves out the handshakes of new connections, and a heartbeat of each open one."""
    useful = _rate(commands, "read", "write", "pubsub")
    scripts = sum(c.calls_per_second for c in commands.values() if c.name.startswith(("eval", "fcall")))
    expected = 3 * usage.rate("total_connections_received") + usage.now("connected_clients")
    found = _frequent(commands, ["script", "function"], expected + max(_MIN_RATE, scripts / 2))
    for command in found or _frequent(commands, _OVERHEAD, expected + max(_MIN_RATE, useful * 0.3)):
        if command.name in ("ping", "echo"):
            if not useful:  # a measurement of latency
                continue
            fix = tr("let the pool test only idle connections, not each one that it hands out (testOnBorrow)")
        elif command.name == "select":
            fix = tr("use one pool for each database, and name the database in its settings")
        else:
            fix = tr("send it once for each connection or at the start, not with each request")
        yield command, tr("only {rate} commands a second use data", rate=per_second(useful)), fix


def _scripts(commands: Mapping[str, CommandTime], usage: Usage) -> Iterator[Waste]:
    for command in _frequent(commands, ["eval", "eval_ro"], _MIN_RATE):
        cached = usage.now("used_memory_scripts") / max(1, usage.now("number_of_cached_scripts"))
        if (size := min(cached, traffic(usage)[0] / command.calls_per_second)) >= _SCRIPT_BYTES:
            yield (
                command,
                tr("each sends a script of about {size} again", size=human(int(size))),
                tr("use EVALSHA, and send the script only after NOSCRIPT"),
            )


def _retries(commands: Mapping[str, CommandTime], usage: Usage) -> Iterator[Waste]:
    """A transaction that WATCH aborts runs none of its commands, and a failed SET NX counts as no change."""
    changes = changes_per_second(usage)
    for command in _frequent(commands, ["exec"], max(_MIN_RATE, 2 * _rate(commands, "write"))):
        if _frequent(commands, ["watch"], command.calls_per_second / 2):
            yield (
                command,
                tr("most are aborted, because another client has changed a key of WATCH"),
                tr("replace the transaction by one command such as INCRBY, or by a script"),
            )
    for command in _frequent(commands, ["set", "setnx"], max(_RETRY_RATE, 10 * changes)):
        if not usage.hot_keys and not usage.rise(
            f"cmdstat_{command.name}", "failed_calls"
        ):  # hot-key names the lock
            yield (
                command,
                tr("nearly all find that the key exists"),
                tr("if it is a lock, pause between attempts, and check that the lock has an expiry"),
            )
    for command in _frequent(commands, _LOOKS_FOR_JOBS, max(_RETRY_RATE, 10 * changes)):
        is_count = command.name.endswith("len")  # its reply is always short
        empty = traffic(usage)[1] / commands_per_second(usage) < _EMPTY_BYTES
        if empty and (not is_count or usage.rise("keyspace_misses") > usage.rise("keyspace_hits")):
            yield (
                command,
                tr("nearly all find nothing"),
                tr(
                    "let the workers block for a second or more (BLPOP, XREAD BLOCK), or pause when they find nothing"
                ),
            )


def _misses(commands: Mapping[str, CommandTime], usage: Usage) -> Iterator[Waste]:
    """A cache that stores a value after each miss, and has hardly ever found one. Evictions have their own rule."""
    misses = usage.rate("keyspace_misses")
    never_hits = all(
        read("keyspace_hits") * 100 < read("keyspace_misses") for read in (usage.now, usage.rise)
    )
    for command in (
        _frequent(commands, ["get"], _MIN_RATE) if never_hits and not usage.now("evicted_keys") else ()
    ):
        if any(
            c.calls_per_second < misses * 1.05
            for c in _frequent(commands, ["set", "setex", "psetex"], misses * 0.95)
        ):
            yield (
                command,
                tr("nearly all find no key, although a value is stored after each"),
                tr(
                    "unless the cache is new, check that reads and writes use the same names, and the unit of the expiry"
                ),
            )
