"""Takes the hosts' key back from an SFTP store, for ``destroy``. The backups stay."""

from __future__ import annotations

import asyncio
from collections.abc import Sequence

from redkeep.backup.sftp.hostkey import read_key
from redkeep.backup.sftp.machine import key_comment, keys_file, own_user, owner_login
from redkeep.errors import RedkeepError
from redkeep.messages import tr
from redkeep.model.backup.sftpaddress import SftpAddress
from redkeep.run.session import Session


async def leave_store(deployment: Session, hosts: Sequence[str], is_last: bool) -> dict[str, list[str]]:
    """Returns the store's machine -> what stays there. Unless these hosts are the last ones, the others need the key."""
    address = SftpAddress.parse(deployment.spec.backup.to) if deployment.spec.backup else None
    if address is None:
        return {}
    folder = address.folder(deployment.spec.name)
    stays = [tr("the backups in {folder}; to read them, you need the backup key", folder=folder)]
    keys = await asyncio.gather(
        *(read_key(deployment.fleet.hosts[name], deployment.layout, address) for name in hosts)
    )
    if key := next(filter(None, keys), None):
        if key.user == own_user(deployment):
            stays.append(tr("their owner, the user {name}", name=key.user))
        if not (is_last and await _withdraw(deployment, address, key.user)):
            text = tr(
                "the hosts' SSH key: delete the line with {comment} in {file}",
                comment=key_comment(deployment),
                file=keys_file(deployment, key.user),
            )
            stays.append(text)
    member = address.among(deployment.spec.hosts)
    return {member.name if member else address.host: stays}


async def _withdraw(deployment: Session, address: SftpAddress, user: str) -> bool:
    try:
        async with owner_login(deployment, address, None) as machine:
            await machine.withdraw(user)
    except RedkeepError:
        return False
    return user in (machine.own_user, machine.login)
