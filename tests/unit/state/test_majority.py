"""Which of the hosts' records counts, when a change counts as stored, and when a promotion is outdated."""

import asyncio
from contextlib import nullcontext, suppress
from types import SimpleNamespace as Stub
from unittest.mock import AsyncMock, Mock

import pytest
from tests.unit.gate.gateworld import table

from redkeep.errors import DamagedRecord, HostError, LockedError
from redkeep.hosts.base import RunningCommand
from redkeep.model.state.lockholder import operator_line
from redkeep.state import lock, promotion
from redkeep.state.hostrecords import HostRecords, StoredRequests, read_host_records
from redkeep.state.unfinished import Unfinished, restarts_left, unfinished_file


def loaded(words, hosts=None):
    """Each word is one host's generation and deployment file, or "-" for no record."""
    names = "abcde"[: len(words.split())]
    stored = {
        name: StoredRequests(int(word[0]), word[1], {"of": word})
        for name, word in zip(names, words.split(), strict=True)
        if word != "-"
    }
    unfinished = Unfinished(hosts or {}, Stub(unfinished="/unfinished.json"), Mock())
    unfinished.load(HostRecords(tuple(names), {}, {}, stored))
    return unfinished


@pytest.mark.parametrize(("words", "chosen", "conflict"), [
    ("1x 2x 2x", "2x", False), ("3x 2x 2x", "2x", False), ("1x 3x 2x", "2x", False), ("1x 2x", "2x", False),
    ("- - 2x", None, False), ("- 2x 2x", "2x", False), ("2x 2y 2y", "2y", False), ("2x 2y", "2x", True),
    ("2x 2y 1y", "2x", True), ("2x 2x 2y 2y 2z", "2x", True),
])  # fmt: skip
def test_the_record_that_half_of_the_hosts_have_reached(words, chosen, conflict):
    unfinished = loaded(words)
    assert (unfinished.requests.get("of"), bool(unfinished.conflict)) == (chosen, conflict)


@pytest.mark.parametrize(("members", "chosen"), [("c", "2x"), ("abc", None)])
def test_hosts_that_are_only_being_added_do_not_outvote_the_members(members, chosen, monkeypatch):
    """Else a file that goes from one host to three would hide an unfinished migration, and its own edits."""
    monkeypatch.setattr("redkeep.state.format0.local_requests", Mock(return_value={}))
    identities = {"c": Stub(hosts=dict.fromkeys(members), serial=1)}
    unfinished = Unfinished({}, Stub(), Mock())
    unfinished.load(HostRecords(("a", "b", "c"), identities, {}, {"c": StoredRequests(2, "x", {"of": "2x"})}))
    assert unfinished.requests.get("of") == chosen


OFF = HostError("off")


@table(("errors", "fails"), [
    ("all", [None] * 3, False), ("one is off", [OFF, None, None], False), ("half", [OFF, None], False),
    ("most are off", [None, OFF, OFF], True), ("another error", [None, None, ValueError()], True),
])  # fmt: skip
async def test_a_request_must_reach_half_of_the_hosts(errors, fails, monkeypatch):
    monkeypatch.setattr("redkeep.state.format0.delete_local_requests", Mock())
    hosts = {i: Stub(write=AsyncMock(side_effect=error, return_value=None)) for i, error in enumerate(errors)}
    unfinished = loaded("7x 2x 2x", hosts)
    if fails:
        with pytest.raises((HostError, ValueError)):
            await unfinished.put("restore", {"id": "1"})
    else:
        await unfinished.put("restore", {"id": "1"})
    assert all(b'"generation": 8' in host.write.call_args.args[0][0].content for host in hosts.values())


def test_only_a_process_that_still_runs_is_restarted():
    views = {name: Stub(run_id=run_id) for name, run_id in {"a": "old", "b": "new", "c": "old"}.items()}
    unfinished = Stub(requests={"restart": {"a": "old", "b": "old"}})
    assert restarts_left(unfinished, Stub(facts={}, views=views)) == {"a": "old"}


def age(generation, applied):
    return Stub(record={"generation": generation}, applied=applied and Stub(at=applied))


@table(("now", "forks", "expected"), [
    ("nothing has changed", age(5, 100.0), [], "b:1"),
    ("an older record", age(4, None), [], "b:1"),
    ("a later command", age(6, 100.0), [], ""),
    ("a later apply on other hosts", age(5, 101.0), [], ""),
    ("its history was left", age(5, 100.0), ["0", "new"], ""),
    ("another history was left", age(5, 100.0), ["0", "old"], "b:1"),
])  # fmt: skip
def test_any_later_change_ends_the_memory_of_a_promotion(now, forks, expected, tmp_path):
    files = {}
    local_state = Stub(read=files.get, write=files.__setitem__, folder=tmp_path)
    observed = Stub(
        views={
            id_: Stub(info={"master_replid2": id_, "second_repl_offset": "9"}, monitored=()) for id_ in forks
        }
    )
    assert promotion.promoted_node(local_state, now, observed) == ""
    promotion.save(local_state, age(5, 100.0), "b:1", "new")
    assert promotion.promoted_node(local_state, now, observed) == expected


