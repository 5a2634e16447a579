"""Which hosts ``destroy`` and a removal touch, what they say about the data, and what ``salvage`` and ``promote`` refuse."""

from contextlib import nullcontext
from dataclasses import replace
from types import SimpleNamespace as Stub
from unittest.mock import AsyncMock, Mock

from tests.unit.apply.test_data_questions import ALONE, DAMAGE, WAITING, session
from tests.unit.calls import Calls, InTurn
from tests.unit.gate.gateworld import table
from tests.unit.world import World, entries, facts, folder, now, observed, reply, settings, spec

from redkeep.errors import HostError, HostUnreachable
from redkeep.model.datafiles.datadisk import DataPlace
from redkeep.model.events import ignore
from redkeep.model.topology import ProxyView
from redkeep.planning.request import Request
from redkeep.run.steps import removal
from redkeep.usecases import destroy, promote, salvage
from redkeep.usecases.apply import removals, survivingdata
from redkeep.usecases.newerstore import StoreNews

ON_DISK = folder(0, "data_places", DataPlace("/disk/app/6379/data", "/disk", mounted=True))
NO_FILES, BROKEN = spec(rdb=False, aof=False), HostError("broken")
OLD = {"with_old_servers": {"h9": (None, None)}}
KEEPS = "take_down /base.destroyed-"


def proxy(owner):
    return observed(proxies={"p": Mock(ProxyView, owner=owner)})


@table(("changes", "answers", "words", "expected"), [
    ("the data is kept", [], {}, "on h1. its data is kept in a renamed folder on each host applications", KEEPS),
    ("no persistence", [NO_FILES], {}, "its data is lost", KEEPS),
    ("only snapshots", [spec(rdb=True, aof=False)], {}, "its data is kept", KEEPS),
    ("only an append-only file", [spec(rdb=False, aof=True)], {}, "its data is kept", KEEPS),
    ("--delete-data", [NO_FILES, ON_DISK], {"delete": True}, "deleted permanently", "take_down "),
    ("a data disk", [ON_DISK], {}, "kept", f"{KEEPS}; note h1: *in /disk/app.destroyed-"),
    ("nothing is there", [], {"_deployed_hosts": []}, "", "note nothing of this deployment"),
    ("one host under two names", [], {"_deployed_hosts": ["h1", "h2"], "duplicate_hosts": [("h1", "h2")]}, "on h1. ", KEEPS),
    ("no host answers", [lambda w: observed(hosts=dict.fromkeys(w.desired.hosts, destroy.Unreachable("off")))(w)], {}, "",
     "HostUnreachable"),
    ("only its proxy", [proxy("a")], {"_deployed_hosts": []}, "on p. ", "take_down_proxy; note p"),
    ("the proxy of another deployment", [proxy("b")], {}, "on h1. ", KEEPS),
    ("backups", [spec(backup=True)], {}, "kept", f"announce_destruction; {KEEPS}"),
    ("a migration", [], {"migration": {"source": "old"}, "relays_in_use": ["r"]},
     "from old ends unfinished. The endpoint is removed", f"remove_relay; {KEEPS}"),
    ("a removed host is back", [], OLD, "on h1, h9", f"{KEEPS}; {KEEPS}"),
    ("and is broken", [], OLD | {"take_down": InTurn(BROKEN, None)}, "on h1, h9", f"{KEEPS}; note warning; {KEEPS}"),
])  # fmt: skip
async def test_destroy_says_what_it_does_to_which_hosts(changes, answers, words, expected, monkeypatch):
    world = World(monkeypatch, "standalone primary linked linked", [spec(backup=None), *changes])
    calls, migration = Calls(monkeypatch, answers), answers.get("migration")
    deployment, state = session(
        world, old_server=migration, unfinished=Stub(requests={destroy.MIGRATE: migration})
    )
    state.identity, world.fleet.proxies = Stub(id="a"), Stub(hosts={"p": None})
    removed = Stub(with_old_servers=calls.coroutine("with_old_servers", {}, noted=False))
    calls.stub(destroy, "take_down take_down_proxy announce_destruction remove_relay")
    calls.skip(
        destroy,
        "remove_programs",
        begin_change=state,
        _deployed_hosts=["h1"],
        duplicate_hosts=[],
        relays_in_use=[],
    )
    calls.skip(destroy, open_deployment=nullcontext(deployment), contact_removed=nullcontext(removed))
    calls.skip(destroy, require_all_hosts=HostUnreachable("off"))
    approve = AsyncMock(return_value=True)
    options = {
        "leave_migration": AsyncMock(),
        "leave_store": AsyncMock(return_value={}),
        "delete_data": "delete" in answers,
    }
    await calls.check(
        destroy.destroy(deployment.spec, "f", approve=approve, emit=calls.emit, **options), expected
    )
    asked = [
        f"{call.args[0].text} {call.args[0].detail}".replace("?", ".") for call in approve.call_args_list
    ]
    assert [words in text for text in asked] == [True] * bool(words)


