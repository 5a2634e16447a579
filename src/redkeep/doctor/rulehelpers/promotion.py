"""Which replicas Sentinel and Cluster can promote, and what prevents a promotion."""

from __future__ import annotations

from collections.abc import Sequence
from functools import partial

from redkeep.doctor.rulehelpers.commands import (
    cli,
    command_renames,
    config_file_of,
    save_role_commands,
    set_now,
)
from redkeep.doctor.rulehelpers.dataloss import newest_copy
from redkeep.doctor.rulehelpers.logins import missing_rights_fix, missing_sentinel_rights, refused_sentinels
from redkeep.doctor.rulehelpers.sentinelfixes import failover_fix, repoint_fix, sentinel_password_fix
from redkeep.doctor.rulehelpers.sentinelgroups import SentinelAndEntry
from redkeep.doctor.rulehelpers.timeouts import down_after_ms, node_timeout_ms
from redkeep.messages import tr
from redkeep.messages.lists import listed
from redkeep.messages.text import Command
from redkeep.model.advice import Run
from redkeep.model.doctor.checkup import Checkup, Node, number
from redkeep.model.grouping import by_key
from redkeep.model.topology import ClusterView, SentinelEntry
from redkeep.model.values import Value
from redkeep.planning.failover.quorum import votes
from redkeep.planning.health.writewarnings import failed_saves

#: Sentinel ignores a replica whose link is down for longer than ten times down-after-milliseconds (sentinel.c).
_MAX_LINK_DOWN_FACTOR = 10


class Ineligible(Value):
    """Why a replica cannot be promoted. If one ``setting`` is the cause, ``value`` is the value that fixes it."""

    evidence: str
    setting: str = ""
    value: str = ""
    #: whether all Sentinels regard the replica as down
    seems_down: bool = False
    #: what to do about that, if the cause is known
    advice: str = ""


def why_ineligible(checkup: Checkup, primary: Node, node: Node) -> Ineligible | None:
    """Returns why this replica would not be promoted, or ``None`` if no reason is known."""
    if node.live_view and node.live_view.is_barred_by_host:
        if not node.live_view.link_up:
            return Ineligible(
                tr("it may lack confirmed writes, and stays out of elections until it has synced")
            )
    elif node.cluster:
        return _ineligible_in_cluster(node, node.cluster)
    elif node.info.get("slave_priority") == "0":
        name = _setting_name(node, "replica-priority")
        return Ineligible("replica-priority 0 (INFO replication)", name, "100")
    entries = [entry for _, entry in checkup.sentinels_of(primary)]
    if not entries:
        return None
    replica_entries = [
        [p for p in entry.replica_details if checkup.at(p.address) is node] for entry in entries
    ]
    if all(peers and all("s_down" in peer.flags for peer in peers) for peers in replica_entries):
        advice = ""
        if node.live_view and failed_saves(node.live_view):  # it answers their PING with MISCONF
            advice = tr("first let {node} save again (see persistence-failing)", node=node)
        return Ineligible(f"s_down (SENTINEL REPLICAS {entries[0].name})", seems_down=True, advice=advice)
    return _link_down_too_long(node, max(map(down_after_ms, entries)) * _MAX_LINK_DOWN_FACTOR)


def _ineligible_in_cluster(node: Node, view: ClusterView) -> Ineligible | None:
    name = _setting_name(node, "cluster-replica-no-failover")
    if node.setting(name) == "yes":
        return Ineligible(f"{name} yes (CONFIG GET)", name, "no")
    if "nofailover" in view.me.flags:
        return Ineligible(tr("flag nofailover (CLUSTER NODES)"), name, "no")
    # both settings are 10 by default
    factor = number(node.setting(_setting_name(node, "cluster-replica-validity-factor")), 10)
    ping_ms = number(node.setting("repl-ping-replica-period"), 10) * 1000
    return _link_down_too_long(node, node_timeout_ms(node) * factor + ping_ms) if factor else None


def _setting_name(node: Node, name: str) -> str:
    """Returns this server's name for the setting. Older servers have ``slave`` in place of ``replica``."""
    old = name.replace("replica", "slave")
    return old if node.setting(name) is None and node.setting(old) is not None else name


