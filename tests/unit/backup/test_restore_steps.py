"""What a restore requires before it deletes the present keys. The servers and the hosts are stand-ins."""

import asyncio
import contextlib
from dataclasses import replace
from types import SimpleNamespace as Stub
from unittest.mock import AsyncMock, Mock

import pytest
from tests.unit.backup.test_choices import snapshot

from redkeep.backup.backups import complete_backups
from redkeep.backup.expired import KeyCounts
from redkeep.backup.restore import steps
from redkeep.backup.restore.finish import continues
from redkeep.backup.restore.guards import Examination, Guards
from redkeep.backup.restore.request import Copied, RestoreOptions, RestorePlan, SavedFile
from redkeep.errors import RedkeepError, RefusedError

OPTIONS = RestoreOptions("", None, "", "", None, None, None)
(GOOD,), (UNVERIFIED,), (DAMAGED,) = (complete_backups(snapshot(0, keys)) for keys in (5, "none", None))
(TWICE,) = complete_backups(snapshot(0) + snapshot(0, name="b-1"))
(MODULES,), (DAMAGED_MODULES,) = (
    complete_backups(snapshot(0, keys, modules="bf=1")) for keys in ("none", None)
)
SHARDS = snapshot(0, slots="0-99"), snapshot(0, "none", name="b-1", slots="100-16383")
(HALF_VERIFIED,) = complete_backups(SHARDS[0] + SHARDS[1])
(EMPTY,) = complete_backups(snapshot(0, 0))


def restore(
    monkeypatch,
    *,
    keys=1,
    libraries="0",
    safety=GOOD,
    file="file",
    closed=False,
    stays_closed=True,
    options=None,
    **plan,
):
    """Returns what the restore did, in order, and its result."""
    done, records = [], []

    def step(name, result=None):
        async def run(*_, **__):
            done.append(name)
            if isinstance(result, Exception):
                raise result
            return result

        return run

    async def put_request(record):
        records.append(record)
        done.append(record["stage"] if record else "ended")

    for name in (
        "evicted_keys",
        "modules_of",
        "full_primaries",
        "reset_settings",
        "save_snapshots",
    ):
        monkeypatch.setattr(steps, name, AsyncMock(return_value=0))
    for name in ("close_deployment", "_flush", "wait_for_replicas", "open_deployment_again"):
        monkeypatch.setattr(steps, name, step(name.strip("_").partition("_")[0]))
    monkeypatch.setattr(steps, "write_commands", AsyncMock(return_value={}))
    monkeypatch.setattr(steps, "closed_primaries", AsyncMock(return_value=int(closed)))
    monkeypatch.setattr(steps, "is_closed", AsyncMock(return_value=stays_closed))
    monkeypatch.setattr(steps, "extra_room", lambda _: contextlib.nullcontext())
    monkeypatch.setattr(Guards, "check", step("check"))
    info = dict.fromkeys(("run_id", "master_replid", "master_repl_offset"), "1") | {
        "number_of_libraries": libraries
    }
    target = Stub(databases={0: keys} if keys else {}, nodes=[Stub(name="a", info=info)], refresh=AsyncMock())
    target.title = "app"
    place = AsyncMock(begin=Mock(), journal=Mock(), put_request=put_request, copy=step("copy", Copied()))
    place.examine.return_value, place.stage.return_value = Examination(), False
    place.copy_over = step("copy over", Copied(overwritten=keys))
    place.back_up = step("backup", safety)
    place.save_to_file = step("file", file if isinstance(file, Exception) else SavedFile(file, 1, None))
    defaults = {
        "has_store": True,
        "earlier_copy": "",
        "later_copies": None,
        "owner": None,
        "writes_before": {},
    }
    whole = RestorePlan(
        GOOD, replace(OPTIONS, **options or {}), ["id"], "", "/f", settings={}, **defaults | plan
    )
    result = None
    with contextlib.suppress(RedkeepError):
        result = asyncio.run(steps.run_steps(whole, target, place, lambda _: None))
    return " ".join(done), result


