"""The files with which a host logs in to an SFTP store. ``hostscripts/backup/sftp.sh`` uses them."""

from __future__ import annotations

import asyncio
import re
import shlex
from dataclasses import field

from redkeep.hosts.base import Host
from redkeep.model.backup.sftpaddress import SftpAddress
from redkeep.model.hostfiles import RemoteFile
from redkeep.model.values import Value
from redkeep.planning.hostfiles.layout import Layout

#: An address and a port of the store's sshd.
Route = tuple[str, int]

_LOGIN = re.compile(r'^HostName ([\w.:%-]+)\nPort (\d+)\nUser "([^"\n]+)"$', re.MULTILINE)
_KNOWN_HOST = re.compile(r"store ([\w@.-]+ [\w+/=]+)\n")


class StoreKey(Value):
    user: str
    private_key: bytes = field(repr=False)
    #: the store's public host key, as the owner has verified it
    host_key: str
    route: Route


def key_folder(layout: Layout, address: SftpAddress) -> str:
    return f"{layout.base}/backup/{address.key_folder}"


async def write_key(host: Host, layout: Layout, address: SftpAddress, key: StoreKey) -> None:
    folder = key_folder(layout, address)
    config = f"""\
# Written by Redkeep.
HostName {key.route[0]}
Port {key.route[1]}
User "{key.user}"
IdentityFile "{folder}/key"
IdentitiesOnly yes
PreferredAuthentications publickey
HostKeyAlias store
UserKnownHostsFile "{folder}/known_hosts"
GlobalKnownHostsFile /dev/null
StrictHostKeyChecking yes
CheckHostIP no
UpdateHostKeys no
BatchMode yes
ConnectTimeout 10
ServerAliveInterval 15
"""
    contents = {
        "key": key.private_key,
        "known_hosts": f"store {key.host_key}\n".encode(),
        "config": config.encode(),
    }
    # On a new host, ``write`` would create folders that the servers' user cannot enter.
    await host.run(shlex.join(["mkdir", "-p", layout.base]))
    await host.write([RemoteFile(f"{folder}/{name}", content, 0o600) for name, content in contents.items()])


async def read_key(host: Host, layout: Layout, address: SftpAddress) -> StoreKey | None:
    """A configuration of ssh can name commands, so only its values may go to another host."""
    folder = key_folder(layout, address)
    config, known, private_key = await asyncio.gather(
        *(host.read(f"{folder}/{name}") for name in ("config", "known_hosts", "key"))
    )
    login = _LOGIN.search((config or b"").decode(errors="replace"))
    host_key = _KNOWN_HOST.fullmatch((known or b"").decode(errors="replace"))
    if not (login and host_key and private_key):
        return None
    return StoreKey(login[3], private_key, host_key[1], (login[1], int(login[2])))


async def remove_key(host: Host, layout: Layout, address: SftpAddress) -> None:
    await host.run(shlex.join(["rm", "-rf", key_folder(layout, address)]))
