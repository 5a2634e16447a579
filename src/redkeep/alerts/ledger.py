"""What one host has seen, and which news it still owes to which recipient. No I/O.

The rules: trouble is news once when it begins, and once when it ends. What begins in one look is one incident, and its
nodes count as back only when all of it is over. What a host has seen while it was away from the others is no news.
After a silence (``alerts.paused_until``), news is what still lasts, the end of what was sent before, and missing writes.
"""

from __future__ import annotations

import json
from collections.abc import Collection, Sequence
from dataclasses import asdict, dataclass, field

from redkeep.alerts.settings import Settings, host_in
from redkeep.messages import tr
from redkeep.model.state.formats import Document, Format
from redkeep.model.troubles import ALERTS, Alert
from redkeep.model.troubles.table import FAILOVER, MISSING_WRITES, NO_WRITES, NODE_DOWN

#: The end of trouble that could not be sent for this number of seconds is given up.
_MAX_WAIT_S = 86400
#: The state of a node that was down, and has not synced yet.
RETURNING = "returning"

#: Seconds in which a host that has booted looks twice, and sends its news.
_FIRST_LOOKS_S = 240

LEDGER = Format(tr("the record of sent alerts"), "")


@dataclass
class Trouble:
    kind: str
    subject: str
    values: Sequence[str] = ()
    #: Unix times of looks
    since: float = 0.0
    ended: float = 0.0
    #: the recipients that have not heard of its present state
    owed: list[str] = field(default_factory=list)
    #: the recipients that get its end from another host, and those that have heard of it from the watch
    silent: list[str] = field(default_factory=list)
    watched: list[str] = field(default_factory=list)
    #: the recipients that this host has told while no server could take a mark
    unmarked: list[str] = field(default_factory=list)
    #: whether this host reached no majority of the hosts when it began
    isolated: bool = False
    #: the other host that has passed it on (``relay.py``)
    host: str = ""
    #: the recipients that have not heard of it because it began in a silence
    held: list[str] = field(default_factory=list)

    @property
    def alert(self) -> Alert:
        return ALERTS[self.kind]

    @property
    def is_new_loss(self) -> bool:
        return self.alert is MISSING_WRITES and not self.ended

    @property
    def key(self) -> tuple[str, str]:
        return self.kind, self.subject


def parse_look(text: str) -> list[Trouble]:
    lines = (line.split() for line in text.splitlines())
    found = {(w[0], w[1]): Trouble(w[0], w[1], w[2:]) for w in lines if len(w) > 1 and w[0] in ALERTS}
    return list(found.values())


def others_have_looked(pause_s: int, longest_uptime: int) -> bool:
    """Whether another host has reported what happened during this one's pause. Its record outlasts its own reboots."""
    return 0 < min(pause_s, _FIRST_LOOKS_S) < longest_uptime


def silent_hosts(settings: Settings, look: Sequence[Trouble]) -> list[str]:
    """Returns the other hosts from which nothing came, not even the refusal of a connection."""
    silent = {each.subject for each in look if each.alert is NODE_DOWN and each.values[0] == "silent"}
    heard = {settings.host, *(node.host for node in settings.nodes if node.name not in silent)}
    return [host for host in settings.hosts if host not in heard]


