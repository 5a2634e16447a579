"""Values that the engine accepts, but with which this deployment would stop writes or lose data.

``capacity.py`` compares ``maxmemory`` with the keys. A value that the servers have already is judged only where the
deployment cannot work with it, so that an old line does not hold up a repair.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from contextlib import suppress
from math import ceil

from redkeep.messages import tr
from redkeep.messages.lists import listed
from redkeep.model.deploymentfile.yamltext import Problem
from redkeep.model.engine.versions import Version
from redkeep.model.plan import Plan
from redkeep.model.topology import NodeView, Observed
from redkeep.model.typed.sizes import format_size, human
from redkeep.planning.desired import Desired, DesiredNode
from redkeep.planning.edits.settings import edited_settings
from redkeep.planning.health.clientlimit import REDKEEP_CONNECTIONS, own_connections
from redkeep.planning.hostfiles.managedconf import saved_settings
from redkeep.planning.hostfiles.redisconf import setting_bytes

#: node -> the lines of its CLIENT LIST for applications
Clients = Mapping[str, Sequence[Mapping[str, str]]]

#: An empty server uses about this much. Its first clients and keys need as much again.
_EMPTY_BYTES = 1024**2
#: Room for one large reply, beside what the clients use now.
_REPLY_BYTES = 512 * 1024
#: A server that evicts stays just below its limit.
_FULL = 0.95
#: CONFIG SET raises a smaller backlog to this size. A start does not, so the trial server cannot tell.
_MIN_BACKLOG_BYTES = 16 * 1024
#: With more, a replica has no data yet when ``apply`` stops waiting for it.
_MAX_SYNC_DELAY_S = 60
#: The releases of Valkey from before the fix of github.com/valkey-io/valkey/issues/4103.
_DUAL_CHANNEL_FAILS = (*(Version(9, 0, patch) for patch in range(5)), Version(9, 1))


def limit_problems(
    desired: Desired, observed: Observed, clients: Clients, empty_bytes: int
) -> Iterator[Problem]:
    """``empty_bytes`` is the memory of an empty server with these settings, or 0 if none was started."""
    for node in desired.servers:
        view = observed.views.get(node.name)
        saved = saved_settings(observed.facts.get(node.host), node.paths).values
        changed = {name for name, value in node.settings.items() if saved.get(name) != value}
        if view:
            changed = set(edited_settings(node, view))
        for problems in (
            _replicas(desired, node, changed),
            _connections(desired, node, view, changed),
            _memory(desired, node, view, changed, max(empty_bytes, _EMPTY_BYTES)),
            _backlog(desired, node, observed, changed),
            _client_memory(node, view, changed),
            _databases(node, view, clients.get(node.name, ())),
            _stop(desired, node, changed),
        ):
            with suppress(ValueError):  # not a number, which the engine reports
                yield from problems


def limit_notes(desired: Desired, plan: Plan) -> Iterator[str]:
    """Yields warnings about lines that an owner can mean, but that often surprise."""
    spec = desired.spec
    if not any(step.action in ("start", "set", "set-persistence", "restart") for step in plan):
        return
    if spec.replicas and spec.settings.get("min-replicas-to-write") == str(spec.replicas):
        yield tr(
            "min-replicas-to-write needs every replica, so writes fail whenever one server restarts or is down"
        )
    if spec.settings.get("save") == "" and not spec.aof:
        yield tr('with save: "", servers write no snapshots, so a crash or a reboot loses their keys')


def _replicas(desired: Desired, node: DesiredNode, changed: set[str]) -> Iterator[Problem]:
    spec, settings = desired.spec, node.settings
    required = int(settings["min-replicas-to-write"])
    if required > spec.replicas and int(settings["min-replicas-max-lag"]):
        yield Problem(
            ("settings", "min-replicas-to-write"),
            tr(
                "min-replicas-to-write {required} would stop all writes, because the file has replicas: {replicas}",
                required=required,
                replicas=spec.replicas,
            ),
            tr("write {name}: {value} or less", name="min-replicas-to-write", value=spec.replicas - 1)
            if spec.replicas > 1
            else tr("remove that line"),
        )
    period = next(name for name in settings if name.startswith("repl-ping-"))
    if spec.replicas and int(settings["repl-timeout"]) <= int(settings[period]):
        for name in sorted(changed & {"repl-timeout", period}):
            yield Problem(
                ("settings", name),
                tr(
                    "replicas would lose their link whenever no client writes: repl-timeout is {timeout} s, and the "
                    "primary pings them every {period} s",
                    timeout=settings["repl-timeout"],
                    period=settings[period],
                ),
                tr("make repl-timeout longer than {period}", period=period),
            )
    name = "repl-diskless-sync-delay"
    if spec.replicas and name in changed and int(settings[name]) > _MAX_SYNC_DELAY_S:
        what = tr("a new or restarted replica would wait {seconds} s for its data", seconds=settings[name])
        yield Problem(
            ("settings", name), what, tr("write {name}: {value} or less", name=name, value=_MAX_SYNC_DELAY_S)
        )
    name = "dual-channel-replication-enabled"
    if (
        spec.replicas
        and name in changed
        and settings[name].lower() == "yes"
        and node.engine.version in _DUAL_CHANNEL_FAILS
    ):
        what = tr(
            "with {name}, no replica of {engine} can synchronize once a field of a hash has an expiry",
            name=name,
            engine=node.engine.name,
        )
        yield Problem(("settings", name), what, tr("remove that line"))
    if spec.mode == "sentinel" and "replica-priority" in changed and not int(settings["replica-priority"]):
        what = tr("with replica-priority 0 on every server, the Sentinels can promote no replica")
        yield Problem(("settings", "replica-priority"), what, tr("remove that line"))


def _connections(
    desired: Desired, node: DesiredNode, view: NodeView | None, changed: set[str]
) -> Iterator[Problem]:
    if "maxclients" not in node.settings:
        return
    limit, needed = int(node.settings["maxclients"]), own_connections(desired.spec)
    if view and "maxclients" in changed and limit < int(view.config["maxclients"]):
        kinds = ("connected_clients", "connected_slaves", "cluster_connections")
        needed = max(needed, sum(int(view.info[k]) for k in kinds if k in view.info) + REDKEEP_CONNECTIONS)
    if limit < needed:
        yield Problem(
            ("settings", "maxclients"),
            tr(
                "maxclients {limit} would lock out clients: {node} needs {needed} connections for the present "
                "clients, the other nodes and Redkeep",
                limit=limit,
                node=node.name,
                needed=needed,
            ),
            tr("write {name}: {value} or more", name="maxclients", value=2 * needed),
        )


def _backlog(desired: Desired, node: DesiredNode, observed: Observed, changed: set[str]) -> Iterator[Problem]:
    name, facts = "repl-backlog-size", observed.facts.get(node.host)
    if name in changed and setting_bytes(node.settings[name]) < _MIN_BACKLOG_BYTES:
        what = tr("a running server keeps a replication backlog of at least 16kb")
        yield Problem(("settings", name), what, tr("write {name}: {value} or more", name=name, value="16kb"))
    if (
        facts
        and name in changed
        and name in desired.spec.settings
        and setting_bytes(node.settings[name]) >= facts.memory
    ):
        what = tr(
            "the replication backlog would fill all {memory} of {host}",
            memory=human(facts.memory),
            host=node.host,
        )
        yield Problem(("settings", name), what, tr("correct or remove it in the deployment file"))


def _client_memory(node: DesiredNode, view: NodeView | None, changed: set[str]) -> Iterator[Problem]:
    name = "maxmemory-clients"
    if name not in changed:
        return
    value = node.settings[name]
    limit = (
        int(node.settings["maxmemory"]) * int(value[:-1]) // 100
        if value.endswith("%")
        else setting_bytes(value)
    )
    needed = _REPLY_BYTES + (int(view.info["mem_clients_normal"]) if view else 0)
    if 0 < limit < needed:
        yield Problem(
            ("settings", name),
            tr(
                "maxmemory-clients is {limit} for all clients together, which would disconnect them",
                limit=human(limit),
            ),
            tr("write {name}: {value} or more", name=name, value=f"{ceil(2 * needed / 1024**2)}mb"),
        )


def _memory(
    desired: Desired, node: DesiredNode, view: NodeView | None, changed: set[str], empty: int
) -> Iterator[Problem]:
    spec, limit = desired.spec, int(node.settings["maxmemory"])
    if not limit:
        return
    backlog = setting_bytes(node.settings["repl-backlog-size"]) if spec.replicas or spec.backup else 0
    needed = empty + _EMPTY_BYTES + backlog
    causes = changed & {"databases", "repl-backlog-size"} & spec.settings.keys()
    if ("maxmemory" in changed or causes) and limit <= needed:
        what = tr(
            "not even an empty server fits into maxmemory {limit}: with its buffers, it needs more than {needed}",
            limit=format_size(limit),
            needed=human(needed),
        )
        advice = tr("check the unit. maxmemory must be at least {size}MiB", size=ceil(2 * needed / 1024**2))
        yield from (Problem(("settings", name), what, advice) for name in sorted(causes))
        if "maxmemory" in changed:
            yield Problem(("maxmemory",), what, advice)
    elif (
        "maxmemory-policy" in changed
        and spec.eviction == "noeviction"
        and view
        and view.memory > _FULL * limit
    ):
        what = tr("{node} is full, and would refuse writes without eviction", node=node.name)
        advice = tr(
            "write {name}: {value} or more", name="maxmemory", value=f"{ceil(1.2 * view.memory / 1024**2)}MiB"
        )
        yield Problem(("eviction",), what, advice)


def _databases(
    node: DesiredNode, view: NodeView | None, clients: Sequence[Mapping[str, str]]
) -> Iterator[Problem]:
    """A server with fewer databases cannot load such keys, and puts replayed or replicated writes into another one."""
    if view is None or "databases" not in node.settings:
        return
    count, path = int(node.settings["databases"]), ("settings", "databases")
    users = [client for client in clients if int(client["db"]) >= count]
    if (highest := max(view.used_databases, default=-1)) >= count:
        what = tr(
            "{node} has keys in database {database}, which databases {count} would remove",
            node=node.name,
            database=highest,
            count=count,
        )
    elif users:
        highest = max(int(client["db"]) for client in users)
        what = tr(
            "clients at {addresses} use database {database}, which databases {count} would remove",
            addresses=listed(sorted({client["addr"].rpartition(":")[0] for client in users})),
            database=highest,
            count=count,
        )
    else:
        return
    yield Problem(path, what, tr("write {name}: {value} or more", name="databases", value=highest + 1))


def _stop(desired: Desired, node: DesiredNode, changed: set[str]) -> Iterator[Problem]:
    name = "shutdown-on-sigterm"
    if name in changed and "nosave" in node.settings[name].lower() and not desired.spec.aof:
        what = tr(
            "with shutdown-on-sigterm nosave, each restart would lose the writes since the last snapshot"
        )
        yield Problem(("settings", name), what, tr("remove that line"))
