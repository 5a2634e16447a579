"""``maxmemory: auto``."""

from types import SimpleNamespace

import pytest

from redkeep.model.deploymentfile.load import load
from redkeep.model.neighbours import parse_neighbours
from redkeep.planning.budget import auto_limit, host_needs
from redkeep.planning.memorylimit import memory_limit


def limit_mib(value, servers, memory, running=0, neighbours=()):
    spec = load(f"name: shop\nmode: standalone\nmaxmemory: {value}\nhosts: local\n", "redkeep.yaml")
    placement = SimpleNamespace(nodes=[SimpleNamespace(host=host, kind="server") for host in servers])
    facts = {host: SimpleNamespace(memory=mib << 20, neighbours=neighbours) for host, mib in memory.items()}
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
