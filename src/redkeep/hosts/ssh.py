"""A host over SSH, with concurrent commands on one session. This is the only module that imports asyncssh.

It uses the user's SSH setup: ``~/.ssh/config`` with aliases and ProxyJump, ssh-agent, and keys. Only public key
authentication is supported.
"""

from __future__ import annotations

import asyncio
import ctypes.util
import os
import re
import shlex
import time
import warnings
from collections.abc import Sequence
from contextlib import suppress
from pathlib import Path
from typing import Any, cast

from redkeep.errors import HostError, HostUnreachable, NotForwarded
from redkeep.hosts import ssherrors
from redkeep.hosts.base import Host, Result, RunningCommand, Streams
from redkeep.hosts.hostkeys import HostKeys
from redkeep.hosts.shell import GRACE_SECONDS, TIMEOUT_STATUS, timed_out, with_timeout

# On import, asyncssh searches for the post-quantum library liboqs. The search runs a linker and a compiler and takes
# longer than a remote command, so skip it: hosts that offer post-quantum key exchange also offer other methods.
# Also hide the deprecation warnings that the import causes with newer versions of the package cryptography.
_find_library = ctypes.util.find_library
ctypes.util.find_library = lambda name: None if "oqs" in name else _find_library(name)
try:
    with warnings.catch_warnings():
        warnings.simplefilter("ignore")
        import asyncssh
        from asyncssh import SSHClientConnection as Connection
        from asyncssh.known_hosts import SSHKnownHosts
finally:
    ctypes.util.find_library = _find_library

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
#: An empty ``known_hosts`` in asyncssh's format: seven lists (host keys, CAs, revoked keys, and so on).
_NO_KNOWN_HOSTS = ((),) * 7
#: Errors that a host key mismatch can cause, depending on which side disconnects first.
_HOST_KEY_ERRORS = (
    asyncssh.HostKeyNotVerifiable,
    asyncssh.KeyExchangeFailed,
    asyncssh.ConnectionLost,
    ConnectionResetError,
)
_LOGIN = re.compile(r"(?:(?P<user>[^@]+)@)?(?:\[(?P<ipv6>[^]]+)]|(?P<host>[^:\[\]]+))(?::(?P<port>\d+))?")


