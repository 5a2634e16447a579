"""The rule on servers that are reachable but refuse commands: BUSY, DENIED, LOADING, NOREPLICAS and others."""

from __future__ import annotations

import re
from collections.abc import Iterator, Sequence

from redkeep.doctor.registry import FindingDraft, Fix, rule
from redkeep.doctor.rulehelpers.commands import (
    EXPORT_NEW,
    NEW,
    NEW_PASSWORD,
    by_hand_advice,
    cli,
    container_cli,
    explain_command,
    on_host,
    set_now,
    why_no_rewrite,
)
from redkeep.doctor.rulehelpers.downnodes import down_replicas
from redkeep.doctor.rulehelpers.migratedaway import blocked_by_migration, is_migrated_away
from redkeep.doctor.rulehelpers.minreplicas import fewer_replicas_fix, lacks_replicas, required_replicas
from redkeep.doctor.rulehelpers.ownservers import restore_by_apply
from redkeep.doctor.rulehelpers.promotion import replace_primary_fix
from redkeep.doctor.rulehelpers.risingerrors import clients_of, rising_evidence
from redkeep.doctor.rulehelpers.sentinelgroups import sentinel_nodes
from redkeep.doctor.rulehelpers.startadvice import overwrite_warning
from redkeep.messages import tr, tr_in, trn
from redkeep.messages.lists import listed
from redkeep.messages.text import Command
from redkeep.model.advice import Run
from redkeep.model.doctor.checkup import Checkup, Node, number
from redkeep.model.engine.commands import commands_in
from redkeep.model.finding import Severity
from redkeep.model.topology import NodeView
from redkeep.model.typed.sizes import duration
from redkeep.observe.usage.errorreplies import rising


@rule("server-refuses", "error")
def server_refuses(checkup: Checkup) -> Iterator[FindingDraft]:
    moved = [node for node in checkup.nodes if is_migrated_away(checkup, node)]
    yield from map(blocked_by_migration, moved)
    names = {node.name for node in moved}
    yield from (draft for draft in _refusals(checkup) if draft.subject not in names)


def _refusals(checkup: Checkup) -> Iterator[FindingDraft]:
    protected_sentinels = []
    for node in checkup.nodes:
        reply = checkup.error_reply(node, *_ERROR_MEANINGS)
        if reply.startswith("DENIED") and node in sentinel_nodes(checkup):
            protected_sentinels.append(node)
        elif reply:
            fix = _refusal_fix(checkup, node, reply)
            yield FindingDraft(
                node.name, reply.partition(". ")[0], fix, why=_ERROR_MEANINGS[reply.split()[0]]
            )
    if protected_sentinels:
        yield _protected_sentinels(checkup, protected_sentinels)
    for node, _ in checkup.servers:
        yield from _paused(checkup, node)
    for node, view in checkup.replicas:
        yield from _readonly_errors(checkup, node, view)
    for node, view in checkup.primaries:
        yield from _too_few_replicas(checkup, node, view)


#: The errors with which a server may answer PING (``processCommand`` in server.c), and what each means for users.
_ERROR_MEANINGS = {
    "BUSY": tr("A script or function is still running. Until it ends, no other client gets an answer."),
    "DENIED": tr(
        "The server has no password, so protected mode allows only local clients. Remote replicas and "
        "applications are refused."
    ),
    "LOADING": tr(
        "The server has started and is loading its data from disk. Applications get this error until that is done."
    ),
    "MASTERDOWN": tr(
        "This replica has lost its primary, and replica-serve-stale-data is no. Applications that read here get "
        "this error."
    ),
}


def _refusal_fix(checkup: Checkup, node: Node, reply: str) -> Fix:
    promotion_fix = replace_primary_fix(checkup, node)
    if reply.startswith("LOADING"):
        show_eta = Command(cli(checkup, node, "INFO", "persistence") + " | grep loading_eta")
        if not promotion_fix:
            return tr("wait; this shows how many seconds are left:"), show_eta
        return (
            tr("this shows how many seconds are left:"),
            show_eta,
            tr(
                "when the primary has loaded its files, its replicas copy that data, which might be older than theirs. So "
                "promote a replica, unless its link broke before the restart (master_link_down_since_seconds):"
            ),
            *promotion_fix,
        )
    if reply.startswith("DENIED"):
        return _first_password_fix(checkup, node)
    if reply.startswith("MASTERDOWN"):
        return (
            tr(
                "bring its primary back (see host-down or replication-broken). To allow reads of stale data until then:"
            ),
            set_now(checkup, node, "replica-serve-stale-data", "yes"),
        )
    return _busy_fix(checkup, node, reply, promotion_fix)


