"""Which deployment owns a folder, and which changes of the deployment file are refused before any step runs."""

from __future__ import annotations

from dataclasses import replace
from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st
from tests.unit.planning.simulate import Setup, apply_all, bare, desired_of, observe

from redkeep.errors import DamagedRecord, RefusedError
from redkeep.model.deploymentfile.spec import Spec
from redkeep.model.topology import HostFacts, Observed, Unreachable
from redkeep.planning.failover.survival import placement_risk
from redkeep.planning.growth.allowed import check_identity
from redkeep.planning.hostfiles.layout import service_user
from redkeep.planning.identity import (
    Identity,
    former_members,
    hosts_with_old_servers,
    removal_reports,
    returned_hosts,
    stored_membership,
)
from redkeep.planning.network.addresses import plan_addresses
from redkeep.planning.placement.assignment import place
from redkeep.planning.placement.membership import Membership, StoredMembership, plan_membership

HOSTS = [{"name": f"h{i}", "private": f"10.0.0.{i}"} for i in range(1, 5)]


def spec_of(**keys: Any) -> Spec:
    return Spec.model_validate({"mode": "cluster", "hosts": HOSTS[:3], **keys})


SETUP = Setup.of(spec_of())
DEPLOYED = apply_all(SETUP, bare(SETUP))
IDENTITY = Identity.of(SETUP.spec, Membership(SETUP.placement), "d-1")


def observation(**changes: Any) -> Observed:
    """Returns an observation of deployed hosts, with ``changes`` applied to the first host."""
    observed = observe(SETUP, DEPLOYED)
    hosts: dict[str, HostFacts | Unreachable] = {}
    for name, facts in observed.hosts.items():
        assert isinstance(facts, HostFacts)
        folders = frozenset(
            n.folder.rsplit("/", 1)[-1] for n in (d.paths for d in desired_of(SETUP, DEPLOYED).on(name))
        )
        hosts[name] = replace(facts, started_folders=folders, **(changes if name == "h1" else {}))
    return replace(observed, hosts=hosts)


def check(spec: Spec, observed: Observed, *, tls: bool = False, identity: str = "d-1") -> None:
    setup = Setup.of(spec)
    check_identity(
        desired_of(setup, bare(setup)),
        observed,
        Identity.of(spec, Membership(setup.placement), identity, tls=tls),
    )


def test_identity_is_parsed_from_its_own_text() -> None:
    assert Identity.parse(IDENTITY.text()) == IDENTITY
    assert Identity.parse(IDENTITY.text() + "\n") == IDENTITY
    assert "\n" not in IDENTITY.text()


def test_service_user_names_are_unique_and_at_most_32_characters() -> None:
    names = [service_user("a" * 24 + last) for last in ("", "b", "c")]
    assert len(set(names)) == 3
    assert {len(user) for user in names} == {32}


@given(st.one_of(st.text(), st.sampled_from(["{}", "[]", "null", "7", '{"id": 1}', '{"nodes": []}'])))
def test_invalid_text_is_not_an_identity(text: str) -> None:
    assert Identity.parse(text) is None


def test_own_and_empty_folders_are_accepted() -> None:
    check(SETUP.spec, observation())
    check(SETUP.spec, observe(SETUP, bare(SETUP)))


@pytest.mark.parametrize(
    ("keys", "expected"),
    [
        ({"mode": "sentinel", "sentinels": 3, "replicas": 2}, "mode changed from cluster to sentinel"),
        ({"port": 7000}, "changed"),
    ],
)
def test_changes_of_mode_and_port_are_refused(keys: dict[str, Any], expected: str) -> None:
    with pytest.raises(RefusedError) as raised:
        check(spec_of(**keys), observation())
    assert expected in raised.value.what
    assert "nothing was changed" in raised.value.next


