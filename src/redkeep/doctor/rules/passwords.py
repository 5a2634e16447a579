"""Access: passwords, open ports, users' rights, encryption."""

from __future__ import annotations

import ipaddress
from collections.abc import Iterator
from datetime import timedelta
from fnmatch import fnmatchcase

from redkeep.doctor.rules.fixes import by_key, cli, file_of, new_password, save_users, set_and_save
from redkeep.doctor.rules.logins import sentinel_users
from redkeep.doctor.rules.machines import listen_setting, listens_to_all, listens_to_others
from redkeep.doctor.rules.registry import Issue, rule
from redkeep.model.checkup import Certificate, Checkup, Node
from redkeep.model.engine import Capability
from redkeep.model.finding import listed
from redkeep.model.topology import NodeView
from redkeep.planning.analysis.aclrights import AclUser, harmless, permitted, users
from redkeep.planning.analysis.advertised import advertised_addresses
from redkeep.planning.analysis.passwords import COMMON_DIGESTS, weakness
from redkeep.planning.analysis.trust import is_loopback, is_public

#: Commands that applications do not need, and that can take over or stop a server.
DANGEROUS = ("config", "module", "debug", "replicaof", "shutdown")

_EXPIRY_WARNING = timedelta(days=30)


@rule("no-password", "error")
def no_password(checkup: Checkup) -> Iterator[Issue]:
    for node in checkup.nodes:
        visit = checkup.visit(node)
        if visit is None or not visit.allows_anonymous or locked_by_protected_mode(node):
            continue
        sentinel = node.live_view is not None and node.live_view.role == "sentinel"
        if is_loopback(checkup.ip_of(node)):
            exposed = listens_to_others(node) and listen_setting(node, "protected-mode") == "no"
            source = "its file" if sentinel else "CONFIG GET"
            where = f"bind {listen_setting(node, 'bind') or '(all)'}, protected-mode no ({source}), and "
        else:
            exposed, where = True, ""
        if exposed:
            answered = [w for w, ok in (("PING", visit.ping == "PONG"), ("INFO", visit.anonymous_info)) if ok]
            were = "were" if len(answered) > 1 else "was"
            # Our open Sentinels only let anonymous clients look up the primary.
            intended = checkup.spec and checkup.spec.sentinel_auth == "none" and not checkup.spec.adopted
            yield Issue(
                node.name,
                f"{where}{' and '.join(answered)} without a password {were} answered{_at(node)}",
                _password_fix(checkup, node),
                why=_OPEN_SENTINEL if sentinel else "",
                accepted="the deployment file says sentinel_auth: none" if sentinel and intended else "",
            )


def _default_user(node: Node) -> AclUser | None:
    """Returns the user of unauthenticated clients, or ``None`` if ACL LIST could not be read."""
    return (
        next((u for u in users(node.live_view.acl) if u.name == "default"), None) if node.live_view else None
    )


def locked_by_protected_mode(node: Node) -> bool:
    """Whether protected mode would lock out remote clients of an otherwise secured server.

    It refuses all users while ``default`` has no password, even if ``default`` is off or limited to health checks.
    """
    default = _default_user(node)
    return default is not None and default.nopass and (not default.on or harmless(default))


_OPEN_SENTINEL = (
    "Anyone who reaches this port can start failovers, and send clients to another primary "
    "(SENTINEL MONITOR): clients send it "
    "their password and their writes."
)


def _at(node: Node) -> str:
    """Returns " at ADDRESS", unless the node's name is its address."""
    return "" if node.name == str(node.address) else f" at {node.address}"


def _password_fix(checkup: Checkup, node: Node) -> str | tuple[str, ...]:
    if checkup.spec is not None:
        return "write auth: password into the deployment file, then run redkeep apply"
    if node.live_view and node.live_view.role == "sentinel":
        lines = "requirepass PASSWORD"
        if node.live_view.engine.supports(Capability.SENTINEL_ACL):
            lines += " and sentinel sentinel-pass PASSWORD"
        return (
            f"let only clients and the other Sentinels reach port {node.address.port} (security group). Or add {lines} to "
            f"{file_of(node)} on all Sentinels at once, restart them, and set the Sentinel password in the clients"
        )
    visits = [checkup.visit(n) for n, _ in checkup.servers]
    if not all(visit and visit.allows_anonymous for visit in visits):
        return (
            "first make sure that its applications, replicas and Sentinels send a password. Then set masterauth and "
            "requirepass to the password of the other servers"
        )
    return new_password(checkup, is_open=True)


