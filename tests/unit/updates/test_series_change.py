"""A host's package leaves the series of its servers: what ``status`` and the hosts' look say, and what apt is told."""

import re
from dataclasses import replace

import pytest
from tests.bash import call, info
from tests.unit.planning.simulate import REDIS_7, _observation, apply_all, bare, plan_of, state_of
from tests.unit.replication.test_replication import WITH_SENTINELS, WITH_SENTINELS_UP, setup_of

from redkeep.alerts.ledger import parse_look
from redkeep.model.engine.versions import Engine, EngineRequest, Installed, Version
from redkeep.model.updates.hostseries import HostSeries, parse_host_series
from redkeep.planning.derive import derive
from redkeep.planning.health.series import series_conditions
from redkeep.planning.hostfiles.series import outside_series
from redkeep.planning.observation import Credentials
from redkeep.planning.provision import provision_steps

HOLD, RECORD = WITH_SENTINELS.layout.series_hold, WITH_SENTINELS.layout.series_record


def state_with(
    *, pinned=None, recorded="7.0", installed="7.0.15", running="7.0.15", others="7.0.15", **facts
):
    """Describes h1. ``others`` is the version on the other hosts, and ``running=None`` stops the nodes of h1."""
    seen = _observation(WITH_SENTINELS, WITH_SENTINELS_UP)
    versions = {host: installed if host == "h1" else others for host in seen.hosts}
    engines = {host: Engine("redis", Version.parse(version)) for host, version in versions.items()}
    own = HostSeries(
        {"redis": recorded} if recorded else {}, {"redis": installed}, facts.pop("shared", frozenset())
    )
    seen = replace(
        seen,
        engine_request=EngineRequest("redis", facts.pop("source", "package"), pinned),
        hosts={**seen.hosts, "h1": replace(seen.hosts["h1"], series=own, **facts)},
        installed={
            host: Installed("/usr/bin/redis-server", "/usr/bin/redis-cli", engine)
            for host, engine in engines.items()
            if versions[host].startswith(pinned or "")
        },
        nodes={
            name: replace(view, engine=Engine("redis", Version.parse(version)))
            for name, view in seen.nodes.items()
            if (version := running if name.startswith("h1") else others)
        },
    )
    credentials = Credentials("d-1", WITH_SENTINELS.secrets, b"")
    return derive(WITH_SENTINELS.spec, WITH_SENTINELS.request, credentials, seen)


def files_of(state):
    return {file.path: file.content.decode() for file in state.desired.hosts["h1"].files}


def look(folder, recorded, installed, running, seen=""):
    (folder / "series").write_text(f"redis {recorded}\n")
    if not (program := folder / "redis-server").exists():
        program.write_text(f"#!/bin/sh\necho run >>runs\necho 'Redis server v={installed} sha=0'\n")
        program.chmod(0o755)
    code = """
        NAMES=(h1:26379 h1:6379 h2:6379) SHARDS=(- 0 0) ADDRESSES=(s a b) PACKAGED=.
        exec_query() { if [ "$1" = a ]; then echo "$INFO"; else echo "Connection refused"; fi; }
        look_at_series"""
    reply = info(redis_version=running) if running else ""
    return call("alerts", code, folder=folder, BASE=folder, HOST="h1", SEEN=seen, INFO=reply)[1]


@pytest.mark.parametrize(
    ("pinned", "recorded", "installed", "running", "expected"),
    [
        (None, "7.0", "7.0.15", "7.0.15", ""),
        (None, "7.0", "7.0.16", "7.0.15", ""),
        (None, "7.0", "8.8.0", "7.0.15", "7.0 8.8 waits"),
        ("7.0", "7.0", "8.8.0", "7.0.15", "7.0 8.8 waits"),
        (None, "7.0", "6.2.6", "7.0.15", "7.0 6.2 waits"),
        (None, "7.0", "8.8.0", None, "7.0 8.8 waits"),
        (None, "7.0", "8.10.0", "8.10.0", "7.0 8.10 started"),
        ("7.0", "7.0", "8.8.0", "8.8.0", "7.0 8.8 started"),
        ("8.8", "8.8", "8.8.0", "7.0.15", ""),  # an interrupted upgrade
        ("8.8", "8.8", "7.0.15", "7.0.15", ""),  # an upgrade that was taken back
    ],
)
def test_status_and_the_hosts_agree(tmp_path, pinned, recorded, installed, running, expected):
    state = state_with(pinned=pinned, recorded=recorded, installed=installed, running=running)
    problems = [c for c in series_conditions(state, state) if c.is_problem]
    lines = [" ".join(each.values) for each in parse_look(look(tmp_path, recorded, installed, running))]

    assert lines == [expected] * bool(expected)
    assert len(problems) == len(lines)
    assert files_of(state)[RECORD] == f"redis {recorded}\n"
    for problem in problems:
        old, new, stage = expected.split()
        assert f"from {old} to {new}" in problem.fact
        assert f'"{new}" to upgrade all hosts' in problem.text
        assert problem.by_hand == (not pinned or stage == "started")
        assert ("go back" in problem.text) == (stage == "waits")  # the old series cannot load the new data


