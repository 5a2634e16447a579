"""The status of a deployment: nodes, roles, hash slots, memory and lag, as each node reports them."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterator
from contextlib import suppress
from datetime import UTC, datetime, timedelta
from pathlib import Path
from typing import Literal

from redkeep.errors import RedkeepError
from redkeep.model.checkup import BackupTimes
from redkeep.model.deploymentfile.spec import Spec
from redkeep.model.events import Approve
from redkeep.model.finding import listed
from redkeep.model.topology import Address, HostFacts, NodeView, Observed, Unreachable
from redkeep.model.values import Value
from redkeep.planning.clientlimit import describe_top_client, full_servers
from redkeep.planning.desired import Desired, DesiredNode
from redkeep.planning.identity import check_owner
from redkeep.planning.planner import steps_left
from redkeep.planning.quorum import failover_conditions
from redkeep.planning.reshard import primary_of_node
from redkeep.planning.switchover import is_writable, primary_hints
from redkeep.planning.writewarnings import maxmemory_of, write_warnings
from redkeep.run.backuptimes import backup_times
from redkeep.run.deployment import State
from redkeep.run.opening import open_deployment
from redkeep.run.preconditions import check_duplicate_hosts
from redkeep.run.removedhosts import contact_removed
from redkeep.state.lock import lock_holder
from redkeep.state.secrets.rotation import rotation_lines
from redkeep.state.unfinished import migration_status, unfinished_lines

#: Warn if a certificate expires within this time. ``apply`` renews certificates earlier than that.
_EXPIRY_WARNING = timedelta(days=14)

Health = Literal["ok", "migrating", "degraded", "down"]


class NodeStatus(Value):
    """One node. If it is unreachable, its values are ``None`` and ``link`` has the reason."""

    name: str
    host: str
    role: str
    #: the address that the node gives to clients
    announced: str
    primary: str | None = None
    #: the number of hash slots
    slots: int | None = None
    memory_bytes: int | None = None
    #: ``maxmemory``; 0 without a limit
    limit_bytes: int | None = None
    #: the state of the replication link: "up", "syncing" or "down"
    link: str = ""
    lag_bytes: int | None = None
    version: str | None = None

    @classmethod
    def of(
        cls,
        name: str,
        host: str,
        announced: str,
        view: NodeView,
        primary: str = "",
        primary_view: NodeView | None = None,
    ) -> NodeStatus:
        """Returns the status of a reachable node. ``primary`` and ``primary_view`` describe the node's primary."""
        return cls(
            name,
            host,
            view.role,
            announced,
            primary or (str(view.primary) if view.primary else None),
            view.cluster.me.slot_count if view.cluster else None,
            view.memory,
            maxmemory_of(view),
            "up" if view.link_up else "syncing" if view.syncing else "down",
            max(0, primary_view.offset - view.offset) if primary_view else None,
            str(view.engine),
        )


class Status(Value):
    name: str
    mode: str
    engine: str
    state: Health
    nodes: tuple[NodeStatus, ...]
    #: problems that can stop writes or prevent a failover, each with its fix
    problems: tuple[str, ...] = ()
    #: notes and optional next steps for the user
    suggestions: tuple[str, ...] = ()
    #: None if the hosts take no scheduled backups
    backup: BackupTimes | None = None


async def status(spec: Spec, file: Path, *, approve: Approve) -> Status:
    """Queries every host and node, and includes unreachable nodes in the result.

    Raises ``RefusedError`` if the hosts belong to another deployment, whose servers would wrongly appear to be down.
    Raises ``HostUnreachable`` if no host answers.
    """
    async with (
        open_deployment(spec, file, save_state=False, approve=approve) as deployment,
        contact_removed(deployment) as removed,
    ):
        if not deployment.fleet.reachable_hosts:
            raise deployment.fleet.none_reachable_error()
        state = await deployment.observe()
        desired, observed = state.desired, state.observed
        check_duplicate_hosts(state)
        check_owner(desired, observed, state.identity)
        nodes = tuple(_node_status(n, desired, observed) for n in desired.all_nodes)
        migration = migration_status(deployment.unfinished, observed)
        # A migration can change the servers' roles on purpose. Then differences from the deployment file are expected.
        roles_changed = migration is not None and migration.reshaped
        problems = [*several_primaries(spec, observed), *runtime_problems(observed)]
        problems += [
            fault for _, fault in failover_conditions(desired, observed.nodes) if fault and not roles_changed
        ]
        problems += [
            f"{host} is no longer in the deployment file, but its old servers still run: redkeep apply stops them"
            for host in await removed.with_old_servers(state)
        ]
        _, holder = lock_holder(observed)
        advice = [f"another command is changing the deployment now: {holder}"] if holder else []
        advice += rotation_lines(deployment.secrets_file)
        pending = "" if holder or migration else _pending_steps(state)
        if pending and not deployment.unfinished.was_applied(spec):
            advice.append(f"the deployment file was changed since the last apply: redkeep plan ({pending})")
        elif pending and not problems:  # an existing problem already explains why steps are pending
            problems.append(f"the deployment differs from its file: redkeep apply ({pending})")
        if not roles_changed:
            advice += primary_hints(desired, observed, deployment.unfinished.switchover)
        advice += unfinished_lines(deployment.unfinished, observed)
        health = "down" if any(p.refused for p in write_warnings(observed)) else _health(desired, observed)
        if migration and roles_changed and len(observed.views) == len(nodes):
            health = "migrating" if migration.healthy else "down"
        elif migration and health == "ok":
            health = "migrating" if migration.healthy else "degraded"
        if problems and health != "down":
            health = "degraded"
        versions = {n.version for n in nodes} - {None}
        engine = str(versions.pop() if len(versions) == 1 else deployment.expected_engine)
        backup = await backup_times(deployment, deployment.fleet.reachable_hosts)
        return Status(spec.name, spec.mode, engine, health, nodes, tuple(problems), tuple(advice), backup)


