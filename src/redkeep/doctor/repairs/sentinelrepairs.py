"""Repairs of Sentinels: forget nodes that are gone, set the quorum, and correct the address of the primary."""

from __future__ import annotations

from redkeep.doctor.repairs.addressrepairs import is_unusable, rule_for_address
from redkeep.doctor.repairs.conditions import DOWN_FLAGS, SentinelReady
from redkeep.doctor.repairs.repair import (
    SAVED_BY_SENTINEL,
    Repair,
    RepairInput,
    Repairs,
    Secret,
    ServerCommand,
    Word,
)
from redkeep.doctor.rulehelpers.addresses import reachable_address
from redkeep.doctor.rulehelpers.dataloss import might_come_back, reset_risk
from redkeep.doctor.rulehelpers.logins import sentinel_setting
from redkeep.doctor.rulehelpers.sentinelfixes import ENTRY_SETTINGS
from redkeep.doctor.rulehelpers.sentinelgroups import MIN_SENTINELS, SentinelGroup, peer_node, stale_peers
from redkeep.messages import tr
from redkeep.model.doctor.checkup import Checkup, Node, number
from redkeep.model.topology import Address, SentinelEntry, SentinelPeer

#: SENTINEL RESET takes a pattern: a name with these characters could match other primaries, too.
_GLOB_CHARACTERS = frozenset("*?[\\")
#: Maximum age of a live Sentinel's last hello message. It sends one every two seconds.
_MAX_HELLO_AGE_MS = 10_000
#: Settings for scripts. By default, SENTINEL SET refuses to change them.
_SCRIPT_SETTINGS = ("notification-script", "client-reconfig-script")


def reset_sentinel(node: Node, entry: SentinelEntry, inputs: RepairInput) -> Repairs:
    """Makes the Sentinel forget the replicas and Sentinels that are gone. Runs only while the primary is up."""
    checkup, primary = inputs.checkup, _current_primary(inputs.checkup, entry)
    if primary is None or set(entry.name) & _GLOB_CHARACTERS or reset_risk(checkup, entry):
        return
    stale = [peer for _, peer, _ in stale_peers(checkup, entry)]
    if gone := [str(peer.address) for peer in stale if not _would_reappear(checkup, entry, primary, peer)]:
        alive = [peer for peer in entry.sentinel_details if peer not in stale and not peer.flags & DOWN_FLAGS]
        yield Repair(
            "sentinel-ghost",
            node.name,
            tr("forget {gone} and rediscover the running nodes", gone=", ".join(sorted(gone))),
            (("SENTINEL", "RESET", entry.name),),
            SAVED_BY_SENTINEL,
            stage="in-turn",
            confirmation=SentinelReady(node.name, entry.name, _count_online_replicas(primary), len(alive)),
        )


def _would_reappear(checkup: Checkup, entry: SentinelEntry, primary: Node, peer: SentinelPeer) -> bool:
    """Whether the Sentinel would find this node again after a reset: the primary lists it, or it sends hello messages."""
    if primary.live_view and peer.address in {line.address for line in primary.live_view.replicas}:
        return True
    if peer not in entry.sentinel_details:
        return False
    if node := peer_node(checkup, peer):
        return any(sentinel is node and e.name == entry.name for sentinel, e in checkup.monitored)
    return 0 <= number(peer.fields.get("last-hello-message"), -1) < _MAX_HELLO_AGE_MS


def _current_primary(checkup: Checkup, entry: SentinelEntry) -> Node | None:
    """Returns the monitored server, found by run ID or address; or its primary, if it is a replica now."""
    node = checkup.by_id(entry.settings.get("runid", "")) or checkup.at(entry.address)
    if node and node.role == "replica":
        node = checkup.primary_of(node)
    return node if node and node.role == "primary" else None


def _count_online_replicas(primary: Node) -> int:
    lines = primary.live_view.replicas if primary.live_view else ()
    return len({line.address for line in lines if line.state == "online"})


def set_quorum(rule: str, group: SentinelGroup, nodes: list[Node], inputs: RepairInput) -> Repairs:
    """Sets the quorum, but only if the number of Sentinels is certain: all answered, and none needs a reset."""
    checkup = inputs.checkup
    servers = {str(checkup.at(a)) for _, e in group.entries for a in (e.address, *e.replicas)}
    given_nodes = {str(checkup.at(address)) for address in inputs.named}
    if given_nodes and given_nodes.isdisjoint(servers | group.voters.keys()):
        return  # the user gave no address of a Sentinel or server of this group
    # fewer than MIN_SENTINELS might mean that a new Sentinel has not discovered the others yet
    if group.down or len(group.voters) < MIN_SENTINELS:
        return
    if any(_needs_reset(checkup, entry) for _, entry in checkup.monitored if entry.name == group.name):
        return
    command: ServerCommand = ("SENTINEL", "SET", group.name, "quorum", str(group.majority))
    why = tr("{majority} of {count} Sentinels must agree", majority=group.majority, count=len(group.voters))
    for node in nodes:
        yield Repair(rule, node.name, why, (command,), SAVED_BY_SENTINEL)


