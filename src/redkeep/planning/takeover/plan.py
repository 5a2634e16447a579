"""Plans the takeover of a deployment that was set up by hand. Hosts, ports, data and passwords stay the same.

An *old* node is one that Redkeep has not replaced yet (``Observed.adopted``). The other files here examine such nodes.

First, Redkeep's users are added to every server and Sentinel, or the nodes share one login (``sharedlogin.py``).
Old and new nodes can then authenticate to each other, so failover works throughout. Next, the nodes are replaced one by
one (``run/steps/takeover.py``): Sentinels, all replicas, then each primary after a switchover. With Sentinels, the
original primary finally gets its role back, since applications might use its address.
"""

from __future__ import annotations

import posixpath
import re
from collections.abc import Iterable, Iterator
from dataclasses import replace

from redkeep.errors import RefusedError
from redkeep.messages import joined, tr
from redkeep.messages.lists import listed
from redkeep.model.advice import Run
from redkeep.model.datafiles.unloadedkeys import unloaded_files
from redkeep.model.deploymentfile.application import alternative_to
from redkeep.model.deploymentfile.editing import entry_line
from redkeep.model.engine.commands import allowed_commands, commands_in
from redkeep.model.engine.process import ProcessFacts
from redkeep.model.engine.serverdefaults import with_usual_names
from redkeep.model.engine.versions import Capability, Engine, Version
from redkeep.model.migrate.oldlogin import USER_VARIABLE
from redkeep.model.network.privateranges import is_loopback
from redkeep.model.plan import Step
from redkeep.model.slots import SLOTS
from redkeep.model.topology import ClusterView, HostFacts, NodeView, Observed, Unreachable
from redkeep.planning.desired import Desired, DesiredNode
from redkeep.planning.engine.upgrade import check_upgrade
from redkeep.planning.failover.switchover import PrimaryChange, is_primary, replicas_of, switchover_step
from redkeep.planning.hostfiles.acl import APP, is_account, needs_no_password
from redkeep.planning.hostfiles.aclchanges import acl_changes, unmanaged_users
from redkeep.planning.restarts.rolling import rolling_restart
from redkeep.planning.takeover.differences import setting_differences
from redkeep.planning.takeover.members import listens_on
from redkeep.planning.takeover.obstacles import (
    IN_CONTAINER,
    cannot_take_over,
    leave_supervisor,
    obstacles,
)
from redkeep.planning.takeover.peeraddresses import check_peer_addresses
from redkeep.planning.takeover.sharedlogin import needs_shared_login, predates_users, with_all_rights
from redkeep.planning.takeover.sockets import socket_problem
from redkeep.planning.takeover.users import old_users

#: The copy of an old node's configuration file, in the new node's folder.
ORIGINAL_CONFIG = "before-takeover.conf"
#: Settings that an old server needs to replicate from a Redkeep server and to announce the planned address.
_LOGIN_SETTINGS = ("masteruser", "masterauth")
_ADDRESS_SETTINGS = ("replica-announce-ip", "replica-announce-port")
#: Commands in INFO commandstats that come from replicas, Sentinels and operators, not from applications.
_ADMIN_COMMANDS = frozenset(
    ("acl", "config", "replconf", "psync", "sync", "slaveof", "replicaof", "shutdown", "debug", "monitor", "failover",
     "cluster")
)  # fmt: skip

#: Commands that ``redkeep init`` and ``check`` send (``wire/nodedetails.py``). Up to 6.2, INFO omits subcommands.
_REDKEEP_COMMANDS = frozenset(
    ("slowlog|get", "latency|latest", "module|list", "slowlog", "latency", "module", "memory")
)


