"""Records events during ``redkeep drill``: each node's reachability and role, and the events that Sentinels publish."""

from __future__ import annotations

import asyncio
import contextlib
import time
from collections.abc import AsyncIterator
from dataclasses import dataclass, field

from redkeep.errors import RedkeepError
from redkeep.planning.derive import State
from redkeep.planning.desired import DesiredNode
from redkeep.run.session import Session
from redkeep.tasks import in_background
from redkeep.wire.client import Client

#: Seconds between two polls of a node.
INTERVAL = 0.03
#: Seconds without an answer after which a node counts as unreachable.
TIMEOUT = 1.0
#: The Sentinel events that a report shows.
_SENTINEL_EVENTS = (
    "+sdown",
    "-sdown",
    "+odown",
    "+try-failover",
    "+elected-leader",
    "+promoted-slave",
    "+switch-master",
)
_ROLES = {b"master": "primary", b"slave": "replica"}


@dataclass
class EventLog:
    #: (``time.monotonic()``, node name, description)
    events: list[tuple[float, str, str]] = field(default_factory=list)

    def add(self, node: str, what: str) -> None:
        self.events.append((time.monotonic(), node, what))


@contextlib.asynccontextmanager
async def record_events(deployment: Session, state: State) -> AsyncIterator[EventLog]:
    """Yields a log that is filled while the block runs."""
    log = EventLog()
    servers = (_poll_role(deployment, node, log) for node in state.desired.servers)
    sentinels = (_subscribe(deployment, node, log) for node in state.desired.sentinels)
    async with in_background(*servers, *sentinels):
        yield log


async def _poll_role(deployment: Session, node: DesiredNode, log: EventLog) -> None:
    """Logs changes of the node's role and reachability."""
    client: Client | None = None
    previous_role = ""
    try:
        while True:
            try:
                client = client or await deployment.fleet.new_client(node, timeout=TIMEOUT)
                reply = await client.call("ROLE")
                role = _ROLES.get(reply[0], reply[0].decode())
            except RedkeepError, OSError:
                if client is not None:
                    client.close()
                client, role = None, "unreachable"
            if role != previous_role and previous_role:
                log.add(node.name, "stopped answering" if role == "unreachable" else f"is {role}")
            previous_role = role
            await asyncio.sleep(INTERVAL)
    finally:  # the loop ends when the task is cancelled
        if client is not None:
            client.close()


async def _subscribe(deployment: Session, node: DesiredNode, log: EventLog) -> None:
    """Logs the events that a Sentinel publishes, and changes of its reachability."""
    unreachable = False
    while True:
        try:
            async with await deployment.fleet.new_client(node, timeout=TIMEOUT) as client:
                await client.call("PSUBSCRIBE", *_SENTINEL_EVENTS)
                if unreachable:
                    log.add(node.name, "answers again")
                unreachable = False
                while True:
                    message = await client.message(timeout=60.0)
                    if isinstance(message, list) and message[0] == b"pmessage":
                        _, _, channel, text = message
                        log.add(node.name, f"{channel.decode()} {text.decode(errors='replace')}"[:120])
        except RedkeepError, OSError:
            if not unreachable:
                log.add(node.name, "stopped answering")
            unreachable = True
            await asyncio.sleep(0.2)
