"""A connection to one server. This is the only module that imports hiredis, the protocol library.

The client speaks RESP2 over any pair of streams, such as a local socket or an SSH channel. It encodes commands and
parses replies with hiredis, and every operation has a timeout. It has no retries and no pool, so failures stay visible.
"""

from __future__ import annotations

import asyncio
import hashlib
import re
import ssl
from collections.abc import AsyncIterator, Awaitable, Callable, Sequence
from contextlib import asynccontextmanager, suppress
from dataclasses import field
from functools import partial
from importlib.util import find_spec
from itertools import islice
from typing import TYPE_CHECKING, Any, cast

from redkeep.errors import ErrorKind, ForeignListener, NodeUnreachable, ReplyError
from redkeep.messages import tr
from redkeep.model.advice import Run
from redkeep.model.doctor.checkup import NOT_THIS_PROTOCOL
from redkeep.model.values import Value
from redkeep.wire.tls import over_tls

if TYPE_CHECKING or find_spec("hiredis"):
    import hiredis
else:
    from redkeep.wire import plainparser as hiredis

Arg = str | bytes | int | float
Reply = Any
#: Opens a connection. Returns a reader and a writer that work like those of asyncio.
Opener = Callable[[], Awaitable[tuple[Any, Any]]]

NO_ANSWER = tr("no answer in time")
NO_LISTENER = tr("no server listens there (connection refused)")
#: Replies to AUTH from a server without a password: the text since Redis 6.0, and the older text.
NO_PASSWORD_REPLIES = ("without any password", "no password is set")

_READ_BYTES = 1 << 16
#: What the parser returns until a reply has arrived. Its default, False, equals the reply 0.
_INCOMPLETE = object()
_pack: Callable[[Any], bytes] = hiredis.pack_command

#: Matches the header of an array that announces ten million elements or more.
_HUGE_ARRAY = re.compile(rb"\r\n[*%~>]\d{8,}\r\n")


class Login(Value):
    """Credentials for a server. An empty password means no AUTH. An empty user works before Redis 6.0 too."""

    user: str = "default"
    password: str = field(default="", repr=False)

    @property
    def spellings(self) -> list[bytes]:
        """The bytes to try as the password. A Chinese password that was set in a GBK terminal is stored in GBK."""
        spellings = [self.password.encode(errors="surrogateescape")]
        if any("\u4e00" <= character <= "\u9fff" for character in self.password):
            spellings.append(self.password.encode("gb18030", "surrogateescape"))
        return spellings


