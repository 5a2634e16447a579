"""Replaces a server or Sentinel that was set up by hand with Redkeep's service. The host, port and data stay the same.

One file decides which of the two can start: the new node's own configuration file (``node.conf`` or ``sentinel.conf``).
It is put in place last, after the data. ``takeover/replace.sh`` does this as a systemd unit, so it finishes even if the
operator's computer disconnects, and after a power cut it runs again before any server starts.
"""

from __future__ import annotations

import asyncio
import posixpath
import shlex
from collections import Counter
from collections.abc import Sequence
from contextlib import suppress

from redkeep.errors import EngineError, RefusedError, ReplyError
from redkeep.hostscripts import invocation
from redkeep.messages import joined, tr
from redkeep.model.advice import Run
from redkeep.model.datafiles.unloadedkeys import aof_name
from redkeep.model.deploymentfile.accounts import RESERVED
from redkeep.model.doctor.configrewrite import rewrite_hazard
from redkeep.model.engine.process import ProcessFacts
from redkeep.model.hostfiles import RemoteFile
from redkeep.model.plan import Step
from redkeep.model.topology import NodeView
from redkeep.planning.desired import DesiredNode
from redkeep.planning.edits.heldback import files_for
from redkeep.planning.hostfiles.acl import SENTINEL
from redkeep.planning.hostfiles.managedconf import config_lines
from redkeep.planning.hostfiles.unixsocket import owner_file
from redkeep.planning.provision import changed_files
from redkeep.planning.takeover.plan import (
    ORIGINAL_CONFIG,
    bus_problem,
    kept_folder,
    outdated_replicas,
    preparation_commands,
)
from redkeep.planning.takeover.sharedlogin import predates_users
from redkeep.planning.takeover.starters import PROGRAM
from redkeep.run.context import Context, reports_primary
from redkeep.run.steps.processes import wait_until_linked, wait_until_ready
from redkeep.run.steps.restarts.node import SAVE_AT_SHUTDOWN
from redkeep.run.steps.restarts.stopping import wait_for_others
from redkeep.run.takeover import REPLACE_LIMIT, TAKEOVER_UNIT
from redkeep.tasks import raise_first_error
from redkeep.wire.replies import text as text_of

#: Before basic.target, so before cron, rc.local and init scripts. An old server that it starts again outlives it.
_UNIT = """\
# Written by Redkeep. Removes itself when it has run.
[Unit]
Description=Takeover of {node} (Redkeep)
DefaultDependencies=no
After=local-fs.target
Before=basic.target

[Service]
Type=oneshot
KillMode=process
ExecStart=/usr/bin/env bash {script}

[Install]
WantedBy=multi-user.target
"""
#: The settings with which a server whose own file lacks them is started again, if its replacement fails.
_RESTART_SETTINGS = (
    "port", "bind", "protected-mode", "dir", "dbfilename", "save", "appendonly", "appendfilename", "requirepass",
    "masterauth", "masteruser", "maxmemory", "maxmemory-policy", "databases", "cluster-bus-port-protected-mode",
)  # fmt: skip


async def add_users(context: Context, step: Step) -> None:
    """Adds Redkeep's ACL users to the nodes that were set up by hand, and saves them in the nodes' files.

    All nodes get the users first, and only then the settings that need these users.
    """
    for server in (
        context.desired.servers
    ):  # replicas reconnect, and a full sync overwrites the snapshots of both sides
        await _keep_data_files(context, server)
    pending = [
        (node, preparation_commands(context.desired, context.observed, node))
        for node in context.desired.nodes
    ]
    for node, commands in pending:
        if commands:
            await _keep_original_config(context, node)
    for command_names in (("ACL",), ("CONFIG", "SENTINEL"), ("REPLICAOF", "CLIENT")):
        for node, commands in pending:
            batch = [c for c in commands if c[0] in command_names]
            if not batch:
                continue
            if node.sentinel:
                batch.append(("SENTINEL", "FLUSHCONFIG"))
            else:
                has_acl_file = bool(context.observed.views[node.name].config.get("aclfile"))
                batch += [("ACL", "SAVE")] if has_acl_file else []
                batch += [("CONFIG", "REWRITE")] if _can_rewrite(context, node) else []
            answers = await (await context.fleet.client(node)).pipeline(batch)
            for command, answer in zip(batch, answers, strict=True):
                if isinstance(answer, ReplyError):
                    raise EngineError(
                        tr("{command} failed: {reason}", command=" ".join(command[:2]), reason=answer.what),
                        where=node.name,
                        next=tr(
                            "let the server's user write to its configuration file and folder, then run {apply} "
                            "again",
                            apply=Run("apply"),
                        ),
                    )


