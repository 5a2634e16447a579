"""Connects to addresses and examines the nodes there. Sends the password only where ``PasswordPolicy`` allows it.

A visit is one attempt to connect to an address. Its vantage point is where it starts: a host, or this computer.
"""

from __future__ import annotations

import asyncio
import contextlib
import ipaddress
import socket
import ssl
import time
from collections.abc import AsyncIterator, Awaitable, Callable, Mapping, Sequence
from dataclasses import dataclass, field, replace
from functools import partial

from redkeep.errors import HostError, UsageError, WireError
from redkeep.hosts.base import Host
from redkeep.hosts.local import LocalHost
from redkeep.messages import tr
from redkeep.model.doctor.checkup import UNKNOWN_NAME, Visit
from redkeep.model.doctor.nodedetails import Details
from redkeep.model.network.privateranges import is_loopback
from redkeep.model.topology import Address, NodeView, SocketAddress, Unreachable
from redkeep.model.typed.targets import Access, Target
from redkeep.model.values import Value
from redkeep.observe.containerroutes import ContainerRoute, Neighbours
from redkeep.observe.passwordpolicy import PasswordPolicy, Peer
from redkeep.observe.passwordstrength import weakness
from redkeep.observe.replicationrate import needs_second_sample
from redkeep.planning.network.networks import LOOPBACK
from redkeep.wire.client import Client, Login, Opener, direct
from redkeep.wire.contact import ContactResult, Trust, contact, log_in
from redkeep.wire.nodedetails import (
    BRIEF_COMMANDS,
    COMMANDS,
    NAME_CONNECTION,
    brief_details,
    examine,
    resample_replication,
)
from redkeep.wire.nodeview import observe_with, unreachable
from redkeep.wire.tls import load_certificate, tls_context

#: Timeout in seconds for connecting to a node, and for each of its answers.
TIMEOUT = 3.0
#: Timeout of the second attempt, if a server accepts connections but does not answer. Long commands might block it.
PATIENCE = 12.0
#: The maximum number of servers that get this second attempt. A hostile server might list thousands of silent ones.
_MAX_AWAITED = 24
#: Seconds to wait for the end of a script, while a server answers BUSY.
_SCRIPT_S = 4.0

NO_SOCKET_HINT = tr(
    "compare the path with `unixsocket` in the server's file. For a socket on another host, add --ssh USER@HOST"
)
NO_PERMISSION_HINT = tr(
    "run this as root or as a member of the socket's group; with --ssh, log in as a user with sudo"
)

MAX_CONNECTIONS = 48  # at the same time, for each visitor

#: How to connect to an address from the vantage point.
Route = Callable[[str, int], Opener]

#: Resolves a host name at the vantage point.
Resolve = Callable[[str], Awaitable[list[str]]]


async def resolve_host(host: str) -> list[str]:
    """Returns the IP addresses of a name. Connect to these, so that the password policy checks the real address."""
    with contextlib.suppress(ValueError):
        return [str(ipaddress.ip_address(host))]
    try:
        entries = await asyncio.get_running_loop().getaddrinfo(host, None, type=socket.SOCK_STREAM)
    except OSError, UnicodeError:
        return []
    return list(dict.fromkeys(str(entry[4][0]) for entry in entries))


class NodeReport(Value):
    """What a node reported: its role and replication state (``view``), and more ``details`` for ``redkeep check``."""

    view: NodeView | Unreachable
    details: Details = field(default_factory=Details)


#: The result of ``Visitor.examine``. The report is ``None`` if the server was already examined at another address.
Answer = tuple[Visit, NodeReport | None]


