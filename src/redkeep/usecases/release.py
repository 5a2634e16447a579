"""Converts a deployment to plain services and configuration files that work without Redkeep. Restarts nothing."""

from __future__ import annotations

import asyncio
import shlex
from pathlib import Path

from redkeep.errors import RefusedError
from redkeep.hosts.shell import as_user
from redkeep.hostscripts import invocation
from redkeep.messages import joined, tr
from redkeep.model.advice import Run
from redkeep.model.deploymentfile.spec import Spec
from redkeep.model.engine.serverdefaults import defaults_of
from redkeep.model.events import Approval, Approve, confirm
from redkeep.model.hostfiles import RemoteFile
from redkeep.planning.derive import State
from redkeep.planning.desired import DesiredHost, DesiredNode
from redkeep.planning.endpoint.proxies import reachable_proxies
from redkeep.planning.hostfiles.redisconf import AGE_LIMIT
from redkeep.planning.hostfiles.uninstall import remove_timers_script
from redkeep.planning.hostfiles.units import released_unit
from redkeep.planning.hostfiles.unixsocket import with_socket
from redkeep.planning.planner import plan as plan_apply
from redkeep.planning.replication.sentinelfile import script_edit
from redkeep.run.context import Context
from redkeep.run.door import begin_change
from redkeep.run.observing import current_state
from redkeep.run.opening import open_deployment
from redkeep.run.session import Session
from redkeep.run.steps.processes import restart_with_edit
from redkeep.usecases.endpoint import front_lines

#: Restart delay after a crash, so that the failover happens first. Otherwise a primary that has only snapshots would
#: come back with old data, and its replicas would copy that data.
_RESTART_DELAY_SECONDS = 60


async def release(spec: Spec, file: Path, *, approve: Approve) -> tuple[str, ...]:
    """Releases the deployment, and returns the names of its systemd services.

    Raises ``RefusedError`` if the deployment differs from its file.
    """
    async with open_deployment(spec, file, save_state=False, approve=approve, proxies=True) as deployment:
        if not deployment.systemd:
            hint = tr("{destroy} stops the servers, and keeps their data", destroy=Run("destroy").conditional)
            raise RefusedError(tr("these servers are not systemd services"), where=str(file), next=hint)
        state = await current_state(deployment)
        interrupted = _was_interrupted(state)
        await begin_change(deployment, "release (begun)" if interrupted else "release", state)
        if not interrupted:
            for line in front_lines(deployment):
                raise RefusedError(line, where=str(file), next=Run("migrate", "--finish"))
            plan = plan_apply(state.desired, state.observed)
            if plan or deployment.rotating or deployment.unfinished.requests:
                raise RefusedError(
                    tr("the deployment differs from its file; nothing was changed"),
                    where=str(file),
                    next=tr("{apply}, then {release}", apply=Run("apply"), release=Run("release")),
                )
        approval = Approval(
            "ordinary",
            tr("stop managing {deployment} with Redkeep?", deployment=spec.name),
            tr(
                "The servers keep running, and applications notice nothing. But Redkeep's scripts are removed: a primary "
                "no longer switches over before it stops or refuses writes when it is cut off, a stale replica can "
                "be elected, and a former primary no longer checks for a new one before it starts"
            )
            + (". " + ended if (ended := ended_services(spec)) else ""),
        )
        await confirm(
            approve, approval, where=str(file), next=tr("run {release} again", release=Run("release"))
        )
        async with deployment.locked("release"):
            servers, hosts = state.desired.servers, state.desired.hosts.values()
            if (
                spec.mode == "cluster" and AGE_LIMIT not in spec.settings
            ):  # the short limit needs the hosts' scripts
                default = defaults_of(state.expected_engine)[AGE_LIMIT]
                await asyncio.gather(
                    *(deployment.fleet.call(n, "CONFIG", "SET", AGE_LIMIT, default) for n in servers)
                )
            await asyncio.gather(*(deployment.fleet.call(node, "CONFIG", "REWRITE") for node in servers))
            context = Context(deployment.fleet, state.desired, state.observed, approve, lambda _: None)
            for node in state.desired.sentinels:  # a Sentinel does not start if its script is missing
                await restart_with_edit(context, node, script_edit(spec.name, ""))
            await asyncio.gather(
                *(_install_plain_units(deployment, h, state.desired.on(h.name)) for h in hosts)
            )
            await asyncio.gather(*(_remove_redkeep_files(deployment, host) for host in hosts))
        # The proxies use no script of Redkeep, so they stay as they are.
        proxies = [proxy.layout.unit for proxy, _ in reachable_proxies(state.desired, state.observed)]
        return tuple(dict.fromkeys([*(n.paths.unit for n in state.desired.nodes), *proxies]))


