"""Stops a deployment's nodes, and removes their systemd units and firewall rules. By default the data is kept.

Every step is idempotent, so running the command again finishes an interrupted run.
"""

from __future__ import annotations

import asyncio
import shlex
from collections.abc import Awaitable, Callable, Sequence
from dataclasses import field
from datetime import UTC, datetime
from pathlib import Path
from typing import Any

from redkeep.errors import HostError, RefusedError
from redkeep.hosts.base import Host
from redkeep.hosts.facts.host import OPERATOR_LOCK
from redkeep.hostscripts import invocation
from redkeep.messages import tr
from redkeep.model.advice import Run
from redkeep.model.deploymentfile.spec import Spec
from redkeep.model.events import Approval, Approve, Emit, Note, confirm
from redkeep.model.topology import HostFacts, ProxyView, Unreachable
from redkeep.model.values import Value
from redkeep.planning.derive import State
from redkeep.planning.hostfiles.alerts import remove_alerts_script
from redkeep.planning.hostfiles.layout import NodePaths
from redkeep.planning.hostfiles.uninstall import remove_copies_script, remove_units_script, remove_user_script
from redkeep.planning.identity import Identity, identities
from redkeep.planning.migrate.record import MIGRATE
from redkeep.planning.placement.assignment import host_of, port_of
from redkeep.planning.placement.membership import plan_membership
from redkeep.run.backup import announce_destruction
from redkeep.run.door import begin_change
from redkeep.run.migrate.relay import relays_in_use, remove_relay
from redkeep.run.opening import open_deployment
from redkeep.run.preconditions import duplicate_hosts, require_all_hosts
from redkeep.run.removedhosts import contact_removed
from redkeep.run.session import Session
from redkeep.run.steps.endpoint import take_down_proxy
from redkeep.run.steps.processes import stop_supervised
from redkeep.run.takeover import REPLACE_LIMIT, stop_old_script
from redkeep.usecases.leftovers import remove_programs


class DestroyResult(Value):
    #: host -> the folder that its data was moved to; empty if the data was deleted
    kept: dict[str, str]
    #: host -> why it was unreachable. The servers there start again at boot, so destroy must be run again.
    unreached: dict[str, str]
    #: host -> data folders left by earlier server removals or destroy runs; this command never deletes them
    earlier: dict[str, list[str]]
    #: host -> what else Redkeep has put there, and stays
    stays: dict[str, list[str]] = field(default_factory=dict)

    def as_json(self) -> dict[str, Any]:
        return {"destroyed": sorted(self.kept), **self.as_dict("kept", "unreached", "earlier", "stays")}