def test_the_hosts_run_the_program_only_after_its_file_was_replaced(tmp_path):
    seen = look(tmp_path, "7.0", "7.0.15", "7.0.15")
    assert look(tmp_path, "7.0", "7.0.15", "7.0.15", seen) == seen
    assert (tmp_path / "runs").read_text() == "run\n"

    (tmp_path / "redis-server").rename(tmp_path / "old")
    assert parse_look(look(tmp_path, "7.0", "8.8.0", "7.0.15", seen))


def test_an_edit_that_asks_for_the_new_series_is_no_trouble():
    applied, edited = (state_with(pinned=pinned, installed="8.8.0") for pinned in ("7.0", "8.8"))

    assert not any(c.is_problem for c in series_conditions(applied, edited))


@pytest.mark.parametrize(
    "case",
    [
        {"recorded": "8.8", "installed": "8.8.0", "running": "8.8.0"},  # hosts with different systems
        {"recorded": "", "installed": "8.8.0", "running": "8.8.0"},  # the same, before the first record
        {"installed": "8.8.0", "running": "8.8.0", "others": "8.8.0"},  # the owner has upgraded all hosts
    ],
)
def test_without_a_version_in_the_file_a_settled_host_keeps_its_series(case):
    state = state_with(**case)

    assert not any(c.is_problem for c in series_conditions(state, state))
    assert files_of(state)[RECORD] == "redis 8.8\n"


@pytest.mark.parametrize(
    ("case", "files"),
    [
        ({}, {RECORD, HOLD}),
        ({"shared": frozenset(["valkey"])}, {RECORD, HOLD}),
        ({"shared": frozenset(["redis"])}, {RECORD}),
        ({"family": "dnf"}, {RECORD}),
        ({"source": "binary"}, set()),
    ],
)
def test_apt_holds_the_series_only_where_no_other_program_uses_the_package(case, files):
    state = state_with(**case)
    reasons = [s.why for s in provision_steps(state.desired, state.observed) if s.host == "h1"]

    assert files_of(state).keys() & {RECORD, HOLD} == files
    assert any("remove the hold" in why for why in reasons) == (HOLD not in files)


@pytest.mark.parametrize(
    ("case", "is_optional"),
    [({"shared": frozenset(["redis"])}, True), ({"source": "binary"}, False)],
)
def test_the_end_of_the_hold_alone_is_no_drift(case, is_optional):
    facts = state_with().observed.facts["h1"]
    present = {file.path: file.digest for file in state_with().desired.hosts["h1"].files}
    state = state_with(**case, digests={**facts.digests, **present})
    (step,) = (
        s
        for s in provision_steps(state.desired, state.observed)
        if (s.action, s.host) == ("prepare-host", "h1")
    )
    assert step.args.get("optional", False) == is_optional


@pytest.mark.parametrize("series", ["7.0", "8.1", "8.10", "10.0"])
@pytest.mark.parametrize("epoch", ["", "5:", "7:", "10:"])
def test_the_hold_matches_exactly_the_other_series(series, epoch):
    for other in ("6.2", "7.0", "7.2", "8.0", "8.1", "8.10", "8.11", "1.0", "10.0", "70.0"):
        for rest in (".15-1~deb12u1", ".0-1rl1~noble1", "~rc1-1", "-2"):
            assert bool(re.search(outside_series(series), epoch + other + rest)) == (other != series)


def test_the_hold_follows_the_file_in_the_planned_steps():
    engine = replace(REDIS_7, version=Version(7, 2, 4))
    first = setup_of("sentinel")
    later = replace(setup_of("sentinel", engine={"source": "package", "version": "7.2.4"}), engine=engine)
    world = apply_all(first, bare(first))
    assert "7.0" in files_of(state_of(first, world))[HOLD]

    world = apply_all(later, world)

    assert "7.2" in files_of(state_of(later, world))[HOLD]
    assert not plan_of(later, world)


def test_the_facts_of_a_host():
    lines = [
        "recorded redis 7.0",
        "installed redis Redis server v=8.8.0 sha=0",
        "shared valkey",
        "recorded redis /x",
    ]

    assert parse_host_series(lines) == HostSeries({"redis": "7.0"}, {"redis": "8.8.0"}, frozenset(["valkey"]))
