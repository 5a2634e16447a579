"""Compares the failures that a plan claims to survive with a simulation of the engines."""

from __future__ import annotations

from dataclasses import replace
from itertools import combinations, product
from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st

from redkeep.cli.firstplan import survival_line
from redkeep.model.deploymentfile.spec import Spec
from redkeep.model.topology import Role
from redkeep.planning.failover.survival import after_loss, failure_outcomes, placement_risk, shared_host_note
from redkeep.planning.network.networks import with_network_zones
from redkeep.planning.placement.assignment import PlacedNode, Placement, place

ENDPOINT = {"port": 6400, "hosts": ({"name": "web"},)}


CACHE = {"eviction": "allkeys-lru"}


def spec_of(mode: str, hosts: int, zones: str = "", **keys: Any) -> Spec:
    listed = tuple(
        {"name": f"h{i}", "private": f"10.0.0.{i + 1}", "zone": zones[i] if zones else None}
        for i in range(hosts)
    )
    return Spec.model_validate({"mode": mode, "hosts": listed, **keys})


def server(host: str, port: int, shard: int, role: Role) -> PlacedNode:
    return PlacedNode(host, port, shard, role)


def sentinel(host: str, port: int = 26379) -> PlacedNode:
    return PlacedNode(host, port, None, "sentinel")


class Simulation:
    """Runs elections until nothing changes. Written independently of the code under test."""

    def __init__(self, mode: str, nodes: tuple[PlacedNode, ...], lost: set[str], endpoint: bool) -> None:
        self.endpoint = endpoint
        self.mode = mode
        self.nodes = nodes
        self.alive = {n.name for n in nodes if n.host not in lost}
        self.primaries = {n.name for n in nodes if n.initial_role == "primary"}
        self.shards = {n.shard for n in nodes if n.shard is not None}
        self.voters = [
            n.name for n in nodes if n.initial_role == ("sentinel" if mode == "sentinel" else "primary")
        ]
        while self.promote_one_replica():
            pass

    def writable(self, shard: int | None) -> bool:
        return any(n.shard == shard and n.name in self.primaries & self.alive for n in self.nodes)

    def promote_one_replica(self) -> bool:
        votes = sum(name in self.alive for name in self.voters)
        if self.mode == "standalone" or not 2 * votes > len(self.voters):
            return False
        for node in self.nodes:
            if node.initial_role == "replica" and node.name in self.alive and not self.writable(node.shard):
                self.primaries.add(node.name)
                return True
        return False

    @property
    def accepts_writes(self) -> bool:
        asked = sum(name in self.alive for name in self.voters)
        if self.mode == "sentinel" and (not asked or (self.endpoint and not 2 * asked > len(self.voters))):
            return False
        all_servers_run = all(n.name in self.alive for n in self.nodes if n.shard is not None)
        if self.mode == "sentinel" and not (2 * asked > len(self.voters) or all_servers_run):
            return False
        return all(self.writable(shard) for shard in self.shards)

    @property
    def keeps_data(self) -> bool:
        return all(
            any(n.shard == shard and n.name in self.alive for n in self.nodes) for shard in self.shards
        )


@st.composite
def deployments(draw: st.DrawFn) -> tuple[Spec, Placement]:
    """Draws any placement, including those that Redkeep would never choose."""
    mode = draw(st.sampled_from(["cluster", "sentinel", "standalone"]))
    count = draw(st.integers(2, 6))
    zones = "".join(draw(st.lists(st.sampled_from("abc"), min_size=count, max_size=count)))
    hosts = st.sampled_from([f"h{i}" for i in range(count)])
    shards = draw(st.integers(3, 4)) if mode == "cluster" else 1
    replicas = draw(st.integers(1 if mode == "sentinel" else 0, min(2, count - 1)))
    keys: dict[str, Any] = {"shards": shards, "replicas": replicas}
    if mode != "cluster" and draw(st.booleans()):
        keys["endpoint"] = ENDPOINT
    nodes: list[PlacedNode] = []
    for shard in range(shards):
        for copy in range(1 + replicas):
            port = 6379 + len(nodes)
            nodes.append(server(draw(hosts), port, shard, "replica" if copy else "primary"))
    if mode == "sentinel":
        nodes += [sentinel(draw(hosts), 26379 + i) for i in range(draw(st.integers(1, 5)))]
    return spec_of(mode, count, zones, sentinels=1, **keys), Placement(tuple(nodes))


