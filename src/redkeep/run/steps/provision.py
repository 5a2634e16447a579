"""Steps that set up a host: the server software, users, folders, kernel settings, and files."""

from __future__ import annotations

import asyncio
import shlex

from redkeep.errors import CommandFailed, EngineError
from redkeep.hosts.facts.processes import package_of
from redkeep.hostscripts import invocation
from redkeep.install import installers
from redkeep.messages import tr
from redkeep.model.advice import Run
from redkeep.model.deploymentfile.spec import Spec
from redkeep.model.engine.versions import Installed
from redkeep.model.events import Approval, risk_question
from redkeep.model.plan import Step
from redkeep.model.topology import HostFacts
from redkeep.planning.desired import DesiredHost, DesiredNode
from redkeep.planning.edits.heldback import files_for
from redkeep.planning.hostfiles.alerts import remove_alerts_script
from redkeep.planning.hostfiles.layout import RepositoryPaths
from redkeep.planning.hostfiles.repository import forget_keys_script, refresh_script, remove_unused_script
from redkeep.planning.hostfiles.unixsocket import chown_command, link_command
from redkeep.planning.hostfiles.window import remove_window_script
from redkeep.planning.provision import (
    changed_files,
    has_unwanted_alerts,
    has_unwanted_window,
    missing_socket,
    stopped_timers,
    unwanted_series_files,
)
from redkeep.planning.updates.packageflaws import package_risk, package_verdict
from redkeep.run.context import Context
from redkeep.run.steps.datafiles.datafolder import save_again

#: The shell's exit status for a program that exists but cannot be executed.
_NOT_RUNNABLE = 126


async def install_engine(context: Context, step: Step) -> None:
    host = context.desired.hosts[step.host]
    facts = context.observed.facts[step.host]

    async def ask(text: str) -> bool:
        async with context.asking:  # all hosts install at the same time
            if text not in context.answers:
                context.answers[text] = await context.approve(Approval("ordinary", text))
        return context.answers[text]

    peers = [(context.host(n), f) for n, f in context.observed.facts.items() if context.desired.on(n)]
    session = context.host(step.host)
    installed = await installers.install(session, facts, host.engine_request, context.note, ask, peers)
    if host.engine_request.is_packaged:
        await _judge_package(context, step.host, installed)


async def _judge_package(context: Context, host: str, installed: Installed) -> None:
    """Raises ``RefusedError`` for a flaw that needs no password, unless the deployment file or the user accepts it."""
    facts, package = context.observed.facts[host], await package_of(context.host(host), installed.server)
    verdict = package_verdict(context.desired, installed.engine, package, facts)
    risk = package_risk(host, facts, package, verdict)
    if risk and "engine-flaw" not in context.spec.accepted_risks:
        line = context.spec.line_to_accept("engine-flaw")
        risk.next += "; " + tr("to accept this risk, write {line}", line=line)
        async with context.asking:  # all hosts install at the same time
            if risk.what not in context.answers:
                context.answers[risk.what] = await context.approve(risk_question(risk, risk.next))
        if not context.answers[risk.what]:
            raise risk
    elif verdict.problems and verdict.problems not in context.warned:
        context.warned.add(verdict.problems)
        warning = tr(
            "warning  {engine}: {problems}. Afterwards, {check} names the fix",
            engine=verdict.engine.name,
            problems=verdict.problems,
            check=Run("check"),
        )
        context.note(warning)


async def prepare_host(context: Context, step: Step) -> None:
    await _prepare(context, context.desired.hosts[step.host], context.desired.on(step.host))
    facts = context.observed.facts.get(step.host)
    for node in context.desired.on(step.host):
        view = context.observed.views.get(node.name)
        # A server that could not write to its folder refuses writes until a save succeeds.
        failed = view and view.info.get("rdb_last_bgsave_status") == "err"
        if failed and facts and node.paths.name not in facts.displaced_folders:
            await save_again(context, node)


async def tidy(context: Context, step: Step) -> None:
    """Ends a change: rewrites the files of a host and its nodes, so that they no longer mention removed nodes."""
    final = context.desired.final
    assert final is not None
    host, nodes = final.hosts[step.host], final.on(step.host)
    facts = context.observed.facts.get(step.host)
    for node in nodes:
        await context.host(step.host).write(changed_files(files_for(node, context.observed), facts))
    # The host's files come last, because its identity file marks the change as complete.
    await _prepare(context, host, nodes)


