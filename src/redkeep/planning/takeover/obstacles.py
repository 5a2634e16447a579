"""Says which servers cannot be taken over, and how to change that, or else move their data."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable, Iterator, Mapping

from redkeep.errors import RefusedError
from redkeep.messages import joined, tr
from redkeep.model.advice import Run, for_each
from redkeep.model.deploymentfile.spec import Spec
from redkeep.model.engine.process import ProcessFacts
from redkeep.model.engine.versions import Capability
from redkeep.model.migrate.advice import migrate_instead, source_url
from redkeep.model.modules.installed import BUILT_IN, LoadedModule
from redkeep.model.topology import BUS_OFFSET, ClusterView, NodeView
from redkeep.planning.placement.assignment import host_of, port_of

#: Fewer primaries have no majority for a failover.
_MIN_SHARDS = 3
USES_TLS = tr("it uses TLS")
IN_CONTAINER = tr("it runs in a container")
RESTART = tr("Send SAVE, because a restart loses what is not on disk. If it answers OK, restart the server")


def obstacles(view: NodeView, modules: Iterable[str]) -> Iterator[str]:
    """Yields the reasons why this node cannot be taken over, whatever the deployment file says."""
    if not view.engine.supports(Capability.REPLICA_NAMES):
        yield tr("{engine} is too old: 5.0 or later is needed", engine=view.engine.name)
    if view.info.get("process_id") == "1":
        yield IN_CONTAINER
    if view.config.get("tls-port", "0") != "0":
        yield USES_TLS
    if has_no_port(view):
        yield tr("it has no TCP port")
    if _hides_commands(view):
        yield tr("this Redis user is not allowed to run ACL and CONFIG, or rename-command hides them")
    if loaded := sorted(set(modules) - BUILT_IN):
        yield tr("it has modules ({loaded})", loaded=", ".join(loaded))
    if len(view.monitored) > 1:
        yield tr(
            "this Sentinel watches several primaries ({monitored})",
            monitored=", ".join(e.name for e in view.monitored),
        )
    if view.cluster:
        yield from _cluster_obstacles(view.cluster)


def has_no_port(view: NodeView) -> bool:
    return view.info.get("tcp_port") == "0"


def _hides_commands(view: NodeView) -> bool:
    lacks_acl = view.engine.supports(Capability.SENTINEL_ACL) and not view.acl
    return lacks_acl or not (view.role == "sentinel" or view.config)


def port_step(port: int, file: str = "") -> str:
    return tr(
        "Redkeep needs a port on 127.0.0.1, which opens nothing to the network: write `bind 127.0.0.1` and "
        "`port {port}` into {file}. Every user of the host reaches that port, so if the server has no password, "
        "add `requirepass PASSWORD` too, and give it to your applications",
        port=port,
        file=file or tr("the server's configuration file"),
    )


def way_to_take_over(view: NodeView, modules: Iterable[str], port: int, init: Run) -> str:
    """Says how the owner removes all obstacles of this node. Empty if one would stay. ``init`` writes the file again."""
    file = view.info.get("config_file") or tr("the server's configuration file")
    steps = [port_step(port, file)] if has_no_port(view) else []
    if _hides_commands(view):
        steps.append(
            tr(
                "Remove the lines `rename-command CONFIG` and `rename-command ACL` from {file}, or give the user default "
                "these commands. After the takeover, applications cannot use them",
                file=file,
            )
        )
    if not steps or len(steps) < len([*obstacles(view, modules)]):
        return ""
    is_alone = view.role == "primary" and not view.replicas and not view.cluster
    restart = (
        RESTART
        if is_alone
        else tr("Do that on every server, and restart them: replicas first, a primary after a failover")
    )
    return tr(
        "{steps}. {restart}. Then: {init}", steps=joined(". ", steps), restart=restart, init=init.conditional
    )


def leave_supervisor(process: ProcessFacts) -> str:
    return tr(
        "Send SAVE, take the server out of {supervisor}, and start it by hand as the same user, with `--daemonize yes` "
        "after {file}. Then: {apply}",
        supervisor=process.supervisor,
        file=process.config_file or tr("the server's configuration file"),
        apply=Run("apply").conditional,
    )


def or_migrate(step: str, source: str, mode: str, modules: Iterable[LoadedModule] = ()) -> str:
    migrate = migrate_instead(source, mode, modules)
    return tr("{step}. If it must not restart, {migrate}", step=step, migrate=migrate) if step else migrate


def _cluster_obstacles(cluster: ClusterView) -> Iterator[str]:
    counts = replica_counts(cluster)
    if len(counts) < _MIN_SHARDS:
        yield tr(
            "its Cluster needs {min_shards} primaries with hash slots, and has {count}",
            min_shards=_MIN_SHARDS,
            count=len(counts),
        )
    elif min(counts) != max(counts):
        yield tr(
            "the primaries of its Cluster have {fewest} to {most} replicas, and all need the same number",
            fewest=min(counts),
            most=max(counts),
        )
    if cluster.me.bus_port not in (0, cluster.me.address.port + BUS_OFFSET):
        yield tr("its Cluster bus is not on its port + {bus_offset}", bus_offset=BUS_OFFSET)


def replica_counts(cluster: ClusterView) -> list[int]:
    """Returns the number of replicas of each primary with hash slots. Old IDs of reinstalled nodes do not count."""
    replicas = Counter(n.primary_id for n in cluster.nodes if "noaddr" not in n.flags)
    return [replicas[n.id] for n in cluster.nodes if n.slots]


def cannot_take_over(
    spec: Spec, views: Mapping[str, NodeView], name: str, why: str, step: str = ""
) -> RefusedError:
    primary = next((node for node, view in views.items() if view.role == "primary"), None)
    source = source_url(spec, host_of(primary), port_of(primary)) if primary else source_url(spec)
    if view := views.get(name):
        logins = for_each("--ssh", (host.ssh for host in spec.hosts if not host.is_local))
        init = Run("init", "--force", "--from", source, *logins)
        step = step or way_to_take_over(view, view.module_names, spec.port, init)
    return RefusedError(
        tr("Redkeep cannot take over {name}: {why}; nothing was changed", name=name, why=why),
        where=name,
        next=or_migrate(step, source, spec.mode, (m for each in views.values() for m in each.modules)),
    )
