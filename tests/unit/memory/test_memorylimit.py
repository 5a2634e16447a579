"""``maxmemory: auto``."""

from dataclasses import replace
from types import SimpleNamespace

import pytest
from tests.unit.doctor.test_rules import node
from tests.unit.health.test_three_judges import FACTS

from redkeep.model.deploymentfile.load import load
from redkeep.model.memory.otherdeployments import parse_neighbours
from redkeep.model.memory.otherprograms import Programs
from redkeep.model.topology import Observed
from redkeep.planning.memory.budget import auto_limit, host_needs
from redkeep.planning.memory.maxmemory import lower_limit, memory_limit, reserve_note
from redkeep.planning.memory.reserve import reserve_record
from redkeep.planning.placement.assignment import place
from redkeep.planning.placement.preflight import memory_findings


def limit_mib(value, servers, memory, running=0, neighbours=()):
    spec = load(f"name: shop\nmode: standalone\nmaxmemory: {value}\nhosts: local\n", "redkeep.yaml")
    placement = SimpleNamespace(nodes=[SimpleNamespace(host=host, kind="server") for host in servers])
    facts = {host: replace(FACTS, memory=mib << 20, neighbours=neighbours) for host, mib in memory.items()}
    return memory_limit(spec, placement, facts, running << 20) >> 20


@pytest.mark.parametrize("word", ["auto", "Auto", "'AUTO'"])
def test_the_tightest_host_with_a_server_decides(word):
    assert limit_mib(word, "ab", {"a": 973, "b": 8000, "c": 400}) == 320
    assert limit_mib(word, "abbbb", {"a": 973, "b": 2000}) == 192


def test_the_limit_does_not_rise_while_a_host_is_off():
    assert limit_mib("auto", "ab", {"b": 8000}, running=320) == 320


def test_a_number_stays():
    assert limit_mib("729MiB", "a", {"a": 973}) == 729


def test_auto_never_gets_a_warning():
    for mib in range(450, 70_000, 97):
        for servers in (1, 2, 6):
            assert host_needs(servers * auto_limit(mib << 20, servers)).memory <= mib << 20


@pytest.mark.parametrize(("mib", "is_auto", "share"), [(320, True, 160), (160, True, 160), (100, False, 208)])
def test_another_deployment_on_the_host_counts(mib, is_auto, share):
    lines = [f'/base/blog/6380/conf/managed.conf:maxmemory "{mib << 20}"']
    lines += ['/base/blog/unfinished.json:  "maxmemory": "auto",'] * is_auto
    assert limit_mib("auto", "a", {"a": 973}, neighbours=parse_neighbours(lines)) == share


AUTO = load(
    "name: shop\nmode: standalone\nmaxmemory: auto\nhosts: [{name: a, ssh: root@10.0.0.1}]\n", "redkeep.yaml"
)


def crowded(mib, record="", *, is_started=False):
    programs = Programs(others=mib << 20, largest=(("mariadbd", mib << 20),))
    started = frozenset(["6379"] * is_started)
    return {
        "a": replace(
            FACTS, memory=973 << 20, programs=programs, memory_reserve=record, started_folders=started
        )
    }


@pytest.mark.parametrize(
    ("mib", "record", "is_started", "limit"),
    [
        (50, "", False, 320),
        (405, "", False, 112),
        (405, "none", True, 112),  # the file had a number
        (405, "", True, 320),  # from a release without reserves
        (20, str(432 << 20), True, 112),
        (700, str(432 << 20), True, 112),
    ],
)
def test_other_programs_count_once(mib, record, is_started, limit):
    facts = crowded(mib, record, is_started=is_started)
    assert memory_limit(AUTO, place(AUTO), facts) >> 20 == limit
    recorded = crowded(0, reserve_record(AUTO, facts["a"]).strip(), is_started=True)
    assert memory_limit(AUTO, place(AUTO), recorded) >> 20 == limit


def test_the_plan_shows_the_sum():
    note = reserve_note(AUTO, place(AUTO), Observed(crowded(405), {}))
    assert all(part in note for part in ("973", "432MiB", "mariadbd 405", "300MiB", "1 x 112MiB"))


@pytest.mark.parametrize(
    ("mib", "fix"), [(405, None), (600, "maxmemory: 101MiB fits"), (800, "give the host more")]
)
def test_too_little_is_refused(mib, fix):
    findings = memory_findings(AUTO, place(AUTO), crowded(mib), ["a"])
    assert [(f.severity, f.fix.startswith(fix)) for f in findings] == [("error", True)] * bool(fix)


@pytest.mark.parametrize(
    ("mib", "data", "offer"), [(60, 10, None), (405, 10, (112, True)), (405, 100, (112, False))]
)
def test_a_lower_limit_is_offered_only_above_the_data(mib, data, offer):
    views = {"a:6379": node(6379, info={"used_memory": str(data << 20)}).view}
    lower = lower_limit(AUTO, place(AUTO), Observed(crowded(mib, "0", is_started=True), views))
    assert (lower and (lower.limit >> 20, lower.keys_fit)) == offer
