"""Groups faults into incidents, and decides when to send a message.

A fault is an outage (a shard accepts no writes), or a shard without a replica in sync. An incident begins with the
first fault, and ends when every shard accepts writes and has a replica in sync.
"""

from __future__ import annotations

from collections.abc import Collection, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any, Literal, cast

#: Seconds without writes before a message is sent. Most failovers are faster, and are reported afterwards.
NO_WRITES_ALERT_S = 3.0
#: Seconds without a replica in sync before an incident begins.
NO_REPLICA_INCIDENT_S = 10.0
#: Seconds without a replica in sync before a message is sent.
NO_REPLICA_ALERT_S = 300.0
#: The same where the hosts send alerts. They leave a dead replica to the watch, which must not be later than they are.
NO_REPLICA_ALERT_WITH_HOSTS_S = 60.0
#: If writes work again but no replica is in sync, a message says so after this time.
PARTIAL_RECOVERY_S = 60.0
#: If writes fail again before an incident has ended, the alert is repeated with the new cause after this time.
NEW_OUTAGE_S = 20.0
#: While a Redkeep command changes the deployment, the delays before a message are multiplied by this factor.
PLANNED_FACTOR = 10
#: Seconds without faults before an incident ends. The time is doubled for each incident that ended in the last
#: ``RECENT_S`` seconds, so that a server that fails again and again does not cause a message each time.
QUIET_S, RECENT_S = 10.0, 600.0
#: Seconds for which no host must have answered before the watch suspects its own network.
UNREACHABLE_AFTER_S = 2.0
#: Seconds allowed for writes to recover after the watch's network returns: hosts do not all answer at once.
NETWORK_RECOVERY_S = 5.0

#: The event "writes again" means that writes work, but a replica is still missing. The events "began" and "ended"
#: cause no message.
IncidentEvent = Literal["began", "no writes", "no replica", "writes again", "recovered", "ended"]


@dataclass
class Outage:
    """A period in which a shard accepted no writes. Times are Unix times."""

    shard: int
    began: float
    #: the primary before the outage; empty if it is unknown
    primary: str
    ended: float | None = None
    primary_after: str = ""
    #: server -> its error during the outage
    errors: dict[str, str] = field(default_factory=dict)

    #: When a host of the shard first answered during the outage. Without an annotation, this is not a stored field.
    answered = cast("float | None", None)

    @property
    def failover(self) -> bool:
        """Whether another server was the primary after the outage."""
        return "" not in (self.primary, self.primary_after) and self.primary != self.primary_after

    def seconds(self, now: float) -> float:
        return (self.ended or now) - self.began


@dataclass
class Incident:
    """One or more faults that belong together. ``watch/history/store.py`` stores the fields under their names."""

    began: float
    ended: float | None = None
    outages: list[Outage] = field(default_factory=list)
    #: shards that had no replica in sync for a while
    without_replica: list[int] = field(default_factory=list)
    #: the result of ``reached_no_host``; then most likely the network failed where ``redkeep watch`` runs
    unreachable: bool = False
    #: whether a replica can be promoted automatically
    failover_possible: bool = False
    #: number of replicas still missing when the incident ended; each shard had at least one replica in sync by then
    missing: int = 0
    #: the Redkeep command that was changing the deployment during the incident, and the user who ran it
    planned: str = ""
    #: a Redkeep command that stopped before it finished; such an incident has no outages
    interrupted: str = ""
    #: events that required a message, whether or not it was delivered
    announced: list[IncidentEvent] = field(default_factory=list)
    #: recipient (named by its environment variable) -> number of delivered messages
    delivered: dict[str, int] = field(default_factory=dict)
    #: recipient -> the event whose message is still to be sent
    unsent: dict[str, IncidentEvent] = field(default_factory=dict)
    #: server log events: (time, subject, text)
    log: list[tuple[float, str, str]] = field(default_factory=list)

    #: Whether the watch stopped before the incident ended, so that it may have lasted longer.
    #: ``watch/history/store.py`` finds that out when it reads; without an annotation, this is not a stored field.
    cut_short = False

    @classmethod
    def from_json(cls, data: dict[str, Any]) -> Incident:
        former_names = {"alone": "without_replica", "failover": "failover_possible"}  # in existing histories
        data = {former_names.get(key, key): value for key, value in data.items()}
        data["outages"] = [Outage(**o) for o in data["outages"]]
        return cls(**data)

    @property
    def down(self) -> list[Outage]:
        """The outages that have not ended."""
        return [o for o in self.outages if o.ended is None]

    def reached_no_host(self, shards: Collection[int], now: float) -> bool:
        """Whether no host of these shards has answered, from the beginning of each outage until just before its end."""

        def was_silent(outage: Outage) -> bool:
            end = outage.ended or now
            answered = outage.answered or end
            return answered - outage.began >= UNREACHABLE_AFTER_S and end - answered <= NETWORK_RECOVERY_S

        all_failed = {o.shard for o in self.outages}.issuperset(shards)
        return all_failed and not self.without_replica and all(map(was_silent, self.outages))

    def without_writes(self, now: float) -> dict[int, float]:
        """Returns shard -> total seconds of its outages."""
        totals: dict[int, float] = {}
        for outage in self.outages:
            totals[outage.shard] = totals.get(outage.shard, 0.0) + outage.seconds(now)
        return dict(sorted(totals.items()))


