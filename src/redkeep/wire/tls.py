"""TLS over any pair of streams. asyncio's own TLS needs a transport, which a channel through SSH does not have."""

from __future__ import annotations

import ssl
import tempfile
from pathlib import Path
from typing import Any

from redkeep.errors import UsageError
from redkeep.messages import tr
from redkeep.model.typed.pem import pem_text
from redkeep.smallfiles import read_small

_READ_BYTES = 1 << 16


class TlsStream:
    """An encrypted stream that acts as both reader and writer, with only the methods that ``Client`` uses."""

    def __init__(self, reader: Any, writer: Any, context: ssl.SSLContext, name: str | None) -> None:
        self._reader = reader
        self._writer = writer
        self._incoming = ssl.MemoryBIO()
        self._outgoing = ssl.MemoryBIO()
        self._tls = context.wrap_bio(self._incoming, self._outgoing, server_hostname=name)

    @property
    def certificate(self) -> bytes:
        """The certificate that the server presented, in DER format."""
        return self._tls.getpeercert(binary_form=True) or b""

    async def handshake(self) -> None:
        while True:
            try:
                self._tls.do_handshake()
            except ssl.SSLWantReadError:
                await self._send_pending()
                await self._receive()
            else:
                await self._send_pending()
                return

    async def read(self, size: int) -> bytes:
        while True:
            try:
                return self._tls.read(size)
            except ssl.SSLWantReadError:
                await self._send_pending()  # a TLS key update might need a response
                if not await self._receive():
                    return b""
            except ssl.SSLZeroReturnError:
                return b""

    def write(self, data: bytes) -> None:
        view = memoryview(data)
        while view:
            view = view[self._tls.write(view) :]
            self._writer.write(self._outgoing.read())

    async def drain(self) -> None:
        await self._writer.drain()

    def close(self) -> None:
        self._writer.close()

    async def _send_pending(self) -> None:
        if self._outgoing.pending:
            self._writer.write(self._outgoing.read())
            await self._writer.drain()

    async def _receive(self) -> bool:
        """Passes the next encrypted bytes from the connection to TLS. Returns false if the connection has ended."""
        data = await self._reader.read(_READ_BYTES)
        if data:
            self._incoming.write(data)
        else:
            self._incoming.write_eof()
        return bool(data)


async def over_tls(reader: Any, writer: Any, context: ssl.SSLContext, name: str | None = None) -> TlsStream:
    """Does the TLS handshake. Raises ``ssl.SSLError`` (an ``OSError``) on failure.

    ``name`` must be in the certificate if the context checks host names.
    """
    stream = TlsStream(reader, writer, context, name)
    try:
        await stream.handshake()
    except BaseException:
        writer.close()
        raise
    return stream


#: OpenSSL's X509_V_FLAG_NO_CHECK_TIME (x509_vfy.h), for which ``ssl`` has no name.
_NO_CHECK_TIME = 0x200000
#: Where Debian, Red Hat and SUSE keep the CAs that the system trusts.
SYSTEM_CAS = (
    "/etc/ssl/certs/ca-certificates.crt",
    "/etc/pki/tls/certs/ca-bundle.crt",
    "/etc/ssl/ca-bundle.pem",
)


def client_context(trusted: bytes, *, check_hostname: bool = False) -> ssl.SSLContext:
    """Returns a context that trusts these certificates (PEM) and all certificates issued by them.

    The context ignores validity dates, because an expired certificate or a wrong clock must not keep Redkeep from
    fixing the deployment. With ``check_hostname``, it also checks the ``name`` passed to ``over_tls``.
    """
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.check_hostname = check_hostname
    context.verify_flags |= _NO_CHECK_TIME | ssl.VERIFY_X509_PARTIAL_CHAIN
    context.load_verify_locations(cadata=trusted.decode("ascii"))
    return context


def tls_context(ca: Path | None) -> ssl.SSLContext:
    """Returns a context that trusts ``ca`` for any host name.

    If ``ca`` is ``None``, the context trusts the system CAs and checks the host name.
    """
    if ca is None:
        context = ssl.create_default_context()
        if (
            not ssl.get_default_verify_paths().cafile
        ):  # the Python of jobs looks for CAs in a folder of its own
            for bundle in filter(Path.is_file, map(Path, SYSTEM_CAS)):
                context.load_verify_locations(bundle)
        return context
    try:
        return client_context(pem_text(read_small(ca)).encode())
    except (OSError, ValueError) as error:
        raise UsageError(
            tr("no usable CA file: {error}", error=error), where=str(ca), next=tr("use a PEM file")
        ) from None


def load_certificate(context: ssl.SSLContext, certificate: Path, key: Path | None) -> None:
    """Gives the context a certificate and its key, which may be in one file. Raises ``OSError`` or ``ValueError``."""
    try:
        context.load_cert_chain(certificate, key, password="")
    except ssl.SSLError:
        # The files may be in a form that OpenSSL does not read. It reads files only; this one has mode 0600.
        with tempfile.NamedTemporaryFile("w", encoding="ascii") as converted:
            converted.writelines(pem_text(read_small(path)) for path in (certificate, key) if path)
            converted.flush()
            context.load_cert_chain(converted.name, password="")
