"""The errors of applications on a server before 6.2, which counts none.

CLIENT LIST has a connection's last command even if the server refused it, and INFO commandstats counts only the
commands that ran (``processCommand`` in server.c). The server's state then says which error the client got.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence

from redkeep.doctor.registry import FindingDraft
from redkeep.doctor.rulehelpers.commands import explain_command
from redkeep.doctor.rulehelpers.unknowncommands import unknown_commands_finding
from redkeep.messages import tr
from redkeep.messages.lists import listed
from redkeep.model.doctor.checkup import Checkup, Node, number
from redkeep.model.doctor.usage import Connection, Usage
from redkeep.model.engine.commands import commands_in
from redkeep.model.finding import Severity
from redkeep.model.typed.sizes import duration
from redkeep.observe.usage.clients import client_groups, recent_clients
from redkeep.observe.usage.servertime import own_work

#: Fewer calls than this between the two readings might be typed by hand.
_MIN_CALLS = 2
#: A client that was refused within this time probably still tries.
_NOW_S = 5
#: A full server frees the buffers of refused writes, so it reports a little less than its limit.
_FULL = 0.95


def uncounted_errors(checkup: Checkup, node: Node) -> Iterator[FindingDraft]:
    if not node.counts_no_errors or not (usage := node.usage) or "calls" in node.details.refused:
        return
    if refused := _refused_clients(node, usage):
        yield _refusal(checkup, node, refused)
    # A connection that has sent nothing also has the last command NULL, but is as idle as it is old.
    if unknown := [
        c for c in recent_clients(node, ["NULL"], _NOW_S) if number(c.get("age")) > number(c.get("idle")) + 1
    ]:
        evidence = tr(
            "{clients} send commands that this server does not have (CLIENT LIST)", clients=_names(unknown)
        )
        yield unknown_commands_finding(checkup, node, evidence)
    calls = {command.name: round(command.calls_per_second * usage.seconds) for command in own_work(node)}
    if calls.get("evalsha", 0) >= _MIN_CALLS and usage.second.get("number_of_cached_scripts") == "0":
        yield FindingDraft(
            node.name,
            tr(
                "NOSCRIPT: EVALSHA ran {count} times, but the server has no script (INFO)",
                count=calls["evalsha"],
            ),
            tr("let the application send its script again (EVAL or SCRIPT LOAD) when it gets this error"),
            tr(
                "A restart, a failover or SCRIPT FLUSH has removed the scripts, and the application "
                "does not load them again."
            ),
        )
    logins = usage.rise("cmdstat_auth", "calls") - usage.own_calls.get("auth", 0)
    has_users = any(entry.reason == "auth" for entry in node.details.acl_log)  # refusals.py names those
    only_logs_in = not calls.keys() - {"auth", "client", "hello"} and not checkup.spec
    if logins >= 2 * _MIN_CALLS and only_logs_in and not has_users:
        visit = checkup.visit(node)
        yield FindingDraft(
            node.name,
            tr(
                "AUTH ran {count} times in {duration}, and no command followed (INFO commandstats)",
                count=int(logins),
                duration=duration(round(usage.seconds, 1)),
            ),
            tr("remove the password from that application, or give the server that password")
            if visit and visit.allows_anonymous
            else tr("give the password to that application"),
            tr("An application probably sends a password that this server does not have."),
        )


def _names(clients: Sequence[Connection]) -> str:
    return listed(client_groups(clients), 3)


def _refused_clients(node: Node, usage: Usage) -> list[Connection]:
    """Returns the connections whose last command did not run: never, or not between the readings, when it was sent."""
    commands = commands_in("@read") | commands_in("@write") | commands_in("@scripting")
    return [
        client
        for client in recent_clients(node, commands)
        if not {"x", "b"} & set(client.get("flags", ""))  # queued after MULTI, or waiting
        if not usage.now(field := f"cmdstat_{client['cmd']}", "calls")
        or (number(client.get("idle")) + 1.5 < usage.seconds and not usage.rise(field, "calls"))
        # A replica also counts the writes of its primary.
        or (node.info.get("slave_read_only") == "1" and client["cmd"] in commands_in("@write"))
    ]


def _refusal(checkup: Checkup, node: Node, clients: Sequence[Connection]) -> FindingDraft:
    idle = min(number(client.get("idle")) for client in clients)
    evidence = tr(
        "{clients} sent {commands} {ago} ago, and the server did not run it (CLIENT LIST, INFO commandstats)",
        clients=_names(clients),
        commands=listed((client["cmd"].upper() for client in clients), 3),
        ago=duration(idle),
    )
    writes = all(client["cmd"] in commands_in("@write") for client in clients)
    code, why, fix = _likely_error(checkup, node, writes=writes)
    is_outage = idle <= _NOW_S and code in ("READONLY", "OOM", "MISCONF", "NOREPLICAS")
    severity: Severity = "error" if is_outage else "warning"
    return FindingDraft(node.name, f"{code}: " + evidence, fix, why, severity, code=code, past=idle > _NOW_S)


def _likely_error(checkup: Checkup, node: Node, *, writes: bool) -> tuple[str, str, tuple[str, ...]]:
    """Returns the error's code, its cause and the fix."""
    info, visit = node.info, checkup.visit(node)
    causes = tr("the causes of this error, and their fixes:")
    if node.cluster:
        why = tr(
            "An application uses a client without Cluster support, and gets this error for most of its keys."
        )
        return "MOVED", why, (tr("switch the client library to Cluster mode (RedisCluster, ClusterClient)"),)
    if writes and info.get("slave_read_only") == "1":
        why = tr(
            "Applications that write to this address get: READONLY You can't write against a read only replica."
        )
        fix = tr("let that application ask for the current primary, or give it the primary's address")
        return "READONLY", why, (fix,)
    if writes and 0 < number(info.get("maxmemory")) * _FULL <= number(info.get("used_memory")):
        why = tr("The memory in use is above maxmemory, at least for moments.")
        return "OOM", why, (causes, explain_command("memory-full"))
    if writes and "err" in (info.get("rdb_last_bgsave_status"), info.get("aof_last_write_status")):
        return (
            "MISCONF",
            tr("The server cannot save its data."),
            (causes, explain_command("persistence-failing")),
        )
    if writes and number(info.get("min_slaves_good_slaves"), 1 << 30) < number(
        node.setting("min-slaves-to-write")
    ):
        why = tr("Fewer replicas are in sync than min-replicas-to-write requires.")
        return "NOREPLICAS", why, (causes, explain_command("server-refuses"))
    if any(entry.reason in ("command", "key") and entry.seconds_ago < 60 for entry in node.details.acl_log):
        why = tr("The user of an application may not run a command, or may not use a key.")
        return "NOPERM", why, (tr("change the application, or give its user that permission"),)
    if visit and not visit.allows_anonymous:
        why = tr("An application probably sends commands without logging in.")
        return "NOAUTH", why, (tr("give the password to that application"),)
    fix = tr("the application's log has the text of the error. Correct that command")
    return "ERR", tr("Commands have wrong arguments, or scripts fail."), (fix,)
