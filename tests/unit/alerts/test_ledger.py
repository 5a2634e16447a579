"""What is news for a host, and how it is worded. The lines are those of ``hostscripts/alerts/main.sh``."""

import re
import subprocess
from dataclasses import replace

import pytest

from redkeep.alerts.ledger import Ledger, others_have_looked, parse_look
from redkeep.alerts.presence import left_to_watch, note_script
from redkeep.alerts.settings import Node, Settings
from redkeep.alerts.wording import wording
from redkeep.model.troubles import ALERTS
from redkeep.watch.alerts.texts import Texts

NODES = tuple(Node(f"{host}:{port}", port == 6379, host, port) for host in "abc" for port in (6379, 26379))
SETTINGS = Settings("shop", "id", "c", NODES)
A_OFF = "node-down a:6379 silent\nnode-down a:26379 silent\n"
B_OFF = A_OFF.replace(" a:", " b:")


class Host:
    def __init__(self, language="en"):
        self.ledger, self.now, self.texts = Ledger(), 1_800_000_000, Texts(language)

    def look(self, lines, *, can_send=True, **circumstances):
        """Returns the text of the message, if any."""
        self.now += 60
        self.ledger = Ledger.read(self.ledger.to_json(), "")
        self.ledger.update(look := parse_look(lines), ["TO"], self.now, **circumstances)
        if not (can_send and (news := self.ledger.owed_to("TO"))):
            return ""
        words = wording(self.texts, SETTINGS, news, look)
        for each in news:
            each.owed.clear()
        return f"{words.title}\n{words.text}"


@pytest.mark.parametrize("language", ["en", "zh"])
@pytest.mark.parametrize(
    ("line", "fact"),
    [
        ("no-writes 0 a:6379 NOREPLICAS", "too few replicas"),
        ("no-writes 2 - none", "shard 2 takes no writes"),
        ("node-down b:26379 stopped", "b:26379 is not running"),
        (A_OFF, "the host a does not answer"),
        ("memory-full 0 a:6379 95000000 100000000", "memory of a:6379 is nearly full"),
        ("disk-full c 1000 100000000", "disk of c is nearly full"),
        ("backup-overdue - snapshot 0", "none is verified"),
        ("backup-overdue - snapshot 1700000000", "newest verified one"),
        ("backup-overdue - writes 1700000000", "new writes"),
        ("backup-lost - 1700000000", "is missing"),
        ("missing-writes c:6379/20260301-021500", "writes may be missing"),
        ("missing-writes c:6379/1 rollback 0 1700000000", "writes before 11-1"),
        ("missing-writes c:6379/1 former-primary 1700000000 1700000009", "because c:6379 was the primary"),
        ("out-of-sync b:6379 syncing", "has been copying"),
        ("out-of-sync b:6379 behind", "stays behind"),
        ("no-failover 0 a:6379 logins", "too few Sentinels"),
    ],
)
def test_each_trouble_gives_one_message_and_one_recovery(line, fact, language):
    host = Host(language)
    alert, again, recovery, later = map(host.look, [line, line, "", ""])
    assert (again, later) == ("", "")
    assert alert.endswith("redkeep status")
    assert (fact in alert) == (language == "en")
    assert ("recovered" if language == "en" else "恢复") in recovery
    assert host.ledger == Ledger()


@pytest.mark.parametrize("name", ALERTS)
def test_every_alert_has_words_of_its_own_in_each_language(name):
    def titles(alert, language):
        host = Host(language)
        return [host.look(line).partition("\n")[0] for line in (f"{alert.name} {alert.example}", "")]

    english, chinese = (titles(ALERTS[name], language) for language in ("en", "zh"))
    assert [*map(bool, english)] == [True, ALERTS[name].recovery is not None]
    assert not [text for text in chinese if re.search("[a-z]+ [a-z]+ [a-z]+", text.replace("redkeep ", ""))]
    others = {text for other in ALERTS.values() if other.name != name for text in titles(other, "en")}
    assert not others & {*filter(None, english)}


