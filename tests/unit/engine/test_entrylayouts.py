"""Releases that cannot read each other's data although their RDB versions fit."""

from unittest.mock import Mock

import pytest

from redkeep.install import releases
from redkeep.model.engine.process import Package
from redkeep.model.engine.repository import is_maintained
from redkeep.model.engine.verdict import judge
from redkeep.model.engine.versions import Engine, Version, against_package
from redkeep.model.updates.fixes import Fix
from redkeep.planning.edits.unsafesettings import one_way_failover_risk
from redkeep.planning.window.due import Policy, Signs, due_on
from redkeep.usecases.update import choice


def engine(text: str) -> Engine:
    flavor, version = text.split()
    return Engine(flavor, Version.parse(version))


@pytest.mark.parametrize(
    ("old", "new", "loads"),
    [
        ("redis 7.4.7", "redis 8.8.0", False),
        ("redis 7.4.7", "redis 8.8.4", False),
        ("redis 7.4.7", "redis 8.8.5", True),
        ("redis 8.6.2", "redis 8.10.3", False),
        ("redis 8.8.0", "redis 8.8.4", True),
        ("redis 8.8.0", "redis 8.10.3", True),
        ("redis 8.8.4", "redis 8.8.5", True),
        ("redis 8.8.5", "redis 8.8.4", False),
        ("redis 8.8.6", "redis 8.10.0", False),
        ("redis 8.10.3", "redis 8.10.4", True),
        ("redis 8.8.0", "redis 8.12.0", True),
        ("redis 7.0.15", "valkey 9.0.3", True),
        ("redis 7.0.15", "valkey 9.1.0", False),
        ("valkey 9.0.3", "valkey 9.1.2", False),
        ("valkey 9.0.3", "valkey 9.1.3", True),
        ("valkey 9.1.0", "valkey 9.0.9", False),
        ("valkey 9.1.0", "valkey 9.1.5", True),
        ("valkey 9.1.5", "valkey 9.1.0", False),
        ("valkey 8.0.7", "valkey 8.0.8", False),
        ("valkey 8.0.8", "valkey 8.0.9", False),
        ("valkey 8.0.8", "redis 8.8.6", False),  # Redis converts only its own files
        ("valkey 8.0.8", "valkey 9.2.0", True),
    ],
)
def test_which_release_loads_which(old, new, loads):
    assert engine(new).loads_from(engine(old)) == loads
    assert engine(new).mended.loads_from(engine(old)) or engine(new).flavor != engine(old).flavor


@pytest.mark.parametrize("flavor", ["redis", "valkey"])
def test_the_advised_release_misreads_none(flavor):
    advised = Engine(flavor, releases.newest_tested(flavor))
    assert advised.mended == advised
    assert not judge(advised, tls=True, cluster=False).flaws
    assert (
        judge(Engine(flavor, Version(*advised.series)), tls=True, cluster=True).fixed_release
        == advised.version
    )


def test_hosts_with_both_layouts_are_a_risk():
    risk = one_way_failover_risk({"h1": engine("valkey 9.1.0"), "h2": engine("valkey 9.1.5")})
    assert "Valkey 9.1.5 or later" in risk.next


@pytest.mark.parametrize(
    ("installed", "offered", "installs"),
    [("8.0.8-1", "8.0.9-1", False), ("8.0.7-1", "8.0.8-1", False), ("5:9.1.2-1", "5:9.1.5-1", True)],
)
def test_the_window_installs_no_release_that_misreads_the_data(monkeypatch, installed, offered, installs):
    monkeypatch.setattr("redkeep.planning.window.due.against_restart", lambda _: None)
    signs = Signs(package=Package("valkey-server", installed, ""), offered=[offered])
    due = due_on(signs, Policy(), ())
    assert (due.version, bool(due.left)) == (offered * installs, not installs)
    assert bool(against_package("valkey-server", installed, offered)) != installs


def test_update_installs_no_release_that_misreads_the_data():
    state, request = Mock(**{"observation.engine_request.flavor": "valkey"}), Mock()
    fix = Fix("valkey-server", "8.0.7-1", "8.0.8-1", "package", 0, ("h1",))
    chosen = choice._packages(Mock(), state, request, (fix,))
    assert chosen.request is request
    assert "16,378 bytes" in chosen.obstacle.what
    assert "Valkey 9.1.3 or later" in chosen.obstacle.next


def test_valkey_publishes_no_new_release_for_debian_11():
    assert not is_maintained("valkey", "debian", "11")
    assert is_maintained("valkey", "debian", "12")
    assert is_maintained("redis", "debian", "11")
