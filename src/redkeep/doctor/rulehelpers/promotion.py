"""Which replicas Sentinel and Cluster can promote, and what prevents a promotion."""

from __future__ import annotations

from collections.abc import Sequence

from redkeep.doctor.rulehelpers.commands import cli, file_of, new_names, save_role, save_users
from redkeep.doctor.rulehelpers.dataloss import newest_copy
from redkeep.doctor.rulehelpers.logins import missing_sentinel_rights, refused_sentinels
from redkeep.doctor.rulehelpers.sentinelfixes import follow_fix, sentinel_failover, sentinel_password_fix
from redkeep.model.checkup import Checkup, Node, number
from redkeep.model.finding import Command, listed
from redkeep.model.topology import NodeView, SentinelEntry
from redkeep.model.values import Value
from redkeep.planning.quorum import votes

#: Defaults of Redis and Valkey, used if CONFIG GET was refused.
_NODE_TIMEOUT_MS, _VALIDITY_FACTOR, _PING_PERIOD_S = 15_000, 10, 10

#: Sentinel ignores a replica whose link is down for longer than ten times down-after-milliseconds (sentinel.c).
_SENTINEL_FACTOR = 10


class Ineligible(Value):
    """Why a replica cannot be promoted. If one ``setting`` is the cause, ``value`` is the value that fixes it."""

    evidence: str
    setting: str = ""
    value: str = ""


def why_ineligible(checkup: Checkup, primary: Node, node: Node, view: NodeView) -> Ineligible | None:
    """Returns why this replica would not be promoted, or ``None`` if no reason is known."""
    return _in_cluster(node, view) if view.cluster else _with_sentinel(checkup, primary, node, view)


def _in_cluster(node: Node, view: NodeView) -> Ineligible | None:
    assert view.cluster is not None
    name = "cluster-replica-no-failover"
    if node.setting(name) is None and node.setting("cluster-slave-no-failover") is not None:
        name = "cluster-slave-no-failover"
    if node.setting(name) == "yes":
        return Ineligible(f"{name} yes (CONFIG GET)", name, "no")
    if "nofailover" in view.cluster.me.flags:
        return Ineligible("flag nofailover (CLUSTER NODES)", name, "no")
    old = node.setting("cluster-slave-validity-factor") or ""
    factor = number(node.setting("cluster-replica-validity-factor") or old, _VALIDITY_FACTOR)
    timeout = number(node.setting("cluster-node-timeout"), _NODE_TIMEOUT_MS)
    period = number(node.setting("repl-ping-replica-period"), _PING_PERIOD_S) * 1000
    return _stale_link(view, timeout * factor + period) if factor else None


def _with_sentinel(checkup: Checkup, primary: Node, node: Node, view: NodeView) -> Ineligible | None:
    if view.info.get("slave_priority") == "0":
        old = node.setting("replica-priority") is None and node.setting("slave-priority") is not None
        return Ineligible(
            "replica-priority 0 (INFO replication)", "slave-priority" if old else "replica-priority", "100"
        )
    entries = [
        (sentinel, entry)
        for sentinel, v in checkup.sentinels
        for entry in v.monitored
        if checkup.at(entry.address) is primary
    ]
    if not entries:
        return None
    down_after = max(number(e.settings.get("down-after-milliseconds"), 30_000) for _, e in entries)
    lines = [[w for w in entry.replica_details if checkup.at(w.address) is node] for _, entry in entries]
    if all(matches and all("s_down" in w.flags for w in matches) for matches in lines):
        return Ineligible(f"s_down (SENTINEL REPLICAS {entries[0][1].name})")
    return _stale_link(view, down_after * _SENTINEL_FACTOR)


def _stale_link(view: NodeView, allowed_ms: int) -> Ineligible | None:
    """Returns a reason if the replication link has been down for too long, or was never up."""
    since = view.info.get("master_link_down_since_seconds", "")
    if view.link_up or view.syncing or not since:
        return None
    seconds = number(since)
    if seconds < 0:
        return Ineligible("it never completed a sync (master_link_down_since_seconds -1)")
    if seconds * 1000 <= allowed_ms:
        return None
    return Ineligible(f"its link has been down for {seconds} s, and the limit is {allowed_ms // 1000} s")