def _link_down_too_long(node: Node, allowed_ms: int) -> Ineligible | None:
    """Returns a reason if the replication link has been down for too long, or was never up."""
    view, since = node.live_view, node.info.get("master_link_down_since_seconds")
    if view is None or view.link_up or view.syncing or not since:
        return None
    seconds = number(since)
    if seconds < 0 and view.keys:
        return Ineligible(
            tr(
                "it has {keys} keys, but has had no link to the primary since its own start "
                "(master_link_down_since_seconds -1)",
                keys=view.keys,
            )
        )
    if seconds < 0:
        return Ineligible(tr("it never completed a sync (master_link_down_since_seconds -1)"))
    if seconds * 1000 <= allowed_ms:
        return None
    return Ineligible(
        tr(
            "its link has been down for {seconds} s, and the limit is {limit} s",
            seconds=seconds,
            limit=allowed_ms // 1000,
        )
    )


#: Commands in the transaction that a Sentinel sends to change a server's role (sentinelSendReplicaOf in sentinel.c).
_ROLE_CHANGE_COMMANDS = ("multi", "slaveof", "config", "client", "exec")

#: Time that a Sentinel needs to refresh the replicas' INFO and choose one, while the primary is down.
_CHOOSE_REPLICA_S = 2


class Obstacle(Value):
    """Why Sentinels fail to promote a replica, and the fix."""

    evidence: str
    fix: tuple[str, ...]


def sentinels_in_tilt(checkup: Checkup) -> dict[str, list[Node]]:
    """Returns the Sentinels in TILT mode for each primary name, if too few other Sentinels are left for a failover."""
    tilted = by_key((e.name, node) for node, e in checkup.monitored if node.info.get("sentinel_tilt") == "1")
    blocked = {}
    for _, entry in checkup.monitored:
        up, _, needed = votes(entry)
        if entry.name in tilted and up - len(tilted[entry.name]) < needed:
            blocked[entry.name] = tilted[entry.name]
    return blocked


def renamed_commands(checkup: Checkup, node: Node) -> list[str]:
    """Returns the failover commands that the server has renamed or removed, and that no Sentinel has renamed too."""
    if node.details.commands is None:
        return []
    configured = {
        words[2].lower()
        for sentinel, _ in checkup.sentinels
        for line in sentinel.file_values("sentinel")
        if (words := line.split())[0] == "rename-command" and len(words) > 2
    }
    return [
        name for name in _ROLE_CHANGE_COMMANDS if name not in node.details.commands and name not in configured
    ]


def renamed_sentinel_command(checkup: Checkup) -> Obstacle | None:
    """Returns an obstacle if Sentinels have renamed their own command SENTINEL, but still call it by the old name."""
    entries = [
        (node, name)
        for node, view in checkup.sentinels
        if "unknown command" in node.details.refused.get("sentinel", "")
        for name in view.monitored_addresses
        if not any(
            line.lower().startswith(f"rename-command {name.lower()} sentinel ")
            for line in node.file_values("sentinel")
        )
    ]
    if not entries:
        return None
    nodes = [node for node, _ in entries]
    new = command_renames(nodes).get("sentinel", "NEWNAME")
    file = config_file_of(nodes[0])
    fix = (
        tr(
            "tell every Sentinel the new name ({new}, from the line rename-command SENTINEL in {file}):",
            new=new,
            file=file,
        ),
        *(cli(checkup, node, new, "SET", name, "rename-command", "SENTINEL", new) for node, name in entries),
        tr(
            "if the name is empty, or your clients cannot use it, restore the command: {explain}",
            explain=Run("explain", "failover-blocked"),
        ),
    )
    return Obstacle(tr("no command SENTINEL on {nodes} (rename-command)", nodes=listed(nodes)), fix)


def promote_by_hand(
    checkup: Checkup, replica: Node, replicas: Sequence[Node], sentinels: Sequence[SentinelAndEntry] = ()
) -> tuple[str, ...]:
    """Returns commands that promote one of the replicas without a failover, and point the other nodes to it."""
    return (
        cli(checkup, replica, "REPLICAOF", "NO", "ONE"),
        *save_role_commands(checkup, replica),
        *repoint_fix(checkup, replica, (n for n in replicas if n is not replica), sentinels),
    )


def demote_advice(promoted: Node) -> str:
    return tr(
        "before the old primary starts again, write replicaof {host} {port} "
        "into its configuration file, or you will have two primaries",
        host=promoted.address.host,
        port=promoted.address.port,
    )


#: If a replica's link has been down for longer than this, its data might be much older than the primary's own files.
_RECENT_LINK_S = 300


