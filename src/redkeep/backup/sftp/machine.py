"""The machine of an SFTP store, as the owner's login sees and changes it."""

from __future__ import annotations

from collections.abc import AsyncIterator, Mapping
from contextlib import asynccontextmanager, suppress

from redkeep.backup.sftp.hostkey import Route
from redkeep.backup.sftp.trial import free_bytes, values_of
from redkeep.errors import HostError, RefusedError
from redkeep.hosts.ssh import authorizedkeys
from redkeep.hosts.ssh.config import Destination, resolve
from redkeep.hosts.ssh.host import SshHost
from redkeep.hosts.ssh.hostkeys import HostKeys, refuse
from redkeep.hosts.ssh.library import asyncssh
from redkeep.hostscripts import invocation
from redkeep.messages import tr
from redkeep.model.backup.sftpaddress import SftpAddress
from redkeep.model.events import Approval, Approve
from redkeep.model.values import Value
from redkeep.planning.derive import State
from redkeep.planning.hostfiles.layout import service_user
from redkeep.run.session import Session

#: Giving many stored files to a new user can take this many seconds.
_CHOWN_S = 600.0


class Look(Value):
    #: whether the login is root, or may use sudo
    has_root: bool
    #: why the key cannot get a user of its own; empty if it can
    obstacle: str
    free: int | None


class Machine(Value):
    """An open login of the owner."""

    host: SshHost
    deployment: Session
    address: SftpAddress
    #: the owner's user
    login: str
    host_key: str
    fingerprint: str

    @property
    def folder(self) -> str:
        return self.address.folder(self.deployment.spec.name)

    @property
    def own_user(self) -> str:
        return own_user(self.deployment)

    @property
    def comment(self) -> str:
        return key_comment(self.deployment)

    async def look(self) -> Look:
        """Changes nothing. Raises ``HostError`` without SFTP, and ``RefusedError`` for a folder with other files."""
        free = await authorizedkeys.free_space(self.host, self.folder)
        try:
            result = await self.host.run(invocation("sftpstore/look", FOLDER=self.folder))
        except HostError:
            return Look(False, tr("{user} cannot run commands as root there", user=self.login), free)
        values = values_of(result.stdout)
        if foreign := values.get("foreign"):
            raise RefusedError(
                tr(
                    "{folder} has files that are no backups, such as {name}",
                    folder=self.folder,
                    name=foreign[0],
                ),
                where=f"backup.to: {self.address.host}",
                next=tr("write another path in backup.to, because the hosts' key gets that whole folder"),
            )
        obstacle = "" if "useradd" in values else tr("that machine has no useradd")
        if closed := values.get("closed"):
            obstacle = tr("other users cannot enter {folder}", folder=closed[-1])
        return Look(True, obstacle, free_bytes(values) or free)

    def new_key(self) -> tuple[bytes, str]:
        """Returns a private key, and its line for authorized_keys. With the umask, the owner can read the backups."""
        key = asyncssh.generate_private_key("ssh-ed25519", comment=self.comment)
        line = f'restrict,command="internal-sftp -u 027" {key.export_public_key().decode().strip()}'
        return key.export_private_key(), line

    async def authorize(self, user: str, line: str) -> list[str]:
        """Replaces the deployment's key. Returns all lines of that user's keys. The user of its own also gets the folder."""
        if user == self.own_user:
            lines = await self._account("add", line)
            with suppress(HostError):  # an earlier apply might have used the owner's user
                await authorizedkeys.replace_line(self.host, self.comment)
            return lines
        return await authorizedkeys.replace_line(self.host, self.comment, line)

    async def prepare_for_login(self, look: Look) -> None:
        """Gives the folder to the owner's user, and takes back what the user of its own has got."""
        if look.has_root:
            await self._account("to_login")
        else:
            await authorizedkeys.make_folder(self.host, self.folder)

    async def withdraw(self, user: str) -> None:
        if user == self.own_user:
            await self._account("withdraw")
        else:
            await authorizedkeys.replace_line(self.host, self.comment)

    async def _account(self, action: str, line: str = "") -> list[str]:
        script = invocation(
            "sftpstore/account",
            action,
            ACCOUNT=self.own_user,
            LOGIN=self.login,
            FOLDER=self.folder,
            COMMENT=self.comment,
        )
        stdin = f"{line}\n".encode() if line else b""
        return (await self.host.run(script, stdin=stdin, timeout=_CHOWN_S)).stdout.splitlines()


def own_user(deployment: Session) -> str:
    """No deployment has an underscore in its name, so no deployment's servers have this user."""
    return service_user(f"{deployment.spec.name}_store")


def keys_file(deployment: Session, user: str) -> str:
    """hostscripts/sftpstore/account.sh has the same home."""
    home = f"/var/lib/{user}" if user == own_user(deployment) else f"~{user}"
    return f"{home}/.ssh/authorized_keys"


def key_comment(deployment: Session) -> str:
    """New hosts for a lost deployment have another ID. The old ones might still run, and must keep their key."""
    return f"redkeep-backups:{deployment.spec.name}:{deployment.secrets_file.deployment_id}"


@asynccontextmanager
async def owner_login(
    deployment: Session, address: SftpAddress, approve: Approve | None
) -> AsyncIterator[Machine]:
    """Without ``approve``, asks nothing. Raises ``HostError``, or ``RefusedError`` for a question without a terminal."""

    async def accept(keys: Mapping[str, str]) -> bool:
        assert approve
        text = tr("first contact with {host}: trust its SSH key from now on?", host=address.host)
        words = Destination(address.host, address.user, address.port).words
        hint = tr("log in there once, and compare its key: ssh {login}", login=words)
        return await approve(Approval("host-key", text, "\n".join(map("  ".join, keys.items())), hint))

    if member := address.among(deployment.spec.hosts):
        if member.name not in deployment.fleet.reachable_hosts:
            raise HostError(
                tr("{host} does not answer over SSH", host=member.name),
                where="backup.to",
                next=tr("start that host, or write another place in backup.to"),
            )
        host = deployment.fleet.hosts[member.name]
        assert isinstance(host, SshHost)
    else:
        keys = HostKeys.of(deployment.local_state.folder, accept if approve else refuse)
        host = SshHost(address.host, address.login, keys, use_terminal=bool(approve))
    try:
        key = (await host.open()).get_server_host_key()
        assert key
        assert host.login
        public = " ".join(key.export_public_key().decode().split()[:2])
        yield Machine(host, deployment, address, host.login.settings.user, public, key.get_fingerprint())
    finally:
        if not member:
            await host.close()


async def routes(
    deployment: Session, state: State, address: SftpAddress, source: str, peer: str = ""
) -> list[Route]:
    """Returns where the host ``source`` might reach the store, the best first. ``peer`` is where this computer does."""
    member = address.among(deployment.spec.hosts)
    destination = Destination.parse(member.ssh if member else address.login)
    assert destination
    try:
        settings = await resolve(destination, None)
    except OSError, ValueError:
        return []
    found = [(settings.host, settings.port), (peer, settings.port)]
    if member and member.name in deployment.fleet.reachable_hosts:
        # This computer can come through a forwarded port.
        seen = await deployment.fleet.hosts[member.name].run('echo "${SSH_CONNECTION##* }"', root=False)
        port = int(seen.stdout) if seen.stdout.strip().isdecimal() else settings.port
        store, host = state.addresses[member.name], state.addresses[source]
        is_near = store.network == host.network or not store.public
        found = [(store.private * is_near, port), (store.public, settings.port), (store.public, port), *found]
    return [route for route in dict.fromkeys(found) if route[0]]