#: Commands in the transaction that a Sentinel sends to change a server's role (sentinelSendReplicaOf in sentinel.c).
_ROLE_CHANGE = ("multi", "slaveof", "config", "client", "exec")

#: Time that a Sentinel needs to refresh the replicas' INFO and choose one, while the primary is down.
_INFO_SECONDS = 2


class Obstacle(Value):
    """Why Sentinels fail to promote a replica, and the fix."""

    evidence: str
    fix: tuple[str, ...]


def in_tilt(checkup: Checkup) -> dict[str, list[Node]]:
    """Returns primary name -> its Sentinels in TILT mode, if too few others are left for a failover."""
    blocked: dict[str, list[Node]] = {}
    for _, view in checkup.sentinels:
        for entry in view.monitored:
            watching = [(n, v) for n, v in checkup.sentinels if entry.name in {e.name for e in v.monitored}]
            tilted = [n for n, v in watching if v.info.get("sentinel_tilt") == "1"]
            up, _, needed = votes(entry)
            if tilted and up - len(tilted) < needed:
                blocked[entry.name] = tilted
    return blocked


def renamed_commands(checkup: Checkup, node: Node) -> list[str]:
    """Returns the failover commands that the server has renamed or removed, unless a Sentinel has the new name."""
    if node.details.commands is None:
        return []
    configured = {
        words[2].lower()
        for sentinel, _ in checkup.sentinels
        for line in ((sentinel.process and sentinel.process.settings) or {}).get("sentinel", ())
        if (words := line.split())[0] == "rename-command" and len(words) > 2
    }
    return [name for name in _ROLE_CHANGE if name not in node.details.commands and name not in configured]


def renamed_sentinel_command(checkup: Checkup) -> Obstacle | None:
    """Reports Sentinels whose SENTINEL command is renamed, unless they use the new name with each other."""
    entries = [
        (node, name)
        for node, view in checkup.sentinels
        if "unknown command" in node.details.refused.get("sentinel", "")
        for name in view.monitored_addresses
        if not any(
            line.lower().startswith(f"rename-command {name.lower()} sentinel ")
            for line in ((node.process and node.process.settings) or {}).get("sentinel", ())
        )
    ]
    if not entries:
        return None
    nodes = [node for node, _ in entries]
    new = new_names(nodes).get("sentinel", "NEWNAME")
    return Obstacle(
        f"no command SENTINEL on {listed(nodes)} (rename-command)",
        (
            f"tell every Sentinel the new name ({new}, from the line rename-command SENTINEL in {file_of(nodes[0])}):",
            *(
                cli(checkup, node, new, "SET", name, "rename-command", "SENTINEL", new)
                for node, name in entries
            ),
            "if the name is empty, or your clients cannot use it, restore the command: redkeep explain failover-blocked",
        ),
    )


def promote_by_hand(
    checkup: Checkup,
    replica: Node,
    replicas: Sequence[Node],
    watching: Sequence[tuple[Node, SentinelEntry]] = (),
) -> tuple[str, ...]:
    """Returns commands that promote one of the replicas without a failover, and point the other nodes to it."""
    return (
        cli(checkup, replica, "REPLICAOF", "NO", "ONE"),
        *save_role(checkup, replica),
        *follow_fix(checkup, replica, (n for n in replicas if n is not replica), watching),
    )


def demote_advice(new: Node) -> str:
    return (
        f"before the old primary starts again, write replicaof {new.address.host} {new.address.port} into its "
        "configuration file, or you will have two primaries"
    )


#: A replica that lost its link longer ago may have much older data than the primary's own files.
_RECENT_LINK_S = 300


def replace_primary(checkup: Checkup, primary: Node) -> tuple[str, ...]:
    """Returns the steps that replace a primary that runs but cannot work; none if no replica has recent data."""
    replicas = [n for n, v in checkup.replicas if v.primary and checkup.at(v.primary) is primary]
    replica = newest_copy(
        n
        for n in replicas
        if n.live_view
        and 0 <= number(n.live_view.info.get("master_link_down_since_seconds")) <= _RECENT_LINK_S
    )
    if checkup.spec or replica is None or replica.live_view is None:
        return ()
    if replica.live_view.cluster:
        # without FORCE, the primary first sends its last writes
        force = () if primary.live_view else ("FORCE",)
        return (cli(checkup, replica, "CLUSTER", "FAILOVER", *force),)
    for sentinel, view in checkup.sentinels:
        for entry in view.monitored:
            if checkup.at(entry.address) is primary:
                return sentinel_failover(checkup, sentinel, entry)
    return (
        *promote_by_hand(checkup, replica, replicas),
        f"then give the applications {replica.address}",
        demote_advice(replica),
    )


