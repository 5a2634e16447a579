"""Rules on load that no single slow command explains: a hot key or shard, large values, a server at its limit."""

from __future__ import annotations

from collections.abc import Iterator

from redkeep.doctor.registry import FindingDraft, Fix, rule
from redkeep.doctor.rulehelpers.nodetraffic import MOVE_FEWER_KEYS, MOVES_KEYS, NodeTraffic
from redkeep.doctor.rulehelpers.usagetexts import (
    channels_text,
    fits,
    from_text,
    keys_text,
    measured,
    per_second,
    top_command,
)
from redkeep.messages import tr, tr_in
from redkeep.messages.lists import listed
from redkeep.model.doctor.checkup import Checkup, Node
from redkeep.model.doctor.usage import KeyUse, Usage
from redkeep.model.grouping import by_key
from redkeep.model.slots import key_slot
from redkeep.model.typed.sizes import human
from redkeep.observe.usage.bottlenecks import (
    SATURATED,
    expensive_command,
    heavy_traffic,
    is_loaded,
    is_starved,
)
from redkeep.observe.usage.clients import senders
from redkeep.observe.usage.servertime import (
    CONTAINERS,
    busy_share,
    categories,
    changes_per_second,
    commands_per_second,
    own_work,
    traffic,
)
from redkeep.observe.usage.shards import Outlier, outliers

_SPREAD_KEY = tr(
    "read the key less often: keep its value in the application for a second, or read from replicas. If it is "
    "written, split it into several keys. If it is a lock, wait between attempts"
)


def _hottest(usage: Usage) -> tuple[KeyUse, ...]:
    """Returns the few keys that get at least half of the accesses; none if the load is spread."""
    keys = tuple(k for k in usage.hot_keys[:3] if (k.share or 0) >= 0.15)
    return keys if sum(k.share or 0 for k in keys) >= 0.5 else ()


def _frequent_commands(node: Node) -> str:
    commands = sorted(own_work(node), key=lambda c: -c.calls_per_second)
    frequent = [c for c in commands[:3] if c.calls_per_second * 5 >= commands[0].calls_per_second]
    clients = next(filter(None, (from_text(node, c) for c in frequent)), "")
    return listed(f"{c.title} {per_second(c.calls_per_second)}/s" for c in frequent) + clients


@rule("hot-key", "warning", needs=("load",))
def hot_key(checkup: Checkup) -> Iterator[FindingDraft]:
    """A queue is one key by design, so lists and streams are reported only on a server at its limit."""
    hot_shards = {o.node for o in checkup.cached(outliers) if o.resource == "commands"}
    for node, usage in measured(checkup):
        keys = _hottest(usage)
        if not keys or not is_loaded(usage) or node.name in hot_shards or expensive_command(node):
            continue
        is_queue = any(k.type in ("list", "stream") for k in keys)
        if is_starved(usage) or (is_queue and busy_share(usage) < SATURATED):
            continue
        yield FindingDraft(
            node.name,
            tr(
                "most commands use {keys}: {commands}. The server is {busy:.0%} "
                "busy (INFO commandstats, {source})",
                keys=keys_text(keys),
                commands=_frequent_commands(node),
                busy=busy_share(usage),
                source=keys[0].source,
            ),
            _SPREAD_KEY,
            severity=None if busy_share(usage) >= 0.25 or node.keys >= 100 else "info",
        )


#: Commands that take a job from a queue -> the form that waits for one.
_TAKES_A_JOB = {
    **{name: f"B{name.upper()}" for name in ("lpop", "rpop", "rpoplpush", "lmove", "lmpop")},
    **{name: f"B{name.upper()}" for name in ("zpopmin", "zpopmax", "zmpop")},
    "xreadgroup": "XREADGROUP ... BLOCK",
    "spop": tr("a list and BLPOP"),
}
#: A worker that pauses for 100 ms when it finds no job sends ten requests a second.
_POLLS_PER_S = 500


