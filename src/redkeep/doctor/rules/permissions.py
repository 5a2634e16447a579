"""Rules on ACL rights: applications may run dangerous commands, or are denied commands that they use."""

from __future__ import annotations

import json
from collections.abc import Iterable, Iterator, Mapping
from fnmatch import fnmatchcase

from redkeep.doctor.registry import FindingDraft, Fix, rule
from redkeep.doctor.rulehelpers.aclrights import AclUser, is_harmless, may_run
from redkeep.doctor.rulehelpers.commands import cli, save_users_commands
from redkeep.doctor.rulehelpers.logins import acl_users, missing_rights_fix
from redkeep.doctor.rulehelpers.nodetraffic import NodeTraffic
from redkeep.messages import tr, trn
from redkeep.messages.lists import listed
from redkeep.messages.recognition import recognized
from redkeep.model.advice import Run
from redkeep.model.deploymentfile.accounts import Account
from redkeep.model.deploymentfile.application import alternative_to
from redkeep.model.doctor.checkup import Checkup, Node
from redkeep.model.doctor.nodedetails import AclLogEntry
from redkeep.model.doctor.usage import OWN_NAME
from redkeep.model.engine.commands import commands_in
from redkeep.model.finding import Severity
from redkeep.model.grouping import by_key
from redkeep.observe.usage.clients import is_application
from redkeep.observe.usage.servertime import categories
from redkeep.planning.hostfiles.acl import is_closed

#: Commands that applications do not need, and that can take over or stop a server.
_DANGEROUS_COMMANDS = ("config", "module", "debug", "replicaof", "shutdown")


@rule("dangerous-commands", "warning", needs=("acl",))
def dangerous_commands(checkup: Checkup) -> Iterator[FindingDraft]:
    for node, view in checkup.servers:
        existing = [
            c for c in _DANGEROUS_COMMANDS if node.details.commands is None or c in node.details.commands
        ]
        if any(
            unit.properties.get("InitScript") for unit in node.services
        ):  # such scripts stop it with that command
            existing = [c for c in existing if c != "shutdown"]
        users = _application_users(node)
        allowed = [c for c in existing if users and all(may_run(user, c) for user in users.values())]
        if view.engine.version.major >= 6 and allowed:
            yield _too_many_rights(checkup, node, list(users), allowed)
        elif view.engine.version.major < 6 and existing:
            commands = listed(existing).upper()
            yield FindingDraft(
                node.name,
                tr("all clients may run {commands} (COMMAND INFO)", commands=commands),
                tr(
                    "add rename-command for each of {commands} to the configuration file. "
                    "If Sentinels watch this server, do not rename CONFIG and REPLICAOF",
                    commands=commands,
                ),
            )


def _too_many_rights(checkup: Checkup, node: Node, names: list[str], allowed: list[str]) -> FindingDraft:
    """Reports that the users ``names`` may run the dangerous commands in ``allowed``.

    The fix still allows CONFIG REWRITE: that command saves this change, and Sentinels need it in every failover.
    """
    evidence = trn(
        "the user {users} may run {commands} (ACL LIST)",
        "the users {users} may run {commands} (ACL LIST)",
        len(names),
        users=listed(names),
        commands=listed(allowed).upper(),
    )
    if checkup.spec:
        advice = tr(
            "if `application: {allow: ...}` in the deployment file lists these commands, remove them there. Then:"
        )
        return FindingDraft(node.name, evidence, (advice, Run("apply")))
    # if CLIENT LIST is refused, it is unknown which user the Sentinels log in as
    user_unknown = "clients" in node.details.refused and checkup.sentinels
    used_by_sentinels = [name for name in names if user_unknown or name in node.details.sentinel_users]
    revoked = [c for c in allowed if not (used_by_sentinels and c == "replicaof")]
    needed = tr("Sentinels log in as {users} and need REPLICAOF", users=listed(used_by_sentinels))
    advice = tr(
        "{needed}. Give them their own user: {explain}",
        needed=needed,
        explain=Run("explain", "dangerous-commands"),
    )
    if not revoked:
        return FindingDraft(node.name, evidence, advice, accepted=needed)
    rights = []
    for command in revoked:
        rights += ["-config", "+config|rewrite"] if command == "config" else [f"-{command}"]
    fix = (
        tr(
            "this also affects you if you log in as {users}; to undo it, send the command ACL SETUSER {user} +@all:",
            users=listed(names),
            user=names[0],
        ),
        *(cli(checkup, node, "ACL", "SETUSER", name, *rights) for name in names),
        *save_users_commands(checkup, node),
        *([advice] if revoked != allowed else []),
    )
    return FindingDraft(node.name, evidence, fix)


