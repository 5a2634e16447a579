"""Plans the takeover of a deployment that was set up by hand. Hosts, ports, data and passwords stay the same.

An *old* node is one that Redkeep has not replaced yet (``Observed.adopted``).

First, Redkeep's users are added to every server and Sentinel. Old and new nodes can then authenticate to each other,
so failover works throughout. Next, the nodes are replaced one by one (``run/steps/takeover.py``): Sentinels,
replicas, then the primary after a switchover. Finally the original primary gets its role back, since applications might
use its address.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping
from dataclasses import replace

from redkeep.errors import RefusedError
from redkeep.model.commands import allowed_commands, commands_in
from redkeep.model.deploymentfile.application import alternative_to
from redkeep.model.deploymentfile.spec import Spec
from redkeep.model.engine import Capability
from redkeep.model.plan import Step
from redkeep.model.privateranges import is_loopback
from redkeep.model.topology import HostFacts, NodeView, Observed, Role, Unreachable
from redkeep.planning.desired import Desired, DesiredNode
from redkeep.planning.hostfiles.acl import APP, acl_changes, needs_no_password
from redkeep.planning.placing.membership import ObservedRole, StoredMembership
from redkeep.planning.rollingrestart import rolling_restart
from redkeep.planning.switchover import PrimaryChange, is_primary, switchover_step

#: Settings that an old server needs to replicate from a Redkeep server and to announce the planned address.
_REPLICATION_SETTINGS = ("masteruser", "masterauth", "replica-announce-ip", "replica-announce-port")
#: Commands in INFO commandstats that come from replicas, Sentinels and operators, not from applications.
_ADMIN_COMMANDS = frozenset(
    ("acl", "config", "replconf", "psync", "sync", "slaveof", "replicaof", "shutdown", "debug", "monitor", "failover")
)  # fmt: skip

#: Commands that ``redkeep init`` and ``check`` send (``wire/nodedetails.py``). Up to 6.2, INFO omits subcommands.
_REDKEEP_COMMANDS = frozenset(
    ("slowlog|get", "latency|latest", "module|list", "slowlog", "latency", "module")
)


def existing_members(
    spec: Spec, hosts: Mapping[str, HostFacts | Unreachable], actual_roles: Mapping[str, ObservedRole]
) -> StoredMembership:
    """Returns the nodes that already listen on the deployment file's ports, so that they keep their hosts and roles."""
    shard_of_port = {spec.port: 0} | ({spec.sentinel_port: None} if spec.mode == "sentinel" else {})
    nodes: dict[str, tuple[int | None, Role]] = {}
    for host, facts in hosts.items():
        listening = {sock.port for sock in facts.listeners} if isinstance(facts, HostFacts) else set()
        for port in listening & shard_of_port.keys():
            name = f"{host}:{port}"
            role = actual_roles[name].role if name in actual_roles else "replica"
            nodes[name] = (shard_of_port[port], "sentinel" if shard_of_port[port] is None else role)
    return StoredMembership(nodes)


def takeover_steps(desired: Desired, observed: Observed) -> Iterator[Step]:
    """Yields the remaining steps until Redkeep manages all nodes."""
    if len(desired.nodes) > 1 and any(preparation_commands(desired, observed, n) for n in desired.nodes):
        yield Step(
            "settings", "add-users", "", why="old and new servers must be able to log in to each other"
        )
    reasons = {
        name: f"Redkeep's service replaces {process.supervisor}" for name, process in observed.adopted.items()
    }
    yield from (
        n.step("restart", "take-over", reasons[n.name]) for n in desired.sentinels if n.name in reasons
    )
    switch_back = None
    servers = {n.name: reasons[n.name] for n in desired.servers if n.name in reasons}
    for step in rolling_restart(desired, observed, servers):
        yield replace(step, action="take-over") if step.action == "restart" else step
        if step.action == "switchover":
            reason = "the original primary gets its role back"
            switch_back = switchover_step(desired, step.args["to"], step.args["from"], reason)
    # Once the original primary is replaced, this step can no longer be planned. So ``apply`` stores it in advance as an
    # unfinished switchover: see final_switchover.
    if switch_back:
        yield replace(switch_back, stage="restart")


def final_switchover(desired: Desired, observed: Observed) -> PrimaryChange | None:
    """Returns the switchover that will give the original primary its role back; ``None`` if no old node is primary."""
    others = [n.name for n in desired.servers if not is_primary(observed, n)]
    for node in desired.servers:
        if desired.sentinels and others and node.name in observed.adopted and is_primary(observed, node):
            return PrimaryChange(node.shard, others[0], node.name)
    return None


