"""Which messages are sent for which faults, with simulated time."""

from __future__ import annotations

from redkeep.watch.alerts.incidents import Incident, IncidentTracker, Outage
from redkeep.watch.alerts.texts import ENGLISH, Texts


class Timeline:
    """Simulates faults in one-second steps, and collects the messages."""

    def __init__(self) -> None:
        self.incidents = IncidentTracker()
        self.now = 1000.0
        self.no_replica_since: dict[int, float] = {}
        self.planned = ""
        self.announced: list[str] = []
        self.ended: list[Incident] = []
        self._new: list[Outage] = []

    def fail(self, shard: int = 1) -> Outage:
        self._new.append(Outage(shard, self.now, "a:1", errors={"a:1": "no answer in time"}))
        return self._new[-1]

    def recover(self, outage: Outage, primary: str = "b:1") -> None:
        outage.ended, outage.primary_after = self.now, primary

    def advance(self, seconds: int) -> None:
        for _ in range(seconds):
            self.now += 1
            for incident, event in self.incidents.update(
                self.now, self._new, self.no_replica_since, self.planned
            ):
                if event not in ("began", "ended"):
                    self.announced.append(event)
                if incident.ended and incident not in self.ended:
                    self.ended.append(incident)
            self._new = []


def test_two_messages_about_a_slow_failover() -> None:
    timeline = Timeline()
    outage = timeline.fail()
    timeline.advance(2)
    assert timeline.announced == []
    timeline.advance(6)
    assert timeline.announced == ["no writes"]
    timeline.recover(outage)
    timeline.no_replica_since = {1: timeline.now}
    timeline.advance(5)
    timeline.no_replica_since = {}
    timeline.advance(60)
    assert timeline.announced == ["no writes", "recovered"]
    assert [(i.began, i.ended) for i in timeline.ended] == [(1000.0, 1013.0)]
    assert timeline.ended[0].without_writes(timeline.now) == {1: 8.0}


def test_one_message_about_a_quick_failover_and_none_about_a_short_pause() -> None:
    timeline = Timeline()
    outage = timeline.fail()
    timeline.advance(1)
    timeline.recover(outage)
    timeline.advance(60)
    assert timeline.announced == ["recovered"]
    pause = timeline.fail()
    timeline.advance(1)
    timeline.recover(pause, "a:1")
    timeline.advance(60)
    assert timeline.announced == ["recovered"]
    assert len(timeline.ended) == 2


def test_message_about_a_planned_change_only_if_a_fault_remains() -> None:
    timeline = Timeline()
    timeline.planned = "redkeep switchover by anna@laptop"
    outage = timeline.fail()
    timeline.advance(5)
    timeline.recover(outage)
    timeline.planned = ""
    timeline.advance(60)
    assert timeline.announced == []
    assert timeline.ended[0].planned
    timeline.planned = "redkeep apply by anna@laptop"
    timeline.fail()
    timeline.advance(5)
    timeline.planned = ""  # the command ended, or was interrupted
    timeline.advance(5)
    assert timeline.announced == ["no writes"]


def test_message_about_a_fault_soon_after_a_planned_change() -> None:
    timeline = Timeline()
    timeline.planned = "redkeep switchover by anna@laptop"
    outage = timeline.fail()
    timeline.advance(1)
    timeline.recover(outage)
    timeline.advance(1)
    timeline.planned = ""
    timeline.advance(3)
    outage = timeline.fail()
    timeline.advance(1)
    timeline.recover(outage)
    timeline.advance(60)
    assert timeline.announced == ["recovered"]
    assert [bool(incident.planned) for incident in timeline.ended] == [True, False]


