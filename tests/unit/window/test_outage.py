"""Rounds with ``updates.outage``: servers that have no failover."""

import re
from contextlib import ExitStack, contextmanager
from pathlib import Path

import pytest
from tests.unit.gate.gateworld import table
from tests.unit.window.conftest import played
from tests.unit.window.host import BOOT_S, FIX, OLD
from tests.unit.window.servers import START_S, SYNC_S

from redkeep.hosts.result import Result
from redkeep.window.settings import WindowSettings

KEYS, AOF = "outage: true, reboot: true", "persistence: rdb+aof\n"
STORE = AOF + "backup: {to: /mnt/backups}\n"


@pytest.fixture
def deployed(tmp_path):
    with ExitStack() as stack:

        def deploy(mode="standalone", places="a", more=AOF, keys=KEYS):
            world = stack.enter_context(contextmanager(played)(tmp_path, mode, places))
            world.apply(keys, more=more)
            world.set_all(offered=(FIX, OLD))
            return world

        yield deploy


def actions(world):
    return [action for _, _, action in world.events]


def pause_in(message, words="Writes paused for"):
    return float(re.search(words + r" ([\d.]+) s", message)[1])


def test_one_server_is_backed_up_saved_and_restarted(deployed):
    world = deployed(more=STORE)
    world.a.loading_s = 5
    message = world.message()
    assert message.startswith("shop: the window has updated a\n")
    assert actions(world) == ["backup", "install", "BGREWRITEAOF", "restart"]
    assert pause_in(message) == pytest.approx(START_S + 5, abs=0.3)
    assert (world.last_round.pause_s, world.last_round.pause_bytes) == (pause_in(message), 200 << 20)
    assert "writes paused for 7." in Path(world.a.layout.window_log).read_text()


def test_a_later_round_without_a_restart_keeps_the_recorded_pause(deployed):
    world = deployed()
    pause = pause_in(world.message())
    world.next_window()
    world.run(300)
    assert (world.last_round.result != "updated", world.last_round.pause_s) == (True, pause)


def test_without_an_append_only_file_it_saves_a_snapshot(deployed):
    world = deployed(more="persistence: rdb")
    world.nodes[0].fields = {"aof_enabled": "0"}
    world.message()
    assert actions(world) == ["install", "BGSAVE", "restart"]


@table(("keys", "more", "words"), [
    ("no key", "reboot: true", AOF, "updates.outage"),
    ("no persistence", KEYS, "persistence: none", "persistence: none"),
])  # fmt: skip
def test_the_work_is_left_to_the_owner(deployed, keys, more, words):
    world = deployed(keys=keys, more=more)
    world.a.wants_reboot = True
    assert (words in world.message(), world.events) == (True, [])


def test_settings_of_an_earlier_release_allow_no_outage(world):
    path = Path(world.a.layout.window_settings)
    assert "OUTAGE" not in path.read_text()
    assert not WindowSettings.read(path.parents[1]).policy.outage


def test_the_pause_of_a_reboot_is_measured_across_the_boot(deployed):
    world = deployed(more=STORE)
    world.a.offered, world.a.wants_reboot, world.a.loading_s = (OLD,), True, 20
    message = world.message()
    assert actions(world) == ["backup", "BGREWRITEAOF", "reboot"]
    assert pause_in(message, "at most") == pytest.approx(1 + BOOT_S + START_S + 20, abs=1)
    assert (world.last_round.pause_s, world.last_round.reboot_pause_s > BOOT_S) == (0, True)
    before, after = world.a.heartbeats
    assert after - before < BOOT_S + 10


@table(("fault", "words"), [
    ("the store", {"backup_error": "the disk is full"}, "the disk is full"),
    ("no proof", {"proof": {"keys": 7, "by": "nothing"}}, "is not verified"),
])  # fmt: skip
def test_without_a_verified_backup_nothing_is_installed(deployed, fault, words):
    world = deployed(more=STORE)
    world.set_all(**fault)
    assert (words in world.message(), {*actions(world)} - {"backup"}) == (True, set())


@table(("fields", "free", "words"), [
    ("a failed save", {"aof_last_bgrewrite_status": "err"}, 1 << 30, "cannot save its data"),
    ("a full disk", {}, 100 << 20, "no room"),
    ("the file was switched off", {"aof_enabled": "0"}, 1 << 30, "append-only file is switched off"),
])  # fmt: skip
def test_a_server_that_might_lose_data_is_not_stopped(deployed, fields, free, words):
    world = deployed()
    world.nodes[0].fields, world.a.disk_free = fields, free
    message = world.message()
    assert (words in message, "paused" in message) == (True, False)
    assert (world.did("restart"), world.a.package) == ("", OLD)