class Client:
    """One connection to a server. Create it with ``Client.open``."""

    def __init__(
        self,
        reader: Any,
        writer: Any,
        *,
        where: str,
        timeout: float,
        login: Login | None = None,
        certificate: str = "",
        max_reply_bytes: int = 0,
    ) -> None:
        self._reader = reader
        self._writer = writer
        self._parser = hiredis.Reader(replyError=ReplyError, notEnoughData=_INCOMPLETE)
        self._where = where
        self._login = login if login is not None and login.password else None
        self.timeout = timeout
        #: SHA-256 of the certificate (DER) that the server presented; empty without TLS.
        self.certificate = certificate
        #: The last error reply. It might explain why the server closed the connection.
        self.last_error: ReplyError | None = None
        self.closed = False
        #: For untrusted servers: the maximum total size of the replies to one pipeline. 0 means no limit.
        self.max_reply_bytes = max_reply_bytes
        self._received_bytes = 0
        #: The last bytes received, so that ``_HUGE_ARRAY`` also finds a header that arrives in two parts.
        self._tail = b"\r\n"
        #: Replies come in the order of the commands, so only one task at a time may use the connection.
        self._lock = asyncio.Lock()

    @classmethod
    async def open(
        cls,
        opener: Opener,
        *,
        where: str,
        login: Login | None = None,
        tls: ssl.SSLContext | None = None,
        name: str | None = None,
        timeout: float = 5.0,
    ) -> Client:
        """Connects, with TLS if ``tls`` is given. Raises ``NodeUnreachable``.

        ``where`` is the server's name in errors. ``name`` is the host name that the certificate must contain if
        ``tls`` checks host names. AUTH is sent later, together with the first command, which saves a round trip.
        """
        certificate = ""
        try:
            async with asyncio.timeout(timeout):
                reader, writer = await opener()
                if tls is not None:
                    reader = writer = await over_tls(reader, writer, tls, name)
                    certificate = hashlib.sha256(reader.certificate).hexdigest()
        except (OSError, TimeoutError, EOFError) as error:
            raise _unreachable(where, error) from error
        return cls(reader, writer, where=where, timeout=timeout, login=login, certificate=certificate)

    async def call(self, *command: Arg) -> Reply:
        """Sends one command and returns its reply. Raises ``ReplyError`` if the reply is an error."""
        (reply,) = await self.all([command])
        return reply

    async def pipeline(
        self, commands: Sequence[Sequence[Arg]], *, timeout: float | None = None
    ) -> list[Reply]:
        """Sends all commands in one write and returns the replies in order, with errors as ``ReplyError`` values.

        If authentication fails, closes the connection and raises the error.
        """
        # Only the first task sends AUTH. That task also gets the lock first, so AUTH precedes all other commands.
        login, self._login = self._login, None
        holds_lock = False
        try:
            async with self._lock, asyncio.timeout(self.timeout if timeout is None else timeout):
                holds_lock = True
                self._received_bytes = 0
                auth = await self._auth_to_send(login) if login else []
                self._writer.write(b"".join(map(_pack, map(tuple, [*auth, *commands]))))
                await self._writer.drain()
                auth_reply = await self._next_reply() if auth else None
                if isinstance(auth_reply, ReplyError) and not any(
                    text in auth_reply.what for text in NO_PASSWORD_REPLIES
                ):
                    auth_reply.where = self._where
                    self.close()
                    raise auth_reply
                return await self._next_replies(len(commands))
        except (OSError, TimeoutError, EOFError) as error:
            self.close()
            raise _unreachable(self._where, error) from error
        except asyncio.CancelledError:
            if holds_lock:
                self.close()  # pending replies would be mistaken for those of the next command
            raise

    async def _auth_to_send(self, login: Login) -> list[Sequence[Arg]]:
        """Tries all spellings of the password but the last. Returns the command for the last, unless one was right."""
        user = [login.user] if login.user else []
        commands: list[Sequence[Arg]] = [("AUTH", *user, password) for password in login.spellings]
        *others, last = commands
        for command in others:
            self._writer.write(_pack(command))
            await self._writer.drain()
            if not isinstance(await self._next_reply(), ReplyError):
                return []
        return [last]

    async def all(self, commands: Sequence[Sequence[Arg]], *, timeout: float | None = None) -> list[Reply]:
        """Like ``pipeline``, but raises the first error reply. Sends nothing if there are no commands."""
        answers = await self.pipeline(commands, timeout=timeout) if commands else []
        for answer in answers:
            if isinstance(answer, ReplyError):
                answer.where = self._where
                raise answer
        return answers

    async def for_keys(
        self, keys: Sequence[bytes], templates: Sequence[Sequence[Arg | None]], last: Sequence[Arg] = ()
    ) -> list[list[Reply]]:
        """Sends each template once for each key, which takes the place of ``None``, and then the command ``last``.

        Returns the replies to each template, and then a list with the reply to ``last``. This is like ``pipeline``, but
        it needs much less processor time for each command.
        """
        if self._login is not None:
            await self.call("PING")  # this sends the pending AUTH
        request, count = _pack_for_keys(keys, templates, last=last), len(keys) * len(templates) + bool(last)
        async with self._closed_on_failure():
            self._received_bytes = 0
            self._writer.write(request)
            await self._writer.drain()
            answers = await self._next_replies(count)
        ends = [len(keys) * number for number in range(len(templates) + 1)]
        return [answers[start:end] for start, end in zip(ends, [*ends[1:], count], strict=True)]

    async def send_for_keys(
        self, keys: Sequence[bytes], templates: Sequence[Sequence[Arg | None]], first: Sequence[Arg] = ()
    ) -> None:
        """Like ``for_keys``, but begins with the command ``first``, and does not wait for replies.

        So a server can have its next commands before it has answered these. No other method may be used until
        ``receive`` has returned all replies.
        """
        if self._login is not None:
            await self.call("PING")  # this sends the pending AUTH
        async with self._closed_on_failure():
            self._writer.write(_pack_for_keys(keys, templates, first=first))
            await self._writer.drain()

    async def receive(self, count: int) -> list[Reply]:
        """Returns the next replies to ``send_for_keys``."""
        async with self._closed_on_failure():
            self._received_bytes = 0
            return await self._next_replies(count)

    @asynccontextmanager
    async def _closed_on_failure(self) -> AsyncIterator[None]:
        """Pending replies would be mistaken for those of the next command."""
        try:
            async with self._lock, asyncio.timeout(self.timeout):
                yield
        except (OSError, TimeoutError, EOFError) as error:
            self.close()
            raise _unreachable(self._where, error) from error
        except asyncio.CancelledError:
            self.close()
            raise

    async def send(self, *command: Arg) -> None:
        """Sends a command that has no reply (REPLCONF GETACK)."""
        if self._login is not None:
            await self.call("PING")  # this sends the pending AUTH
        try:
            async with self._lock, asyncio.timeout(self.timeout):
                self._writer.write(hiredis.pack_command(cast(Any, command)))
                await self._writer.drain()
        except (OSError, TimeoutError) as error:
            self.close()
            raise _unreachable(self._where, error) from error

    async def _next_replies(self, count: int) -> list[Reply]:
        """Like ``count`` calls of ``_next_reply``, but takes the replies that have arrived without a coroutine for each."""
        answers: list[Reply] = []
        while len(answers) < count:
            answers.append(await self._next_reply())
            try:
                arrived = list(islice(iter(self._parser.gets, _INCOMPLETE), count - len(answers)))
            except hiredis.HiredisError as error:
                raise _OtherProtocol(f"{NOT_THIS_PROTOCOL}: {error}") from error
            if ReplyError in set(map(type, arrived)):
                self.last_error = next(reply for reply in arrived[::-1] if isinstance(reply, ReplyError))
            answers += arrived
        return answers

    async def _next_reply(self) -> Reply:
        try:
            while (reply := self._parser.gets()) is _INCOMPLETE:
                data = await self._reader.read(_READ_BYTES)
                if not data:
                    raise EOFError(tr("connection closed by the server"))
                self._received_bytes += len(data)
                # Check for a huge array, because the parser allocates memory for all elements before they arrive.
                limit = self.max_reply_bytes
                if limit and (self._received_bytes > limit or _HUGE_ARRAY.search(self._tail + data)):
                    raise EOFError(tr("the reply is too large"))
                self._tail = data[-16:]
                self._parser.feed(data)
        except hiredis.HiredisError as error:
            raise _OtherProtocol(f"{NOT_THIS_PROTOCOL}: {error}") from error
        if isinstance(reply, ReplyError):
            self.last_error = reply
        return reply

    async def message(self, *, timeout: float) -> Reply:
        """Returns the next Pub/Sub message, or ``None`` on timeout."""
        try:
            async with asyncio.timeout(timeout):
                return await self._next_reply()
        except TimeoutError:
            return None
        except (OSError, EOFError) as error:
            self.close()
            raise _unreachable(self._where, error) from error

    async def is_usable(self) -> bool:
        """Returns false if either side has closed the connection. Sends nothing, and does not wait for the network.

        Servers close idle connections too: a Sentinel runs CLIENT KILL on each server whose role it changes.
        """
        if not self.closed and not self._lock.locked():
            # An idle connection has nothing to read, so the read times out. Any other result means it is unusable.
            with suppress(TimeoutError):
                async with self._lock, asyncio.timeout(0):
                    with suppress(OSError, EOFError):
                        await self._reader.read(1)
                    self.close()
        return not self.closed

    @property
    def was_answered(self) -> bool:
        """Whether the server has sent at least one byte in reply to the last call or pipeline."""
        return self._received_bytes > 0

    def close(self) -> None:
        self.closed = True
        self._writer.close()

    async def __aenter__(self) -> Client:
        return self

    async def __aexit__(self, *_: object) -> None:
        self.close()