def takeover_steps(desired: Desired, observed: Observed) -> Iterator[Step]:
    """Yields the remaining steps until Redkeep manages all nodes."""
    if len(desired.nodes) > 1 and any(preparation_commands(desired, observed, n) for n in desired.nodes):
        yield Step(
            "settings", "add-users", "", why=tr("old and new servers must be able to log in to each other")
        )
    reasons = {name: _reason(process) for name, process in observed.adopted.items()}
    yield from (
        n.step("restart", "take-over", reasons[n.name]) for n in desired.sentinels if n.name in reasons
    )
    old = [n for n in desired.servers if n.name in reasons]
    outdated = outdated_replicas(desired, observed)
    for node in sorted(old, key=lambda n: n.name not in outdated):
        if not is_primary(observed, node):
            yield node.step("restart", "take-over", reasons[node.name])
    for node in (n for n in old if is_primary(observed, n)):
        if restarts_in_place(desired, observed, node):
            yield node.step("restart", "take-over", reasons[node.name])
            continue
        *switchovers, restart = rolling_restart(desired, observed, {node.name: reasons[node.name]})
        yield from switchovers
        yield replace(restart, action="take-over")
        # Once the original primary is replaced, this step can no longer be planned. So ``apply`` stores it in advance
        # as an unfinished switchover: see final_switchover.
        if desired.sentinels and switchovers:
            why = tr("the original primary gets its role back")
            yield replace(
                switchover_step(desired, switchovers[0].args["to"], node.name, why), stage="restart"
            )


def _reason(process: ProcessFacts) -> str:
    return tr(
        "Redkeep's service replaces {supervisor}",
        supervisor=process.supervisor or tr("a process without a service"),
    )


def restarts_in_place(desired: Desired, observed: Observed, primary: DesiredNode) -> bool:
    """Whether this old primary is replaced without a switchover. One with Sentinels needs CLIENT PAUSE WRITE."""
    if desired.spec.mode == "standalone" or not desired.spec.replicas:
        return True
    return bool(desired.sentinels) and not observed.views[primary.name].engine.supports(
        Capability.PAUSE_WRITES
    )


def _is_upgrade(old: Engine, new: Engine) -> bool:
    return old.flavor != new.flavor or (old.version.major, old.version.minor) < (
        new.version.major,
        new.version.minor,
    )


def outdated_replicas(desired: Desired, observed: Observed) -> set[str]:
    """Returns the old replicas of a newer primary. Their data is not used, whatever their offset says.

    Such a replica skips the commands that it does not know: Redis 7 sends every SET with an expiry as SET ... PXAT.
    """
    return {
        replica.name
        for primary in desired.servers
        if is_primary(observed, primary)
        for replica in replicas_of(desired, observed, primary)
        if replica.name in observed.adopted
        and _is_upgrade(observed.views[replica.name].engine, observed.views[primary.name].engine)
    }


def final_switchover(desired: Desired, observed: Observed) -> PrimaryChange | None:
    """Returns the switchover that will give the original primary its role back; ``None`` without Sentinels.

    A primary that restarts in place needs it only if the Sentinels promote a replica meanwhile.
    """
    others = [n.name for n in desired.servers if not is_primary(observed, n)]
    for node in desired.servers:
        is_old_primary = node.name in observed.adopted and is_primary(observed, node)
        if desired.sentinels and others and is_old_primary:
            return PrimaryChange(node.shard, others[0], node.name)
    return None