def preparation_commands(desired: Desired, observed: Observed, node: DesiredNode) -> list[tuple[str, ...]]:
    """Returns the commands that prepare an old node.

    The caller must run the ACL commands first, on all nodes, and the REPLICAOF and CLIENT commands last.
    """
    view = observed.views.get(node.name)
    if node.name not in observed.adopted or view is None:
        return []
    users = acl_changes((u for u in node.acl if u.split()[1] != APP), view.acl, view.engine)
    commands = [("ACL", "SETUSER", *line.split()) for line in users]
    if node.sentinel:
        if view.announce != node.network.announce:
            commands.append(("SENTINEL", "CONFIG", "SET", "announce-ip", node.network.announce))
        return commands
    different = (
        k for k in _REPLICATION_SETTINGS if k in node.settings and view.config.get(k) != node.settings[k]
    )
    commands += [("CONFIG", "SET", k, node.settings[k]) for k in different]
    # Replicas report their address only when they connect, and Sentinels read it from the primary. So make replicas
    # with an outdated address reconnect. Otherwise a failover would wait for them.
    if any(desired.at(line.address) is None for line in view.replicas):
        commands.append(("CLIENT", "KILL", "TYPE", "replica"))
    # Repair a replica that replicates from itself. A Sentinel that monitors its local server as 127.0.0.1 causes this
    # three minutes after the replica's start.
    if view.primary and is_loopback(view.primary.host) and view.primary.port == node.port:
        primary = next(n for n in desired.servers if is_primary(observed, n))
        commands.append(("REPLICAOF", primary.network.announce, str(primary.port)))
    return commands


def check_takeover(desired: Desired, observed: Observed) -> None:
    """Raises ``RefusedError`` if the deployment cannot be taken over."""
    spec = desired.spec
    if not observed.adopted:
        return
    if spec.mode == "cluster":
        hint = "the Cluster keeps running unchanged, and you can use redkeep check and redkeep status"
        raise _refused("a Cluster cannot be taken over yet", spec.name, hint)
    if any(n.network.tls for n in desired.nodes):
        raise _refused("TLS cannot be turned on during a takeover", spec.name, "write tls: false")
    if extra := [n.name for n in desired.leaving if n.host not in desired.lost_hosts]:
        names = ", ".join(extra)
        raise _refused(
            f"more servers run than the deployment file has: {names}",
            spec.name,
            "correct the keys `replicas` and `sentinels` in the deployment file",
        )
    for node in (n for n in desired.nodes if n.name in observed.adopted):
        view = observed.nodes[node.name]
        if isinstance(view, Unreachable):
            raise _refused(
                f"cannot authenticate: {view.reason}",
                node.name,
                "set REDKEEP_PASSWORD to the server's password",
            )
        if why := "; ".join(_takeover_obstacles(spec, node, view, observed.adopted[node.name].supervisor)):
            raise _refused(why, node.name, "correct this, then run the command again")
    if undecided := [name for name, unlisted in _exposed_commands(desired, observed).items() if unlisted]:
        names = ", ".join(undecided)
        raise _refused(
            f"rename-command hides {names.upper()}, but Redkeep's servers have these commands",
            spec.name,
            f"write application: {{deny: [{names}]}}. Or, if applications may use them, {{allow: [{names}]}}",
        )
    primaries = [n.name for n in desired.servers if is_primary(observed, n)]
    if len(primaries) != 1:
        listing = ", ".join(primaries) or "none"
        raise _refused(
            f"exactly one server must be the primary, but found: {listing}",
            spec.name,
            "wait a minute until the Sentinels demote the former primary, then retry. Or see redkeep check",
        )


