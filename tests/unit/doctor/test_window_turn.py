"""During a host's turn in the update window, ``check`` calls no error what that turn explains."""

from dataclasses import replace

import pytest
from tests.unit.doctor.test_rules import OPEN_PORT, checkup, node, spec

from redkeep.doctor.rules import run_rules
from redkeep.model.doctor.checkup import Visit
from redkeep.model.health import Condition, Health
from redkeep.model.topology import Address, Unreachable

TURN = ("the hosts are installing fixes in their window, and b has its turn", "wait about 3 minutes")
HOSTS = {"a": "10.0.0.1", "b": "10.0.0.2", "c": "10.0.0.3"}


def errors(down="", unlinked="", turn="b", problems=(), password=True, follows=None, stops=""):
    nodes = []
    for host, address in HOSTS.items():
        primary = (follows or {"b": "a", "c": "a"}).get(host)
        role = {"role": "replica", "primary": Address(HOSTS[primary], 6379)} if primary else {}
        view = {"info": {"uptime_in_seconds": "9000"}, "link_up": host not in unlinked, **role}
        each = replace(node(6379, host=address, **view), name=f"{host}:6379", host=host)
        nodes.append(
            replace(each, view=Unreachable("connection refused", refused=True)) if host in down else each
        )
    stopped = [
        Condition("nodes", "", "no", "node-down", f"{host}:6379: refused", stops=frozenset([f"{host}:6379"]))
        for host in down
    ]
    seen = replace(
        checkup(
            *nodes,
            spec=spec(),
            visit=replace(OPEN_PORT, ping="NOAUTH", anonymous_info=False, login="ok")
            if password
            else OPEN_PORT,
        ),
        health=Health((Condition("writes", "", "yes", "no-writes"), *stopped, *problems)),
        window_turn=TURN if turn else None,
        turn_host=turn,
    )
    refused = {n.address: Visit("refused") for n in nodes if not n.live_view or n.host == stops}
    seen = replace(seen, visits={**seen.visits, **refused})
    return {(f.rule, f.subject) for f in run_rules(seen).report.findings if f.severity == "error"}


@pytest.mark.parametrize("state", ["down", "unlinked"])
def test_only_the_host_that_has_its_turn_is_excused(state):
    assert errors(**{state: "b"}, turn="")
    assert errors(**{state: "b"}) == set()
    assert errors(**{state: "c"}) == errors(**{state: "c"}, turn="")
    assert any("c:6379" in subject for _, subject in errors(**{state: "bc"}))


def test_an_open_port_stays_an_error():
    assert {rule for rule, _ in errors(down="b", password=False)} == {"no-password"}


@pytest.mark.parametrize(
    ("problem", "is_error"),
    [
        (Condition("failover", "", "no", "no-failover", "no replica can take over"), False),
        (Condition("failover", "", "no", "sentinel-broken", "c:26379 cannot log in"), True),
        (Condition("writes", "", "no", "no-writes", "no primary answers"), True),
        (Condition("writes", "", "no", "proxy-down", "b: the proxy is not running", host="b"), False),
        (Condition("writes", "", "no", "proxy-down", "c: the proxy is not running", host="c"), True),
    ],
)
def test_a_problem_of_status_is_an_error_unless_the_turn_explains_it(problem, is_error):
    assert bool(errors(down="b", problems=[problem])) == is_error


def test_a_switchover_can_be_seen_as_a_loop():
    loop = {"a": "b", "b": "a", "c": "a"}
    assert errors(follows=loop) == set()
    assert "wrong-primary" in {rule for rule, _ in errors(follows=loop, turn="c")}


def test_a_node_can_stop_between_its_view_and_the_test_of_its_port():
    assert (errors(stops="b"), bool(errors(stops="b", turn="c"))) == (set(), True)