@dataclass
class Ledger:
    #: what lasts, and what has ended but is still owed
    troubles: list[Trouble] = field(default_factory=list)
    #: whether this host reached no majority of the hosts at the last look
    isolated: bool = False
    #: the number of runs in which this host has failed to send the present news
    attempts: int = 0
    #: the news of other hosts that this one has taken over, until it is sent
    relayed: list[Trouble] = field(default_factory=list)
    #: the recipients that this host has failed to reach, and has not reached since
    unreached: list[str] = field(default_factory=list)
    #: the Unix time of the last look in a silence
    paused_at: float = 0.0

    @classmethod
    def read(cls, text: bytes, where: str) -> Ledger:
        def parse(document: Document) -> Ledger:
            own, relayed = (
                [Trouble(**each) for each in entries if each["kind"] in ALERTS]
                for entries in (document["troubles"], document.get("relayed", ()))
            )
            unreached, paused_at = document.get("unreached", []), document.get("paused_at", 0.0)
            return cls(own, document["isolated"], document["attempts"], relayed, unreached, paused_at)

        return LEDGER.read(text, where, parse)

    def to_json(self) -> bytes:
        return json.dumps(LEDGER.numbered(asdict(self))).encode()

    def owed_to(self, recipient: str) -> list[Trouble]:
        return [each for each in (*self.troubles, *self.relayed) if recipient in each.owed]

    @property
    def has_held_news(self) -> bool:
        """In a silence: whether its end can call for a message."""
        return any(each.held or each.owed for each in (*self.troubles, *self.relayed))

    def take_over(self, recipient: str, offered: Sequence[Trouble]) -> None:
        known = {each.key for each in self.owed_to(recipient)}
        self.relayed += [each for each in offered if each.key not in known]

    def awaits_return(self, recipient: str) -> bool:
        """Whether all news is about missing writes, and can go with a recovery that is near."""
        news = self.owed_to(recipient)
        is_near = any(
            each.alert is NODE_DOWN and not each.ended and each.values[0] == RETURNING
            for each in self.troubles
        )
        return is_near and bool(news) and all(each.is_new_loss for each in news)

    def update(
        self,
        look: Sequence[Trouble],
        recipients: Collection[str],
        now: float,
        *,
        isolated: bool = False,
        was_away: bool = False,
        is_paused: bool = False,
    ) -> None:
        """``was_away``: this host was off or frozen, and another one has looked meanwhile."""
        present = {each.key: each for each in look}
        if is_paused:  # the other hosts have sent nothing either
            was_away, self.paused_at = False, now
        for each in self.troubles:
            if each.is_new_loss and each.key not in present and (each.held or (each.owed and self.paused_at)):
                # The notice has ended before it could be sent. It is sent all the same, and its end is not.
                present[each.key], each.silent = each, [*recipients]
        lasting = [each for each in self.troubles if each.key in present and not each.ended]
        for each in self.troubles:
            if was_away and not each.alert.is_local:
                each.owed, each.held, each.silent = [], [], [*recipients]
            if each in lasting:
                each.values = present.pop(each.key).values
                if not is_paused:
                    each.owed, each.held = [*each.owed, *each.held], []
            elif not each.ended and each.alert.recovery:
                if each.isolated and not each.alert.is_local:
                    each.silent += each.owed
                each.owed = []
                if not _waits_for_others(each, lasting):
                    each.owed = [r for r in recipients if r not in (*each.silent, *each.held)]
                    each.ended, each.held, self.attempts = now, [], 0
        unsent_ends = {each.key: each.owed for each in self.troubles if each.ended}
        self.troubles = [each for each in self.troubles if each.key not in present]
        for each in present.values():
            each.since, each.isolated = now, isolated
            if (was_away and not each.alert.is_local) or (self.isolated and each.alert is FAILOVER):
                each.silent = [*recipients]
            elif is_paused:
                each.held = [r for r in recipients if r not in unsent_ends.get(each.key, ())]
            else:
                each.owed, self.attempts = [*recipients], 0
            self.troubles.append(each)
        self.isolated = isolated
        self.prune(recipients, now)

    def prune(self, recipients: Collection[str], now: float) -> None:
        self.relayed = [each for each in self.relayed if set(each.owed) & {*recipients}]
        for each in list(self.troubles):
            each.owed = [recipient for recipient in each.owed if recipient in recipients]
            over_at = each.ended if each.alert.recovery else each.since
            if over_at and (not each.owed or now - max(over_at, self.paused_at) > _MAX_WAIT_S):
                self.troubles.remove(each)
        if not self.has_held_news:
            self.paused_at = 0.0

    def goes_with(self, detail: Trouble) -> list[Trouble]:
        """Returns the outages of the same look that this has caused. A message about one of them is enough."""
        return [
            each
            for each in self.troubles
            if (each.since, each.ended) == (detail.since, detail.ended)
            and each.alert is NO_WRITES
            and each.values[1] == detail.alert.outage
        ]


def _waits_for_others(trouble: Trouble, lasting: Sequence[Trouble]) -> bool:
    if trouble.alert is MISSING_WRITES:
        return any(each.kind == trouble.kind for each in lasting)
    return trouble.alert is NODE_DOWN and any(
        (each.alert in (NODE_DOWN, NO_WRITES) and each.since == trouble.since)
        or (each.alert is NODE_DOWN and host_in(each.subject) == host_in(trouble.subject))
        for each in lasting
    )