async def _keep_original_config(context: Context, node: DesiredNode) -> None:
    if file := context.observed.adopted[node.name].starters.own_config:
        copy = f"{node.paths.folder}/{ORIGINAL_CONFIG}"
        await context.host(node.host).run(invocation("takeover/keepconfig", file, copy))


async def _keep_data_files(context: Context, node: DesiredNode) -> bool:
    """Keeps the files that an old server can overwrite, and returns whether it has any."""
    process, view = context.observed.adopted.get(node.name), context.observed.views.get(node.name)
    if process is None or view is None:
        return False
    folder = kept_folder(node, view)
    names = (view.config["dbfilename"], aof_name(view, process), view.config.get("appenddirname"))
    result = await context.host(node.host).run(
        invocation("takeover/keepdata", process.pid, posixpath.basename(folder), *filter(None, names)),
        timeout=REPLACE_LIMIT,
        check=False,
    )
    if not result.ok:
        raise EngineError(
            tr(
                "the data files of {node} could not be kept, and the old server goes on: {reason}",
                node=node.name,
                reason=" ".join(result.stderr.split())[-300:],
            ),
            where=f"{node.host}: {folder}",
            next=tr("fix that, and run {apply} again", apply=Run("apply")),
        )
    return bool(result.stdout.strip())


def _can_rewrite(context: Context, node: DesiredNode) -> bool:
    """Whether the old server could start again after CONFIG REWRITE."""
    view, process = context.observed.views[node.name], context.observed.adopted[node.name]
    ours = [name for line in view.acl if RESERVED.fullmatch(name := line.split()[1])]
    hazard = rewrite_hazard(view.engine, view.config, view.modules, view.acl, process, set_at_run_time=ours)
    return bool(process.starters.own_config) and not hazard


def _lines_of_start_command(view: NodeView, process: ProcessFacts) -> str:
    """Returns the modules and users that the server has, and that its files lack."""
    files = process.settings or {}
    declared = {value.partition(" ")[0] for name in ("loadmodule", "user") for value in files.get(name, ())}
    modules = [m for m in view.modules if "/" in m.path and m.path not in declared]
    lines = [shlex.join(["loadmodule", m.path, *m.args]) for m in modules]
    if not (view.config.get("aclfile") or predates_users(view)):
        lines += [line for line in view.acl if line.split()[1] not in declared]
    return "".join(f"{line}\n" for line in lines)


async def use_own_users(context: Context, step: Step) -> None:
    """Ends the shared login (``planning/takeover/sharedlogin.py``). Servers come last: they show that it is needed."""
    views = context.observed.views
    for node in (n for n in context.desired.sentinels if n.name in views):
        login = ("auth-user", SENTINEL, "auth-pass", context.passwords["sentinel"])
        await context.fleet.call(node, "SENTINEL", "SET", context.spec.name, *login)
    for node in (n for n in context.desired.servers if n.name in views):
        commands = [("CONFIG", "SET", name, node.settings[name]) for name in ("masteruser", "masterauth")]
        client = await context.fleet.client(node)
        answers = await client.all([("MULTI",), *commands, ("CLIENT", "KILL", "TYPE", "master"), ("EXEC",)])
        raise_first_error(answers[-1])


