"""The users that applications, replicas and Sentinels log in as, and whether servers accept them."""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import field
from hashlib import sha256

from redkeep.doctor.rulehelpers.commands import user_of
from redkeep.model.checkup import Checkup, Node, number
from redkeep.model.topology import NodeView, SentinelEntry
from redkeep.model.values import Value
from redkeep.planning.analysis.aclrights import AclUser, harmless, permitted, users
from redkeep.wire.examine import NEEDED_BY_SENTINELS

#: Commands that a replica sends to its primary.
_REPLICA_COMMANDS = ("psync", "replconf", "ping")


class ReplicaLogin(Value):
    """Credentials that a server sends to its primary. With an empty password, it does not authenticate."""

    user: str
    password: str = field(repr=False)

    def __str__(self) -> str:
        """Never includes the password."""
        if not self.password:
            return "masterauth is not set"
        return f"masterauth is set, for user {self.user}" if self.user else "masterauth is set"


def login_of(node: Node) -> ReplicaLogin | None:
    """Returns the node's replication login, or ``None`` if its settings could not be read."""
    password = _setting(node, "masterauth", "primaryauth")
    return (
        None
        if password is None
        else ReplicaLogin(_setting(node, "masteruser", "primaryuser") or "", password)
    )


def _setting(node: Node, *names: str) -> str | None:
    return next((value for name in names if (value := node.setting(name)) is not None), None)


def refuses_password(checkup: Checkup, node: Node) -> bool:
    """Whether the node refused the password of this check."""
    visit = checkup.visit(node)
    return visit is not None and visit.login_detail.startswith(("WRONGPASS", "ERR invalid password"))


def sentinel_users(checkup: Checkup, node: Node) -> frozenset[str]:
    """Returns the users that Sentinels use on this server; all enabled users if CLIENT LIST was refused."""
    if "clients" not in node.details.refused or not checkup.sentinels or node.live_view is None:
        return node.details.sentinel_users
    return frozenset(user.name for user in users(node.live_view.acl) if user.on)


def missing_sentinel_rights(node: Node) -> dict[str, list[str]]:
    """Returns the missing permissions of each user that Sentinels use.

    Servers report them since 7.0. For older versions, they are computed from ACL LIST.
    """
    accounts = users(node.live_view.acl) if node.live_view else ()
    lacking = {
        user.name: list(node.details.missing_sentinel_rights[user.name])
        if user.name in node.details.missing_sentinel_rights
        else [c for c in NEEDED_BY_SENTINELS if not permitted(user, c)]
        for user in accounts
        if user.name in node.details.sentinel_users
    }
    return {name: commands for name, commands in lacking.items() if commands}


def refusal(node: Node, login: ReplicaLogin) -> str:
    """Returns why the node would refuse this login; empty if it would accept it, or if unknown."""
    view = node.live_view
    if view is None:
        return ""
    if view.acl:
        name = login.user or "default"
        account = next((u for u in users(view.acl) if u.name == name), None)
        return _acl_refusal(account, login, name)
    required = node.setting("requirepass")
    if required is None or login.user not in ("", "default") or required == login.password:
        return ""
    if not required:
        return "no password is set there, so AUTH is an error (CONFIG GET requirepass)"
    return f"{_password_error(login)} (CONFIG GET requirepass)"


def _password_error(login: ReplicaLogin) -> str:
    return "it expects a different password" if login.password else "it asks for a password"


def _acl_refusal(account: AclUser | None, login: ReplicaLogin, name: str) -> str:
    if account is None or not account.on:
        state = "no" if account is None else "switched off the"
        return f"it has {state} user {name} (ACL LIST)"
    if account.nopass:
        if login.password and not login.user:
            return "its default user has no password, so AUTH is an error (ACL LIST)"
    elif not login.password or sha256(login.password.encode()).hexdigest() not in account.digests:
        return f"{_password_error(login)} (ACL LIST)"
    missing = [command for command in _REPLICA_COMMANDS if not permitted(account, command)]
    return f"its user {name} may not use {', '.join(missing)} (ACL LIST)" if missing else ""


#: If the last valid PING reply is this much older than the last reply, the server is answering with errors.
_REFUSED_MS = 1000


def refused_sentinels(checkup: Checkup) -> Iterator[tuple[Node, SentinelEntry, Node, int]]:
    """Yields (Sentinel, monitored entry, server that refuses it, milliseconds since the last valid reply).

    Sentinels do not show their passwords, so a wrong one is inferred from the reply times.
    """
    for sentinel, view in checkup.sentinels:
        for entry in view.monitored:
            watched = [(entry.address, entry.settings)]
            watched += [(w.address, w.fields) for w in entry.replica_details]
            for address, fields in watched:
                last_ok, server = number(fields.get("last-ok-ping-reply")), checkup.at(address)
                # a server that cannot save replies MISCONF, which Sentinels also count as invalid
                if server is None or (
                    server.live_view and server.live_view.info.get("rdb_last_bgsave_status") == "err"
                ):
                    continue
                if getattr(server.view, "reason", "").startswith("BUSY"):
                    continue
                visit = checkup.visit(server)
                has_password = visit and visit.connects and not visit.allows_anonymous
                if has_password and last_ok - number(fields.get("last-ping-reply")) > _REFUSED_MS:
                    yield sentinel, entry, server, last_ok


def sentinel_setting(node: Node, directive: str, name: str) -> str | None:
    """Returns a setting for the primary ``name`` from a Sentinel's file; empty if unset, ``None`` if unreadable."""
    settings = node.process.settings if node.process else None
    if not settings or "sentinel" not in settings:
        return None
    words = [line.split(maxsplit=2) for line in settings["sentinel"]]
    values = [w[2] for w in words if len(w) == 3 and w[0].lower() == directive and w[1] == name]
    value = values[-1] if values else ""
    if "\\" in value:
        return None  # only the server parses escapes reliably
    return value.strip("\"'")


def default_user(node: Node) -> AclUser | None:
    """Returns the user of unauthenticated clients, or ``None`` if ACL LIST could not be read."""
    return (
        next((u for u in users(node.live_view.acl) if u.name == "default"), None) if node.live_view else None
    )


def locked_by_protected_mode(node: Node) -> bool:
    """Whether protected mode would lock out remote clients of an otherwise secured server.

    It refuses all users while ``default`` has no password, even if ``default`` is off or limited to health checks.
    """
    default = default_user(node)
    return default is not None and default.nopass and (not default.on or harmless(default))


def application_users(view: NodeView) -> list[AclUser]:
    """Returns the users that applications may use: ``default``, or if that is unusable, all users with data access."""
    on = [u for u in users(view.acl) if u.on]
    default = [u for u in on if u.name == "default" and not harmless(u)]
    return default or [u for u in on if permitted(u, "get") or permitted(u, "set")]


OTHER_PASSWORD = "it refuses this password (WRONGPASS)"


def login_error(checkup: Checkup, node: Node) -> str:
    """Returns why the primary refuses this replica's login, or ""."""
    primary, login = checkup.primary_of(node), login_of(node)
    if primary is None or login is None:
        return ""
    visit = checkup.visit(primary)
    if primary.live_view is None and visit and visit.ping.startswith("NOAUTH") and not login.password:
        return "it asks for a password (NOAUTH)"
    # the replica accepted the password of this check, so its masterauth is the password that the primary refused
    same = login == ReplicaLogin("", node.setting("requirepass") or "") and not user_of(checkup, node)
    if same and login.password and refuses_password(checkup, primary):
        return OTHER_PASSWORD
    return refusal(primary, login)