@pytest.mark.parametrize(("epochs", "expected"), [([3, 4], "b:1"), ([3, 100], ""), ([101], ""), ([], "")])
def test_a_promotion_is_remembered_while_no_sentinel_has_its_epoch(epochs, expected, tmp_path):
    files = {}
    local_state = Stub(read=files.get, write=files.__setitem__, folder=tmp_path)
    observed = Stub(views={epoch: Stub(info={}, monitored=[Stub(config_epoch=epoch)]) for epoch in epochs})
    promotion.save(local_state, age(5, 100.0), "b:1", "", 100)
    assert promotion.promoted_node(local_state, age(5, 100.0), observed) == expected


@pytest.mark.parametrize(("holder", "is_urgent", "is_refused"), [
    ("", False, False), ("backup", False, True), ("backup", True, False), ("apply", True, True), ("restore", True, True),
])  # fmt: skip
def test_only_a_backup_gives_way_and_only_to_urgent_work(holder, is_urgent, is_refused):
    facts = {"a": Stub(lock_holder=""), "b": Stub(lock_holder=holder and operator_line("u", "c", holder))}
    if is_refused:
        with pytest.raises(LockedError):
            lock.require_unlocked(Stub(facts=facts), is_urgent=is_urgent)
    else:
        lock.require_unlocked(Stub(facts=facts), is_urgent=is_urgent)


@pytest.mark.parametrize(("words", "mostly_readable"), [
    ("good good good", True), ("good good bad", True), ("good bad none", False), ("good bad off", False),
    ("none none off", True),
])  # fmt: skip
async def test_no_change_builds_on_a_damaged_record(words, mostly_readable):
    layout = Stub(identity="/identity", secrets="/secrets", unfinished="/unfinished")
    texts = {
        "good": unfinished_file(layout, {"generation": 1, "file": "x", "requests": {}}).content,
        "bad": b"{",
    }

    def host(word):
        text = {layout.unfinished: texts.get(word)}
        return Stub(read=AsyncMock(side_effect=OFF if word == "off" else text.get))

    hosts = {str(i): host(word) for i, word in enumerate(words.split())}
    assert (await read_host_records(hosts, layout)).mostly_readable == mostly_readable
    with pytest.raises(DamagedRecord) if "bad" in words else nullcontext():
        await Unfinished(hosts, layout, Mock()).read()


@table(("answers", "purpose", "asked", "runs"), [
    ("all", ["locked", "locked", "locked"], "apply", 3, True),
    ("a restore", ["locked"], "restore", 1, True),
    ("the first is held", ["held x", "locked", "locked"], "apply", 1, False),
    ("the last is held", ["locked", "locked", "held x"], "apply", 3, False),
    ("a full disk", ["locked", "", "locked"], "apply", 3, False),
])  # fmt: skip
async def test_a_change_needs_the_lock_of_every_host(answers, purpose, asked, runs, monkeypatch):
    monkeypatch.setattr(lock, "invocation", lambda *_, **variables: f"stops={variables['STOPS_BACKUPS']}")
    sessions = [AsyncMock(line=AsyncMock(return_value=answer)) for answer in answers]
    hosts = [Stub(name=str(i), start=AsyncMock(return_value=session)) for i, session in enumerate(sessions)]
    has_run = False
    with suppress(LockedError, HostError):
        async with lock.locked([(host, "/base") for host in hosts], purpose=purpose):
            has_run = not any(session.close.called for session in sessions)
    assert (has_run, sum(h.start.called for h in hosts), sum(s.close.called for s in sessions)) == (
        runs,
        asked,
        asked,
    )
    assert hosts[0].start.call_args.args[0].endswith("stops=all" if purpose == "restore" else "stops=manual")


@pytest.mark.parametrize(("status", "error"), [(0, None), (None, BrokenPipeError())])
async def test_a_lost_lock_cancels_the_change_and_names_its_host(status, error, monkeypatch):
    """A lost SSH session has no exit status."""
    processes = {"a": Mock(returncode=None), "b": Mock(returncode=status)}
    processes["b"].stdin.write.side_effect = error
    monkeypatch.setattr(lock, "_HEARTBEAT_SECONDS", 0.01)
    monkeypatch.setattr(lock, "_acquire", AsyncMock(side_effect=map(RunningCommand, processes.values())))
    monkeypatch.setattr(RunningCommand, "close", AsyncMock())
    with pytest.raises(LockedError) as lost:
        async with lock.locked([(Stub(name=name), "/base") for name in processes], purpose="apply"):
            await asyncio.sleep(60)
    assert lost.value.where == "b"
