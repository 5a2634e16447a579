"""Asks and removes the relay to an old server's container. ``migrate/container/relay.py`` installs it."""

from __future__ import annotations

import asyncio
import contextlib
import hashlib
import shlex

from redkeep.errors import HostError
from redkeep.hosts.base import Host
from redkeep.messages import tr
from redkeep.model.endpoint import FRONT
from redkeep.model.events import REPORT_TO, Note
from redkeep.model.migrate.relay import Relay
from redkeep.planning.migrate.record import Migration
from redkeep.run.session import Session

_CONNECT_SECONDS = 5.0
#: The relay might have to ask Docker first.
_ANSWER_SECONDS = 30.0


async def _ask(host: Host, relay: Relay, request: str) -> list[str]:
    with contextlib.suppress(OSError, HostError, ValueError):
        reader, writer = await host.connect(relay.ip, relay.port, timeout=_CONNECT_SECONDS)
        with contextlib.closing(writer):
            writer.write(f"\0{request}\n".encode())
            return (await asyncio.wait_for(reader.readline(), _ANSWER_SECONDS)).decode().split()
    return []


async def relay_state(host: Host, relay: Relay) -> str:
    """Returns "open" (the server has no password), "closed" or "down". Empty if the host does not reach this relay."""
    answer = await _ask(host, relay, "state")
    return answer[1] if answer[:-1] == [hashlib.sha256(relay.token.encode()).hexdigest()] else ""


def known_hosts(deployment: Session) -> dict[str, Host]:
    """The hosts of the deployment and of its endpoint that answer."""
    proxies = deployment.fleet.proxies
    return {
        n: h for n, h in proxies.hosts.items() if n not in proxies.failed
    } | deployment.fleet.reachable_hosts


def relays_in_use(deployment: Session) -> list[Relay]:
    """After --cancel, the proxies still use the relay."""
    requests = deployment.unfinished.requests
    migration, of_front = Migration.read(requests), (requests.get(FRONT) or {}).get("relay")
    return list(
        dict.fromkeys(filter(None, [migration.relay if migration else None, of_front and Relay(**of_front)]))
    )


async def remove_relay(deployment: Session, relay: Relay, host: Host | None = None) -> None:
    """A failure is only a warning. No login comes from a host's record, so a relay elsewhere is asked to remove itself."""
    hosts, command = known_hosts(deployment), shlex.join(["sh", f"{relay.folder}/remove"])
    if host := host or hosts.get(relay.host):
        with contextlib.suppress(HostError):
            await host.run(f"[ ! -d {shlex.quote(relay.folder)} ] || {command}", timeout=120.0)
            return
    for other in hosts.values():
        if await relay_state(other, relay) and await _ask(other, relay, f"remove {relay.token}") == [
            "removed"
        ]:
            return
    text = tr(
        "warning: the relay to the container {name} is not removed. Run on {host}, as root: {command}",
        name=relay.container,
        host=relay.host,
        command=command,
    )
    REPORT_TO.get()(Note(text))


async def leave_front(deployment: Session) -> list[Relay]:
    """Records that no proxy leads to an old server. Returns the relays to remove once the proxies have left them."""
    before = relays_in_use(deployment)
    await deployment.unfinished.put(FRONT, None)
    return [relay for relay in before if relay not in relays_in_use(deployment)]