class IncidentTracker:
    """Tracks the current incident. Call ``update`` several times a second."""

    def __init__(self, *, hosts_alert: bool = False) -> None:
        self._no_replica_alert_s = NO_REPLICA_ALERT_WITH_HOSTS_S if hosts_alert else NO_REPLICA_ALERT_S
        self.current: Incident | None = None
        self._last_fault = 0.0
        self._last_alert = 0.0
        #: the end times of recent unplanned incidents
        self._ends: list[float] = []

    def resume(self, incident: Incident, stopped: float) -> None:
        """Resumes an open incident of an earlier ``redkeep watch``, which ran until the time ``stopped``."""
        self.current, self._last_fault, self._last_alert = incident, stopped, stopped

    def update(
        self,
        now: float,
        new_outages: Sequence[Outage],
        no_replica_since: Mapping[int, float],
        planned: str = "",
        *,
        maybe_planned: bool = False,
    ) -> list[tuple[Incident, IncidentEvent]]:
        """Adds the faults to the current incident, and returns the resulting events.

        ``new_outages`` began since the last call. ``no_replica_since`` says since when a shard has had no replica in
        sync. ``planned`` is the Redkeep command that explains the faults. ``maybe_planned`` is true if it is not known
        yet whether such a command ran.
        """
        long_without_replica = {
            shard: since for shard, since in no_replica_since.items() if now - since >= NO_REPLICA_INCIDENT_S
        }
        events: list[tuple[Incident, IncidentEvent]] = []
        incident = self.current
        if incident and incident.planned and new_outages and not planned and not incident.down:
            # a fault soon after a planned change gets its own incident
            events.append(
                self._end(incident, self._last_fault, "recovered" if incident.announced else "ended")
            )
            incident = None
        if incident is None:
            if not new_outages and not long_without_replica:
                return []
            incident = self.current = Incident(
                min([o.began for o in new_outages] + list(long_without_replica.values()))
            )
            events.append((incident, "began"))
        incident.outages += new_outages
        incident.without_replica = sorted({*incident.without_replica, *long_without_replica})
        if planned and not incident.announced:
            incident.planned = planned
        down = incident.down
        if down or no_replica_since:
            self._last_fault = now
        factor = PLANNED_FACTOR if planned or maybe_planned else 1
        sent = incident.announced
        writes_resumed_at = max((o.ended or now for o in incident.outages), default=now)
        event: IncidentEvent | None = None
        if down:
            if max(o.seconds(now) for o in down) >= NO_WRITES_ALERT_S * factor and sent != ["no writes"]:
                if sent:  # the last message reported a better state, so alert with a new incident
                    incident.outages = [o for o in incident.outages if o not in down]
                    events += [self._end(incident, min(o.began for o in down), "ended")]
                    incident = self.current = Incident(incident.ended or now, outages=down)
                event, self._last_alert = "no writes", now
            elif (
                sent == ["no writes"] and self._last_alert < min(o.began for o in down) <= now - NEW_OUTAGE_S
            ):
                self._last_alert = now
                events.append((incident, "no writes"))
        elif no_replica_since:
            if not sent and now - min(no_replica_since.values()) >= self._no_replica_alert_s * factor:
                event = "no replica"
            elif sent == ["no writes"] and now - writes_resumed_at >= PARTIAL_RECOVERY_S:
                event = "writes again"
        else:
            ended = max([self._last_fault, *(o.ended or now for o in incident.outages)])
            self._ends = [end for end in self._ends if now - end < RECENT_S]
            quiet = QUIET_S * 2 ** len(self._ends)
            if sent == ["no writes"]:  # until the incident ends, the last message is untrue
                quiet = min(quiet, max(QUIET_S, writes_resumed_at + PARTIAL_RECOVERY_S - ended))
            if now - ended >= quiet:
                noticed = any(o.seconds(now) >= NO_WRITES_ALERT_S or o.failover for o in incident.outages)
                # After an alert, report the recovery. If there was no alert, report only what clients noticed.
                notify = bool(sent) or (noticed and not incident.planned)
                events.append(self._end(incident, ended, "recovered" if notify else "ended"))
        if event:
            incident.announced.append(event)
            events.append((incident, event))
        return events

    def _end(self, incident: Incident, ended: float, event: IncidentEvent) -> tuple[Incident, IncidentEvent]:
        incident.ended, self.current = ended, None
        if not incident.planned:
            self._ends.append(ended)
        return incident, event
