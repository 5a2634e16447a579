"""Server addresses given by the user: ``redis://``, ``rediss://``, ``sentinel://``, ``host:port``, or a Unix socket."""

from __future__ import annotations

import os
import re
from dataclasses import field
from pathlib import Path
from urllib.parse import parse_qsl, unquote, urlsplit

from redkeep.errors import UsageError
from redkeep.messages import tr
from redkeep.model.containers.container import SCHEME, ContainerAddress, ContainerName
from redkeep.model.topology import Address, SocketAddress
from redkeep.model.typed.text import plain
from redkeep.model.values import Value

_SCHEMES = ("redis", "valkey", "sentinel")
_TLS_SCHEMES = ("rediss", "valkeys", "sentinels")
_PORT, _SENTINEL_PORT = 6379, 26379
#: As redis-py, Predis, Celery, Lettuce and GitLab write it.
_SOCKET_SCHEME = re.compile(r"(unix|(redis|valkey)[+-](unix|socket)):(?=/)", re.IGNORECASE)
_MAX_PATH_BYTES = 107
_WHERE = tr("the address on the command line")
_ESCAPE_HINT = tr(
    "write / as %2F, # as %23, ? as %3F, @ as %40 and % as %25 in the password, or use REDKEEP_PASSWORD"
)
_FORMAT_HINT = tr(
    "write redis://HOST:PORT, rediss://HOST:PORT, sentinel://HOST:PORT/NAME, docker://HOST/NAME or HOST:PORT"
)


class Target(Value):
    """One address that the user specified. ``user`` and ``password`` are empty if the URL has none.

    ``name`` is the name under which a Sentinel monitors the primary.
    """

    address: Address
    tls: bool = False
    sentinel: bool = False
    user: str = ""
    password: str = field(default="", repr=False)
    name: str = ""
    #: false if the port is only the default
    has_port: bool = field(default=True, compare=False)
    #: from a deployment file: the server's Unix socket, in case it has no port
    socket: str = ""
    #: if set, ``address`` is no address: only the container's host can find that
    container: ContainerName | None = None

    def __str__(self) -> str:
        """Returns the URL without the password."""
        if self.container:
            return str(self.container)
        if isinstance(self.address, ContainerAddress):
            return str(self.address)
        if isinstance(self.address, SocketAddress):
            return f"unix://{self.address}"
        scheme = ("sentinel" if self.sentinel else "redis") + ("s" if self.tls else "")
        return f"{scheme}://{self.address}" + (f"/{self.name}" if self.name else "")


class Access(Value):
    """How to log in to the servers that the user specified, and which servers may receive the password."""

    user: str = ""
    #: used if a target's URL has no password
    password: str = field(default="", repr=False)
    ca: Path | None = None
    #: also send the password to nodes that the user did not list, but that other nodes report
    trust_discovered: bool = False
    #: allow sending the password unencrypted to public addresses
    allow_clear_text: bool = False
    #: vantage points: the hosts from which to test whether the nodes are reachable
    vantages: tuple[str, ...] = ()
    #: the SSH logins of the nodes' hosts
    machines: tuple[str, ...] = ()
    #: the client certificate and its key, for servers that require one
    cert: Path | None = None
    key: Path | None = None

    @property
    def tls_options(self) -> tuple[str, ...]:
        """The TLS files as redis-cli options."""
        files = {"--cacert": self.ca, "--cert": self.cert, "--key": self.key}
        return tuple(word for option, file in files.items() if file for word in (option, str(file)))


def names_socket(text: str) -> bool:
    """Whether the text can only mean a Unix socket, and neither a host nor a data file."""
    return bool(_SOCKET_SCHEME.match(text)) or (text.endswith((".sock", ".socket")) and "://" not in text)


