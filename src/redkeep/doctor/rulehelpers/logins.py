"""The users that applications, replicas and Sentinels log in as, and whether servers accept them."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from dataclasses import field
from hashlib import sha256

from redkeep.doctor.rulehelpers.aclrights import AclUser, is_harmless, may_run, parse_acl_list
from redkeep.doctor.rulehelpers.commands import change_user_commands, login_user_name
from redkeep.messages import tr
from redkeep.model.doctor.checkup import Checkup, Node, number
from redkeep.model.reasons import LoginRefusalKind
from redkeep.model.values import Value
from redkeep.wire.nodedetails import NEEDED_BY_SENTINELS

#: Commands that a replica sends to its primary.
_REPLICA_COMMANDS = ("psync", "replconf", "ping")


class ReplicaLogin(Value):
    """Credentials that a server sends to its primary. With an empty password, it does not authenticate."""

    user: str
    password: str = field(repr=False)

    def __str__(self) -> str:
        """Never includes the password."""
        if not self.password:
            return tr("masterauth is not set")
        return (
            tr("masterauth is set, for user {user}", user=self.user) if self.user else tr("masterauth is set")
        )


def replication_login(node: Node) -> ReplicaLogin | None:
    """Returns the node's replication login, or ``None`` if its settings could not be read."""
    config = node.live_view.config if node.live_view else {}
    password = config.get("masterauth", config.get("primaryauth"))
    user = config.get("masteruser", config.get("primaryuser", ""))
    return None if password is None else ReplicaLogin(user, password)


def acl_users(node: Node) -> dict[str, AclUser]:
    """Returns the users in ACL LIST by name; none if it could not be read."""
    return {user.name: user for user in parse_acl_list(node.live_view.acl if node.live_view else ())}


def refuses_password(checkup: Checkup, node: Node) -> bool:
    """Whether the node refused the password that ``redkeep check`` used."""
    visit = checkup.visit(node)
    return visit is not None and visit.login_detail.startswith(("WRONGPASS", "ERR invalid password"))


def missing_sentinel_rights(node: Node) -> dict[str, Sequence[str]]:
    """Returns the missing permissions of each user that Sentinels use.

    Since 7.0, ACL DRYRUN reports the missing permissions. For older versions, they are computed from ACL LIST.
    """
    reported = node.details.missing_sentinel_rights
    lacking = {
        name: reported.get(name, [c for c in NEEDED_BY_SENTINELS if not may_run(user, c)])
        for name, user in acl_users(node).items()
        if name in node.details.sentinel_users
    }
    return {name: rights for name, rights in lacking.items() if rights}


def missing_rights_fix(checkup: Checkup, node: Node, user: str, rights: Sequence[str]) -> tuple[str, ...]:
    """Returns commands that grant the ``rights`` to the user. A right is a command, or ``&`` followed by a channel."""
    return change_user_commands(
        checkup, node, user, *(right if right[0] == "&" else f"+{right}" for right in rights)
    )


class LoginRefusal(Value):
    kind: LoginRefusalKind
    text: str


def why_login_refused(node: Node, login: ReplicaLogin) -> LoginRefusal | None:
    """Returns why the node would refuse this login; ``None`` if it would accept it, or if unknown."""
    name = login.user or "default"
    wrong_password = tr("it expects a different password") if login.password else tr("it asks for a password")
    if not (node.live_view and node.live_view.acl):
        required = node.setting("requirepass")
        if required is None or name != "default" or required == login.password:
            return None
        reason = wrong_password if required else tr("no password is set there, so AUTH is an error")
        return LoginRefusal(
            "wrong-password" if required else "needs-none",
            tr("{reason} (CONFIG GET requirepass)", reason=reason),
        )
    account = acl_users(node).get(name)
    if account is None:
        return LoginRefusal("unfit-user", tr("it has no user {name} (ACL LIST)", name=name))
    if not account.on:
        return LoginRefusal("unfit-user", tr("it has switched off the user {name} (ACL LIST)", name=name))
    if account.nopass:
        if login.password and not login.user:
            return LoginRefusal(
                "needs-none", tr("its default user has no password, so AUTH is an error (ACL LIST)")
            )
    elif not login.password or sha256(login.password.encode()).hexdigest() not in account.digests:
        return LoginRefusal("wrong-password", tr("{reason} (ACL LIST)", reason=wrong_password))
    if missing := ", ".join(command for command in _REPLICA_COMMANDS if not may_run(account, command)):
        return LoginRefusal(
            "unfit-user", tr("its user {name} may not use {missing} (ACL LIST)", name=name, missing=missing)
        )
    return None


