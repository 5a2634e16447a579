"""Which events make a host look at its servers. The real script runs; the gate only notes its calls."""

import os
import socket
import subprocess

import pytest
from tests.bash import info
from tests.unit.planning.simulate import bare, desired_of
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


@pytest.fixture
def replica(look, tmp_path):
    """Makes 6380 a replica that was level at its last look. Its client prints the file that is named as the host."""

    def prepare(theirs, own, followed="10.0.0.2,6379"):
        primary = {"role": "master", "master_replid": "a", "master_repl_offset": 500}
        replica = {"master_link_status": "up", "master_replid": "a", "slave_repl_offset": 500}
        (tmp_path / "10.0.0.2").write_text(info(**(primary | theirs)))
        (tmp_path / "127.0.0.1").write_text(info(**(replica | own)))
        (tmp_path / "cli").write_text(f'#!/bin/sh\necho "$2" >>{tmp_path}/asked; cat "{tmp_path}/$2"')
        (tmp_path / "cli").chmod(0o700)
        settings = f"CLI={tmp_path}/cli PEERS=10.0.0.2,6379 PORT={listener.getsockname()[1]}"
        (tmp_path / "6380/conf/gate.env").write_text(settings)
        (tmp_path / "6380/data/gate.followed").write_text(f"{followed}\n")
        os.utime(tmp_path / "6380/data/gate.followed", (1, 1))
        (tmp_path / "6380/compared").write_text("0\n")

    with socket.create_server(("127.0.0.1", 0)) as listener:
        yield prepare


@pytest.mark.parametrize(
    ("theirs", "own", "is_level"),
    [
        ({}, {}, True),
        ({}, {"slave_repl_offset": 514}, True),
        ({}, {"slave_repl_offset": 499}, False),
        ({}, {"slave_repl_offset": ""}, False),
        ({}, {"master_link_status": "down"}, False),
        ({}, {"master_replid": "b"}, False),
        ({"role": "slave"}, {}, False),
        ({"master_repl_offset": ""}, {}, False),
    ],
)
def test_a_replica_is_looked_at_unless_it_is_level(theirs, own, is_level, look, replica, tmp_path):
    replica(theirs, own)
    assert look() == ["6380"] * (not is_level)
    assert ((tmp_path / "6380/data/gate.followed").stat().st_mtime > 1) == is_level


def test_only_a_member_is_asked_for_its_offset(look, replica, tmp_path):
    replica({}, {}, followed="203.0.113.9,6379")
    assert look() == ["6380"]
    assert not (tmp_path / "asked").exists()


def test_a_host_without_a_sentinel_looks_at_no_level_replica(look, replica):
    replica({}, {})
    assert look("always") == ["6379"]


@pytest.mark.parametrize(
    ("fields", "offset"),
    [({}, 500), ({"aof_buffer_length": 40}, 460), ({"role": "slave"}, None), ({"aof_enabled": 0}, None)],
)
def test_a_primary_notes_its_offset_while_its_file_grows(fields, offset, look, replica, tmp_path):
    primary = {"role": "master", "master_repl_offset": 500, "aof_enabled": 1, "aof_buffer_length": 0}
    replica({}, primary | fields)
    data = tmp_path / "6380/data"
    (data / "gate.followed").unlink()

    def notes(size=None):
        if size:
            (data / "appendonly.aof").write_bytes(bytes(size))
            os.utime(data / "appendonly.aof", (1, 1 + size))
        (tmp_path / "6380/noted").write_text("0\n")
        os.utime(tmp_path / "6380/noted", (1, 1 if size else 1000))
        assert look() == []
        file = data / "gate.reached"
        return [line.strip() for line in file.read_text().splitlines()] if file.exists() else None

    first, second = (f"a {offset} ./appendonly.aof {size}" for size in (100, 9))
    assert notes(100) == notes() == (offset and [first, ""])
    assert notes(9) == (offset and [second, first])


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
        ("standalone", "D", 0, 3),
        ("sentinel", "S", 0, 60),
    ],
)
def test_a_host_without_events_looks_often(mode, kinds, paths, seconds):
    layout = Layout("/base", "shop")
    nodes = [layout.node(6379 + i, sentinel=kind == "S") for i, kind in enumerate(kinds)]
    units = event_units(setup_of(mode).spec, layout, nodes, CURRENT_SYSTEM)
    assert units[layout.events_path_file].count("/data/") == paths
    assert f"OnUnitInactiveSec={seconds}\n" in units[layout.events_timer_file]
    assert (" always\n" in units[layout.events_service_file]) == (seconds == 2)
    assert (" notes\n" in units[layout.events_service_file]) == (mode == "standalone")


@pytest.mark.parametrize(
    ("mode", "keys", "is_started"),
    [
        ("standalone", {}, True),
        ("sentinel", {}, True),
        ("cluster", {}, True),
        ("standalone", {"replicas": 0}, False),
        ("sentinel", {"eviction": "allkeys-lru"}, False),
    ],
)
def test_the_timer_runs_wherever_a_replica_can_fall_behind(mode, keys, is_started):
    setup = setup_of(mode, **keys)
    desired = desired_of(setup, bare(setup))
    for host in (desired.hosts[node.host] for node in desired.servers):
        (timer,) = (file for file in host.files if file.path == host.layout.keep_timer_file)
        assert (host.layout.events_timer.encode() in timer.content) == is_started


def test_a_standalone_host_only_notes_offsets(look, replica, tmp_path):
    replica({}, {"role": "master", "master_repl_offset": 500, "aof_enabled": 1, "aof_buffer_length": 0})
    data = tmp_path / "6380/data"
    (data / "gate.followed").unlink()
    (data / "appendonly.aof").write_text("x")
    (data / "server.log").write_text("* Connection with master lost.\n")
    assert look("notes") == []
    assert (data / "gate.reached").read_text().startswith("a 500 ")
