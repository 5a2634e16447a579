"""What is known about a migration at one moment: its record, and what the servers report."""

from __future__ import annotations

import re
from collections.abc import Mapping
from dataclasses import field
from typing import Literal

from redkeep.messages import tr
from redkeep.model.copies.comparison import best_of, is_better, read_copy
from redkeep.model.engine.versions import Capability, Engine
from redkeep.model.modules.installed import LoadedModule
from redkeep.model.modules.makersdata import unmatched
from redkeep.model.topology import NodeView, Observed
from redkeep.model.typed.targets import parse_target
from redkeep.model.values import Value
from redkeep.planning.desired import Desired, DesiredNode
from redkeep.planning.failover.switchover import NOWHERE
from redkeep.planning.hostfiles.acl import is_application, is_closed
from redkeep.planning.migrate.record import Migration
from redkeep.planning.provision import has_lost_its_files

#: A value of the setting ``min-replicas-to-write`` that can never be met, so that a primary refuses writes. A Cluster
#: primary with this value counts as a replica (also in ``cutover.sh``); with ``CLOSED_COUNT``, it keeps its role.
IMPOSSIBLE_REPLICA_COUNT = 1_000_000_000
CLOSED_COUNT = IMPOSSIBLE_REPLICA_COUNT - 1
#: Applications delete keys too. But the old server counts as emptied if the copy has this many times its keys.
TIMES_IN_COPY = 2

#: "fenced": a primary that refuses writes. "locked": it refuses the login. "unknown": it was not asked.
OldRole = Literal["primary", "fenced", "replica", "silent", "locked", "unknown"]
#: "deposed": it is down or follows another server of the deployment, and those servers might have newer writes.
NewRole = Literal["primary", "replica", "down", "deposed"]
#: Which hosts are missing: "spare" ones, without which the migration can end, "needed" ones, or "all". With "removed",
#: the new server has left the deployment file.
Missing = Literal["", "spare", "needed", "all", "removed"]
#: Whether the command names another address or server than the record has. The facts are then about that server, which
#: is "known" if it might be the old server after a restart (``identity.py``).
Named = Literal["", "known", "unknown"]


class OldView(Value):
    """The old server as it sees itself. For a Cluster, this is one of its primaries."""

    role: OldRole = "unknown"
    info: Mapping[str, str] = field(default_factory=dict)
    #: why it is silent or locked
    failure: str = ""
    #: command -> number of calls, if that was asked
    calls: Mapping[str, int] | None = None
    modules: tuple[LoadedModule, ...] = ()


class Found(Value):
    """Facts that take long to find. They have these defaults until a step has looked."""

    #: what the old server has lost, and whether the copy still has that
    loss: str = ""
    only_in_copy: bool = False
    copy_keys: int | None = None
    #: says that the old server has writes from after the cutover
    late_writes: str = ""
    keys_differ: bool = False
    settings_written: bool = False
    #: whether the loss might only be what applications have changed since a clean restart
    might_be_writes: bool = False


class Facts(Value):
    migration: Migration
    #: whether the record is stored
    begun: bool = True
    old: OldRole = "unknown"
    #: why the old server is silent or locked; for a replica, its primary
    old_detail: str = ""
    new: NewRole = "primary"
    #: whether one of the two servers replicates from the other
    linked: bool = False
    #: whether all running servers of the deployment refuse writes
    closed: bool = False
    #: whether the new server has no replica during a migration by replication: a single server, or in a Cluster
    alone: bool = False
    cluster: bool = False
    missing: Missing = ""
    #: whether other nodes than the new server do not answer
    nodes_down: bool = False
    #: why the old server cannot get the writes of the new one
    no_way_back: str = ""
    found: Found = Found()
    #: the servers whose files were deleted, if the old server can replace their keys
    to_recreate: tuple[str, ...] = ()
    #: why the old server's modules do not let it replicate from the new one, in any phase
    module_gap: str = ""
    named: Named = ""
    #: for each user of applications on each running primary of the deployment: whether its writes are refused
    locked_out: tuple[bool, ...] = ()


