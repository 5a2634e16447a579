"""What one fault at one step must lead to. ``test_faults.py`` has what must hold after any."""

import asyncio
import fcntl
import os
from pathlib import Path
from types import SimpleNamespace as Stub

import pytest
from tests.unit.gate.gateworld import table
from tests.unit.window.host import FIX, OLD

from redkeep.planning.hostfiles.layout import Layout
from redkeep.window import memory
from redkeep.window.shell import OwnShell


@table(("step", "victim", "failure", "after_s"), [
    ("the holder", "restart", "b", "b fell silent in its turn", 90),
    ("the holder in its reboot", "reboot", "b", "b has not returned from its reboot", 600),
    ("a voter", "install", "c", "c fell silent in the turn of b", 45),
])  # fmt: skip
def test_the_others_give_up_on_a_silent_host(world, step, victim, failure, after_s):
    world.make_all_due()
    world.run(until=lambda: world.holder_in(step) and world.a.memory.step == step, poll=0.1)
    began = world.now
    getattr(world, victim).power_off(9999)
    world.run(until=lambda: world.messages)
    assert failure in world.messages[0]
    assert (after_s - 5 < world.now - began < after_s + 30, world.a.lock_holder) == (True, "")


def test_an_interrupted_installation_is_completed_and_then_taken_back(world):
    world.make_all_due()
    world.run(until=lambda: world.b.is_half_installed, poll=0.1)
    world.b.kill_program()
    message = world.message()
    assert all(
        words in message
        for words in ("its turn was interrupted", f"installed redis-server {FIX}", "went back")
    )
    assert (world.b.is_half_installed, world.b.package, world.did("restart")) == (False, OLD, "")


def test_a_package_with_which_a_node_runs_stays_after_an_interruption(world):
    world.make_all_due()
    world.run(until=lambda: world.did("restart"), poll=0.1)
    world.b.kill_program()
    assert ("its turn was interrupted" in world.message(), world.b.package) == (True, FIX)


def test_a_program_that_dies_before_the_reboot_claims_none(world):
    world.b.wants_reboot = True
    world.run(until=lambda: world.holder_in("reboot"), poll=0.1)
    world.b.kill_program()
    message = world.message()
    assert ("its turn was interrupted" in message, "rebooted" in message) == (True, False)


def test_a_power_cut_just_before_the_reboot_hides_no_missing_tenant(world):
    world.set_all(wants_reboot=True, after_boot={"app": "failed"})
    world.run(until=lambda: world.holder_in("reboot"), poll=0.1)
    world.b.power_off(20)
    assert ("the container app did not return" in world.message(), world.did("reboot")) == (True, "")


def test_what_starts_just_before_the_reboot_is_awaited_too(world):
    world.set_all(wants_reboot=True, after_boot={"late.service": "failed"})
    world.run(until=lambda: world.holder_in("reboot"), poll=0.1)
    world.b.tenants["late.service"] = "running"
    assert "late.service did not return" in world.message()


def test_a_program_that_dies_after_the_reboot_still_waits_for_the_tenants(world):
    world.set_all(wants_reboot=True, after_boot={"app": "failed"})
    world.run(until=lambda: world.holder_in("finish"))
    world.run(20)
    world.b.kill_program()
    message = world.message()
    assert ("the container app did not return" in message, message.count("rebooted the system")) == (True, 1)


@pytest.mark.parametrize("step", ["install", "restart", "reboot"])
def test_no_step_begins_without_the_vote_of_each_host(world, step):
    world.b.offered, world.b.wants_reboot = (FIX,), True
    world.run(until=lambda: world.holder_in(step), poll=0.02)
    world.c.is_mute, done = True, len(world.events)
    world.run(30)
    assert world.events[done:] == []
    world.c.is_mute = False
    assert world.message().startswith("shop: the window has updated b\n")


