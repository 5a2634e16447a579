"""A host over SSH, with concurrent commands on one session.

It uses the user's SSH setup (``config.py``). ``login.py`` authenticates, and ``launch.py`` starts the commands.
"""

from __future__ import annotations

import asyncio
import io
import time
from collections.abc import Iterable, Sequence
from contextlib import suppress
from functools import cache, partial
from pathlib import Path
from typing import Any, cast

from redkeep.errors import HostError, HostUnreachable, NotForwarded, SocketDenied
from redkeep.hosts.base import Host, RunningCommand, Streams
from redkeep.hosts.result import Result
from redkeep.hosts.shell import GRACE_SECONDS, TIMEOUT_STATUS, timed_out
from redkeep.hosts.ssh import errors as ssherrors
from redkeep.hosts.ssh import launch
from redkeep.hosts.ssh.config import Destination, SshSettings, resolve
from redkeep.hosts.ssh.hostkeys import HostKeys
from redkeep.hosts.ssh.library import Connection, asyncssh
from redkeep.hosts.ssh.login import Client, Login
from redkeep.hosts.ssh.passwords import EARLIER_LOGINS
from redkeep.hosts.ssh.streams import SshProcess, SshStream
from redkeep.hosts.ssh.sudo import Sudo, find_sudo
from redkeep.messages import tr

#: Seconds until a host counts as unreachable, from the first packet to the login.
CONNECT_TIMEOUT = 10.0
#: Keepalive interval, and the number of unanswered keepalives after which the session counts as lost.
KEEPALIVE_SECONDS, KEEPALIVE_COUNT = 5, 3
#: Maximum output of a command in bytes. Hosts with many servers print a few MB.
_MAX_OUTPUT_BYTES = 64 << 20
#: Maximum concurrent commands on one session; sshd's MaxSessions is 10 by default.
MAX_CONCURRENT_COMMANDS = 8
#: Host key types to try, to find the key that matches the fingerprint in the deployment file.
_KEY_TYPES = ["ssh-ed25519", "ecdsa-sha2-nistp256", "rsa-sha2-512"]
#: Moved to the front of asyncssh's list. Its first choice, ChaCha20, takes several times as long for each packet.
_FAST_CIPHERS = "^aes256-gcm@openssh.com,aes128-gcm@openssh.com"
#: An empty ``known_hosts`` in asyncssh's format: seven lists (host keys, CAs, revoked keys, and so on).
_NO_KNOWN_HOSTS = ((),) * 7
#: Errors that a host key mismatch can cause, depending on which side disconnects first.
_HOST_KEY_ERRORS = (
    asyncssh.HostKeyNotVerifiable,
    asyncssh.KeyExchangeFailed,
    asyncssh.ConnectionLost,
    ConnectionResetError,
)
#: Seconds for a login shell to start a long-running command.
_START_SECONDS = 60.0
#: Input is sent in batches between these sizes, which should each take about this long. See ``_send``.
_MIN_BATCH_BYTES, _MAX_BATCH_BYTES, _BATCH_SECONDS = 16 << 10, 8 << 20, 1.0


