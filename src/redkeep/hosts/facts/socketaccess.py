"""Reads who may use a server's Unix socket, so that a takeover lets in the same users."""

from __future__ import annotations

import re
from itertools import product

from redkeep.hosts.base import Host
from redkeep.hostscripts import invocation
from redkeep.model.engine.process import SocketAccess


async def socket_access(host: Host, path: str) -> SocketAccess | None:
    """``None`` if there is no such socket, or without root. Raises ``HostError``."""
    return parse((await host.run(invocation("takeover/socketusers", SOCKET=path), timeout=60)).stdout)


def parse(output: str) -> SocketAccess | None:
    """GitLab's socket has mode 777 in a folder of mode 750. The folder's group then becomes that of the socket."""
    files = re.findall(r"^file ([0-7]+) (\S+) (\d+) (.+) (\d+)$", output, re.MULTILINE)
    users = re.findall(r"^user (\S+) (yes|no) ([1-9]\d*) ([\d ]*)$", output, re.MULTILINE)
    if not files:
        return None
    allowed = {name for name, answer, _, _ in users if answer == "yes"}

    def admitted(mode: int, owner: str, group: str) -> set[str]:
        return {
            name
            for name, _, uid, groups in users
            if mode & (0o200 if uid == owner else 0o020 if group in groups.split() else 0o002)
        }

    own_mode = int(files[0][0], 8) & 0o777
    guards = [file for file in files[1:] if not int(file[0], 8) & 0o001]
    sources = [*guards, files[0]] if own_mode & 0o002 else [files[0], *guards]
    modes = [own_mode & 0o770 if guards else own_mode, own_mode & 0o770, 0o700]
    owners = {uid: name for _, name, uid, _, _ in sources} | {"0": "root"}
    groups = {gid: name for _, _, _, name, gid in sources}
    safe = (each for each in product(modes, owners, groups) if admitted(*each) <= allowed)
    mode, uid, gid = max(safe, key=lambda each: len(admitted(*each)))
    locked_out = tuple(sorted(allowed - admitted(mode, uid, gid)))
    return SocketAccess(
        owners[uid].replace("UNKNOWN", uid), groups[gid].replace("UNKNOWN", gid), mode, locked_out
    )