@rule("busy-polling", "warning", needs=("load",))
def busy_polling(checkup: Checkup) -> Iterator[FindingDraft]:
    """A request that finds a job counts as a change."""
    for node, usage in measured(checkup):
        commands = own_work(node)
        polls = sorted((c for c in commands if c.name in _TAKES_A_JOB), key=lambda c: -c.calls_per_second)
        rate = sum(c.calls_per_second for c in polls)
        if rate < max(_POLLS_PER_S, 10 * changes_per_second(usage)):
            continue
        script = next((c for c in commands if c.name in CONTAINERS and c.calls_per_second * 10 >= rate), None)
        advice = tr(
            "let the workers wait for a job with {command}, or pause when they find none",
            command=_TAKES_A_JOB[polls[0].name],
        )
        source = from_text(node, polls[0])
        if script and not source:
            advice, source = (
                tr("let the workers pause when they find no job"),
                tr(" in {script}{clients}", script=script.title, clients=from_text(node, script)),
            )
        yield FindingDraft(
            node.name,
            tr(
                "{rate} requests a second find their queue empty: {commands}{source}. "
                "The server is {busy:.0%} busy (INFO commandstats, INFO persistence)",
                rate=per_second(rate),
                commands=listed(c.title for c in polls),
                source=source,
                busy=busy_share(usage),
            ),
            (
                tr("{advice}. This shows the queue:", advice=advice),
                top_command(checkup, node, "--sample", "3"),
            ),
        )


@rule("server-busy", "warning", needs=("load",))
def server_busy(checkup: Checkup) -> Iterator[FindingDraft]:
    for node, usage in measured(checkup):
        commands, busy = own_work(node), busy_share(usage)
        defragments = bool(usage.now("active_defrag_running"))
        tools = "scan" in usage.own_commands and commands_per_second(usage) < 5000
        # On a shared host, a server is at its limit long before it has a whole processor.
        waiting = usage.pressure.waiting if usage.pressure and busy >= 0.1 and not is_starved(usage) else 0.0
        if busy + waiting < SATURATED or tools or expensive_command(node) or not (commands or defragments):
            continue
        of_nodes = NodeTraffic(checkup, node).has_most_commands
        if of_nodes and not any(c.name in MOVES_KEYS for c in commands):
            continue  # the rules on replication name the node that keeps connecting
        waits = (
            tr(", and waits for a processor {share:.0%} of the time", share=min(waiting, 1 - busy))
            if waiting
            else ""
        )
        evidence = tr(
            "the server is {busy:.0%} busy{waits}: {commands}",
            busy=busy,
            waits=waits,
            commands=_frequent_commands(node) or tr("no commands"),
        )
        advice = tr("send fewer commands, or several in one pipeline; or spread the keys over more shards")
        advice += tr(", or move other programs to another host") if waiting else ""
        misses, hits = usage.rise("keyspace_misses"), usage.rise("keyspace_hits")
        if misses > 9 * hits:
            evidence += tr("; nearly all reads find no key")
        if defragments:
            evidence += tr("; active defragmentation is running")
            advice = tr("lower active-defrag-cycle-max, or {advice}", advice=advice)
        if usage.channels:
            evidence += f"; {channels_text(usage)}"
        if 0 < len(usage.hot_keys) <= 3:
            evidence += tr("; always in use: {keys}", keys=keys_text(usage.hot_keys))
        fix = (
            tr("{advice}. This counts the accesses to each key:", advice=advice),
            top_command(checkup, node, "--sample", "3"),
        )
        yield FindingDraft(
            node.name,
            tr("{evidence} (INFO cpu, INFO commandstats)", evidence=evidence),
            MOVE_FEWER_KEYS if of_nodes else fix,
        )


