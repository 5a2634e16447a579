"""The Redis protocol client, tested against small misbehaving servers in this process."""

from __future__ import annotations

import asyncio
import datetime
import hashlib
import ssl
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager
from dataclasses import dataclass
from pathlib import Path

import pytest
from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.x509.oid import NameOID

from redkeep.errors import NodeUnreachable, ReplyError, WireError
from redkeep.wire.client import Client, Login, direct
from redkeep.wire.nodeview import observe, unreachable
from redkeep.wire.tls import client_context

Handler = Callable[[asyncio.StreamReader, asyncio.StreamWriter], Awaitable[None]]

#: Seconds. Short, so that a silent server does not slow the tests down.
SHORT_TIMEOUT = 0.3


def reply_with(*answers: bytes, hang: bool = False) -> Handler:
    """Returns a handler that sends one reply per request, and then closes the connection or hangs."""

    async def serve(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        for answer in answers:
            await reader.read(65536)
            writer.write(answer)
            await writer.drain()
        if hang:
            await reader.read()

    return serve


@asynccontextmanager
async def server(serve: Handler, tls: ssl.SSLContext | None = None) -> AsyncIterator[int]:
    async def handle(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        try:
            await serve(reader, writer)
        except OSError, asyncio.CancelledError:
            pass
        finally:
            writer.close()

    running = await asyncio.start_server(handle, "127.0.0.1", 0, ssl=tls)
    try:
        yield running.sockets[0].getsockname()[1]
    finally:
        running.close()


@asynccontextmanager
async def client(
    serve: Handler, *, login: Login | None = None, timeout: float = SHORT_TIMEOUT
) -> AsyncIterator[Client]:
    async with (
        server(serve) as port,
        await Client.open(direct("127.0.0.1", port), where="n1", login=login, timeout=timeout) as connection,
    ):
        yield connection


async def test_replies_and_errors_are_parsed() -> None:
    async with client(
        reply_with(b"+PONG\r\n", b"-NOPERM no\r\n", b":7\r\n-ERR x\r\n*2\r\n$1\r\na\r\n$-1\r\n")
    ) as connection:
        assert await connection.call("PING") == b"PONG"
        with pytest.raises(ReplyError) as raised:
            await connection.call("GET", "a")
        assert (raised.value.code, raised.value.where) == ("NOPERM", "n1")
        seven, error, pair = await connection.pipeline([("A",), ("B",), ("C",)])
        assert (seven, pair) == (7, [b"a", None])
        assert isinstance(error, ReplyError)
        assert error.what == "ERR x"
        assert not connection.closed


async def test_reply_may_arrive_in_pieces() -> None:
    async def send_byte_by_byte(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        await reader.read(65536)
        for byte in b"$5\r\nhello\r\n":
            writer.write(bytes([byte]))
            await writer.drain()
            await asyncio.sleep(0)

    async with client(send_byte_by_byte, timeout=10) as connection:
        assert await connection.call("GET", "a") == b"hello"


@pytest.mark.parametrize(
    ("answer", "reason"),
    [
        (b"", "closed by the server"),
        (b"$10\r\nabc", "closed by the server"),
        (b"*2\r\n+a\r\n", "closed by the server"),
        (b"HTTP/1.1 400 Bad Request\r\n\r\n", "not this protocol"),
        (b"\x15\x03\x03\x00\x02\x02\x28", "not this protocol"),
        (b":abc\r\n", "not this protocol"),
        (b"*4294967296\r\n", "not this protocol"),
        (b"$-7\r\n", "not this protocol"),
    ],
)
async def test_truncated_reply_or_another_protocol_closes_the_connection(answer: bytes, reason: str) -> None:
    async with client(reply_with(answer), timeout=10) as connection:
        with pytest.raises(NodeUnreachable, match=reason) as raised:
            await connection.call("PING")
        assert raised.value.where == "n1"
        assert not raised.value.refused
        assert connection.closed


@pytest.mark.parametrize("answer", [b"", b"$999999999999\r\nabc", b"*2\r\n+a\r\n", b"+half"])
async def test_incomplete_reply_times_out(answer: bytes) -> None:
    """A declared length must not make the client allocate memory or wait forever."""
    async with client(reply_with(answer, hang=True)) as connection:
        with pytest.raises(NodeUnreachable, match="no answer in time"):
            await connection.call("PING")
        assert connection.closed


async def test_reply_size_limit_refuses_a_huge_array_before_it_is_allocated() -> None:
    async with client(reply_with(b"*2147483647\r\n+a\r\n"), timeout=10) as connection:
        connection.max_reply_bytes = 100
        with pytest.raises(NodeUnreachable, match="too large"):
            await connection.call("PING")


async def test_reply_size_limit_applies_to_each_concurrent_call_separately() -> None:
    async with client(reply_with(b"+PONG\r\n", b"+PONG\r\n"), timeout=10) as connection:
        connection.max_reply_bytes = 10
        assert list(await asyncio.gather(connection.call("PING"), connection.call("PING"))) == [
            b"PONG",
            b"PONG",
        ]


async def test_refused_connection_is_marked_as_refused() -> None:
    async with server(reply_with()) as port:
        pass
    with pytest.raises(NodeUnreachable) as raised:
        await Client.open(direct("127.0.0.1", port), where="n1")
    assert raised.value.refused
    assert unreachable(raised.value).refused


async def test_connecting_times_out() -> None:
    async def never_connect() -> tuple[asyncio.StreamReader, asyncio.StreamWriter]:
        await asyncio.Event().wait()
        raise AssertionError

    with pytest.raises(NodeUnreachable, match="no answer in time"):
        await Client.open(never_connect, where="n1", timeout=0.01)


async def test_auth_is_sent_only_before_the_first_command() -> None:
    received: list[bytes] = []

    async def serve(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        for answer in (b"+OK\r\n+PONG\r\n", b"+PONG\r\n"):
            received.append(await reader.read(65536))
            writer.write(answer)

    async with client(serve, login=Login("redkeep", "p w#'\xe9"), timeout=10) as connection:
        assert await connection.call("PING") == b"PONG"
        assert await connection.call("PING") == b"PONG"
    assert received[0].startswith(b"*3\r\n$4\r\nAUTH\r\n$7\r\nredkeep\r\n$7\r\np w#'\xc3\xa9\r\n")
    assert b"AUTH" not in received[1]


async def test_refused_login_closes_the_connection() -> None:
    async with client(
        reply_with(b"-WRONGPASS invalid\r\n-NOAUTH first\r\n"), login=Login("u", "wrong")
    ) as connection:
        with pytest.raises(ReplyError, match="WRONGPASS") as raised:
            await connection.call("PING")
        assert connection.closed
    assert "wrong" not in repr(Login("u", "wrong")).lower()
    assert raised.value.code == "WRONGPASS"


async def test_no_auth_is_sent_without_a_password() -> None:
    async with client(reply_with(b"+PONG\r\n"), login=Login()) as connection:
        assert await connection.call("PING") == b"PONG"


async def test_concurrent_calls_get_their_own_replies() -> None:
    async def echo(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        while data := await reader.read(65536):
            await asyncio.sleep(0.001)
            writer.write(b"$%d\r\n%s\r\n" % (len(data), data))

    async with client(echo, timeout=10) as connection:
        answers = await asyncio.gather(*(connection.call("ECHO", str(i)) for i in range(20)))
        assert [str(i).encode() in a for i, a in enumerate(answers)] == [True] * 20


async def test_cancelling_a_sent_call_closes_the_connection() -> None:
    async with client(reply_with(hang=True), timeout=10) as connection:
        task = asyncio.create_task(connection.call("DEBUG", "SLEEP", "1"))
        await asyncio.sleep(0.01)
        task.cancel()
        with pytest.raises(asyncio.CancelledError):
            await task
        assert connection.closed


async def test_cancelling_a_queued_call_does_not_disturb_the_running_one() -> None:
    release = asyncio.Event()

    async def serve(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        await reader.read(65536)
        await release.wait()
        writer.write(b"+PONG\r\n")

    async with client(serve, timeout=10) as connection:
        first = asyncio.create_task(connection.call("PING"))
        second = asyncio.create_task(connection.call("PING"))
        await asyncio.sleep(0.01)
        second.cancel()
        await asyncio.gather(second, return_exceptions=True)
        release.set()
        assert await first == b"PONG"


# Observing a server with unexpected replies -----------------------------------------------------------------

UNKNOWN_COMMAND = b"-ERR unknown command\r\n"


def bulk(text: bytes) -> bytes:
    return b"$%d\r\n%s\r\n" % (len(text), text)


INFO = bulk(b"redis_version:7.0.15\r\nrole:master\r\nredis_mode:standalone\r\n")


@pytest.mark.parametrize(
    "answers",
    [
        bulk(b"") + UNKNOWN_COMMAND * 5,
        b":1\r\n" * 6,
        b"+OK\r\n" * 6,
        bulk(b"redis_version:old\r\nrole:master\r\n") + UNKNOWN_COMMAND * 5,
        bulk(b"redis_version:7.0.0\r\nrole:slave\r\n") + UNKNOWN_COMMAND * 5,
        bulk(b"redis_version:7.0.0\r\nrole:slave\r\nmaster_host:h\r\nmaster_port:x\r\n")
        + UNKNOWN_COMMAND * 5,
        INFO + b"*1\r\n+odd\r\n" + UNKNOWN_COMMAND * 4,
        INFO + UNKNOWN_COMMAND + b":5\r\n" + UNKNOWN_COMMAND * 3,
        INFO + UNKNOWN_COMMAND * 2 + bulk(b"no cluster") + UNKNOWN_COMMAND * 2,
        INFO + UNKNOWN_COMMAND * 4 + b"*1\r\n:1\r\n",
        bulk(b"redis_version:7.0.0\r\nrole:master\r\ndb0:keys=x\r\n") + UNKNOWN_COMMAND * 5,
        bulk(b"redis_version:7.0.0\r\nrole:master\r\nslave0:port=1\r\n") + UNKNOWN_COMMAND * 5,
    ],
)
async def test_unexpected_replies_are_a_wire_error(answers: bytes) -> None:
    async with client(reply_with(answers, hang=True), timeout=10) as connection:
        with pytest.raises(WireError, match="unexpected replies"):
            await observe(connection)


async def test_view_fields_stay_empty_if_their_commands_get_noperm() -> None:
    async with client(reply_with(INFO + b"-NOPERM no\r\n" * 5, hang=True), timeout=10) as connection:
        view = await observe(connection)
    assert (view.role, str(view.engine), view.config, view.acl, view.cluster) == (
        "primary",
        "redis 7.0.15",
        {},
        (),
        None,
    )


async def test_loading_server_gives_no_partial_view() -> None:
    loading = b"-LOADING Redis is loading the dataset in memory\r\n"
    async with client(reply_with(INFO + b"*0\r\n*0\r\n" + loading * 3, hang=True), timeout=10) as connection:
        with pytest.raises(ReplyError) as raised:
            await observe(connection)
    assert raised.value.code == "LOADING"


# TLS --------------------------------------------------------------------------------------------------------


@dataclass(frozen=True)
class Authority:
    """A test CA, which writes the certificates that it signs to ``folder``."""

    folder: Path
    key: ec.EllipticCurvePrivateKey
    certificate: x509.Certificate

    @classmethod
    def new(cls, folder: Path, name: str) -> Authority:
        key = ec.generate_private_key(ec.SECP256R1())
        return cls(folder, key, _certificate(name, key.public_key(), name, key, ca=True))

    @property
    def pem(self) -> bytes:
        return self.certificate.public_bytes(serialization.Encoding.PEM)

    def server_context(self, name: str) -> tuple[ssl.SSLContext, str]:
        """Returns a server's TLS context and the SHA-256 of its certificate."""
        key = ec.generate_private_key(ec.SECP256R1())
        certificate = _certificate(name, key.public_key(), "ca", self.key, ca=False)
        path = self.folder / f"{name}.pem"
        path.write_bytes(
            key.private_bytes(
                serialization.Encoding.PEM, serialization.PrivateFormat.PKCS8, serialization.NoEncryption()
            )
            + certificate.public_bytes(serialization.Encoding.PEM)
        )
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        context.load_cert_chain(path)
        der = certificate.public_bytes(serialization.Encoding.DER)
        return context, hashlib.sha256(der).hexdigest()


def _certificate(
    name: str, public: ec.EllipticCurvePublicKey, issuer: str, key: ec.EllipticCurvePrivateKey, *, ca: bool
) -> x509.Certificate:
    now = datetime.datetime.now(datetime.UTC)
    return (
        x509.CertificateBuilder()
        .subject_name(x509.Name([x509.NameAttribute(NameOID.COMMON_NAME, name)]))
        .issuer_name(x509.Name([x509.NameAttribute(NameOID.COMMON_NAME, issuer)]))
        .public_key(public)
        .serial_number(x509.random_serial_number())
        .not_valid_before(now - datetime.timedelta(days=1))
        .not_valid_after(now + datetime.timedelta(days=1))
        .add_extension(x509.BasicConstraints(ca=ca, path_length=None), critical=True)
        .add_extension(x509.SubjectKeyIdentifier.from_public_key(public), critical=False)
        .add_extension(x509.AuthorityKeyIdentifier.from_issuer_public_key(key.public_key()), critical=False)
        .add_extension(
            x509.KeyUsage(
                digital_signature=True,
                key_cert_sign=ca,
                crl_sign=ca,
                content_commitment=False,
                key_encipherment=False,
                data_encipherment=False,
                key_agreement=False,
                encipher_only=False,
                decipher_only=False,
            ),
            critical=True,
        )
        .sign(key, hashes.SHA256())
    )


async def test_tls_connection_reports_the_certificate_and_reads_large_replies(tmp_path: Path) -> None:
    our_ca = Authority.new(tmp_path, "ca")
    context, digest = our_ca.server_context("node")
    large = b"x" * 300_000
    serve = reply_with(b"+PONG\r\n", bulk(large))
    async with (
        server(serve, context) as port,
        await Client.open(
            direct("127.0.0.1", port), where="n1", tls=client_context(our_ca.pem), timeout=10
        ) as connection,
    ):
        assert connection.certificate == digest
        assert await connection.call("PING") == b"PONG"
        assert await connection.call("GET", "a") == large


async def test_tls_connection_sends_large_commands(tmp_path: Path) -> None:
    our_ca = Authority.new(tmp_path, "ca")
    context, _ = our_ca.server_context("node")
    received = 0

    async def serve(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        nonlocal received
        while received < 1_000_000:
            received += len(await reader.read(65536))
        writer.write(b"+OK\r\n")
        await reader.read()

    async with (
        server(serve, context) as port,
        await Client.open(
            direct("127.0.0.1", port), where="n1", tls=client_context(our_ca.pem), timeout=20
        ) as connection,
    ):
        assert await connection.call("SET", "a", b"y" * 1_000_000) == b"OK"


async def test_certificate_of_another_ca_is_refused(tmp_path: Path) -> None:
    our_ca, other_ca = Authority.new(tmp_path, "ca"), Authority.new(tmp_path, "ca")
    context, _ = other_ca.server_context("node")
    async with server(reply_with(), context) as port:
        with pytest.raises(NodeUnreachable, match="CERTIFICATE_VERIFY_FAILED"):
            await Client.open(
                direct("127.0.0.1", port), where="n1", tls=client_context(our_ca.pem), timeout=10
            )


@pytest.mark.parametrize("answer", [b"", b"-ERR unknown command\r\n", b"\x16\x03\x03"])
async def test_tls_connection_to_a_plain_server_fails(tmp_path: Path, answer: bytes) -> None:
    our_ca = Authority.new(tmp_path, "ca")
    async with server(reply_with(answer)) as port:
        with pytest.raises(NodeUnreachable, match="connection failed"):
            await Client.open(
                direct("127.0.0.1", port), where="n1", tls=client_context(our_ca.pem), timeout=10
            )


async def test_tls_handshake_times_out(tmp_path: Path) -> None:
    our_ca = Authority.new(tmp_path, "ca")
    async with server(reply_with(hang=True)) as port:
        with pytest.raises(NodeUnreachable, match="no answer in time"):
            await Client.open(
                direct("127.0.0.1", port), where="n1", tls=client_context(our_ca.pem), timeout=SHORT_TIMEOUT
            )


async def test_tls_server_that_closes_during_a_reply_is_unreachable(tmp_path: Path) -> None:
    our_ca = Authority.new(tmp_path, "ca")
    context, _ = our_ca.server_context("node")
    async with (
        server(reply_with(b"$10\r\nabc"), context) as port,
        await Client.open(
            direct("127.0.0.1", port), where="n1", tls=client_context(our_ca.pem), timeout=10
        ) as connection,
    ):
        with pytest.raises(NodeUnreachable):
            await connection.call("GET", "a")
