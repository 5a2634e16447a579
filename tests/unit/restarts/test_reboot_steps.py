"""When a command reboots a host, what it waits for, and what it repairs before a start."""

from contextlib import nullcontext
from dataclasses import replace
from types import SimpleNamespace as Stub

from tests.unit.calls import Calls, InTurn
from tests.unit.gate.gateworld import table
from tests.unit.world import World, facts

from redkeep.errors import EngineError, HostUnreachable, RefusedError
from redkeep.run.steps.restarts import nextstart, reboot
from redkeep.run.waiting import Pending

FAILS, DONE = EngineError("failed"), Stub(stdout="")
NEW_BOOT, OFF = Stub(stdout="new\n"), HostUnreachable("off")
ASKED = "prepare_replay; wait_until_it_may_stop reboots=True"
REBOOTED = f"{ASKED}; write_note; run systemctl --no-block reboot; run cat"
BACK = "wait_until_ready; wait_until_linked; wait_for_others; wait_for_tenants"


@table(("own", "answers", "expected"), [
    ("it returns", "", {}, f"{REBOOTED}; {BACK}"),
    ("this computer", "local", {}, "RefusedError *runs this command"),
    ("this computer, over SSH", "old", {}, "RefusedError *runs this command"),
    ("another computer", "other", {}, f"{REBOOTED}; {BACK}"),
    ("the guard refuses", "", {"wait_until_it_may_stop": RefusedError("no")}, f"{ASKED}; RefusedError"),
    ("the reboot cuts the connection", "", {"run": InTurn(OFF, NEW_BOOT)}, f"{REBOOTED}; {BACK}"),
    ("it stays off", "", {"run": InTurn(DONE, OFF)}, f"{REBOOTED}; close; HostUnreachable *not returned"),
    ("it does not reboot", "", {"run": Stub(stdout="old\n")}, f"{REBOOTED}; close; HostUnreachable *not returned"),
    ("its server does not start", "", {"wait_until_ready": FAILS}, f"{REBOOTED}; wait_until_ready; EngineError failed"),
    ("the new package does not start", "", {"wait_until_ready": FAILS, "undo_packages": True},
     f"{REBOOTED}; wait_until_ready; launch_and_wait; EngineError the update was stopped"),
    ("its server does not sync", "", {"wait_until_linked": Pending()},
     f"{REBOOTED}; wait_until_ready; wait_until_linked; EngineError *not in sync"),
    ("a service stays down", "", {"wait_for_tenants": EngineError("down")}, f"{REBOOTED}; {BACK}; EngineError down"),
])  # fmt: skip
async def test_a_reboot_is_complete_only_when_all_is_back(own, answers, expected, monkeypatch, tmp_path):
    world, calls = World(monkeypatch, "standalone primary linked linked"), Calls(monkeypatch, answers)
    world.desired, world.layout.before_reboot = replace(world.desired, to_restart={"h2": "old"}), None
    world.fleet.hosts["h2"] = Stub(
        name="h2",
        is_local=own == "local",
        run=calls.coroutine("run", NEW_BOOT),
        close=calls.coroutine("close"),
    )
    monkeypatch.setattr(reboot, "_BOOT_ID", tmp_path / "boot_id")
    if own:
        (tmp_path / "boot_id").write_text(f"{own}\n")
    calls.stub(reboot, "prepare_replay wait_until_it_may_stop write_note launch_and_wait")
    calls.stub(reboot, "wait_until_ready wait_for_others wait_for_tenants", wait_until_linked=True)
    calls.skip(reboot, unlocked=nullcontext(), undo_packages=False)
    await calls.check(reboot.reboot(world.context, Stub(host="h2")), expected)


STARTING = Stub(state="starting", kind="service")


@table(("boots", "awaited", "missing", "expected"), [
    ("a service is starting", {"h1": "old"}, True, [STARTING], "wait_for_tenants"),
    ("the host has not rebooted", {"h1": "new"}, True, [STARTING], ""),
    ("no reboot was asked for", {}, True, [STARTING], ""),
    ("nothing is awaited", {"h1": "old"}, False, [STARTING], ""),
    ("one has failed", {"h1": "old"}, True, [STARTING, Stub(state="failed", kind="service")], ""),
    ("a proxy needs the nodes first", {"h1": "old"}, True, [Stub(state="starting", kind="proxy")], ""),
])  # fmt: skip
async def test_an_interrupted_reboot_waits_only_for_what_is_starting(
    boots, awaited, missing, expected, monkeypatch
):
    world, calls = World(monkeypatch, "standalone primary", [facts(0, boot_id="new")]), Calls(monkeypatch)
    calls.stub(reboot, "wait_for_tenants")
    calls.skip(reboot, upkeep_of=Stub(awaited=awaited, missing=missing))
    await calls.check(reboot.finish_interrupted_reboots(world.context, boots), expected)


@table(("text", "foreign", "expected"), [
    ("its files had another owner", "primary", True, "sh setup/startagain *FOREIGN=*/data; save_again 0"),
    ("and it is stopped", "down", True, "sh setup/startagain *FOREIGN=*/data"),
    ("only its unit was changed", "primary", False, "sh setup/startagain *FOREIGN=?? UNITS"),
])  # fmt: skip
async def test_a_server_saves_again_when_it_has_its_files_back(text, foreign, expected, monkeypatch):
    world = World(monkeypatch, f"standalone {text}")
    found = Stub(foreign=[world.node(0).paths.name] * foreign, overridden=(), barred=False)
    world.set_facts(0, next_start=found)
    world.name_scripts(nextstart)
    world.stub(nextstart, "save_again")
    await world.check(nextstart.restore_start(world.context, world.step(0)), expected)


@table(("left", "expected"), [("mended", "", "sh"), ("a line is left", "bad", "sh; EngineError *bad")])
async def test_a_setting_that_prevents_a_start_is_removed_or_named(left, expected, monkeypatch):
    world = World(monkeypatch, "standalone primary")
    world.set_reply("sh", left)
    await world.check(
        nextstart.mend_config(world.context, Stub(node=world.names[0], args={"unknown": []})), expected
    )