def new_server(migration: Migration | None, desired: Desired, observed: Observed) -> DesiredNode | None:
    """Before the migration and after the cutover, the new server is the deployment's current primary."""
    views, cluster = observed.views, desired.spec.mode == "cluster"
    running = [node for node in desired.servers if node.name in views]
    primaries = [node for node in running if views[node.name].role == "primary"]
    if migration is None:
        return next(iter(primaries), None)
    nodes = [node for node in desired.servers if node.name == migration.node]
    if migration.phase == "moved" and (migration.copied or not cluster):
        nodes = [*(node for node in nodes if node in primaries), *primaries, *nodes, *running]
    return next(iter(nodes), None)


def facts_without_hosts(migration: Migration, old: OldView) -> Facts:
    return Facts(migration, True, _old_role(migration, old), old.failure, "down", missing="all")


def facts_of(
    migration: Migration,
    old: OldView,
    node: DesiredNode | None,
    desired: Desired,
    observed: Observed,
    *,
    tls: bool,
) -> Facts:
    """``node`` is the new server, and ``tls`` is whether the deployment has TLS."""
    cluster = desired.spec.mode == "cluster"
    alone = cluster or len(desired.servers) == 1
    views = {each.name: view for each, view in desired.answering_servers(observed)}
    view = views.get(node.name) if node else None
    new: NewRole
    if not alone and views and (view is None or desired.at(view.primary)):
        new = "deposed"
    elif view is None:
        new = "down"
    else:
        demoted = cluster and _required_replicas(view) >= IMPOSSIBLE_REPLICA_COUNT
        new = "primary" if view.role == "primary" and not demoted else "replica"
    linked, no_way_back = False, ""
    module_gap = _module_gap(old, view) if view and view.modules and old.info else ""
    if view and view.role == "replica":
        linked = new == "replica" and not migration.copied and (view.link_up or view.syncing)
    elif view and old.info and not migration.copied:
        same_history = old.info.get("master_replid") == view.info["master_replid"]
        linked = same_history and old.info.get("master_link_status") == "up"
        no_way_back = _why_no_way_back(migration, old.info, view, tls=tls)
        if old.role == "replica":
            no_way_back = no_way_back or module_gap
    return Facts(
        migration,
        True,
        _old_role(migration, old),
        old.failure or _upstream(old),
        new,
        linked,
        all(_required_replicas(each) >= CLOSED_COUNT for each in views.values()),
        alone,
        cluster,
        _missing(migration, node, desired, observed, alone=alone),
        any(each != node and each.name not in observed.views for each in desired.all_nodes),
        no_way_back,
        _counted_loss(migration, old, view) if view and new == "replica" and not linked else Found(),
        _to_recreate(migration, old, desired, observed),
        module_gap,
        locked_out=tuple(
            is_closed(line)
            for each in views.values()
            if each.role == "primary"
            for line in filter(is_application, each.acl)
            if is_closed(line) or "on" in line.split()
        ),
    )


def _module_gap(old: OldView, new: NodeView) -> str:
    """A replica without a module drops its writes, and exits at a full synchronization."""
    same_flavor = Engine.from_info(dict(old.info)).flavor == new.engine.flavor
    if names := unmatched(new.modules, old.modules, same_flavor=same_flavor):
        return tr(
            "the old server lacks these modules, or has older versions: {modules}", modules=", ".join(names)
        )
    return ""


def _to_recreate(migration: Migration, old: OldView, desired: Desired, observed: Observed) -> tuple[str, ...]:
    follows = migration.phase == "following" and migration.ending in ("", "cancel")
    # A Cluster node exits if it cannot save the reset with which --cancel ends.
    is_reset = migration.ending == "cancel" and desired.spec.mode == "cluster"
    old_has_keys = old.role == "primary" and not few_keys_left(_count(old.info, "keys"), migration.keys)
    if migration.copied or not (follows or is_reset) or not old_has_keys:
        return ()
    return tuple(
        node.name
        for node in desired.servers
        # Without managed.conf, the server was only added to the deployment file.
        if has_lost_its_files(node, observed) and node.paths.managed in observed.facts[node.host].digests
    )