class RefusedSentinel(Value):
    """A Sentinel that cannot log in to a server.

    ``name`` is the name under which the Sentinel monitors the primary. ``last_ok_ms`` is the time since the last
    valid reply of the server.
    """

    sentinel: Node
    name: str
    server: Node
    last_ok_ms: int


#: A Sentinel records the time of the last PING reply, and of the last one without an error. A larger gap between the two
#: means that the server answers with errors.
_MAX_REPLY_GAP_MS = 1000


def refused_sentinels(checkup: Checkup) -> Iterator[RefusedSentinel]:
    """Yields the Sentinels whose login a server refuses.

    Sentinels do not show their passwords, so a wrong password is inferred from the times of the last replies.
    """
    for sentinel, entry in checkup.monitored:
        replicas = [(peer.address, peer.fields) for peer in entry.replica_details]
        for address, fields in [(entry.address, entry.settings), *replicas]:
            last_ok, server = number(fields.get("last-ok-ping-reply")), checkup.at(address)
            if server is None or not _would_answer_pong(checkup, server):
                continue
            visit = checkup.visit(server)
            has_password = visit and visit.connects and not visit.allows_anonymous
            if has_password and last_ok - number(fields.get("last-ping-reply")) > _MAX_REPLY_GAP_MS:
                yield RefusedSentinel(sentinel, entry.name, server, last_ok)


def refused_peers(checkup: Checkup) -> Iterator[RefusedSentinel]:
    """Yields the Sentinels whose login another Sentinel refuses. That one is the ``server``."""
    for sentinel, entry in checkup.monitored:
        for peer in entry.sentinel_details:
            last_ok, other = number(peer.fields.get("last-ok-ping-reply")), checkup.at(peer.address)
            if other and last_ok - number(peer.fields.get("last-ping-reply")) > _MAX_REPLY_GAP_MS:
                visit = checkup.visit(other)
                if visit and visit.ping.startswith("NOAUTH"):
                    yield RefusedSentinel(sentinel, entry.name, other, last_ok)


def _would_answer_pong(checkup: Checkup, server: Node) -> bool:
    """Whether only a refused login explains errors in reply to PING. Sentinels also count MISCONF and BUSY as invalid.

    Without the server's INFO the cause is unknown, unless the server refuses the password of this check too.
    """
    if server.live_view is None:
        return refuses_password(checkup, server) or bool(checkup.error_reply(server, "WRONGPASS"))
    return "err" not in (server.info.get("rdb_last_bgsave_status"), server.info.get("aof_last_write_status"))


def sentinel_setting(node: Node, directive: str, name: str) -> str | None:
    """Returns a setting for the primary ``name`` from a Sentinel's file; empty if unset, ``None`` if unreadable."""
    lines = [line.split(maxsplit=2) for line in node.file_values("sentinel")]
    values = [w[2] for w in lines if len(w) == 3 and w[0].lower() == directive and w[1] == name]
    value = values[-1] if values else ""
    # Redkeep does not parse backslash escapes
    return value.strip("\"'") if lines and "\\" not in value else None


def protected_mode_would_lock_out(node: Node) -> bool:
    """Whether the server is secured by ACL users, and protected mode would lock out its remote clients.

    Protected mode refuses all remote users while the user ``default`` has no password. It does so even if ``default``
    is switched off or limited to health checks.
    """
    default = acl_users(node).get("default")
    return default is not None and default.nopass and (not default.on or is_harmless(default))


def replication_login_error(checkup: Checkup, node: Node) -> LoginRefusal | None:
    """Returns why the primary refuses this replica's login, if it does."""
    primary, login = checkup.primary_of(node), replication_login(node)
    if primary is None or login is None:
        return None
    visit = checkup.visit(primary)
    if primary.live_view is None and visit and visit.ping.startswith("NOAUTH") and not login.password:
        return LoginRefusal("wrong-password", tr("it asks for a password (NOAUTH)"))
    # Redkeep logged in to the replica with the replica's requirepass. If masterauth is the same password, and the
    # primary refused Redkeep's login, then the primary also refuses the replica.
    requirepass_login = ReplicaLogin("", node.setting("requirepass") or "")
    uses_login_of_redkeep = login == requirepass_login and not login_user_name(checkup, node)
    if uses_login_of_redkeep and login.password and refuses_password(checkup, primary):
        return LoginRefusal("password-changed", tr("it refuses this password (WRONGPASS)"))
    return why_login_refused(primary, login)
