"""The rule that compares the clients of each node with those that it should have.

Writes that a replica refuses are in ``serverrefuses.py``, and clients that ignore MOVED in ``refusals.py``.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence

from redkeep.doctor.registry import FindingDraft, rule
from redkeep.doctor.rulehelpers.commands import set_and_save
from redkeep.doctor.rulehelpers.nodetraffic import NodeTraffic
from redkeep.doctor.rulehelpers.openings import unanswered_at_sentinel
from redkeep.doctor.rulehelpers.pasterrors import RECENT_S
from redkeep.doctor.rulehelpers.usagetexts import measured, per_second
from redkeep.messages import tr
from redkeep.messages.lists import listed
from redkeep.model.doctor.checkup import Checkup, Node, number
from redkeep.model.doctor.usage import OWN_NAME, Connection, Usage
from redkeep.model.engine.commands import commands_in
from redkeep.model.typed.sizes import duration
from redkeep.observe.usage.clients import client_groups, is_application, recent_clients
from redkeep.observe.usage.servertime import (
    own_work,
)
from redkeep.observe.usage.summary import replaced_primaries
from redkeep.planning.hostfiles.acl import ENDPOINT, GATE, WATCH

#: Fewer commands than this between the two readings might be typed by hand.
_MIN_COMMANDS = 10
#: A look by Redkeep causes up to this number of errors at a Sentinel. The handshake of a library causes fewer.
_ERRORS_PER_CONNECTION = 15
#: How libraries ask a Sentinel for the primary.
_QUESTIONS = tuple(
    f"sentinel|{name}"
    for name in ("masters", "primaries", "get-master-addr-by-name", "get-primary-addr-by-name")
)


@rule("misdirected-clients", "warning")
def misdirected_clients(checkup: Checkup) -> Iterator[FindingDraft]:
    for node, _ in checkup.sentinels:
        yield from _at_sentinel(checkup, node)
    yield from _only_at_sentinels(checkup)
    for node, view in checkup.replicas:
        if not view.cluster and (primary := checkup.primary_of(node)):
            yield from _at_replica(checkup, node, primary)
    for old, new in replaced_primaries(checkup).items():
        writers = recent_clients(checkup.by_name[old], commands_in("@write"))
        if writers and checkup.sentinels_of(checkup.by_name[new]):
            evidence = tr(
                "{clients} still write here, but {new} has become the primary (CLIENT LIST)",
                clients=_names(writers),
                new=new,
            )
            yield FindingDraft(old, evidence, _use_primary(new))
    for node, usage in measured(checkup):
        yield from _in_other_database(node, usage)
    yield from _unknown_replicas(checkup)


def _names(clients: Sequence[Connection]) -> str:
    return listed(client_groups(clients), 3)


def _use_primary(primary: Node | str) -> str:
    return tr(
        "let that application ask for the current primary, or give it the address of {primary}",
        primary=primary,
    )


def _at_sentinel(checkup: Checkup, node: Node) -> Iterator[FindingDraft]:
    """A Sentinel counts its errors, but not by command. A client that only connects also has the last command NULL."""
    if not (usage := node.usage):
        return
    errors, opened = usage.rise("total_error_replies"), usage.rise("total_connections_received")
    answered = usage.rise("total_commands_processed") - sum(usage.own_calls.values())
    clients = recent_clients(node, ["NULL"])
    keeps_trying = any(number(c.get("age")) > number(c.get("idle")) + 1 for c in clients)
    refuses = keeps_trying and errors
    errors -= NodeTraffic(checkup, node).errors_of_sentinels
    unexplained = errors - opened * _ERRORS_PER_CONNECTION >= (2 if clients else _MIN_COMMANDS + answered)
    never_answered = min(errors, opened) >= max(_MIN_COMMANDS, answered + 1)
    fix = tr(
        "switch the client library to Sentinel mode, with the name {names} and, if they have one, the Sentinels' password",
        names=listed(entry.name for entry in (node.live_view.monitored if node.live_view else ())),
    )
    why = tr("An application takes this Sentinel for a server (unknown command), or cannot log in.")
    if refuses or unexplained or never_answered:
        yield FindingDraft(
            node.name,
            tr(
                "this Sentinel refuses {rate} commands a second{clients}. It stores no keys (INFO stats, CLIENT LIST)",
                rate=per_second(usage.rate("total_error_replies")),
                clients=tr(" from {clients}", clients=_names(clients)) if clients else "",
            ),
            fix,
            why,
        )
    elif not checkup.spec and (count := unanswered_at_sentinel(node, usage)) >= _MIN_COMMANDS:
        uptime = usage.now("uptime_in_seconds")
        evidence = tr(
            "at least {count} connections got only errors in the {uptime} since this Sentinel's start (INFO stats)",
            count=count,
            uptime=duration(uptime),
        )
        is_old = errors <= 0 and uptime >= RECENT_S
        yield FindingDraft(node.name, evidence, fix, why, "info" if is_old else None, past=errors <= 0)


def _only_at_sentinels(checkup: Checkup) -> Iterator[FindingDraft]:
    """A wrong name of the primary is no error at a Sentinel. The library just asks again."""
    servers = [node for node, _ in checkup.servers]
    if not servers or any(node.live_view is None for node in checkup.nodes):
        return
    for node in servers:
        visitors = (*node.details.clients, *(node.usage.new_clients if node.usage else ()))
        if not node.usage or "clients" in node.details.refused or any(map(_is_at_work, visitors)):
            return
        if any(
            node.usage.rise(f"cmdstat_{name}", "calls")
            for name in commands_in("@read") | commands_in("@write")
        ):
            return
    asking = {
        node.name: clients
        for node, _ in checkup.sentinels
        if (clients := [c for c in recent_clients(node, _QUESTIONS, 1) if _is_at_work(c)])
    }
    if asking:
        yield FindingDraft(
            listed(asking),
            tr(
                "{clients} ask the Sentinels for a primary, but no application works on any server (CLIENT LIST)",
                clients=_names([client for clients in asking.values() for client in clients]),
            ),
            tr(
                "check that the application asks for the name {names}, and that it can reach {addresses}",
                names=listed(entry.name for _, entry in checkup.monitored),
                addresses=listed(entry.address for _, entry in checkup.monitored),
            ),
            tr("A client that finds no primary of that name, or cannot reach it, asks again and again."),
        )


def _is_at_work(client: Connection) -> bool:
    """Leaves out Redkeep, and what it runs on the hosts."""
    is_own = client.get("name", "").startswith(OWN_NAME) or client.get("user") in (ENDPOINT, GATE, WATCH)
    return is_application(client) and not is_own


def _at_replica(checkup: Checkup, node: Node, primary: Node) -> Iterator[FindingDraft]:
    if node.info.get("slave_read_only") == "0":
        writers = recent_clients(node, commands_in("@write"), 3600)
        if writers or number(node.info.get("slave_expires_tracked_keys")):
            yield FindingDraft(
                node.name,
                tr(
                    "this replica accepts writes from {clients}: replica-read-only is no (CLIENT LIST, INFO)",
                    clients=_names(writers) or tr("a client"),
                ),
                (
                    _use_primary(primary),
                    tr("then copy the keys that only this replica has, and let it refuse writes:"),
                    set_and_save(checkup, node, "slave-read-only", "yes"),
                ),
                tr("These writes reach no other server, and the next full sync deletes them."),
            )
    others = (other for other in checkup.shard_of(primary) if other is not node)
    subscribed = [
        n for n in others if any("P" in c.get("flags", "") and is_application(c) for c in n.details.clients)
    ]
    if subscribed and (
        publishers := NodeTraffic(checkup, node).of_applications(recent_clients(node, ["publish"]))
    ):
        evidence = tr(
            "{clients} publish on this replica, so the subscribers of {nodes} get none of it (CLIENT LIST)",
            clients=_names(publishers),
            nodes=listed(subscribed),
        )
        yield FindingDraft(node.name, evidence, _use_primary(primary))


def _in_other_database(node: Node, usage: Usage) -> Iterator[FindingDraft]:
    """Finds readers and workers in an empty database, while what others write is read by no client."""
    rates = {command.name: command.calls_per_second for command in own_work(node)}
    readers = []
    if usage.rise("keyspace_misses") >= _MIN_COMMANDS and not usage.rise("keyspace_hits"):
        readers = recent_clients(node, commands_in("@read"))
    elif rates.keys() & {"lpush", "rpush"} and not rates.keys() & {
        "lpop",
        "rpop",
        "ltrim",
        "rpoplpush",
        "lmove",
    }:
        readers = recent_clients(node, commands_in("@blocking") & commands_in("@list"))
    used = {number(c.get("db")) for c in readers}
    written = {
        number(c.get("db")) for c in recent_clients(node, commands_in("@write") - commands_in("@blocking"))
    }
    if used and node.databases and not used & {*node.databases, *written}:
        yield FindingDraft(
            node.name,
            tr(
                "{clients} read database {empty}, which is empty. The keys are in database {filled} (CLIENT LIST, INFO)",
                clients=_names(readers),
                empty=listed(sorted(used)),
                filled=listed(node.databases),
            ),
            tr("if they should find those keys, give readers and writers the same database number"),
        )


def _unknown_replicas(checkup: Checkup) -> Iterator[FindingDraft]:
    """Only a deployment file says which replicas there should be."""
    if not checkup.spec or checkup.migration or checkup.steps or len(checkup.answering) < len(checkup.nodes):
        return
    for node, view in checkup.primaries:
        unknown = [r.address for r in view.replicas if r.address.port and not checkup.at(r.address)]
        if unknown and len(view.replicas) > len(checkup.replicas_of(node)):
            yield FindingDraft(
                node.name,
                tr(
                    "the replica {replicas} is not in the deployment file (INFO replication)",
                    replicas=listed(unknown),
                ),
                tr("if you did not set it up, stop it and change the passwords"),
                tr("That server gets a copy of all data."),
                "info",
            )