@given(deployments())
def test_survival_claims_agree_with_the_simulation(deployment: tuple[Spec, Placement]) -> None:
    spec, placement = deployment
    losses = {f"host {h.name}": {h.name} for h in spec.hosts}
    for zone in {h.zone for h in spec.hosts}:
        losses[f"zone {zone}"] = {h.name for h in spec.hosts if h.zone == zone}
    for first, second in combinations([h.name for h in spec.hosts], 2):
        losses[f"hosts {first} + {second}"] = {first, second}
    arrangements = [
        tuple(replace(n, initial_role="primary" if n in primaries else "replica") for n in placement.servers)
        + placement.sentinels
        for primaries in product(*placement.shards)
    ]
    claims = failure_outcomes(spec, placement)
    assert {s.loss for s in claims} == set(losses)
    for survival in claims:
        lost, endpoint = losses[survival.loss], bool(spec.endpoint)
        now = Simulation(spec.mode, placement.nodes, lost, endpoint)
        assert (survival.writes_now, survival.data) == (now.accepts_writes, now.keeps_data), survival
        assert after_loss(spec, placement, tuple(lost)).writes == now.accepts_writes
        results = {Simulation(spec.mode, nodes, lost, endpoint).accepts_writes for nodes in arrangements}
        assert (survival.writes, bool(survival.stops_if)) == (all(results), len(results) == 2), survival


@given(deployments())
def test_no_outcome_claims_working_writes_with_lost_data(deployment: tuple[Spec, Placement]) -> None:
    assert all(s.data or not s.writes for s in failure_outcomes(*deployment))


@pytest.mark.parametrize("hosts", [3, 4, 5, 6, 9])
def test_cluster_survives_the_loss_of_any_host(hosts: int) -> None:
    spec = spec_of("cluster", hosts)
    host_losses = [s for s in failure_outcomes(spec, place(spec)) if s.loss.startswith("host ")]
    assert len(host_losses) == hosts
    assert all(s.writes_now and s.data for s in host_losses)


def test_cluster_survives_the_loss_of_any_of_three_zones() -> None:
    spec = spec_of("cluster", 6, "aabbcc")
    assert all(s.writes_now for s in failure_outcomes(spec, place(spec)) if s.kind == "zone")


def test_sentinel_deployment_survives_the_zone_without_the_majority_and_a_cache_either() -> None:
    for eviction, survived in ("noeviction", [True, False]), ("allkeys-lru", [True, True]):
        spec = spec_of("sentinel", 4, "aabb", replicas=1, eviction=eviction)
        assert [s.writes_now for s in failure_outcomes(spec, place(spec)) if s.kind == "zone"] == survived


def _outcome(
    spec: Spec, placement: Placement, loss: str, roles: dict[str, Role] | None = None
) -> tuple[bool, bool, str]:
    survival = after_loss(spec, placement, tuple(loss.partition(" ")[2].split(" + ")), roles)
    return survival.writes, survival.data, survival.why


def test_cluster_outcomes_give_their_reason() -> None:
    spec = spec_of("cluster", 3)
    placement = place(spec)
    assert _outcome(spec, placement, "host h0") == (
        True,
        True,
        "failover of shard 1 to h1:6380: 2 of 3 primaries are left to vote",
    )
    assert _outcome(spec, placement, "hosts h0 + h1") == (
        False,
        False,
        "no copy of shard 1 is left until h0 or h1 is back",
    )
    four_hosts = spec_of("cluster", 4, shards=3)
    replicas_on_h3 = Placement(
        tuple(server(f"h{i}", 6379, i, "primary") for i in range(3))
        + tuple(server("h3", 6379 + i, i, "replica") for i in range(3))
    )
    writes, data, why = _outcome(four_hosts, replicas_on_h3, "hosts h0 + h1")
    assert (writes, data) == (False, True)
    assert "1 of 3 primaries are left, 2 must agree" in why