def preparation_commands(desired: Desired, observed: Observed, node: DesiredNode) -> list[tuple[str, ...]]:
    """Returns the commands that prepare an old node.

    The caller must run the ACL commands first, on all nodes, and the REPLICAOF and CLIENT commands last.
    """
    view = observed.views.get(node.name)
    if node.name not in observed.adopted or view is None:
        return []
    shared_login = needs_shared_login(observed)
    wanted = (
        () if predates_users(view) else (u for u in node.acl if u.split()[1] != APP and not is_account(u))
    )
    if _is_upgrade(view.engine, node.engine):  # the old version refuses rules for commands that it lacks
        wanted = (with_all_rights((line,))[0] for line in wanted)
    commands = [("ACL", "SETUSER", *line.split()) for line in acl_changes(wanted, view.acl, view.engine)]
    if node.sentinel:
        if view.announce != node.network.announce and not predates_users(view):
            commands.append(("SENTINEL", "CONFIG", "SET", "announce-ip", node.network.announce))
        return commands
    names = (*(() if shared_login else _LOGIN_SETTINGS), *(() if view.cluster else _ADDRESS_SETTINGS))
    current = with_usual_names(view.config)
    commands += [("CONFIG", "SET", k, node.settings[k]) for k in names if current.get(k) != node.settings[k]]
    if view.cluster:
        return commands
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
    for name, process in observed.adopted.items():
        reasons = list(_supervisor_obstacles(process))
        if old := observed.views.get(name):
            # ``find_members`` has checked the Cluster's shape. After a switchover, nodes list it wrongly for a while.
            reasons += obstacles(replace(old, cluster=None), old.module_names)
        if reasons:
            only_supervised = (
                len(reasons) == 1
                and process.supervisor != "container"
                and any(_supervisor_obstacles(process))
            )
            step = leave_supervisor(process) if only_supervised else ""
            raise cannot_take_over(spec, observed.views, name, "; ".join(dict.fromkeys(reasons)), step)
    if any(n.network.tls for n in desired.nodes):
        raise _refused(tr("TLS cannot be turned on during a takeover"), spec.name, tr("write tls: false"))
    if not spec.application.enabled:
        _require_default_off(desired, observed)
    if extra := [n.name for n in desired.leaving if n.host not in desired.lost_hosts]:
        names = ", ".join(extra)
        raise _refused(
            tr("more servers run than the deployment file has: {names}", names=names),
            spec.name,
            tr("correct the keys `replicas` and `sentinels` in the deployment file"),
        )
    for node in (n for n in desired.nodes if n.name in observed.adopted):
        view = observed.nodes[node.name]
        if isinstance(view, Unreachable):
            raise cannot_log_in(node.name, view)
        if why := joined("; ", _problems(desired, observed, node, view)):
            raise _refused(why, node.name, tr("correct this, then run the command again"))
        if bound := observed.adopted[node.name].starters.bound_by:
            raise _refused(
                tr(
                    "{services} would not run without the old service, which Redkeep replaces",
                    services=listed(bound),
                ),
                node.host,
                tr(
                    "change BindsTo= or Requisite= to Requires= with: systemctl edit --full {service}",
                    service=bound[0],
                ),
            )
    check_peer_addresses(desired, observed)
    if undecided := [name for name, unlisted in _exposed_commands(desired, observed).items() if unlisted]:
        names = ", ".join(undecided)
        raise _refused(
            tr(
                "rename-command hides {names}, but Redkeep's servers have these commands", names=names.upper()
            ),
            spec.name,
            tr(
                "write application: {{deny: [{names}]}}. Or, if applications may use them, {{allow: [{names}]}}",
                names=names,
            ),
        )
    if all(
        host.engine for host in desired.hosts.values()
    ):  # otherwise ``apply`` checks after the installation
        check_upgrade(desired, observed)
    primaries = [n.name for n in desired.servers if is_primary(observed, n)]
    if len(primaries) != 1 and spec.mode != "cluster":
        listing = ", ".join(primaries) or tr("none")
        raise _refused(
            tr("exactly one server must be the primary, but found: {listing}", listing=listing),
            spec.name,
            tr(
                "wait a minute until the Sentinels demote the former primary, then retry. Or see {check}",
                check=Run("check"),
            ),
        )


def _require_default_off(desired: Desired, observed: Observed) -> None:
    """For a file that switches the user ``default`` off. Applications that use it must not be locked out on the way."""
    for name, view in ((n, v) for n, v in observed.views.items() if n in observed.adopted):
        if view.role != "sentinel" and predates_users(view):
            hint = tr(
                "switch that user on, and remove `enabled: false` from `application`, until the takeover has ended"
            )
            raise _refused(
                tr("a takeover of {engine} needs the user default", engine=view.engine.name), name, hint
            )
        if has_default_off(view) or (view.role == "sentinel" and desired.spec.sentinel_auth == "none"):
            continue
        hint = tr(
            "switch it off there, or remove `enabled: false` from `application` until the takeover has ended"
        )
        raise _refused(
            tr("its user default is on, but the deployment file switches that user off"), name, hint
        )


def has_default_off(view: NodeView) -> bool:
    return any(words[1] == APP and "off" in words for words in map(str.split, view.acl))