class SshHost(Host):
    """Connects on first use, and reconnects after the session was lost.

    ``login`` is ``[user@]host[:port]``, or an alias in ``~/.ssh/config``. If ``fingerprint`` (``SHA256:...``) is
    given, no other host key is accepted. ``bastions`` holds the jump hosts (ProxyJump). Hosts that get the same
    dictionary share their sessions to the bastions. If ``use_terminal`` is false, the operator is never asked for a
    password.
    """

    is_local = False

    def __init__(
        self,
        name: str,
        login: str,
        keys: HostKeys,
        *,
        fingerprint: str | None = None,
        config: Sequence[Path] | None = None,
        bastions: dict[str, SshHost] | None = None,
        use_terminal: bool = True,
        jump: str = "",
    ) -> None:
        destination = Destination.parse(login, jump)
        if not destination:
            raise HostUnreachable(
                tr("not an SSH login: {login!r}", login=login),
                where=tr("host {host}", host=name),
                next=tr("write user@address or user@address:port"),
            )
        self.name = name
        self._login = login
        self._destination = destination
        self._use_terminal = use_terminal
        #: the last attempt to log in
        self.login: Login | None = None
        self._keys = keys
        self._fingerprint = fingerprint
        self._config = config
        self._bastions = {} if bastions is None else bastions
        self._bastion: SshHost | None = None
        #: the hosts that use this host as their bastion
        self._dependents: set[SshHost] = set()
        self._connection: Connection | None = None
        self._opening = asyncio.Lock()
        self._command_limit = asyncio.Semaphore(MAX_CONCURRENT_COMMANDS)
        #: a task for each running command with a time limit, which ends with it
        self._ends: set[asyncio.Task[None]] = set()
        self._address = ("", 0)
        #: how sudo works in this session, or why it does not
        self._sudo: Sudo | HostUnreachable | None = None
        self._finding_sudo = asyncio.Lock()

    @property
    def route(self) -> list[SshHost]:
        """The jump hosts, followed by this host."""
        return [*(self._bastion.route if self._bastion else ()), self]

    @property
    def has_answered(self) -> bool:
        """Until the jump host is logged in to, its answer counts: the operator might be typing its password."""
        if self.login is None:
            return bool(self._bastion and self._bastion.has_answered)
        return self.login.has_answered

    @property
    def has_jump_host(self) -> bool:
        return self._bastion is not None

    @property
    def peer(self) -> str:
        name = self._connection.get_extra_info("peername") if self._connection else None
        return str(name[0]) if name else ""

    async def open(self) -> Connection:
        """Returns the session, connecting if needed. Raises ``HostUnreachable`` within ``CONNECT_TIMEOUT``."""
        async with self._opening:
            if self._connection is None or self._connection.is_closed():
                self._connection = await self._connect()
            return self._connection

    async def connect(self, address: str, port: int, *, timeout: float) -> Streams:
        """See ``Host.connect``. Raises ``NotForwarded`` if sshd prohibits forwarding (RFC 4254, 5.1)."""
        try:
            async with asyncio.timeout(timeout):
                connection, asked = await self.open(), time.monotonic()
                reader, writer = await connection.open_connection(address, port, encoding=None)
                self.round_trip = min(time.monotonic() - asked, self.round_trip or timeout)
                return cast(Streams, (SshStream(reader), SshStream(writer)))
        except asyncssh.ChannelOpenError as error:
            if error.code == asyncssh.OPEN_ADMINISTRATIVELY_PROHIBITED:
                raise NotForwarded(
                    tr("sshd of {host} does not allow forwarding (AllowTcpForwarding)", host=self.name)
                ) from None
            error_class = ConnectionRefusedError if "refused" in error.reason.lower() else OSError
            # sshd reports "open failed" for every immediate failure, whatever the cause
            cause_unknown = error.reason == "open failed"
            reason = tr("unreachable (no route, or refused)") if cause_unknown else error.reason
            raise error_class(reason) from None
        except asyncssh.DisconnectError as error:
            raise ssherrors.session_lost(self.name, self._login, error) from error

    async def connect_socket(self, path: str) -> Streams:
        """sshd opens a socket with the rights of the login. If that fails, root tries."""
        try:
            reader, writer = await (await self.open()).open_unix_connection(path, encoding=None)
            return cast(Streams, (SshStream(reader), SshStream(writer)))
        except asyncssh.DisconnectError as error:
            raise ssherrors.session_lost(self.name, self._login, error) from error
        except asyncssh.ChannelOpenError:
            try:
                await self.sudo()
            except HostUnreachable:
                raise SocketDenied from None
        return await super().connect_socket(path)

    async def connect_to_sshd(self) -> Streams:
        """Opens a plain TCP connection to the SSH port, to find out whether the network works.

        Call ``open`` first: even if it fails, it reads the address from the SSH configuration.
        """
        if self._bastion:
            return await self._bastion.connect(*self._address, timeout=CONNECT_TIMEOUT)
        return await asyncio.open_connection(*self._address)

    async def start(self, script: str) -> RunningCommand:
        """See ``Host.start``. The command does not count towards the ``MAX_CONCURRENT_COMMANDS`` limit."""
        sudo = await self.sudo()
        try:
            async with asyncio.timeout(_START_SECONDS):
                return RunningCommand(SshProcess(await self._launch(await self.open(), script, sudo)))
        except (asyncssh.Error, OSError) as error:
            raise ssherrors.session_lost(self.name, self._login, error) from error

    async def sudo(self) -> Sudo:
        """Returns how to become root, and asks for a password if needed. Raises ``HostUnreachable``."""
        async with self._finding_sudo:
            connection = await self.open()
            assert self.login is not None
            if self._sudo is None:
                try:
                    is_root = self.login.settings.user == "root"
                    self._sudo = Sudo() if is_root else await find_sudo(connection, self.login)
                except HostUnreachable as error:
                    self._sudo = error
                except (asyncssh.Error, OSError) as error:
                    raise ssherrors.session_lost(self.name, self._login, error) from error
            if isinstance(self._sudo, HostUnreachable):
                raise self._sudo
            return self._sudo

    async def accepts_key(self) -> bool:
        """Tests with a second connection whether a key is enough to log in."""
        assert self.login is not None
        try:
            connection = await self.login.with_keys()
        except (asyncssh.Error, OSError) as error:
            raise ssherrors.connect_failed(self.name, self._login, error) from error
        if connection:
            connection.close()
        return connection is not None

    async def close(self) -> None:
        """Closes the session, and the bastion's session if no other host uses it."""
        if self._connection is not None:
            connection, self._connection = self._connection, None
            connection.close()
            try:
                async with asyncio.timeout(GRACE_SECONDS):
                    await connection.wait_closed()
            except TimeoutError:  # a dead peer never acknowledges the close
                connection.abort()
        if self._bastion is not None:
            self._bastion._dependents.discard(self)
            if not self._bastion._dependents:
                await self._bastion.close()

    async def _execute(self, script: str, *, stdin: bytes | Path, timeout: float, root: bool) -> Result:
        async with self._command_limit:
            sudo = await self.sudo() if root else Sudo()
            connection = await self.open()
            started = time.monotonic()
            try:
                async with asyncio.timeout(timeout + 2 * GRACE_SECONDS):
                    process = await self._launch(connection, script, sudo, timeout, has_input=bool(stdin))
                    async with process:
                        stdout, stderr, _ = await asyncio.gather(
                            self._read_output(process.stdout),
                            self._read_output(process.stderr),
                            _send(connection, process, stdin),
                        )
                        await process.wait_closed()
            except TimeoutError:
                return Result(TIMEOUT_STATUS, timed_out=True)
            except (asyncssh.Error, OSError) as error:
                raise ssherrors.session_lost(self.name, self._login, error) from error
        status = process.returncode
        if status is None or (status < 0 and process.exit_signal is None):
            raise ssherrors.session_lost(self.name, self._login, None)
        return Result(status, stdout, stderr, timed_out(status, time.monotonic() - started, timeout))

    async def _launch(
        self,
        connection: Connection,
        script: str,
        sudo: Sudo,
        timeout: float | None = None,
        *,
        has_input: bool = True,
    ) -> asyncssh.SSHClientProcess[bytes]:
        """Returns the process when the script has started. From then on, its streams belong to the script alone."""
        assert self.login is not None
        command = launch.command_line(script, timeout=timeout, sudo=sudo.prefix, terminal=sudo.terminal)
        process = await self._create_process(connection, command, is_short=timeout is not None)
        unsent = [sudo.password]

        async def password() -> str | None:
            return unsent.pop() if unsent else None

        try:
            if not has_input and not sudo.password:  # so that a profile that reads its input does not wait
                process.stdin.write_eof()
            await launch.await_start(process, password)
        except launch.NotStarted as error:
            process.close()
            if connection.is_closed():
                raise ssherrors.session_lost(self.name, self._login, None) from None
            if sudo.prefix and "sudo" in str(error):  # the password or the rules have changed
                self._sudo = None
                raise ssherrors.no_sudo(self.name, self.login.settings, str(error)) from None
            raise ssherrors.not_started(self.name, self.login.settings, str(error)) from None
        except BaseException:
            process.close()
            raise
        return process

    async def _create_process(
        self, connection: Connection, command: str, *, is_short: bool
    ) -> asyncssh.SSHClientProcess[bytes]:
        """If sshd allows no further command (a lowered MaxSessions), waits for the end of a short one."""
        retries = 3
        while True:
            try:
                process = await connection.create_process(command, encoding=None)
                break
            except asyncssh.ChannelOpenError:
                if connection.is_closed() or not (retries or self._ends):
                    raise
            if self._ends:
                await asyncio.wait(self._ends, return_when=asyncio.FIRST_COMPLETED)
                retries = 3
            else:
                await asyncio.sleep(0.2)  # a busy sshd might still count closed sessions
                retries -= 1
        if is_short:
            end = asyncio.create_task(process.channel.wait_closed())
            self._ends.add(end)
            end.add_done_callback(self._ends.discard)
        return process

    async def _read_output(self, stream: asyncssh.SSHReader[bytes]) -> bytes:
        """Reads a stream up to ``_MAX_OUTPUT_BYTES``, so that a compromised host cannot exhaust our memory."""
        parts, size = [], 0
        while part := await stream.read(1 << 16):
            parts.append(part)
            size += len(part)
            if size > _MAX_OUTPUT_BYTES:
                raise HostError(
                    tr("a command on this host printed more than {size} MB", size=_MAX_OUTPUT_BYTES >> 20),
                    where=f"{self.name} ({self._login})",
                    next=tr("check the host for a break-in: Redkeep's commands never print that much"),
                )
        return b"".join(parts)

    async def _connect(self) -> Connection:
        self._sudo = None
        try:
            settings = await resolve(self._destination, self._config)
            self._address = settings.host, settings.port
            tunnel = await self._open_bastion(settings.jump)
            connect = self._connect_pinned if self._fingerprint else self._connect_known
            self.login = Login(
                self.name, settings, partial(connect, settings, tunnel), use_terminal=self._use_terminal
            )
            return await self.login.log_in()
        except (asyncssh.Error, OSError, ValueError) as error:
            raise ssherrors.connect_failed(self.name, self._login, error) from error

    async def _open_bastion(self, jump: str) -> Connection | None:
        """Returns a session to the last bastion in ``jump`` (the ProxyJump list), made through the earlier ones."""
        if not jump or jump.lower() == "none":
            return None
        earlier, _, last = jump.rpartition(",")
        if jump not in self._bastions:
            self._bastions[jump] = SshHost(
                tr("bastion {login}", login=last),
                last,
                self._keys,
                config=self._config,
                bastions=self._bastions,
                use_terminal=self._use_terminal,
                jump=earlier,
            )
        self._bastion = self._bastions[jump]
        self._bastion._dependents.add(self)
        # The earlier hosts might be waiting for this login, so its question cannot wait for theirs.
        token = EARLIER_LOGINS.set(())
        try:
            return await self._bastion.open()
        finally:
            EARLIER_LOGINS.reset(token)

    async def _connect_known(
        self, settings: SshSettings, tunnel: Any, client: Client, options: dict[str, Any]
    ) -> Connection:
        """Connects using ``known_hosts``. For an unknown host, prompts the user and connects again."""
        label, try_login = settings.label, partial(_try_login, settings, tunnel, client, **options)
        while True:
            lines = self._keys.lines()
            trusted = _entries([*lines[self._keys.user], *lines[self._keys.own]], label)
            if not trusted[0]:
                trusted = _entries([line for file in lines.values() for line in file], label)
            known_fingerprints = {key.get_fingerprint() for key in trusted[0]}
            try:
                return await try_login(known_hosts=trusted)
            except _HOST_KEY_ERRORS:
                # The host might have only keys of other types than the known ones.
                if client.offered is None and known_fingerprints and not client.authenticating:
                    with suppress(*_HOST_KEY_ERRORS):
                        await try_login(known_hosts=_NO_KNOWN_HOSTS, server_host_key_algs=_KEY_TYPES)
                if client.offered is None:
                    raise
            fingerprint = client.offered.get_fingerprint()
            if known_fingerprints:
                files = [
                    file
                    for file in lines
                    if any(key.get_fingerprint() != fingerprint for key in _entries(lines[file], label)[0])
                ]
                raise ssherrors.key_changed(self.name, label, known_fingerprints, {fingerprint}, files)
            # As ssh does, trust on any port the key that the user knows for the host's name alone.
            plain = _entries(lines[self._keys.user], label.removeprefix("[").rpartition("]:")[0] or label)
            if client.offered in plain[0] and client.offered not in (*plain[2], *trusted[2]):
                return await try_login(known_hosts=plain)
            key = client.offered.export_public_key("openssh").decode()
            host = (
                label
                if self.name in (label, f"{settings.host}:{settings.port}")
                else f"{self.name} ({label})"
            )
            if not await self._keys.first_use(host, label, key, fingerprint):
                raise ssherrors.key_unknown(self.name, label, fingerprint)

    async def _connect_pinned(
        self, settings: SshSettings, tunnel: Any, client: Client, options: dict[str, Any]
    ) -> Connection:
        """Connects if any of the host's keys has the fingerprint. Tries the host's preferred key, then each key type."""
        offered: set[str] = set()
        client.fingerprint = self._fingerprint
        for key_type in ({}, *({"server_host_key_algs": [key_type]} for key_type in _KEY_TYPES)):
            try:
                return await _try_login(
                    settings, tunnel, client, known_hosts=_NO_KNOWN_HOSTS, **options, **key_type
                )
            except _HOST_KEY_ERRORS:
                if client.authenticating or (client.offered is None and not key_type):
                    raise
                if client.offered is not None:
                    offered.add(client.offered.get_fingerprint())
        raise ssherrors.key_changed(self.name, settings.label, {str(self._fingerprint)}, offered)