def test_standalone_outcomes_give_their_reason() -> None:
    spec = spec_of("standalone", 2, replicas=1)
    writes, data, why = _outcome(spec, place(spec), "host h0")
    assert (writes, data) == (False, True)
    assert "h1:6379 has the data" in why
    assert _outcome(spec, place(spec), "host h1")[:2] == (True, True)


def test_observed_roles_override_the_initial_roles() -> None:
    spec = spec_of("standalone", 2, replicas=1)
    roles: dict[str, Role] = {"h0:6379": "replica", "h1:6379": "primary"}
    assert _outcome(spec, place(spec), "host h0", roles)[:2] == (True, True)
    assert _outcome(spec, place(spec), "host h1", roles)[:2] == (False, True)


def test_node_that_is_down_does_not_count_as_a_copy() -> None:
    """h0 is down, and its replica on h1 was promoted. So h1 has the last copy of the first shard."""
    spec = spec_of("cluster", 3)
    placement = place(spec)
    roles: dict[str, Role] = {n.name: n.initial_role for n in placement.nodes if n.host != "h0"}
    roles["h1:6380"] = "primary"
    assert _outcome(spec, placement, "host h1", roles)[:2] == (False, False)


def test_loss_of_an_unused_host_has_no_effect() -> None:
    spec = spec_of("standalone", 2)
    assert _outcome(spec, place(spec), "host h1") == (True, True, "nothing of this deployment runs there")


def test_pairs_of_hosts_are_grouped_by_outcome() -> None:
    spec = spec_of("cluster", 20, shards=10)
    pairs = [s for s in failure_outcomes(spec, place(spec)) if "two hosts" in s.loss]
    assert [(s.writes, s.data) for s in pairs] == [(True, True), (False, False)]
    assert [s.loss for s in pairs] == ["two hosts, 180 of 190 pairs", "two hosts, 10 of 190 pairs"]
    assert len(failure_outcomes(spec, place(spec))) == 22


@pytest.mark.parametrize(
    ("mode", "hosts", "keys", "words"),
    [
        ("cluster", 2, {}, "a Cluster on 2 hosts"),
        ("cluster", 1, {"replicas": 0}, "a Cluster on 1 host"),
        ("cluster", 3, {"shards": 4}, "2 of 4 primaries are left, 3 must agree"),
        ("sentinel", 3, {"sentinels": 2}, "2 Sentinels"),
        ("sentinel", 2, {"sentinels": 1, "replicas": 1}, "1 Sentinel:"),
    ],
)
def test_deployments_that_are_too_fragile_are_refused(
    mode: str, hosts: int, keys: dict[str, Any], words: str
) -> None:
    spec = spec_of(mode, hosts, **keys)
    risk = placement_risk(spec, place(spec))
    assert risk is not None
    assert words in risk.what
    assert risk.where
    assert "accept_risk: [one-host]" in risk.next
    accepted = spec_of(mode, hosts, accept_risk=True, **keys)
    assert placement_risk(accepted, place(accepted)) is None


@pytest.mark.parametrize(
    ("mode", "hosts", "keys"),
    [
        ("cluster", 3, {}),
        ("cluster", 4, {"shards": 4}),
        ("cluster", 3, {"replicas": 0, "shards": 4}),
        ("sentinel", 3, {}),
        ("sentinel", 5, {"sentinels": 5}),
        ("standalone", 1, {}),
        ("standalone", 2, {"replicas": 1}),
    ],
)
def test_robust_or_unreplicated_deployments_are_accepted(mode: str, hosts: int, keys: dict[str, Any]) -> None:
    spec = spec_of(mode, hosts, **keys)
    assert placement_risk(spec, place(spec)) is None