def _application_users(node: Node) -> dict[str, AclUser]:
    """Returns the users that applications probably use: ``default`` if usable, else all users with data access."""
    enabled = {name: user for name, user in acl_users(node).items() if user.on}
    if "default" in enabled and not is_harmless(enabled["default"]):
        return {"default": enabled["default"]}
    return {name: user for name, user in enabled.items() if may_run(user, "get") or may_run(user, "set")}


#: Maximum age of reported ACL LOG entries. Servers keep old entries until the log is full.
_MAX_LOG_AGE_S = 86_400
#: A denial of this age or less can be a warning.
_RECENT_S = 3600


@rule("refused-command", "info")
def refused_command(checkup: Checkup) -> Iterator[FindingDraft]:
    accounts = checkup.spec.accounts if checkup.spec else {}
    yield from _refused_accounts(checkup, accounts)
    if not checkup.spec:
        yield from _refused_names(checkup)
    groups = by_key(
        ((denial.user, bool(alternative_to(denial.what))), (node, denial))
        for node, view in checkup.servers
        if not any(map(is_closed, view.acl))  # a restore or a migration refuses these commands on purpose
        for denial in node.details.acl_log
        if denial.reason == "command" and denial.seconds_ago < _MAX_LOG_AGE_S and denial.user not in accounts
        if not NodeTraffic(checkup, node).explains(denial)
        if (account := _denied_user(checkup, node, denial)) and not may_run(account, denial.what)
    )
    for (user, has_alternative), denials in sorted(groups.items()):
        denials.sort(key=lambda pair: pair[1].what)
        counts = by_key((denial.what, denial.count) for _, denial in denials)
        summary = ", ".join(
            tr("{command} ({count} times)", command=c.replace("|", " ").upper(), count=sum(each))
            for c, each in counts.items()
        )
        minutes = min(denial.seconds_ago for _, denial in denials) // 60
        alternatives = dict.fromkeys(
            recognized(alternative_to(c).replace("this", "the deployment")) for c in counts
        )
        yield FindingDraft(
            tr("deployment"),
            tr(
                "the user {user} was denied {summary}, most recently {minutes:.0f} min ago (ACL LOG)",
                user=user,
                summary=summary,
                minutes=minutes,
            ),
            list(alternatives) if has_alternative else _allow_fix(checkup, denials[0][0], user, list(counts)),
            severity=_severity(checkup, [denial for _, denial in denials]),
            past=True,
        )


def _denied_user(checkup: Checkup, node: Node, denial: AclLogEntry) -> AclUser | None:
    """Leaves out the users of replicas, Sentinels and monitoring, which try commands that they do not need."""
    if user := _application_users(node).get(denial.user):
        return user
    user = None if checkup.spec else acl_users(node).get(denial.user)
    is_of_nodes = denial.user in node.details.sentinel_users
    return user if user and user.on and not is_of_nodes and _is_work(denial) else None


