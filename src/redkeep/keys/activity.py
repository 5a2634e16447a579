"""Shows whether applications write to a deployment while Redkeep does."""

from __future__ import annotations

from redkeep.keys.primaries import Primaries
from redkeep.model.engine.commands import commands_in
from redkeep.wire import replies
from redkeep.wire.modulecommands import writes_among

#: primary -> its counters. A job gets these as JSON.
WriteCounts = dict[str, dict[str, int]]

#: Idle workers poll their queues with these commands, and with the blocking ones. They change nothing then.
_POLLS = frozenset(
    {"lpop", "rpop", "rpoplpush", "lmove", "lmpop", "spop", "zpopmin", "zpopmax", "zmpop"}
    | {"zremrangebyscore", "xreadgroup", "xautoclaim"}
)


async def write_commands(
    target: Primaries, without: tuple[str, ...] = ("flushall", "function|flush")
) -> WriteCounts:
    """Reads how many write commands the primaries have run, for ``writes_between``. ``without`` are Redkeep's own.

    SETRANGE never counts, because it is the test write of ``status`` and ``watch``.
    """
    writes = commands_in("@write") - {"setrange", *without}
    polls = writes & (_POLLS | commands_in("@blocking"))
    counts = {}
    for node in target.nodes:
        info = replies.info(await node.client.call("INFO", "commandstats"))
        saving = replies.info(await node.client.call("INFO", "persistence"))
        counters = {name.removeprefix("cmdstat_"): replies.info_fields(text) for name, text in info.items()}
        of_modules = await writes_among(node.client, [name for name in counters if not commands_in(name)])
        calls = {
            name: int(counters[name]["calls"]) - int(counters[name].get("failed_calls", 0))
            for name in counters.keys() & {*writes, *of_modules}
        }
        counts[node.name] = {
            "writes": sum(count for name, count in calls.items() if name not in polls),
            "polls": sum(count for name, count in calls.items() if name in polls),
            "changes": int(saving.get("rdb_changes_since_last_save", -1)),
            "saved": int(saving.get("rdb_last_save_time", 0)),
        }
    return counts


def writes_between(before: WriteCounts, after: WriteCounts, *, polls: bool = True) -> int:
    """Returns the number of write commands. Polls count only as far as the server has counted changes of keys."""
    total = 0
    for name, now in after.items():
        then = before.get(name) or dict.fromkeys(now, 0)  # a new primary: all that it has counted
        total += max(0, now["writes"] - then["writes"])
        polled = max(0, now["polls"] - then["polls"]) if polls else 0
        if now["changes"] < 0:  # the server does not report them
            total += polled
        elif now["saved"] == then["saved"] and now["changes"] >= then["changes"]:
            total += min(polled, now["changes"] - then["changes"])
        else:  # a save has reset the counter
            total += min(polled, now["changes"])
    return total
