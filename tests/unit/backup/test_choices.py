"""Which stored data a restore or a refill takes, and what it says about newer data."""

import asyncio
import time
from datetime import UTC, datetime
from types import SimpleNamespace as Stub

import pytest
from tests.unit.backup.host import DAY, id_of
from tests.unit.backup.test_chains import stored_chain

from redkeep.backup import refill
from redkeep.backup.backups import complete_backups, incomplete_backups
from redkeep.backup.chains import flushes_in, last_restorable_second, parse_chains
from redkeep.backup.choosing import choose, find_backup
from redkeep.backup.owners import Catalog, Owner
from redkeep.errors import RedkeepError
from redkeep.model.copies.comparison import Copy
from redkeep.model.slots import SlotRange
from redkeep.usecases.newerstore import newer_in_store

START = int(time.time()) - DAY
FUTURE = 30 * DAY


def snapshot(second, keys=5, *, taken=None, name="a-1", **fields):
    """Times are seconds after START. ``keys`` is "none" for no proof, and ``None`` for a revoked one."""
    identity = {"id": id_of(START + second), "name": name}
    when = datetime.fromtimestamp(START + (taken or second), UTC).isoformat()
    receipt = {"kind": "timer", "slots": "all", "time": when, "bytes": 9, "sha256": "0", "installation": "a"}
    return [identity | receipt | fields, *[identity | {"proved": when, "keys": keys}] * (keys != "none")]


def chain(since, *untils, name="a-1", **more):
    pieces = (f"{9 * i}-{9 * i + 9}-{START + until}" for i, until in enumerate(untils))
    return stored_chain(name, id_of(START + since), START + since, *pieces, **more)


def catalog(*stored):
    documents = [each for part in stored if isinstance(part, list) for each in part]
    chains = parse_chains("".join(part for part in stored if isinstance(part, str)))
    return Catalog(
        Owner("a", 1), complete_backups(documents), chains, [], incomplete=incomplete_backups(documents)
    )


OLD = snapshot(0)
DEFAULTS = {
    "the newest": ([snapshot(100)], 100, ""),
    "scheduled after a manual one": ([snapshot(100, taken=300), snapshot(200, kind="now")], 300, ""),
    "unverified": ([snapshot(100, "none")], 100, "checked first"),
    "empty": ([snapshot(100, 0)], 0, "it has no keys"),
    "damaged": ([snapshot(100, None)], 0, "it is damaged"),
    "incomplete": ([snapshot(100, slots="0-9")], 0, "lacks the snapshot of a shard"),
    "incomplete and older": ([snapshot(-100, slots="0-9")], 0, ""),
    "incomplete, of another owner": ([snapshot(100, slots="0-9", installation="b")], 0, ""),
    "two primaries": ([snapshot(100), snapshot(100, name="b-1")], 0, "former primary"),
    "a safety backup": ([snapshot(100, kind="restore")], 0, "a restore has replaced"),
    "in the future": ([snapshot(FUTURE)], 0, "in the future"),
    "a clock that is a minute ahead": ([snapshot(DAY + 60)], DAY + 60, ""),
    "later writes": ([chain(-9, 1)], 0, "writes after this snapshot are left out"),
    "no later writes": ([chain(-9, 0)], 0, ""),
}


@pytest.mark.parametrize("case", DEFAULTS)
def test_a_restore_takes_the_newest_data_or_says_why_not(case):
    stored, second, text = DEFAULTS[case]
    notes = []
    assert choose(catalog(OLD, *stored), "", None, "", notes.append).second == START + second
    assert [text in note.text for note in notes] == [True] * bool(text)


@pytest.mark.parametrize(
    ("stored", "text"),
    [([snapshot(9, None)], "damaged"), ([snapshot(9), snapshot(9, name="b-1")], "old values")],
)
@pytest.mark.parametrize("id_", ["", id_of(START + 9)], ids=["default", "by ID"])
def test_a_backup_that_cannot_be_right_is_refused(stored, text, id_):
    with pytest.raises(RedkeepError, match=text):
        choose(catalog(*stored), id_, None, "", lambda _: None)


def test_verify_takes_no_backup_from_the_future():
    assert find_backup(catalog(OLD, snapshot(FUTURE)), "").second == START