REPLACES = "filling close flush copy wait filled open ended"
REFUSAL = RefusedError("no", where="here", next="stop")
CASES = {
    "a safety backup": ({}, f"backup {REPLACES}", GOOD.id),
    "no keys": ({"keys": 0}, REPLACES, ""),
    "only functions": ({"keys": 0, "libraries": "1"}, f"backup {REPLACES}", GOOD.id),
    "no copy is wanted": ({"options": {"safety_copy": False}}, REPLACES, ""),
    "no store": ({"has_store": False}, f"file {REPLACES}", "file"),
    "the store fails": ({"safety": RedkeepError("full", where="store", next="retry")}, f"backup file {REPLACES}", "file"),
    "unverified": ({"safety": UNVERIFIED}, f"backup file {REPLACES}", "file"),
    "one shard is unverified": ({"safety": HALF_VERIFIED}, f"backup file {REPLACES}", "file"),
    "verified without keys": ({"safety": EMPTY}, f"backup {REPLACES}", GOOD.id),
    "damaged": ({"safety": DAMAGED_MODULES}, f"backup file {REPLACES}", "file"),
    "two primaries": ({"safety": TWICE}, f"backup file {REPLACES}", "file"),
    "modules without a proof": ({"safety": MODULES}, f"backup {REPLACES}", GOOD.id),
    "the backup is refused": ({"safety": REFUSAL}, "backup open", None),
    "no copy at all": ({"safety": DAMAGED, "file": REFUSAL}, "backup file open", None),
    "a host has let applications in": ({"stays_closed": False}, "backup filling open", None),
    "no copy, and keys are missing": ({"safety": REFUSAL, "closed": True}, "backup", None),
    "interrupted": ({"earlier_copy": "first", "later_copies": []}, f"backup {REPLACES}", "first"),
    "some keys": ({"options": {"match": "a*"}}, "file copy over", "file"),
    "some keys, none overwritten": ({"options": {"match": "a*"}, "keys": 0}, "file copy over", ""),
    "some keys, no copy at all": ({"options": {"match": "a*"}, "file": REFUSAL}, "file", None),
    "under new names": ({"options": {"match": "a*", "prefix": "p"}}, "copy", ""),
    "over such names": ({"options": {"match": "a*", "prefix": "p", "replace": True}}, "file copy over", "file"),
}  # fmt: skip


@pytest.mark.parametrize("case", CASES)
def test_keys_are_saved_before_they_are_replaced(case, monkeypatch):
    arguments, expected, copy = CASES[case]
    done, result = restore(monkeypatch, **arguments)
    first = "check" if "match" in arguments.get("options", ()) else "check close"
    assert (done, result and result.replaced_keys_copy) == (f"{first} {expected}", copy)


@pytest.mark.parametrize(("closed", "copies"), [(False, ["second", GOOD.id]), (True, ["second"])])
def test_writes_since_an_interruption_get_a_copy_of_their_own(closed, copies, monkeypatch):
    _, result = restore(monkeypatch, closed=closed, earlier_copy="first", later_copies=["second"])
    assert result.later_keys_copies == copies


@pytest.mark.parametrize(
    ("record", "options", "expected"),
    [
        (None, {}, False),
        ({"stage": "filling"}, {}, True),
        ({"stage": "filling"}, {"match": "a*"}, False),
        ({"stage": "filled", "contents": OPTIONS.contents(GOOD)}, {}, True),
        ({"stage": "filled", "contents": OPTIONS.contents(GOOD)}, {"expired_lifetime_ms": 5}, False),
    ],
)
def test_which_restore_continues_an_interrupted_one(record, options, expected):
    deployment = Stub(unfinished=Stub(requests={"restore": record}))
    assert continues(deployment, GOOD, replace(OPTIONS, **options)) == expected


@pytest.mark.parametrize(
    ("counts", "more", "outcome"),
    [
        ((4, 0), {}, "room"),
        ((4, 2), {}, "room"),
        ((5, 3), {}, "room asked"),
        ((4, 4), {}, "have expired"),
        ((4, 4), {"options": {"expired_lifetime_ms": 5}}, "room"),
        ((0, 0), {"chosen": UNVERIFIED}, "has no keys"),
        ((0, 0), {"chosen": UNVERIFIED, "options": {"id": GOOD.id}}, "room"),
        ((0, 0), {"chosen": UNVERIFIED, "options": {"second": 5}}, "room"),
        ((0, 0), {"chosen": UNVERIFIED, "found": {"uncounted": True}}, "room"),
        ((4, 0), {"found": {"taken": 1}}, "exist already"),
        ((4, 0), {"writes": 1}, "room asked"),
        ((4, 0), {"writes": 1, "options": {"match": "a*"}}, "room"),
        ((4, 0), {"options": {"match": "a*", "allow_eviction": True}}, ""),
    ],
)
def test_the_guards_refuse_or_ask(counts, more, outcome):
    done = []

    async def room(*_, **__):
        done.append("room")

    async def approve(_):
        done.append("asked")
        return True

    demand = Stub(require_room=room, require_room_when_empty=room)
    found = Examination(KeyCounts(*counts), demand=demand, **more.get("found", {}))
    options = replace(OPTIONS, **more.get("options", {}))
    guards = Guards(Stub(nodes=[Stub(info={})]), more.get("chosen", GOOD), options, found)
    try:
        asyncio.run(guards.check(more.get("writes", 0), approve, lambda _: None))
    except RefusedError as error:
        done.append(outcome if outcome in error.what else error.what)
    assert " ".join(done) == outcome
