"""All cases of the sweep of machines (tests/sweep/machines), in the simulator."""

from __future__ import annotations

from dataclasses import replace
from functools import cache

import pytest
from tests.sweep.machines.cases import EVENTS, MODES, Case, all_cases

from redkeep.model.deploymentfile.spec import Spec
from redkeep.planning import planner
from redkeep.planning.copies.bestcopy import best_replica
from redkeep.planning.failover.recovery import promotions
from redkeep.planning.placement.assignment import host_of
from redkeep.planning.request import Request

from .simulate import Machine, Setup, bare
from .simulatemachines import _COMPOSED, Site

pytestmark = pytest.mark.hosts

MEMBERS, SPARES = ["h0", "h1", "h2"], ["h3", "h4", "h5"]


def edit(site: Site, hosts: list[str], replicas: int, lost: frozenset[str] = frozenset()) -> None:
    site.setup = replace(
        setup_of(site.setup.spec.mode, replicas, hosts, site.addresses), request=Request(lost, lost)
    )
    site.world = replace(site.world, machines={host: Machine() for host in hosts} | dict(site.world.machines))


def setup_of(mode: str, replicas: int, hosts: list[str], addresses: dict[str, tuple[str, str]]) -> Setup:
    entries = [{"name": host, "ssh": f"root@{host}", "private": addresses[host][0]} for host in hosts]
    is_public = addresses["h0"][0] != addresses["h0"][1]
    if is_public:
        entries = [entry | {"public": addresses[entry["name"]][1]} for entry in entries]
    keys = {
        "name": "shop",
        "mode": mode,
        "replicas": replicas,
        "tls": False,
        "accept_risk": True,
        "hosts": entries,
    }
    return Setup.of(Spec.model_validate(keys | {"clients": "public" if is_public else "private"}))


def primaries(site: Site) -> dict[int, str]:
    desired = site.state().desired
    running = [name for name in site.running() if not site.source_of(name)]
    shards = {desired.node(name).shard: name for name in running}
    assert len(shards) == len(running), f"two primaries in a shard: {running}"
    return shards


def write(site: Site, name: str) -> None:
    for shard, primary in primaries(site).items():
        site.data[primary] = site.data.get(primary, frozenset()) | {(shard, name)}
    site.replicate()


@cache
def deployed(mode: str, replicas: int, *, moved: bool, public: bool) -> Site:
    addresses = {
        host: (f"10.0.0.{n}", f"198.51.100.{n}" if public else f"10.0.0.{n}")
        for n, host in enumerate([*MEMBERS, *SPARES], 1)
    }
    setup = setup_of(mode, replicas, MEMBERS, addresses)
    site = Site(setup, bare(setup), addresses)
    site.apply()
    if moved:
        site.promote(next(name for name in site.running() if site.linked_to(name) == primaries(site)[0]))
    write(site, "stored")
    return site


def happen(site: Site, case: Case) -> frozenset:
    """Lets the event happen, and edits the file. Returns the writes that are on a surviving disk."""
    affected = [MEMBERS[index] for index in case.hosts]
    others, spares = [host for host in MEMBERS if host not in affected], SPARES[: len(affected)]
    older = dict(site.data)
    write(site, "new")
    if case.event == "replaced":
        edit(site, [*others, *spares], case.replicas)
    elif case.event == "reinstalled":
        for host in affected:
            site.wipe(host)
    elif case.event == "lost":
        for host in affected:
            site.power_off(host)
        site.data = {name: data for name, data in site.data.items() if host_of(name) in others}
        hosts = [*others, *spares] if case.variant == "new-hosts" else others
        replicas = min(case.replicas, len(hosts) - 1) if case.mode == "standalone" else case.replicas
        edit(site, hosts, replicas, frozenset(affected))
    elif case.event == "copied":
        edit(site, [*MEMBERS, *spares], case.replicas)
        site.copies = {spare: host for spare, host in zip(spares, affected, strict=True) if site.on(host)}
    elif case.event in ("off", "rolled-back"):
        switch_off_and_on(site, affected, older if case.event == "rolled-back" else site.data)
    else:
        exchange(site, case, affected, older)
    return frozenset().union(*site.data.values())


def switch_off_and_on(site: Site, hosts: list[str], disks: dict[str, frozenset]) -> None:
    for host in hosts:
        site.power_off(host)
        site.data |= {name: disks[name] for name in site.on(host) if name in disks}
    state = site.state()
    advised = [primary for primary, _ in promotions(state.desired, state.observed)]
    if state.desired.sentinels and not site.running().keys() & primaries(site).values():
        advised = state.desired.servers[:1]  # the Sentinels elect, or promote ends the outage
    for primary in advised:
        if replica := best_replica(state.desired, state.observed, primary):
            site.promote(replica.name)
    for host in hosts:
        site.boot(host)


def exchange(site: Site, case: Case, hosts: list[str], older: dict[str, frozenset]) -> None:
    if case.variant == "while-off":  # the replicas have stopped first
        site.data |= {name: older[name] for name in site.running() if site.source_of(name)}
    before = dict(site.addresses)
    for host, other in zip(hosts, [*hosts[1:], hosts[0]], strict=True):
        site.addresses[host] = (
            (before[host][0], before[other][1]) if case.event == "public" else before[other]
        )
    for host in MEMBERS if case.variant == "while-off" else ():
        site.boot(host)
    edit(site, MEMBERS, case.replicas)


@cache
def run(case: Case) -> bool:
    """Returns whether a shard was filled from the store."""
    site = deployed(case.mode, case.replicas, moved=case.moved, public=case.event == "public").copy()
    site.store = frozenset().union(*site.data.values()) if case.store else frozenset()
    owed = happen(site, case)
    site.replicate()
    # With no earlier host, it is a new deployment, and `restore` brings the data.
    owed |= (
        site.store
        if site.state().outline.membership.leaving or any(map(site.on, site.setup.spec.zones))
        else set()
    )
    site.apply()
    state, shards = site.state(), primaries(site)
    assert not planner.plan(state.desired, state.observed)
    assert len(shards) == state.desired.spec.shards
    for node in state.desired.servers:
        assert site.data.get(node.name, frozenset()) == {write for write in owed if write[0] == node.shard}
        assert shards[node.shard] in (node.name, site.linked_to(node.name))
    for node in state.desired.sentinels:
        assert site.answering_at(site.world.servers[node.name].watched) == shards[0]
    return site.has_read_store


@pytest.mark.safety
@pytest.mark.parametrize("event", EVENTS)
@pytest.mark.parametrize("mode", MODES)
def test_one_apply_brings_back_what_has_survived(mode: str, event: str) -> None:
    _COMPOSED.clear()
    for case in all_cases(mode):
        if case.event == event:
            try:
                if run(replace(case, store=False)):  # otherwise a store changes nothing
                    run(case)
            except Exception as error:
                error.add_note(str(case))
                raise


def test_a_replica_with_the_common_login_would_copy_another_shard() -> None:
    site = deployed("cluster", 1, moved=False, public=True).copy()
    for name, server in site.running().items():
        site.change(name, config={**server.config, "masteruser": "replication"})
    before = dict(site.data)
    exchange(site, Case("cluster", "public", (0, 2), "while-on"), ["h0", "h2"], before)
    site.replicate()
    assert site.data != before
