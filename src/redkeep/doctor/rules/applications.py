"""Rules on what applications do to healthy servers: errors, slow commands, and flushes."""

from __future__ import annotations

from collections.abc import Iterator

from redkeep.doctor.registry import FindingDraft, Fix, rule
from redkeep.doctor.rulehelpers.commands import change_user_commands, set_and_save
from redkeep.model.checkup import Checkup, Node, number
from redkeep.model.finding import Command, by_key, listed
from redkeep.model.nodedetails import FLUSH
from redkeep.model.sizes import duration
from redkeep.model.topology import NodeView
from redkeep.planning.hostfiles.acl import GATE, REPLICATION, SENTINEL

#: Fewer errors than this might come from a command that was typed by hand.
_MIN_ERRORS = 10
#: Connection pools check their connections about every 30 s, so a ``timeout`` below this risks closing them.
_MIN_TIMEOUT_S = 60
#: Maximum fraction of commands that get MOVED. Cluster clients rarely get it, and other clients get it for most keys.
_MAX_MOVED_SHARE = 0.1
#: Maximum age of slow log entries and refused logins that are reported.
_RECENT_S = 900


@rule("application-errors", "warning")
def application_errors(checkup: Checkup) -> Iterator[FindingDraft]:
    yield from _ignored_redirects(checkup)
    for node, view in checkup.servers:
        if (count := node.error_count("CROSSSLOT")) >= _MIN_ERRORS:
            yield FindingDraft(
                node.name,
                f"CROSSSLOT: {count} commands were refused since the server started (INFO errorstats)",
                "give keys that belong together the same part in braces, such as {user:7}:cart and {user:7}:name",
                why="In a Cluster, the keys of one command must be in one hash slot.",
            )
        yield from _slow_readers(checkup, node, view)
        yield from _wrong_passwords(node)
        if 0 < (idle := number(node.setting("timeout"))) < _MIN_TIMEOUT_S:
            yield FindingDraft(
                node.name,
                f"timeout {idle}: connections are closed after {idle} s without a command (CONFIG GET)",
                set_and_save(checkup, node, "timeout", "0"),
                why="Applications keep connections open to use them again, and then get: connection closed by server.",
            )


def _ignored_redirects(checkup: Checkup) -> Iterator[FindingDraft]:
    connections = [number(view.info.get("total_connections_received")) for _, view in checkup.servers]
    moved = {}
    for (node, view), own_connections in zip(checkup.servers, connections, strict=True):
        # Subtract the redirects that redis-cli -c might have followed. Each costs one connection here and one elsewhere.
        ignored = node.error_count("MOVED") - min(own_connections, sum(connections) - own_connections)
        if ignored >= max(_MIN_ERRORS, number(view.info.get("total_commands_processed")) * _MAX_MOVED_SHARE):
            moved[node.name] = node.error_count("MOVED")
    if moved:
        yield FindingDraft(
            listed(moved),
            f"MOVED: {sum(moved.values())} commands were sent to the wrong server (INFO errorstats)",
            "switch the client library to Cluster mode (RedisCluster, ClusterClient)",
            why="An application uses a client without Cluster support, and gets this error for most of its keys.",
        )