async def destroy(
    spec: Spec,
    file: Path,
    *,
    approve: Approve,
    emit: Emit,
    leave_migration: Callable[[Session, State, Approve, Emit], Awaitable[None]],
    leave_store: Callable[[Session, Sequence[str], bool], Awaitable[dict[str, list[str]]]],
    delete_data: bool = False,
) -> DestroyResult:
    """Destroys the deployment on all reachable hosts, and reports the others.

    Raises ``RefusedError`` if a host has another deployment of this name, ``HostUnreachable`` if no host answers.
    """
    async with (
        open_deployment(spec, file, save_state=False, approve=approve, proxies=True) as deployment,
        contact_removed(deployment) as removed_hosts,
    ):
        state = await begin_change(deployment, "destroy")
        unreached = {n: f.reason for n, f in state.observed.hosts.items() if isinstance(f, Unreachable)}
        if len(unreached) == len(spec.hosts):
            require_all_hosts(deployment, state)
        duplicates = {second for _, second in duplicate_hosts(state)}
        hosts = [host for host in _deployed_hosts(deployment, state) if host not in duplicates]
        views = state.observed.proxies
        unreached |= {n: view.reason for n, view in views.items() if isinstance(view, Unreachable)}
        proxies = [n for n, v in views.items() if isinstance(v, ProxyView) and v.owner == state.identity.id]
        if not hosts and not proxies:
            which_hosts = tr("its reachable hosts") if unreached else tr("its hosts")
            emit(Note(tr("nothing of this deployment is on {which_hosts}", which_hosts=which_hosts)))
            return DestroyResult(
                {}, unreached, await _old_data_folders(deployment, list(state.observed.facts))
            )
        returned = await removed_hosts.with_old_servers(state)
        on_disks = _folders_on_data_disks(state, hosts, delete_data)
        outcome = tr("deleted permanently") if delete_data else tr("kept in a renamed folder on each host")
        if not (delete_data or spec.rdb or spec.aof):
            outcome = tr("lost, because the file says persistence: none")
        question = tr(
            "destroy {deployment} on {hosts}? its data is {outcome}",
            deployment=spec.name,
            hosts=", ".join(dict.fromkeys([*hosts, *returned, *proxies])),
            outcome=outcome,
        )
        if unreached:
            question += tr("; unreachable hosts stay unchanged: {unreached}", unreached=", ".join(unreached))
        detail = tr("applications lose their connections at once")
        if migration := deployment.unfinished.requests.get(MIGRATE):
            detail += tr(", and the migration from {source} ends unfinished", source=migration["source"])
        if deployment.old_server:
            detail += tr(". The endpoint is removed too, although it leads to the old server")
        approval = Approval("ordinary", question, detail)
        again = (
            tr("run {destroy} again", destroy=Run("destroy", "--delete-data"))
            if delete_data
            else tr("run {destroy} again", destroy=Run("destroy"))
        )
        await confirm(approve, approval, where=str(file), next=again)
        stamp = f"{datetime.now(UTC):%Y%m%d-%H%M%S}"
        move_to = "" if delete_data else f"{deployment.layout.base}.destroyed-{stamp}"
        cleaned = list(hosts)
        async with deployment.locked("destroy", hosts):
            earlier = await _old_data_folders(deployment, hosts)
            for name in proxies:
                await take_down_proxy(deployment.fleet.proxies.hosts[name], deployment.proxies.layout(name))
                emit(Note(tr("{name}: the proxy is removed", name=name)))
            # After the proxies, so that the old server of a migration gets the last writes through them.
            await leave_migration(deployment, state, approve, emit)
            if spec.backup:
                await announce_destruction(deployment.fleet, hosts)
            at_store = await leave_store(deployment, hosts, not unreached)
            for relay in relays_in_use(deployment):
                await remove_relay(deployment, relay)
            # First the hosts that were off when they were removed: only the others' records identify them.
            for name, (session, old_facts) in returned.items():
                try:
                    await take_down(deployment, session, old_facts, move_to)
                    cleaned.append(name)
                except HostError as error:
                    text = tr(
                        "warning  {name}: its old servers could not be removed: {what}",
                        name=name,
                        what=error.what,
                    )
                    emit(Note(text))
            await _disable_switchover(deployment, state, hosts)
            sessions, facts = deployment.fleet.hosts, state.observed.facts
            await asyncio.gather(*(take_down(deployment, sessions[h], facts[h], move_to) for h in hosts))
        stays = await asyncio.gather(
            *(remove_programs(sessions[h], deployment.layout, spec.backup) for h in hosts)
        )
        for host, folder in on_disks if move_to else ():
            emit(
                Note(
                    tr(
                        "{host}: the data files are on the data disk, in {folder}.destroyed-{stamp}",
                        host=host,
                        folder=folder,
                        stamp=stamp,
                    )
                )
            )
        deployment.journal("destroy").note(
            tr("destroyed on {hosts}; data {outcome}", hosts=", ".join(hosts), outcome=outcome)
        )
        left = {host: lines for host, lines in zip(hosts, stays, strict=True) if lines}
        left |= {host: [*lines, *left.get(host, ())] for host, lines in at_store.items()}
        return DestroyResult(dict.fromkeys(cleaned, move_to), unreached, earlier, left)


def _folders_on_data_disks(state: State, hosts: list[str], delete_data: bool) -> list[tuple[str, str]]:
    """Returns (host, DATA_DIR/NAME) for the mounted data disks. Raises ``RefusedError`` if data could not be deleted."""
    folders = set()
    for host in hosts:
        for place in state.observed.facts[host].data_places.values():
            if place.disk and place.mounted:
                folders.add((host, place.path.rsplit("/", 2)[0]))
            elif place.disk and delete_data:
                raise RefusedError(
                    tr("the data cannot be deleted, because its disk is not mounted"),
                    where=f"{host}: {place.disk}",
                    next=tr(
                        "on that host, run mount {disk}; or leave out --delete-data",
                        disk=shlex.quote(place.disk),
                    ),
                )
    return sorted(folders)


def _deployed_hosts(deployment: Session, state: State) -> list[str]:
    """Returns the hosts that run one of the deployment's services, or have its identity file (its ID and nodes).

    Raises ``RefusedError`` if an identity file has a different deployment ID from the local state.
    """
    by_host = identities(state.observed.hosts)
    secrets = deployment.local_state.load_secrets()
    for host, identity in by_host.items():
        if secrets is None or identity.id != secrets.deployment_id:
            raise RefusedError(
                tr(
                    "{deployment} on this host is a different deployment from the one in .redkeep/",
                    deployment=deployment.spec.name,
                ),
                where=f"{host}: {deployment.layout.base} ({identity.id})",
                next=tr(
                    "if {folder} belongs to a destroyed deployment, rename it and try again",
                    folder=deployment.local_state.folder,
                ),
            )
    return [
        host
        for host, facts in state.observed.facts.items()
        if host in by_host or {"active", "activating"} & set(facts.services.values())
    ]


