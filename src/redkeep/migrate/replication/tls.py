"""Starts and stops the tunnel that a migration needs if the old server or the new server uses TLS.

The servers cannot use TLS with each other directly: each trusts one CA for all connections and checks no host names.
``cutover.sh`` cannot use TLS at all. So ``tunnel.py`` runs on the new server's host. It listens without TLS, and
connects to the servers with TLS. PORT is the new server's port:

    PORT+3000, open to this host                     -> the old server, if it uses TLS
    PORT+2000, open to this host and the old server  -> the new server, if it uses TLS
"""

from __future__ import annotations

import json
from importlib.resources import files
from typing import Any

from redkeep.errors import EngineError
from redkeep.hostscripts import invocation
from redkeep.messages import tr
from redkeep.messages.lists import all_of
from redkeep.migrate.sides import Sides
from redkeep.model.hostfiles import RemoteFile
from redkeep.model.topology import Address
from redkeep.planning.migrate.record import CERTIFICATES
from redkeep.run.waiting import wait_for

#: Tunnel ports, as offsets from the new server's port.
_OLD_OFFSET, _NEW_OFFSET = 3000, 2000
#: Time limit for the tunnel to start or stop.
_TIMEOUT_S = 10.0


def local_addresses(sides: Sides) -> tuple[Address, Address]:
    """Returns the addresses of the old and the new server, for connections from the new server's host."""
    port = sides.new_node.port
    old = Address("127.0.0.1", port + _OLD_OFFSET) if sides.old_uses_tls else sides.old_address
    return old, Address("127.0.0.1", port + _NEW_OFFSET if sides.new_uses_tls else port)


def new_address(sides: Sides) -> Address:
    """Returns the address at which the old server reaches the new one."""
    host, port = sides.new_node.announced
    return Address(host, port + _NEW_OFFSET if sides.new_uses_tls and not sides.old_uses_tls else port)


async def open_tunnels(sides: Sides, *, restart: bool) -> None:
    """Starts the tunnel if either server uses TLS. ``restart`` replaces a running tunnel, to load new certificates."""
    layout, host = sides.deployment.layout, sides.new_host
    folder = f"{layout.base}/tunnel"
    ports: list[dict[str, Any]] = []
    defaults = dict.fromkeys((*CERTIFICATES, "allowed"), "")
    old, new = local_addresses(sides)
    if sides.old_uses_tls:
        paths = {name: f"{folder}/{name}" for name in sides.migration.certificates}
        source = sides.old_address
        ports.append({**defaults, **paths, "listen": [old.host, old.port], "to": [source.host, source.port]})
    if sides.new_uses_tls:
        remote = {} if sides.old_uses_tls else {"allowed": sides.old_address.host}
        listen = [None if remote else new.host, new.port]  # None means all addresses of the host
        ports.append(
            {
                **defaults,
                **remote,
                "ca": layout.ca,
                "listen": listen,
                "to": ["127.0.0.1", sides.new_node.port],
            }
        )
    if not ports:
        return

    async def listens() -> bool:
        try:
            for port in ports:
                _, writer = await host.connect("127.0.0.1", port["listen"][1], timeout=5.0)
                writer.close()
        except OSError:
            return False
        return True

    async def ports_are_free() -> bool:
        return not await listens()

    if not restart and not sides.new_certificates and await listens():
        return
    sides.new_certificates = False
    await close_tunnels(sides)
    port_numbers = all_of(str(port["listen"][1]) for port in ports)
    if not await wait_for(tr("the TLS tunnel"), ports_are_free, stalled_after=_TIMEOUT_S):
        raise EngineError(
            tr("port {ports} is in use", ports=port_numbers),
            where=sides.new_node.host,
            next=tr("stop the program that uses it"),
        )
    texts = {**sides.migration.certificates, "ports": json.dumps(ports)}
    texts["program"] = files("redkeep.migrate.replication").joinpath("tunnel.py").read_text(encoding="utf-8")
    await host.write([RemoteFile(f"{folder}/{name}", text.encode(), 0o600) for name, text in texts.items()])
    systemd = sides.state.desired.hosts[sides.new_node.host].systemd
    await host.run(invocation("migrate/tunnel", FOLDER=folder, WITH_SYSTEMD=systemd))
    if not await wait_for(tr("the TLS tunnel"), listens, stalled_after=_TIMEOUT_S):
        raise EngineError(
            tr("the TLS tunnel does not listen on port {ports}", ports=port_numbers),
            where=sides.new_node.host,
            next=tr("journalctl -n 50 on that host shows why"),
        )


async def close_tunnels(sides: Sides) -> None:
    """Stops the tunnel by deleting its files. Does so on all hosts, because the new server's host changes in a failover."""
    for host in sides.deployment.fleet.reachable_hosts.values():
        await host.run(f"rm -rf {sides.deployment.layout.base}/tunnel")