def ended_services(spec: Spec) -> str:
    """Names what the hosts' timers do for this deployment, because they are removed too."""
    services = (
        (tr("scheduled backups"), spec.backup and spec.backup.every),
        (tr("alerts from the hosts"), spec.alerts and spec.alerts.from_hosts),
        (tr("the update window"), spec.has_window),
    )
    names = [name for name, is_used in services if is_used]
    return tr("Also ended: {services}", services=joined(", ", names)) if names else ""


def _was_interrupted(state: State) -> bool:
    """Whether an interrupted release has already deleted a server's ``gate.env`` (settings of its start script)."""
    return any(
        n.paths.gate_env not in facts.digests
        for n in state.desired.servers
        if (facts := state.observed.facts.get(n.host))
    )


async def _install_plain_units(
    deployment: Session, host: DesiredHost, nodes: tuple[DesiredNode, ...]
) -> None:
    """Replaces the host's systemd units with units that use none of Redkeep's scripts and settings files."""
    spec, user = deployment.spec, host.layout.user
    needs_restart_delay = spec.mode != "standalone" and spec.replicas and not spec.aof
    seconds = _RESTART_DELAY_SECONDS if needs_restart_delay else 1
    session = deployment.fleet.hosts[host.name]
    units = []
    for node in nodes:
        for file in node.files:
            if file.path == node.paths.unit_file:
                text = released_unit(file.content.decode(), node.paths, restart_seconds=seconds)
                text = with_socket(text, spec, node.paths, node.number)
                units.append(RemoteFile(file.path, text.encode(), file.mode))
    await session.write(units)
    await session.run(
        invocation("takeover/giveback", *(p for n in nodes for p in (n.paths.unit, n.paths.own_config)))
    )
    lines = ["systemctl daemon-reload", remove_timers_script(host.layout)]
    for node in nodes:
        paths = node.paths
        notes = [
            f"{paths.folder}/{name}" for name in ("judged", "compared", "noted")
        ]  # of hostscripts/events.sh
        lines.append(f"rm -f {shlex.join([paths.managed, paths.gate_env, *notes])}")
        # nothing would renew these links, so they would hold on to old files
        lines.append(f"{as_user(user)}rm -rf {shlex.quote(f'{paths.data}/kept/current')}")
        # after its next start, the server writes its users to the ACL file itself (ACL SAVE)
        lines.append(f"chmod 600 {shlex.quote(paths.acl)}; chown {user}: {shlex.quote(paths.conf)}")
    await session.run("\n".join(lines))


async def _remove_redkeep_files(deployment: Session, host: DesiredHost) -> None:
    layout, base = host.layout, shlex.quote(host.layout.base)
    scripts = [layout.gate, layout.switchover, layout.crashed, layout.keep, f"{layout.base}/bin/backup"]
    scripts += [layout.events_script, layout.notify_script]
    records = [layout.unfinished, layout.secrets, layout.identity]
    await deployment.fleet.hosts[host.name].run(
        f"rm -f {shlex.join([*scripts, *records])}; rmdir {base}/bin {base}/tls 2>/dev/null; true"
    )
