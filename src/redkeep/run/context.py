"""The context and helpers that all steps share."""

from __future__ import annotations

import asyncio
from dataclasses import dataclass, field

from redkeep.hosts.base import Host
from redkeep.hosts.result import Result
from redkeep.hosts.shell import as_user
from redkeep.model.deploymentfile.spec import Spec
from redkeep.model.events import Approve, Emit, Note
from redkeep.model.topology import Observed
from redkeep.planning.desired import Desired, DesiredNode
from redkeep.run.fleet import Fleet
from redkeep.run.slots.movestate import MoveState
from redkeep.wire import replies


@dataclass
class Context:
    """The connections, the desired state, the last observation, and callbacks for confirmation and progress."""

    fleet: Fleet
    desired: Desired
    observed: Observed
    approve: Approve
    emit: Emit
    #: passwords by user name; never logged
    passwords: dict[str, str] = field(default_factory=dict, repr=False)
    #: shared by all slot moves of a command
    move_state: MoveState = field(default_factory=MoveState)
    #: the user's answers to the questions of this stage's steps, which hold ``asking`` while they ask
    answers: dict[str, bool] = field(default_factory=dict)
    asking: asyncio.Lock = field(default_factory=asyncio.Lock)
    #: what a step of this stage has warned of, which those of other hosts do not repeat
    warned: set[str] = field(default_factory=set)

    @property
    def spec(self) -> Spec:
        return self.desired.spec

    def host(self, name: str) -> Host:
        return self.fleet.hosts[name]

    def note(self, text: str) -> None:
        self.emit(Note(text))

    async def run_as_server_user(self, node: DesiredNode, command: str) -> Result:
        """Runs a shell command on the node's host, as the user that the servers run as.

        Use this in the node's data folder: a symbolic link there could make root change any file (see ``as_user``).
        """
        return await self.host(node.host).run(as_user(self.fleet.layout.user) + command)


async def role_of(context: Context, node: DesiredNode) -> list[object]:
    reply = await context.fleet.call(node, "ROLE")
    return list(reply) if isinstance(reply, list) else []


async def reports_primary(context: Context, node: DesiredNode) -> bool:
    return (await role_of(context, node))[:1] == [b"master"]


async def in_failover(context: Context, node: DesiredNode) -> bool:
    """Whether a FAILOVER command is still in progress on the node."""
    fields = replies.info(await context.fleet.call(node, "INFO", "replication"))
    return fields.get("master_failover_state", "no-failover") != "no-failover"
