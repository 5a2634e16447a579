"""A host with ``witness: true`` votes, and never gets data."""

from dataclasses import replace

import pytest
from hypothesis import given
from hypothesis import strategies as st
from tests.unit.health.test_three_judges import FACTS
from tests.unit.planning.simulate import Setup, apply_all, bare, fail_over, state_of, with_new_nodes
from tests.unit.planning.test_resume import ENGINES, check_resume, fewer_examples
from tests.unit.planning.test_resume_scale import assert_scaled

from redkeep.cli.commands.status import _backup_line
from redkeep.cli.firstplan import store_line
from redkeep.errors import SpecError
from redkeep.model.deploymentfile.load import load
from redkeep.model.doctor.checkup import BackupTimes
from redkeep.model.migrate.advice import source_url
from redkeep.planning.failover.survival import failure_outcomes
from redkeep.planning.health.nodes import node_conditions
from redkeep.planning.health.writes import write_conditions
from redkeep.planning.memory.budget import auto_limit
from redkeep.planning.memory.maxmemory import memory_limit
from redkeep.planning.placement.assignment import place
from redkeep.planning.placement.witness import store_note, witness_notes


def spec_of(names, keys="mode: sentinel", zones=None):
    """A capital letter is a witness."""
    hosts = (
        f"  - {{name: {name.lower()}, private: 10.0.0.{ord(name.lower())}, witness: {name.isupper()}, zone: {zone}}}\n"
        for name, zone in zip(names, zones or ["null"] * len(names), strict=True)
    )
    return load(f"{keys}\nengine: {{source: package}}\nhosts:\n{''.join(hosts)}")


def hosts_of(nodes):
    return "".join(sorted(node.host for node in nodes))


def facts_of(**mib):
    return {host: replace(FACTS, memory=size << 20) for host, size in mib.items()}


@given(st.sampled_from(["abW", "abcW", "abcdW", "abcVW"]).flatmap(st.permutations), st.data())
def test_a_witness_votes_and_has_no_server_whatever_the_zones(names, data):
    zones = [data.draw(st.sampled_from(["null", "x/1", "x/2", "y/1"])) for _ in names]
    spec, witnesses = spec_of(names, zones=zones), {name.lower() for name in names if name.isupper()}
    placement = place(spec)
    assert not witnesses & set(hosts_of(placement.servers))
    assert witnesses <= set(hosts_of(placement.sentinels))
    assert all(loss.writes for loss in failure_outcomes(spec, placement) if loss.kind == "host")


def test_it_does_not_count_for_auto_and_is_no_source():
    spec = spec_of("Wab", "mode: sentinel\nmaxmemory: auto", ["y/1", "x/1", "x/1"])
    assert memory_limit(spec, place(spec), facts_of(a=8000, b=8000, w=220)) == auto_limit(8000 << 20, 1)
    assert source_url(spec) == "redis://10.0.0.97:6379"


@pytest.mark.parametrize(
    ("names", "keys", "words"),
    [
        ("abcW", "mode: cluster", "only primaries vote"),
        ("abW", "mode: standalone\nreplicas: 1", "write `mode: sentinel`"),
        ("abW", "mode: sentinel\nreplicas: 2", "write replicas: 1"),
        ("aVW", "mode: sentinel", "a witness gets no data"),
        ("UVW", "mode: sentinel\naccept_risk: true", "all hosts are witnesses"),
        ("abTUVW", "mode: sentinel", "write sentinels: 5"),
        ("ab", "mode: sentinel", "witness: true"),
    ],
)
def test_refusals_say_why(names, keys, words):
    with pytest.raises(SpecError) as error:
        spec_of(names, keys)
    assert words in f"{error.value.what} {error.value.next}"


SENTINEL, CROWDED = "mode: sentinel", "mode: sentinel\naccept_risk: true"


