"""What the commands refuse or ask before they give up data."""

from contextlib import nullcontext
from dataclasses import replace
from types import SimpleNamespace as Stub
from unittest.mock import AsyncMock, Mock

from tests.unit.gate.gateworld import table
from tests.unit.world import World, barred, entries, now, reply, spec, unmounted

from redkeep.errors import RefusedError
from redkeep.model.events import ignore
from redkeep.model.plan import Plan
from redkeep.usecases import destroy, newerstore, promote, salvage
from redkeep.usecases.apply import removals, risks, survivingdata

NO = reply("ask", False)
STORE, NO_STORE = spec(backup=True), spec(backup=None)
ACCEPTED = spec(accepted_risks=("lost-writes",))


def session(world, module=None, **fields):
    """Returns a deployment and its state. In ``module``, a run only records the steps of its first plan."""
    request = Stub(lost=world.desired.lost_hosts, removed=fields.pop("removed", ()))
    state = Stub(desired=world.desired, observed=world.observed, request=request)
    deployment = Mock(fleet=world.fleet, layout=world.layout, locked=lambda *_: nullcontext(), **fields)
    deployment.spec = world.desired.spec

    async def converge(plan, *_, **__):
        for step in plan:
            world.record(f"{step.action} {world.label(step.node)}")

    if module:
        later = Stub(desired=world.desired, observed=replace(world.observed, nodes=world.now))
        world.skip(module, "current_state", result=later)
        world.monkeypatch.setattr(module, "converge", converge)
        world.monkeypatch.setattr(module, "Round", lambda plan, _: plan)
    return deployment, state


GONE, LOST, SHARD = "sentinel blank blank blank", "sentinel blank blank lost", "cluster blank blank"


@table(("text", "changes", "stored", "expected"), [
    ("lost hosts, no store", LOST, [NO_STORE], 0, "ask risk; admit"),
    ("the user says no", LOST, [NO_STORE, NO], 0, "ask risk; RefusedError"),
    ("an empty store", LOST, [STORE, NO], 0, "ask risk; RefusedError"),
    ("the store has data", LOST, [STORE], 5, "fetch; admit"),
    ("it was listed, but is gone", LOST, [STORE, reply("fetch", 0), NO], 5, "fetch; ask risk; RefusedError"),
    ("the file accepts it", LOST, [NO_STORE, ACCEPTED], 0, "admit"),
    ("a shard of a Cluster", SHARD, [NO_STORE, NO], 0, "ask risk; RefusedError"),
    ("the same hosts with new disks", GONE, [NO_STORE], 0, "admit"),
])  # fmt: skip
async def test_a_shard_starts_empty_only_after_one_question(text, changes, stored, expected, monkeypatch):
    world = World(monkeypatch, text, changes)
    world.stub(survivingdata, "admit")
    world.skip(survivingdata, "newer_in_store", result=newerstore.StoreNews())
    deployment, state = session(world)
    store = survivingdata.Store(
        AsyncMock(return_value={0: stored}),
        AsyncMock(side_effect=lambda *_: world.record("fetch", stored)),
        None,
    )

    async def apply():
        await store.lines(deployment, state, Plan())
        await store.confirm_empty(deployment, state, world.approve)
        await store.refill(
            deployment, state, world.context, world.node(0).step("refill", "refill", "", slots=())
        )

    await world.check(apply(), expected)


@table(("text", "until", "stored", "expected"), [
    ("the store is newer", "standalone lost replica replica", 100, {0: 101}, "can be newer"),
    ("the copy has it all", "standalone lost replica replica", 100, {0: 100}, ""),
    ("the copy's age is unknown", "standalone lost replica replica", None, {0: 1}, "can be newer"),
    ("the store is empty", "standalone lost replica replica", None, {0: 0}, ""),
    ("it cannot be read", "standalone lost replica replica", 100, {}, "cannot be read"),
    ("a stopped copy", "standalone lost down lost", None, {0: 1}, "can be newer"),
    ("an empty primary", "standalone primary,keys=0 replica lost", 100, {0: 101}, "can be newer"),
    ("the primary survives", "standalone primary linked lost", 100, {0: 101}, ""),
])  # fmt: skip
async def test_older_data_is_never_chosen_silently(text, until, stored, expected, monkeypatch):
    world = World(monkeypatch, text, [STORE])
    monkeypatch.setattr(newerstore, "complete_until", lambda *_: until)
    deployment, state = session(world)
    store = survivingdata.Store(AsyncMock(return_value=stored), None, None)
    (line,) = await store.lines(deployment, state, Plan.of([world.step(1)]))
    assert expected in line if expected else "backup store" not in line