@rule("large-values", "warning", needs=("load",))
def large_values(checkup: Checkup) -> Iterator[FindingDraft]:
    for node, usage in measured(checkup):
        commands, direction = own_work(node), heavy_traffic(usage)
        if not direction or not commands or any("O" in c.get("flags", "") for c in node.details.clients):
            continue
        rate, kind = traffic(usage)[direction == "replies"], "read" if direction == "replies" else "write"
        fitting = [c for c in commands if categories(c.name) & {kind, "pubsub"}]
        command = (fitting or commands)[0]
        if command.name in MOVES_KEYS:
            continue
        evidence = tr(
            "{direction} take {size}/s, most likely of {command}",
            direction=tr("replies") if direction == "replies" else tr("requests"),
            size=human(int(rate)),
            command=command.title,
        )
        fix: Fix = tr("store smaller values: compress them, split them, or keep a copy in the application")
        clients = senders(node, command.name)
        source = (
            tr("; {command} comes from {clients}", command=command.title, clients=clients) if clients else ""
        )
        logged = [k for k in usage.large_keys if k.source == "COMMANDLOG"]
        large = logged or [k for k in usage.large_keys if fits(k, command)] or usage.large_keys
        if "pubsub" in categories(command.name):
            evidence += f" ({channels_text(usage)})" if channels_text(usage) else ""
            fix = tr(
                "publish smaller messages, or to channels with fewer subscribers: each subscriber gets its own copy"
            )
        elif keys := [k for k in large[:3] if (k.size or 0) * 2 >= (large[0].size or 0)]:
            evidence += tr(" on {keys}", keys=keys_text(keys))
            source = tr(", from {clients}", clients=keys[0].clients) if keys[0].clients else source
        else:
            fix = tr("{fix}. This shows the keys:", fix=fix), top_command(checkup, node, "--sample", "3")
        yield FindingDraft(
            node.name,
            tr("{evidence}{source} (INFO stats)", evidence=evidence, source=source),
            fix,
        )


@rule("hot-shard", "warning", needs=("load",))
def hot_shard(checkup: Checkup) -> Iterator[FindingDraft]:
    """Uneven memory and traffic are left to the rules that name the large key."""
    uneven = by_key((o.node, o) for o in checkup.cached(outliers) if o.resource in ("commands", "keys"))
    for node, usage in measured(checkup):
        found = [o for o in uneven.get(node.name, ()) if o.resource == "commands" or usage.crowded_slot]
        if found and not NodeTraffic(checkup, node).has_most_commands:
            yield _hot_shard(checkup, node, usage, found)


def _hot_shard(checkup: Checkup, node: Node, usage: Usage, found: list[Outlier]) -> FindingDraft:
    units = {"commands": tr_in("unit", "commands/s"), "keys": tr_in("unit", "keys")}
    amounts = [
        tr(
            "{amount:,.0f} {unit}, and the others {others:,.0f} on average",
            amount=o.amount,
            unit=units[o.resource],
            others=o.others,
        )
        for o in found
    ]
    by_commands = found[0].resource == "commands"
    evidence = tr("this shard has {amounts}", amounts="; ".join(amounts))
    slot, keys = usage.crowded_slot, _hottest(usage) or usage.hot_keys
    fix: Fix = tr("find the keys that get the commands:"), top_command(checkup, node, "--sample", "3")
    if by_commands and 0 < len(keys) <= 3:
        evidence += tr(
            ". Always in use: {keys}, in slot {slots}",
            keys=keys_text(keys),
            slots=listed(key_slot(k.name) for k in keys),
        )
        fix = tr("{advice}. Resharding cannot split one key", advice=_SPREAD_KEY)
    elif slot:
        tag = tr("the hash tag {tag}", tag=slot.tag) if slot.tag else tr("one hash tag")
        evidence += (
            tr(". Slot {slot} has {keys:,} keys, with {tag}", slot=slot.slot, keys=slot.keys, tag=tag)
            if slot.keys
            else tr(". Slot {slot} has most of the keys, with {tag}", slot=slot.slot, tag=tag)
        )
        fix = tr(
            "replace {tag} by one with many values, such as the ID of a user, or remove the braces. Resharding "
            "cannot split one slot",
            tag=tag,
        )
    if by_commands:
        evidence += tr(". Commands: {commands}", commands=_frequent_commands(node))
    return FindingDraft(node.name, tr("{evidence} (INFO of each shard)", evidence=evidence), fix)
