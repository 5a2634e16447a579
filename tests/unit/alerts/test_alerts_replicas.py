"""When the hosts report a shard that lacks its copies. Each list has one entry for each minute."""

import pytest
from tests.unit.alerts.lookworld import Host, replica_line

UNLINKED, SYNCING = {"slave0": None}, {"slave0": replica_line("b", 0, "send_bulk")}
LOADING = {"slave0": replica_line("b", 0)}
REFUSED = "Could not connect to Redis at b:6379: Connection refused"


@pytest.mark.parametrize(
    ("fault", "line"),
    [
        ({"primary": UNLINKED}, "out-of-sync b:6379 unlinked"),
        ({"primary": SYNCING}, "out-of-sync b:6379 syncing"),
        ({"primary": LOADING}, "out-of-sync b:6379 syncing"),
        ({"primary": {"slave0": replica_line("b", 500)}}, "out-of-sync b:6379 behind"),
        ({"priority": 0}, "no-failover 0 a:6379 barred"),
        ({"sentinels": 1}, "no-failover 0 a:6379 logins"),
    ],
)
def test_a_fault_is_reported_in_its_fourth_minute(tmp_path, fault, line):
    host = Host(tmp_path)
    assert host.look() == []
    assert [host.look(**fault) for _ in range(5)] == [[], [], [], [line], [line]]
    assert [host.look(), host.look(**fault)] == [[], []]


def test_a_burst_of_writes_is_no_lag(tmp_path):
    host, burst = Host(tmp_path), {"slave0": replica_line("b", 500)}
    assert not any(host.look(burst, later={"slave0": replica_line("b")}) for _ in range(5))


def test_changing_faults_count_together(tmp_path):
    host = Host(tmp_path)
    assert [bool(host.look(each)) for each in (UNLINKED, SYNCING, UNLINKED, LOADING)] == [0, 0, 0, 1]


def test_a_node_is_back_when_it_is_in_sync(tmp_path):
    host = Host(tmp_path)
    assert host.look(UNLINKED, replica=REFUSED) == ["node-down b:6379 stopped"]
    assert [host.look(SYNCING), host.look()] == [["node-down b:6379 returning"], []]


def test_a_node_that_returns_without_a_link_gets_its_own_alert(tmp_path):
    host = Host(tmp_path)
    host.look(UNLINKED, replica=REFUSED)
    assert [host.look(UNLINKED) for _ in range(4)][2:] == [
        ["node-down b:6379 returning"],
        ["out-of-sync b:6379 unlinked"],
    ]


@pytest.mark.parametrize(
    ("counts", "reported"),
    [
        ("2 3 4 5 6 6 6 6 6", "000111100"),
        ("2 3 3 4 4 5 5", "0000011"),
        ("2 5 5 5", "0000"),
        ("2 3 4 0 1", "00000"),
    ],
    ids=["each minute", "every other minute", "three replicas at once", "the primary restarts"],
)
def test_repeated_full_syncs(tmp_path, counts, reported):
    host = Host(tmp_path)
    looks = [host.look({"sync_full": count}) for count in counts.split()]
    assert looks == [["resync-loop 0 a:6379"] * int(each) for each in reported]


@pytest.mark.parametrize("links", ["uuuuuuu", "uuuuouo", "uouuuuu"])
def test_a_loop_gives_one_alert_whatever_the_link_shows(tmp_path, links):
    host = Host(tmp_path)
    looks = [host.look((UNLINKED if link == "u" else {}) | {"sync_full": n}) for n, link in enumerate(links)]
    assert len({line for look in looks for line in look}) == 1
    assert all(looks[3:])