RISKS = {
    "older-file": "older_file_risk",
    "one-host": "placement_risk",
    "engine-flaw": "flaw_risk",
    "eviction": "eviction_risk",
}


@table(("name", "changes", "expected"), [
    *((name, name, [NO], "ask risk; RefusedError") for name in RISKS),
    *((f"{name} is accepted", name, [spec(accepted_risks=(name,))], "") for name in RISKS),
    ("another is accepted", "eviction", [ACCEPTED, NO], "ask risk; RefusedError"),
    ("the user agrees", "eviction", [], "ask risk"),
    ("no risk", "", [], ""),
])  # fmt: skip
async def test_each_risk_needs_its_own_consent(name, changes, expected, monkeypatch):
    world = World(monkeypatch, "standalone primary", changes)
    for each, function in RISKS.items():
        monkeypatch.setattr(risks, function, Mock(return_value=RefusedError(each) if each == name else None))
    deployment, state = session(world)
    state.placement, state.tls = None, Stub(clear_text=())
    await world.check(risks.confirm_risks(deployment, state, world.approve), expected)


ASKED, RISKED, WAITING = "ask ordinary", "ask risk", [barred(1, 2)]
RETURNED = [barred(1, 2), entries(names=2)]


@table(("text", "changes", "expected"), [
    ("a copy", "standalone off replica replica", [], "ask applications; promote 1"),
    ("the user says no", "standalone off replica replica", [NO], "ask; RefusedError"),
    ("another is newer", "standalone off replica replica,offset=11", [], "RefusedError *newer data"),
    ("no copy at all", "standalone off restarted,keys=0 down", [], f"{RISKED}; promote 1"),
    ("it is the primary", "standalone off primary replica", [], ""),
    ("a primary appears meanwhile", "standalone off replica replica", [now(2, role="primary")], "ask; RefusedError"),
    ("no majority", "sentinel off replica off", [], f"{RISKED}; replace-primary 1"),
    ("no majority, no consent", "sentinel off replica off", [NO], f"{RISKED}; RefusedError"),
    ("no majority, and a wait", "sentinel off replica off", [barred(1)], f"{RISKED}; replace-primary 1"),
    ("the Sentinel still names the old one", "sentinel off primary off", [], f"{RISKED}; replace-primary 1"),
    ("a majority still names it", "sentinel off primary replica", [], ""),
    ("a wait", "sentinel off replica replica", WAITING, f"{ASKED}; promote 1"),
    ("a wait, no consent", "sentinel off replica replica", [*WAITING, NO], f"{ASKED}; RefusedError"),
    ("a wait, another is newer", "sentinel off replica replica,offset=11", WAITING, "RefusedError *newer data"),
    ("the last primary is back", "sentinel off replica replica,offset=11", RETURNED, "RefusedError *newer data"),
    ("it is the last primary", "sentinel off replica replica", [*WAITING, entries(names=1)], f"{ASKED}; promote 1"),
    ("offset 1 is not older", "sentinel off restarted,offset=1 replica", WAITING, f"{ASKED}; promote 1"),
    ("the wait ends meanwhile", "sentinel off replica replica", [*WAITING, now(2, role="primary")],
     f"{ASKED}; RefusedError"),
])  # fmt: skip
async def test_promote_asks_and_looks_again(text, changes, expected, monkeypatch):
    world = World(monkeypatch, text, changes)
    monkeypatch.setattr(promote.promotion, "save", Mock())
    world.skip(promote, "note_lost_primary")
    deployment, state = session(world, promote)
    await world.check(
        promote._promote(deployment, state, world.node(1), Mock(), world.approve, ignore), expected
    )


DAMAGE = Stub(damaged=True, lacks_module=False, error="Bad file format reading the append only file")
ALONE = "standalone down down down"