def test_messages_about_a_missing_replica_and_the_next_outage() -> None:
    timeline = Timeline()
    outage = timeline.fail()
    timeline.advance(4)
    timeline.recover(outage)
    timeline.no_replica_since = {1: timeline.now}
    timeline.advance(300)
    assert timeline.announced == ["no writes", "writes again"]
    again = timeline.fail()
    timeline.advance(10)
    assert timeline.announced == ["no writes", "writes again", "no writes"]
    assert len(timeline.ended) == 1
    timeline.recover(again)
    timeline.no_replica_since = {}
    timeline.advance(60)
    assert timeline.announced == ["no writes", "writes again", "no writes", "recovered"]


def test_message_about_a_missing_replica_after_minutes() -> None:
    timeline = Timeline()
    timeline.no_replica_since = {2: timeline.now}
    timeline.advance(290)
    assert timeline.announced == []
    timeline.advance(20)
    assert timeline.announced == ["no replica"]
    timeline.no_replica_since = {}
    timeline.advance(20)
    assert timeline.announced == ["no replica", "recovered"]


def test_the_return_of_a_replica_is_announced_after_a_message_that_it_is_missing() -> None:
    timeline = Timeline()
    outage = timeline.fail()
    timeline.advance(4)
    timeline.recover(outage)
    timeline.no_replica_since = {1: timeline.now}
    timeline.advance(100)
    timeline.no_replica_since = {}
    timeline.advance(60)
    assert timeline.announced == ["no writes", "writes again", "recovered"]


def test_alert_during_a_planned_change_is_not_the_last_message() -> None:
    timeline = Timeline()
    timeline.planned = "redkeep apply by anna@laptop"
    outage = timeline.fail()
    timeline.advance(40)
    timeline.recover(outage)
    timeline.planned = ""
    timeline.advance(2)
    pause = timeline.fail()
    timeline.advance(1)
    timeline.recover(pause, "a:1")
    timeline.advance(60)
    assert timeline.announced == ["no writes", "recovered"]


def test_alert_is_repeated_if_another_outage_follows_and_lasts() -> None:
    timeline = Timeline()
    outage = timeline.fail(1)
    timeline.advance(5)
    timeline.recover(outage)
    timeline.advance(5)
    timeline.fail(2)
    timeline.advance(600)
    assert timeline.announced == ["no writes", "no writes"]


def test_few_messages_about_a_server_that_fails_repeatedly() -> None:
    timeline = Timeline()
    for _ in range(30):
        outage = timeline.fail()
        timeline.advance(5)
        timeline.recover(outage)
        timeline.advance(25)
    assert len(timeline.announced) <= 10  # instead of 60


def test_recovery_is_announced_within_a_minute_also_after_many_incidents() -> None:
    timeline = Timeline()
    for _ in range(8):
        outage = timeline.fail()
        timeline.advance(5)
        timeline.recover(outage)
        timeline.advance(62)
        assert timeline.announced[-2:] == ["no writes", "recovered"]


def test_messages_say_what_to_do() -> None:
    full = Outage(2, 1000.0, "a:1", errors={"a:1": "OOM command not allowed", "b:1": "it is a replica"})
    others = Outage(1, 1000.0, "c:1", errors={"c:1": "CLUSTERDOWN The cluster is down"})
    title, text = ENGLISH.message("shop", Incident(1000.0, outages=[others, full]), "no writes", "Do this")
    assert title == "shop: shards 1, 2 take no writes"
    assert "the memory of a:1 is full" in text
    assert text.endswith("\nDo this")
    _, text = ENGLISH.message("shop", Incident(1000.0, outages=[Outage(2, 1000.0, "a:1")]), "no writes", "")
    assert "none of its servers" in text
    title, text = ENGLISH.message("shop", Incident(1000.0, outages=[full], unreachable=True), "no writes", "")
    assert title == "shop: none of its hosts can be reached"
    assert "this machine reaches none of the hosts" in text


def test_chinese_messages_use_chinese_list_punctuation() -> None:
    chinese = Texts("zh")
    assert chinese.sentence(chinese.no_writes([2, 1])) == "分片 1、2 无法写入。"
    assert chinese.sentence(chinese.no_writes(range(10))) == "分片 0、1、2、3、4、5、6、7 等 10 个无法写入。"
