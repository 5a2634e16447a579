"""Shows whether applications write to a deployment while Redkeep does."""

from __future__ import annotations

from redkeep.keys.primaries import Primaries
from redkeep.model.commands import commands_in
from redkeep.wire import replies
from redkeep.wire.modulecommands import writes_among


async def write_commands(target: Primaries, without: tuple[str, ...] = ("flushall", "function|flush")) -> int:
    """Returns how many write commands the primaries have run. ``without`` are Redkeep's own.

    SETRANGE never counts, because it is the test write of ``status`` and ``watch``.
    """
    writes = commands_in("@write") - {"setrange", *without}
    total = 0
    for node in target.nodes:
        info = replies.info(await node.client.call("INFO", "commandstats"))
        counters = {name.removeprefix("cmdstat_"): replies.info_fields(text) for name, text in info.items()}
        of_modules = await writes_among(node.client, [name for name in counters if not commands_in(name)])
        for name in counters.keys() & {*writes, *of_modules}:
            total += int(counters[name]["calls"]) - int(counters[name].get("failed_calls", 0))
    return total