def _counted_loss(migration: Migration, old: OldView, copy: NodeView) -> Found:
    """What the numbers of keys show at once. ``migrate/checks/lostkeys.py`` finds more."""
    left = _count(old.info, "keys")
    if migration.copied or migration.phase != "following" or not (old.info and migration.keys):
        return Found()
    loss = few_keys_left(left, copy.keys)
    restarted = all(seen["run_id"] != old.info["run_id"] for seen in migration.seen.values())
    if restarted and left < copy.keys - _count(copy.info, "expires"):
        loss = _left_text(left, copy.keys)
    return Found(loss, bool(loss))


def few_keys_left(left: int, copied: int) -> str:
    return _left_text(left, copied) if left * TIMES_IN_COPY < copied else ""


def _count(info: Mapping[str, str], name: str) -> int:
    lines = " ".join(value for key, value in info.items() if key.startswith("db"))
    return sum(map(int, re.findall(rf"\b{name}=(\d+)", lines)))


def _left_text(left: int, copied: int) -> str:
    return tr(
        "the old server has only {left:,} keys left, and the copy has {copied:,}", left=left, copied=copied
    )


def _required_replicas(view: NodeView) -> int:
    return int(view.config.get("min-replicas-to-write", 0))


def _upstream(old: OldView) -> str:
    return f"{old.info.get('master_host')}:{old.info.get('master_port')}" if old.role == "replica" else ""


def _old_role(migration: Migration, old: OldView) -> OldRole:
    """The fence makes Redis 4 and 5 a replica of an unused address."""
    return "fenced" if migration.reverts and _upstream(old) == str(NOWHERE) else old.role


def _missing(
    migration: Migration, node: DesiredNode | None, desired: Desired, observed: Observed, *, alone: bool
) -> Missing:
    if node is None:
        return "removed"
    away = {host.name for host in desired.spec.hosts} - observed.facts.keys()
    if not away:
        return ""
    views = observed.views.values()
    clusters = [view.cluster for view in views if view.cluster]
    if node.host in away or migration.phase in ("cut-over", "back"):
        spare = False
    elif not migration.copied:
        # After the cutover, a Sentinel that is away would attach the old server again.
        spare = alone or migration.phase != "moved" or migration.ending not in ("", "finish")
    elif clusters:
        owners = {each.id for cluster in clusters for each in cluster.nodes if each.slots}
        spare = owners <= {cluster.my_id for cluster in clusters}
    else:
        spare = any(view.role == "primary" for view in views)
    return "spare" if spare else "needed"


def why_no_replica(migration: Migration, old: Engine, new: Engine, *, tls: bool) -> str:
    """Returns why the old server can never replicate from the new one, or an empty string."""
    if parse_target(migration.url).tls and not tls:  # passwords would cross the network in the clear
        return tr("the old server has TLS, and the new one does not")
    if not old.supports(Capability.SET_AT):
        return tr("{old} does not have all commands that {new} sends to replicas", old=old.name, new=new.name)
    return ""


def can_partial_sync(old: Mapping[str, str], new: Mapping[str, str]) -> bool:
    """Whether partial resynchronization is possible (``masterTryPartialResynchronization`` in replication.c)."""
    same_history = old["master_replid"] in (new["master_replid"], new["master_replid2"])
    return same_history and int(new["repl_backlog_first_byte_offset"]) <= int(old["master_repl_offset"]) + 1


def _why_no_way_back(migration: Migration, old: Mapping[str, str], new: NodeView, *, tls: bool) -> str:
    if old.get("role") != "slave":
        return ""
    engine = Engine.from_info(dict(old))
    if reason := why_no_replica(migration, engine, new.engine, tls=tls):
        return reason
    if (
        engine.loads_from(new.engine)
        or old.get("master_link_status") == "up"
        or can_partial_sync(old, new.info)
    ):
        return ""
    return tr("the old server has missed too much data, and cannot load a snapshot from a newer version")


def newest_server(old: Mapping[str, str], others: Mapping[str, NodeView]) -> str | None:
    """After the new server has crashed in a swap: the other server with writes that the old server lacks, if any."""
    primaries = {name: view for name, view in others.items() if view.role == "primary"}
    best = best_of((name, view.copy) for name, view in (primaries or others).items())
    if best is None or not is_better(others[best].copy, read_copy(old, None, int(old["master_repl_offset"]))):
        return None
    return best if old["role"] != "master" or others[best].role == "primary" else None
