"""Decides which messages are sent, prints them, and remembers them for the next watch. ``outbox.py`` delivers them.

A message about an incident gets its words just before it is sent, so that it is true at that time.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Collection, Mapping, Sequence
from contextlib import suppress
from dataclasses import asdict, replace
from typing import Any
from weakref import WeakKeyDictionary

from redkeep.messages import joined, tr
from redkeep.model.troubles import values
from redkeep.sending import notify
from redkeep.sending.alertsettings import Alerts
from redkeep.sending.outbox import Message, Outbox, Wording, due
from redkeep.sending.phrases import clock_time
from redkeep.sending.replies import Failure
from redkeep.watch import clock
from redkeep.watch.alerts.aftermath import aftermath, kept_message, time_in
from redkeep.watch.alerts.incidents import NEW_OUTAGE_S, Incident, IncidentEvent
from redkeep.watch.alerts.texts import Texts
from redkeep.watch.health.checkups import HealthReport
from redkeep.watch.health.nextstep import health_warning, next_step, remaining
from redkeep.watch.history.store import History
from redkeep.watch.probes.probe import Probe

_DAY_S = 86400
#: Seconds for which a kept copy is remembered. The hosts delete it after 7 days, unless they are switched off.
_KEPT_MEMORY_S = 90 * _DAY_S
#: Seconds that the watch waits at shutdown for messages that are being sent.
_STOP_TIMEOUT_S = 10.0
#: An answer of ``redkeep status`` -> seconds for which it must last before it causes a message.
_CONFIRM_S = {"no": 10.0, "unknown": 60.0}
#: Seconds for which a message waits until ``redkeep status`` has written through the proxies.
_PROXY_TEST_S = 45.0
#: Seconds within which hosts that send alerts report a kept copy.
_HOSTS_REPORT_S = 120.0
#: Event -> Apprise's notification type, if it is not "warning".
_NOTIFICATION_TYPES = {"no writes": "failure", "recovered": "success"}


class Announcer:
    def __init__(
        self,
        name: str,
        alerts: Alerts,
        history: History,
        probes: Mapping[int, Probe],
        output: Callable[[str], None],
    ) -> None:
        self._name, self._history, self._probes, self._print = name, history, probes, output
        #: ``watch/monitor.py`` keeps these two up to date; ``None`` while the health is not known
        self.texts = Texts(alerts.language)
        self.health: HealthReport | None = None
        #: whether applications write through proxies, which the probes bypass
        self.has_endpoint = False
        #: returns whether the alert about failing writes should wait for its cause
        self.awaits_cause: Callable[[], bool] = lambda: False
        self.outboxes = {
            recipient: Outbox(recipient, url, self.texts, self._record_attempt)
            for recipient, url in notify.recipients(alerts).items()
        }
        #: the Unix time until which messages wait; ``watch/monitor.py`` keeps it up to date
        self.paused_until = alerts.paused_until
        for outbox in self.outboxes.values():
            outbox.is_paused = lambda: self.is_paused
        #: waiting message -> the incident that it is about
        self._incident_of: WeakKeyDictionary[Message, Incident] = WeakKeyDictionary()
        #: recipient -> why its last attempt failed
        self.failures: dict[str, Failure] = {}
        self._failed_at: dict[str, float] = {}
        self._unprinted: list[Message] = []
        #: recovery messages that wait for the logs and the health; later warnings must not overtake them
        self._incomplete: set[Message] = set()
        #: topic -> the time of its last warning
        self._warned_at: dict[str, float] = {}
        #: warning that some recipients have not got yet -> its words
        self._warnings: dict[Message, Wording] = {}
        #: a bad answer of ``redkeep status``, as a key of ``_warned_at`` -> since when it has been given
        self._bad_since: dict[str, float] = {}
        self._unsaved = False
        #: the hosts have reported the kept copies from before this time
        self._reported_until = clock.now() - _HOSTS_REPORT_S if alerts.from_hosts else 0.0
        self._hosts_send = alerts.from_hosts
        #: the incident whose alert was worded before ``redkeep status`` had answered
        self._without_step: Incident | None = None

    @property
    def is_paused(self) -> bool:
        return clock.now() < self.paused_until

    def resume(self, incidents: Sequence[Incident]) -> None:
        """Takes over what the previous watch has said, and what it has not delivered."""
        stored = self._history.load_alerts()
        self._warned_at = stored.get("warned_at", {}) | self._warned_at
        waiting = [
            (self._warning(w["topic"], w["time"], Wording(**w["wording"])), w["recipients"])
            for w in stored.get("warnings", ())
        ]
        for incident in incidents:
            for recipient, event in incident.unsent.items():
                waiting.append((self._about(incident, event), [recipient]))
        for recipient, outbox in self.outboxes.items():
            # A released watch could deliver a newer message and leave an older one waiting.
            newest = {_topic(i): i.began for i in incidents if i.delivered.get(recipient)}
            for message, recipients in sorted(waiting, key=lambda pair: pair[0].time):
                if recipient in recipients:
                    if message.time < newest.get(message.topic, 0):
                        message.finished(recipient, False)
                    else:
                        outbox.add(message)
        self._save()

    async def finish_sending(self) -> None:
        """Waits for the attempts that have begun, and allows no more. The next watch would repeat these messages."""
        with suppress(TimeoutError):
            async with asyncio.timeout(_STOP_TIMEOUT_S):
                await asyncio.gather(*(outbox.sending.acquire() for outbox in self.outboxes.values()))

    def announce(self, incident: Incident, event: IncidentEvent, *, complete: bool = True) -> Message:
        """Sends a message about an incident. If it is not ``complete``, it waits for a call of ``release``."""
        self._without_step = None
        incident.unsent = dict.fromkeys(self.outboxes, event)
        self._history.save(incident)
        message = self._about(incident, event)
        if not complete:
            self._incomplete.add(message)
        self._post(message)
        if event == "recovered" and (incident.ended or clock.now()) < self.paused_until:
            for recipient, outbox in self.outboxes.items():
                if not incident.delivered.get(recipient):  # the silence has covered all of it
                    outbox.drop([m for m in outbox.waiting if self._incident_of.get(m) is incident])
        return message

    def release(self, message: Message) -> None:
        is_due = message in self._incomplete and not self.is_paused
        if is_due and self.health and not any(p.down for p in self._probes.values()):
            for topic, answer in _bad_topics(
                self.health
            ).items():  # the recovery message names these problems
                self._warned_at[f"health {topic} {answer}"] = clock.now()
            self._save()
        self._incomplete.discard(message)

    def warn(self, topic: str, title: str, text: str) -> None:
        """Sends a warning, at most once a day for each topic."""
        if self._once_a_day(topic):
            self._send_warning(topic, title, text)

    def remind(self, topic: str, items: Collection[str], *, daily: bool, title: str, text: str) -> None:
        """Sends a warning if one of the ``items`` is new, and with ``daily`` also once a day."""
        now, keys = clock.now(), {f"{topic}: {item}" for item in items}
        is_new = not keys <= self._warned_at.keys()
        # An item that was absent for a day counts as new again. Its absence for a moment can be a host that is off.
        ended = [k for k, at in self._warned_at.items() if k.startswith(f"{topic}: ") and now - at > _DAY_S]
        self._warned_at = {k: at for k, at in self._warned_at.items() if k not in ended} | dict.fromkeys(
            keys, now
        )
        if is_new or (daily and self._once_a_day(topic)):
            self._warned_at[topic] = now
            self._send_warning(topic, title, text)
        elif not (keys or daily):
            self.withdraw(topic)

    def withdraw(self, topic: str) -> None:
        """Does not deliver a warning that is no longer true."""
        if any(message.topic == topic for message in self._warnings):
            self._warned_at.pop(topic, None)
            for outbox in self.outboxes.values():
                outbox.withdraw(topic)

    def report_health(self, *, explained: bool) -> None:
        """Sends the messages that a new ``health`` calls for.

        ``explained`` is true during an incident or a planned change, when problems with writes and failover are expected.
        """
        if (health := self.health) is None:
            return
        now = clock.now()
        recent = (copy for copy in health.kept if (time_in(copy, "kept") or now) >= self._reported_until)
        if new := [copy for copy in recent if f"kept {copy['id']}" not in self._warned_at]:
            self._warned_at |= {f"kept {copy['id']}": now for copy in new}
            self._send_warning(_kept_topic(new), *kept_message(self.texts, new))
        self._report_waits(health)
        if self.is_paused:  # the first report afterwards is compared with the last one before
            self._bad_since = {}
            return
        bad = {t: answer for t, answer in _bad_topics(health).items() if t == "backups" or not explained}
        if health.proxy_writes == "no" and not any(probe.down for probe in self._probes.values()):
            bad["writes"] = "no"  # a missing replica does not explain that
        keys = {topic: f"health {topic} {answer}" for topic, answer in bad.items()}
        self._bad_since = {key: self._bad_since.get(key, now) for key in keys.values()}
        for topic, key in keys.items():
            if now - self._bad_since[key] >= _CONFIRM_S[bad[topic]] and self._once_a_day(key):
                title, text = self.texts.answer(topic, bad[topic]), health_warning(self.texts, topic, health)
                self._send_warning(f"health {topic}", title, text)
        for topic in (topic for topic, answer in health.answers.items() if answer == "yes"):
            if topic == "writes" and health.proxy_writes == "unknown":
                continue
            warned = [self._warned_at.pop(f"health {topic} {answer}", 0.0) for answer in _CONFIRM_S]
            if any(warned):
                title, text = self.texts.answer(topic, "yes"), remaining(self.texts, health)
                self._send_warning(f"health {topic}", title, text, "success")

    def _report_waits(self, health: HealthReport) -> None:
        """Hosts that send alerts report a wait themselves."""
        if health.answers.get("writes") == "yes":
            for topic in [topic for topic in self._warned_at if topic.startswith("wait ")]:
                self.withdraw(topic)
                self._warned_at.pop(topic, None)
        for wait in () if self._hosts_send else health.waits:
            rival = (wait["rival"], wait["rival_last_write"]) if wait["rival"] else ()
            words = (",".join(wait["start"]), wait["until"], wait["best"], wait["last_write"], *rival)
            fact = self.texts.translated(values.waiting("", *map(str, words)))
            self.warn(f"wait {wait['shard']}", fact, next_step(self.texts, None).text)

    @property
    def confirming(self) -> bool:
        """Whether a problem has been seen that will cause a message if it lasts."""
        return not self._bad_since.keys() <= self._warned_at.keys()

    def send_next_step(self) -> None:
        """Repeats an alert that could only advise ``redkeep status``, if the outage lasts and that command has answered."""
        incident, now = self._without_step, clock.now()
        if not (incident and self.health and self.health.explains(outage=True)):
            return
        lasts = any(outage.seconds(now) >= NEW_OUTAGE_S for outage in incident.down)
        if lasts and not incident.unreachable and not self.texts.expects_failover(incident):
            self.announce(incident, "no writes")

    def tick(self) -> None:
        """Prints the messages that have become due, in the order in which the recipients get them."""
        for message, wording in due(self._unprinted).items():
            same_topic = [m for m in self._unprinted if m.topic == message.topic]
            self._unprinted = [m for m in self._unprinted if m.topic != message.topic]
            for at, line in filter(None, (m.trace() for m in same_topic[:-1])):
                self._print(f"{clock_time(at)} {line}")
            self._print(f"{wording.title}\n{wording.text}")

    def save_again(self) -> None:
        """Stores what could not be stored while the disk was full."""
        if self._unsaved:
            self._save()

    def _once_a_day(self, key: str) -> bool:
        if is_due := abs(clock.now() - self._warned_at.get(key, 0.0)) > _DAY_S:
            self._warned_at[key] = clock.now()
        return is_due

    def _post(self, message: Message) -> None:
        self._incomplete -= {m for m in self._incomplete if m.topic == message.topic and m is not message}
        self._unprinted.append(message)
        for outbox in self.outboxes.values():
            outbox.add(message)
        self.tick()

    def _about(self, incident: Incident, event: IncidentEvent) -> Message:
        named_copies: set[str] = set()
        posted = clock.now()

        def wording() -> Wording | None:
            probes = self._probes.values()
            if message in self._incomplete or not _is_true(incident, event, probes):
                return None
            if event == "no writes" and self.awaits_cause():
                return None
            if event in ("recovered", "writes again"):
                advice, copies = aftermath(self.texts, incident, probes, self.health)
                named_copies.clear()
                named_copies.update(copy["id"] for copy in copies)
            else:
                is_known = bool(self.health and self.health.explains(outage=event == "no writes"))
                advice = next_step(self.texts, self.health if is_known else None).text
                if event == "no writes" and self.texts.managed and not is_known:
                    self._without_step = incident
            if self.has_endpoint and event != "no writes" and not incident.interrupted:
                if not self.health and abs(clock.now() - posted) < _PROXY_TEST_S:
                    return None
                if (answer := (self.health and self.health.proxy_writes) or "unknown") != "yes":
                    return self._without_endpoint(incident, answer, advice)
            title, text = self.texts.message(self._name, incident, event, advice)
            return Wording(title, text, _NOTIFICATION_TYPES.get(event, "warning"))

        def finished(recipient: str, delivered: bool) -> None:
            if delivered:
                incident.delivered[recipient] = incident.delivered.get(recipient, 0) + 1
                for warning in list(self._warnings):  # do not name the same copies twice
                    kind, *copies = warning.topic.split()
                    if kind == "kept" and named_copies.issuperset(copies):
                        self.outboxes[recipient].withdraw(warning.topic)
            if incident.unsent.get(recipient) == event:
                del incident.unsent[recipient]
            self._history.save(incident)

        def trace() -> tuple[float, str]:
            return incident.began, self.texts.summary(incident)

        time = incident.ended if event == "recovered" and incident.ended else incident.began
        message = Message(_topic(incident), time, wording, finished, trace)
        self._incident_of[message] = incident
        return message

    def _without_endpoint(self, incident: Incident, answer: str, advice: str) -> Wording:
        """Replaces a message that would say that writes work. ``report_health`` says so when they do."""
        if not self.is_paused and self._once_a_day(f"health writes {answer}"):
            self._save()
        title = self.texts.titled(self._name, self.texts.proxy_writes(answer))
        text = joined("\n", [self.texts.summary(incident), advice])
        return Wording(title, text, "failure" if answer == "no" else "warning")

    def _send_warning(self, topic: str, title: str, text: str, kind: str = "warning") -> None:
        wording = Wording(self.texts.titled(self._name, title), text, kind)
        self._post(self._warning(topic, clock.now(), wording))
        self._save()

    def _warning(self, topic: str, time: float, words: Wording) -> Message:
        def wording() -> Wording | None:
            down = {probe.shard for probe in self._probes.values() if probe.down}
            if self._incomplete or (down and words.kind == "success"):
                return None
            if clock.now() - time < 60:
                return words
            delay = self.texts.tr("This message has waited since {time}.", time=clock_time(time))
            return replace(words, text=f"{words.text}\n{delay}")

        message = Message(topic, time, wording, lambda *_: self._save())
        self._warnings[message] = words
        return message

    def _record_attempt(self, recipient: str, failure: Failure | None) -> None:
        if failure:
            self._print(
                tr(
                    "message not delivered to {recipient}: {reason}",
                    recipient=recipient,
                    reason=failure.reason,
                )
            )
            if failure.lasting and failure != self.failures.get(recipient):
                self._print(f"What to do: {failure.advice}")
            self.failures[recipient], self._failed_at[recipient] = failure, clock.now()
        else:
            self.failures.pop(recipient, None)
        self._save()

    def _save(self) -> None:
        warnings = []
        for message, words in list(self._warnings.items()):
            if recipients := [name for name, outbox in self.outboxes.items() if message in outbox.waiting]:
                stored = {"topic": message.topic, "time": message.time, "wording": asdict(words)}
                warnings.append(stored | {"recipients": recipients})
            else:
                del self._warnings[message]
        self._warned_at = {t: at for t, at in self._warned_at.items() if clock.now() - at < _KEPT_MEMORY_S}
        failures = {
            name: failure.as_json() | {"time": self._failed_at[name]}
            for name, failure in self.failures.items()
        }
        facts = {"warned_at": self._warned_at, "warnings": warnings, "failures": failures}
        self._unsaved = bool(self._history.save_alerts(facts))


def _topic(incident: Incident) -> str:
    return "interrupted" if incident.interrupted else "incident"


def _kept_topic(copies: Sequence[Mapping[str, Any]]) -> str:
    return " ".join(["kept", *(copy["id"] for copy in copies)])


def _bad_topics(health: HealthReport | None) -> dict[str, str]:
    """Returns topic -> answer for the answers that call for a message."""
    return {topic: answer for topic, answer in health.answers.items() if answer != "yes"} if health else {}


def _is_true(incident: Incident, event: IncidentEvent, probes: Collection[Probe]) -> bool:
    """Whether the message about this event is true now. If it stays untrue, a newer message will replace it."""
    if event == "no writes":
        return bool(incident.down)
    if event == "began":
        return not incident.ended
    if any(probe.down for probe in probes):
        return False
    return event == "recovered" or (not incident.ended and any(p.no_replica_since for p in probes))
