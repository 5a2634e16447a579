"""Probes an address without a password: does it accept connections, does it speak TLS, and what does it reply?

A ``Visit`` is the record of one such probe. The probe sends only PING and INFO. The connection stays open for a later
``log_in``, so only one connection to each node is needed.
"""

from __future__ import annotations

import asyncio
import errno
import hashlib
import ssl
from dataclasses import replace
from datetime import UTC, datetime
from typing import Any

from redkeep.errors import HostError, NodeUnreachable, NotForwarded, RedkeepError, ReplyError, SocketDenied
from redkeep.messages import tr
from redkeep.model.doctor.checkup import SILENT, STOPS_ANSWERING, TOO_MANY_CLIENTS, Certificate, Visit
from redkeep.model.values import Value
from redkeep.wire import replies
from redkeep.wire.client import NO_ANSWER, NO_LISTENER, NO_PASSWORD_REPLIES, Client, Login, Opener
from redkeep.wire.tls import TlsStream, over_tls

#: Maximum bytes of one reply. The replies of a node in a Cluster of a thousand nodes need a tenth of this.
_MAX_REPLY_BYTES = 32 << 20
#: A server without TLS reads a TLS handshake as an incomplete command and never answers, so this timeout is short.
#: It grows with the timeout of the caller, because a blocked server answers a handshake late too.
_HANDSHAKE_SECONDS = 1.5
_PROTECTED = tr("protected mode: only loopback connections are accepted")


class Trust(Value):
    """How certificates are verified: against ``context``, and for ``name`` if the context checks host names."""

    context: ssl.SSLContext
    name: str | None = None


class ContactResult(Value):
    visit: Visit
    #: an open connection that is not authenticated yet; ``None`` if no Redis or Valkey answers
    client: Client | None = None


async def contact(
    opener: Opener, *, where: str, tls_first: bool, trust: Trust | None, timeout: float
) -> ContactResult:
    """Tries plain TCP and TLS, in the order that ``tls_first`` sets. Server failures are returned, never raised."""
    for tls in (tls_first, not tls_first):
        result = await _connect_and_ping(opener, where, tls, trust, timeout)
        other_protocol_might_work = result.client is None and result.visit.connects and not result.visit.tls
        if not other_protocol_might_work:
            return result
        if not tls:
            plain_result = result
            if result.visit.silent:  # a TLS server would have closed the connection
                break
    # No Redis or Valkey answers. The result of the plain attempt is more useful than the TLS error.
    return plain_result


async def contact_bus(opener: Opener, *, timeout: float) -> Visit:
    """Tests whether a Cluster bus port accepts connections and speaks TLS."""
    try:
        async with asyncio.timeout(timeout):
            reader, writer = await opener()
    except (OSError, EOFError, RedkeepError) as error:
        return _not_connected(error)
    try:
        async with asyncio.timeout(timeout):
            _, certificate = await _handshake(opener, reader, writer, None)
        return Visit("open", tls=True, certificate=certificate)
    except (OSError, EOFError, ValueError) as error:
        return Visit("open", tr("no TLS: {reason}", reason=_describe(error)))
    finally:
        writer.close()


async def _connect_and_ping(
    opener: Opener, where: str, tls: bool, trust: Trust | None, timeout: float
) -> ContactResult:
    try:
        async with asyncio.timeout(timeout):
            reader, writer = await opener()
    except (OSError, EOFError, RedkeepError) as error:
        return ContactResult(_not_connected(error))
    certificate = None
    if tls:
        try:
            async with asyncio.timeout(max(_HANDSHAKE_SECONDS, timeout - _HANDSHAKE_SECONDS)):
                stream, certificate = await _handshake(opener, reader, writer, trust)
        except TimeoutError:
            return ContactResult(Visit("open", SILENT, kind="silent"))
        except (OSError, EOFError, ValueError) as error:
            return ContactResult(Visit("open", tr("no TLS: {reason}", reason=_describe(error))))
        reader = writer = stream
    digest = certificate.sha256 if certificate else ""
    client = Client(
        reader, writer, where=where, timeout=timeout, certificate=digest, max_reply_bytes=_MAX_REPLY_BYTES
    )
    return await _ping(client, Visit("open", tls=tls, certificate=certificate))