def _slow_readers(checkup: Checkup, node: Node, view: NodeView) -> Iterator[FindingDraft]:
    """Reports clients that an output buffer limit disconnected. Possible replicas are left to the rule resync-loop."""
    count = number(view.info.get("client_output_buffer_limit_disconnections"))
    words = (node.setting("client-output-buffer-limit") or "").split()
    # The setting has this form, with limits in bytes: normal 0 0 0 ... pubsub 33554432 8388608 60
    limit = next((number(words[i + 1]) for i, word in enumerate(words[:-1]) if word == "pubsub"), 0)
    if not count or not limit or number(view.info.get("sync_full")) > len(view.replicas):
        return
    larger_mib = max(128, limit * 4 // 1024**2)
    yield FindingDraft(
        node.name,
        f"{count} clients were disconnected because they read too slowly (client_output_buffer_limit_disconnections "
        f"of INFO); the limit for subscribers is {limit // 1024**2} MiB",
        (
            "raise the output buffer limit for subscribers, and find out why the application reads slowly:",
            set_and_save(
                checkup, node, "client-output-buffer-limit", f"pubsub {larger_mib}mb {larger_mib // 4}mb 60"
            ),
        ),
        why="Subscribers lose all messages until they are connected again, and no error reports that.",
    )


def _wrong_passwords(node: Node) -> Iterator[FindingDraft]:
    logins = [
        entry for entry in node.details.acl_log if entry.reason == "auth" and entry.seconds_ago < _RECENT_S
    ]
    if (count := sum(login.count for login in logins)) < _MIN_ERRORS:
        return
    last = min(logins, key=lambda login: login.seconds_ago)
    fix = f"give the application at {last.host} the password of the user {last.user}"
    why = "An application there has a wrong or an old password, or an attacker tries passwords."
    if last.user in (REPLICATION, SENTINEL, GATE):
        fix = f"find out what connects from {last.host}. Ignore this if that host was removed or repaired just now"
        why = "A server or Sentinel there has an old password, or an attacker tries passwords."
    evidence = (
        f"WRONGPASS: {count} logins were refused, the last {duration(last.seconds_ago)} ago: user {last.user}, from "
        f"{listed(login.host for login in logins)} (ACL LOG)"
    )
    yield FindingDraft(node.name, evidence, fix, why)


#: Minimum total time that a slow command must have blocked the server within ``_RECENT_S``.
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
def slow_commands(checkup: Checkup) -> Iterator[FindingDraft]:
    for node, _ in checkup.servers:
        by_name = by_key((c.name, c) for c in node.details.slowlog if c.seconds_ago < _RECENT_S)
        calls = max(by_name.values(), key=lambda calls: sum(c.seconds for c in calls), default=[])
        if (total := sum(c.seconds for c in calls)) < _BLOCKED_S:
            continue
        name = calls[0].name
        fix: Fix = f"change the application to use {_ALTERNATIVES.get(name, 'smaller portions of the data')}"
        if name == "KEYS" and not checkup.spec:
            fix = (
                f"{fix}. To refuse KEYS until then:",
                *change_user_commands(checkup, node, "default", "-keys"),
            )
        yield FindingDraft(
            node.name,
            f"{name} blocked all other clients for {total:.1f} s in the last {duration(_RECENT_S)}: {len(calls)} "
            f"time{'s' if len(calls) > 1 else ''}, up to {max(c.seconds for c in calls) * 1000:.0f} ms, from "
            f"{listed(c.host for c in calls)} (SLOWLOG GET)",
            fix,
        )


@rule("data-flushed", "info")
def data_flushed(checkup: Checkup) -> Iterator[FindingDraft]:
    """Reports FLUSHALL and FLUSHDB. It is an error only if the server is still empty, because most flushes clear a cache."""
    for node, view in checkup.primaries:
        flushes = [c for c in (*node.details.recent_flushes, *node.details.slowlog) if c.name in FLUSH]
        last = min(flushes, key=lambda command: command.seconds_ago, default=None)
        if not node.details.flush_count or (view.keys and (last is None or last.seconds_ago > _RECENT_S)):
            continue
        last_flush = "by a client that has disconnected"
        if last:
            last_flush = f"by {last.name} {duration(last.seconds_ago)} ago from {last.host}"
        yield FindingDraft(
            node.name,
            f"all keys were deleted, {last_flush}; {node.details.flush_count} times since the server started (INFO "
            "commandstats, CLIENT LIST, SLOWLOG)",
            _flush_fix(checkup, node),
            severity="info" if view.keys else "error",
        )


def _flush_fix(checkup: Checkup, node: Node) -> Fix:
    if checkup.spec:
        return (
            "if you need the keys, restore a backup (redkeep restore). To deny flushes to applications, write "
            "`application: {deny: [flushall, flushdb]}` into the deployment file, then run redkeep apply",
            Command("redkeep backup list"),
        )
    return (
        "if you need the keys, do not restart the server: redkeep explain data-flushed shows how to recover them. "
        "To deny flushes to applications from now on:",
        *change_user_commands(checkup, node, "default", "-flushall", "-flushdb"),
    )