@table(("identity", "folders", "expected"), [
    ("the file", None, [], [(6379, False)]),
    ("the host's record",
     Stub(nodes={"h1:1": (0, "sentinel"), "h2:2": (0, "replica")}, leaving={"h1:3": (0, "replica")}), [],
     [(1, True), (3, False), (6379, False)]),
    ("its folders", None, ["4", "sentinel-5", "bin"], [(4, False), (5, True), (6379, False)]),
])  # fmt: skip
async def test_destroy_stops_every_node_before_it_moves_the_folder(identity, folders, expected, monkeypatch):
    world, calls = World(monkeypatch, "standalone primary"), Calls(monkeypatch)
    world.name_scripts(destroy)
    world.layout.node = lambda port, sentinel: Stub(unit=(port, sentinel), unit_file="")
    calls.skip(destroy, Identity=None, stop_old_script="stop", remove_copies_script="", remove_user_script="")
    monkeypatch.setattr(destroy, "Identity", Stub(parse=lambda _: identity))
    monkeypatch.setattr(destroy, "remove_units_script", units := Mock(return_value="units"))
    host, found = Stub(name="h1", run=world.fleet.hosts["h1"].run), Stub(identity="", started_folders=folders)
    work = destroy.take_down(session(world, systemd=True)[0], host, found, "/base.old")
    await world.check(work, "sh units; sh stop; sh removal/disks; sh { mv -T /base /base.old")
    assert units.call_args.args[1] == expected


MOVED = "take_down /base.removed-; note h3: its old servers are stopped"


@table(("changes", "is_in_file", "answers", "cleaned", "expected"), [
    ("a removed host", [], False, {}, {"h3"}, f"approve kept; forget; {MOVED}"),
    ("it is in the file again", [], True, {"take_down": ["/old", "a warning"]}, {"h3"},
     f"approve kept; {MOVED}; note warning"),
    ("no persistence", [NO_FILES], True, {}, {"h3"}, f"approve lost; {MOVED}"),
    ("the user says no", [], True, {"approve": False}, None, "approve kept; RefusedError"),
    ("a removed host is broken", [], False, {"take_down": BROKEN}, set(), "approve kept; forget; take_down; note warning"),
    ("a host of the file is broken", [], True, {"take_down": BROKEN}, None, "approve kept; take_down; HostError"),
])  # fmt: skip
async def test_the_old_servers_of_a_returned_host_keep_their_data(
    changes, is_in_file, answers, cleaned, expected, monkeypatch
):
    world, calls = World(monkeypatch, "standalone primary", changes), Calls(monkeypatch, answers)
    deployment, state = session(world)
    state.outline, state.identity = (
        Stub(returned_hosts={"h3": None} if is_in_file else {}),
        Stub(retired={"h3": ["address"]}),
    )
    state.request, approve = Request(), calls.coroutine("approve", True)
    calls.stub(removals, take_down=[])
    monkeypatch.setattr(removals, "forget_rejoined", lambda _desired, _observed, addresses: addresses)
    monkeypatch.setattr(removals, "ACTIONS", {"forget": calls.coroutine("forget")})
    monkeypatch.setattr(removals, "current_state", AsyncMock(side_effect=lambda *_, request: request.cleaned))
    work = removals.stop_old_servers(
        deployment, state, {} if is_in_file else {"h3": (None, None)},
        lambda asked: approve("kept" if "is kept" in asked.text else "lost"), calls.emit,
    )  # fmt: skip
    assert await calls.check(work, expected) == cleaned


ASIDE = "sh systemctl disable; sh removal/node; sh rm -f"
SETTING = settings(1, **{"shutdown-on-sigterm": "failover"})
KEPT = reply("sh removal/node", "/base.removed-1\n")