def test_chains_that_ended_while_the_clock_was_ahead_are_not_the_newest():
    chains = (
        chain(0, 50, FUTURE) + chain(FUTURE, FUTURE + 9) + chain(FUTURE + 9, FUTURE + 60, limit=START + 99)
    )
    assert last_restorable_second(parse_chains(chains + chain(200, 300))) == START + 300
    assert last_restorable_second(parse_chains(chains)) == START + 50
    assert (
        last_restorable_second(parse_chains(chain(0, FUTURE))) == START + FUTURE
    )  # our own clock might be behind


@pytest.mark.parametrize(
    ("stored", "second", "words"),
    [
        ([snapshot(100, taken=300), snapshot(200)], 300, 3),
        ([snapshot(100, "none")], 100, 3),
        ([snapshot(100, None)], 0, 3),
        ([snapshot(100, kind="restore")], 0, 3),
        ([snapshot(100), snapshot(100, name="b-1")], 0, 3),
        ([snapshot(FUTURE)], 0, 3),
        ([snapshot(100, slots="0-9"), snapshot(100, slots="10-16383", name="b-1")], 0, 3),
        ([chain(-9, 50, 100), chain(-20, 70, name="b-1")], 100, 4),
        ([chain(-9, -1)], 0, 3),
        ([chain(-9, 100, slots="0-9")], 0, 3),
    ],
)
def test_a_refill_takes_the_newest_data_of_its_slots(stored, second, words):
    deployment = Stub(spec=Stub(backs_up_writes=lambda _: True))
    shard = Stub(slots=(SlotRange(0, 16383),))
    source = refill._newest(deployment, Stub(expected_engine=None), catalog(OLD, *stored), shard)
    assert (source.second - START, len(source.words)) == (second, words)
    assert source.words[3:] in ((), ("18",))


@pytest.mark.parametrize(
    ("records", "offered"),
    [
        ({50: "FLUSHALL"}, [(50, 49)]),
        ({50: "OWN"}, []),
        ({50: "OWN", 52: "FLUSHALL"}, [(52, 51)]),
        ({50: "OWN", 51: "FLUSHALL"}, [(51, None)]),
        ({500: "FLUSHDB"}, [(500, 100)]),
        ({98: "OWN", 500: "FLUSHDB"}, [(500, None)]),
        ({20: "OWN", 500: "FLUSHDB"}, [(500, 100)]),
    ],
)
def test_no_second_from_before_a_restore_is_offered_to_undo_a_flush(records, offered):
    text = ",".join(f"{START + second} {command}" for second, command in records.items())
    found = flushes_in(parse_chains(chain(0, 100, flushes=text) + chain(500, 600)))
    assert [(flush.second - START, before - START if before else None) for flush, before in found] == offered


@pytest.mark.parametrize(
    ("uploader", "after_cut", "follows", "warned"),
    [("b", 100, "a", True), ("b", 2, "a", False), ("a", 100, "a", False), ("b", 2, "b", True)],
    ids=["replaced", "lost with the cut", "its own writes", "no Sentinel follows it"],
)
def test_the_plan_says_that_sentinels_behind_a_cut_have_replaced_the_primary(
    uploader, after_cut, follows, warned
):
    nodes = {host: Stub(name=f"{host}:1", host=host, shard=0) for host in "ab"}
    views = {"a:1": Stub(role="primary", cluster=None, copy=Copy())}
    silence = {"last-ok-ping-reply": str(int((time.time() - START) * 1000))}
    entry = Stub(address=follows, replica_details=[Stub(address="b", fields=silence)])
    spec = Stub(mode="sentinel", backup=True, timing=Stub(detection_ms=5000))
    desired = Stub(spec=spec, all_servers=[*nodes.values()], at=nodes.get, node=lambda name: nodes[name[0]])
    desired.sentinel_entries = lambda _: {"a:26379": entry}
    desired.answering_servers = lambda _: [(nodes["a"], views["a:1"])]
    state = Stub(desired=desired, observed=Stub(views=views, facts={}))
    store = catalog(chain(-9, after_cut, name=f"{uploader}-1"))

    async def look(_deployment, _state, refills, _for_restore):
        return {each.node.shard: refill._second_to_restore(state, store, each, 0) for each in refills}

    lines = asyncio.run(newer_in_store(look, Stub(spec=spec), state, [])).lines
    assert ("The backup store can be newer" in lines.get(0, "")) == warned
