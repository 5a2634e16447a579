"""Decides whether ``apply`` can work while a minority of the hosts is off."""

from __future__ import annotations

from dataclasses import replace

from redkeep.messages import tr
from redkeep.messages.lists import listed
from redkeep.model.advice import Run
from redkeep.planning.derive import State
from redkeep.planning.failover.switchover import is_writable
from redkeep.planning.identity import stored_membership
from redkeep.planning.planner import plan
from redkeep.run.door import NO_RESTART, NO_ROTATION
from redkeep.run.observing import derived
from redkeep.run.preconditions import require_all_hosts, require_majority
from redkeep.run.session import Session

#: The steps that stop no server, and that change no role.
_ACTIONS = {
    *("prepare-host", "open-ports", "close-ports", "write-files", "start", "close-connections", "set-proxy"),
    *("set", "set-users", "rewrite-aof", "reload-tls", "reseed-sentinel", "restore-start", "mend-config"),
}


def leave_out_missing(deployment: Session, state: State) -> State:
    """Returns the state to plan with. Raises ``HostUnreachable`` if the change needs a host that is off."""
    missing = frozenset(host.name for host in deployment.spec.hosts if host.name in deployment.fleet.failed)
    members = stored_membership(state.observed.hosts)
    if missing and members and missing <= members.entries.keys() and not state.request.takes_over:
        require_majority(deployment, state)
        without = derived(deployment, replace(state.request, left_out=missing), state.observation)
        same_nodes = members.nodes.keys() == {node.name for node in state.desired.nodes}
        if not same_nodes or state.desired.final or state.request.removed or state.outline.returned_hosts:
            require_all_hosts(deployment, state, tr("every node must learn which nodes join or leave"))
        if why := _why_all_hosts(deployment, without):
            require_all_hosts(deployment, state, why)
        state = without
    require_all_hosts(deployment, state)
    return state


def _why_all_hosts(deployment: Session, state: State) -> str:
    if not is_writable(state.desired, state.observed):
        return tr("no primary answers for some of the keys. For what to do: {status}", status=Run("status"))
    if deployment.rotating:
        return NO_ROTATION
    if others := listed(deployment.edit.needs_all_hosts):
        return tr("{keys} must change on all hosts together. Undo that edit to apply the others", keys=others)
    steps = [step for step in plan(state.desired, state.observed) if step.action not in _ACTIONS]
    if restart := next((step for step in steps if step.action == "restart"), None):
        return NO_RESTART + " (" + restart.why + ")"
    return listed((step.why for step in steps), 2, "; ")
