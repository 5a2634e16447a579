"""Authenticates to a host whose key is already trusted or is checked on the way: with keys, else with a password."""

from __future__ import annotations

import asyncio
import re
from collections.abc import Awaitable, Callable, Sequence
from contextlib import AsyncExitStack, suppress
from pathlib import Path
from typing import Any

from redkeep.errors import HostUnreachable
from redkeep.hosts.ssh import errors as ssherrors
from redkeep.hosts.ssh import launch, userkeys
from redkeep.hosts.ssh.config import SshSettings
from redkeep.hosts.ssh.library import Connection, asyncssh
from redkeep.hosts.ssh.passwords import Secret
from redkeep.messages import tr

#: Opens a connection, checks the host key, and authenticates with the client and these arguments of asyncssh.
Connect = Callable[["Client", dict[str, Any]], Awaitable[Connection]]

_PASSWORD_PROMPT = re.compile("password|密码|口令", re.IGNORECASE)
_CHANGE_PROMPT = re.compile("current|old|new|当前|旧|新", re.IGNORECASE)
_ONE_TIME_PROMPT = re.compile("one-time|otp|code|token|验证码|动态", re.IGNORECASE)
#: A password change has three questions, and PAM allows three tries.
_MAX_QUESTIONS = 12
#: Time for a host to check a password. It pauses for some seconds after a wrong one.
_CHECK_SECONDS = 30.0


class Client(asyncssh.SSHClient):
    """Answers the host during one connection. Without ``secret``, it only notes which methods the host offers."""

    def __init__(self, account: str, secret: Secret | None = None, password: str | None = None) -> None:
        self._account, self._secret = account, secret
        #: the password to send; afterwards, the password that the account has
        self.password = password
        self._password_sent = False
        self._interactive_tried = False
        self._questions = 0
        self.methods: set[str] = set()
        #: Called once, when no key was accepted, with the method that is next. Returns whether to answer the host.
        self.after_keys: Callable[[str], Awaitable[bool]] | None = None
        self.wants_new_password = False
        #: a host key to trust in addition to the known ones, and the unknown key that the host offered
        self.fingerprint: str | None = None
        self.offered: asyncssh.SSHKey | None = None
        self.deadline: asyncio.Timeout | None = None
        #: whether the host key was accepted, so that a later error is not about that key
        self.authenticating = False
        self._connection: Connection | None = None

    @property
    def has_answered(self) -> bool:
        """sshd sends its version first, three round trips before the login begins."""
        return bool(self._connection and self._connection.get_extra_info("server_version"))

    def connection_made(self, conn: Connection) -> None:
        self._connection = conn

    def begin_auth(self, username: str) -> None:
        self.authenticating = True

    def validate_host_public_key(self, host: str, addr: str, port: int, key: asyncssh.SSHKey) -> bool:
        self.offered = key
        return self.fingerprint is not None and key.get_fingerprint() == self.fingerprint

    async def _offered(self, method: str) -> None:
        self.methods.add(method)
        if after_keys := self.after_keys:
            self.after_keys = None
            self._allow(None)
            if not await after_keys(method):
                self._secret = None
            self._allow(_CHECK_SECONDS)

    async def password_auth_requested(self) -> str | None:
        await self._offered("password")
        if self._password_sent or self.password is None:
            return None
        self._password_sent = True
        self._allow(_CHECK_SECONDS)
        return self.password

    async def kbdint_auth_requested(self) -> str | None:
        await self._offered("keyboard-interactive")
        if self._secret is None or self._interactive_tried:
            return None
        self._interactive_tried = True
        return ""

    async def kbdint_challenge_received(
        self, name: str, instructions: str, lang: str, prompts: Sequence[tuple[str, bool]]
    ) -> list[str] | None:
        secret = self._secret
        if secret is None:
            return None
        if instructions.strip() and secret.terminal:
            secret.terminal.say(f"({self._account}) {instructions.strip()}")
        answers = []
        for text, echo in prompts:
            self._allow(None)
            answer = await self._answer(secret, text.strip(), echo)
            self._allow(_CHECK_SECONDS)
            if answer is None:
                return None
            answers.append(answer)
        return answers

    async def _answer(self, secret: Secret, text: str, echo: bool) -> str | None:
        is_password = bool(_PASSWORD_PROMPT.search(text)) and not echo and not _ONE_TIME_PROMPT.search(text)
        prompt, is_first = f"({self._account}) {text}", not self._questions
        self._questions += 1
        if is_password and is_first and self._password_sent:
            return None  # the method "password" has already failed
        if is_password and not self._password_sent:
            self._password_sent = True
            self.password = self.password or await secret.ask(prompt)
            return self.password
        self.wants_new_password |= is_password and bool(_CHANGE_PROMPT.search(text))
        if self._questions > _MAX_QUESTIONS or (is_password and not secret.terminal):
            return None  # a program cannot choose a new password
        answer = await secret.ask_other(prompt, echo=echo)
        if is_password:  # the last answer of a password change is the new password
            self.password = answer
        return answer

    def _allow(self, seconds: float | None) -> None:
        """Moves the connection's deadline. The operator's time to answer has no limit."""
        if self.deadline and not self.deadline.expired():
            self.deadline.reschedule(seconds and asyncio.get_running_loop().time() + seconds)


