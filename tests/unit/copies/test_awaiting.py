"""What ``status`` and ``apply`` make of restarted servers that wait for one with newer data."""

from dataclasses import replace
from functools import cache

import pytest
from tests.unit.failover.test_promotions import situation
from tests.unit.planning.simulate import apply_all, bare, desired_of, observe
from tests.unit.replication.test_replication import setup_of

from redkeep.model.health import Condition
from redkeep.model.topology import BAR, SentinelPeer, Unreachable
from redkeep.planning.copies.awaiting import is_needlessly_barred
from redkeep.planning.edits.reconfigure import reconfigure_steps
from redkeep.planning.failover.recovery import promotions
from redkeep.planning.failover.switchover import setting_against_promotion


@cache
def healthy():
    setup = setup_of("sentinel")
    world = apply_all(setup, bare(setup))
    return desired_of(setup, world), observe(setup, world)


def observed_with(states):
    """The Sentinels name the first server. The last one has the highest offset."""
    desired, observed = healthy()
    views = dict(observed.nodes)
    for i, (node, state) in enumerate(zip(desired.servers, states.split(), strict=True)):
        view = views[node.name]
        config = {**view.config, **(BAR if state in ("barred", "synced", "loading") else {})}
        config |= {"replica-priority": "0"} if state == "by-hand" else {}
        if state == "down":
            views[node.name] = Unreachable("refused", refused=True)
        elif state != "primary":
            info = {**view.info, "loading": str(int(state == "loading"))}
            source = desired.servers[0 if i else 1].announced
            changes = {"link_up": state == "synced", "offset": i, "keys": 5, "config": config, "info": info}
            views[node.name] = replace(view, role="replica", primary=source, **changes)
    others = tuple(SentinelPeer(n.announced, "", frozenset(), {}) for n in desired.sentinels[1:])
    for node in desired.sentinels:
        entry = replace(views[node.name].monitored[0], sentinel_details=others)
        views[node.name] = replace(views[node.name], monitored=(entry,))
    return desired, replace(observed, nodes=views)


@pytest.mark.parametrize(
    ("states", "advised", "says"),
    [
        ("down barred barred", 2, "might return with newer data"),
        ("down barred down", 1, "might return with newer data"),
        ("barred barred down", 0, "was the last primary"),
        ("down barred replica", None, ""),
        ("down by-hand by-hand", None, ""),
        ("primary barred barred", None, ""),
        ("barred barred barred", None, ""),
        ("loading barred down", None, ""),
    ],
)
def test_status_says_what_the_servers_wait_for(states, advised, says):
    desired, observed = observed_with(states)
    remedies = [remedy for _, remedy in promotions(desired, observed)]
    assert [str(r.command) for r in remedies] == (
        [] if advised is None else [f"redkeep promote {desired.servers[advised].name}"]
    )
    assert all(says in remedy.problem for remedy in remedies)


def test_the_wait_of_an_empty_replica_is_shown_but_its_promotion_is_no_next_step():
    desired, observed = observed_with("down barred down")
    name = desired.servers[1].name
    empty = replace(observed.views[name], keys=0, info={"master_link_down_since_seconds": "-1"})
    ((_, remedy),) = promotions(desired, replace(observed, nodes={**observed.nodes, name: empty}))
    assert "has 0 keys" in remedy.advice.text
    assert (
        Condition("writes", "", "unknown", "promotion-needed", remedy.problem, (remedy.advice,)).run is None
    )


@pytest.mark.parametrize(("states", "steps"), [("down barred barred", 0), ("primary synced by-hand", 1)])
def test_apply_does_not_end_the_wait(states, steps):
    assert len([*reconfigure_steps(*observed_with(states))]) == steps


@pytest.mark.parametrize(("is_lost", "count"), [(False, 0), (True, 2)])
def test_nothing_waits_for_a_host_that_was_given_up(is_lost, count):
    desired, observed = observed_with("down barred barred")
    desired = replace(desired, lost_hosts=frozenset([desired.servers[0].host] * is_lost))
    assert sum(is_needlessly_barred(desired, observed, n) for n in desired.servers[1:]) == count


@pytest.mark.parametrize(("state", "may"), [("synced", True), ("barred", False), ("by-hand", False)])
def test_a_switchover_takes_a_replica_that_has_synced(state, may):
    desired, observed = observed_with(f"primary {state} replica")
    assert (not setting_against_promotion(desired, observed.views[desired.servers[1].name])) == may


@pytest.mark.parametrize(
    ("replica", "action"), [("restarted", "end the wait for"), ("replica", "end the outage")]
)
def test_the_step_names_the_wait_in_a_cluster(replica, action):
    desired, observed, _ = situation("cluster", f"off {replica}")
    ((_, remedy),) = promotions(desired, observed)
    assert remedy.advice.instruction.startswith(action)
