"""One set of readings for the hosts' look, ``status`` and ``check``. All three must see the same trouble."""

import re
from dataclasses import replace

import pytest
from tests.bash import call
from tests.unit.alerts.lookworld import HEALTHY, PRIMARY, Host
from tests.unit.doctor.test_rules import checkup, node
from tests.unit.planning.simulate import observe
from tests.unit.replication.test_replication import WITH_SENTINELS, WITH_SENTINELS_UP

from redkeep.doctor.rules import run_rules
from redkeep.hostscripts import script
from redkeep.model.doctor.checkup import HostView
from redkeep.model.health import Health
from redkeep.model.topology import Observed
from redkeep.model.troubles import ALERTS, TROUBLES, Alert, shell_limits
from redkeep.planning.health.limits import limit_conditions
from redkeep.planning.health.replicas import loop_conditions

FACTS = next(iter(observe(WITH_SENTINELS, WITH_SENTINELS_UP).facts.values()))
GIB = 1 << 30


def memory(used, policy="noeviction", expiring=0, **more):
    return {"used_memory": used, "maxmemory_policy": policy, "db0": f"keys=100,expires={expiring}", **more}


#: The kind that all must see, or none; and the primary's INFO in each minute. The last one is judged.
READINGS = {
    "healthy": ("", {}),
    "memory below the limit": ("", memory(8999)),
    "memory at the limit": ("memory-low", memory(9000)),
    "a cache": ("", memory(9900, "allkeys-lru")),
    "one key expires": ("memory-low", memory(9500, "volatile-lru", 1)),
    "a tenth expires": ("", memory(9500, "volatile-lru", 10)),
    "buffers of replicas": ("", memory(9500, mem_not_counted_for_evict=600)),
    "no maxmemory": ("", memory(9500, maxmemory=0)),
    "memory falls a little": ("memory-low", memory(9500), memory(8500)),
    "memory falls": ("", memory(9500), memory(8499)),
    "more keys expire": ("memory-low", memory(9500, "volatile-lru", 1), memory(9500, "volatile-lru", 50)),
    "connections below the limit": ("", {"connected_clients": 799}),
    "connections at the limit": ("connections-low", {"connected_clients": 800}),
    "connections fall a little": ("connections-low", {"connected_clients": 900}, {"connected_clients": 700}),
    "connections fall": ("", {"connected_clients": 900}, {"connected_clients": 699}),
    "full syncs": ("resync-loop", *({"sync_full": count} for count in range(4))),
}


def status_and_check(look, fields, **facts):
    """Returns the kinds of ``status``, and the rules with which ``check`` reports any of them."""
    info = {name: str(value) for name, value in (HEALTHY | fields).items()}
    server = replace(node(6379, info=info, keys=100), name=PRIMARY, host="a")
    host = replace(FACTS, last_look=tuple(tuple(line.split()) for line in look), **facts)
    observed = Observed({"a": host}, {PRIMARY: server.view})
    health = Health((*limit_conditions(observed), *loop_conditions(observed)))
    for problem in health.problems:
        assert TROUBLES[problem.kind].rules or problem.by_hand, "check would advise apply"
    findings = run_rules(
        replace(checkup(server), health=health, hosts={"a": HostView(host, "")})
    ).report.findings
    rules = {rule for row in TROUBLES.values() if row.limits for rule in row.rules} | {"deployment-degraded"}
    return [p.kind for p in health.problems], [f.rule for f in findings if f.rule in rules - {"no-replica"}]


def assert_agreement(kind, look, kinds, rules):
    assert [line.split()[0] for line in look] == ([TROUBLES[kind].alert.name] if kind else [])
    assert kinds == ([kind] if kind else [])
    assert len(rules) == len(kinds), rules
    assert kind != "resync-loop" or rules == [kind]  # only that rule names the cause


@pytest.mark.parametrize("name", READINGS)
def test_a_primary(tmp_path, name):
    kind, *minutes = READINGS[name]
    host = Host(tmp_path)
    look = [host.look(fields) for fields in minutes][-1]
    assert_agreement(kind, look, *status_and_check(look, minutes[-1]))


@pytest.mark.parametrize(
    ("free", "size", "data", "was_reported", "is_low"),
    [
        (4.1, 40, 1, False, False),
        (3.9, 40, 1, False, True),
        (4.7, 40, 1, True, True),
        (4.9, 40, 1, True, False),
        (7, 40, 8, False, True),
        (6, 1000, 1, False, False),
        (4, 1000, 1, False, True),
    ],
)
def test_a_disk(tmp_path, free, size, data, was_reported, is_low):
    free, size, data = (int(each * GIB) for each in (free, size, data))
    seen = "disk-full a 1 2" * was_reported
    code = f"judge_disk {free} {size} {data}"
    look = call("alerts", code, folder=tmp_path, HOST="a", SEEN=seen, **shell_limits())[1].splitlines()
    judged = status_and_check(look, {"used_memory": data, "maxmemory": 0}, disk_free=free, disk_size=size)
    assert_agreement("disk-low" * is_low, look, *judged)


def test_every_threshold_has_readings():
    read = {kind for kind, *_ in READINGS.values()} | {"disk-low", "host-memory-low"}  # test_heldmemory.py
    assert {kind for kind, row in TROUBLES.items() if "begins" in row.limits} <= read


def test_every_kind_has_an_alert_or_a_reason():
    for kind, row in TROUBLES.items():
        assert isinstance(row.alert, Alert) or len(row.alert.split()) > 3, kind
        assert isinstance(row.alert, str) or ALERTS[row.alert.name] is row.alert


def test_the_script_prints_the_declared_alerts_and_reads_the_declared_limits():
    text = "".join(line for line in script("alerts").partition("the lines of a look")[2].splitlines(True))
    printed = set(re.findall(r'(?:echo |cause=)"([a-z]+(?:-[a-z]+)*) [-$0]', text))
    assert {name for name in printed if not name.startswith("note-")} - {
        "primary",
        "data",
    } == ALERTS.keys() - {
        "cannot-send"  # deliver.py notices it
    }
    read = {*re.findall(r"[A-Z_]+", text)}
    read |= {
        f"{kind}_{end}"
        for kind in re.findall(r"read_threshold ([A-Z_]+)", text)
        for end in ("BEGINS", "ENDS")
    }
    assert shell_limits().keys() <= read
