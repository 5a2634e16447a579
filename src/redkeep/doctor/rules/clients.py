"""Rules on how applications use connections: too many, too short-lived, blocked, or running MONITOR."""

from __future__ import annotations

from collections.abc import Iterator

from redkeep.doctor.registry import FindingDraft, Fix, rule
from redkeep.doctor.rulehelpers.commands import cli, set_and_save
from redkeep.doctor.rulehelpers.nodetraffic import RAISE_MAXCLIENTS, NodeTraffic
from redkeep.doctor.rulehelpers.usagetexts import measured, per_second
from redkeep.messages import tr, trn
from redkeep.messages.lists import listed
from redkeep.model.doctor.checkup import Checkup, Node, number
from redkeep.model.doctor.usage import Usage
from redkeep.model.troubles import threshold
from redkeep.model.typed.sizes import duration, human
from redkeep.observe.usage.clients import IDLE_S, ClientGroup, client_groups, is_application, max_clients
from redkeep.observe.usage.servertime import busy_share, categories, commands_per_second, own_work

#: No pool needs this number of idle connections from one client.
_HUGE_POOL = 1000
#: A client with fewer connections is not suspected of leaking them.
_MIN_LEAK = 100


@rule("too-many-connections", "warning", needs=("load",))
def too_many_connections(checkup: Checkup) -> Iterator[FindingDraft]:
    for node, usage in measured(checkup):
        connected, limit = int(usage.now("connected_clients")), max_clients(node)
        near_limit = connected >= 10 and 0 < limit * threshold("connections-low") <= connected * 100
        groups = client_groups(node.details.clients) if near_limit or connected >= _MIN_LEAK else []
        leaking = next((g for g in groups if _leaks(g, usage, limit)), None)
        if not near_limit and not leaking:
            continue
        evidence = tr("{count:,} connections", count=connected) + (
            tr(", {share:.0%} of maxclients {limit:,}", share=connected / limit, limit=limit) if limit else ""
        )
        if (growth := _growth(usage)) >= 2:
            evidence += tr(", and {rate} more each second", rate=per_second(growth))
        fix: Fix = tr("make the connection pools of the applications smaller, or raise maxclients")
        if not leaking and NodeTraffic(checkup, node).has_most_connections:
            fix = RAISE_MAXCLIENTS
        elif group := leaking or next(iter(groups), None):
            evidence += f": {_group_text(group)}"
            if "P" in group.most_common("flags"):
                fix = _subscribers_fix(checkup, node, group)
            elif leaking or group.idle_for(IDLE_S) * 2 > len(group.members):
                fix = _leak_fix(checkup, node, group)
        yield FindingDraft(node.name, f"{evidence} ({'CLIENT LIST' if groups else 'INFO clients'})", fix)


def _growth(usage: Usage) -> float:
    return usage.rate("connected_clients")


def _leaks(group: ClientGroup, usage: Usage, limit: int) -> bool:
    """Whether the client holds far more connections than it uses, or keeps opening some that it uses only once."""
    count = len(group.members)
    if count < _MIN_LEAK:
        return False
    if group.idle_for(1) >= count * 0.8 and (count >= _HUGE_POOL or 0 < limit <= 2 * count):
        return True
    ages = [number(c.get("age")) for c in group.members if number(c.get("age")) - number(c.get("idle")) <= 1]
    still_opens = len(set(ages)) >= 10 or (len(set(ages)) >= 4 and _growth(usage) >= 5)
    return len(ages) >= count * 0.9 and still_opens and min(ages) <= 60


def _group_text(group: ClientGroup) -> str:
    text = tr("{count:,} are from {group}", count=len(group.members), group=group)
    if idle := group.idle_for(IDLE_S):
        text += tr(
            ", {idle:,} of them idle for up to {duration}",
            idle=idle,
            duration=duration(max(number(c.get("idle")) for c in group.members)),
        )
    if sum("b" in c.get("flags", "") for c in group.members) * 2 > len(group.members):
        return tr("{text}, most blocked in {command}", text=text, command=group.last_command)
    return (
        tr("{text}, last command {command}", text=text, command=group.last_command)
        if group.last_command
        else text
    )


def _subscribers_fix(checkup: Checkup, node: Node, group: ClientGroup) -> Fix:
    user = group.most_common("user")
    return (
        tr(
            "let the application at {address} close the subscriptions that it no longer needs. For relief, disconnect "
            "its user's subscribers; those in use miss messages until they connect again:",
            address=group.address,
        ),
        cli(checkup, node, "CLIENT", "KILL", "TYPE", "pubsub", *(("USER", user) if user else ())),
    )


def _leak_fix(checkup: Checkup, node: Node, group: ClientGroup) -> Fix:
    advice = tr(
        "let the application at {address} share one client or pool, and close what it opens",
        address=group.address,
    )
    exempt = set(group.most_common("flags")) & {
        "P",
        "b",
    }  # the timeout spares subscribers and blocked clients
    if exempt or node.setting("timeout") != "0":
        return advice
    return tr(
        "{advice}. Until then, close connections that are idle for five minutes:", advice=advice
    ), set_and_save(checkup, node, "timeout", "300")