async def _disable_switchover(deployment: Session, state: State, hosts: list[str]) -> None:
    """Disables the switchover that a primary does before it stops. All servers stop, so no replica could take over."""
    create_marker = f"touch {shlex.quote(deployment.layout.taken_down)}"
    await asyncio.gather(*(deployment.fleet.hosts[name].run(create_marker, check=False) for name in hosts))
    setting = "shutdown-on-sigterm"
    await asyncio.gather(
        *(
            deployment.fleet.call(node, "CONFIG", "SET", setting, "default")
            for node in state.desired.servers
            if node.settings.get(setting) and node.name in state.observed.views
        ),
        return_exceptions=True,
    )


async def _old_data_folders(deployment: Session, hosts: list[str]) -> dict[str, list[str]]:
    def script(host: str) -> str:
        data_dir = deployment.spec.data_dir_of(host)
        bases = [deployment.layout.base, *([f"{data_dir}/{deployment.layout.name}"] if data_dir else [])]
        patterns = (f"{shlex.quote(base)}.{kind}-*" for base in bases for kind in ("removed", "destroyed"))
        return f"ls -d {' '.join(patterns)} 2>/dev/null; true"

    results = await asyncio.gather(*(deployment.fleet.hosts[name].run(script(name)) for name in hosts))
    return {name: ls.stdout.splitlines() for name, ls in zip(hosts, results, strict=True) if ls.stdout}


async def take_down(deployment: Session, host: Host, facts: HostFacts, move_to: str) -> list[str]:
    """Stops the deployment's nodes on a host, and moves their folder to ``move_to``. If that is empty, deletes it.

    Also stops servers that were set up by hand, and that Redkeep has not taken over yet. Returns lines: one that begins
    with "/" is the data folder of such a server, and any other is a warning.
    """
    layout = deployment.layout
    nodes = _nodes(deployment, host.name, facts)
    output: list[str] = []
    if deployment.systemd:
        await host.run(
            remove_units_script(layout, [n.unit for n in nodes], [n.unit_file for n in nodes]), timeout=180.0
        )
        output = (await host.run(stop_old_script(nodes), timeout=REPLACE_LIMIT)).stdout.splitlines()
    else:
        await host.run(remove_alerts_script(layout, systemd=False))
        # stop them concurrently: a stopping primary waits for its replicas, which are stopping too
        await asyncio.gather(*(host.run(stop_supervised(node.data), timeout=60.0) for node in nodes))
    clear_disks = invocation("removal/disks", BASE=layout.base, SUFFIX=move_to.rpartition(".")[2])
    await host.run(clear_disks, timeout=600.0)
    base = shlex.quote(layout.base)
    # delete the identity file last, so that the next destroy can finish an interrupted one
    keep = f"! -name identity ! -name {OPERATOR_LOCK}"
    last = f"{base}/{OPERATOR_LOCK} {base}/identity {base}"  # base can be a link
    delete = f"find {base}/ -mindepth 1 -maxdepth 1 {keep} -exec rm -rf {{}} + && rm -rf {last}"
    remove = f"mv -T {base} {shlex.quote(move_to)}" if move_to else delete
    await host.run(
        f"{{ {remove}; }} && {remove_copies_script(layout)} && {{ {remove_user_script(layout)}; }}",
        timeout=600.0,
    )
    return output


def _nodes(deployment: Session, host: str, facts: HostFacts) -> list[NodePaths]:
    """Returns the host's nodes that are in the deployment file or the identity file, or that have a folder."""
    # each entry is a port, and whether the node is a Sentinel
    found = {(n.port, n.kind == "sentinel") for n in plan_membership(deployment.spec, None).on(host)}
    if identity := Identity.parse(facts.identity):
        places = {**identity.nodes, **identity.leaving}
        found |= {(port_of(n), role == "sentinel") for n, (_, role) in places.items() if host_of(n) == host}
    for folder in facts.started_folders:
        kind, _, port = folder.rpartition("-")
        if port.isdigit():
            found.add((int(port), kind == "sentinel"))
    return [deployment.layout.node(port, sentinel=sentinel) for port, sentinel in sorted(found)]
