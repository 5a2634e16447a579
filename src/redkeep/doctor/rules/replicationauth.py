"""Finds replicas and Sentinels that cannot log in to a server, and primaries that could not after a failover."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterator
from functools import partial

from redkeep.doctor.registry import FindingDraft, Fix, rule
from redkeep.doctor.repairs.replicationrepairs import (
    repair_primary_login,
    repair_replica_login,
    repair_sentinel_login,
)
from redkeep.doctor.rulehelpers.commands import (
    PASSWORD,
    and_save,
    cli,
    explain_command,
    login_user_name,
    save_commands,
    save_role_commands,
    set_now,
    set_on_each,
    why_no_rewrite,
)
from redkeep.doctor.rulehelpers.logins import (
    LoginRefusal,
    RefusedSentinel,
    ReplicaLogin,
    refused_peers,
    refused_sentinels,
    refuses_password,
    replication_login,
    replication_login_error,
    why_login_refused,
)
from redkeep.doctor.rulehelpers.nodetraffic import NodeTraffic
from redkeep.doctor.rulehelpers.ownservers import restore_by_apply
from redkeep.doctor.rulehelpers.sentinelfixes import sentinel_password_fix
from redkeep.doctor.rulehelpers.sentinelgroups import sentinel_nodes
from redkeep.messages import tr
from redkeep.messages.lists import listed
from redkeep.messages.text import Command
from redkeep.model.doctor.checkup import Checkup, Node
from redkeep.model.grouping import by_key
from redkeep.model.topology import NodeView
from redkeep.observe.usage.servertime import REPLICATION
from redkeep.wire.commandlog import without_port


@rule("primary-cannot-rejoin", "error", needs=("config",))
def primary_cannot_rejoin(checkup: Checkup) -> Iterator[FindingDraft]:
    groups: dict[tuple[str, LoginRefusal], list[tuple[Node, Node]]] = defaultdict(list)
    for primary, _ in checkup.primaries:
        login = replication_login(primary)
        if login is None or not checkup.has_replicas(primary):
            continue
        # If no replica answered, test the login on the primary: its replicas usually have the same settings.
        for successor in checkup.shard_of(primary)[1:] or [primary]:
            if reason := why_login_refused(successor, login):
                groups[str(login), reason].append((primary, successor))
                break
    for (login_text, reason), pairs in groups.items():
        primaries = [primary for primary, _ in pairs]
        refused_by = tr("{nodes}, the next primary", nodes=listed(successor for _, successor in pairs))
        if all(successor is primary for primary, successor in pairs):
            refused_by = tr("its replicas could not be asked, but the server itself would refuse this login")
        yield FindingDraft(
            listed(primaries),
            tr(
                "{login} (CONFIG GET masterauth); {refused_by}: {reason}",
                login=login_text,
                refused_by=refused_by,
                reason=reason.text,
            ),
            _login_fix(checkup, primaries, reason),
            repairs=[partial(repair_primary_login, primary) for primary in primaries],
        )


def _login_fix(checkup: Checkup, nodes: list[Node], reason: LoginRefusal) -> Fix:
    if checkup.spec:
        return restore_by_apply()
    if reason.kind == "password-changed":
        return (
            tr("the password was changed on the primary. Put its new password in place of PASSWORD:"),
            *set_on_each(checkup, nodes, "masterauth", "PASSWORD"),
        )
    if reason.kind == "needs-none":
        if any(why_login_refused(other, ReplicaLogin("", "")) for other, _ in checkup.servers):
            return tr("give every server the same requirepass: some have one, and some have none")
        return set_on_each(checkup, nodes, "masterauth", "")
    if reason.kind == "unfit-user":
        return (
            tr("on every server, followed by ACL SAVE (without an aclfile: write that user into its file):")
            if any(map(why_no_rewrite, nodes))
            else tr("on every server, followed by ACL SAVE (without an aclfile: CONFIG REWRITE):"),
            "ACL SETUSER USER on >PASSWORD +psync +replconf +ping",
        )
    if any(not n.setting("port") for n in nodes):  # no port: CONFIG GET was refused
        return set_on_each(checkup, nodes, "masterauth", "PASSWORD")
    fix = [tr("give the server the login that this check used (the password is read from REDISCLI_AUTH):")]
    for node in nodes:
        # The password in REDISCLI_AUTH is valid only for the user that this check logged in as.
        login, user = replication_login(node), login_user_name(checkup, node) or "default"
        if login and (login.user or "default") != user:
            fix.append(set_now(checkup, node, "masteruser", user))
        fix += and_save(
            checkup, node, _set_password_from_env(checkup, node, "masterauth"), "masterauth PASSWORD"
        )
    return fix


@rule("replication-auth", "error", needs=("config",))
def replication_auth(checkup: Checkup) -> Iterator[FindingDraft]:
    groups = by_key(
        ((str(replication_login(node)), reason, view.link_up), (node, primary))
        for node, view in checkup.replicas
        if (primary := checkup.primary_of(node)) and (reason := replication_login_error(checkup, node))
    )
    for (login_text, reason, link_up), pairs in groups.items():
        nodes = [node for node, _ in pairs]
        state = (
            tr("the current link still works, but a reconnect would fail")
            if link_up
            else tr("the link is down")
        )
        yield FindingDraft(
            listed(nodes),
            tr(
                "{login} (CONFIG GET masterauth); its primary {primaries}: {reason}; {state}",
                login=login_text,
                primaries=listed(p for _, p in pairs),
                reason=reason.text,
                state=state,
            ),
            _login_fix(checkup, nodes, reason),
            about=nodes,
            repairs=[partial(repair_replica_login, node, primary) for node, primary in pairs],
        )
    refusals = list(refused_sentinels(checkup))
    reported: list[Node] = []
    for primary, view in checkup.primaries:
        if replicas := _replicas_with_old_password(checkup, primary, view):
            shard = [primary, *replicas]
            reported += shard
            yield FindingDraft(
                primary.name,
                tr(
                    "its password was changed, but not on its replicas: it has no connected replica (INFO replication), and "
                    "{replicas} refused the primary's password (WRONGPASS)",
                    replicas=listed(replicas),
                ),
                _copy_password_fix(checkup, primary, replicas),
                about=shard,
                repairs=[partial(repair_sentinel_login, r) for r in refusals if r.server in shard],
            )
    for same_primary in by_key((r.name, r) for r in refusals if r.server not in reported).values():
        yield _refused_sentinels_finding(checkup, same_primary)
    if peers := list(refused_peers(checkup)):
        yield _refused_peers_finding(checkup, peers)
    with_known_replica = [primary for pairs in groups.values() for _, primary in pairs]
    for node, _ in checkup.servers:
        traffic = NodeTraffic(checkup, node)
        if traffic.refuses_replica and node not in (*reported, *with_known_replica):
            yield _unknown_node_finding(
                checkup,
                node,
                tr("a replica keeps connecting, and is refused for its login or rights (INFO commandstats)"),
                tr(
                    "correct masterauth and masteruser on the replica whose link is down, or the rights of that user:"
                ),
            )
        if traffic.refuses_sentinel and not any(r.server is node for r in refusals):
            yield _unknown_node_finding(
                checkup,
                node,
                tr(
                    "it keeps refusing INFO, PUBLISH and SUBSCRIBE, most likely to a Sentinel (INFO commandstats)"
                ),
                tr("correct auth-pass and auth-user on the Sentinels, or the rights of that user:"),
                _WHY_SENTINELS,
            )


_WHY_SENTINELS = tr(
    "Sentinels that cannot log in regard healthy servers as down. They start needless failovers, or their votes "
    "are missing when a failover is needed."
)
#: Maximum age of the entries of ACL LOG that might be those of a node that keeps trying.
_RECENT_S = 5


def _unknown_node_finding(
    checkup: Checkup, node: Node, evidence: str, advice: str, why: str = ""
) -> FindingDraft:
    """Only the counters of ``node`` show the refused node. With a deployment file, that node is probably not in it."""
    log = (e for e in node.details.acl_log if e.seconds_ago < _RECENT_S and not e.client)
    waiting = (c for c in node.details.clients if c.get("cmd") in REPLICATION and c.get("flags") == "N")
    hosts = listed([*(e.host for e in log), *(without_port(c.get("addr", "")) for c in waiting)], 3)
    fix: Fix = advice, explain_command("replication-auth")
    if hosts:
        evidence += tr("; refused connections come from {hosts}", hosts=hosts)
    if checkup.spec:
        fix = tr(
            "find out what connects from {host}. Ignore this if that host was removed or repaired just now",
            host=hosts or tr("another host"),
        )
    return FindingDraft(node.name, evidence, fix, why, "warning" if checkup.spec else None)


def _refused_peers_finding(checkup: Checkup, refusals: list[RefusedSentinel]) -> FindingDraft:
    fix = [
        tr(
            "give the Sentinels the login that this check used for them (before 6.2: write the same requirepass into "
            "their files, and restart them):"
        )
    ]
    for refusal in refusals:
        set_option = partial(cli, checkup, refusal.sentinel, "SENTINEL", "CONFIG", "SET")
        fix.append(set_option("sentinel-user", login_user_name(checkup, refusal.server) or "default"))
        fix.append(Command(f"{set_option('sentinel-pass')} {PASSWORD}"))
    if not all(r.server.live_view for r in refusals):  # that login would be refused too
        fix = [
            tr(
                "give all Sentinels the same requirepass and sentinel-pass in their files, and restart them one by one"
            )
        ]
    return FindingDraft(
        listed(r.sentinel for r in refusals),
        tr(
            "these Sentinels cannot log in to the Sentinels {others} (last-ok-ping-reply of SENTINEL SENTINELS {name})",
            others=listed(r.server for r in refusals),
            name=refusals[0].name,
        ),
        restore_by_apply() if checkup.spec else list(dict.fromkeys(fix)),
        tr("Sentinels that cannot log in to each other cannot vote for a failover."),
        about=[r.sentinel for r in refusals],
    )


def _replicas_with_old_password(checkup: Checkup, primary: Node, view: NodeView) -> list[Node]:
    """If the primary has lost all its replicas, returns the replicas that refuse the primary's password."""
    login = replication_login(primary)
    if (
        checkup.spec
        or view.replicas
        or not primary.setting("requirepass")
        or login_user_name(checkup, primary)
    ):
        return []
    if login is None or login.user not in ("", "default"):
        return []
    if view.cluster:
        addresses = [n.address for n in view.cluster.nodes if n.primary_id == view.cluster.my_id]
    elif sentinels := checkup.sentinels_of(primary):
        addresses = [address for _, entry in sentinels for address in entry.replicas]
    else:  # a server has a backlog only if it had replicas
        only_primary = len(checkup.primaries) == 1 and view.info.get("repl_backlog_active") == "1"
        addresses = [n.address for n in checkup.nodes if only_primary and n not in sentinel_nodes(checkup)]
    return [n for n in checkup.nodes if n.address in addresses and refuses_password(checkup, n)]