def _refused_names(checkup: Checkup) -> Iterator[FindingDraft]:
    """Keys and channels outside a user's patterns. ``refusals.py`` reports the denials that go on."""
    groups = by_key(
        ((denial.user, denial.reason), (node, denial))
        for node, view in checkup.servers
        for denial in node.details.acl_log
        if denial.reason in ("key", "channel") and denial.seconds_ago < _MAX_LOG_AGE_S
        if not NodeTraffic(checkup, node).explains(denial)
        if NodeTraffic(checkup, node).application_errors("NOPERM") < 2  # else refusals.py names the denial
        if _denied_user(checkup, node, denial) and not _has_pattern_for(view.acl, denial)
    )
    for (user, reason), found in sorted(groups.items()):
        denials = [denial for _, denial in found]
        values = {"user": user, "names": listed((denial.what[:80] for denial in denials), 4)}
        evidence = (
            tr("the user {user} was denied the keys {names}", **values)
            if reason == "key"
            else tr("the user {user} was denied the channels {names}", **values)
        ) + tr(
            " (refusals: {count}, from {clients}), most recently {minutes:.0f} min ago (ACL LOG)",
            count=sum(denial.count for denial in denials),
            clients=listed((denial.host for denial in denials), 3),
            minutes=min(denial.seconds_ago for denial in denials) // 60,
        )
        fix = tr(
            "change the application, or add a pattern on every server: ACL SETUSER {user} {pattern}",
            user=user,
            pattern="~PATTERN" if reason == "key" else "&PATTERN",
        )
        severity = _severity(checkup, denials)
        yield FindingDraft(listed(node for node, _ in found), evidence, fix, severity=severity, past=True)


def _has_pattern_for(acl: Iterable[str], denial: AclLogEntry) -> bool:
    """A pattern for only reading or only writing (``%R~``) can be the cause, so it does not count."""
    words = (word.strip("()") for line in acl if line.split()[1] == denial.user for word in line.split())
    mark = "~" if denial.reason == "key" else "&"
    return any(word[:1] == mark and fnmatchcase(denial.what, word[1:]) for word in words)


def _is_work(denial: AclLogEntry) -> bool:
    kinds = {"read", "write", "pubsub", "scripting", "transaction"}
    return denial.reason != "command" or bool(categories(denial.what) & kinds)


def _severity(checkup: Checkup, denials: list[AclLogEntry]) -> Severity:
    """A warning if an application lost work, or has gone since. Libraries go on when a mere question is denied."""
    connected = {
        c.get("user") for node, _ in checkup.servers for c in node.details.clients if is_application(c)
    }
    for denial in denials:
        if denial.seconds_ago > _RECENT_S or denial.client.startswith(OWN_NAME):
            continue
        stops_a_start = denial.what in (
            "config|set",
            "config|get",
            "info",
            "select",
            "ping",
            "client|setname",
        )
        if _is_work(denial) or (stops_a_start and denial.user not in connected):
            return "warning"
    return "info"


def _refused_accounts(checkup: Checkup, accounts: Mapping[str, Account]) -> Iterator[FindingDraft]:
    """Leaves out what the account may use by now, such as the commands that it sent during a restore."""
    groups = by_key(
        ((denial.user, denial.reason), denial)
        for node, _ in checkup.servers
        for denial in node.details.acl_log
        if denial.user in accounts and denial.seconds_ago < _MAX_LOG_AGE_S
        if _is_still_refused(denial, accounts[denial.user], acl_users(node).get(denial.user))
    )
    for (name, reason), denials in sorted(groups.items()):
        words = list(dict.fromkeys(denial.what for denial in denials))
        names = listed((w.replace("|", " ").upper() if reason == "command" else w[:80] for w in words), 4)
        evidence = {
            "command": tr("the account {name} was denied {names}", name=name, names=names),
            "key": tr(
                "the account {name} was denied keys outside its patterns: {names}", name=name, names=names
            ),
            "channel": tr(
                "the account {name} was denied channels outside its patterns: {names}", name=name, names=names
            ),
            "database": tr("the account {name} was denied another database than its own", name=name),
        }[reason]
        count, minutes = sum(d.count for d in denials), min(d.seconds_ago for d in denials) // 60
        clients = listed((denial.host for denial in denials), 3)
        evidence += tr(
            " (refusals: {count}, from {clients}), most recently {minutes:.0f} min ago (ACL LOG)",
            count=count,
            clients=clients,
            minutes=minutes,
        )
        # The report folds many findings with one reason, which would hide all accounts but the first.
        why = tr("The application with the account {name} got an error (NOPERM).", name=name)
        unsafe = {word for _, view in checkup.servers for word in accounts[name].unsafe_on(view.engine)}
        fix = _account_fix(name, accounts[name], reason, words, unsafe)
        yield FindingDraft(
            tr("account {name}", name=name), evidence, fix, why, _severity(checkup, denials), past=True
        )


