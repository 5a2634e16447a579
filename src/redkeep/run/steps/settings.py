"""Steps that change a running server: settings, users and certificates."""

from __future__ import annotations

import shlex

from redkeep.errors import EngineError, ReplyError, WireError
from redkeep.messages import tr
from redkeep.model.advice import Run
from redkeep.model.engine.versions import Capability
from redkeep.model.plan import Step
from redkeep.planning.accounts.rights import locked_out_users
from redkeep.planning.cluster import FULL_MESH_MAX_NODES
from redkeep.planning.desired import DesiredNode
from redkeep.planning.edits.settings import is_editable
from redkeep.planning.hostfiles.aclchanges import removed_accounts, user_changes
from redkeep.planning.hostfiles.redisconf import creation_settings, setting_bytes
from redkeep.run.context import Context
from redkeep.run.edits.harm import Harm
from redkeep.run.steps.datafiles.persistence import rewrite_aof
from redkeep.run.waiting import POLL, wait_for
from redkeep.wire.replies import cluster_view, text

#: Seconds to wait until a node of a new Cluster is ready.
READY_LIMIT = 10.0
_NODE_TIMEOUT, _BACKLOG = "cluster-node-timeout", "repl-backlog-size"


async def set_settings(context: Context, step: Step) -> None:
    """Runs one CONFIG SET per setting: before 7.0, the command accepts only one setting."""
    node = context.desired.node(step.node)
    client = await context.fleet.client(node)
    names = step.args["settings"]
    # A new Cluster starts with a short node timeout. Keep that timeout until the node is ready.
    short_timeout = creation_settings(node.settings, len(context.desired.servers)).get(_NODE_TIMEOUT)
    view = context.observed.views.get(node.name)
    if _NODE_TIMEOUT in names and view is not None and view.config.get(_NODE_TIMEOUT) == short_timeout:
        await _wait_until_cluster_ready(context, node)
    if view and _BACKLOG in names and setting_bytes(node.settings[_BACKLOG]) < int(view.config[_BACKLOG]):
        names = sorted(names, key=lambda name: name != _BACKLOG)  # it makes room for a lower maxmemory
    commands: list[tuple[str, ...]] = [("CONFIG", "SET", name, node.settings[name]) for name in names]
    if "replica-announce-ip" in names:
        # A replica announces its address only when it connects. It continues with a partial resynchronization.
        commands.append(("CLIENT", "KILL", "TYPE", "master"))
    try:
        answers = await client.pipeline(commands)
    except WireError as error:
        if not any(map(is_editable, names)):
            raise
        raise Harm(
            tr("{node} failed its clients: {reason}", node=node.name, reason=error.what), node
        ) from error
    for name, answer in zip(names, answers, strict=False):
        if isinstance(answer, ReplyError):
            what = tr("the server refuses the setting {name}: {reason}", name=name, reason=answer.what)
            hint = tr("change or remove it in the deployment file")
            if is_editable(name):
                raise Harm(what, node, [name], next=hint)
            raise EngineError(what, where=node.name, next=hint)
    if "appendfsync" in names:  # for ``synced_every_write`` in gate/disk.sh
        file = shlex.quote(f"{node.paths.data}/gate.fsync")
        await context.run_as_server_user(node, f"echo {node.settings['appendfsync']} >{file} || true")
    # Before 7.0, this limit also applies to the SETBIT and APPEND that a server replays (Redis pull request 10603).
    limits_replay = "proto-max-bulk-len" in names and not node.engine.supports(Capability.MULTIPART_AOF)
    if limits_replay and view and view.config.get("appendonly") == "yes":
        await rewrite_aof(context, node)


async def _wait_until_cluster_ready(context: Context, node: DesiredNode) -> None:
    """Waits up to ``READY_LIMIT`` until the node reports ``cluster_state:ok`` and lists each node with its role.

    Setting the normal, longer node timeout earlier would delay both: a primary waits one node timeout before it
    reports ``cluster_state:ok``, and changes reach all nodes within half a node timeout.
    """
    client = await context.fleet.client(node)

    async def ready() -> bool:
        try:
            view = cluster_view(*await client.pipeline([("CLUSTER", "NODES"), ("CLUSTER", "INFO")]))
            if view.state_ok and all(n.slots or n.primary_id for n in view.nodes):
                return True
            replicates_setslot = node.engine.supports(Capability.SETSLOT_REPLICATED)
            if view.me.slots and not view.state_ok and not replicates_setslot:
                # This command changes no slot, but makes the node update cluster_state now, not up to 100 ms later.
                await client.call("CLUSTER", "SETSLOT", view.me.slots[0].first, "STABLE")
        except WireError, ValueError:
            return True  # the next command to this node reports the error
        return False

    poll = POLL if len(context.desired.servers) > FULL_MESH_MAX_NODES else POLL / 4
    await wait_for(
        tr("{node} to report the Cluster as up", node=node.name), ready, stalled_after=READY_LIMIT, poll=poll
    )


async def set_users(context: Context, step: Step) -> None:
    """Updates changed users with ACL SETUSER. The server reads the ACL file only at its next start.

    ACL LOAD would close the connections of all users except ``default``, including replication links (measured with
    versions up to Redis 7.0).
    """
    node = context.desired.node(step.node)
    client = await context.fleet.client(node)
    listed = [text(line) for line in await client.call("ACL", "LIST")]
    changes = [line.split() for line in user_changes(node, listed, node.engine)]
    commands = [("ACL", "SETUSER", *words) for words in changes]
    commands += [("ACL", "DELUSER", name) for name in removed_accounts(node.acl, listed)]
    # A connection that has logged in stays so. One pipeline, so that no interruption leaves it open.
    commands += [("CLIENT", "KILL", "USER", name) for name in locked_out_users(node.acl, listed)]
    for command, answer in zip(commands, await client.pipeline(commands), strict=True):
        if isinstance(answer, ReplyError):
            raise EngineError(
                tr("{command} failed: {reason}", command=" ".join(command[:3]), reason=answer.what),
                where=node.name,
                next=tr("see {log}", log=Run("log")),
            )


async def reload_tls(context: Context, step: Step) -> None:
    """Reloads the certificate and key by setting ``tls-cert-file`` to its current value (Redis 6.0 and later)."""
    node = context.desired.node(step.node)
    await context.fleet.call(node, "CONFIG", "SET", "tls-cert-file", node.settings["tls-cert-file"])
    context.fleet.drop(node)
