"""Repairs of what Sentinels watch and list: one Sentinel at a time, and only while the primary is up."""

from __future__ import annotations

from collections.abc import Iterator

from redkeep.doctor.repairs.announce import is_unusable, rule_of
from redkeep.doctor.repairs.base import (
    DOWN,
    IN_SENTINELS_FILE,
    Repair,
    RepairInput,
    Repairs,
    Secret,
    SentinelReady,
    ServerCommand,
)
from redkeep.doctor.rulehelpers.addresses import reachable_address
from redkeep.doctor.rulehelpers.dataloss import may_come_back, reset_risk
from redkeep.doctor.rulehelpers.logins import sentinel_setting
from redkeep.doctor.rulehelpers.sentinelgroups import monitored_primaries, sentinel_groups, stale_entries
from redkeep.model.checkup import Checkup, Node, number
from redkeep.model.topology import Address, NodeView, SentinelEntry, SentinelPeer
from redkeep.planning.placing.placement import majority

#: Settings that SENTINEL MASTER shows and SENTINEL SET takes.
_TIMES = ("down-after-milliseconds", "failover-timeout", "parallel-syncs")
#: SENTINEL RESET takes a pattern: a name with these characters would match others, too.
_PATTERN = frozenset("*?[\\")
#: Maximum age of a live Sentinel's last hello message. It sends one every two seconds.
_HELLO_MS = 10_000
#: A smaller count may be incomplete: a new Sentinel has not discovered the others yet.
_MIN_SENTINELS = 3
#: Scripts, which SENTINEL SET refuses by default.
_SCRIPTS = ("notification-script", "client-reconfig-script")


def sentinel_ghost(case: RepairInput) -> Repairs:
    for node, entry, stale in _stale_by_sentinel(case.checkup):
        primary = _primary(case.checkup, entry)
        if primary is None or primary.live_view is None or set(entry.name) & _PATTERN:
            continue
        gone = [w for w in stale if not _is_rediscovered(case.checkup, entry, primary, w)]
        if gone and not reset_risk(case.checkup, entry):
            addresses = ", ".join(sorted(str(w.address) for w in gone))
            alive = [w for w in entry.sentinel_details if w not in stale and not w.flags & DOWN]
            yield Repair(
                "sentinel-ghost",
                node.name,
                f"forget {addresses} and rediscover the running nodes",
                (("SENTINEL", "RESET", entry.name),),
                IN_SENTINELS_FILE,
                stage="in-turn",
                settled=SentinelReady(node.name, entry.name, _online_replicas(primary.live_view), len(alive)),
            )


def _stale_by_sentinel(checkup: Checkup) -> Iterator[tuple[Node, SentinelEntry, list[SentinelPeer]]]:
    """Yields (Sentinel, monitored primary, its stale entries)."""
    grouped: dict[tuple[str, str], tuple[Node, SentinelEntry, list[SentinelPeer]]] = {}
    for node, entry, _, watched, _ in stale_entries(checkup):
        grouped.setdefault((node.name, entry.name), (node, entry, []))[2].append(watched)
    yield from grouped.values()


def _is_rediscovered(checkup: Checkup, entry: SentinelEntry, primary: Node, watched: SentinelPeer) -> bool:
    """Whether a reset Sentinel would find this node again: the primary lists it, or it still sends hello messages."""
    if primary.live_view and watched.address in {line.address for line in primary.live_view.replicas}:
        return True
    if watched not in entry.sentinel_details:
        return False
    node = checkup.by_id(watched.run_id) or checkup.at(watched.address)
    monitored = node.live_view.monitored if node and node.live_view else ()
    last_hello = watched.fields.get("last-hello-message", "")
    sends_hello = node is None and 0 <= number(last_hello, -1) < _HELLO_MS
    return sends_hello or any(e.name == entry.name for e in monitored)


def _only_replicas_remain(checkup: Checkup, entry: SentinelEntry, stale: list[SentinelPeer]) -> bool:
    """Whether all stale entries are replicas that remain listed. Replicas do not vote, so the quorum can be set now."""
    primary = _primary(checkup, entry)
    return primary is not None and all(
        w not in entry.sentinel_details
        and (_is_rediscovered(checkup, entry, primary, w) or may_come_back(checkup, w))
        for w in stale
    )


def _primary(checkup: Checkup, entry: SentinelEntry) -> Node | None:
    """Returns the monitored server, found by run ID or address; or its primary, if it is a replica now."""
    node = checkup.by_id(entry.settings.get("runid", "")) or checkup.at(entry.address)
    if node is not None and node.live_view is not None and node.live_view.role == "replica":
        node = checkup.primary_of(node)
    return (
        node if node is not None and node.live_view is not None and node.live_view.role == "primary" else None
    )


def _online_replicas(view: NodeView) -> int:
    return len({line.address for line in view.replicas if line.state == "online"})