def _is_still_refused(denial: AclLogEntry, account: Account, user: AclUser | None) -> bool:
    if denial.reason == "command":
        return user is not None and not may_run(user, denial.what)
    if denial.reason == "key":
        return not any(fnmatchcase(denial.what, pattern) for pattern in account.keys)
    if denial.reason == "channel":  # for PSUBSCRIBE, a pattern must be listed as it is
        exact = "*" in denial.what and "*" not in account.channel_patterns
        return not any(
            p == denial.what if exact else fnmatchcase(denial.what, p) for p in account.channel_patterns
        )
    return denial.reason == "database" and account.database is not None


#: The start of a key or channel -> the library that names it so.
_LIBRARY_NAMES = {"redisson_": "redisson", "rq:": "rq", "spring:session": "spring-boot"}


def _account_fix(name: str, account: Account, reason: str, words: list[str], unsafe: set[str]) -> Fix:
    if reason == "database":
        return tr(
            "let the application select database {database}: {client}",
            database=account.database,
            client=Run("client", "--account", name),
        )
    if reason == "channel" and (patterns := [word for word in words if "*" in word]):
        return (
            tr(
                "PSUBSCRIBE needs its exact pattern. Write this under accounts.{name}, and run {apply}:",
                name=name,
                apply=Run("apply"),
            ),
            f"channels: {json.dumps([*account.channel_patterns, *patterns], ensure_ascii=False)}",
        )
    if reason != "command":
        key = {"key": "keys", "channel": "channels"}[reason]
        if library := next(
            (n for start, n in _LIBRARY_NAMES.items() if any(w.startswith(start) for w in words)), ""
        ):
            advice = tr("a library chooses these names. This prints the patterns that it needs:")
            return advice, Run("client", library, "--account", name)
        return tr(
            "give the application its prefix, or add a pattern to accounts.{name}.{key} and run {apply}",
            name=name,
            key=key,
            apply=Run("apply"),
        )
    never = frozenset().union(*map(commands_in, [*account.never_allowed, *unsafe]))
    possible = [word for word in words if not alternative_to(word) and not commands_in(word) & never]
    if (
        not possible
        and account.read_only
        and any(commands_in(word) & commands_in("@write") for word in words)
    ):
        return tr(
            "if the application must write, remove accounts.{name}.read_only and run {apply}",
            name=name,
            apply=Run("apply"),
        )
    if not possible and (alternatives := [alternative_to(word) for word in words if alternative_to(word)]):
        return [recognized(text.replace("this", "the deployment")) for text in dict.fromkeys(alternatives)]
    if not possible and unsafe & {"copy", "move", "sort_ro"} & {*words}:
        return tr(
            "on this version, the command would reach other applications' keys. Install a fixed release:"
        ), Run("update")
    if not possible:
        return tr("change the application: this account cannot be allowed that (docs/accounts.md)")
    denied = [word for word in possible if word in account.deny]
    return (
        tr(
            "if the application needs this access, write this under accounts.{name}, and run {apply}:",
            name=name,
            apply=Run("apply"),
        ),
        f"allow: {json.dumps(list(dict.fromkeys((*account.allow, *possible))))}",
        *([tr("and remove {denied} from the key `deny`", denied=", ".join(denied))] if denied else []),
    )


def _allow_fix(checkup: Checkup, node: Node, user: str, commands: list[str]) -> Fix:
    if checkup.spec is None:
        return tr("on every server, if the application needs it:"), *missing_rights_fix(
            checkup, node, user, commands
        )
    current = checkup.spec.application
    words = ", ".join(f'"{word}"' for word in dict.fromkeys((*current.allow, *commands)))
    denied = [word for word in commands if word in current.deny]
    return (
        tr(
            "if the application needs this access, add this to the deployment file, and run {apply}:",
            apply=Run("apply"),
        ),
        f"application: {{allow: [{words}]}}",
        *([tr("and remove {denied} from the key `deny`", denied=", ".join(denied))] if denied else []),
    )