class SshHost(Host):
    """Connects on first use, and reconnects after the session was lost.

    ``login`` is ``[user@]host[:port]``, or an alias in ``~/.ssh/config``. If ``fingerprint`` (``SHA256:...``) is
    given, no other host key is accepted. ``bastions`` holds the jump hosts (ProxyJump). Hosts that get the same
    dictionary share their sessions to the bastions.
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
    ) -> None:
        user_config = Path("~/.ssh/config").expanduser()
        default_files = [user_config] if os.access(user_config, os.R_OK) else []
        files = default_files if config is None else config
        match = _LOGIN.fullmatch(login)
        if not match:
            raise HostUnreachable(
                f"not an SSH login: {login!r}",
                where=f"host {name}",
                next="write user@address or user@address:port",
            )
        self.name = name
        self._login = login
        self._options: dict[str, Any] = {
            "host": match["ipv6"] or match["host"],
            **({"username": match["user"]} if match["user"] else {}),
            **({"port": int(match["port"])} if match["port"] else {}),
            # Always pass the files, because asyncssh 2.24 reads none by default when it constructs options.
            "config": list(map(str, files)),
        }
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
        self._user = ""
        self._address = ("", 0)
        self._sudo_works = False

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
                connection = await self.open()
                # The channel's streams are compatible with StreamReader and StreamWriter.
                return cast(Streams, await connection.open_connection(address, port, encoding=None))
        except asyncssh.ChannelOpenError as error:
            if error.code == asyncssh.OPEN_ADMINISTRATIVELY_PROHIBITED:
                raise NotForwarded(
                    f"sshd of {self.name} does not allow forwarding (AllowTcpForwarding)"
                ) from None
            error_class = ConnectionRefusedError if "refused" in error.reason.lower() else OSError
            # sshd reports "open failed" for every immediate failure, whatever the cause
            cause_unknown = error.reason == "open failed"
            reason = "unreachable (no route, or refused)" if cause_unknown else error.reason
            raise error_class(reason) from None
        except asyncssh.DisconnectError as error:
            raise ssherrors.session_lost(self.name, self._login, error) from error

    async def connect_to_sshd(self) -> Streams:
        """Opens a plain TCP connection to the SSH port, to find out whether the network works.

        Call ``open`` first: even if it fails, it reads the address from the SSH configuration.
        """
        if self._bastion:
            return await self._bastion.connect(*self._address, timeout=CONNECT_TIMEOUT)
        return await asyncio.open_connection(*self._address)

    async def start(self, script: str) -> RunningCommand:
        """See ``Host.start``. The command does not count towards the ``MAX_CONCURRENT_COMMANDS`` limit."""
        try:
            connection = await self.open()
            sudo = "" if self._user == "root" else "sudo -n "
            process = await connection.create_process(f"{sudo}sh -c {shlex.quote(script)}", encoding=None)
        except (asyncssh.Error, OSError) as error:
            raise ssherrors.session_lost(self.name, self._login, error) from error
        return RunningCommand(process)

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
        # Enforce the timeout on the host too, or the command would outlive a lost session.
        command = shlex.join(with_timeout(script, timeout))
        async with self._command_limit:
            connection = await self.open()
            sudo = root and self._user != "root"
            result = await self._run(connection, f"sudo -n {command}" if sudo else command, stdin, timeout)
            if sudo and not self._sudo_works:
                if result.status != 0:
                    sudo_test = await self._run(connection, "sudo -n true", b"", CONNECT_TIMEOUT)
                    if sudo_test.status != 0:
                        raise ssherrors.no_sudo(self.name, self._user, sudo_test.stderr)
                self._sudo_works = True
        return result

    async def _run(
        self, connection: Connection, command: str, stdin: bytes | Path, timeout: float, retries: int = 3
    ) -> Result:
        started = time.monotonic()
        source: dict[str, Any] = {"stdin": str(stdin)} if isinstance(stdin, Path) else {"input": stdin}
        try:
            async with (
                asyncio.timeout(timeout + 2 * GRACE_SECONDS),
                connection.create_process(command, encoding=None, **source) as process,
            ):
                stdout, stderr = await asyncio.gather(
                    self._read_output(process.stdout), self._read_output(process.stderr)
                )
                await process.wait_closed()
        except TimeoutError:
            return Result(TIMEOUT_STATUS, timed_out=True)
        except (asyncssh.Error, OSError) as error:
            if retries and isinstance(error, asyncssh.ChannelOpenError) and not connection.is_closed():
                # The command has not started. A busy sshd might still count closed sessions towards MaxSessions.
                await asyncio.sleep(0.2)
                return await self._run(connection, command, stdin, timeout, retries - 1)
            raise ssherrors.session_lost(self.name, self._login, error) from error
        status = process.returncode
        if status is None or (status < 0 and process.exit_signal is None):
            raise ssherrors.session_lost(self.name, self._login, None)
        return Result(status, stdout, stderr, timed_out(status, time.monotonic() - started, timeout))

    async def _read_output(self, stream: asyncssh.SSHReader[bytes]) -> bytes:
        """Reads a stream up to ``_MAX_OUTPUT_BYTES``, so that a compromised host cannot exhaust our memory."""
        parts, size = [], 0
        while part := await stream.read(1 << 16):
            parts.append(part)
            size += len(part)
            if size > _MAX_OUTPUT_BYTES:
                raise HostError(
                    f"a command on this host printed more than {_MAX_OUTPUT_BYTES >> 20} MB",
                    where=f"{self.name} ({self._login})",
                    next="check the host for a break-in: Redkeep's commands never print that much",
                )
        return b"".join(parts)

    async def _connect(self) -> Connection:
        self._sudo_works = False
        try:
            # Resolve user, port and bastion from the configuration, without loading keys.
            options = await asyncssh.SSHClientConnectionOptions.construct(**self._options, client_keys=None)
            self._user, self._address = options.username, (options.host, options.port)
            tunnel = await self._open_bastion(cast("str | None", options.tunnel))
            name = options.host_key_alias or options.host
            label = name if options.port == 22 else f"[{name}]:{options.port}"  # as in known_hosts
            if self._fingerprint:
                return await self._connect_pinned(label, self._fingerprint, tunnel)
            return await self._connect_known(label, tunnel)
        except asyncssh.PermissionDenied as error:
            raise ssherrors.login_refused(self.name, self._login) from error
        except asyncssh.KeyImportError as error:
            raise ssherrors.key_unusable(self.name, self._login, str(error)) from error
        except (asyncssh.Error, OSError, ValueError) as error:
            raise ssherrors.connect_failed(self.name, self._login, error) from error

    async def _open_bastion(self, jump: str | None) -> Connection | None:
        """Returns a session to the last bastion in ``jump`` (the ProxyJump list), made through the earlier ones."""
        if not jump or jump.lower() == "none":
            return None
        earlier, _, last = jump.rpartition(",")
        if jump not in self._bastions:
            host = SshHost(f"bastion {last}", last, self._keys, config=self._config, bastions=self._bastions)
            host._options |= {"tunnel": earlier} if earlier else {}
            self._bastions[jump] = host
        self._bastion = self._bastions[jump]
        self._bastion._dependents.add(self)
        return await self._bastion.open()

    async def _connect_known(self, label: str, tunnel: Any) -> Connection:
        """Connects using ``known_hosts``. For an unknown host, prompts the user and connects again."""
        while True:
            known_hosts = SSHKnownHosts()
            for line in self._keys.lines():
                with suppress(ValueError):  # OpenSSH skips invalid lines as well
                    known_hosts.load(line)
            trusted = known_hosts.match(label, "", None)  # host keys, CA keys, revoked keys, ...
            known_fingerprints = {key.get_fingerprint() for key in trusted[0]}
            checker = _KeyChecker(None)
            try:
                return await self._try_login(tunnel, checker, known_hosts=trusted)
            except _HOST_KEY_ERRORS:
                # The host might have only keys of other types than the known ones.
                if checker.offered is None and known_fingerprints:
                    with suppress(*_HOST_KEY_ERRORS):
                        await self._try_login(
                            tunnel, checker, known_hosts=_NO_KNOWN_HOSTS, server_host_key_algs=_KEY_TYPES
                        )
                if checker.offered is None:
                    raise
            fingerprint = checker.offered.get_fingerprint()
            if known_fingerprints:
                raise ssherrors.key_changed(self.name, label, known_fingerprints, {fingerprint})
            key = checker.offered.export_public_key("openssh").decode()
            if not await self._keys.first_use(f"{self.name} ({label})", label, key, fingerprint):
                raise ssherrors.key_unknown(self.name, label, fingerprint)

    async def _connect_pinned(self, label: str, fingerprint: str, tunnel: Any) -> Connection:
        """Connects if any of the host's keys has this fingerprint. Tries the host's preferred key, then each key type."""
        offered: set[str] = set()
        for key_type_option in ({}, *({"server_host_key_algs": [key_type]} for key_type in _KEY_TYPES)):
            checker = _KeyChecker(fingerprint)
            try:
                return await self._try_login(tunnel, checker, known_hosts=_NO_KNOWN_HOSTS, **key_type_option)
            except _HOST_KEY_ERRORS:
                if checker.offered is not None:
                    offered.add(checker.offered.get_fingerprint())
                elif not key_type_option:
                    raise
        raise ssherrors.key_changed(self.name, label, {fingerprint}, offered)

    async def _try_login(self, tunnel: Any, checker: Any, **settings: Any) -> Connection:
        async with asyncio.timeout(CONNECT_TIMEOUT):
            return await asyncssh.connect(
                **self._options | {"tunnel": tunnel},
                client_factory=lambda: checker,
                preferred_auth="publickey",
                keepalive_interval=KEEPALIVE_SECONDS,
                keepalive_count_max=KEEPALIVE_COUNT,
                **settings,
            )


class _KeyChecker(asyncssh.SSHClient):
    """Records the key that a host offers, and trusts the key only if it has the given fingerprint."""

    def __init__(self, fingerprint: str | None) -> None:
        self.offered: asyncssh.SSHKey | None = None
        self._fingerprint = fingerprint

    def validate_host_public_key(self, host: str, addr: str, port: int, key: asyncssh.SSHKey) -> bool:
        self.offered = key
        return self._fingerprint is not None and key.get_fingerprint() == self._fingerprint