def cannot_log_in(name: str, view: Unreachable) -> RefusedError:
    return _refused(
        tr("cannot authenticate: {reason}", reason=view.reason),
        name,
        tr(
            "set REDKEEP_PASSWORD to the server's password. If its user default is off, write "
            "`application: {{enabled: false}}`, and also set {variable} to a user with all rights",
            variable=USER_VARIABLE,
        ),
    )


def _supervisor_obstacles(process: ProcessFacts) -> Iterator[str]:
    if process.supervisor == "container":
        yield IN_CONTAINER
    elif process.supervisor and not process.supervisor.endswith(".service"):
        yield tr("it is run by {supervisor}, which would start it again", supervisor=process.supervisor)


def _problems(desired: Desired, observed: Observed, node: DesiredNode, view: NodeView) -> Iterator[str]:
    """Yields what the user must correct, on the server or in the deployment file."""
    spec, facts = desired.spec, observed.facts.get(node.host)
    if not node.sentinel and bool(view.cluster) != (spec.mode == "cluster"):
        if view.cluster:
            yield tr("it is a Cluster node, but the deployment file has `mode: {mode}`", mode=spec.mode)
        else:
            yield tr("it is not a Cluster node, but the deployment file has `mode: {mode}`", mode=spec.mode)
    elif view.cluster:
        yield from _cluster_problems(observed, view.cluster)
    elif len(desired.nodes) > 1 and facts and not _is_reachable(facts, node):
        yield tr(
            "it does not listen on {address}, where the new servers connect to it: add this address to "
            "its `bind`. Or, if all nodes are on one host, run Redkeep there with `hosts: [local]`",
            address=node.network.bind[0],
        )
    if view.cluster and (problem := bus_problem(view.engine, node.engine)):
        yield problem
    if problem := socket_problem(spec, view, observed.adopted[node.name].socket):
        yield problem
    # ``node.acl`` also has the old server's own users, which stay as they are. These may have no password.
    ours = {*node.acl} - {*unmanaged_users(node.acl)}
    our_passwords = {line.split()[1]: {w for w in line.split() if w[0] == "#"} for line in ours}
    for _, name, *rules in map(str.split, view.acl):
        if (
            name not in (APP, *spec.accounts)
            and name in our_passwords
            and our_passwords[name].isdisjoint(rules)
        ):
            yield tr("it has a user {name}, and Redkeep needs that name", name=name)
    if node.sentinel:
        if [e.name for e in view.monitored] != [spec.name]:
            names = ", ".join(e.name for e in view.monitored) or tr("nothing")
            yield tr(
                "it watches {names}, but the deployment file has `name: {deployment}`",
                names=names,
                deployment=spec.name,
            )
    elif is_passwordless(view) and spec.clients == "public":
        yield tr(
            "applications send no password, and that is not allowed at a public address: set a password first. Or, if "
            "all are in its network, write `clients: private`, `auth: none` and the key `allow_from`"
        )
    elif is_passwordless(view) and spec.auth != "none":
        yield tr(
            "applications send no password: write `auth: none` and set the key `allow_from`, or set a password first"
        )
    elif spec.auth == "none" and not is_passwordless(view):
        yield tr("it has a password, but the deployment file has `auth: none`")
    databases = int(node.settings.get("databases", "16"))
    used = view.used_databases
    if used and max(used) >= databases:
        yield tr(
            "it has keys in db{database}: write settings: {{databases: {number}}}",
            database=max(used),
            number=max(used) + 1,
        )
    if view.info.get("rdb_last_bgsave_status", "ok") != "ok":
        yield tr("it cannot write its data to disk (see its log)")
    elif (folder := observed.adopted[node.name].data_folder) and folder.is_read_only:
        yield tr(
            "it cannot save its data, because it may not write to {folder}: correct the rights, or its `dir`. A restart "
            "loses its keys, so first copy them with: redis-cli -p {port} --rdb dump.rdb",
            port=node.port,
            folder=view.config.get("dir", "."),
        )