@pytest.mark.parametrize(
    ("before", "after", "servers", "sentinels"),
    [
        (("ab", "mode: standalone\nreplicas: 1"), ("abW", SENTINEL), "ab", "abw"),
        (("ab", CROWDED), ("abW", SENTINEL), "ab", "abw"),
        (("ab", f"{CROWDED}\nreplicas: 1"), ("abW", SENTINEL), "ab", "abw"),
        (("abW", SENTINEL), ("abw", SENTINEL), "abw", "abw"),
        (("abw", SENTINEL), ("Abw", SENTINEL), "bw", "abw"),
        (("abW", SENTINEL), ("Abw", SENTINEL), "bw", "abw"),
        (("abc", SENTINEL), ("abcW", SENTINEL), "abc", "abw"),
        (("aVW", CROWDED), ("avW", CROWDED), "av", "avw"),
    ],
)
@fewer_examples
@given(st.booleans(), st.data())
def test_an_edit_moves_the_nodes_and_can_be_interrupted(
    before, after, servers, sentinels, has_failed_over, data
):
    old, new = (Setup.of(spec_of(*each), ENGINES[0]) for each in (before, after))
    world = apply_all(old, bare(old))
    if has_failed_over and len(old.spec.data_hosts) > 1:
        world = fail_over(old, world, old.placement.servers[0].name)
    world = check_resume(new, with_new_nodes(new, world), data)
    assert_scaled(new, world)
    placement = state_of(new, world).placement
    assert (hosts_of(placement.servers), hosts_of(placement.sentinels)) == (servers, sentinels)


@pytest.mark.parametrize(
    ("names", "keys", "mib", "words"),
    [
        ("abw", "maxmemory: auto", 220, "write witness: true"),
        ("abw", "maxmemory: auto", 6000, ""),
        ("abW", "maxmemory: auto", 220, ""),
        ("abw", "replicas: 1", 8000, "write replicas: 2"),
        ("abW", "replicas: 1", 8000, ""),
    ],
)
def test_the_plan_names_a_host_that_should_be_a_witness_or_is_none_any_more(names, keys, mib, words):
    spec = spec_of(names, f"{SENTINEL}\n{keys}")
    notes = " ".join(witness_notes(spec, place(spec), facts_of(a=8000, b=8000, w=mib), lambda key: True))
    assert words in notes if words else not notes


@pytest.mark.parametrize(
    ("to", "planned", "with_b_off"),
    [
        ("sftp:w:/srv", "on the witness w", "Backup: verified"),
        ("sftp:b:/srv", "on b; if that host is lost", "Backup: all backups are on b, which does not answer"),
        ("sftp:me@nas:/srv", "", "Backup: verified"),
    ],
)
def test_plan_and_status_name_a_host_of_the_file_that_keeps_the_backups(to, planned, with_b_off):
    spec = spec_of("abW", f"mode: sentinel\nbackup: {{to: '{to}', every: 1h}}")
    assert store_line(spec).partition(",")[0] == planned
    assert _backup_line(BackupTimes(1), spec, {"b"}).startswith(with_b_off)


@pytest.mark.parametrize(
    ("names", "edited", "words"),
    [
        ("abW", "hosts.w.witness", ""),
        ("abw", "hosts.w.witness", "a copy and all backups are lost together"),
        ("abw", "maxmemory", ""),
        ("abV", "hosts.w.ssh", "write another place in backup.to"),
        ("abV", "hosts.v.ssh", ""),  # w is an SSH alias
    ],
)
def test_the_plan_warns_when_the_host_with_the_backups_gets_data_or_leaves(names, edited, words):
    spec = spec_of(names, "mode: sentinel\nbackup: {to: 'sftp:w:/srv'}")
    note = store_note(spec, place(spec), lambda key: edited.startswith(key))
    assert words in note if words else not note


def test_a_primary_that_is_to_become_a_witness_still_answers():
    before = Setup.of(spec_of("abc"))
    state = state_of(Setup.of(spec_of("Abc")), apply_all(before, bare(before)))
    conditions = [
        *node_conditions(state.desired, state.observed),
        *write_conditions(state.desired, state.observed, {}),
    ]
    assert not [each for each in conditions if each.kind == "no-writes" and each.answer == "no"]
