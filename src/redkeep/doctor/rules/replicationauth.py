"""Rules on replicas, former primaries and Sentinels that cannot log in to a server."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterator

from redkeep.doctor.rulehelpers.commands import cli, save_role, set_on_each, user_of
from redkeep.doctor.rulehelpers.logins import (
    OTHER_PASSWORD,
    ReplicaLogin,
    login_error,
    login_of,
    refusal,
    refused_sentinels,
    refuses_password,
)
from redkeep.doctor.rulehelpers.registry import Issue, rule
from redkeep.doctor.rulehelpers.sentinelfixes import sentinel_password_fix
from redkeep.doctor.rulehelpers.sentinelgroups import sentinel_nodes
from redkeep.model.checkup import Checkup, Node
from redkeep.model.finding import Command, by_key, listed
from redkeep.model.topology import Address, NodeView


@rule("primary-cannot-rejoin", "error", needs=("config",))
def primary_cannot_rejoin(checkup: Checkup) -> Iterator[Issue]:
    grouped: dict[tuple[str, str], list[tuple[Node, Node]]] = defaultdict(list)
    for primary, _ in checkup.primaries:
        login = login_of(primary)
        successors = [node for node, _ in checkup.replicas_of(primary)]
        if login is None:
            continue
        for successor in successors or (
            [primary] if primary.live_view and primary.live_view.replicas else []
        ):
            if reason := refusal(successor, login):
                grouped[str(login), reason].append((primary, successor))
                break
    for (login_words, reason), pairs in grouped.items():
        primaries = [primary for primary, _ in pairs]
        refusing = f"{listed(successor for _, successor in pairs)}, the next primary"
        if all(
            successor is primary for primary, successor in pairs
        ):  # its replicas usually have the same settings
            refusing = "its replicas could not be asked, but the server itself would refuse this login"
        yield Issue(
            listed(primaries),
            f"{login_words} (CONFIG GET masterauth); {refusing}: {reason}",
            _login_fix(checkup, primaries, reason),
        )


def _login_fix(checkup: Checkup, nodes: list[Node], reason: str) -> str | tuple[str, ...]:
    if OTHER_PASSWORD in reason and not checkup.spec:
        return (
            "the password was changed on the primary. Put its new password in place of PASSWORD:",
            *set_on_each(checkup, nodes, "masterauth", "PASSWORD"),
        )
    if "AUTH is an error" in reason:
        if any(refusal(other, ReplicaLogin("", "")) for other, _ in checkup.servers):
            return "give every server the same requirepass: some have one, and some have none"
        return set_on_each(checkup, nodes, "masterauth", "")
    if "has no user" in reason or "switched off" in reason or "may not use" in reason:
        return (
            "on every server, followed by ACL SAVE (without an aclfile: CONFIG REWRITE):",
            "ACL SETUSER USER on >PASSWORD +psync +replconf +ping",
        )
    if checkup.spec or any(not n.setting("port") for n in nodes):
        return set_on_each(checkup, nodes, "masterauth", "PASSWORD")
    return (
        "give the server the login of this check (the password is read from REDISCLI_AUTH):",
        *(line for node in nodes for line in _use_own_login(checkup, node)),
    )


def _use_own_login(checkup: Checkup, node: Node) -> Iterator[Command]:
    """The password in REDISCLI_AUTH is valid only for the user of this check."""
    login, user = login_of(node), user_of(checkup, node) or "default"
    if login and (login.user or "default") != user:
        yield cli(checkup, node, "CONFIG", "SET", "masteruser", user)
    yield Command(
        f'{cli(checkup, node, "CONFIG", "SET", "masterauth")} "$REDISCLI_AUTH" && '
        f"{cli(checkup, node, 'CONFIG', 'REWRITE')}"
    )


@rule("replication-auth", "error", needs=("config",))
def replication_auth(checkup: Checkup) -> Iterator[Issue]:
    grouped: dict[tuple[str, str], list[tuple[Node, Node]]] = defaultdict(list)
    for node, view in checkup.replicas:
        primary, login = checkup.primary_of(node), login_of(node)
        if primary is None or login is None:
            continue
        if reason := login_error(checkup, node):
            state = (
                "the current link still works, but a reconnect would fail"
                if view.link_up
                else "the link is down"
            )
            grouped[f"{login} (CONFIG GET masterauth)", f"{reason}; {state}"].append((node, primary))
    for (login_words, reason), pairs in grouped.items():
        nodes = [node for node, _ in pairs]
        yield Issue(
            listed(nodes),
            f"{login_words}; its primary {listed(primary for _, primary in pairs)}: {reason}",
            _login_fix(checkup, nodes, reason),
            about=tuple(nodes),
        )
    changed = [issue for node, view in checkup.primaries for issue in _changed_password(checkup, node, view)]
    yield from changed
    yield from _sentinel_auth_issues(checkup, [node for issue in changed for node in issue.about])


def _changed_password(checkup: Checkup, primary: Node, view: NodeView) -> Iterator[Issue]:
    """Reports a primary that has lost its replicas, if they refuse the password that it accepts."""
    login, password = login_of(primary), primary.setting("requirepass")
    if checkup.spec or view.replicas or not password or login is None or user_of(checkup, primary):
        return
    watching = [(s, e) for s, v in checkup.sentinels for e in v.monitored if checkup.at(e.address) is primary]
    if view.cluster:
        addresses = [n.address for n in view.cluster.nodes if n.primary_id == view.cluster.my_id]
    elif watching:
        addresses = [address for _, entry in watching for address in entry.replicas]
    else:  # a server has a backlog only if it had replicas
        alone = len(list(checkup.primaries)) == 1 and view.info.get("repl_backlog_active") == "1"
        addresses = [n.address for n in checkup.nodes if alone and n not in sentinel_nodes(checkup)]
    replicas = [n for n in checkup.nodes if n.address in addresses and refuses_password(checkup, n)]
    if not replicas or login.user not in ("", "default"):
        return
    new = '"$REDISCLI_AUTH"'
    old = (
        Command(f"OLD=$({cli(checkup, primary, 'CONFIG', 'GET', 'masterauth')} | tail -1)")
        if login.password not in ("", password)
        else "first put the old password into the shell variable OLD"
    )
    fix = ["give the replicas the new password too. Applications that read there then need it:", old]
    for node in replicas:
        # the shell expands the argument before it sets the variable
        fix += [
            Command(f"REDISCLI_AUTH=$OLD {cli(checkup, node, 'CONFIG', 'SET', name)} {new}")
            for name in ("masterauth", "requirepass")
        ]
        fix.append(cli(checkup, node, "CONFIG", "REWRITE"))
    fix += [
        Command(f"{cli(checkup, primary, 'CONFIG', 'SET', 'masterauth')} {new}"),
        *save_role(checkup, primary),
    ]
    for name, sentinels in by_key((entry.name, sentinel) for sentinel, entry in watching).items():
        fix += sentinel_password_fix(checkup, sentinels, name, primary)
    yield Issue(
        primary.name,
        f"its password was changed on one side: it has no connected replica (INFO replication), and "
        f"{listed(replicas)} refused the password that it accepts (WRONGPASS)",
        tuple(fix),
        about=(primary, *replicas),
    )


def _sentinel_auth_issues(checkup: Checkup, explained: list[Node | Address | str]) -> Iterator[Issue]:
    grouped = by_key(
        (e.name, (sentinel, other, ms // 1000))
        for sentinel, e, other, ms in refused_sentinels(checkup)
        if other not in explained
    )
    for name, refusals in grouped.items():
        by_name = {sentinel.name: sentinel for sentinel, _, _ in refusals}
        yield Issue(
            listed(by_name),
            f"these Sentinels cannot log in to {listed(other for _, other, _ in refusals)}: no valid reply for "
            f"{max(seconds for _, _, seconds in refusals)} s (last-ok-ping-reply of SENTINEL MASTER {name})",
            f"{refusals[0][1]} refuses the password of this check too. Repeat the check with its new password"
            if refuses_password(checkup, refusals[0][1])
            else sentinel_password_fix(checkup, by_name.values(), name, refusals[0][1]),
            about=tuple(by_name.values()),
            why="Sentinels that cannot log in regard healthy servers as down. They start needless failovers, or their votes "
            "are missing when a failover is needed.",
        )
