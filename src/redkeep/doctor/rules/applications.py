"""Rules on what applications do to healthy servers: errors, slow commands, and flushes."""

from __future__ import annotations

from collections.abc import Iterator

from redkeep.doctor.rulehelpers.commands import cli, save_users, set_and_save
from redkeep.doctor.rulehelpers.registry import Fix, Issue, rule
from redkeep.model.checkup import FLUSH, Checkup, Node, number
from redkeep.model.finding import Command, by_key, listed
from redkeep.model.sizes import duration
from redkeep.model.topology import NodeView
from redkeep.planning.hostfiles.acl import GATE, REPLICATION, SENTINEL

#: Fewer errors than this may come from a command that was typed by hand.
_MIN_ERRORS = 10
#: Connection pools check their connections about every 30 s, so a shorter timeout is a risk.
_MIN_TIMEOUT_S = 60
#: Cluster-aware clients are rarely redirected; other clients are redirected for most keys.
_MAX_MOVED_SHARE = 0.1


@rule("application-errors", "warning")
def application_errors(checkup: Checkup) -> Iterator[Issue]:
    yield from _ignored_redirects(checkup)
    for node, view in checkup.servers:
        if (count := _errors(view, "CROSSSLOT")) >= _MIN_ERRORS:
            yield _error_issue(
                node,
                f"CROSSSLOT: {count} commands were refused",
                "In a Cluster, the keys of one command must be in one hash slot.",
                "give keys that belong together the same part in braces, such as {user:7}:cart and {user:7}:name",
            )
        if cut := number(view.info.get("client_output_buffer_limit_disconnections")):
            yield from _slow_readers(checkup, node, view, cut)
        yield from _wrong_passwords(node)
        if 0 < (idle := number(node.setting("timeout"))) < _MIN_TIMEOUT_S:
            yield Issue(
                node.name,
                f"timeout {idle}: connections are closed after {idle} s without a command (CONFIG GET)",
                set_and_save(checkup, node, "timeout", "0"),
                why="Applications keep connections open to use them again, and then get: connection closed by server.",
            )


def _ignored_redirects(checkup: Checkup) -> Iterator[Issue]:
    connections = [number(view.info.get("total_connections_received")) for _, view in checkup.servers]
    moved = {}
    for (node, view), own in zip(checkup.servers, connections, strict=True):
        # redis-cli -c follows each redirect: it closes its connection here, and opens one to another node
        ignored = _errors(view, "MOVED") - min(own, sum(connections) - own)
        if ignored >= max(_MIN_ERRORS, number(view.info.get("total_commands_processed")) * _MAX_MOVED_SHARE):
            moved[node.name] = _errors(view, "MOVED")
    if moved:
        yield Issue(
            listed(moved),
            f"MOVED: {sum(moved.values())} commands were sent to the wrong server (INFO errorstats)",
            "switch the client library to Cluster mode (RedisCluster, ClusterClient)",
            why="An application uses a client without Cluster support, and gets this error for most of its keys.",
        )


def _errors(view: NodeView, code: str) -> int:
    return number(view.info.get(f"errorstat_{code}", "").removeprefix("count="))


def _error_issue(node: Node, evidence: str, why: str, fix: Fix) -> Issue:
    return Issue(node.name, f"{evidence} since the server started (INFO errorstats)", fix, why=why)