def replace_primary_fix(checkup: Checkup, primary: Node) -> tuple[str, ...]:
    """Returns the steps that promote a replica in place of a primary that is running but unusable.

    Returns no steps if no replica has recent data, or if Redkeep manages the deployment.
    """
    replicas = [n for n, v in checkup.replicas if v.primary and checkup.at(v.primary) is primary]
    replica = newest_copy(
        n for n in replicas if 0 <= number(n.info.get("master_link_down_since_seconds")) <= _RECENT_LINK_S
    )
    if checkup.spec or replica is None:
        return ()
    if replica.cluster:
        # if the primary answers, omit FORCE: the primary then sends its last writes first
        force = () if primary.live_view else ("FORCE",)
        return (cli(checkup, replica, "CLUSTER", "FAILOVER", *force),)
    if sentinels := checkup.sentinels_of(primary):
        return failover_fix(checkup, *sentinels[0])
    return promote_and_repoint(checkup, replica, replicas)


def promote_and_repoint(checkup: Checkup, replica: Node, replicas: Sequence[Node]) -> tuple[str, ...]:
    """Returns all steps of a failover without Sentinels, including those for applications and the old primary."""
    commands = promote_by_hand(checkup, replica, replicas)
    return (
        *commands,
        tr("then point the applications to {address}", address=replica.address),
        demote_advice(replica),
    )


def promotion_obstacle(checkup: Checkup, node: Node, sentinel: Node, entry: SentinelEntry) -> Obstacle | None:
    """Returns what keeps the Sentinels from promoting the replica ``node``, or ``None``.

    The SENTINEL commands in the fix go to ``sentinel``. ``entry`` is that Sentinel's entry for the primary.
    """
    failover = cli(checkup, sentinel, "SENTINEL", "FAILOVER", entry.name)
    retried_failover = failover_fix(checkup, sentinel, entry)
    # if the server refuses the Sentinel's commands, the failover waits; REPLICAOF NO ONE completes it
    forced_failover = (failover, cli(checkup, node, "REPLICAOF", "NO", "ONE"))
    if missing := renamed_commands(checkup, node):
        return Obstacle(
            tr(
                "{node} has no command {commands} (rename-command)",
                node=node,
                commands=listed(missing).upper(),
            ),
            forced_failover,
        )
    for user, rights in missing_sentinel_rights(node).items():
        evidence = tr(
            "{node} refuses {rights} to {user}, the user of the Sentinels",
            node=node,
            rights=listed(rights),
            user=user,
        )
        return Obstacle(evidence, (*missing_rights_fix(checkup, node, user, rights), *forced_failover))
    refused = [r.sentinel for r in refused_sentinels(checkup) if r.server is node and r.name == entry.name]
    if refused:
        evidence = tr(
            "they cannot log in to {node} (last-ok-ping-reply of SENTINEL REPLICAS {name})",
            node=node,
            name=entry.name,
        )
        return Obstacle(
            evidence, (*sentinel_password_fix(checkup, refused, entry.name, node), *retried_failover)
        )
    reason = why_ineligible(checkup, checkup.at(entry.address) or node, node)
    if reason is None:
        return None
    if reason.setting:
        change = set_now(checkup, node, reason.setting, reason.value)
        return Obstacle(
            tr("{node} has {evidence}", node=node, evidence=reason.evidence), (change, *retried_failover)
        )
    if reason.seems_down:
        advice = reason.advice or tr(
            "allow the hosts of the Sentinels to connect to {address} (firewall, bind), then:",
            address=node.address,
        )
        evidence = tr("they regard {node} as down (SENTINEL REPLICAS {name})", node=node, name=entry.name)
        return Obstacle(evidence, (advice, *retried_failover))
    if (seconds := number(node.info.get("master_link_down_since_seconds"))) <= 0:
        return None
    set_down_after = partial(cli, checkup, sentinel, "SENTINEL", "SET", entry.name, "down-after-milliseconds")
    fix = (
        tr(
            "promoting this replica loses all writes since its link broke. To do so, raise down-after-milliseconds briefly:"
        ),
        set_down_after(str(seconds * 1000)),
        failover,
        Command(f"sleep {_CHOOSE_REPLICA_S}"),
        set_down_after(str(down_after_ms(entry))),
    )
    return Obstacle(
        tr("{node} lost its link too long ago: {evidence}", node=node, evidence=reason.evidence), fix
    )