async def _prepare(context: Context, host: DesiredHost, nodes: tuple[DesiredNode, ...]) -> None:
    """Sets up the user, folders, kernel settings, and the files that all nodes of the host share."""
    session, facts = context.host(host.name), context.observed.facts.get(host.name)
    await session.run(_prepare_script(host, nodes, facts.data_dir.root if facts and facts.data_dir else ""))
    if facts and has_unwanted_alerts(host, facts):
        await session.run(remove_alerts_script(host.layout, systemd=host.systemd))
    if facts and has_unwanted_window(host, facts):
        await session.run(remove_window_script(host.layout))
    if facts and (unwanted := unwanted_series_files(host, facts)):
        await session.run(shlex.join(["rm", "-f", *unwanted]))
    if host.engine_request.source == "repository":
        await session.run(forget_keys_script(host.engine_request))
    await session.write(host.files)
    source = RepositoryPaths(host.engine_request.flavor).apt_source
    if facts and any(file.path == source for file in changed_files(host.files, facts)):
        await session.run(refresh_script(host.engine_request))
    if facts and host.layout.repository_record in facts.digests:
        await session.run(remove_unused_script())
    try:
        await session.run(_activate_script(context.spec, host, facts))
    except CommandFailed as error:
        if error.status != _NOT_RUNNABLE:
            raise
        raise EngineError(
            tr("programs cannot be run in this folder: the file system is mounted noexec"),
            where=f"{host.name}: {host.layout.base}",
            next=tr(
                "mount the file system without noexec (findmnt -T {base} shows which one), then run {apply} again",
                base=host.layout.base,
                apply=Run("apply"),
            ),
        ) from None


async def create_folders(context: Context, node: DesiredNode) -> None:
    data_dir = context.observed.facts[node.host].data_dir
    script = _prepare_script(context.desired.hosts[node.host], (node,), data_dir.root if data_dir else "")
    await context.host(node.host).run(script)


def _prepare_script(host: DesiredHost, nodes: tuple[DesiredNode, ...], data_root: str) -> str:
    return invocation(
        "setup/folders",
        BASE=host.layout.base,
        SERVER_USER=host.layout.user,
        NODE_FOLDERS=[n.paths.folder for n in nodes],
        CONF_FOLDERS=[n.paths.conf for n in nodes],
        DATA_ROOT=data_root,
        DATA_FOLDERS=[n.paths.data for n in nodes],
    )


def _activate_script(spec: Spec, host: DesiredHost, facts: HostFacts | None) -> str:
    layout, paths = host.layout, {f.path for f in host.files}
    replaced = {f.path for f in changed_files(host.files, facts) if facts and f.path in facts.digests}
    window_units = layout.window_timer_file, layout.window_service_file
    has_events = any(
        f.path == layout.keep_timer_file and layout.events_path.encode() in f.content for f in host.files
    )
    new_files = {f.path for f in changed_files(host.files, facts)}
    has_new_events = has_events and not new_files.isdisjoint(
        (layout.keep_timer_file, *layout.event_unit_files)
    )
    return invocation(
        "setup/activate",
        GATE=layout.gate,
        WITH_KERNEL_SETTINGS=layout.sysctl in paths,
        WITH_FIREWALL=layout.firewall in paths,
        WITH_SYSTEMD=host.systemd,
        SYSCTL=layout.sysctl,
        LOGROTATE=layout.logrotate,
        TMPFILES=layout.tmpfiles,
        FIREWALL=layout.firewall,
        FIREWALL_DROP_IN=layout.firewall_drop_in,
        FIREWALL_UNIT=layout.firewall_unit,
        KEEP_TIMER=layout.keep_timer,
        EVENT_UNITS=[layout.events_path, layout.events_timer] if has_new_events and replaced else [],
        WITH_NEW_SERVICE=bool(
            replaced
            & {layout.keep_timer_file, layout.keep_service_file, *window_units, *layout.event_unit_files}
        ),
        STOPPED_TIMERS=[
            *(stopped_timers(spec, host, facts) if facts else []),
            *[layout.window_timer] * (layout.window_timer_file in paths),
        ],
    )


async def write_files(context: Context, step: Step) -> None:
    """Writes the files that Redkeep manages for a node.

    The node rewrites its own configuration file, so that file is written only if it does not exist yet.
    """
    node, host = context.desired.node(step.node), context.host(step.host)
    facts = context.observed.facts.get(step.host)
    files = changed_files(files_for(node, context.observed), facts)
    initial = [] if facts and node.initial_config.path in facts.existing_paths else [node.initial_config]
    await asyncio.gather(host.write(files), host.write(initial, user=context.fleet.layout.user))
    if (
        initial
        and facts
        and node.name in context.observed.views
        and node.paths.name not in facts.displaced_folders
    ):
        await save_again(context, node)  # its files were deleted while it runs
    if context.fleet.systemd and facts and node.paths.unit_file in facts.digests:
        await host.run("systemctl daemon-reload")  # not needed for a new unit
        if path := missing_socket(context.spec, node, facts):
            await host.run(link_command(path, node.paths))
        if chown := chown_command(context.spec, node.paths):  # another group needs no restart
            await host.run(chown, check=False)