@dataclass
class Visitor:
    """Connects to nodes from one vantage point."""

    policy: PasswordPolicy
    #: Address -> its login. The key ``None`` holds the default login. If a node rejects the default login, the other
    #: logins are tried, because Sentinels might have their own password.
    logins: dict[Address | None, Login] = field(default_factory=dict)
    #: the addresses that the user gave
    named: frozenset[Address] = frozenset()
    #: whether to try TLS first at addresses that are not in ``tls_by_address``
    tls: bool = False
    #: address -> whether the user's URL for it asks for TLS
    tls_by_address: Mapping[Address, bool] = field(default_factory=dict)
    context: ssl.SSLContext | None = None
    #: true if the TLS ``context`` trusts the user's own CA (--ca)
    own_ca: bool = False
    route: Route = direct
    resolve: Resolve = resolve_host
    #: true if the vantage point is not this computer
    remote: bool = False
    #: the only loopback addresses of a remote vantage point that may get the password
    trusted_loopback: set[Address] = field(default_factory=set)
    #: the host that Unix sockets are on
    socket_host: Host = field(default_factory=LocalHost)
    #: the addresses that ``route`` reaches inside the SSH session to their own host
    tunnelled: frozenset[str] = frozenset()
    #: if not 0, ``examine`` tries a silent server again with this timeout
    patience: float = 0.0
    #: true if ``examine`` should read no values, and only those details that need no second round trip
    brief: bool = False
    #: the containers that are reached from their own hosts, and the servers in their networks
    containers: Mapping[Address, ContainerRoute] = field(default_factory=dict)
    neighbours: Neighbours = field(default_factory=Neighbours)
    #: reads the logins in the files of the server at an address and IP address; they are tried after the user's
    own_logins: Callable[[Address, str], Awaitable[list[Login]]] | None = None
    #: address -> the login that worked there last
    accepted: dict[Address, Login] = field(default_factory=dict)
    _semaphore: asyncio.Semaphore = field(default_factory=lambda: asyncio.Semaphore(MAX_CONNECTIONS))
    _examined_run_ids: set[str] = field(default_factory=set)
    _awaited: set[Address] = field(default_factory=set)

    def anew(self) -> Visitor:
        """Returns a copy that examines every server again."""
        return replace(self, _examined_run_ids=set(), _awaited=set())

    async def visit(self, address: Address, *, from_trusted: bool) -> Visit:
        """Tests whether the address is reachable, and which server answers there."""
        async with self._semaphore, self.connect(address, from_trusted) as conn:
            return conn.visit

    async def examine(self, address: Address, *, from_trusted: bool) -> Answer:
        """Reads the node's state, unless this visitor has already read it at another address."""
        visit, report = await self._examine(address, from_trusted, TIMEOUT)
        end = time.monotonic() + (_SCRIPT_S if self.patience else 0)
        while report and _runs_script(report) and time.monotonic() < end:
            await asyncio.sleep(0.2)  # once the script has ended, the slow log names it and its client
            self._examined_run_ids.discard(visit.run_id)
            visit, report = await self._examine(address, from_trusted, TIMEOUT)
        silent = report and isinstance(report.view, Unreachable) and report.view.kind in ("silent", "timeout")
        if self.patience and silent and visit.connects and len(self._awaited) < _MAX_AWAITED:
            self._awaited.add(address)
            self._examined_run_ids.discard(visit.run_id)
            return await self._examine(address, from_trusted, self.patience)
        return visit, report

    async def _examine(self, address: Address, from_trusted: bool, timeout: float) -> Answer:
        async with self._semaphore, self.connect(address, from_trusted, timeout) as conn:
            visit = conn.visit
            if conn.client is None:
                return visit, NodeReport(
                    Unreachable(visit.detail, refused=visit.outcome == "refused", kind=visit.kind)
                )
            if visit.run_id and visit.run_id in self._examined_run_ids:
                return visit, None
            self._examined_run_ids.add(visit.run_id)
            report = await examine_node(conn.client, brief=self.brief)
            if isinstance(report.view, NodeView):
                run_id = report.view.run_id  # empty for some managed services
                already_examined = bool(run_id) and not visit.run_id and run_id in self._examined_run_ids
                self._examined_run_ids.add(run_id)
                return replace(visit, run_id=run_id), None if already_examined else report
            return visit, report

    @contextlib.asynccontextmanager
    async def connect(
        self, address: Address, from_trusted: bool, timeout: float = TIMEOUT
    ) -> AsyncIterator[ContactResult]:
        """Connects, and authenticates if that is needed and allowed.

        ``from_trusted`` is true if the address comes from the user, or from a node that may receive the password.
        """
        trust = Trust(self.context, None if self.own_ca else address.host) if self.context else None
        tls_first = self.tls_by_address.get(address, self.tls)
        conn, ip = (
            ContactResult(Visit("unreachable", f"{UNKNOWN_NAME} {address.host}", kind="unknown-name")),
            "",
        )
        is_socket = isinstance(address, SocketAddress)
        ips = (
            [LOOPBACK]
            if is_socket
            else []
            if address in self.containers
            else await self.resolve(address.host)
        )
        if route := self.containers.get(address):
            conn, ip = await _contact_container(route, tls_first, trust, timeout), route.address.host
        for ip in ips:
            opener = (
                partial(self.socket_host.connect_socket, address.host)
                if is_socket
                else self.route(ip, address.port)
            )
            conn = await contact(
                opener, where=str(address), tls_first=tls_first, trust=trust, timeout=timeout
            )
            if conn.visit.connects:
                break
        conn = ContactResult(replace(conn.visit, ip=ip), conn.client)
        if address in self.named and ip:
            self.policy = replace(self.policy, named=self.policy.named | {ip})
        try:
            yield await self._authenticate(conn, address, ip, from_trusted)
        finally:
            if conn.client is not None:
                conn.client.close()

    async def _authenticate(
        self, conn: ContactResult, address: Address, ip: str, from_trusted: bool
    ) -> ContactResult:
        # Try the login for this address or, if there is none, the default login and then all others.
        address_login = self.logins.get(address)
        fallbacks = [*filter(None, [self.logins.get(None)]), *self.logins.values()]
        candidates = [address_login] if address_login else fallbacks
        logins = [login for login in dict.fromkeys(candidates) if login.password]
        needs_login = not conn.visit.anonymous_info or any(login.user != "default" for login in logins)
        if conn.client is None or not needs_login:
            return conn
        reason = self._reason_to_withhold(conn.visit, address, ip, from_trusted)
        if logins and reason:
            return ContactResult(replace(conn.visit, login="withheld", login_detail=reason), conn.client)
        first_refusal = ""
        async for login in self._logins_to_try(address, ip, logins, own=not reason):
            try:
                refusal, run_id = await log_in(conn.client, login)
            except WireError as error:
                return ContactResult(replace(conn.visit, detail=error.what, kind=error.kind))
            if not refusal:
                user = "" if login.user == "default" else login.user
                run_id, weak = run_id or conn.visit.run_id, weakness(login.password)
                visit = replace(conn.visit, login="ok", user=user, run_id=run_id, weakness=weak)
                self.accepted[address] = login
                if login not in logins:
                    visit = replace(visit, own_login=True, given_refused=bool(logins))
                return ContactResult(visit, conn.client)
            first_refusal = first_refusal or refusal
        if not logins:
            return ContactResult(replace(conn.visit, login_detail=tr("no password was given")), conn.client)
        return ContactResult(replace(conn.visit, login="refused", login_detail=first_refusal), conn.client)

    async def _logins_to_try(
        self, address: Address, ip: str, given: Sequence[Login], *, own: bool
    ) -> AsyncIterator[Login]:
        """The server counts each refusal, so a password of its files that has worked comes first."""
        known = [login for login in [self.accepted.get(address)] if own and login and login not in given]
        for login in (*known, *given):
            yield login
        if own and self.own_logins:
            for login in await self.own_logins(address, ip):
                if login not in (*known, *given):
                    yield login

    def _reason_to_withhold(self, visit: Visit, address: Address, ip: str, from_trusted: bool) -> str:
        """Returns why the password must not be sent. Returns an empty string if it may be sent."""
        if address in self.containers:  # the connection does not leave its host
            return ""
        if self.remote and is_loopback(ip) and address not in self.trusted_loopback:
            return tr("the password was not sent: this is a loopback address on a remote host")
        all_tls = bool(self.tls_by_address) and all(self.tls_by_address.values())
        if not visit.tls and self.tls_by_address.get(address, all_tls) and not self.policy.allow_clear_text:
            return tr(
                "the password was not sent: you asked for TLS, but this node has none (use redis:// or "
                "--allow-clear-text)"
            )
        verified = bool(visit.certificate and visit.certificate.trusted)
        if visit.tls and not verified:
            return tr(
                "the password was not sent: the server's certificate is not trusted (give its CA with --ca FILE)"
            )
        named = address in self.named
        peer = Peer(ip, named=named, from_trusted=from_trusted, encrypted=verified, own_ca=self.own_ca)
        if ip in self.tunnelled and (named or from_trusted):
            return ""
        return self.policy.withheld(peer)