def _needs_reset(checkup: Checkup, entry: SentinelEntry) -> bool:
    """Whether the Sentinel lists a node that is gone.

    A replica does not count if it would still be listed after the repairs, because replicas do not vote.
    """
    primary = _current_primary(checkup, entry)
    return any(
        kind == "Sentinel"
        or primary is None
        or not (_would_reappear(checkup, entry, primary, peer) or might_come_back(checkup, peer))
        for kind, peer, _ in stale_peers(checkup, entry)
    )


def monitor_usable_address(inputs: RepairInput) -> Repairs:
    """Repairs Sentinels that monitor a primary at an unusable address, which they pass on to clients."""
    checkup = inputs.checkup
    # a Sentinel that never reached the primary lacks the primary's run ID, so fall back to the only primary
    primaries = [node for node, view in checkup.primaries if not view.cluster]
    only_primary = primaries[0] if len(primaries) == 1 else None
    for node, entry in checkup.monitored:
        primary = _current_primary(checkup, entry) or only_primary
        if primary is None or not is_unusable(checkup, entry.address, primary):
            continue
        ip, login = reachable_address(checkup, primary), _sentinel_login(inputs, node, entry, primary)
        if not ip or login is None or not _can_monitor_again(checkup, node, entry):
            continue
        usable = Address(ip, primary.address.port)
        # this Sentinel can discover only the Sentinels that already monitor the correct address
        peers = sum(
            n is not node and (e.name, e.address) == (entry.name, usable) for n, e in checkup.monitored
        )
        yield Repair(
            rule_for_address(entry.address),
            node.name,
            tr(
                "watch {usable} instead of {address}, and advertise it to clients",
                usable=usable,
                address=entry.address,
            ),
            _monitor_again_commands(entry, usable, login),
            SAVED_BY_SENTINEL,
            stage="in-turn",
            confirmation=SentinelReady(node.name, entry.name, _count_online_replicas(primary), peers),
            undo=_monitor_again_commands(entry, entry.address, login),
        )


def _can_monitor_again(checkup: Checkup, node: Node, entry: SentinelEntry) -> bool:
    """Whether it is safe to remove the entry (SENTINEL REMOVE) and create it again (SENTINEL MONITOR).

    The new entry has the epoch 0, so another Sentinel with a higher epoch would undo the change. The new entry also
    lacks renamed commands and scripts.
    """
    no_failover_yet = all(e.config_epoch == 0 for _, e in checkup.monitored if e.name == entry.name)
    # A Sentinel that monitors a replica marks it as down. That is not a real failover, so it does not count.
    server = checkup.by_id(entry.settings.get("runid", ""))
    failing_over = (server is None or server.role == "primary") and entry.flags & {
        "failover_in_progress",
        "o_down",
    }
    renamed = sentinel_setting(node, "rename-command", entry.name)
    return (
        no_failover_yet
        and not failing_over
        and not renamed
        and not any(entry.settings.get(s) for s in _SCRIPT_SETTINGS)
    )


def _sentinel_login(
    inputs: RepairInput, node: Node, entry: SentinelEntry, primary: Node
) -> dict[str, Word] | None:
    """Returns the settings that restore the Sentinel's login after SENTINEL REMOVE, or ``None`` if unknown."""
    password = sentinel_setting(node, "auth-pass", entry.name)
    if password is None:  # the Sentinel's configuration file is unreadable
        visit = inputs.checkup.visit(primary)
        if visit and visit.allows_anonymous:
            return {}
        return (
            {"auth-pass": Secret("given")}
            if inputs.given_password_accepted_by(primary) and inputs.trusts(node)
            else None
        )
    user = sentinel_setting(node, "auth-user", entry.name)
    if not password:
        return {} if user == "" else None
    if user is None or not inputs.trusts(node):
        return None
    secret = Secret("file", node.name, entry.name)
    return {"auth-user": user, "auth-pass": secret} if user else {"auth-pass": secret}


def _monitor_again_commands(
    entry: SentinelEntry, address: Address, login: dict[str, Word]
) -> tuple[ServerCommand, ...]:
    settings = login | {key: entry.settings[key] for key in ENTRY_SETTINGS if entry.settings.get(key)}
    return (
        ("SENTINEL", "REMOVE", entry.name),
        ("SENTINEL", "MONITOR", entry.name, address.host, str(address.port), str(entry.quorum)),
        *(("SENTINEL", "SET", entry.name, key, value) for key, value in settings.items()),
    )