def _takeover_obstacles(spec: Spec, node: DesiredNode, view: NodeView, supervisor: str) -> Iterator[str]:
    if not supervisor.endswith(".service"):
        yield f"it is run by {supervisor or 'no service'}, and only systemd services can be replaced"
    if not view.engine.supports(Capability.SENTINEL_ACL):
        yield f"{view.engine} is too old: 6.2 or later is needed"
    if not view.acl or not (node.sentinel or view.config):
        yield "this Redis user is not allowed to run ACL and CONFIG, or rename-command hides them"
        return
    our_passwords = {line.split()[1]: {w for w in line.split() if w[0] == "#"} for line in node.acl}
    for _, name, *rules in map(str.split, view.acl):
        if name != APP and name in our_passwords and our_passwords[name].isdisjoint(rules):
            yield f"it has a user {name}, and Redkeep needs that name"
    if node.sentinel:
        if [e.name for e in view.monitored] != [spec.name]:
            names = ", ".join(e.name for e in view.monitored) or "nothing"
            yield f"it watches {names}, but the deployment file has `name: {spec.name}`"
    elif needs_no_password(APP, view.acl) != (spec.auth == "none"):
        yield "applications send no password: write `auth: none` and set the key `allow_from`, or set a password first"
    databases = int(node.settings.get("databases", "16"))
    used = [int(key[2:]) for key in view.info if key[:2] == "db" and key[2:].isdigit()]
    if used and max(used) >= databases:
        yield f"it has keys in db{max(used)}: write settings: {{databases: {max(used) + 1}}}"
    if any(key.startswith("module:") for key in view.info) or "module" in view.info:
        yield "it has modules, which cannot be taken over"
    if view.info.get("rdb_last_bgsave_status", "ok") != "ok":
        yield "it cannot write its data to disk (see its log)"


def application_notes(desired: Desired, observed: Observed) -> Iterator[str]:
    """Yields the effects of the takeover on applications, and on jobs that use their password."""
    old = [
        (n, v) for n in desired.servers if n.name in observed.adopted and (v := observed.views.get(n.name))
    ]
    if not old:
        return
    for node, _ in old:
        if is_primary(observed, node):
            yield from _downtime_notes(desired, observed, node)
    if refused := _refused_commands(desired, old):
        yield (
            f"these commands were used since the servers started, and will be refused: {', '.join(sorted(refused))}"
        )
    if allowable := sorted(word for word in refused if not alternative_to(word)):
        yield f"to allow such a command, add to the deployment file: application: {{allow: [{', '.join(allowable)}]}}"
    if hidden := _exposed_commands(desired, observed):
        yield f"rename-command no longer hides {', '.join(hidden).upper()} from applications"
    yield "CONFIG, SLOWLOG and other admin commands will be refused, also in scripts and monitoring"
    for folder, data in {view.config.get("dir"): node.paths.data for node, view in old}.items():
        yield f"the data moves to {data}, and {folder} keeps an old copy: change jobs that read files there"


def _refused_commands(desired: Desired, old: Iterable[tuple[DesiredNode, NodeView]]) -> set[str]:
    """Returns the commands that applications used on the old servers, and that are denied after the takeover."""
    denied = set()
    for _, view in old:
        used = {key.removeprefix("cmdstat_") for key in view.info if key.startswith("cmdstat_")}
        rights = allowed_commands(desired.spec.application.rules(view.engine), view.engine)
        denied |= used & (allowed_commands(["+@all"], view.engine) - rights)
    return {word for word in denied - _REDKEEP_COMMANDS if word.split("|")[0] not in _ADMIN_COMMANDS}


def _exposed_commands(desired: Desired, observed: Observed) -> dict[str, bool]:
    """Finds the commands that ``rename-command`` hides now and that applications can use after the takeover.

    Returns command -> whether the user must still decide: the deployment file could deny it, but does not mention it.
    """
    exposed = {}
    application = desired.spec.application
    for node in desired.servers:
        process, view = observed.adopted.get(node.name), observed.views.get(node.name)
        if process is None or view is None:
            continue
        rights = allowed_commands(application.rules(view.engine), view.engine)
        can_deny = view.engine.supports(Capability.ACL_SUBCOMMANDS)
        for line in (process.settings or {}).get("rename-command", ()):
            name = line.lower().partition(" ")[0]
            if commands_in(name, view.engine) & rights:
                exposed[name] = can_deny and name not in application.allow
    return exposed


def _downtime_notes(desired: Desired, observed: Observed, node: DesiredNode) -> Iterator[str]:
    address = f"{node.network.for_clients}:{node.port}"
    if not desired.sentinels:
        yield f"{address} does not answer while it starts again with its data"
        return
    yield (
        "applications that use Sentinel reconnect twice, once for each switchover. Those that have the address "
        f"{address} in their settings cannot write while that server is replaced"
    )
    announced = {
        f"{entry.address.host}:{entry.address.port}"
        for n in desired.sentinels
        if (view := observed.views.get(n.name))
        for entry in view.monitored
    }
    if wrong := sorted(announced - {address}):
        yield f"the Sentinels send applications to {address}, and no longer to {', '.join(wrong)}"


def _refused(what: str, where: str, hint: str) -> RefusedError:
    return RefusedError(f"{what}; nothing was changed", where=where, next=hint)
