"""Words for keys, commands and rates, which the rules on load share."""

from __future__ import annotations

from collections.abc import Iterator, Sequence

from redkeep.doctor.rulehelpers.commands import user_option
from redkeep.messages import joined, tr, tr_in, trn
from redkeep.messages.lists import listed
from redkeep.messages.text import Command
from redkeep.model.advice import Run
from redkeep.model.doctor.checkup import Checkup, Node
from redkeep.model.doctor.usage import KeyUse, Usage
from redkeep.model.typed.sizes import human
from redkeep.model.typed.targets import Target
from redkeep.observe.usage.clients import senders
from redkeep.observe.usage.servertime import CommandTime, categories


def measured(checkup: Checkup) -> Iterator[tuple[Node, Usage]]:
    return ((node, node.usage) for node, _ in checkup.servers if node.usage)


def per_second(rate: float) -> str:
    return f"{rate:,.0f}" if rate >= 10 else f"{rate:.1f}".removesuffix(".0")


def short_time(seconds: float) -> str:
    if seconds >= 1:
        return tr("{seconds:.1f} s", seconds=seconds)
    return (
        tr("{milliseconds:.0f} ms", milliseconds=seconds * 1000)
        if seconds >= 0.01
        else tr("{milliseconds:.2g} ms", milliseconds=seconds * 1000)
    )


def keys_text(keys: Sequence[KeyUse]) -> str:
    """Returns a text such as ``the key cart:7 (hash, 3.0 MiB)``."""

    def described(key: KeyUse) -> str:
        facts = ", ".join(filter(None, [key.type, human(key.size) if key.size else ""]))
        return f"{key.key[:200]} ({facts})" if facts else key.key[:200]

    return trn("the key {keys}", "the keys {keys}", max(1, len(keys)), keys=listed(map(described, keys), 3))


def fits(key: KeyUse, command: CommandTime) -> bool:
    """Whether the command works on keys of this type."""
    return bool(categories(command.name) & ({"sortedset", "geo"} if key.type == "zset" else {key.type}))


def from_text(node: Node, command: CommandTime | None) -> str:
    """Returns `` from CLIENT``; empty if no client was seen to send the command."""
    clients = senders(node, command.name) if command else ""
    return tr(" from {clients}", clients=clients) if clients else ""


def channels_text(usage: Usage) -> str:
    parts = [
        tr("the channel {name} has {count:,} subscribers", name=name, count=count)
        for name, count in usage.channels[:1]
    ]
    if patterns := usage.now("pubsub_patterns"):
        parts.append(
            tr("each message is compared with {patterns:,.0f} patterns of PSUBSCRIBE", patterns=patterns)
        )
    return joined(tr_in("clauses", ", and "), parts)


def top_command(checkup: Checkup, node: Node, *options: str) -> Command:
    return _own_command("top", checkup, node, "--once", *options)


def keys_command(checkup: Checkup, node: Node, *options: str) -> Command:
    return _own_command("keys", checkup, node, *options)


def _own_command(name: str, checkup: Checkup, node: Node, *options: str) -> Command:
    """Returns a Redkeep command for this deployment. It reads a password from REDISCLI_AUTH, as redis-cli does."""
    if checkup.spec:
        return Run(name, *options)
    visit = checkup.visit(node)
    return Run(
        name,
        str(Target(node.address, tls=bool(visit and visit.tls))),
        *user_option(checkup, node),
        *options,
    )