@pytest.mark.parametrize(
    "keys",
    [
        {"maxmemory": "1gb"},
        {"failover": "fast"},
        {"persistence": "aof"},
        {"allow_from": ["10.0.0.0/8"]},
        {"drills": "allowed"},
        {"shards": 4},
        {"replicas": 2},
        {"hosts": HOSTS},
    ],
)
def test_changes_that_keep_mode_and_port_are_accepted(keys: dict[str, Any]) -> None:
    check(spec_of(**keys), observation())


def test_tls_cannot_be_enabled_on_a_running_deployment() -> None:
    """Servers with and without TLS cannot connect to each other, so nodes would become unreachable one by one."""
    with pytest.raises(RefusedError, match="TLS would be turned on") as raised:
        check(SETUP.spec, observation(), tls=True)
    assert "tls: false" in raised.value.next


def test_deployment_file_may_change_before_the_first_start() -> None:
    observed = observation()
    never_started = {
        n: replace(f, started_folders=frozenset())
        for n, f in observed.hosts.items()
        if isinstance(f, HostFacts)
    }
    check(spec_of(shards=4), replace(observed, hosts=never_started))


def test_folder_of_another_deployment_is_refused() -> None:
    with pytest.raises(RefusedError, match="another deployment") as raised:
        check(SETUP.spec, observation(), identity="d-2")
    assert "d-1" in raised.value.where


def test_data_that_redkeep_did_not_write_is_refused() -> None:
    paths = desired_of(SETUP, DEPLOYED).on("h1")[0].paths
    for changes, reason in (
        ({"unknown_files": (f"{paths.data}/dump.rdb",)}, "did not create"),
        # The services of this host still run.
        ({"identity": "", "existing_paths": frozenset({paths.own_config})}, "were released"),
    ):
        with pytest.raises(RefusedError, match=reason) as raised:
            check(SETUP.spec, replace(observation(**changes), nodes={}))
        assert paths.data in raised.value.where


def test_damaged_identity_is_named_and_can_be_renamed() -> None:
    desired = desired_of(SETUP, DEPLOYED)
    config, layout = desired.on("h1")[0].paths.own_config, desired.hosts["h1"].layout
    with pytest.raises(DamagedRecord) as raised:
        check(SETUP.spec, replace(observation(identity="{", existing_paths=frozenset({config})), nodes={}))
    assert raised.value.where == f"h1: {layout.identity}"
    renamed = observation(identity="", existing_paths=frozenset({config, layout.damaged_identity}))
    check(SETUP.spec, replace(renamed, nodes={}))


def test_servers_without_a_stored_identity_are_accepted_if_the_password_works() -> None:
    """``redkeep release`` deletes the identity from the hosts."""
    paths = desired_of(SETUP, DEPLOYED).on("h1")[0].paths
    check(SETUP.spec, observation(identity="", existing_paths=frozenset({paths.own_config})))


def test_data_in_an_unused_folder_is_ignored() -> None:
    check(SETUP.spec, observation(unknown_files=("/var/lib/redkeep/main/9999/data/dump.rdb",)))


def test_hosts_record_the_placement() -> None:
    assert stored_membership(observe(SETUP, bare(SETUP)).hosts) is None
    before = stored_membership(observation().hosts)
    assert before is not None
    reordered = spec_of(hosts=HOSTS[2::-1])
    assert {n.name: n.shard for n in plan_membership(reordered, before).placement.nodes} == {
        n.name: n.shard for n in SETUP.placement.nodes
    }


@pytest.mark.parametrize("gone", [0, 1, 2])
def test_each_of_three_hosts_can_be_replaced(gone: int) -> None:
    """The primaries stay spread, wherever the new host is listed in the file."""
    old = place(spec_of(hosts=HOSTS[:3], shards=3))
    places = {n.name: (n.shard, n.initial_role) for n in old.nodes}
    rest = [h for i, h in enumerate(HOSTS[:3]) if i != gone]
    for hosts in ([*rest, HOSTS[3]], [HOSTS[3], *rest]):
        spec = spec_of(hosts=hosts, shards=3)
        assert placement_risk(spec, plan_membership(spec, StoredMembership(places)).placement) is None


