"""Guards the removal of hosts, and stops the old servers of removed hosts that are back."""

from __future__ import annotations

from dataclasses import replace
from datetime import UTC, datetime

from redkeep.errors import HostError, RefusedError
from redkeep.messages import tr
from redkeep.model.advice import Run, for_each
from redkeep.model.events import Approval, Approve, Emit, Note, confirm
from redkeep.planning.cluster import forget_rejoined
from redkeep.planning.derive import State
from redkeep.run.observing import current_state
from redkeep.run.removedhosts import ReachedHosts
from redkeep.run.session import Session
from redkeep.run.steps import ACTIONS, Context
from redkeep.state import members
from redkeep.state.secrets.rotation import begin_rotation
from redkeep.state.secrets.secretsfile import make_password
from redkeep.usecases.destroy import take_down


def check_removals(deployment: Session, state: State) -> None:
    """Prevents an outdated copy of the deployment file from removing servers that were added later.

    Raises ``RefusedError`` for the removal of a server that the local state does not list, unless the user
    gave its host to ``--remove`` or ``--lost``.
    """
    known_nodes = members.read(deployment.local_state).nodes
    unknown = [
        n for n in state.desired.leaving if n.name not in known_nodes and n.host not in state.request.removed
    ]
    if not unknown:
        return
    names = ", ".join(n.name for n in unknown)
    hosts = dict.fromkeys(n.host for n in unknown)
    records = state.outline.membership.removed_hosts
    logins = {host: records.get(host, {}).get("entry", {}).get("ssh", "") for host in hosts}
    details = ", ".join(
        tr("{host} is {login}", host=host, login=login) for host, login in logins.items() if login
    )
    raise RefusedError(
        tr("{names}: added from another computer, but missing from this deployment file", names=names),
        where=tr("{file} might be an older copy", file=deployment.file)
        + (f" ({details})" if details else ""),
        next=tr(
            "to keep them, get the current file. To remove them: {apply}",
            apply=Run("apply", *for_each("--remove", hosts)).conditional,
        ),
    )


def fence_lost_hosts(deployment: Session, state: State, emit: Emit) -> None:
    """Rotates the replication password if a host that is being removed is unreachable.

    The host might still run, with a broken network. If it returns, its servers cannot replicate, so no Sentinel can
    promote them. The passwords of the users ``sentinel`` and ``gate`` (for the gate) stay the same: a former primary needs
    them to detect the new primary and stop accepting writes (measured: 10 s after the network was repaired).
    """
    hosts = sorted({n.host for n in state.desired.leaving})
    lost = [host for host in hosts if host not in state.observed.facts]
    secrets, role = deployment.secrets_file, "replication"
    if lost and role not in secrets.phases and role not in secrets.external_roles:
        deployment.keyring.use(begin_rotation(secrets, {role: make_password()}))
        emit(
            Note(
                tr(
                    "the replication password changes, since {lost} may still be running",
                    lost=", ".join(lost),
                )
            )
        )


async def stop_old_servers(
    deployment: Session, state: State, with_old_servers: ReachedHosts, approve: Approve, emit: Emit
) -> State:
    """Stops the old servers on hosts that were unreachable when they were removed, and moves their data aside.

    Such hosts are in ``Outline.returned_hosts`` if they are in the deployment file again, otherwise in
    ``with_old_servers``. Returns a new state, whose request has the ``cleaned`` hosts. A failure on a host of
    ``with_old_servers`` is no error, because a removed host with a broken disk must not block other changes.
    """
    cleaned = set()
    returned = {
        name: (deployment.fleet.hosts[name], facts) for name, facts in state.outline.returned_hosts.items()
    }
    targets = {**returned, **with_old_servers}
    names = ", ".join(targets)
    text = tr("stop the old servers of {names}? Their data is kept", names=names)
    if not (deployment.spec.rdb or deployment.spec.aof):
        text = tr(
            "stop the old servers of {names}? Without persistence, keys that only they have are lost",
            names=names,
        )
    approval = Approval("ordinary", text)
    await confirm(approve, approval, where=names, next=tr("to see the plan again: {plan}", plan=Run("plan")))
    async with deployment.locked("apply"):
        # Remove the old servers from the Cluster before stopping them, so that a run after an interruption finds them.
        context = Context(deployment.fleet, state.desired, state.observed, approve, emit)
        addresses = {a for name in with_old_servers for a in state.identity.retired.get(name, ())}
        for step in forget_rejoined(state.desired, state.observed, addresses):
            await ACTIONS["forget"](context, step)
        for name, (host, facts) in targets.items():
            move_to = f"{deployment.layout.base}.removed-{datetime.now(UTC):%Y%m%d-%H%M%S}"
            try:
                output = await take_down(deployment, host, facts, move_to)
            except HostError as error:
                if name not in with_old_servers:
                    raise
                emit(
                    Note(
                        tr(
                            "warning  {name}: its old servers could not be removed: {what}",
                            name=name,
                            what=error.what,
                        )
                    )
                )
                continue
            cleaned.add(name)
            other_folders = [line for line in output if line.startswith("/")]
            folders = ", ".join(dict.fromkeys([move_to, *other_folders]))
            emit(
                Note(
                    tr(
                        "{name}: its old servers are stopped; their data is in {folders}",
                        name=name,
                        folders=folders,
                    )
                )
            )
            for line in output:
                if line not in other_folders:
                    emit(Note(tr("warning  {name}: {line}", name=name, line=line)))
    return await current_state(deployment, state, request=replace(state.request, cleaned=frozenset(cleaned)))