@table(("text", "changes", "failure", "expected"), [
    ("the only copy", ALONE, [], DAMAGE, f"_run_script 0; {ASKED}; salvage 0"),
    ("the user says no", ALONE, [NO], DAMAGE, f"_run_script 0; {ASKED}; RefusedError"),
    ("a primary has the data", "standalone down primary down", [], DAMAGE, f"_run_script 0; {ASKED}; salvage 0"),
    ("a replica can be promoted", "standalone down replica down", [], DAMAGE, "RefusedError"),
    ("a replica is loading", "standalone down loading,keys=0 down", [], DAMAGE, "RefusedError"),
    ("a copy appears meanwhile", "standalone down restarted,keys=0 down", [now(1, keys=5)], DAMAGE,
     f"_run_script 0; {ASKED}; RefusedError"),
    ("no failure in the log", ALONE, [reply("_run_script", ["intact"])], None, "_run_script 0; RefusedError"),
    ("only the checker finds it", ALONE, [], None, "_run_script 0; _run_script 0; ask ordinary; _run_script 0; salvage 0"),
    ("a failure without damage", ALONE, [], Stub(**vars(DAMAGE) | {"damaged": False}), "RefusedError"),
    ("the checker finds nothing", ALONE, [reply("_run_script", ["intact"])], DAMAGE, "_run_script 0; RefusedError"),
    ("a module's command", ALONE, [reply("_run_script", ["repeated"])], DAMAGE, "_run_script 0; RefusedError"),
])  # fmt: skip
async def test_salvage_cuts_only_damaged_files_without_a_better_way(
    text, changes, failure, expected, monkeypatch
):
    world = World(monkeypatch, text, changes)
    deployment, state = session(world, salvage)
    monkeypatch.setattr(salvage, "open_deployment", lambda *_, **__: nullcontext(deployment))
    monkeypatch.setattr(salvage, "damaged_command", lambda *_: "")
    world.skip(salvage, "begin_change", result=state)
    world.skip(salvage, "load_failures", result={world.names[0]: failure})
    world.stub(salvage, "_run_script", result=["cut 1 9 100"])
    later = AsyncMock(return_value=("", None))
    await world.check(
        salvage.salvage(deployment.spec, "f", world.names[0], later, approve=world.approve, emit=ignore),
        expected,
    )


KEPT, DELETED = (
    "sh removal/disks *SUFFIX=destroyed-; sh { mv -T /base /base.destroyed-",
    "sh removal/disks; sh { find /base/ *rm -rf",
)


@table(("delete", "own_id", "changes", "expected"), [
    ("by default the data stays", False, "a", [], f"{ASKED}; {KEPT}"),
    ("--delete-data", True, "a", [], f"{ASKED}; {DELETED}"),
    ("the user says no", True, "a", [NO], f"{ASKED}; RefusedError"),
    ("another deployment of this name", True, "b", [], "RefusedError *different deployment"),
    ("no local state", True, None, [], "RefusedError *different deployment"),
    ("a missing disk, to delete", True, "a", [unmounted(0)], "RefusedError *not mounted"),
    ("a missing disk, to keep", False, "a", [unmounted(0)], f"{ASKED}; {KEPT}"),
])  # fmt: skip
async def test_destroy_deletes_only_its_own_data_on_request(delete, own_id, changes, expected, monkeypatch):
    world = World(monkeypatch, "standalone primary off off", changes)
    deployment, state = session(world, systemd=False, old_server=None, unfinished=Stub(requests={}))
    deployment.local_state.load_secrets.return_value = own_id and Stub(deployment_id=own_id)
    world.fleet.hosts["h1"].name = "h1"
    world.name_scripts(destroy)
    world.skip(destroy, "begin_change", result=state)
    world.skip(destroy, "_old_data_folders", "_disable_switchover", "remove_programs")
    stand_ins = {
        "open_deployment": nullcontext(deployment),
        "contact_removed": nullcontext(Stub(with_old_servers=AsyncMock(return_value={}))),
        "identities": {"h1": Stub(id="a")}, "duplicate_hosts": [], "_nodes": [], "remove_alerts_script": "flock ",
    }  # fmt: skip
    for name, result in stand_ins.items():
        monkeypatch.setattr(destroy, name, Mock(return_value=result))
    options = {"delete_data": True} if delete else {}
    work = destroy.destroy(
        deployment.spec,
        "f",
        approve=world.approve,
        emit=ignore,
        leave_migration=AsyncMock(),
        leave_store=AsyncMock(return_value={}),
        **options,
    )
    await world.check(work, expected)


@table(("known", "removed", "expected"), [
    ("this computer has seen it", ["h3:6379"], [], ""),
    ("it was added elsewhere", ["h1:6379"], [], "RefusedError"),
    ("its host is named", [], ["h3"], ""),
    ("another host is named", [], ["h2"], "RefusedError"),
])  # fmt: skip
async def test_an_old_file_removes_no_server(known, removed, expected, monkeypatch):
    world = World(monkeypatch, "standalone primary")
    world.desired = replace(world.desired, leaving=(world.node(2),))
    deployment, state = session(world, removed=removed)
    state.outline = Stub(membership=Stub(removed_hosts={}))
    monkeypatch.setattr(removals.members, "read", lambda _: Stub(nodes=known))
    await world.check(AsyncMock(side_effect=removals.check_removals)(deployment, state), expected)
