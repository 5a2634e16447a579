"""Clients that fail while they open a connection. Most are gone when the check looks, so this goes by counters."""

from __future__ import annotations

from collections.abc import Iterator

from redkeep.doctor.registry import FindingDraft
from redkeep.doctor.rulehelpers.nodetraffic import NodeTraffic
from redkeep.doctor.rulehelpers.pasterrors import MIN_ERRORS, RECENT_S
from redkeep.messages import tr
from redkeep.messages.lists import listed
from redkeep.model.doctor.checkup import Checkup, Node, number
from redkeep.model.doctor.usage import Usage
from redkeep.model.typed.sizes import duration
from redkeep.observe.usage.clients import client_groups

#: The first message of TLS is longer than this, and has no line end that a server would see.
_MIN_HELLO_BYTES = 100
#: Another Sentinel sends at least this many commands a second for each primary: PING and its hello.
_PEER_COMMANDS_PER_S = 1.3
#: A look by Redkeep gets at most this many errors from a Sentinel for each command that is answered.
_OWN_ERRORS_PER_ANSWER = 3


def failed_openings(checkup: Checkup, node: Node) -> Iterator[FindingDraft]:
    yield from _unread_greetings(node)
    if usage := node.usage:
        yield from _missing_database(node, usage)
        yield from _needless_password(checkup, node, usage)


def _unread_greetings(node: Node) -> Iterator[FindingDraft]:
    waiting = [
        c
        for c in node.details.clients
        if c.get("cmd") == "NULL" and number(c.get("qbuf")) >= _MIN_HELLO_BYTES and number(c.get("idle")) > 1
        if not number(c.get("argv-mem")) and not number(c.get("tot-cmds"))
    ]
    if waiting and node.setting("port") != "0":
        yield FindingDraft(
            node.name,
            tr(
                "{clients} sent bytes that are no command, and have waited for {duration} (CLIENT LIST)",
                clients=listed(client_groups(waiting), 3),
                duration=duration(max(number(c.get("idle")) for c in waiting)),
            ),
            tr(
                "switch TLS off in that application (redis://, not rediss://), replica or Sentinel, or give it "
                "a port with TLS"
            ),
            tr("A client probably starts TLS on a port without TLS, and waits until its timeout."),
        )


def _missing_database(node: Node, usage: Usage) -> Iterator[FindingDraft]:
    if node.live_view and node.live_view.cluster:
        fix = tr("give that application database 0: a Cluster has no other, unless it is set up for more")
    else:
        fix = tr(
            "give that application a database number below {count}, or raise the setting databases",
            count=node.setting("databases") or 16,
        )
    why = tr("It asks for a database that does not exist. If it ignores the error, it works in database 0.")
    now, ever = (read("cmdstat_select", "failed_calls") for read in (usage.rise, usage.now))
    yield from _finding(node, usage, "SELECT", int(now), int(ever), fix, why)


def _needless_password(checkup: Checkup, node: Node, usage: Usage) -> Iterator[FindingDraft]:
    if not ((visit := checkup.visit(node)) and visit.allows_anonymous):
        return
    now, ever = (
        int(read("cmdstat_auth", "failed_calls") - read("errorstat_WRONGPASS"))
        - NodeTraffic(checkup, node, since_start=since_start).refused_logins
        for read, since_start in ((usage.rise, False), (usage.now, True))
    )
    fix = tr("remove the password from that application, or give the server that password")
    why = tr("A client sends a password, but the server has none. Most libraries then close the connection.")
    yield from _finding(node, usage, "AUTH", now, ever, fix, why)


def _finding(
    node: Node, usage: Usage, command: str, now: int, ever: int, fix: str, why: str
) -> Iterator[FindingDraft]:
    if ever < MIN_ERRORS and now < 2:
        return
    uptime = usage.now("uptime_in_seconds")
    evidence = tr(
        "{command} has failed {count} times in the {uptime} since the server's start, {now} times during this "
        "check (INFO commandstats)",
        command=command,
        count=ever,
        uptime=duration(uptime),
        now=max(0, now),
    )
    is_old = now <= 0 and uptime >= RECENT_S
    yield FindingDraft(node.name, evidence, fix, why, "info" if is_old else None, past=now <= 0)


def unanswered_at_sentinel(node: Node, usage: Usage) -> int:
    """Returns how many connections since this Sentinel's start got nothing but errors, at least."""
    of_peers = _PEER_COMMANDS_PER_S * sum(
        number(c.get("age")) - number(c.get("idle"))
        for c in node.details.clients
        if c.get("name", "").startswith("sentinel-") and c.get("cmd") != "NULL"
    )
    answered = max(0, usage.now("total_commands_processed") - of_peers)
    errors = usage.now("total_error_replies") - _OWN_ERRORS_PER_ANSWER * answered
    return int(max(0, min(errors, usage.now("total_connections_received") - answered)))
