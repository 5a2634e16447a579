"""The rule on commands that keep a server from answering: by their total time now, or by the slow log."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterator, Sequence

from redkeep.doctor.registry import FindingDraft, Fix, rule
from redkeep.doctor.rulehelpers.commands import change_user_commands
from redkeep.doctor.rulehelpers.nodetraffic import MOVE_FEWER_KEYS, MOVES_KEYS
from redkeep.doctor.rulehelpers.usagetexts import channels_text, fits, keys_text, per_second, short_time
from redkeep.messages import tr
from redkeep.model.doctor.checkup import Checkup, Node
from redkeep.model.doctor.nodedetails import SlowCommand
from redkeep.model.doctor.usage import KeyUse, Usage
from redkeep.model.grouping import by_key
from redkeep.model.typed.sizes import duration
from redkeep.observe.usage.bottlenecks import (
    RECENT_S,
    blocking_calls,
    cost,
    expensive_command,
    recent_slow_commands,
)
from redkeep.observe.usage.clients import clients_of, senders
from redkeep.observe.usage.servertime import CONTAINERS, CommandTime, own_work
from redkeep.wire.commandlog import SCRIPTS

#: Commands whose run time grows with the number of keys or elements -> what the application should use instead.
_ALTERNATIVES = {
    command: alternative
    for commands, alternative in {
        "KEYS": tr("SCAN, which reads keys in batches"),
        "SCAN": tr(
            "a smaller COUNT, or a set that lists the wanted keys: SCAN with MATCH still reads every key"
        ),
        "SMEMBERS": tr("SSCAN, or SISMEMBER to test for one member"),
        "HGETALL HKEYS HVALS": tr("HSCAN, or HMGET with the fields that are needed"),
        "LRANGE ZRANGE ZREVRANGE XRANGE XREVRANGE XREAD": tr("ranges of at most a few hundred elements"),
        "ZRANGEBYSCORE ZREVRANGEBYSCORE ZRANGEBYLEX": tr("LIMIT, with a small offset"),
        "LREM LINDEX LINSERT LSET LPOS": tr("a sorted set or a hash: this command walks through the list"),
        "SORT SORT_RO": tr("a sorted set, which keeps the order"),
        "SINTER SUNION SDIFF SINTERSTORE SUNIONSTORE SDIFFSTORE ZUNIONSTORE ZINTERSTORE": tr(
            "smaller sets, or a stored result"
        ),
        "DEL": tr("UNLINK, which frees the memory in the background"),
        "FLUSHALL": "FLUSHALL ASYNC",
        "FLUSHDB": "FLUSHDB ASYNC",
        "SAVE": tr("BGSAVE, which writes the snapshot in the background"),
        "MGET MSET HMGET HMSET HSET SADD ZADD RPUSH LPUSH EXEC": tr(
            "batches of at most a few hundred elements"
        ),
        "PUBLISH": tr("fewer subscribers per channel, and SUBSCRIBE instead of many patterns"),
        "SUBSCRIBE PSUBSCRIBE": tr("fewer channels, and UNSUBSCRIBE for those that it no longer needs"),
        "CLUSTER": tr(
            "one Cluster client that keeps the map of hash slots, and does not fetch it for each request"
        ),
        "COMMAND INFO CLIENT CONFIG": tr("connections that stay open, and to ask less often"),
        " ".join(SCRIPTS).upper(): tr("scripts that do less in one call"),
    }.items()
    for command in commands.split()
}


@rule("slow-commands", "warning", needs=("load",))
def slow_commands(checkup: Checkup) -> Iterator[FindingDraft]:
    for node, _ in checkup.servers:
        command = expensive_command(node)
        if command and node.usage:
            yield _now(checkup, node, node.usage, command)
        elif calls := blocking_calls(node, managed=checkup.spec is not None):
            yield _logged(checkup, node, calls)


def _now(checkup: Checkup, node: Node, usage: Usage, command: CommandTime) -> FindingDraft:
    word = command.word.upper()
    calls = [c for c in recent_slow_commands(node) if c.name == word]
    calls = [c for c in calls if c.seconds_ago < 60] or calls
    subject = _subject(node, calls) if calls else command.title
    if not any(c.key for c in calls) and (keys := _likely_keys(usage, command)):
        subject += tr(", probably on {keys},", keys=keys_text(keys))
    clients = clients_of(calls, node.details.clients) or senders(node, command.name)
    evidence = tr(
        "{subject} takes {share:.0%} of the server's time: {rate} calls/s of {duration}{clients} ({source})",
        subject=subject,
        share=command.share,
        rate=per_second(command.calls_per_second),
        duration=short_time(command.seconds_per_call),
        clients=tr(", from {clients}", clients=clients) if clients else "",
        source="INFO commandstats, SLOWLOG GET" if calls else "INFO commandstats",
    )
    inner = [c for c in own_work(node) if c.name not in CONTAINERS and c.share >= command.share / 3]
    if command.name in CONTAINERS and inner:
        evidence += tr(
            ". Much of that is {command}, {rate} calls/s",
            command=inner[0].title,
            rate=per_second(inner[0].calls_per_second),
        )
        word = inner[0].title if inner[0].seconds_per_call >= 0.001 else word
    if word == "PUBLISH" and channels_text(usage):
        evidence += f"; {channels_text(usage)}"
    if command.work < command.share / 2:
        evidence += tr(
            ". The host makes it worse: the command got only {share:.0%} of a processor", share=command.work
        )
    blocked = node.details.blocked or (command.share >= 0.8 and command.seconds_per_call >= 1)
    return FindingDraft(node.name, evidence, _fix(checkup, node, word), severity="error" if blocked else None)


def _likely_keys(usage: Usage, command: CommandTime) -> Sequence[KeyUse]:
    """Returns the keys in use that fit the command: the largest of its type, or the hottest for a script."""
    if command.name in CONTAINERS:
        return usage.hot_keys[:3] or usage.large_keys[:1]
    fitting = [k for k in usage.large_keys if fits(k, command)]
    return [k for k in fitting if (k.size or 0) * 2 >= (fitting[0].size or 0)][:3]


def _logged(checkup: Checkup, node: Node, calls: list[SlowCommand]) -> FindingDraft:
    last_s = min(c.seconds_ago for c in calls)
    times = (
        tr(
            "{count} times, up to {longest}, the last",
            count=len(calls),
            longest=short_time(max(c.seconds for c in calls)),
        )
        if calls[1:]
        else tr("once,")
    )
    clients = clients_of(calls, node.details.clients)
    evidence = tr(
        "{subject} blocked all other clients for {seconds:.1f} s in the last {period}: {times} "
        "{ago} ago{clients} (SLOWLOG GET)",
        subject=_subject(node, calls),
        seconds=sum(c.seconds for c in calls),
        period=duration(RECENT_S),
        times=times,
        ago=duration(round(last_s)),
        clients=tr(", from {clients}", clients=clients) if clients else "",
    )
    if inner := _slow_part(node, calls):
        evidence += tr(". Much of that is {subject}", subject=_subject(node, inner))
    return FindingDraft(
        node.name,
        evidence,
        _fix(checkup, node, (inner or calls)[0].name),
        severity="error" if node.details.blocked else None,
        past=not node.details.blocked and (last_s > 60 or len(calls) < 3),
    )


def _slow_part(node: Node, calls: Sequence[SlowCommand]) -> list[SlowCommand]:
    """Returns the calls of the command that took most of the time of these scripts or transactions, if there is one."""
    if calls[0].name.lower() not in CONTAINERS:
        return []
    times = {call.at - late for call in calls for late in range(int(call.seconds) + 2)}
    inside = (c for c in recent_slow_commands(node) if c.at in times and c.name.lower() not in CONTAINERS)
    groups = by_key((c.name, c) for c in inside if cost(node, c) != "cheap").values()
    return next((g for g in groups if 2 * sum(c.seconds for c in g) >= sum(c.seconds for c in calls)), [])


def _subject(node: Node, calls: Sequence[SlowCommand]) -> str:
    """Returns the command with the pattern, script or keys that took most of its time."""
    details: Counter[str] = Counter()
    keys: Counter[bytes] = Counter()
    for call in calls:
        details[call.detail] += round(call.seconds * 1000) + 1
        keys[call.key] += round(call.seconds * 1000) + 1
    text = f"{calls[0].name} {details.most_common(1)[0][0]}".strip()
    sizes = node.usage.slow_keys if node.usage else {}
    names = [key for key, ms in keys.most_common(3) if key and ms * 5 >= max(keys.values())]
    if names:
        used = [sizes.get(name, KeyUse(name, "SLOWLOG")) for name in names]
        text = tr("{command} on {keys}", command=text, keys=keys_text(used))
    if calls[0].name == "KEYS":
        text = tr("{command} on {count:,} keys", command=text, count=node.keys)
    arguments = max(c.arguments for c in calls)
    return (
        tr("{command} with up to {arguments:,} arguments", command=text, arguments=arguments)
        if arguments > 100
        else text
    )


def _fix(checkup: Checkup, node: Node, command: str) -> Fix:
    if command.lower() in MOVES_KEYS:
        return MOVE_FEWER_KEYS
    if command == "DEBUG":
        return tr("stop the program that sends DEBUG")
    advice = tr(
        "change the application to use {alternative}",
        alternative=_ALTERNATIVES.get(command, tr("smaller portions of the data")),
    )
    if command != "KEYS" or checkup.spec or (node.live_view and node.live_view.engine.version.major < 6):
        return advice
    users = [c.get("user", "default") for c in node.details.clients if c.get("cmd") == "keys"]
    commands = change_user_commands(checkup, node, users[0] if users else "default", "-keys")
    return tr("{advice}. To refuse KEYS until then:", advice=advice), *commands