def test_the_stop_waits_for_a_save_that_begins_later(deployed):
    world = deployed()
    world.run(until=lambda: world.did("BGREWRITEAOF"), poll=0.1)
    node = world.nodes[0]
    world.run(until=lambda: world.now > node.saved + 0.6, poll=0.1)
    node.saved = world.now + 50
    assert "has updated" in world.message()


def test_a_program_that_fails_its_trial_costs_no_pause(deployed):
    world = deployed()
    world.broken = {FIX}
    assert ("paused" in world.message(), actions(world)) == (False, ["install", "back"])


def test_a_server_that_does_not_start_gets_its_program_back_at_once(deployed):
    world = deployed()
    world.crashing = {FIX}
    message = world.message()
    assert ("went back" in message, pause_in(message) < 8, world.nodes[0].is_healthy) == (True, True, True)
    assert world.last_round.pause_s == 0  # no forecast of the next restart


def test_a_server_that_stays_down_is_reported_as_down(deployed):
    world = deployed()
    world.crashing = {FIX, OLD}
    message = world.message()
    assert ("a:6379 accepts no writes" in message, "Writes paused" in message) == (True, False)


@pytest.mark.parametrize("crashing", [set(), {FIX}])
@pytest.mark.parametrize("second", range(1, 30, 2))
def test_a_power_cut_at_any_instant_ends_with_a_server_and_a_message(deployed, crashing, second):
    world = deployed()
    world.crashing = crashing
    world.run(until=lambda: world.a.memory.turn, poll=0.1)
    world.run(second)
    world.disturbed = world.now
    world.a.power_off(10)
    world.run(150)
    assert (len(world.messages), world.nodes[0].is_healthy, world.is_at_rest) == (1, True, True), world.story


@pytest.mark.parametrize("error", ["", "Failed to fetch"])
def test_a_crash_after_a_power_cut_is_seen_although_one_look_misses_it(deployed, error):
    """Between two exits, the unit is starting."""
    world = deployed()
    world.crashing = {FIX}
    world.run(until=lambda: world.tried, poll=0.1)
    world.a.power_off(10)
    world.run(until=lambda: world.a.is_on)
    answer, world.a.is_half_installed, world.a.install_error = world.a._for_unit, bool(error), error

    def late(script, node):
        is_starting = script.startswith("# logs/exited") and world.now < world.a.booted + 12
        return Result(0) if is_starting else answer(script, node)

    world.a._for_unit = late
    world.loop.call_later(6, setattr, world.a, "is_half_installed", False)
    assert ("went back" in world.message(), world.nodes[0].is_healthy) == (True, True)


def test_a_standalone_primary_keeps_its_role_and_goes_last(deployed):
    world = deployed(places="abc", more=STORE)
    assert "has updated a, b, c" in world.message()
    assert (world.did("restart"), world.did("backup"), world.did("switchover")) == ("bca", "a", "")


def test_all_hosts_of_a_cluster_take_part_in_each_backup(deployed):
    world = deployed("cluster", "abc", STORE)
    assert "has updated a, b, c" in world.message()
    assert world.a.backups == world.b.backups == world.c.backups
    assert world.a.has_recorded_backup
    assert (len({*world.a.backups}), world.did("restart")) == (3, "abc")


def test_the_failed_backup_of_another_shard_stops_the_turn(deployed):
    world = deployed("cluster", "abc", STORE)
    world.c.backup_error = "the disk is full"
    assert ("the disk is full" in world.message(), world.did("install")) == (True, "")


def test_a_possible_switchover_is_still_made(deployed):
    world = deployed("sentinel", "abc", STORE)
    world.make_all_due()
    assert "paused" not in world.message()
    assert (world.did("switchover"), world.did("BGREWRITEAOF"), world.did("backup")) == ("a", "", "")


def test_sentinels_on_one_host_switch_over_for_a_restart_but_not_for_a_reboot(deployed):
    world = deployed("sentinel", "aaa")
    world.a.wants_reboot = True
    message = world.message()
    assert ("has updated" in message, world.did("switchover"), actions(world)[-2:]) == (
        True,
        "a",
        ["BGREWRITEAOF", "reboot"],
    )


def test_the_restart_of_a_needed_replica_is_a_pause_too(deployed):
    world = deployed("sentinel", "abc", AOF + "settings: {min-replicas-to-write: 2}")
    world.a.offered = world.c.offered = (OLD,)
    assert pause_in(world.message()) == pytest.approx(START_S + SYNC_S, abs=0.3)
