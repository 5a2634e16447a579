"""Replaces a server or Sentinel that was set up by hand with Redkeep's service. The host, port and data stay the same.

One file decides which of the two services can start: the new node's own configuration file (``node.conf`` or
``sentinel.conf``). The old service starts only while that file is missing. A single rename of a folder puts the file in
place together with the data, so exactly one service starts after a power cut. The script that does this runs as a
systemd unit, so it finishes even if the operator's computer disconnects.
"""

from __future__ import annotations

import asyncio
import shlex
from collections import Counter

from redkeep.errors import EngineError, RefusedError, ReplyError
from redkeep.hostscripts import invocation
from redkeep.model.files import RemoteFile
from redkeep.model.plan import Step
from redkeep.model.topology import NodeView
from redkeep.planning.desired import DesiredNode
from redkeep.planning.provision import changed_files
from redkeep.planning.takeover import preparation_commands
from redkeep.run.context import Context, reports_primary
from redkeep.run.oldnodes import REPLACE_LIMIT, TAKEOVER_UNIT
from redkeep.run.steps.processes import is_linked, wait_until_ready
from redkeep.run.steps.restarts import SAVE_AT_SHUTDOWN, SYNC_LIMIT, wait_for_others
from redkeep.run.steps.validate import validate_settings
from redkeep.tasks import becomes_true


async def add_users(context: Context, step: Step) -> None:
    """Adds Redkeep's ACL users to the nodes that were set up by hand, and saves them in the nodes' files.

    All nodes get the users first, and only then the settings that need these users.
    """
    pending = [
        (node, preparation_commands(context.desired, context.observed, node))
        for node in context.desired.nodes
    ]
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
                batch.append(("CONFIG", "REWRITE"))
            answers = await (await context.fleet.client(node)).pipeline(batch)
            for command, answer in zip(batch, answers, strict=True):
                if isinstance(answer, ReplyError):
                    raise EngineError(
                        f"{' '.join(command[:2])} failed: {answer.what}",
                        where=node.name,
                        next="let the server's user write to its configuration file and folder, "
                        "then run redkeep apply again",
                    )


async def take_over(context: Context, step: Step) -> None:
    """Replaces one old server or Sentinel with Redkeep's service.

    Raises ``EngineError`` if other nodes are unhealthy, or if the new service does not become healthy.
    """
    node, host = context.desired.node(step.node), context.host(step.host)
    user = context.fleet.layout.user
    process, view = context.observed.adopted[node.name], context.observed.views[node.name]
    files = changed_files(node.files, context.observed.facts[node.host])
    await validate_settings(context, node)
    await wait_for_others(context, node)
    staged = f"{node.paths.folder}/data.new"
    create_folder = (
        f"rm -rf {shlex.quote(staged)} && install -d -m 700 -o {user} -g {user} {shlex.quote(staged)}"
    )
    await asyncio.gather(host.write(files), host.run(create_folder))
    config = node.initial_config.content
    if node.sentinel:
        epochs = (e.config_epoch for v in context.observed.views.values() for e in v.monitored)
        config += f"sentinel config-epoch {context.spec.name} {max(epochs)}\n".encode()
        copy = await _epochs_to_copy(context, node, process.config_file)
    else:
        copy = await _data_to_copy(context, node, view)
        # Report this now. If Redkeep is interrupted, the host finishes the step, and the next run skips it.
        context.note(
            f"{node.name}: the old data stays in {view.config['dir']}; delete it once the new server works"
        )
    name = node.paths.own_config.rpartition("/")[2]
    await host.write([RemoteFile(f"{staged}/{name}", config, 0o600, user)], user=user)
    script = invocation(
        "takeover/replace",
        OLD=process.supervisor,
        NEW=node.paths.unit,
        FOLDER=node.paths.folder,
        CONFIG=node.paths.own_config,
        SERVER_USER=user,
        **copy,
    )
    context.fleet.drop(node)
    unit = TAKEOVER_UNIT.format(context.spec.name, node.port)
    result = await host.run(
        f"systemd-run --quiet --collect --wait --unit={unit} --description={unit} /bin/sh -c {shlex.quote(script)} || "
        f"{{ journalctl -u {unit} -n 5 --no-pager -o cat; exit 1; }}",
        timeout=REPLACE_LIMIT,
        title=f"replacing {process.supervisor}",
        check=False,
    )
    if not result.ok:
        raise EngineError(
            f"{node.name} could not be replaced; the old service still runs: {' '.join(result.stdout.split())[-300:]}",
            where=f"{node.host}: {process.supervisor}",
            next="fix that, and run redkeep apply again",
        )
    context.fleet.logins.pop(node.name, None)
    await wait_until_ready(context, node)
    if not await becomes_true(lambda: is_linked(context, node), within=SYNC_LIMIT):
        raise EngineError(
            f"{node.name} runs, but is not in sync",
            where=node.host,
            next="see redkeep check, then run redkeep apply again",
        )
    await wait_for_others(context, node)
    if not node.sentinel and context.spec.persistence == "none":
        # without persistence, later starts must not load this snapshot
        await context.run_as_server_user(node, f"rm -f {shlex.quote(node.paths.data)}/dump.rdb")


async def _epochs_to_copy(context: Context, node: DesiredNode, file: str) -> dict[str, str]:
    """Returns the variables with which ``replace.sh`` copies the Sentinel's epochs and its ID.

    The ID is left out if another Sentinel has the same ID, which happens when people copy a configuration file.
    """
    ids = await asyncio.gather(
        *(context.fleet.call(n, "SENTINEL", "MYID") for n in context.desired.sentinels),
        return_exceptions=True,
    )
    is_unique = Counter(map(str, ids))[str(ids[context.desired.sentinels.index(node)])] == 1
    directives = "myid|current-epoch|leader-epoch" if is_unique else "current-epoch|leader-epoch"
    return {"SOURCE": file, "DIRECTIVES": directives}


async def _data_to_copy(context: Context, node: DesiredNode, view: NodeView) -> dict[str, str]:
    """Returns the variables with which ``replace.sh`` copies the data. Raises ``RefusedError`` if the disk is too full.

    The data always comes from the shutdown snapshot. A server with AOF reads only the append-only file, so the
    snapshot is copied to ``appendonly.aof``. The file ``gate.boot`` marks the copy as complete for the script
    that checks the data before each start (``record_start`` in gate/main.sh).
    """
    facts, spec = context.observed.facts[node.host], context.spec
    if facts.disk_free < 2 * view.memory:
        raise RefusedError(
            "there is not enough disk space to copy the server's data",
            where=f"{node.host}: {facts.disk_free // 1024**2} MiB free, {2 * view.memory // 1024**2} MiB needed",
            next="free disk space, and run redkeep apply again",
        )
    if context.desired.sentinels and await reports_primary(context, node):
        raise EngineError(
            f"{node.name} has become the primary meanwhile", where=node.host, next="run redkeep apply again"
        )
    await context.fleet.call(node, "CONFIG", "SET", "save", SAVE_AT_SHUTDOWN)
    return {
        "SOURCE": f"{view.config['dir']}/{view.config['dbfilename']}",
        "DIRECTIVES": "",
        "TARGET": "appendonly.aof" if spec.aof else "dump.rdb",
        "PERSISTENCE": spec.persistence if spec.aof else "",
    }