def _busy_fix(checkup: Checkup, node: Node, reply: str, promotion_fix: Sequence[str]) -> Fix:
    kill = cli(checkup, node, "FUNCTION" if "FUNCTION KILL" in reply else "SCRIPT", "KILL")
    # A restart is safe if Redkeep manages the server: gate/main.sh, run before each start, protects the replicas' data.
    if checkup.spec:
        return (
            tr(
                "stop the script. If it has written data, the reply is UNKILLABLE, and the server must restart. Writes "
                "that are neither on a replica nor on disk are then lost:"
            ),
            Command("if " + kill + " | grep UNKILLABLE; then"),
            cli(checkup, node, "SHUTDOWN", "NOSAVE"),
            Command(Run("apply") + "; fi"),
        )
    if not promotion_fix:
        advice = tr("if the reply is UNKILLABLE, the script has written data:")
        return tr("stop the script:"), kill, advice, explain_command("server-refuses")
    return (
        tr(
            "stop the script. If it has written data, the reply is UNKILLABLE, and these commands promote a replica:"
        ),
        Command("if " + kill + " | grep UNKILLABLE; then"),
        *(line for line in promotion_fix if isinstance(line, Command)),
        Command("fi"),
        *(line for line in promotion_fix if not isinstance(line, Command)),
        tr(
            "stop {node} (SHUTDOWN NOSAVE) only after the promotion: {warning}",
            node=node,
            warning=overwrite_warning(),
        ),
    )


def _send_locally(checkup: Checkup, node: Node, printf: str) -> Command:
    """Sends the output of ``printf`` from the node's own host, because protected mode refuses remote clients."""
    if node.container:
        return container_cli(checkup, node, stdin=printf)
    return Command(f"{printf} | " + on_host(checkup, node, f"redis-cli -h 127.0.0.1 -p {node.address.port}"))


def _first_password_fix(checkup: Checkup, node: Node) -> Fix:
    """Returns commands that set a first password. They use one connection, because a second one would need the password."""
    if checkup.spec:
        return restore_by_apply()
    # A server that refuses the check has not shown its modules and users.
    is_safe = node.live_view is not None and not why_no_rewrite(node)
    save = "CONFIG REWRITE\\n" if is_safe else ""
    pipe = f"printf 'CONFIG SET requirepass %s\\n{save}' {NEW}"
    by_hand = tr(
        "to keep that after a restart, write `{line}` into its configuration", line="requirepass NEW"
    )
    if node.container:
        by_hand = by_hand_advice(node, "requirepass NEW")
    replicas = [
        container_cli(checkup, n, stdin=f"printf 'CONFIG SET masterauth %s\\n' {NEW}")
        if n.container
        else Command(cli(checkup, n, "CONFIG", "SET", "masterauth") + f" {NEW}")
        for n, _ in checkup.replicas_of(node)
    ]
    return (
        tr("set a password on the server, and give it to its replicas and applications:"),
        NEW_PASSWORD,
        _send_locally(checkup, node, pipe),
        *([] if is_safe else [by_hand]),
        *replicas,
        EXPORT_NEW,
    )


def _protected_sentinels(checkup: Checkup, nodes: list[Node]) -> FindingDraft:
    """The fix gives all Sentinels the same password, because a Sentinel sends its own password to the others."""
    commands = "SENTINEL CONFIG SET sentinel-pass %s\\nACL SETUSER default >%s\\nSENTINEL FLUSHCONFIG\\n"
    pipe = f"printf '{commands}' {NEW} {NEW}"
    return FindingDraft(
        listed(nodes),
        tr("DENIED: these Sentinels run in protected mode"),
        restore_by_apply()
        if checkup.spec
        else (
            tr(
                "give all Sentinels the same password, each on its own host (before 6.2: write requirepass into their "
                "files, and restart them). Then give it to the applications as their Sentinel password:"
            ),
            NEW_PASSWORD,
            *(_send_locally(checkup, node, pipe) for node in sentinel_nodes(checkup)),
        ),
        about=nodes,
        why=tr(
            "They have no password, so they accept only local clients. They cannot vote for a failover, and remote "
            "applications cannot ask them for the primary."
        ),
    )


#: Shorter pauses are ignored: a switchover causes them.
_SHORT_PAUSE_MS = 5000