def test_sentinel_majority_or_whole_shard_on_one_host_is_refused() -> None:
    spec = spec_of("sentinel", 3)
    servers = (server("h0", 6379, 0, "primary"), server("h1", 6379, 0, "replica"))
    two_sentinels_on_h0 = Placement((*servers, sentinel("h0"), sentinel("h0", 26380), sentinel("h1")))
    assert "3 Sentinels on 2 hosts" in str(placement_risk(spec, two_sentinels_on_h0))
    shard_on_h0 = Placement((server("h0", 6379, 0, "primary"), server("h0", 6380, 0, "replica")))
    assert "a primary and all its replicas are on one host" in str(
        placement_risk(spec_of("standalone", 2, replicas=1), shard_on_h0)
    )


def test_local_deployment_is_accepted_for_development() -> None:
    spec = Spec.model_validate({"mode": "cluster", "hosts": ("local",)})
    assert placement_risk(spec, place(spec)) is None


def test_the_endpoint_stops_without_most_sentinels_although_the_primary_is_kept() -> None:
    spec = spec_of("sentinel", 3, endpoint=ENDPOINT)
    assert _outcome(spec, place(spec), "hosts h1 + h2") == (
        False,
        True,
        "1 of 3 Sentinels are left, and the endpoint needs 2; no writes through it until h1 or h2 is back",
    )


@pytest.mark.parametrize(
    ("spec", "line"),
    [
        (spec_of("sentinel", 1), "not the loss of host h0"),
        (spec_of("sentinel", 2), "the loss of host h0; not of host h1"),
        (spec_of("sentinel", 2, **CACHE), "the loss of host h0; not of host h1 if the primary is there"),
        (spec_of("sentinel", 2, endpoint=ENDPOINT), "the loss of host h0; not of host h1"),
        (spec_of("standalone", 2, replicas=1), "not the loss of host h0 or h1 if the primary is there"),
        (spec_of("sentinel", 3), "the loss of any host; not, for example, of hosts h0 + h1"),
        (
            spec_of("sentinel", 3, endpoint=ENDPOINT),
            "the loss of any host; not, for example, of hosts h0 + h1",
        ),
        (
            spec_of("sentinel", 3, "abb"),
            "the loss of any host, zone a; not of zone b",
        ),
        (spec_of("sentinel", 3, "abb", endpoint=ENDPOINT), "the loss of any host, zone a; not of zone b"),
        (
            spec_of("sentinel", 3, replicas=1, settings={"min-replicas-to-write": 1}),
            "the loss of host h2; not of host h0 or h1",
        ),
        (spec_of("cluster", 6, shards=3), "the loss of any host; not, for example, of hosts h0 + h1"),
        (
            spec_of("cluster", 3),
            "the loss of any host while the primaries are spread as planned; not of host h0 or h1 or h2 if 2 or more of "
            "the 3 primaries are there, as after a failover. To spread them again: redkeep switchover --restore",
        ),
    ],
    ids=lambda value: value.mode if isinstance(value, Spec) else "",
)
def test_the_first_plan_names_each_fatal_loss(spec: Spec, line: str) -> None:
    assert survival_line(failure_outcomes(spec, place(spec)), is_cluster=spec.mode == "cluster") == line


def test_status_names_the_host_that_a_switchover_would_make_fatal() -> None:
    spec = spec_of("sentinel", 2, **CACHE)
    assert "does not survive the loss of host h1 if the primary is there" in shared_host_note(
        spec, place(spec)
    )


def test_a_subnet_is_not_called_a_zone() -> None:
    hosts = [{"name": f"h{n}", "private": f"10.{n}.0.1"} for n in (1, 2)]
    spec = with_network_zones(Spec.model_validate({"mode": "standalone", "hosts": hosts}), {})
    assert "network 10.1.0.0/16" in [each.loss for each in failure_outcomes(spec, place(spec))]
