"""What the hosts send when ``alerts.paused_until`` has passed, and what ``plan`` and ``status`` say until then."""

import pytest
from tests.unit.alerts.test_ledger import A_OFF, Host
from tests.unit.window.test_pause import file_with, unix

from redkeep.alerts.ledger import Ledger
from redkeep.planning.health.alertstatus import AlertStatus, pause_notes

FULL = "disk-full c 1000 100000000"
LOSS = "missing-writes c:6379/1 former-primary 1700000000 1700000009"


def titles(before, during, after, **circumstances):
    """Returns the first lines of the messages after a silence of several days."""
    host = Host()
    for lines in before:
        assert host.look(lines)
    for lines in during:
        host.now += 2 * 86400
        host.look(lines, can_send=False, is_paused=True, **circumstances)
        assert host.ledger.has_held_news or not host.ledger.owed_to("TO")
    found = [text.partition("\n")[0] for lines in after if (text := host.look(lines))]
    host.look("")
    host.look("")
    assert host.ledger == Ledger()
    return found


@pytest.mark.parametrize("was_away", [False, True])
@pytest.mark.parametrize(
    ("before", "during", "after", "sent"),
    [
        ([], [A_OFF, A_OFF], [A_OFF, A_OFF, ""], ["a does not answer", "Answering again"]),
        ([], [FULL, "", FULL], [FULL, FULL], ["nearly full"]),
        ([], [A_OFF + "failover b:6379 a:6379", FULL, ""], [""], []),
        ([], [FULL], [""], []),
        ([A_OFF], ["", "", ""], ["", ""], ["Answering again"]),
        ([FULL], ["", FULL, ""], [""], ["room again"]),
        ([FULL], ["", FULL], [FULL, ""], ["room again"]),
        (
            [],
            [A_OFF, "node-down a:26379 stopped", "node-down a:6379 stopped"],
            ["node-down a:6379 stopped"],
            ["a:6379"],
        ),
        ([], [LOSS], [LOSS, LOSS], ["may be missing"]),
        ([], [LOSS, "", ""], ["", ""], ["may be missing"]),
    ],
)
def test_after_a_silence_only_what_still_matters_is_sent(before, during, after, sent, was_away):
    found = titles(before, during, after, was_away=was_away)

    assert len(found) == len(sent), found
    assert all(words in title for words, title in zip(sent, found, strict=True)), found


def test_a_host_that_was_off_at_the_end_of_the_silence_repeats_nothing():
    host = Host()
    host.look(A_OFF, can_send=False, is_paused=True)

    assert host.look(A_OFF, was_away=True) == ""


def test_plan_and_status_name_the_end_of_the_silence_until_it_has_passed():
    spec, end = file_with("2027-01-10"), unix("2027-01-11 00:00+08:00")
    during, after = (AlertStatus.of_file(spec, now) for now in (end - 1, end))

    assert during.line == "Alerts: from the hosts; silent until 2027-01-11 00:00+08:00"
    assert during.as_json()["paused_until"] == "2027-01-11T00:00:00+08:00"
    assert [*pause_notes(spec, end - 1)] == ["alerts: silent until 2027-01-11 00:00+08:00"]
    assert (after.line, after.as_json()["paused_until"]) == ("Alerts: from the hosts", None)
    assert [*pause_notes(spec, end)] == []
    assert ["has passed" in note for note in pause_notes(spec, end, "alerts.paused_until".__eq__)] == [True]


@pytest.mark.parametrize("key", ["alerts", "updates"])
def test_plan_warns_of_a_pause_of_more_than_a_year(key):
    def warnings(day):
        return [n for n in pause_notes(file_with(**{key: day}), unix("2027-01-04 12:00Z")) if "warning" in n]

    assert warnings("2027-12-31") == []
    assert [f"{key}.paused_until" in text for text in warnings("2072-01-10")] == [True]