async def take_over(context: Context, step: Step) -> None:
    """Replaces one old server or Sentinel with Redkeep's service.

    Raises ``EngineError`` if other nodes are unhealthy, or if the new service does not become healthy.
    """
    node, host = context.desired.node(step.node), context.host(step.host)
    user = context.fleet.layout.user
    process, view = context.observed.adopted[node.name], context.observed.views[node.name]
    outdated = outdated_replicas(context.desired, context.observed)
    if view.cluster and (
        problem := bus_problem(view.engine, node.engine)
    ):  # known only after the installation
        raise RefusedError(
            problem,
            where=node.name,
            next=tr("edit the deployment file, and run {apply} again", apply=Run("apply")),
        )
    await context.run_as_server_user(node, f"{shlex.quote(node.command[0])} --version")
    await wait_for_others(context, node, ignore=outdated)
    staged = f"{node.paths.data}/takeover"
    await host.write(changed_files(files_for(node, context.observed), context.observed.facts[node.host]))
    await context.run_as_server_user(node, f"rm -rf {shlex.quote(staged)}")
    await _keep_original_config(context, node)
    if socket := process.socket:
        await host.write(
            [RemoteFile(owner_file(node.paths), f"{socket.owner} {socket.group}\n".encode(), 0o600)]
        )
    restart = await _restart_files(context, node, view, process)
    config = node.initial_config.content
    if node.sentinel:
        epochs = (e.config_epoch for v in context.observed.views.values() for e in v.monitored)
        config += f"sentinel config-epoch {context.spec.name} {max(epochs)}\n".encode()
        copy = await _epochs_to_copy(context, node, process.config_file)
    else:
        # The new server can cause a full sync in its shard.
        for server in (n for n in context.desired.servers if n.shard == node.shard):
            if await _keep_data_files(context, server) and server.name == node.name:
                context.note(
                    tr(
                        "{node}: its data files from before the takeover are kept in {folder}",
                        node=node.name,
                        folder=kept_folder(node, view),
                    )
                )
        copy = await _data_to_copy(context, node, view, with_data=node.name not in outdated)
        # Report this now. If Redkeep is interrupted, the host finishes the step, and the next run skips it.
        context.note(
            tr(
                "{node}: the old server leaves its last data in {files}. "
                "Once all new servers work, you can delete these files, but not their folder",
                node=node.name,
                files=joined(tr(" and "), _data_files(view, process)),
            )
        )
    name = node.paths.own_config.rpartition("/")[2]
    await host.write([RemoteFile(f"{staged}/{name}", config, 0o600, user)], user=user)
    await _replace(context, node, process, restart | copy)
    is_last = sum(n.name in context.observed.adopted for n in context.desired.on(node.host)) == 1
    for line in process.starters.unclear if is_last else ():
        context.note(
            tr(
                "{host}: {line} was not changed, because it might start other servers. The old server ends at once "
                "if that command starts it",
                host=node.host,
                line=line,
            )
            if process.starters.own_config
            else tr(
                "warning  {host}: {line} was not changed, and might start an old server on the port of a new "
                "one at the next boot. Remove the servers that were taken over from it",
                host=node.host,
                line=line,
            )
        )
    await wait_until_ready(context, node)
    if (linked := await wait_until_linked(context, node)) is not True:
        raise EngineError(
            linked.explain(tr("{node} runs, but is not in sync", node=node.name)),
            where=node.host,
            next=tr("see {check}, then run {apply} again", check=Run("check"), apply=Run("apply")),
        )
    await wait_for_others(context, node, ignore=outdated)
    if not node.sentinel and context.spec.persistence == "none":
        # without persistence, later starts must not load this snapshot
        await context.run_as_server_user(node, f"rm -f {shlex.quote(node.paths.data)}/dump.rdb")