def _paused(checkup: Checkup, node: Node) -> Iterator[FindingDraft]:
    """Reports a long CLIENT PAUSE. Valkey shows it in INFO since 8.1."""
    left_ms = number(node.info.get("paused_timeout_milliseconds"))
    if left_ms > _SHORT_PAUSE_MS and node.info.get("paused_reason") == "client_pause":
        what = tr("all commands") if node.info.get("paused_actions") == "all" else tr("all writes")
        evidence = tr(
            "CLIENT PAUSE: {what} are paused for another {duration} (INFO clients)",
            what=what,
            duration=duration(left_ms / 1000),
        )
        advice = tr("a person or a tool has paused the clients. If the pause is no longer needed:")
        why = tr("Applications get no error and no answer until their timeout.")
        yield FindingDraft(node.name, evidence, (advice, cli(checkup, node, "CLIENT", "UNPAUSE")), why)


#: A client that is still connected, and whose last command within this time was a write, will probably try again.
_RECENT_WRITE_S = 60


def _readonly_errors(checkup: Checkup, node: Node, view: NodeView) -> Iterator[FindingDraft]:
    """Reports writes to a replica that go on. Every failover leaves a few READONLY errors in the counter.

    If the user gave the replica's address, applications might use that address too, so earlier errors are shown as well.
    """
    count, now = node.error_count("READONLY"), rising(node, "READONLY")
    # The target has the user's URLs, such as "redis://HOST:PORT, redis://HOST:PORT".
    is_target = str(node.address) in re.split(", |/", checkup.target)
    if view.cluster or not (now or (count and is_target)):
        return
    address = primary.address if (primary := checkup.primary_of(node)) else view.primary
    writers = clients_of(node, commands_in("@write") - {"setrange"}, _RECENT_WRITE_S)
    if now:
        evidence = rising_evidence(node, "READONLY", now, tr("writes were refused"))
    else:
        last = (
            tr("; {writers} tried within {seconds} s", writers=writers, seconds=_RECENT_WRITE_S)
            if writers
            else tr(", none now")
        )
        evidence = tr(
            "READONLY: {count} writes were refused since the server started{last} (INFO errorstats)",
            count=count,
            last=last,
        )
    evidence += tr(". This is a replica of {address}", address=address)
    severity: Severity = "error" if now else "warning" if writers else "info"
    why = tr(
        "Applications that write to this address get: READONLY You can't write against a read only replica."
    )
    if checkup.monitored:
        name = checkup.monitored[0][1].name
        fix = tr(
            "let the applications ask the Sentinels for {name}: they always return the current primary",
            name=name,
        )
        yield FindingDraft(node.name, evidence, fix, why, severity, past=not now, code="READONLY")
    else:
        advice = tr(
            "give the applications the address of the primary: {address}. Only if this server should be the primary "
            "instead (an attacker can make an open server a replica):",
            address=address,
        )
        by_hand: Fix = (advice, cli(checkup, node, "REPLICAOF", "NO", "ONE"))
        managed = tr("give the applications the address of the primary, which {url} prints", url=Run("url"))
        yield FindingDraft(
            node.name,
            evidence,
            managed if checkup.spec else by_hand,
            why,
            severity,
            past=not now,
            code="READONLY",
        )


def _replicas_text(count: int) -> str:
    return trn("{count} replica", "{count} replicas", count)


def _too_few_replicas(checkup: Checkup, node: Node, view: NodeView) -> Iterator[FindingDraft]:
    if lacks_replicas(node):
        wanted = required_replicas(node) if view.config else tr_in("setting", "set")
        good = number(view.info.get("min_slaves_good_slaves"))
        unlinked = [n for n, v in checkup.replicas_of(node) if not v.link_up]
        missing = (*unlinked, *down_replicas(checkup, view))
        advice = tr("start the missing replicas. To accept writes with fewer copies until then:")
        if unlinked:
            advice = tr("fix the finding replication-broken. To accept writes with fewer copies until then:")
        fix: Fix = (advice, *fewer_replicas_fix(checkup, [node], good))
        if checkup.spec and (node.desired_settings or {}).get("min-replicas-to-write", "0") != str(wanted):
            fix = restore_by_apply()
        elif checkup.spec and required_replicas(node) > checkup.spec.replicas:
            advice = tr(
                "the deployment file has too few replicas for its min-replicas-to-write. Lower that setting, then:"
            )
            fix = (advice, Run("apply"))
        yield FindingDraft(
            node.name,
            tr(
                "NOREPLICAS: min-replicas-to-write is {wanted}, but the number of connected, up-to-date replicas is {good} "
                "(INFO replication)",
                wanted=wanted,
                good=good,
            ),
            fix,
            about=(node, *missing),
            why=tr(
                "All writes are refused: the primary needs {replicas}, has {good}.",
                replicas=_replicas_text(required_replicas(node)),
                good=good,
            )
            if view.config
            else tr("All writes are refused until enough replicas are back."),
        )