def bus_problem(old: Engine, new: Engine) -> str:
    """Says why these versions cannot be in one Cluster; empty if they can.

    Some releases send extensions on the Cluster bus, and versions before 7.0 drop such messages (Redis pull request 13465).
    """
    ranges = ((Version(7, 2), Version(7, 2, 6)), (Version(7, 4), Version(7, 4, 2)))
    if old.version < Version(7, 0) and new.flavor == "redis" and any(a <= new.version < b for a, b in ranges):
        return tr(
            "{old} does not understand the Cluster bus of {new}: write engine: {{source: bundled}}",
            old=old.name,
            new=new.name,
        )
    return ""


def is_passwordless(view: NodeView) -> bool:
    if has_default_off(view):
        return False
    return needs_no_password(APP, view.acl) if view.acl else view.config.get("requirepass") == ""


def _is_reachable(facts: HostFacts, node: DesiredNode) -> bool:
    is_known = any(s.port == node.port for s in facts.listeners)
    return not is_known or listens_on(facts, node.port, node.network.bind[0])


def _cluster_problems(observed: Observed, cluster: ClusterView) -> Iterator[str]:
    members = {view.cluster.my_id for view in observed.views.values() if view.cluster}
    # An entry without an address and slots is the old ID of a node, which ``apply`` removes later.
    others = [n for n in cluster.nodes if n.id not in members and (n.slots or "noaddr" not in n.flags)]
    if others:
        yield tr(
            "its Cluster also has {others}. Start such a node if it is down, add its host "
            "to the deployment file, or remove it with CLUSTER FORGET if it has no slots",
            others=listed(n.address for n in others),
        )
    if cluster.me.migrating or cluster.me.importing or cluster.slots_assigned != SLOTS:
        yield tr(
            "its Cluster has hash slots that are being moved or have no owner: see {check}",
            check=Run("check"),
        )


def kept_folder(node: DesiredNode, view: NodeView) -> str:
    """Where an old server's files are kept before it saves. A server that has started again might have other files."""
    run = re.sub(r"\W", "", view.run_id)[:8]
    return posixpath.join(view.config.get("dir", ""), f"before-takeover-{node.port}-{run}")


def application_notes(desired: Desired, observed: Observed) -> Iterator[str]:
    """Yields the effects of the takeover on applications, and on jobs that use their password."""
    old = [
        (n, v) for n in desired.servers if n.name in observed.adopted and (v := observed.views.get(n.name))
    ]
    if not old:
        return
    for node, view in old:
        if files := unloaded_files(view, observed.adopted[node.name]):
            yield tr(
                "{node} has not loaded {files}, so that data is not taken over. To load it first, see {explain}",
                node=node.name,
                files=listed(posixpath.join(view.config.get("dir", ""), file.name) for file in files),
                explain=Run("explain", "data-not-loaded"),
            )
    for engine, new in dict.fromkeys((v.engine, n.engine) for n, v in old if _is_upgrade(v.engine, n.engine)):
        yield tr(
            "{engine} is upgraded to {new}. Once a new server is a primary, there is no way back to "
            "{engine}: only the old data folders, without later writes, still work with it",
            engine=engine.name,
            new=new.name,
        )
    for node, _ in old:
        if is_primary(observed, node):
            yield from _downtime_notes(desired, observed, node)
    if refused := _refused_commands(desired, old):
        yield tr(
            "these commands were used since the servers started, and will be refused: {refused}",
            refused=", ".join(sorted(refused)),
        )
    if allowable := sorted(word for word in refused if not alternative_to(word)):
        yield tr(
            "to allow such a command, add to the deployment file: application: {{allow: [{allowable}]}}",
            allowable=", ".join(allowable),
        )
    if hidden := _exposed_commands(desired, observed):
        yield tr(
            "rename-command no longer hides {commands} from applications", commands=", ".join(hidden).upper()
        )
    yield tr("CONFIG, SLOWLOG and other admin commands will be refused, also in scripts and monitoring")
    yield tr(
        "cached Lua scripts are gone: EVALSHA answers NOSCRIPT until the application loads the script again"
    )
    folders = listed(dict.fromkeys(view.config.get("dir", tr("its folder")) for _, view in old), 3)
    data = listed(dict.fromkeys(node.paths.data for node, _ in old), 1)
    yield tr(
        "the data moves to {data}, and {folders} keeps an old copy: change jobs that read files there",
        data=data,
        folders=folders,
    )
    yield tr(
        "each old server saves over its snapshot when it stops. Before that, its data files are kept in {folders}",
        folders=listed((kept_folder(node, view) for node, view in old), 3),
    )
    yield from setting_differences(desired, observed)
    yield from _starter_notes(desired, observed)