async def _replace(context: Context, node: DesiredNode, process: ProcessFacts, copy: dict[str, str]) -> None:
    """Runs ``takeover/replace.sh`` as a unit. ``copy`` has the variables that say what it copies."""
    host, paths, starters = context.host(node.host), node.paths, process.starters
    unit = TAKEOVER_UNIT.format(context.spec.name, node.port) + ".service"
    # From the end of each line, because an edit can change the positions after it.
    lines = sorted(starters.lines, key=lambda line: -line.position)
    variables: dict[str, str | int | Sequence[str]] = {
        **dict.fromkeys(
            ("DIRECTIVES", "TARGET", "PERSISTENCE", "NODE_ID", "NODES_FILE", "DRAIN", "DISCARD"), ""
        ),
        "SELF_UNIT": unit,
        "BOOT": context.observed.facts[node.host].boot_id,
        "NEW": paths.unit,
        "FOLDER": paths.folder,
        "CONFIG": paths.own_config,
        "SERVER_USER": context.fleet.layout.user,
        "PID": process.pid,
        "HOST": context.fleet.old_addresses[node.name],
        "PORT": node.port,
        "SUPERVISOR": process.supervisor,
        "UNITS": starters.units,
        "COMMANDS": [str(word) for line in lines for word in (line.file, line.number, line.position)],
        "PROGRAM": PROGRAM,
        "OLD_CONFIG": starters.own_config,
        **copy,
    }
    script = RemoteFile(
        f"{paths.folder}/takeover", invocation("takeover/replace", **variables).encode(), 0o600
    )
    text = _UNIT.format(node=node.name, script=script.path)
    await host.write([script, RemoteFile(f"/etc/systemd/system/{unit}", text.encode(), 0o644)])
    context.fleet.drop(node)
    result = await host.run(
        f"systemctl enable -q {unit} && sync /etc/systemd/system/multi-user.target.wants && systemctl start {unit}; "
        f"tail -n 5 {paths.folder}/takeover.log; [ -e {paths.own_config} ]",
        timeout=REPLACE_LIMIT,
        title=tr("replacing {node}", node=node.name),
        check=False,
    )
    if not result.ok:
        raise EngineError(
            tr("{node} could not be replaced, and the old server goes on: ", node=node.name)
            + " ".join((result.stdout or result.stderr).split())[-300:],
            where=f"{node.host}: {paths.folder}/takeover.log",
            next=tr("fix that, and run {apply} again", apply=Run("apply")),
        )
    context.fleet.logins.pop(node.name, None)
    context.fleet.old_addresses.pop(node.name, None)


async def _restart_files(
    context: Context, node: DesiredNode, view: NodeView, process: ProcessFacts
) -> dict[str, str]:
    """Returns the variables with which ``replace.sh`` starts the old server again. A server overwrites its command line."""
    own_file = {"RESTART_CONFIG": process.config_file, "RESTART_OPTIONS": ""}
    if process.supervisor or node.sentinel:
        return own_file
    if _can_rewrite(context, node):
        with suppress(ReplyError):
            await context.fleet.call(node, "CONFIG", "REWRITE")  # saves the options of the command line
            return own_file
    include = "" if process.starters.own_config else process.config_file
    settings = {"include": include} | {k: view.config.get(k, "") for k in _RESTART_SETTINGS}
    text = "".join(f"{line}\n" for line in config_lines({k: v for k, v in settings.items() if v}))
    text += _lines_of_start_command(view, process)
    if view.cluster:
        text += "cluster-enabled yes\n"
    elif view.primary:
        text += f"replicaof {view.primary.host} {view.primary.port}\n"
    path = f"{node.paths.folder}/old.conf"
    await context.host(node.host).write([RemoteFile(path, text.encode(), 0o600)])
    return own_file | {"RESTART_OPTIONS" if process.starters.own_config else "RESTART_CONFIG": path}