class Login:
    """One login to one host. If ``use_terminal`` is false, only known passwords and ``SSH_ASKPASS`` are used."""

    def __init__(self, name: str, settings: SshSettings, connect: Connect, *, use_terminal: bool) -> None:
        self.name, self.settings = name, settings
        self._connect, self._use_terminal = connect, use_terminal
        self.keys = userkeys.UserKeys(settings)
        #: whether the operator typed a password for this login
        self.typed_password = False
        self._methods: set[str] = set()
        self._clients: list[Client] = []

    @property
    def has_answered(self) -> bool:
        return any(client.has_answered for client in self._clients)

    def secret(self, purpose: str, subject: str = "") -> Secret:
        # The same private address can be another machine behind another jump host.
        subject = subject or f"{self.settings.account} {self.settings.jump}"
        return Secret(purpose, subject, may_ask=not self.settings.batch, use_terminal=self._use_terminal)

    async def log_in(self) -> Connection:
        """Raises ``HostUnreachable`` if the host accepts nothing, and the errors of ``connect``."""
        secret = self.secret("login")
        if connection := await self._keys_then_password(secret, unlock_first=True):
            return connection
        secret.give_up()
        if secret.was_wrong:
            raise ssherrors.wrong_password(self.name, self.settings)
        if self.keys.wanted:
            file = self.keys.wanted[0]
            wrong = self.secret("key", str(file)).was_wrong
            raise ssherrors.key_locked(self.name, self.settings, file, wrong=wrong)
        raise self.refused()

    def refused(self) -> HostUnreachable:
        return ssherrors.login_refused(
            self.name, self.settings, self.keys.files, self.keys.problems, takes_password=bool(self._methods)
        )

    async def _keys_then_password(self, secret: Secret, *, unlock_first: bool) -> Connection | None:
        """Uses one connection for both: sshd counts each that ends without a login against us (PerSourcePenalties)."""
        self.keys = userkeys.UserKeys(self.settings)
        client, known, asking = Client(self.settings.account, secret), None, False
        self._methods = client.methods
        async with AsyncExitStack() as turn:

            async def after_keys(method: str) -> bool:
                nonlocal known, asking
                if unlock_first and self._can_unlock:
                    return False
                await turn.enter_async_context(secret.turn())
                asking = True
                known = client.password = secret.known
                if method == "password":
                    client.password = known or await self._ask(secret)
                    return client.password is not None
                return bool(known) or secret.can_ask

            client.after_keys = after_keys
            try:
                connection = await self._with_password(secret, client)
            except asyncssh.ConnectionLost, ConnectionResetError:
                if not client.methods or client.password:
                    raise
                # sshd waits only two minutes for a login, and the operator has taken longer.
                connection, asking = None, False
                await turn.aclose()
            if connection:
                self.typed_password = bool(secret.answers and secret.terminal and secret.known)
                return connection
            if asking:
                secret.forget()
                return await self._ask_for_password(secret) if known or secret.answers else None
        if unlock_first and self._can_unlock:
            await self._unlock_one()
            return await self._keys_then_password(secret, unlock_first=False)
        async with secret.turn():
            return await self._ask_for_password(secret) if self._methods else None

    @property
    def _can_unlock(self) -> bool:
        return any(userkeys.is_unlocked(f) or self.secret("key", str(f)).can_ask for f in self.keys.wanted)

    async def with_keys(self) -> Connection | None:
        """Asks for a passphrase only if the host would accept that key."""
        for asked in (False, True):
            self.keys = userkeys.UserKeys(self.settings)
            connection = await self._attempt(Client(self.settings.account), keys_first=True)
            if connection or asked or not await self._unlock_one():
                break
        return connection

    async def _unlock_one(self) -> bool:
        for file in dict.fromkeys(self.keys.wanted):
            async with self.secret("key", str(file)).turn():
                if userkeys.is_unlocked(file) or await self._unlock(file):
                    return True
        return False

    async def _unlock(self, file: Path) -> bool:
        secret = self.secret("key", str(file))
        while passphrase := await secret.ask(tr("Enter passphrase for key '{file}':", file=file)):
            if userkeys.unlock(file, passphrase):
                secret.accept(passphrase)
                return True
        secret.give_up()
        return False

    async def _ask(self, secret: Secret) -> str | None:
        return await secret.ask(tr("{account}'s password", account=self.settings.account) + ":")

    async def _ask_for_password(self, secret: Secret) -> Connection | None:
        password = secret.known  # another name for the same host might have asked meanwhile
        while password or secret.can_ask:
            answers = secret.answers
            # Ask before connecting if possible, because sshd waits only two minutes for a login.
            if password is None and "password" in self._methods:
                password = await self._ask(secret)
                if password is None:
                    break
            if connection := await self._with_password(
                secret, Client(self.settings.account, secret, password)
            ):
                self.typed_password = bool(secret.answers and secret.terminal and secret.known)
                return connection
            if secret.answers == answers:
                break
            password = None
        if (
            secret.terminal and secret.answers and not secret.can_ask
        ):  # the next host asks before the error shows
            secret.terminal.say(
                tr(
                    "{account} has refused these passwords. For another user, press Ctrl-C, and change `ssh` in the file.",
                    account=self.settings.account,
                )
            )
        return None

    async def _with_password(self, secret: Secret, client: Client) -> Connection | None:
        connection = await self._attempt(client, keys_first=client.after_keys is not None)
        if connection is None and client.wants_new_password:
            raise ssherrors.password_expired(self.name, self.settings, "")
        if connection is None or client.password is None:
            return connection
        password = client.password
        try:
            if await _is_expired(connection):
                password = await self._change_password(connection, secret)
                connection.close()  # sshd forwards nothing in a session that began with an expired password
                return await self._with_password(secret, Client(self.settings.account, secret, password))
        except BaseException:
            connection.close()
            raise
        secret.accept(password)
        return connection

    async def _attempt(self, client: Client, *, keys_first: bool) -> Connection | None:
        methods = sorted(self.settings.methods, key=lambda method: keys_first and method != "publickey")
        self._clients.append(client)
        try:
            return await self._connect(client, {"preferred_auth": methods or ["none"], **self.keys.options})
        except asyncssh.PermissionDenied:
            return None
        except asyncssh.DisconnectError as error:
            if "too many authentication failures" not in error.reason.lower():
                raise
            client.methods |= {"password"} & set(
                methods
            )  # the agent has so many keys that sshd did not get to it
            return None

    async def _change_password(self, connection: Connection, secret: Secret) -> str:
        """Passes the questions of ``passwd``, which sshd runs on a terminal, to the operator. Returns the new password."""
        if secret.terminal is None:
            raise ssherrors.password_expired(self.name, self.settings, "")
        answers: list[str] = []
        process = await connection.create_process(
            "true", request_pty="force", term_type="dumb", errors="replace"
        )
        text = ""
        while part := await asyncio.wait_for(process.stdout.read(4096), _CHECK_SECONDS):
            text += part
            *lines, last = text.split("\n")
            if not last.rstrip().endswith((":", "\N{FULLWIDTH COLON}")) or not _PASSWORD_PROMPT.search(last):
                continue
            for line in filter(None, map(str.strip, lines)):
                if line not in answers:  # the host's terminal might have echoed an answer
                    secret.terminal.say(line)
            answer = await secret.ask_other(f"({self.settings.account}) {last.strip()}")
            if answer is None:
                raise ssherrors.password_expired(self.name, self.settings, "")
            answers.append(answer)
            process.stdin.write(f"{answer}\n")
            text = ""
        await asyncio.wait_for(process.wait_closed(), _CHECK_SECONDS)
        if process.exit_status != 0 or not answers:
            reason = [line for line in map(str.strip, text.splitlines()) if line and line not in answers]
            raise ssherrors.password_expired(self.name, self.settings, "; ".join(reason[-2:]))
        return answers[-1]


async def _is_expired(connection: Connection) -> bool:
    """sshd accepts an expired password, but then runs no command. A jump host might run none in any case."""
    with suppress(asyncssh.ChannelOpenError, TimeoutError):
        process = await connection.create_process(launch.command_line(":"), encoding=None)
        try:
            process.stdin.write_eof()
            await launch.await_start(process, timeout=_CHECK_SECONDS)
        except launch.NotStarted as error:
            return ssherrors.EXPIRED in str(error)
        finally:
            process.close()
    return False