def _socket_target(text: str) -> Target:
    path, user, password = text, "", ""
    if scheme := _SOCKET_SCHEME.match(text):
        url = re.fullmatch(r"(?://(?:([^/]*)@)?)?([^?]*)(?:\?(.*))?", text[scheme.end() :], re.DOTALL)
        assert url
        if "@/" in url[2] + (url[3] or ""):
            what = tr("invalid server address: unescaped character in the password")
            raise UsageError(what, where=_WHERE, next=_ESCAPE_HINT)
        user, _, password = map(unquote, (url[1] or "").partition(":"))
        query = dict(parse_qsl(url[3] or ""))
        path, user, password = unquote(url[2]), query.get("username", user), query.get("password", password)
        path = "/" + path.lstrip("/")
    path = os.path.abspath(path)  # noqa: PTH100  links are resolved on the socket's host
    if path == "/" or not path.isprintable() or len(os.fsencode(path)) > _MAX_PATH_BYTES:
        hint = tr("write a path of at most 107 bytes, such as /run/redis/redis.sock")
        raise UsageError(tr("invalid server address: not the path of a socket"), where=_WHERE, next=hint)
    return Target(SocketAddress(path, 0), user=user, password=password)


def names_container(text: str) -> bool:
    """Also with a mistyped ``://``. In ``docker:6379``, docker is a host."""
    return bool(re.match(rf"{SCHEME}(:/|//)", plain(text).lower()))


def _container_target(text: str) -> Target:
    host, _, name = plain(text).partition("://")[2].rstrip("/").partition("/")
    login = r"(?:[^\s@:-][^\s@:]*@)?(?:\[[0-9A-Fa-f:.]+\]|\w[\w.-]*)(?::\d{1,5})?"
    if not (re.fullmatch(login, host, re.ASCII) and re.fullmatch(r"\w[\w.-]{0,254}", name, re.ASCII)):
        hint = tr(
            "write docker://USER@HOST/NAME, with the host's SSH login, and the name of the container or of its Compose "
            "service. If Redkeep does not find the password there, use REDKEEP_PASSWORD"
        )
        raise UsageError(tr("invalid server address: not the name of a container"), where=_WHERE, next=hint)
    return Target(Address(name, 0), has_port=False, container=ContainerName(host, name))


def parse_target(text: str, *, sockets: bool = False) -> Target:
    """Parses a URL or ``host:port``; with ``sockets``, also a path. Raises ``UsageError``, without the password."""
    if names_container(text):
        return _container_target(text)
    if names_socket(text.strip()) or re.match(r"\s*\.{0,2}/(?!/)", text):
        if not sockets:
            hint = tr(
                "give the server's HOST:PORT. If it has `port 0`, first give it a port, with `bind 127.0.0.1`"
            )
            raise UsageError(tr("this command cannot use a Unix socket"), where=_WHERE, next=hint)
        return _socket_target(text.strip())
    # The user, the password and the name after the address stay as typed.
    login, at, rest = text.strip().rpartition("@")
    text = login + at + re.sub(r"^(\w+[:：]//)?[^/]*", lambda address: plain(address[0]), rest)
    scheme, separator, _ = text.partition("://")
    if separator and scheme.lower() not in _SCHEMES + _TLS_SCHEMES:
        raise UsageError(
            tr("invalid server address: {scheme}://", scheme=scheme[:20]), where=_WHERE, next=_FORMAT_HINT
        )
    try:
        parts = urlsplit(text if separator else f"redis://{text}")
        # an unescaped character in the password ended the host part too early
        if "@" in f"{parts.path}{parts.query}{parts.fragment}":
            raise UsageError(
                tr("invalid server address: unescaped character in the password"),
                where=_WHERE,
                next=_ESCAPE_HINT,
            )
        port, host = parts.port, parts.hostname or ""
    except ValueError:
        raise UsageError(
            tr("invalid server address: the host or port is invalid"), where=_WHERE, next=_FORMAT_HINT
        ) from None
    if not host or not re.fullmatch(r"[\w.:-]+", host, re.ASCII) or (not separator and "@" in text):
        raise UsageError(tr("invalid server address: it has no valid host"), where=_WHERE, next=_FORMAT_HINT)
    sentinel = parts.scheme.startswith("sentinel")
    return Target(
        Address(host, port or (_SENTINEL_PORT if sentinel else _PORT)),
        tls=parts.scheme in _TLS_SCHEMES,
        sentinel=sentinel,
        user=unquote(parts.username or ""),
        password=unquote(parts.password or ""),
        name=unquote(parts.path.strip("/")) if sentinel else "",
        has_port=bool(port) or sentinel,
    )