async def _epochs_to_copy(context: Context, node: DesiredNode, file: str) -> dict[str, str]:
    """Returns the variables with which ``replace.sh`` copies the Sentinel's epochs and its ID.

    The ID is left out if another Sentinel has the same ID, which happens when people copy a configuration file.
    """

    async def id_of(sentinel: DesiredNode) -> str:
        if process := context.observed.adopted.get(sentinel.name):  # SENTINEL MYID needs Redis 6.2
            lines = (process.settings or {}).get("sentinel", ())
            return next((line.split()[-1] for line in lines if line.startswith("myid ")), "")
        return text_of(await context.fleet.call(sentinel, "SENTINEL", "MYID"))

    ids = await asyncio.gather(*map(id_of, context.desired.sentinels))
    is_unique = Counter(ids)[ids[context.desired.sentinels.index(node)]] == 1
    directives = "myid|current-epoch|leader-epoch" if is_unique else "current-epoch|leader-epoch"
    return {"SOURCE": file, "DIRECTIVES": directives}


async def _data_to_copy(
    context: Context, node: DesiredNode, view: NodeView, *, with_data: bool
) -> dict[str, str]:
    """Returns the variables with which ``replace.sh`` copies the data. Raises ``RefusedError`` if the disk is too full.

    The data always comes from the shutdown snapshot. A server with AOF reads only the append-only file, so the
    snapshot is copied to ``appendonly.aof``. The file ``gate.boot`` marks the copy as complete for the script
    that checks the data before each start (``record_start`` in gate/main.sh).
    """
    facts, spec = context.observed.facts[node.host], context.spec
    if facts.disk_free < 2 * view.memory:
        raise RefusedError(
            tr("there is not enough disk space to copy the server's data"),
            where=tr(
                "{host}: {disk_free} MiB free, {needed} MiB needed",
                host=node.host,
                disk_free=facts.disk_free // 1024**2,
                needed=2 * view.memory // 1024**2,
            ),
            next=tr("free disk space, and run {apply} again", apply=Run("apply")),
        )
    is_primary = await reports_primary(context, node)
    if is_primary != (view.role == "primary"):
        raise EngineError(
            tr("{node} has changed its role meanwhile", node=node.name),
            where=node.host,
            next=tr("run {apply} again", apply=Run("apply")),
        )
    # Servers that were started in one folder overwrite each other's snapshot.
    for other in context.desired.on(node.host):
        other_view = context.observed.views.get(other.name)
        if other != node and other_view and not other.sentinel and _snapshot(other_view) == _snapshot(view):
            await context.fleet.call(other, "CONFIG", "SET", "save", "")
    await context.fleet.call(node, "CONFIG", "SET", "save", SAVE_AT_SHUTDOWN)
    nodes_file = view.config.get("cluster-config-file")
    return {
        "SOURCE": _snapshot(view),
        "TARGET": ("appendonly.aof" if spec.aof else "dump.rdb") if with_data else "",
        "PERSISTENCE": spec.persistence if spec.aof else "",
        "NODE_ID": view.cluster.my_id if view.cluster else "",
        "NODES_FILE": posixpath.join(view.config["dir"], nodes_file) if nodes_file else "",
        "DISCARD": "yes" if spec.persistence == "none" else "",
        "DRAIN": "yes" if is_primary and context.desired.sentinels else "",
    }


def _data_files(view: NodeView, process: ProcessFacts) -> list[str]:
    """Returns the old server's data files. Their folder is often a home folder, or has the files of other servers."""
    if view.config.get("appendonly") != "yes":
        return [_snapshot(view)]
    name = aof_name(view, process)
    if folder := view.config.get("appenddirname"):
        name = f"{folder}/{name}.*"
    return [_snapshot(view), posixpath.join(view.config["dir"], name)]


def _snapshot(view: NodeView) -> str:
    return posixpath.join(view.config["dir"], view.config["dbfilename"])