async def _contact_container(
    route: ContainerRoute, tls_first: bool, trust: Trust | None, timeout: float
) -> ContactResult:
    try:
        await route.refresh()
    except (HostError, UsageError) as error:
        return ContactResult(Visit("untried", error.what))
    if route.problem:
        return ContactResult(Visit("refused", route.problem.what, kind=route.problem.kind))
    return await contact(route.open, where=str(route.name), tls_first=tls_first, trust=trust, timeout=timeout)


def _runs_script(report: NodeReport) -> bool:
    return isinstance(report.view, Unreachable) and report.view.reason.startswith("BUSY")


async def examine_node(client: Client, *, brief: bool = False, sentinel_of: str = "") -> NodeReport:
    """Reads a server's view and details over an authenticated connection. For ``brief``, see ``Visitor``."""
    started = time.monotonic()
    try:
        view, answers = await observe_with(
            client, BRIEF_COMMANDS if brief else COMMANDS, [NAME_CONNECTION], sentinel_of=sentinel_of
        )
    except WireError as error:
        return NodeReport(unreachable(error))
    details = Details()
    try:
        details = brief_details(view, answers, waited=time.monotonic() - started)
        if brief:
            return NodeReport(view, details)
        if details.blocked:
            return NodeReport(
                view, replace(details, refused={"details": tr("long commands block the server")})
            )
        details = await examine(client, view, answers)
        if view.role == "primary" and needs_second_sample(view):
            details = await resample_replication(client, details, started)
        return NodeReport(view, details)
    except (WireError, ValueError, TypeError, LookupError) as error:
        reason = error.what if isinstance(error, WireError) else tr("unexpected replies")
        return NodeReport(view, replace(details, refused={"details": reason}))