def test_missing_writes_go_with_the_return_of_their_host():
    host, loss = Host(), parse_look("missing-writes a:6379/1 former-primary 1700000000 1700000009")[0]
    host.look(A_OFF + "failover b:6379 a:6379")
    assert host.look("node-down a:6379 returning") == ""
    host.ledger.take_over("TO", [replace(loss, owed=["TO"], host="a")])
    assert host.ledger.awaits_return("TO")
    first, second, *_ = host.look("").splitlines()
    assert first == "shop: recovered. Answering again: a:26379, a:6379"
    assert re.match(
        "writes between .*:20 and .*:29 .* may be missing, because a:6379 was the primary", second
    )
    assert (host.look(""), host.ledger) == ("", Ledger())


def test_a_host_is_back_when_its_last_node_is():
    host = Host()
    assert "took over" in host.look(A_OFF + "failover b:6379 a:6379")
    assert host.look("node-down a:6379 LOADING") == ""
    assert "Answering again: a:26379, a:6379" in host.look("")


def test_writes_that_return_before_the_host_are_news():
    host = Host()
    host.look(A_OFF + "no-writes 0 a:6379 silent")
    text = host.look(A_OFF + "failover b:6379 a:6379")
    assert text.startswith("shop: Writes to the primary work again")
    assert "Still: the host a does not answer" in text


def test_trouble_that_ended_while_the_service_was_down_is_told_afterwards():
    host = Host()
    host.look(A_OFF, can_send=False)
    assert "recovered" in host.look("")


def test_a_host_that_was_cut_off_does_not_blame_the_others_afterwards():
    host = Host()
    host.look(A_OFF + B_OFF, can_send=False, isolated=True)
    assert host.look("failover b:6379 c:6379") == ""


def test_a_host_that_was_off_tells_only_what_the_others_cannot_see():
    host = Host()
    host.look(A_OFF)
    text = host.look(B_OFF + "disk-full c 1 100", was_away=True)
    assert text.startswith("shop: the disk of c")
    assert "Answering" not in text
    assert host.look("disk-full c 1 100") == ""


@pytest.mark.parametrize(
    ("pause", "uptime", "is_told"),
    [(0, 9000, False), (200, 9000, True), (3600, 420, True), (3600, 60, False), (200, 190, False)],
    ids=[
        "no pause",
        "they ran on",
        "they rebooted meanwhile",
        "all come back together",
        "a short outage of all",
    ],
)
def test_a_returning_host_repeats_nothing_that_the_others_have_told(pause, uptime, is_told):
    assert others_have_looked(pause, uptime) == is_told


def test_the_watch_gets_only_what_it_reports_to_that_recipient(tmp_path):
    def left(host, lines, quiet_s, served="TO", age=0):
        script = f"{note_script(str(tmp_path), [served], quiet_s=quiet_s)}; touch -d '-{age} seconds' watched"
        subprocess.run(["sh", "-c", script], check=True)
        host.look(lines, can_send=False)
        for each in (found := left_to_watch(tmp_path, "TO", host.ledger)):
            each.owed, each.watched = [], ["TO"]
        return {each.kind for each in found}

    failover = A_OFF + "failover b:6379 a:6379"
    assert not left(Host(), failover, 0, served="OTHER")
    assert not left(Host(), failover, 0, age=30)
    assert not left(Host(), A_OFF + "disk-full c 1 100", 10)
    for later, quiet_s, kinds in (("", 30, {"node-down"}), ("", 600, set()), (A_OFF + B_OFF, 0, set())):
        assert left(host := Host(), failover, 600) == {"failover", "node-down"}
        assert left(host, later, quiet_s) == kinds


def test_a_node_that_is_back_is_not_reported_late_as_down():
    host = Host()
    host.look("node-down a:6379 stopped\nnode-down b:6379 stopped", can_send=False)
    text = host.look(A_OFF)
    assert "the host a does not answer" in text
    assert "b:6379" not in text


def test_a_host_that_dies_after_its_server_is_named():
    host = Host()
    host.look("node-down a:6379 stopped")
    assert host.look(A_OFF).startswith("shop: the host a does not answer\nSeen")


def test_a_second_loss_does_not_read_like_the_first():
    host, first = Host(), "missing-writes c:6379/20260301-021500\n"
    host.look(first)
    text = host.look(first + "missing-writes c:6379/20260302-030000 rollback 0 1772452800")
    assert "writes before 03-0" in text
    assert "Still" not in text
