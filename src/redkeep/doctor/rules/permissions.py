"""Rules on the commands that applications may run: too many, or too few."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterator
from itertools import product

from redkeep.doctor.rulehelpers.commands import cli, save_users
from redkeep.doctor.rulehelpers.logins import application_users, sentinel_users
from redkeep.doctor.rulehelpers.registry import Fix, Issue, rule
from redkeep.model.application import alternative_to
from redkeep.model.checkup import AclLogEntry, Checkup, Node
from redkeep.model.finding import listed
from redkeep.planning.analysis.aclrights import AclUser, permitted

#: Commands that applications do not need, and that can take over or stop a server.
DANGEROUS = ("config", "module", "debug", "replicaof", "shutdown")


@rule("dangerous-commands", "warning", needs=("acl",))
def dangerous_commands(checkup: Checkup) -> Iterator[Issue]:
    for node, view in checkup.servers:
        allowed = [c for c in DANGEROUS if node.details.commands is None or c in node.details.commands]
        accounts, accepted = application_users(view), ""
        fix: str | tuple[str, ...]
        if view.engine.version.major >= 6:
            allowed = [c for c in allowed if accounts and all(permitted(user, c) for user in accounts)]
        if not allowed:
            continue
        commands = ", ".join(c.upper() for c in allowed)
        if view.engine.version.major < 6:
            evidence, fix = (
                f"all clients may run {commands} (COMMAND INFO)",
                f"add rename-command for each of {commands} to the configuration file. "
                "If Sentinels watch this server, do not rename CONFIG and REPLICAOF",
            )
        else:
            names = listed(user.name for user in accounts)
            evidence = f"the user{'s' if len(accounts) > 1 else ''} {names} may run {commands} (ACL LIST)"
            fix, accepted = _revoke_fix(checkup, node, accounts, allowed)
        yield Issue(node.name, evidence, fix, accepted=accepted)


def _revoke_fix(
    checkup: Checkup, node: Node, accounts: list[AclUser], allowed: list[str]
) -> tuple[tuple[str, ...], str]:
    """Returns the fix, and a reason to accept the finding if only commands that Sentinels need are allowed.

    CONFIG REWRITE stays allowed: it saves this change, and Sentinels run it in every failover, like REPLICAOF.
    """
    shared = [user.name for user in accounts if user.name in sentinel_users(checkup, node)]
    revoked = [c for c in allowed if not (shared and c == "replicaof")]
    needed = f"Sentinels log in as {listed(shared)} and need REPLICAOF"
    advice = f"{needed}: give them their own user: redkeep explain dangerous-commands"
    if not revoked:
        return (advice,), needed
    rights = [r for c in revoked for r in ((f"-{c}", "+config|rewrite") if c == "config" else (f"-{c}",))]
    names = listed(user.name for user in accounts)
    return (
        f"this also affects you if you log in as {names}; ACL SETUSER {accounts[0].name} +@all undoes it:",
        *(cli(checkup, node, "ACL", "SETUSER", user.name, *rights) for user in accounts),
        save_users(checkup, node),
        *([advice] if shared and "replicaof" in allowed else []),
    ), ""


#: Maximum age of reported ACL LOG entries. Servers keep old entries until the log is full.
_DAY_S = 86_400


@rule("refused-command", "info")
def refused_command(checkup: Checkup) -> Iterator[Issue]:
    by_user: dict[str, dict[str, list[tuple[Node, AclLogEntry]]]] = defaultdict(dict)
    for node, view in checkup.servers:
        users = {user.name: user for user in application_users(view)}
        for denial in node.details.acl_log:
            user = users.get(denial.user) if denial.reason == "command" else None
            if user and denial.seconds_ago < _DAY_S and not permitted(user, denial.what):
                by_user[denial.user].setdefault(denial.what, []).append((node, denial))
    for refused, has_alternative in product(by_user.values(), (False, True)):
        commands = sorted(command for command in refused if bool(alternative_to(command)) == has_alternative)
        if commands:
            denials = [pair for command in commands for pair in refused[command]]
            minutes = min(denial.seconds_ago for _, denial in denials) // 60
            summary = ", ".join(
                f"{command.replace('|', ' ').upper()} ({sum(d.count for _, d in refused[command])} times)"
                for command in commands
            )
            alternatives = [alternative_to(command).replace("this", "the deployment") for command in commands]
            yield Issue(
                "deployment",
                f"refused to the user {denials[0][1].user}: {summary}, the last time {minutes:.0f} min ago (ACL LOG)",
                tuple(dict.fromkeys(alternatives))
                if has_alternative
                else _allow_fix(checkup, *denials[0], commands),
            )


def _allow_fix(checkup: Checkup, node: Node, denial: AclLogEntry, commands: list[str]) -> Fix:
    if checkup.spec is None:
        rights = (f"+{command}" for command in commands)
        return (
            "on every server, if the application needs it:",
            cli(checkup, node, "ACL", "SETUSER", denial.user, *rights),
            save_users(checkup, node),
        )
    current = checkup.spec.application
    words = ", ".join(f'"{word}"' for word in dict.fromkeys((*current.allow, *commands)))
    denied = [word for word in commands if word in current.deny]
    return (
        "if the application needs this access, add this to the deployment file, and run redkeep apply:",
        f"application: {{allow: [{words}]}}",
        *([f"and remove {', '.join(denied)} from deny:"] if denied else []),
    )
