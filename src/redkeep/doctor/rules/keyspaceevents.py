"""The rule that compares ``notify-keyspace-events`` with what clients listen for."""

from __future__ import annotations

import re
from collections.abc import Iterator

from redkeep.doctor.registry import FindingDraft, rule
from redkeep.doctor.rulehelpers.commands import set_on_each
from redkeep.messages import tr
from redkeep.messages.lists import listed
from redkeep.model.doctor.checkup import Checkup, Node, number
from redkeep.model.doctor.usage import counter
from redkeep.model.engine.commands import commands_in
from redkeep.observe.usage.clients import client_groups, recent_clients
from redkeep.observe.usage.servertime import (
    categories,
)

_SETTING = "notify-keyspace-events"
_CHANNEL = re.compile(r"__key(space|event)@([^_]+)__:(.*)", re.DOTALL)
#: The classes of events that the flag A stands for.
_ALL = "g$lshzxetd"
#: Event -> its flag. Other events are named after a command, whose ACL category gives the flag.
_EVENTS = {"expired": "x", "evicted": "e", "new": "n", "keymiss": "m"}
_CATEGORIES = {
    "keyspace": "g",
    "string": "$",
    "list": "l",
    "set": "s",
    "hash": "h",
    "sortedset": "z",
    "stream": "t",
}
#: Seconds between two messages of a Sentinel.
_HELLO_S = 2


@rule("events-not-sent", "warning", needs=("config",))
def events_not_sent(checkup: Checkup) -> Iterator[FindingDraft]:
    for node, _ in checkup.servers:
        if (flags := node.setting(_SETTING)) is None:
            continue
        channels = [match for name in node.details.event_channels if (match := _CHANNEL.fullmatch(name))]
        missing = {match[0]: lack for match in channels if (lack := _missing(flags, match[1], match[3]))}
        has_events = flags or number(node.info.get("expired_keys"))
        if missing:
            evidence = tr("clients listen to {channels}", channels=listed((name[:80] for name in missing), 3))
            yield _enable(checkup, node, evidence, flags, "".join(missing.values()))
        elif channels:
            yield from _wrong_place(checkup, node, channels)
        elif _sends_nothing(flags) and has_events and (listeners := _unserved_listeners(checkup, node)):
            evidence = tr(
                "{clients} probably listen for events of keys: they use PSUBSCRIBE, and no application has published",
                clients=listeners,
            )
            yield _enable(checkup, node, evidence, flags, "KEx")


def _sends_nothing(flags: str) -> bool:
    """The setting needs a kind of channel, K or E, and a class of events."""
    return not set(flags) & set("KE") or not set(flags) - set("KE")


def _missing(flags: str, kind: str, event: str) -> str:
    needed = "K" if kind == "space" else "E"
    if kind == "event":
        needed += _EVENTS.get(event) or "".join(
            f for name, f in _CATEGORIES.items() if name in categories(event)
        )
    if len(needed) == 1 and not flags.strip("KE"):
        needed += "A"
    return "".join(flag for flag in needed if flag not in flags.replace("A", _ALL))


def _unserved_listeners(checkup: Checkup, node: Node) -> str:
    """Names the clients with patterns, if only Sentinels have published. In a Cluster, another node might have."""
    sentinels = sum(
        c.get("name", "").startswith("sentinel-") and "P" in c.get("flags", "") for c in node.details.clients
    )
    hellos = sentinels * (number(node.info.get("uptime_in_seconds")) / _HELLO_S + 1)
    stats = node.details.commandstats
    if not stats or counter(stats, "cmdstat_publish") > hellos or recent_clients(node, ["publish"], 3600):
        return ""
    if node.cluster and any("cmdstat_publish" in n.details.commandstats for n, _ in checkup.servers):
        return ""
    return listed(client_groups(c for c in node.details.clients if number(c.get("psub"))), 3)


def _enable(checkup: Checkup, node: Node, listeners: str, flags: str, missing: str) -> FindingDraft:
    nodes = (
        [n for n, _ in checkup.servers]
        if node.cluster
        else checkup.shard_of(checkup.primary_of(node) or node)
    )
    value = "".join(dict.fromkeys("".join(n.setting(_SETTING) or "" for n in nodes) + missing))
    return FindingDraft(
        node.name,
        tr(
            '{listeners}, but notify-keyspace-events is "{flags}" (CONFIG GET)',
            listeners=listeners,
            flags=flags,
        ),
        set_on_each(checkup, nodes, _SETTING, value),
    )


def _wrong_place(checkup: Checkup, node: Node, channels: list[re.Match[str]]) -> Iterator[FindingDraft]:
    names = listed((match[0][:80] for match in channels), 3)
    if any("*" in match[2] or match[3] == "*" for match in channels):
        yield FindingDraft(
            node.name,
            tr("clients use SUBSCRIBE with a pattern: {channels} (PUBSUB CHANNELS)", channels=names),
            tr("let the application use PSUBSCRIBE"),
        )
        return
    in_use = {
        *node.databases,
        *(number(c.get("db")) for c in recent_clients(node, commands_in("@write"), 3600)),
    }
    if node.databases and not in_use & {number(match[2]) for match in channels}:
        yield FindingDraft(
            node.name,
            tr(
                "clients listen to {channels}, but the keys are in database {filled} (PUBSUB CHANNELS)",
                channels=names,
                filled=listed(node.databases),
            ),
            tr("if they wait for those keys, correct the database number after the @"),
            severity=None if number(node.info.get("expired_keys")) else "info",
        )
    if node.cluster and any(match[1] == "event" for match in channels):
        unheard = [
            primary
            for primary, _ in checkup.primaries
            if not any(n.details.event_channels for n in checkup.shard_of(primary))
        ]
        if unheard:
            yield FindingDraft(
                node.name,
                tr(
                    "clients listen to {channels} here, but not on {nodes} (PUBSUB CHANNELS)",
                    channels=names,
                    nodes=listed(unheard),
                ),
                tr("subscribe on every primary: a node of a Cluster sends only the events of its own keys"),
            )
