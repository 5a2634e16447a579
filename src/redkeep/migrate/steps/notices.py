"""Before a cutover, the deployment has only a copy. A crash then loses no write, but the hosts cannot tell that."""

from __future__ import annotations

import shlex

from redkeep.hosts.facts.keptcopies import read_kept, record_now
from redkeep.hosts.shell import as_user
from redkeep.messages import tr
from redkeep.migrate.container.relay import keep_relay
from redkeep.migrate.sides import Sides
from redkeep.migrate.steps.lockout import lock_out_if_empty
from redkeep.model.copies.kept import possible_losses
from redkeep.model.topology import NodeView
from redkeep.run.waiting import wait_for
from redkeep.state import oldcontainer

#: Enough for a replica to copy an empty primary.
_SYNC_SECONDS = 15


async def begin(sides: Sides) -> None:
    await keep_relay(sides)
    await lock_out_if_empty(sides)
    await sides.store(earlier_copies=[copy.id for copy in sides.state.observed.kept])
    oldcontainer.forget(sides.deployment.local_state)


async def end_false_notices(sides: Sides) -> None:
    """For --cancel and --cut-over: ends the notices that the hosts have recorded during the migration. Their files stay."""
    earlier, fleet, layout = sides.migration.earlier_copies, sides.deployment.fleet, sides.deployment.layout
    if earlier is None or sides.facts.found.loss:
        return
    nodes = [node for node in sides.state.desired.servers if node.host in fleet.reachable_hosts]

    async def have_synced() -> bool:
        views = (await fleet.views(nodes)).values()
        return all(view.role == "primary" or view.link_up for view in views if isinstance(view, NodeView))

    async with sides.only_warn(
        tr("a notice of lost writes might stay, although the old server has them all")
    ):
        await wait_for(tr("the replicas to connect"), have_synced, stalled_after=_SYNC_SECONDS)
        for name in dict.fromkeys(node.host for node in nodes):
            host = fleet.hosts[name]
            await record_now(host, layout.keep)
            copies = possible_losses(await read_kept(host, layout.base, layout.user))
            if marks := [
                f"{copy.path}/seen" for copy in copies if copy.id not in earlier and not copy.problem
            ]:
                await host.run(as_user(layout.user) + shlex.join(["touch", *marks]))