@rule("weak-password", "warning")
def weak_password(checkup: Checkup) -> Iterator[Issue]:
    weak = by_key((reason, node) for node in checkup.nodes if (reason := _weakness(checkup, node)))
    for reason, nodes in weak.items():
        yield Issue(listed(nodes), reason, _weak_password_fix(checkup, reason))


def _weak_password_fix(checkup: Checkup, reason: str) -> str | tuple[str, ...]:
    if checkup.spec:
        return "point passwords: in the deployment file to a stronger password, then run redkeep apply"
    if reason.startswith("user ") or any(locked_by_protected_mode(n) for n, _ in checkup.servers):
        return (
            "add a new password on every server:",
            "ACL SETUSER NAME >NEW-PASSWORD",
            "Switch the applications to it. Then remove the old password:",
            "ACL SETUSER NAME <OLD-PASSWORD",
        )
    return new_password(checkup)


def _weakness(checkup: Checkup, node: Node) -> str:
    if (password := node.setting("requirepass")) and (reason := weakness(password)):
        return f"requirepass is {reason} (CONFIG GET)"
    visit = checkup.visit(node)
    if visit and visit.weakness:
        return f"the password used for this check is {visit.weakness}"
    view = node.live_view
    common = [
        user.name
        for user in users(view.acl if view else ())
        if user.on and any(digest in COMMON_DIGESTS for digest in user.digests)
    ]
    return f"user {listed(common)} has a very common password (ACL LIST)" if common else ""


@rule("protected-mode-off", "warning", needs=("config",))
def protected_mode_off(checkup: Checkup) -> Iterator[Issue]:
    for node, _ in checkup.servers:
        if node.setting("protected-mode") != "no" or locked_by_protected_mode(node):
            continue
        visit = checkup.visit(node)
        host = checkup.hosts.get(node.host)
        addresses = host.live_facts.addresses if host and host.live_facts else ()
        has_public_address = is_public(checkup.ip_of(node)) or any(map(is_public, addresses))
        open_to_all = listens_to_all(node) and has_public_address
        fix: str = set_and_save(checkup, node, "protected-mode", "yes")
        safe = False
        default = _default_user(node)
        passwordless = default.nopass if default else node.setting("requirepass") == ""
        if visit.allows_anonymous if visit and visit.ping else passwordless:
            evidence = "and no password is set"
            if checkup.spec is None:
                fix = (
                    "set a password first (see no-password), then check again. Without a password, protected "
                    "mode refuses every "
                    "remote client"
                )
        elif open_to_all:
            evidence = f"bind {node.setting('bind') or '(all)'}, and the host has a public address"
            safe = visit is not None and bool(visit.ping)  # it asked for a password
        else:
            continue
        yield Issue(node.name, f"protected-mode no (CONFIG GET), {evidence}", fix, safe=safe)


@rule("bus-exposed", "error", needs=("vantage", "cluster"))
def bus_exposed(checkup: Checkup) -> Iterator[Issue]:
    seen_from = by_key(
        (address, name)
        for name, vantage in checkup.vantages.items()
        for address, visit in vantage.buses.items()
        if visit.connects and not visit.tls
    )
    for address, places in seen_from.items():
        yield Issue(
            str(address),
            f"the Cluster bus answers from {listed(places)}, without TLS",
            f"let only the nodes of the Cluster reach port {address.port} (security group), or encrypt the bus: "
            "redkeep explain bus-exposed",
        )


@rule("public-exposure", "warning", needs=("vantage",))
def public_exposure(checkup: Checkup) -> Iterator[Issue]:
    for node in checkup.nodes:
        visits = {name: v.visits.get(node.address) for name, v in checkup.vantages.items()}
        places = [name for name, visit in visits.items() if visit and visit.connects and not visit.tls]
        if places and any(is_public(visit.ip or node.address.host) for visit in visits.values() if visit):
            yield Issue(
                node.name,
                f"answers from {listed(places)} without TLS{_at(node)}",
                "let only known clients reach this port (security group, allow_from), and switch TLS on (tls-port, "
                "tls-cert-file, tls-key-file, tls-ca-cert-file)",
            )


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