def user_notes(desired: Desired, observed: Observed) -> Iterator[str]:
    """Yields a note for each user of the old servers that the deployment file does not turn into an account."""
    notes = {}
    for node, view in desired.answering_servers(observed):
        lines = view.acl if node.name in observed.adopted else ()
        for user in old_users(lines, view.engine, node.engine, sentinels=bool(desired.sentinels)):
            if user.account:
                line = entry_line(("accounts", user.name), user.account)
                notes[user.name] = tr(
                    "the user {name} stays as it is. To make it an account, write {line}",
                    name=user.name,
                    line=line,
                )
            else:
                notes[user.name] = tr(
                    "the user {name} stays as it is, and is no account: {reason}",
                    name=user.name,
                    reason=user.difference,
                )
            if any(line.split()[1] == user.name and {"on", "nopass"} <= {*line.split()} for line in lines):
                notes[user.name] += tr(". Everyone who can connect to a server can log in with that name")
    yield from (note for name, note in notes.items() if name not in desired.spec.accounts)


def _starter_notes(desired: Desired, observed: Observed) -> Iterator[str]:
    """Yields what is disabled, so that no old server starts at the next boot, and what the user must look at."""
    starters = {name: process.starters for name, process in observed.adopted.items()}
    disabled = dict.fromkeys(str(item) for s in starters.values() for item in (*s.units, *s.lines))
    if disabled:
        yield tr("Redkeep disables what starts the old servers: {disabled}", disabled=listed(disabled, 12))
    if dependents := dict.fromkeys(name for s in starters.values() for name in s.required_by):
        yield tr(
            "services that require the old service go on running, and still start at boot: {dependents}",
            dependents=listed(dependents, 12),
        )
    own_files = [n for n in desired.nodes if n.name in starters and starters[n.name].own_config]
    if copies := dict.fromkeys(f"{node.paths.folder}/{ORIGINAL_CONFIG}" for node in own_files):
        yield tr(
            "each old configuration file may be rewritten (CONFIG REWRITE), and gets a last line with which no script "
            "or panel can start the old server. The original is kept as {copies}",
            copies=listed(copies, 1),
        )
    if unclear := dict.fromkeys(str(line) for s in starters.values() for line in s.unclear):
        yield tr(
            "Redkeep cannot tell which server these commands start: {unclear}. It disables them "
            "with the last old server of their host, unless other servers run there",
            unclear=listed(unclear, 12),
        )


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
    cluster = observed.views[node.name].cluster
    if restarts_in_place(desired, observed, node):
        limit = tr(", or until the Sentinels have promoted a replica") if desired.sentinels else ""
        yield tr(
            "{address} does not answer while it starts again with its data{limit}",
            address=address,
            limit=limit,
        )
    elif cluster:
        yield tr(
            "in each shard, a replica becomes the primary: writes pause for a moment, and clients are redirected"
        )
    else:
        yield tr(
            "applications that use Sentinel reconnect twice, once for each switchover. Those that have the address "
            "{address} in their settings cannot write while that server is replaced",
            address=address,
        )
    if cluster and cluster.me.address.host not in ("", node.network.for_clients):
        yield tr(
            "the Cluster sends applications to {address}, and no longer to {before}. "
            "Lettuce follows only if its topology refresh is on",
            address=node.network.for_clients,
            before=cluster.me.address.host,
        )
    announced = {
        f"{entry.address.host}:{entry.address.port}"
        for n in desired.sentinels
        if (view := observed.views.get(n.name))
        for entry in view.monitored
    }
    if wrong := sorted(announced - {address}):
        yield tr(
            "the Sentinels send applications to {address}, and no longer to {before}",
            address=address,
            before=", ".join(wrong),
        )


def _refused(what: str, where: str, hint: str) -> RefusedError:
    return RefusedError(tr("{what}; nothing was changed", what=what), where=where, next=hint)
