"""What the hosts miss that ``apply`` leaves out (``run/leftout.py``), and how they catch up."""

from __future__ import annotations

from redkeep.messages import tr
from redkeep.model.state.missedchanges import ANY_KEY, Missed, hosts_behind
from redkeep.planning.derive import State
from redkeep.planning.health.behind import return_warning
from redkeep.run.context import Context
from redkeep.run.replication.replicas import wait_for_node
from redkeep.run.session import Session


def missed_now(deployment: Session, state: State) -> dict[str, Missed]:
    """Returns what each host that is left out misses of this edit."""
    edit = deployment.edit
    keys = (ANY_KEY,) if edit.unknown else tuple(change.key for change in edit.of_hosts)
    return dict.fromkeys(state.request.left_out if keys else (), Missed(keys))


def left_out_notes(deployment: Session, state: State) -> list[str]:
    notes = [
        tr(
            "{host} is left out, and gets its steps from the next apply: {reason}",
            host=host,
            reason=deployment.fleet.failed[host].what,
        )
        for host in sorted(state.request.left_out)
    ]
    return notes + [return_warning(host, missed) for host, missed in missed_now(deployment, state).items()]


def still_behind(deployment: Session, state: State) -> dict[str, Missed]:
    """Returns the hosts that are behind once this ``apply`` has ended well."""
    behind = hosts_behind(deployment.unfinished.requests)
    return {host: missed for host, missed in behind.items() if host in state.request.left_out}


async def wait_for_restored_keys(deployment: Session, context: Context) -> bool:
    """Waits for the servers that have missed a restore. Returns whether there were any.

    ``outdated.sh`` bars them from elections with a setting, which the steps of ``apply`` would reset.
    """
    missed = {host for host, each in hosts_behind(deployment.unfinished.requests).items() if each.restore}
    nodes = [node for node, _ in context.desired.answering_servers(context.observed) if node.host in missed]
    for node in nodes:
        await wait_for_node(context, node)  # a server that gets no link might need those steps
    return bool(nodes)