def test_change_of_an_unannounced_address_does_not_change_the_identity() -> None:
    """Regression: keepalived moved a public address to another host, and status reported degraded."""

    def with_public(address: str, announce: str) -> Identity:
        entry = {"entry": {}, "announce": announce, "private": "10.0.0.1", "public": address}
        return replace(IDENTITY, hosts={"h1": entry}, serial=0)

    first = replace(with_public("203.0.113.1", "10.0.0.1"), serial=3)
    assert with_public("", "10.0.0.1").as_successor_of([first], ()) == first
    assert with_public("203.0.113.2", "203.0.113.2").as_successor_of([first], ()).serial == 4


def test_leaving_host_is_not_mistaken_for_a_returned_one() -> None:
    """Regression: a killed removal had reached only h2, and the next run stopped h1's servers before their
    switchover.
    """
    entries: dict[str, dict[str, Any]] = {"h1": {"entry": {}}, "h2": {"entry": {}}}
    old = replace(IDENTITY, hosts=entries, serial=1)
    leaving = replace(IDENTITY, hosts=entries, leaving={"h1:6379": (0, "primary")}).as_successor_of(
        [old], ["h1"]
    )
    gone = replace(IDENTITY, hosts={"h2": entries["h2"]}, retired=leaving.retired, serial=leaving.serial + 1)
    base = observation().hosts["h1"]
    assert isinstance(base, HostFacts)
    for newest, expected in ((leaving, set()), (gone, {"h1"})):
        hosts = {"h1": replace(base, identity=old.text()), "h2": replace(base, identity=newest.text())}
        assert set(returned_hosts(hosts, {"h1"})) == expected


def test_removed_host_may_connect_from_an_address_that_is_not_in_the_file() -> None:
    """The removed host's servers must learn that there is a new primary."""
    spec = spec_of(hosts=({"name": "h1"}, {"name": "h2"}))
    facts = observation().hosts["h1"]
    assert isinstance(facts, HostFacts)
    plan = plan_addresses(spec, {f"h{i}": replace(facts, addresses=(f"10.0.0.{i}",)) for i in (1, 2)})
    before = Identity.of(spec, Membership(place(spec)), "d-1", plan)
    assert before.as_successor_of([before], ["h2"]).retired == {"h2": ["10.0.0.2"]}


def test_servers_of_a_renamed_host_are_not_treated_as_old() -> None:
    old = replace(IDENTITY, hosts={"h1": {"entry": {}}}, serial=1)
    newest = replace(old, retired={"h9": []}, serial=2)
    base = observation().hosts["h1"]
    assert isinstance(base, HostFacts)
    hosts = {"h1": replace(base, identity=newest.text(), boot_id="1", addresses=("10.0.0.1",))}
    former = replace(base, identity=old.text(), boot_id="2", addresses=("10.0.0.9",))
    assert hosts_with_old_servers({"h9": former}, hosts, {"h9"}) == {"h9"}
    renamed = replace(former, boot_id="1", addresses=("10.0.0.1",))
    assert hosts_with_old_servers({"h9": renamed}, hosts, {"h9"}) == frozenset()


def test_one_host_cannot_remove_the_others() -> None:
    """Regression: an intruder on h1 raised the identity's serial number, and `apply --yes` stopped all other servers."""
    entries: dict[str, dict[str, Any]] = {f"h{i}": {"entry": {}} for i in (1, 2, 3)}
    member = replace(IDENTITY, hosts=entries, serial=4)
    forged = replace(IDENTITY, hosts={"h1": {"entry": {}}}, retired={"h2": [], "h3": []}, serial=10**6)
    records = {"h1": forged, "h2": member, "h3": member}
    assert former_members(records) == frozenset()
    assert removal_reports(records) == {"h2": ["h1"], "h3": ["h1"]}
    assert former_members(records, {"h3"}) == {"h3"}, "the operator confirmed it"
    removed = replace(IDENTITY, hosts={"h1": {}, "h2": {}}, retired={"h3": []}, serial=5)
    assert former_members({"h1": removed, "h2": removed, "h3": member}) == {"h3"}