def obstacle(
    checkup: Checkup, primary: Node, node: Node, view: NodeView, sentinel: Node, entry: SentinelEntry
) -> Obstacle | None:
    """Returns what prevents the promotion of ``node``, if anything. The fix sends its commands to ``sentinel``."""
    by_hand = cli(checkup, sentinel, "SENTINEL", "FAILOVER", entry.name)
    # if the server refuses the Sentinel's commands, the failover waits; REPLICAOF NO ONE completes it
    at_once = (by_hand, cli(checkup, node, "REPLICAOF", "NO", "ONE"))
    if missing := renamed_commands(checkup, node):
        return Obstacle(
            f"{node} has no command {listed(n.upper() for n in missing)} (rename-command)", at_once
        )
    for user, rights in missing_sentinel_rights(node).items():
        more = [right if right[0] == "&" else f"+{right}" for right in rights]
        return Obstacle(
            f"{node} refuses {listed(rights)} to {user}, the user of the Sentinels",
            (cli(checkup, node, "ACL", "SETUSER", user, *more), save_users(checkup, node), *at_once),
        )
    refused = {
        s.name: s for s, e, server, _ in refused_sentinels(checkup) if server is node and e.name == entry.name
    }
    if refused:
        return Obstacle(
            f"they cannot log in to {node} (last-ok-ping-reply of SENTINEL REPLICAS {entry.name})",
            (
                *sentinel_password_fix(checkup, refused.values(), entry.name, node),
                *sentinel_failover(checkup, sentinel, entry),
            ),
        )
    reason = why_ineligible(checkup, primary, node, view)
    if reason and reason.setting:
        return Obstacle(
            f"{node} has {reason.evidence}",
            (
                cli(checkup, node, "CONFIG", "SET", reason.setting, reason.value),
                *sentinel_failover(checkup, sentinel, entry),
            ),
        )
    if reason and reason.evidence.startswith("s_down"):
        return Obstacle(
            f"they regard {node} as down (SENTINEL REPLICAS {entry.name})",
            (
                f"allow the hosts of the Sentinels to connect to {node.address} (firewall, bind), then:",
                *sentinel_failover(checkup, sentinel, entry),
            ),
        )
    if reason and (seconds := number(view.info.get("master_link_down_since_seconds"))) > 0:
        before = entry.settings.get("down-after-milliseconds", "30000")
        option = ("SENTINEL", "SET", entry.name, "down-after-milliseconds")
        return Obstacle(
            f"{node} lost its link too long ago: {reason.evidence}",
            (
                "later writes are lost if you promote this replica. To do so, raise the Sentinel's limit temporarily:",
                cli(checkup, sentinel, *option, str(seconds * 1000)),
                by_hand,
                Command(f"sleep {_INFO_SECONDS}"),
                cli(checkup, sentinel, *option, before),
            ),
        )
    return None


#: Limits for the failure detection time: the maximum, and the minimum for Sentinel and for Cluster.
SLOW_MS, SENTINEL_MIN_MS, CLUSTER_MIN_MS = 10_000, 1_000, 500


def has_replicas(checkup: Checkup, node: Node, view: NodeView) -> bool:
    return bool(view.replicas) or any(True for _ in checkup.replicas_of(node))


def detection_seconds(checkup: Checkup, node: Node, view: NodeView) -> float | None:
    """Returns the failure detection time in seconds, or ``None`` without automatic failover."""
    if view.cluster:
        timeout = number(node.setting("cluster-node-timeout"))
        return timeout / 1000 if timeout > 0 else None
    timeouts = [
        ms / 1000
        for _, sentinel in checkup.sentinels
        for e in sentinel.monitored
        if checkup.at(e.address) is node and (ms := number(e.settings.get("down-after-milliseconds"))) > 0
    ]
    return max(timeouts, default=None)