def _entries(lines: Iterable[str], label: str) -> Any:
    """Returns what these lines of ``known_hosts`` have for a host: host keys, CA keys, revoked keys, and so on."""
    found: tuple[list[Any], ...] = tuple([] for _ in _NO_KNOWN_HOSTS)
    for line in lines:
        with suppress(ValueError):  # OpenSSH skips invalid lines as well
            for entries, more in zip(found, _parsed(line).match(label.lower(), "", None), strict=False):
                entries.extend(more)
    return found


@cache
def _parsed(line: str) -> asyncssh.SSHKnownHosts:
    """Case does not matter in a name, except in a hashed one, which begins with |."""
    names, _, key = line.partition(" ")
    return asyncssh.import_known_hosts(
        f"{names.lower()} {key}" if key and "|" not in names and "\t" not in names else line
    )


async def _try_login(settings: SshSettings, tunnel: Any, client: Client, **options: Any) -> Connection:
    client.offered = None
    async with asyncio.timeout(CONNECT_TIMEOUT) as client.deadline:
        return await asyncssh.connect(
            settings.host,
            settings.port,
            tunnel=tunnel,
            config=None,
            username=settings.user,
            client_factory=lambda: client,
            login_timeout=0,
            utf8_decode_errors="replace",  # a banner can be in any encoding
            keepalive_interval=KEEPALIVE_SECONDS,
            keepalive_count_max=KEEPALIVE_COUNT,
            **{"encryption_algs": _FAST_CIPHERS, **settings.options},
            **options,
        )


async def _send(
    connection: Connection, process: asyncssh.SSHClientProcess[bytes], stdin: bytes | Path
) -> None:
    """Sends a command's input, and waits after each batch until the host has received it.

    Otherwise megabytes would queue up on a slow line, ahead of the lock's heartbeats and of all other commands.
    """
    size = 2 * _MIN_BATCH_BYTES
    # The command might end without reading everything. Its status then says why.
    with (
        stdin.open("rb") if isinstance(stdin, Path) else io.BytesIO(stdin) as source,
        suppress(BrokenPipeError),
    ):
        while batch := source.read(size):
            started = time.monotonic()
            process.stdin.write(batch)
            await process.stdin.drain()
            if len(batch) == size:
                # asyncssh has no public request that only waits for an answer.
                await connection._make_global_request(b"keepalive@openssh.com")
                fitting = int(size * _BATCH_SECONDS / max(time.monotonic() - started, 0.001))
                size = max(_MIN_BATCH_BYTES, min(fitting, 2 * size, _MAX_BATCH_BYTES))
        process.stdin.write_eof()