def _slow_readers(checkup: Checkup, node: Node, view: NodeView, count: int) -> Iterator[Issue]:
    """Reports clients disconnected by an output buffer limit, unless they may be replicas (see resync-loop)."""
    if number(view.info.get("sync_full")) > len(view.replicas):
        return
    limits = (node.setting("client-output-buffer-limit") or "").split()
    limit = next((limits[i + 1] for i, word in enumerate(limits[:-1]) if word == "pubsub"), "")
    if not number(limit):
        return
    larger = max(128, number(limit) * 4 // 1024**2)
    yield Issue(
        node.name,
        f"{count} clients were disconnected because they read too slowly "
        "(client_output_buffer_limit_disconnections of INFO); "
        f"the limit for subscribers is {number(limit) // 1024**2} MiB",
        (
            "raise the output buffer limit for subscribers, and find out why the application reads slowly:",
            cli(
                checkup,
                node,
                "CONFIG",
                "SET",
                "client-output-buffer-limit",
                f"pubsub {larger}mb {larger // 4}mb 60",
            ),
            cli(checkup, node, "CONFIG", "REWRITE"),
        ),
        why="Subscribers lose all messages until they are connected again, and no error reports that.",
    )


def _wrong_passwords(node: Node) -> Iterator[Issue]:
    refused = [r for r in node.details.acl_log if r.reason == "auth" and r.seconds_ago < _RECENT_S]
    if sum(login.count for login in refused) < _MIN_ERRORS:
        return
    last = min(refused, key=lambda login: login.seconds_ago)
    fix = f"give the application at {last.host} the password of the user {last.user}"
    why = "An application there has a wrong or an old password, or an attacker tries passwords."
    if last.user in (REPLICATION, SENTINEL, GATE):
        fix = f"nothing, if {last.host} was removed or repaired just now. Otherwise, find out what connects from there"
        why = "A server or Sentinel there has an old password, or an attacker tries passwords."
    yield Issue(
        node.name,
        f"WRONGPASS: {sum(login.count for login in refused)} logins were refused, the last {duration(last.seconds_ago)} "
        f"ago: user {last.user}, from {listed(login.host for login in refused)} (ACL LOG)",
        fix,
        why=why,
    )


#: Maximum age of slow log entries and refused logins that are reported.
_RECENT_S = 900
#: Minimum total time that a slow command must have blocked the server in that period.
_BLOCKED_S = 1.0

#: Alternatives to commands whose run time grows with the number of keys or elements.
_ALTERNATIVES = {
    "KEYS": "SCAN, which reads keys in batches",
    "SMEMBERS": "SSCAN",
    "HGETALL": "HSCAN, or HMGET with the fields that are needed",
    "DEL": "UNLINK, which frees the memory in the background",
    "FLUSHALL": "FLUSHALL ASYNC",
    "FLUSHDB": "FLUSHDB ASYNC",
}


@rule("slow-commands", "warning")
def slow_commands(checkup: Checkup) -> Iterator[Issue]:
    for node, _ in checkup.servers:
        by_name = by_key((c.name, c) for c in node.details.slowlog if c.seconds_ago < _RECENT_S)
        if not by_name:
            continue
        name, calls = max(by_name.items(), key=lambda item: sum(c.seconds for c in item[1]))
        if (total := sum(c.seconds for c in calls)) < _BLOCKED_S:
            continue
        yield Issue(
            node.name,
            f"{name} blocked all other clients for {total:.1f} s in the last {duration(_RECENT_S)}: {len(calls)} "
            f"time{'s' if len(calls) > 1 else ''}, up to {max(c.seconds for c in calls) * 1000:.0f} ms, from "
            f"{listed(dict.fromkeys(c.host for c in calls))} (SLOWLOG GET)",
            _slow_command_fix(checkup, node, name),
        )


@rule("data-flushed", "info")
def data_flushed(checkup: Checkup) -> Iterator[Issue]:
    """An error only if the server is still empty, because most flushes just clear a cache."""
    for node, view in checkup.primaries:
        details = node.details
        if not details.flush_count:
            continue
        known = [c for c in (*details.recent_flushes, *details.slowlog) if c.name in FLUSH]
        last = min(known, key=lambda command: command.seconds_ago, default=None)
        if view.keys and (last is None or last.seconds_ago > _RECENT_S):
            continue
        by = (
            f"{last.name} {duration(last.seconds_ago)} ago from {last.host}"
            if last
            else "by a client that has disconnected"
        )
        yield Issue(
            node.name,
            f"all keys were deleted, {by}; {details.flush_count} times since the server started (INFO "
            "commandstats, CLIENT LIST, SLOWLOG)",
            _flush_fix(checkup, node),
            severity="info" if view.keys else "error",
        )


def _flush_fix(checkup: Checkup, node: Node) -> Fix:
    if checkup.spec:
        return (
            "if you need the keys, restore a backup (redkeep restore). To deny flushes to applications: application: {deny: "
            "[flushall, flushdb]} in the deployment file, then run redkeep apply",
            Command("redkeep backup list"),
        )
    return (
        "if you need the keys, do not restart the server: redkeep explain data-flushed shows how to recover them. "
        "To deny flushes to applications from now on:",
        cli(checkup, node, "ACL", "SETUSER", "default", "-flushall", "-flushdb"),
        save_users(checkup, node),
    )


def _slow_command_fix(checkup: Checkup, node: Node, name: str) -> Fix:
    better = _ALTERNATIVES.get(name, "smaller portions of the data")
    if name != "KEYS" or checkup.spec:
        return f"change the application to use {better}"
    return (
        f"change the application to use {better}. To refuse {name} until then:",
        cli(checkup, node, "ACL", "SETUSER", "default", "-keys"),
        save_users(checkup, node),
    )
