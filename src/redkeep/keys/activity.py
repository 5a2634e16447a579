"""Shows whether applications write to a deployment while Redkeep does."""

from __future__ import annotations

from redkeep.keys.primaries import Primaries
from redkeep.model.commands import commands_in
from redkeep.wire import replies


async def write_commands(target: Primaries, without: tuple[str, ...] = ("flushall", "function|flush")) -> int:
    """Returns how many write commands the primaries have run. ``without`` are Redkeep's own.

    SETRANGE never counts, because it is the test write of ``status`` and ``watch``.
    """
    writes = commands_in("@write") - {"setrange", *without}
    total = 0
    for node in target.nodes:
        for name, counters in replies.info(await node.client.call("INFO", "commandstats")).items():
            if name.removeprefix("cmdstat_") in writes:
                fields = replies.info_fields(counters)
                total += int(fields["calls"]) - int(fields.get("failed_calls", 0))
    return total
