"""Splits a server's time between two readings: commands, expiry, forks, and time in which it did not run. No I/O.

Servers time their commands by the clock. If the host stops a server, its commands look slow although they do little. So
a command's *work* is its time, scaled down until all commands fit into the processor time that the server got.
"""

from __future__ import annotations

from redkeep.model.doctor.checkup import Node
from redkeep.model.doctor.usage import Usage, counter
from redkeep.model.engine.commands import command_categories
from redkeep.model.values import Value
from redkeep.observe.usage.clients import is_application
from redkeep.wire.commandlog import SCRIPTS

#: Commands whose time includes that of the commands that they run.
CONTAINERS = SCRIPTS | {"exec"}
#: Commands that block the server while they wait for a disk, another server or a timer.
WAITING = frozenset(("debug", "save", "migrate", "flushall"))
#: What servers send to each other.
REPLICATION = frozenset(("replconf", "psync", "sync"))
#: A probe that waits at least this long was stalled. A busy but healthy host delays probes by less.
STALL_S = 0.04


class CommandTime(Value):
    """The calls of one command between the readings."""

    #: as in INFO commandstats: ``hgetall``, ``client|list``
    name: str
    calls_per_second: float
    #: the fractions of the measured time that the command took by the clock, and that it worked
    share: float
    work: float

    @property
    def title(self) -> str:
        return self.name.replace("|", " ").upper()

    @property
    def word(self) -> str:
        """The command without its subcommand."""
        return self.name.partition("|")[0]

    @property
    def seconds_per_call(self) -> float:
        return self.share / self.calls_per_second


def categories(command: str) -> frozenset[str]:
    """Returns the ACL categories of a command, such as ``fast`` and ``write``; none if the command is unknown."""
    return command_categories().get(command.lower(), frozenset())


def processor_share(usage: Usage) -> float:
    """Returns the processor time of the thread that runs the commands; before 6.2, of the whole process."""
    thread = "_main_thread" if "used_cpu_sys_main_thread" in usage.second else ""
    return min(1.0, usage.rate(f"used_cpu_sys{thread}") + usage.rate(f"used_cpu_user{thread}"))


def busy_share(usage: Usage) -> float:
    """Returns the fraction of the time in which the server worked."""
    processor = processor_share(usage)
    if usage.second.get("io_threads_active") != "1":
        return processor
    # The main thread polls its I/O threads, which takes processor time even if there is no work.
    if "used_active_time_main_thread" in usage.second:
        return min(processor, usage.rate("used_active_time_main_thread"))
    if "eventloop_duration_sum" in usage.second:
        return min(processor, usage.rate("eventloop_duration_sum") / 1e6)
    return processor


def application_commands(usage: Usage) -> list[CommandTime]:
    """Returns the commands that clients other than Redkeep and replicas ran, the most time first."""
    if not usage.seconds:
        return []
    rows = []
    for field, text in usage.second.items():
        if not field.startswith("cmdstat_") or text == usage.first.get(field):
            continue
        name, calls = field.removeprefix("cmdstat_").lower(), usage.rise(field, "calls")
        others = calls - usage.own_calls.get(name, 0)
        if others > 0 and name not in REPLICATION and name.partition("|")[0] not in usage.own_commands:
            rows.append((name, others / usage.seconds, usage.rate(field, "usec") / 1e6 * others / calls))
    running = [(name, share) for name, _, share in rows if name not in WAITING]
    total = max(sum(s for n, s in running if (n in CONTAINERS) == outer) for outer in (True, False))
    scale = min(1.0, processor_share(usage) / total) if total and "used_cpu_sys" in usage.second else 1.0
    commands = [
        CommandTime(name, calls, min(1.0, share), min(1.0, share if name in WAITING else share * scale))
        for name, calls, share in rows
    ]
    return sorted(commands, key=lambda c: (-c.share, c.name))


def commands_per_second(usage: Usage) -> float:
    """With only one reading, returns the server's own average of the last 1.6 s, which includes all clients."""
    if not usage.seconds:
        return usage.now("instantaneous_ops_per_sec")
    return sum(c.calls_per_second for c in application_commands(usage))


def changes_per_second(usage: Usage) -> float:
    """Returns infinity if that is unknown: a snapshot resets the counter."""
    field = "rdb_changes_since_last_save"
    was_reset = usage.rise("rdb_last_save_time") or usage.now(field) < counter(usage.first, field)
    return float("inf") if was_reset or field not in usage.second else usage.rate(field)


def expiry_share(usage: Usage) -> float:
    """Returns the fraction of the time spent on deleting expired keys. Servers before 6.0 do not report it."""
    return min(1.0, usage.rate("expire_cycle_cpu_milliseconds") / 1000)


def fork_share(usage: Usage) -> float:
    changed = usage.first.get("latest_fork_usec") != usage.second.get("latest_fork_usec")
    forks = usage.rise("total_forks") or changed
    return min(1.0, forks * usage.now("latest_fork_usec") / 1e6 / usage.seconds) if usage.seconds else 0.0


def stalled_share(usage: Usage, shortest: float = STALL_S) -> float:
    """Returns the fraction of the time in which a probe was waiting for at least ``shortest`` seconds."""
    return min(1.0, sum(w for w in usage.waits if w >= shortest) / usage.seconds) if usage.seconds else 0.0


def stopped_share(usage: Usage, shortest: float = STALL_S) -> float:
    """Returns the fraction of the time in which clients waited, but the server neither worked nor had a reason to wait."""
    if "used_cpu_sys" not in usage.second:
        return 0.0
    waiting = sum(c.share for c in application_commands(usage) if c.name in WAITING)
    return max(0.0, stalled_share(usage, shortest) - processor_share(usage) - waiting - fork_share(usage))


def traffic(usage: Usage) -> tuple[float, float]:
    """Returns the bytes per second from clients and to clients, without replication."""
    received, sent = usage.rate("total_net_input_bytes"), usage.rate("total_net_output_bytes")
    sent -= usage.own_bytes / usage.seconds if usage.seconds else 0.0
    if "total_net_repl_output_bytes" in usage.second:
        received -= usage.rate("total_net_repl_input_bytes")
        sent -= usage.rate("total_net_repl_output_bytes")
    elif sent and any(
        "state=send_bulk" in text for info in (usage.first, usage.second) for text in info.values()
    ):
        sent = 0.0  # a snapshot on its way to a replica cannot be told from replies
    else:
        sent -= usage.rate("master_repl_offset") * usage.now("connected_slaves")
        if usage.second.get("role") == "slave":
            received = 0.0
    return max(0.0, received), max(0.0, sent)


def own_work(node: Node) -> list[CommandTime]:
    """Returns the node's commands. For a replica, leaves out the writes, which it repeats for its primary."""
    commands = application_commands(node.usage) if node.usage else []
    if node.role != "replica":
        return commands
    repeated = {"multi", "exec"}
    if node.details.clients and not any(map(is_application, node.details.clients)):
        repeated |= {"select", "publish", "spublish"}
    return [c for c in commands if "write" not in categories(c.name) and c.name not in repeated]
