"""Which events make a host look at its servers. The real script runs; the gate only notes its calls."""

import subprocess

import pytest
from tests.unit.replication.test_replication import setup_of

from redkeep.hostscripts import script
from redkeep.planning.hostfiles.events import event_units
from redkeep.planning.hostfiles.layout import Layout
from redkeep.planning.hostfiles.units import CURRENT_SYSTEM


@pytest.fixture
def look(tmp_path):
    files = {"bin/events": script("events"), "bin/notify": script("notify"), "sentinel-26379/data/x": ""}
    files["bin/gate"] = 'echo "${2##*/}"; if [ -e "$2/again" ]; then rm "$2/again"; exit 75; fi'
    for port in 6379, 6380:
        files |= {f"{port}/{name}": "" for name in ("conf/gate.env", "data/start.conf", "data/server.log")}
    for name, text in files.items():
        (tmp_path / name).parent.mkdir(parents=True, exist_ok=True)
        (tmp_path / name).write_text(text)

    def run(*words):
        command = ["bash", tmp_path / "bin/events", *words]
        return sorted(subprocess.run(command, capture_output=True, text=True, check=True).stdout.split())

    assert run() == ["6379", "6380"]
    return run


@pytest.mark.parametrize(
    ("line", "is_event"),
    [
        ("* Background saving terminated with success", False),
        ("* Connection with master lost.", True),
        ("* Connection with replica 10.0.0.2:6379 lost.", True),
        ("* MASTER <-> REPLICA sync: Finished with success", True),
        ("* FAIL message received from a about b", True),
    ],
)
def test_only_some_lines_of_a_log_are_events(line, is_event, look, tmp_path):
    (tmp_path / "6380/data/server.log").write_text(f"{line}\n")
    assert (look(), look()) == (["6380"] * is_event, [])


@pytest.mark.parametrize(
    ("before", "size", "is_event"), [(0, 50_000, False), (0, 900_000, True), (900, 0, True)]
)
def test_a_server_that_gets_much_is_looked_at(before, size, is_event, look, tmp_path):
    second = int((tmp_path / "6380/grown").read_text().split()[0])
    (tmp_path / "6380/grown").write_text(f"{second - 3} {before}\n")
    (tmp_path / "6380/data/appendonly.aof").write_bytes(bytes(size))
    assert (look(), look()) == (["6380"] * is_event, [])


def test_an_event_of_the_sentinel_concerns_all_servers(look, tmp_path):
    subprocess.run(["sh", tmp_path / "bin/notify"], cwd=tmp_path / "sentinel-26379/data", check=True)
    (tmp_path / "6379/again").touch()
    assert (look(), look()) == (["6379", "6379", "6380"], [])
    assert look("always") == ["6379", "6380"]


@pytest.mark.parametrize(
    ("mode", "kinds", "paths", "seconds"),
    [
        ("sentinel", "SD", 2, 3),
        ("sentinel", "D", 1, 2),
        ("cluster", "DD", 2, 3),
        ("standalone", "D", 0, 60),
    ],
)
def test_a_host_without_events_looks_often(mode, kinds, paths, seconds):
    layout = Layout("/base", "shop")
    nodes = [layout.node(6379 + i, sentinel=kind == "S") for i, kind in enumerate(kinds)]
    units = event_units(setup_of(mode).spec, layout, nodes, CURRENT_SYSTEM)
    assert units[layout.events_path_file].count("/data/") == paths
    assert f"OnUnitInactiveSec={seconds}\n" in units[layout.events_timer_file]
    assert (" always\n" in units[layout.events_service_file]) == (seconds == 2)