def test_the_notice_of_a_host_that_has_fallen_silent_expires(world):
    world.b.offered = (FIX,)
    world.run(until=lambda: world.did("restart"), poll=0.1)
    world.b.slow_stop_s, world.c.is_mute = 0, True
    world.nodes[1].synced += 20
    world.run(35)
    assert world.did("restart") == "b"


def test_a_command_that_takes_the_lock_first_wins(world):
    world.b.replace("libssl.so.3")
    world.run(until=lambda: world.holder_in("ask"), poll=0.01)
    voter = next(host for host in (world.a, world.c) if not host.lock_holder)
    voter.lock_holder = "me@pc since 2027-01-01 00:00:00 UTC (apply)"
    world.run(60)
    assert (world.events, [host.memory.vote for host in world.hosts]) == ([], ["", "", ""])
    voter.lock_holder = ""
    assert world.message().startswith("shop: the window has updated b\n")


def test_a_host_does_not_vote_if_an_obstacle_has_come_since_its_last_look(world):
    world.b.replace("libssl.so.3")
    world.run(until=lambda: world.holder_in("ask"), poll=0.01)
    voter = next(host for host in (world.a, world.c) if not host.lock_holder)
    Path(voter.layout.unfinished).write_text('{"requests": {"reshard": 1}}')
    world.run(60)
    assert (world.events, world.is_at_rest) == ([], True)


def test_the_turn_of_another_deployment_on_a_host_comes_first(world):
    world.b.replace("libssl.so.3")
    with Path(world.c.layout.base, "host.lock").open("w") as lock:
        fcntl.flock(lock, fcntl.LOCK_SH)
        world.run(150)
    assert world.events == []
    assert "has updated b" in world.message()


def test_the_memory_is_on_the_disk_before_it_replaces_the_old_one(tmp_path, monkeypatch):
    layout, synced = Layout(str(tmp_path), "shop"), []
    (tmp_path / "window").mkdir()

    def fsync(descriptor):
        synced.append((Path(f"/proc/self/fd/{descriptor}").readlink().name, os.fstat(descriptor).st_size > 0))

    monkeypatch.setattr(memory, "os", Stub(**vars(os) | {"fsync": fsync}))
    for _ in range(2):
        memory.Memory(vote="a/1").save(layout)
    assert synced == [("memory.json.new", True), ("window", True)]
    assert Path(layout.window_memory).stat().st_mode & 0o777 == 0o600


def test_the_log_keeps_its_last_lines(tmp_path):
    layout = Layout(str(tmp_path), "shop")
    (tmp_path / "window").mkdir()
    Path(layout.window_log).write_text("".join(f"{number} own old\n" for number in range(500)))
    memory.log(layout, "two\nlines")
    lines = Path(layout.window_log).read_text().splitlines()
    assert (len(lines), lines[0], lines[-1].split(" ", 1)[1]) == (500, "1 own old", "own two lines")


@pytest.mark.parametrize("has_key", [False, True])
def test_commands_get_nothing_that_is_meant_for_python_or_the_messages(tmp_path, monkeypatch, has_key):
    layout = Layout(str(tmp_path), "shop")
    for name in (
        "PYTHONPATH",
        "SSL_CERT_FILE",
        "REQUESTS_CA_BUNDLE",
        "http_proxy",
        "https_proxy",
        "HTTPS_PROXY",
    ):
        monkeypatch.setenv(name, "inherited")
    if has_key:
        Path(layout.http_proxy).touch()
    lines = asyncio.run(OwnShell("a", layout).run("env")).stdout.splitlines()
    names = {line.partition("=")[0] for line in lines if line.endswith("=inherited")}
    assert names == (set() if has_key else {"http_proxy", "https_proxy", "HTTPS_PROXY"})


def test_a_power_cut_early_in_a_turn_with_a_reboot_hides_no_missing_tenant(world):
    world.set_all(wants_reboot=True, after_boot={"app": "failed"})
    world.run(until=lambda: world.holder_in("restart"), poll=0.1)
    world.b.power_off(20)
    assert "the container app did not return" in world.message()
    world.next_window()
    world.run(300)
    assert world.did("reboot") == ""
