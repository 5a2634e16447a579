"""Finds the failovers of a deployment, and what happened to the old primary at that moment. No I/O."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from datetime import datetime, timedelta

from redkeep.messages import tr
from redkeep.model.doctor.checkup import Checkup, Node, number
from redkeep.model.grouping import by_key
from redkeep.model.logs.serverlog import DEATHS, LogEvent
from redkeep.model.logs.timeline import BOOT_S, covers, node_events
from redkeep.model.values import Value

#: Maximum time between two reports of one failover, and from the detection of a failure to the failover.
_ELECTION_S = 30
#: Maximum time from a failover until the old primary replicates from the new one.
_REJOIN_S = 60
#: Sentinels that agree on a failure try again until a failover works. They wait six minutes by default.
_RETRY_S = 400


class Failover(Value):
    time: datetime
    #: the server that was promoted; empty if that is not known
    promoted: str
    #: the nodes of the shard, and the nodes that are down, whose shard is not known
    nodes: tuple[Node, ...]
    #: whether a person, a stop or a drill caused it; ``None`` if that is not known
    planned: bool | None
    #: the death, the restart or the long command of the old primary
    cause: LogEvent | None
    #: whether a log has the failover; if not, its time is derived from the servers' replies
    logged: bool
    #: whether the operator promoted the server, because the Sentinels could not
    manual: bool = False

    @property
    def event(self) -> LogEvent:
        node = self.promoted or tr("a replica")
        text = (
            tr("manual failover to {node}", node=node) if self.manual else tr("failover to {node}", node=node)
        )
        if self.cause is None:
            return LogEvent(self.time, "deployment", text, "failover")
        if self.cause.kind == "vanished":
            text = tr(
                "{failover}, after {node} was killed or its host failed",
                failover=text,
                node=self.cause.subject,
            )
        elif self.cause.kind in DEATHS:
            text += tr(", because its process had ended")
        elif self.cause.kind == "started":
            text += tr(", and the old primary restarted at that time")
        else:
            text += (
                tr(" during {command}", command=self.cause.detail)
                if self.cause.detail
                else "; " + self.cause.text
            )
        return LogEvent(self.time, self.cause.subject, text, "failover")


def timeline(checkup: Checkup) -> list[LogEvent]:
    """Returns all events that have a text. A failover gets a line of its own, unless the logs show a switchover."""
    events = [event for events in checkup.cached(node_events).values() for event in events]
    events += [f.event for f in checkup.cached(failovers) if f.cause or f.planned is False or not f.logged]
    starts = [event.time for event in events if event.kind == "started"]
    # The start of a host matters only if a node started with it.
    events += [
        e
        for e in checkup.events
        if e.kind != "booted" or any(0 <= (start - e.time).total_seconds() < BOOT_S for start in starts)
    ]
    return sorted(event for event in events if event.text)


def failovers(checkup: Checkup) -> list[Failover]:
    """Returns the failovers and switchovers in order. Use it through ``checkup.cached``."""
    in_cluster = any(node.cluster for node in checkup.nodes)
    names = {entry.name for _, entry in checkup.monitored}
    # A Cluster node that has lost its nodes.conf no longer knows its shard either.
    down = [n for n in checkup.nodes if not n.live_view or (n.cluster and len(n.cluster.nodes) == 1)]
    if in_cluster or len(names) > 1:
        shards = [[*checkup.shard_of(primary), *down] for primary, _ in checkup.primaries]
    else:
        shards = [[*(node for node, _ in checkup.servers), *down]] if names else []
    result: list[Failover] = []
    for nodes in shards:
        own = {e.name for _, e in checkup.monitored if len(names) == 1 or checkup.at(e.address) in nodes}
        result += _of_shard(checkup, nodes, own)
    # A node that is down belongs to each shard above.
    unique = by_key(((f.time, f.promoted), f) for f in result)
    return [same[0] for _, same in sorted(unique.items())]


def _of_shard(checkup: Checkup, nodes: Sequence[Node], names: set[str]) -> Iterator[Failover]:
    """``names`` has the name under which the Sentinels know the shard."""
    by_node = checkup.cached(node_events)
    events = [event for node in nodes for event in by_node[node.name]]
    for sentinel, _ in checkup.sentinels if names else ():
        events += [e for e in by_node[sentinel.name] if e.kind == "requested" or e.detail in names]
    events.sort()
    detection_s = _detection_s(checkup, nodes, names)
    primary = next((node for node in nodes if node.role == "primary"), None)
    signs: list[LogEvent] = []
    # Sentinels announce a primary after they have promoted it. ``redkeep promote`` tells them first.
    announced_first: set[LogEvent] = set()
    last_switch = ""
    # Without a majority, promote edits the files of stopped Sentinels. Then only those that return log a switch.
    stops = [e.time for node, _ in checkup.sentinels for e in by_node[node.name] if e.kind == "stopped"]
    written: set[LogEvent] = set()
    is_unreported = False
    for event in events:
        apart = (event.time - signs[-1].time).total_seconds() if signs else float("inf")
        if event.kind == "switched":
            # A Sentinel whose host was off reports the same switch when it is back.
            if apart > _ELECTION_S and event.text != last_switch and not is_unreported:
                signs.append(event._replace(subject=""))
            last_switch, is_unreported = event.text, False
        elif event.kind == ("promoted" if names else "elected"):
            if apart <= _ELECTION_S and signs[-1].kind == "switched":  # two reports of one failover
                signs.pop()
                announced_first.add(event)
            elif any(0 <= (event.time - stop).total_seconds() <= _ELECTION_S for stop in stops):
                written.add(event)
            is_unreported = event in written
            signs.append(event)
    if not signs and primary and (time := _derived_time(checkup, primary, names, detection_s)):
        signs.append(LogEvent(time, primary.name, ""))
    for index, sign in enumerate(signs):
        promoted = sign.subject or (primary.name if primary and sign is signs[-1] else "")
        earlier = [e for e in events if index == 0 or e.time > signs[index - 1].time]
        planned, cause = _explanation(checkup, sign, promoted, earlier, detection_s)
        agreed = any(e.kind == "agreed" and e.time <= sign.time for e in earlier)
        manual = (sign in announced_first or (sign in written and planned is False)) and not agreed
        yield Failover(sign.time, promoted, tuple(nodes), planned, cause, bool(sign.kind), manual)


def _explanation(
    checkup: Checkup, sign: LogEvent, promoted: str, events: Sequence[LogEvent], detection_s: float
) -> tuple[bool | None, LogEvent | None]:
    """Returns whether the failover was planned, and its cause."""
    reach_s = detection_s + _ELECTION_S

    def before(event: LogEvent, seconds: float) -> bool:
        """Whether the event began before the failover, and ended at most this long before it."""
        return covers(event, sign.time) or 0 <= (sign.time - event.time).total_seconds() <= seconds

    of_others = [e for e in events if e.subject != promoted]
    blocks = [e for e in of_others if e.kind == "slow" and before(e, _ELECTION_S / 2)]
    deaths = (e for e in of_others if e.kind in DEATHS and "as-replica" not in e.circumstances)
    if ended := [e for e in deaths if before(e, reach_s)]:
        return (True, None) if "by-drill" in ended[-1].circumstances else (False, ended[-1])
    if commands := [e for e in blocks if e.seconds >= detection_s / 2]:
        return False, max(commands, key=lambda event: event.seconds)
    for drill in (e for e in checkup.events if e.kind == "drill"):
        if -_ELECTION_S / 3 <= (sign.time - drill.time).total_seconds() <= number(drill.detail) + reach_s:
            return True, None
    requests = [e for e in events if e.kind == "requested" or (e.kind == "stopped" and e.subject != promoted)]
    if any(before(e, reach_s) for e in requests):
        return True, None
    if sign.kind == "elected" or any(e.kind == "agreed" and before(e, _RETRY_S) for e in events):
        return False, next((e for e in blocks if not e.seconds), None)
    restarts = (e for e in of_others if e.kind == "started" and "no-log" in e.circumstances)
    return None, next(
        (e for e in restarts if -reach_s <= (e.time - sign.time).total_seconds() <= _RETRY_S), None
    )


def _derived_time(checkup: Checkup, primary: Node, names: set[str], detection_s: float) -> datetime | None:
    """Returns the time of the last failover if the servers' replies show it, for a primary whose log was not read.

    A promoted server keeps its former replication ID, and all replicas connect anew.
    """
    has_log = any(event.kind == "ready" for event in primary.events or ())
    if has_log or number(primary.info.get("second_repl_offset")) <= 0:
        return None
    replicas = [node for node, _ in checkup.replicas_of(primary)]
    link_ages = {
        node.name: number(client.get("age"))
        for node in replicas
        for client in node.details.clients
        if "M" in client.get("flags", "")
    }
    for sentinel, entry in checkup.monitored:
        # A Sentinel resets this time at a failover, but also at its start and for SENTINEL RESET.
        age = number(entry.settings.get("role-reported-time"), -1000) / 1000
        recent = 0 <= age < number(sentinel.info.get("uptime_in_seconds")) - 2
        relinked = all(link <= age + _ELECTION_S for link in link_ages.values())
        if entry.name in names and entry.config_epoch and recent and relinked:
            return checkup.time - timedelta(seconds=min(age, 2**30))
    for name, age in link_ages.items():
        for event in checkup.cached(node_events)[name]:
            pause = (checkup.time - event.time).total_seconds() - age
            if event.kind == "slow" and event.seconds >= detection_s and -5 <= pause <= _REJOIN_S:
                return event.time
    return None


def _detection_s(checkup: Checkup, nodes: Sequence[Node], names: set[str]) -> float:
    """Returns how long a primary must be silent to be replaced."""
    settings = [e.settings.get("down-after-milliseconds") for _, e in checkup.monitored if e.name in names]
    settings = settings or [node.setting("cluster-node-timeout") for node in nodes]
    return min((number(text) for text in settings if text), default=15_000) / 1000