@table(("text", "node", "changes", "losses", "expected", "notes"), [
    ("a replica", "standalone primary linked", 1, [KEPT], [], ASIDE, ["is kept on h2"]),
    ("a Sentinel has no data", "sentinel primary replica", "s1", [], [], ASIDE, []),
    ("no failover at its stop", "standalone primary linked", 1, [SETTING], [], f"1 CONFIG SET * default; {ASIDE}", []),
    ("it is down", "standalone primary down", 1, [SETTING], [], ASIDE, []),
    ("without systemd", "standalone primary linked", 1, [lambda world: setattr(world.fleet, "systemd", False)], [],
     "sh; sh removal/node", []),
    ("on a data disk", "standalone primary linked", 1,
     [KEPT, folder(1, "data_places", DataPlace("/d/app/1/data", "/d"))], [],
     ASIDE, ["is kept", "in /d/app.removed-1"]),
    ("it has lost writes", "standalone primary linked", 1, [KEPT], ["h2:6379"], ASIDE, ["is kept", "warning"]),
    ("another has", "standalone primary linked", 1, [KEPT], ["h3:6379"], ASIDE, ["is kept"]),
])  # fmt: skip
async def test_a_removed_node_stops_before_its_data_moves_aside(
    text, node, changes, losses, expected, notes, monkeypatch
):
    world, calls, said = World(monkeypatch, text, changes), Calls(monkeypatch), []
    world.name_scripts(removal)
    calls.skip(removal, possible_losses=[Stub(node=name, files=True) for name in losses], missing_writes="")
    calls.skip(removal, wait_for_node=node != "s1")
    await world.check(
        removal.remove_node(replace(world.context, emit=said.append), world.step(node)), expected
    )
    assert all(words in note.text for words, note in zip(notes, said, strict=True))


CUT = "stop; run; launch"


@table(("text", "answers", "words", "expected"), [
    ("a cut", ALONE, {}, "loses the last", f"later 100; {CUT}; wait_until_ready"),
    ("a backup reaches further", ALONE, {"later": ("restore it", None)}, "restore it",
     f"later 100; {CUT}; wait_until_ready"),
    ("holes", ALONE, {"verdict": "gaps 1 9 100"}, "file loses 1", f"{CUT}; wait_until_ready"),
    ("only a snapshot", ALONE, {"verdict": "snapshot 7"}, "from its snapshot", f"later 7; {CUT}; wait_until_ready"),
    ("nothing is readable", ALONE, {"verdict": "empty"}, "none of its files", f"later 0; {CUT}; wait_until_ready"),
    ("the cut fails", ALONE, {"run": BROKEN}, "loses the last", f"later 100; {CUT}; HostError"),
    ("it runs", "standalone primary", {"load_failures": {}}, "", "RefusedError *is running"),
    ("its host is off", "standalone off", {"load_failures": {}}, "", "RefusedError *cannot be reached"),
])  # fmt: skip
async def test_salvage_names_the_loss_and_starts_the_server_again(
    text, answers, words, expected, monkeypatch
):
    world, calls = World(monkeypatch, text), Calls(monkeypatch, answers)
    deployment, state = session(world, salvage)
    cut, approve = calls.coroutine("run", Stub(stdout="cut\nkept 1")), AsyncMock(return_value=True)

    async def run(command, **_):
        return (
            await cut() if " salvage cut " in command else Stub(stdout=answers.get("verdict", "cut 1 9 100"))
        )

    async def converge(plan, replan, *, actions, **_):
        await actions["salvage"](world.context, *plan)
        assert not await replan("start")

    world.fleet.hosts["h1"].run = run
    monkeypatch.setattr(salvage, "converge", converge)
    calls.stub(salvage.processes, "stop launch wait_until_ready")
    calls.skip(
        salvage, open_deployment=nullcontext(deployment), begin_change=state, damaged_command="", script=""
    )
    calls.skip(salvage, load_failures={world.names[0]: DAMAGE})
    later = calls.coroutine("later", ("", None))
    await calls.check(
        salvage.salvage(None, "f", world.names[0], later, approve=approve, emit=ignore), expected
    )
    assert [words in call.args[0].detail for call in approve.call_args_list] == [True] * bool(words)


def report(primary, answers):
    return {
        "reachable_proxies": [
            (Stub(host="p"), Stub(report=Stub(primary=primary, answers={primary: answers})))
        ]
    }


NO_MAJORITY, PROMOTED = "sentinel off replica off", now(1, role="primary", primary=None)
ACCEPTED = spec(accepted_risks=("lost-writes",))