def quorum(case: RepairInput) -> Repairs:
    """Sets the quorum if the number of Sentinels is certain: all of them answered, and no entry is stale.

    Skips groups in which the user named no Sentinel and no server.
    """
    uncertain = {
        e.name
        for _, e, stale in _stale_by_sentinel(case.checkup)
        if not _only_replicas_remain(case.checkup, e, stale)
    }
    for group in sentinel_groups(case.checkup):
        if len(monitored_primaries(case.checkup, group)) > 1:
            continue
        asked = {node.name for node, _ in group.entries}
        # the servers and Sentinels of this group
        members = {str(case.checkup.at(a)) for _, e in group.entries for a in (e.address, *e.replicas)}
        if case.named and not {str(case.checkup.at(a)) for a in case.named} & (members | group.voters.keys()):
            continue
        if group.name in uncertain or len(asked) < _MIN_SENTINELS or group.voters.keys() - asked:
            continue
        wanted = majority(len(group.voters))
        for node, entry in group.entries:
            rule = "quorum-too-low" if entry.quorum < wanted else "quorum-too-high"
            if entry.quorum != wanted and rule in case.rules:
                command: ServerCommand = ("SENTINEL", "SET", group.name, "quorum", str(wanted))
                why = f"{wanted} of {len(group.voters)} Sentinels must agree"
                yield Repair(rule, node.name, why, (command,), IN_SENTINELS_FILE)


def monitored_address(case: RepairInput) -> Repairs:
    """Repairs Sentinels that monitor a primary at an unusable address, which they pass on to clients."""
    for node, view in case.checkup.sentinels:
        for entry in view.monitored:
            primary = _primary(case.checkup, entry) or _sole_primary(case.checkup)
            if primary is None or not is_unusable(case.checkup, entry.address, primary):
                continue
            address = reachable_address(case.checkup, primary)
            login = _auth(case, node, entry, primary)
            if address and login is not None and _can_remonitor(case, node, entry):
                yield _remonitor(case, node, entry, Address(address, primary.address.port), login)


def _sole_primary(checkup: Checkup) -> Node | None:
    """Returns the primary if there is exactly one. Needed for a Sentinel that never learned its primary's run ID."""
    primaries = [n for n, v in checkup.primaries if not v.cluster]
    return primaries[0] if len(primaries) == 1 else None


def _can_remonitor(case: RepairInput, node: Node, entry: SentinelEntry) -> bool:
    """Whether SENTINEL REMOVE and MONITOR is safe. It resets the epoch to 0, so any higher epoch would undo the
    change.
    """
    fresh = all(
        e.config_epoch == 0 for _, v in case.checkup.sentinels for e in v.monitored if e.name == entry.name
    )
    # a Sentinel marks a monitored replica as down; that is no real failover, and nothing can be lost
    watched = case.checkup.by_id(entry.settings.get("runid", ""))
    is_primary = watched is None or watched.live_view is None or watched.live_view.role == "primary"
    busy = is_primary and entry.flags & {"failover_in_progress", "o_down"}
    renamed = sentinel_setting(node, "rename-command", entry.name)
    return fresh and not busy and not renamed and not any(entry.settings.get(s) for s in _SCRIPTS)


def _auth(
    case: RepairInput, node: Node, entry: SentinelEntry, primary: Node
) -> tuple[ServerCommand, ...] | None:
    """Returns the commands that restore the Sentinel's credentials after SENTINEL REMOVE, or ``None`` if unknown."""
    visit = case.checkup.visit(primary)
    password = sentinel_setting(node, "auth-pass", entry.name)
    if password and not case.trusts(node):
        return None
    if password is not None:
        user = sentinel_setting(node, "auth-user", entry.name)
        set_user: tuple[ServerCommand, ...] = (
            (("SENTINEL", "SET", entry.name, "auth-user", user),) if user else ()
        )
        secret = Secret("file", node.name, entry.name)
        set_password: tuple[ServerCommand, ...] = (("SENTINEL", "SET", entry.name, "auth-pass", secret),)
        return (*set_user, *set_password) if password and user is not None else () if user == "" else None
    if visit is not None and visit.allows_anonymous:
        return ()
    if case.given is not None and not case.given.user and visit is not None and visit.login == "ok":
        return (("SENTINEL", "SET", entry.name, "auth-pass", Secret("given")),) if case.trusts(node) else None
    return None


def _remonitor(
    case: RepairInput, node: Node, entry: SentinelEntry, correct: Address, login: tuple[ServerCommand, ...]
) -> Repair:
    name, count = entry.name, str(entry.quorum)
    times: tuple[ServerCommand, ...] = tuple(
        ("SENTINEL", "SET", name, key, entry.settings[key]) for key in _TIMES if entry.settings.get(key)
    )

    def watch(address: Address) -> tuple[ServerCommand, ...]:
        monitor: ServerCommand = ("SENTINEL", "MONITOR", name, address.host, str(address.port), count)
        return (("SENTINEL", "REMOVE", name), monitor, *login, *times)

    primary = _primary(case.checkup, entry) or _sole_primary(case.checkup)
    replicas = _online_replicas(primary.live_view) if primary and primary.live_view else 0
    # it can discover only the Sentinels that already monitor the correct address
    others = [v.monitored for n, v in case.checkup.sentinels if n is not node]
    peers = sum(any(e.name == name and e.address == correct for e in monitored) for monitored in others)
    return Repair(
        rule_of(entry.address),
        node.name,
        f"watch {correct} instead of {entry.address}, and advertise it to clients",
        watch(correct),
        IN_SENTINELS_FILE,
        stage="in-turn",
        settled=SentinelReady(node.name, name, replicas, peers),
        undo=watch(entry.address),
    )