#: New connections per second that are reported. A TLS handshake takes a server about as long as 100 commands.
_CHURN, _TLS_CHURN = 50, 15


@rule("connection-churn", "warning", needs=("load",))
def connection_churn(checkup: Checkup) -> Iterator[FindingDraft]:
    for node, usage in measured(checkup):
        traffic = NodeTraffic(checkup, node)
        opened = usage.rate("total_connections_received") - traffic.new_connections / (usage.seconds or 1)
        visit = checkup.visit(node)
        tls = bool(visit and visit.tls) or node.setting("port") == "0"
        if opened - _growth(usage) < (_TLS_CHURN if tls else _CHURN):
            continue
        groups = client_groups(traffic.of_applications(usage.new_clients))
        clients = tr(" from {clients}", clients=listed(groups, 3)) if groups else ""
        frequent = sorted(own_work(node), key=lambda c: -c.calls_per_second)[:3]
        commands = f" ({listed(c.title for c in frequent)})" if frequent else ""
        yield FindingDraft(
            node.name,
            tr(
                "{opened} new connections a second{clients}{handshake}, for {rate} commands a "
                "second{commands}. The server is {busy:.0%} busy (total_connections_received of INFO, "
                "CLIENT LIST)",
                opened=per_second(opened),
                clients=clients,
                handshake=tr(", each with a TLS handshake") if tls else "",
                rate=per_second(commands_per_second(usage)),
                commands=commands,
                busy=busy_share(usage),
            ),
            tr(
                "keep connections open: create one client or pool when the application starts, not one for each request "
                "(PHP: pconnect)"
            ),
        )


@rule("monitor-running", "warning", needs=("load",))
def monitor_running(checkup: Checkup) -> Iterator[FindingDraft]:
    for node, usage in measured(checkup):
        monitors = [c for c in node.details.clients if "O" in c.get("flags", "")]
        if not monitors:
            continue
        unread, calls = sum(number(c.get("omem")) for c in monitors), commands_per_second(usage)
        evidence = tr(
            "MONITOR runs for {clients}, connected {age} ago, and copies {rate} commands a second",
            clients=listed(client_groups(monitors), 3),
            age=duration(max(number(c.get("age")) for c in monitors)),
            rate=per_second(calls),
        )
        yield FindingDraft(
            node.name,
            evidence
            + (tr("; {unread} of them wait in memory", unread=human(unread)) if unread else "")
            + tr(" (CLIENT LIST)"),
            (
                tr("end MONITOR:"),
                *(cli(checkup, node, "CLIENT", "KILL", "ID", c["id"]) for c in monitors[:5]),
            ),
            severity=None if calls >= 100 or unread else "info",
        )


@rule("clients-blocked", "warning", needs=("load",))
def clients_blocked(checkup: Checkup) -> Iterator[FindingDraft]:
    """Workers that wait for a job in BLPOP or XREAD are normal, unless other commands wait behind that command."""
    for node, usage in measured(checkup):
        blocked = [c for c in node.details.clients if "b" in c.get("flags", "") and is_application(c)]
        stuck = [c for c in blocked if number(c.get("idle")) >= IDLE_S]
        if waiting := [c for c in stuck if c.get("cmd") in ("wait", "waitaof")]:
            why = tr(
                "They wait for more replicas than confirm writes; {count:.0f} are connected",
                count=usage.now("connected_slaves"),
            )
            fix: Fix = tr(
                "start the missing replicas, or give WAIT a smaller number of replicas and a timeout"
            )
        elif waiting := [c for c in stuck if _is_plain_write(c.get("cmd", ""))]:
            why = tr("They wait because writes are paused (CLIENT PAUSE)")
            fix = tr("if no failover is in progress, end the pause:"), cli(checkup, node, "CLIENT", "UNPAUSE")
            if "paused_reason" in usage.second:
                continue  # the rule server-refuses reports it
        elif waiting := [c for c in blocked if _has_queued_commands(c.get("qbuf"))]:
            why = tr("They have further commands waiting behind it on the same connection")
            fix = tr(
                "give each blocking command a connection of its own, not one that the application shares"
            )
        else:
            continue
        group = client_groups(waiting)[0]
        count = trn("{count} connection", "{count} connections", len(waiting))
        yield FindingDraft(
            node.name,
            tr(
                "blocked in {command}: {connections} of {clients}. {why} (CLIENT LIST)",
                command=group.last_command,
                connections=count,
                clients=group,
                why=why,
            ),
            fix,
        )


def _is_plain_write(command: str) -> bool:
    return "write" in categories(command) and "blocking" not in categories(command)


def _has_queued_commands(unread_bytes: str | None) -> bool:
    """Some workers send one more command together with the blocking one, which takes fewer bytes than this."""
    return number(unread_bytes) >= 256