def _pack_for_keys(
    keys: Sequence[bytes],
    templates: Sequence[Sequence[Arg | None]],
    first: Sequence[Arg] = (),
    last: Sequence[Arg] = (),
) -> bytes:
    names = [b"$%d\r\n%b\r\n" % (len(key), key) for key in keys]
    request = [_pack(tuple(first))] if first else []
    for template in templates if keys else ():
        packed = _pack(tuple(b"" if word is None else word for word in template))
        before, _, after = packed.partition(b"$0\r\n\r\n")
        request += [before, (after + before).join(names), after]
    return b"".join([*request, _pack(tuple(last)) if last else b""])


def direct(host: str, port: int) -> Opener:
    """Returns an opener that connects from this machine."""
    return partial(asyncio.open_connection, host, port)


class _OtherProtocol(EOFError):
    """The reply is not RESP."""


def _unreachable(where: str, error: BaseException) -> NodeUnreachable:
    kind: ErrorKind = "node-unreachable"
    match error:
        case TimeoutError():
            kind = "timeout"
            what, hint = (
                NO_ANSWER,
                tr("check that the host is up, and that its security group allows this port"),
            )
        case ForeignListener():
            what, hint = (
                str(error),
                tr("find the program with ss -ltnp as root, stop it, then run {apply}", apply=Run("apply")),
            )
        case ConnectionRefusedError():
            kind = "no-listener"
            what, hint = NO_LISTENER, tr("start the server, or correct the address")
        case _:
            kind = "other-protocol" if isinstance(error, _OtherProtocol) else "connection-failed"
            what, hint = (
                tr("connection failed: {error}", error=error),
                tr("check that the server runs, and whether it needs TLS"),
            )
    failure = NodeUnreachable(what, where=where, next=hint, kind=kind)
    failure.refused = isinstance(error, ConnectionRefusedError)
    return failure