@table(("text", "changes", "answers", "expected"), [
    ("a proxy still reaches the old primary", NO_MAJORITY, [], report("h1:6379", True), "RefusedError *still runs"),
    ("it does not answer there", NO_MAJORITY, [ACCEPTED], report("h1:6379", False), "replace-primary 1; save"),
    ("the proxy has the new one", NO_MAJORITY, [ACCEPTED], report("h2:6379", True), "replace-primary 1; save"),
    ("no Sentinel has an epoch", NO_MAJORITY, [ACCEPTED], {"sentinel_epochs": []}, "replace-primary 1"),
    ("only the proxies wait", "sentinel off primary off", [ACCEPTED, entries(names=1)], {"unconfirmed": True},
     "watch-again"),
    ("a Cluster stores no promotion", "cluster down replica", [], {}, "ask; promote 1"),
    ("it is promoted meanwhile", "standalone off replica replica", [PROMOTED], {}, "ask; save"),
    ("a wait, and it is down", "sentinel off replica replica", WAITING, {"down": True}, "RefusedError *does not answer"),
    ("a wait, and it is promoted meanwhile", "sentinel off replica replica", [*WAITING, PROMOTED], {}, "ask"),
])  # fmt: skip
async def test_promote_believes_the_proxies_and_a_new_look(text, changes, answers, expected, monkeypatch):
    world, calls = World(monkeypatch, text, changes), Calls(monkeypatch, answers)
    if "down" in answers:
        calls.skip(promote, wait_to_end=Stub())
        observed(nodes={})(world)
    deployment, state = session(world, promote)
    world.skip(promote, "note_lost_primary")
    monkeypatch.setattr(promote.promotion, "save", lambda *_: world.record("save"))
    calls.skip(promote.promotion, sentinel_epochs=[3])
    calls.skip(promote, reachable_proxies=[], newer_in_store=StoreNews())
    calls.skip(promote, unconfirmed_primary=world.node(1) if "unconfirmed" in answers else None)
    await world.check(
        promote._promote(deployment, state, world.node(1), Mock(), world.approve, ignore), expected
    )


@table(("text", "endpoint", "problem", "expected"), [
    ("no endpoint", "standalone off primary replica", None, "no", "_promote"),
    ("writes pass the proxy", "standalone off primary replica", True, "", "_promote"),
    ("they do not", "standalone off primary replica", True, "no", "_promote; EngineError"),
    ("no majority", "sentinel off primary off", True, "no", "_promote; EngineError"),
])  # fmt: skip
async def test_promote_succeeds_only_if_applications_can_write(
    text, endpoint, problem, expected, monkeypatch
):
    world, calls = World(monkeypatch, text, [facts(1, services={})]), Calls(monkeypatch)
    deployment, state = session(world, promote, proxies=Stub(recorded=["p"]))
    calls.stub(promote, _promote=promote.PromoteResult("h2:6379", None))
    calls.skip(
        promote,
        "refuse_adopted connect_in_outage host_key_prompt _await_writes",
        LocalState=Mock(),
        write_problem=problem,
    )
    calls.skip(
        promote, open_deployment=nullcontext(deployment), begin_change=state, with_current_proxies=state
    )
    calls.skip(promote, reachable_proxies=[(Stub(host="p"), None)], unchecked_proxies=[])
    work = promote.promote(
        Stub(name="app", endpoint=endpoint), "f", "h2:6379", store=None, approve=None, emit=ignore
    )
    await calls.check(work, expected)


@table(("text", "promoted", "words"), [
    ("nothing is lost", "sentinel primary linked linked", None, ""),
    ("the store was not read", "sentinel blank blank lost", None, "gets all that the backup"),
    ("a replica is promoted", "sentinel lost replica replica", 2, "the copy on h3:6379 survives"),
])  # fmt: skip
async def test_the_plan_says_which_data_survives(text, promoted, words, monkeypatch):
    world = World(monkeypatch, text, [spec(backup=True)])
    monkeypatch.setattr(survivingdata, "newer_in_store", newer := AsyncMock(return_value=StoreNews()))
    plan = [Stub(node=world.names[promoted], stage="successor")] if promoted else []
    lines = await survivingdata.Store(AsyncMock(return_value={}), None, None).lines(*session(world), plan)
    assert [words in line for line in lines] == [True] * bool(words)
    assert not promoted or newer.call_args.args[3] == [world.node(promoted)]


def test_no_data_is_promised_that_no_host_has(monkeypatch):
    world = World(monkeypatch, "standalone blank blank blank")
    assert survivingdata._copy(world, world.node(0), None) == "it is new"
    store = survivingdata.Store(None, None, None)
    store._seconds = {}
    assert "starts with what an earlier" in store._fate(Stub(node=world.node(0), is_marked=True))