def several_primaries(spec: Spec, observed: Observed) -> Iterator[str]:
    """Yields a problem if a deployment that is not a Cluster has several primaries."""
    names = [name for name, view in observed.views.items() if view.role == "primary"]
    if spec.mode != "cluster" and len(names) > 1:
        yield (
            f"{listed(names)} are all primaries, but only one should be. The others lose their writes when they become "
            "replicas again. For the fix: redkeep check"
        )


def runtime_problems(observed: Observed) -> Iterator[str]:
    """Yields problems that can stop writes or applications even if the deployment matches its file."""
    yield from (p.text for p in write_warnings(observed))
    yield from _expiring_certificates(observed)
    for name, view in full_servers(observed.nodes):
        yield f"{name} accepts no new client: {describe_top_client(view)}; redkeep apply closes these connections"


def _expiring_certificates(observed: Observed) -> Iterator[str]:
    for name, facts in observed.facts.items():
        if facts.certificates:
            from cryptography import x509

            with suppress(ValueError):  # a damaged file
                certificates = x509.load_pem_x509_certificates(facts.certificates.encode())
                end = min(c.not_valid_after_utc for c in certificates)
                if end - datetime.now(UTC) < _EXPIRY_WARNING:
                    yield f"{name}: a certificate expires on {end:%Y-%m-%d}; redkeep apply replaces it"


def _pending_steps(state: State) -> str:
    """Returns a text such as "3 steps" for what ``apply`` would run. Empty if it would run nothing."""
    try:
        steps = steps_left(state.desired, state.observed)
    except RedkeepError:  # the deployment file is refused; redkeep plan shows why
        return "the deployment file must be corrected first"
    if not steps:
        return ""
    return "1 step" if len(steps) == 1 else f"{len(steps)} steps"


def _node_status(node: DesiredNode, desired: Desired, observed: Observed) -> NodeStatus:
    announced = str(Address(node.network.for_clients or "?", node.port))
    view = observed.nodes.get(node.name, Unreachable("not asked"))
    if isinstance(view, Unreachable):
        host = observed.hosts.get(node.host)
        reason = f"host: {host.reason}" if isinstance(host, Unreachable) else view.reason
        if isinstance(host, HostFacts) and host.services.get(node.paths.unit) == "activating":
            reason = "waits at its start gate (redkeep explain gate)"
        return NodeStatus(node.name, node.host, "unreachable", announced, link=reason)
    if view.primary is None:
        return NodeStatus.of(node.name, node.host, announced, view)
    primary = primary_of_node(node.name, desired, observed) if view.cluster else desired.at(view.primary)
    name = primary.name if primary else ""
    return NodeStatus.of(node.name, node.host, announced, view, name, observed.views.get(name))


def _health(desired: Desired, observed: Observed) -> Health:
    """Returns "down" if some keys cannot be written, and "degraded" if only a node or a replication link is missing."""
    if not is_writable(desired, observed):
        return "down"
    views = [v for n in desired.all_servers if (v := observed.views.get(n.name))]
    linked = all((v := observed.views.get(n.name)) and v.link_up for n in desired.nodes)
    if desired.spec.mode == "cluster":
        # Count the replicas of each shard: after an interrupted change, a replica might follow the wrong primary.
        members = [v.cluster.me for v in views if v.cluster]
        replicas = Counter(m.primary_id for m in members if not m.is_primary)
        complete = all(replicas[m.id] >= desired.spec.replicas for m in members if m.is_primary and m.slots)
    else:
        complete = sum(v.role == "primary" for v in views) == 1
    return "ok" if linked and complete else "degraded"