def _copy_password_fix(checkup: Checkup, primary: Node, replicas: list[Node]) -> Fix:
    """Returns commands that give the primary's new password to its replicas and Sentinels."""
    login, set_old = replication_login(primary), tr("first put the old password into the shell variable OLD")
    if login and login.password not in ("", primary.setting("requirepass")):
        set_old = Command("OLD=$(" + cli(checkup, primary, "CONFIG", "GET", "masterauth") + " | tail -1)")
    fix = [
        tr("give the replicas the new password too. Applications that read from replicas will need it:"),
        set_old,
    ]
    for node in replicas:
        for name in ("masterauth", "requirepass"):
            # The last argument is still the new password: the shell expands it before the assignment.
            fix.append(Command(f"REDISCLI_AUTH=${{OLD:?}} {_set_password_from_env(checkup, node, name)}"))
        fix += save_commands(checkup, node)
    fix += [_set_password_from_env(checkup, primary, "masterauth"), *save_role_commands(checkup, primary)]
    sentinels_by_name = by_key((entry.name, node) for node, entry in checkup.sentinels_of(primary))
    for name, sentinels in sentinels_by_name.items():
        fix += sentinel_password_fix(checkup, sentinels, name, primary)
    return fix


def _set_password_from_env(checkup: Checkup, node: Node, name: str) -> Command:
    return Command(f"{cli(checkup, node, 'CONFIG', 'SET', name)} {PASSWORD}")


def _refused_sentinels_finding(checkup: Checkup, refusals: list[RefusedSentinel]) -> FindingDraft:
    sentinels, name, server = [r.sentinel for r in refusals], refusals[0].name, refusals[0].server
    return FindingDraft(
        listed(sentinels),
        tr(
            "these Sentinels cannot log in to {servers}: no valid reply for "
            "{seconds} s (last-ok-ping-reply of SENTINEL MASTER {name})",
            servers=listed(r.server for r in refusals),
            seconds=max(r.last_ok_ms for r in refusals) // 1000,
            name=name,
        ),
        tr(
            "{server} refuses the password of this check too. Repeat the check with its new password",
            server=server,
        )
        if refuses_password(checkup, server) and not checkup.spec
        else sentinel_password_fix(checkup, sentinels, name, server),
        why=_WHY_SENTINELS,
        about=sentinels,
        repairs=[partial(repair_sentinel_login, r) for r in refusals],
    )