async def _ping(client: Client, visit: Visit) -> ContactResult:
    try:
        ping, info = await client.pipeline([("PING",), ("INFO", "server")])
    except NodeUnreachable as error:
        reason = client.last_error.what if client.last_error else ""
        if reason.startswith((TOO_MANY_CLIENTS, "DENIED")):  # the server sends this and disconnects
            detail = _PROTECTED if reason.startswith("DENIED") else reason
            return ContactResult(replace(visit, ping=reason, detail=detail))
        detail, kind = error.what, error.kind
        if kind == "timeout":
            # a hung server answers neither command; a program that imitates Redis might answer only PING
            detail, kind = (STOPS_ANSWERING, "other-protocol") if client.was_answered else (SILENT, "silent")
        elif visit.tls:
            detail += tr(
                ", after the TLS handshake: the server might require a client certificate (--cert, --key)"
            )
        return ContactResult(replace(visit, detail=detail, kind=kind))
    visit = replace(visit, ping=ping.what if isinstance(ping, ReplyError) else replies.text(ping)[:200])
    if isinstance(ping, ReplyError) and ping.code == "DENIED":
        client.close()
        return ContactResult(replace(visit, detail=_PROTECTED))
    if isinstance(info, bytes):
        visit = replace(visit, anonymous_info=True, run_id=replies.info(info).get("run_id", ""))
    return ContactResult(visit, client)


async def log_in(client: Client, login: Login) -> tuple[str, str]:
    """Authenticates, and returns the server's error reply (empty on success) and its run ID (empty if unknown).

    Omits the user name ``default``, to support servers before 6.0. Succeeds if the server needs no password.
    """
    user = () if login.user == "default" else (login.user,)
    for password in login.spellings:
        auth_reply, info = await client.pipeline([("AUTH", *user, password), ("INFO", "server")])
        if not isinstance(auth_reply, ReplyError):
            break
    error = auth_reply.what if isinstance(auth_reply, ReplyError) else ""
    if error and not any(text in error for text in NO_PASSWORD_REPLIES):
        return error, ""
    run_id = replies.info(info).get("run_id", "") if isinstance(info, bytes) else ""
    return "", run_id


async def _handshake(
    opener: Opener, reader: Any, writer: Any, trust: Trust | None
) -> tuple[TlsStream, Certificate | None]:
    """Does a TLS handshake that verifies the certificate against ``trust``.

    If ``trust`` is ``None`` or the verification fails, does a handshake that accepts any certificate instead.
    """
    if trust is not None:
        try:
            stream = await over_tls(reader, writer, trust.context, trust.name)
            return stream, _parse_certificate(stream.certificate, trusted=True)
        except ssl.SSLCertVerificationError:
            reader, writer = await opener()
    # Accept any certificate, to inspect it. No secret is sent over such a connection.
    unverified = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    unverified.check_hostname = False
    unverified.verify_mode = ssl.CERT_NONE
    stream = await over_tls(reader, writer, unverified)
    return stream, _parse_certificate(stream.certificate, trusted=False)


def _parse_certificate(der: bytes, *, trusted: bool) -> Certificate | None:
    """Returns ``None`` if the certificate cannot be parsed."""
    try:
        from cryptography import x509  # slow to import
    except ImportError:  # in a job on a host, which only needs the result of the verification
        return Certificate((), datetime.max.replace(tzinfo=UTC), "", hashlib.sha256(der).hexdigest(), trusted)

    try:
        parsed = x509.load_der_x509_certificate(der)
        try:
            names = parsed.extensions.get_extension_for_class(x509.SubjectAlternativeName).value
            alt_names = [*names.get_values_for_type(x509.DNSName)]
            alt_names += [str(address) for address in names.get_values_for_type(x509.IPAddress)]
        except x509.ExtensionNotFound:
            alt_names = []
        issuer, digest = parsed.issuer.rfc4514_string(), hashlib.sha256(der).hexdigest()
        return Certificate(tuple(alt_names), parsed.not_valid_after_utc, issuer, digest, trusted)
    except ValueError:
        return None


def _not_connected(error: BaseException) -> Visit:
    # The host that we connect from failed, so the server itself was not tested.
    if isinstance(error, NotForwarded | HostError):
        return Visit("untried", _describe(error))
    if isinstance(error, TimeoutError):
        return Visit("timeout", NO_ANSWER, kind="timeout")
    if isinstance(error, ConnectionRefusedError):
        return Visit("refused", NO_LISTENER, kind="no-listener")
    if isinstance(error, SocketDenied):
        return Visit("untried", tr("this user may not connect (permission denied)"), kind="no-permission")
    return Visit("unreachable", _describe(error))


def _describe(error: BaseException) -> str:
    if isinstance(error, TimeoutError):
        return NO_ANSWER
    if isinstance(error, ConnectionRefusedError):
        return NO_LISTENER
    if isinstance(error, OSError) and error.errno in (errno.ENETUNREACH, errno.EHOSTUNREACH):
        return tr("no route to this address")
    message = error.what if isinstance(error, RedkeepError) else str(error)
    return (message or type(error).__name__)[:200]
