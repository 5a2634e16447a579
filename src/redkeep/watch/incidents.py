"""Groups faults into incidents, and decides when to send a message: at most two per incident.

An incident begins with the first fault, and ends when every shard accepts writes and has a replica in sync.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any, Literal

#: Seconds without writes before a message. Most failovers are faster, and are reported afterwards.
NO_WRITES = 3.0
#: Seconds without a replica in sync until an incident begins, and until a message is sent.
NO_REPLICA, NO_REPLICA_MESSAGE = 10.0, 300.0
#: Seconds with writes, but without a replica in sync, before the message that writes work again.
PARTIAL_RECOVERY = 60.0
#: During a planned change, the delays before a message are multiplied by this factor.
PLANNED_FACTOR = 10
#: Seconds without faults before an incident ends. Doubled for each incident that ended in the last ``RECENT`` seconds, so
#: that a flapping server does not cause a message each time.
SETTLED, RECENT = 10.0, 600.0

#: ``writes again``: writes work, but a replica is still missing. No messages are sent for ``began`` and ``ended``.
IncidentEvent = Literal["began", "no writes", "no replica", "writes again", "recovered", "ended"]


@dataclass
class Outage:
    """A period in which a shard accepted no writes. ``errors``: node -> its error."""

    shard: int
    began: float
    primary: str
    ended: float | None = None
    primary_after: str = ""
    errors: dict[str, str] = field(default_factory=dict)

    @property
    def failover(self) -> bool:
        return "" not in (self.primary, self.primary_after) and self.primary != self.primary_after

    def seconds(self, now: float) -> float:
        return (self.ended or now) - self.began


@dataclass
class Incident:
    began: float
    ended: float | None = None
    outages: list[Outage] = field(default_factory=list)
    #: shards that had no replica in sync for a while
    without_replica: list[int] = field(default_factory=list)
    #: none of the hosts answered: most likely, the network of this machine failed
    unreachable: bool = False
    failover_possible: bool = False
    #: number of replicas still missing when the incident ended; each shard had at least one replica in sync by then
    missing: int = 0
    #: the command that was changing the deployment during the incident, and its user
    planned: str = ""
    #: a command that stopped before it finished; such an incident has no outages
    interrupted: str = ""
    #: events for which a message was due
    announced: list[IncidentEvent] = field(default_factory=list)
    #: recipient's environment variable -> number of delivered messages
    delivered: dict[str, int] = field(default_factory=dict)
    #: recipient's environment variable -> the event whose message is still to be sent
    unsent: dict[str, IncidentEvent] = field(default_factory=dict)
    #: server log events: (time, subject, text)
    log: list[tuple[float, str, str]] = field(default_factory=list)

    @classmethod
    def from_json(cls, data: dict[str, Any]) -> Incident:
        former_names = {"alone": "without_replica", "failover": "failover_possible"}  # in existing histories
        data = {former_names.get(key, key): value for key, value in data.items()}
        return cls(**data | {"outages": [Outage(**o) for o in data["outages"]]})

    @property
    def down(self) -> list[Outage]:
        return [o for o in self.outages if o.ended is None]

    def without_writes(self, now: float) -> dict[int, float]:
        """Returns shard -> seconds without writes."""
        totals: dict[int, float] = {}
        for outage in self.outages:
            totals[outage.shard] = totals.get(outage.shard, 0.0) + outage.seconds(now)
        return dict(sorted(totals.items()))


class Incidents:
    """Tracks the current incident. Call ``update`` several times a second."""

    def __init__(self) -> None:
        self.current: Incident | None = None
        self._last_fault = 0.0
        self._ends: list[float] = []

    def resume(self, incident: Incident, stopped: float) -> None:
        """Resumes an open incident of an earlier watch, which ran until the time ``stopped``."""
        self.current, self._last_fault = incident, stopped

    def update(
        self,
        now: float,
        new: Sequence[Outage],
        no_replica_since: Mapping[int, float],
        planned: str = "",
        *,
        maybe_planned: bool = False,
    ) -> list[tuple[Incident, IncidentEvent]]:
        """Returns the events that are due.

        ``new``: outages since the last call. ``no_replica_since``: a time for each shard without a replica in sync.
        ``planned``: the command that explains the faults. ``maybe_planned``: it is not known yet if a command ran.
        """
        lasting = {shard: since for shard, since in no_replica_since.items() if now - since >= NO_REPLICA}
        events: list[tuple[Incident, IncidentEvent]] = []
        incident = self.current
        if incident and incident.planned and new and not planned and not incident.down:
            # a fault soon after a planned change gets its own incident
            events.append(self._end(incident, self._last_fault, "ended"))
            incident = None
        if incident is None:
            if not new and not lasting:
                return []
            incident = self.current = Incident(min([o.began for o in new] + list(lasting.values())))
            events.append((incident, "began"))
        incident.outages += new
        incident.without_replica = sorted({*incident.without_replica, *lasting})
        if planned and not incident.announced:
            incident.planned = planned
        down = incident.down
        if down or no_replica_since:
            self._last_fault = now
        factor = PLANNED_FACTOR if planned or maybe_planned else 1
        sent = incident.announced
        event: IncidentEvent | None = None
        if down:
            if max(o.seconds(now) for o in down) >= NO_WRITES * factor and sent != ["no writes"]:
                if sent:  # the last message reported a better state, so alert with a new incident
                    incident.outages = [o for o in incident.outages if o not in down]
                    events += [self._end(incident, min(o.began for o in down), "ended")]
                    incident = self.current = Incident(incident.ended or now, outages=down)
                event = "no writes"
        elif no_replica_since:
            writes_since = max((o.ended or now for o in incident.outages), default=now)
            if not sent and now - min(no_replica_since.values()) >= NO_REPLICA_MESSAGE * factor:
                event = "no replica"
            elif sent == ["no writes"] and now - writes_since >= PARTIAL_RECOVERY:
                event = "writes again"
        else:
            ended = max([self._last_fault, *(o.ended or now for o in incident.outages)])
            self._ends = [end for end in self._ends if now - end < RECENT]
            if now - ended >= SETTLED * 2 ** len(self._ends):
                noticed = any(o.seconds(0) >= NO_WRITES or o.failover for o in incident.outages)
                notify = len(sent) < 2 if sent else noticed and not incident.planned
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