def visitor_for(targets: Sequence[Target], access: Access) -> Visitor:
    """Returns a visitor with the credentials from the URLs and from ``access``. Raises ``UsageError``."""
    with_password = [t for t in targets if t.password]
    logins: dict[Address | None, Login] = {
        t.address: Login(t.user or "default", t.password) for t in with_password
    }
    if access.password:
        logins[None] = Login(access.user or "default", access.password)
    elif with_password:
        servers = [t for t in with_password if not t.sentinel] or with_password
        logins[None] = logins[servers[0].address]
    tls = any(t.tls for t in targets)
    return Visitor(
        PasswordPolicy(trust_discovered=access.trust_discovered, allow_clear_text=access.allow_clear_text),
        logins,
        frozenset(t.address for t in targets),
        tls=tls,
        tls_by_address={t.address: t.tls for t in targets},
        context=_client_tls_context(access) if tls or access.ca or access.cert or access.key else None,
        own_ca=access.ca is not None,
    )


def _client_tls_context(access: Access) -> ssl.SSLContext:
    """Returns the TLS context, with the client certificate if one is given. Raises ``UsageError``."""
    if access.key and not access.cert:
        raise UsageError(tr("--key needs --cert"), where=str(access.key), next=tr("add --cert FILE"))
    context = tls_context(access.ca)
    if access.cert:
        try:
            load_certificate(context, access.cert, access.key)
        except (OSError, ValueError) as error:
            where = f"{access.cert}, {access.key}" if access.key else str(access.cert)
            hint = tr("use a PEM certificate and its private key without a passphrase, in one or two files")
            raise UsageError(
                tr("no usable certificate and key: {error}", error=error), where=where, next=hint
            ) from None
    return context
