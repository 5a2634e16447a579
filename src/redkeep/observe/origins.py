"""Finds the source address that the servers see when a vantage point connects to them."""

from __future__ import annotations

import asyncio
import contextlib
import re
import shlex
import socket
from collections.abc import Collection
from ipaddress import ip_address

from redkeep.errors import HostError
from redkeep.hosts.base import Host
from redkeep.model.doctor.checkup import Origin
from redkeep.model.network.privateranges import is_private, is_public
from redkeep.observe.visits import TIMEOUT


async def origin(host: Host | None, target: str, members: Collection[Host], public: str = "") -> Origin:
    """``host`` is ``None`` for this computer. ``public`` is its public address, if the deployment file has that."""
    is_here = host is None or host.is_local
    own = _own_source(target) if host is None or is_here else await _source_on(host, target)
    if not (own and is_private(own) and is_public(target)):
        return Origin(own)
    if not public and host is not None and not is_here:
        public = host.peer if is_public(host.peer) and not host.has_jump_host else ""
    elif not public:
        public = await _seen_by(members, target)
    return Origin(public, behind_nat=own)


def _own_source(target: str) -> str:
    """Connecting a UDP socket chooses the route, and sends nothing."""
    family = socket.AF_INET6 if ":" in target else socket.AF_INET
    with contextlib.suppress(OSError), socket.socket(family, socket.SOCK_DGRAM) as probe:
        probe.connect((target, 9))
        return str(probe.getsockname()[0])
    return ""


async def _source_on(host: Host, target: str) -> str:
    output = await _output(host, f'PATH="$PATH:/usr/sbin:/sbin" ip -o route get {shlex.quote(target)}')
    return _address(match[1]) if (match := re.search(r"\bsrc (\S+)", output)) else ""


async def _seen_by(members: Collection[Host], target: str) -> str:
    """Returns where the SSH sessions come from, if they take the same way as a client: directly, over the internet."""
    direct = [host for host in members if is_public(host.peer) and not host.has_jump_host]
    direct = [host for host in direct if host.peer == target] or direct
    outputs = await asyncio.gather(*(_output(host, 'echo "$SSH_CONNECTION"') for host in direct))
    seen = {_address(output.partition(" ")[0]) for output in outputs}
    seen = {address for address in seen if is_public(address) and (":" in address) == (":" in target)}
    return seen.pop() if len(seen) == 1 else ""


async def _output(host: Host, command: str) -> str:
    with contextlib.suppress(HostError):
        return (await host.run(command, check=False, root=False, timeout=TIMEOUT)).stdout
    return ""


def _address(text: str) -> str:
    with contextlib.suppress(ValueError):
        return str(ip_address(text))
    return ""