def application_users(view: NodeView) -> list[AclUser]:
    """Returns the users that applications may use: ``default``, or if that is unusable, all users with data access."""
    on = [u for u in users(view.acl) if u.on]
    default = [u for u in on if u.name == "default" and not harmless(u)]
    return default or [u for u in on if permitted(u, "get") or permitted(u, "set")]


@rule("tls-mismatch", "error")
def tls_mismatch(checkup: Checkup) -> Iterator[Issue]:
    yield from _mixed_tls(checkup)
    for setting in ("tls-replication", "tls-cluster"):
        values = by_key(
            (value, node.name)
            for node, view in checkup.servers
            if (value := node.setting(setting)) and (setting == "tls-replication" or view.cluster)
        )
        if len(values) > 1:
            evidence = "; ".join(f"{value} on {listed(names)}" for value, names in values.items())
            yield Issue(
                "deployment",
                f"{setting}: {evidence} (CONFIG GET)",
                "write TLS settings into the files of all nodes and restart them together: redkeep explain bus-exposed"
                if setting == "tls-cluster"
                else "set tls-port and certificates on every server, then set tls-replication yes",
                why="Servers with TLS and servers without it cannot connect to each other: replication or the Cluster fails "
                "between them.",
            )
    encrypted = any(visit.certificate for visit in checkup.visits.values())
    handed_out = {advertised.address for advertised in advertised_addresses(checkup)} if encrypted else set()
    elsewhere = {known.name for address in handed_out if (known := checkup.at(address))}
    for address, visit in checkup.visits.items():
        certificate = visit.certificate
        if (
            visit.tls
            and certificate
            and not is_loopback(address.host)
            and not valid_for(certificate, address.host)
        ):
            owner = checkup.at(address)
            given = address in handed_out or checkup.spec is not None
            if not given and owner and owner.name in elsewhere:
                continue  # clients use a different address than this check
            usage = "the server is advertised as" if given else "the server was contacted as"
            yield Issue(
                owner.name if owner else str(address),
                f"its certificate names {listed(certificate.names) or 'nothing'}, but {usage} {address.host}",
                f"issue a certificate with {address.host} as subjectAltName, then run CONFIG SET tls-cert-file again",
                why="Clients that verify names refuse this server, for example after a redirection. If you switch the "
                "verification off, any other server can pretend to be this one.",
            )


def _mixed_tls(checkup: Checkup) -> Iterator[Issue]:
    by_tls = by_key(
        (visit.tls, node.name)
        for node in checkup.nodes
        if (visit := checkup.visit(node)) and visit.connects and (visit.tls or visit.ping)
    )
    if len(by_tls) > 1:
        yield Issue(
            "deployment",
            f"TLS on {listed(by_tls[True])}; clear text on {listed(by_tls[False])}",
            "set tls-port and certificates from one CA on every server. Close the plain port (port 0) only when all "
            "applications, replicas and Sentinels use the TLS port, and never in a Cluster",
            why="A client uses TLS for all nodes or for none. It fails when a failover or a redirection sends it to a node "
            "that differs.",
        )


def valid_for(certificate: Certificate, host: str) -> bool:
    """Whether the certificate is for this address or name; ``*.example.com`` covers one label."""
    try:
        wanted = ipaddress.ip_address(host)
    except ValueError:
        return any(
            fnmatchcase(host.lower(), name.lower()) and name.count(".") == host.count(".")
            for name in certificate.names
        )
    for name in certificate.names:
        try:
            if ipaddress.ip_address(name) == wanted:
                return True
        except ValueError:
            continue
    return False


@rule("certificate-expiring", "warning")
def certificate_expiring(checkup: Checkup) -> Iterator[Issue]:
    for address, visit in checkup.visits.items():
        certificate = visit.certificate
        if certificate is None or certificate.not_after - checkup.time > _EXPIRY_WARNING:
            continue
        node = checkup.at(address)
        ended = certificate.not_after <= checkup.time
        when = f"{certificate.not_after:%Y-%m-%d %H:%M} UTC"
        yield Issue(
            node.name if node else str(address),
            f"its certificate {'expired' if ended else 'expires'} on {when}, issued by {certificate.issuer}",
            "redkeep apply renews it"
            if checkup.spec
            else (
                "issue a new certificate, replace the old files, and load it without a restart:",
                cli(checkup, node, "CONFIG", "SET", "tls-cert-file", "FILE")
                if node
                else "CONFIG SET tls-cert-file FILE",
            ),
            severity="error" if ended else None,
        )
