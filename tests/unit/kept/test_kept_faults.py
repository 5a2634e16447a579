"""Which copies are compared, written back or dismissed when something is unreadable, large or missing."""

from contextlib import nullcontext
from dataclasses import replace
from types import SimpleNamespace as Fake
from unittest.mock import AsyncMock, Mock

from tests.unit.calls import Calls, InTurn
from tests.unit.gate.gateworld import table
from tests.unit.kept.test_kept_guards import CHANGED, COPY, FILE, MISSING, state_of

from redkeep.errors import HostError, RefusedError, UnreadableData
from redkeep.kept import afterdrill, records, recovery, undo
from redkeep.keys.comparing import Difference
from redkeep.model.events import ignore

OTHER, UNREADABLE = replace(COPY, host="b"), UnreadableData("damaged")
LOADED = nullcontext(Fake(keys=None, problems=[], lacks_modules=False))


@table(("copies", "writes", "answers", "complete", "expected"), [
    ("show writes nothing", [COPY], False, {}, True, "load_copy"),
    ("each is restored", [COPY, OTHER], True, {}, True, "load_copy; _restore; load_copy; _restore"),
    ("one has no files", [replace(COPY, files={}), OTHER], True, {}, True, "load_copy; _restore"),
    ("one has a newer format", [replace(COPY, unusable=True, problem="newer"), OTHER], True, {}, False,
     "load_copy; _restore"),
    ("one is from before a restore", [replace(COPY, before_restore=True), OTHER], True, {}, True, "load_copy; _restore"),
    ("one is unreadable", [COPY, OTHER], True, {"load_copy": InTurn(UNREADABLE, LOADED)}, False,
     "load_copy; load_copy; _restore"),
    ("the only one is", [COPY], True, {"load_copy": UNREADABLE}, None, "load_copy; UnreadableData"),
])  # fmt: skip
async def test_a_copy_that_cannot_be_used_is_left_out(
    copies, writes, answers, complete, expected, monkeypatch
):
    calls = Calls(monkeypatch, answers)
    calls.stub(recovery, "_restore", load_copy=LOADED)
    calls.skip(recovery, primaries_of_deployment=nullcontext(), compare=Fake(equal=1))
    request = recovery.Request((), None, all_keys=True)
    found = await calls.check(
        recovery._each_copy(None, state_of(), copies, request, writes and Mock(), ignore), expected
    )
    assert (found and found.complete) == complete


DRILL = Difference(0, recovery.DRILL_KEYS.encode() + b"1", "missing")


@table(
    ("match", "missing"),
    [("all keys", "*", [MISSING]), ("the drill's keys", f"{recovery.DRILL_KEYS}*", [MISSING, DRILL])],
)
async def test_the_keys_of_a_drill_come_back_only_on_request(match, missing, monkeypatch):
    async def compare(*_, each, **__):
        return Fake(equal=len([each(difference) for difference in (DRILL, CHANGED, MISSING)]))

    monkeypatch.setattr(recovery, "compare", compare)
    found = await recovery._compare(COPY, LOADED.enter_result, None, match, ignore)
    assert (found.missing, found.changed) == (missing, [CHANGED])


async def for_each_key(side, look):
    for key in side.keys:
        await look(None, [key])


def side_with(*keys):
    return AsyncMock(
        databases={0: len(keys)},
        nodes=[None],
        by_node=lambda batch: [(Fake(name="a"), range(len(batch)))],
        keys=keys,
    )


@table(("live", "count", "answers", "left", "expected"), [
    ("only the drill has written", [b"redkeep:1"], 1, {}, [], "dismiss"),
    ("an application has written", [b"order", b"redkeep:1"], 2, {}, [COPY.id], ""),
    ("the most keys that are compared", [b"redkeep:1"], afterdrill._MAX_KEYS, {}, [], "dismiss"),
    ("too many", [b"redkeep:1"], afterdrill._MAX_KEYS + 1, {}, [COPY.id], ""),
    ("it cannot be dismissed", [b"redkeep:1"], 1, {"dismiss": HostError("off")}, [COPY.id], "dismiss"),
])  # fmt: skip
async def test_a_drill_ends_only_its_own_notices(live, count, answers, left, expected, monkeypatch):
    calls, side = Calls(monkeypatch, answers), side_with(*live)
    side.databases, state = {0: count}, state_of(replace(COPY, files={}), replace(OTHER, files={}))
    monkeypatch.setattr(afterdrill, "dismiss", dismiss := AsyncMock(side_effect=calls.function("dismiss")))
    calls.skip(
        afterdrill, observed_deployment=nullcontext((None, state)), primaries_of_deployment=nullcontext(side)
    )
    monkeypatch.setattr(afterdrill, "for_each_batch", for_each_key)
    assert (
        await calls.check(
            afterdrill.dismiss_if_equal(None, FILE, [COPY.id], AsyncMock(return_value=False)), expected
        )
        == left
    )
    if expected:
        agree = dismiss.call_args.kwargs["approve"]
        assert (
            dismiss.call_args.args[2],
            await agree(Fake(kind="ordinary")),
            await agree(Fake(kind="risk")),
        ) == ([COPY.id], True, False)


@table(("hosts", "answers", "expected"), [
    ("a notice without files needs no question", ["a"], {}, "run"),
    ("no host answers", [], {}, "HostError"),
    ("the hosts of another deployment", ["a"], {"check_owner": RefusedError("no")}, "RefusedError"),
])  # fmt: skip
async def test_only_the_copies_of_this_deployment_are_dismissed(hosts, answers, expected, monkeypatch):
    calls, state = Calls(monkeypatch, answers), Mock(observed=state_of(replace(COPY, files={})).observed)
    fleet = Fake(
        reachable_hosts=hosts,
        none_reachable_error=lambda: HostError("off"),
        hosts={"a": Fake(run=calls.coroutine("run"))},
    )
    deployment = Mock(fleet=fleet, locked=nullcontext, layout=Fake(user=""))
    calls.skip(
        records, "check_owner begin_change", open_deployment=nullcontext(deployment), current_state=state
    )
    await calls.check(records.dismiss(None, FILE, [COPY.id], approve=None), expected)


@table(("info", "expected"), [
    ("a string", Fake(of_module=False), ""), ("it is gone", None, ""),
    ("a module's value", Fake(of_module=True, key=b"k"), "RefusedError"),
])  # fmt: skip
async def test_only_a_value_that_can_be_saved_is_overwritten(info, expected, monkeypatch):
    calls = Calls(monkeypatch)
    calls.skip(undo, key_infos=[info])
    await calls.check(undo.require_undoable(side_with(), [CHANGED]), expected)


@table(("to_replace", "answers", "saved", "expected"), [
    ("only missing keys", [], {}, [[b"missing"]], "save; save; note To undo"),
    ("a key is overwritten", [CHANGED], {}, [[b"changed"], [b"missing", b"changed"]],
     "require_storable; save; save; note To undo"),
    ("it cannot be saved whole", [CHANGED], {"require_storable": RefusedError("no")}, [], "require_storable; RefusedError"),
])  # fmt: skip
async def test_the_values_are_saved_before_they_are_overwritten(
    to_replace, answers, saved, expected, monkeypatch, tmp_path
):
    calls, live = Calls(monkeypatch, answers), side_with()
    calls.stub(undo, "require_storable")
    calls.skip(undo, run_temporary_server=nullcontext(AsyncMock(save=calls.coroutine("save"))))
    monkeypatch.setattr(undo, "save_keys", copied := AsyncMock())
    loaded, deployment = (
        Fake(keys=side_with(), work=tmp_path, binary=Fake(path="server")),
        Fake(local_state=Fake(folder=tmp_path)),
    )
    await calls.check(
        undo.prepare_undo(deployment, loaded, live, [MISSING], to_replace, values := object(), calls.emit),
        expected,
    )
    assert [call.args[3] for call in copied.call_args_list] == saved
    assert [call.args[0] is live and call.args[4] is values for call in copied.call_args_list] == [
        keys == [b"changed"] for keys in saved
    ]


async def test_no_undo_without_both_files(monkeypatch, tmp_path):
    calls = Calls(monkeypatch)
    calls.skip(undo, observed_deployment=nullcontext((Fake(local_state=Fake(folder=tmp_path)), None)))
    (tmp_path / "written-1.rdb").touch()
    await calls.check(undo.undo(None, FILE, "1", None, approve=None, emit=ignore), "UsageError")


@table(("size", "problems", "is_equal"), [
    ("the largest copy", afterdrill._MAX_BYTES, [], True),
    ("a larger one", afterdrill._MAX_BYTES + 1, [], False),
    ("a part was not readable", 1, ["damaged"], False),
])  # fmt: skip
async def test_a_drill_dismisses_only_a_copy_that_was_read_whole(size, problems, is_equal, monkeypatch):
    loaded = nullcontext(Fake(keys=side_with(), problems=problems))
    Calls(monkeypatch).skip(
        afterdrill, "compare", primaries_of_deployment=nullcontext(side_with()), load_copy=loaded
    )
    assert await afterdrill._is_equal(None, None, replace(COPY, files={"dump.rdb": size})) == is_equal


@table(("ids", "writes", "expected"), [
    ("it is shown", [], False, "load_copy; load_copy; lost_keys"),
    ("it is named with another", ["a", "b"], True, "RefusedError"),
])  # fmt: skip
async def test_a_copy_from_before_a_restore_is_not_written_back_whole(ids, writes, expected, monkeypatch):
    calls, copies = Calls(monkeypatch), [replace(COPY, before_restore=True), OTHER]
    calls.stub(recovery, load_copy=LOADED, lost_keys=Mock(keys=[]))
    calls.skip(recovery, primaries_of_deployment=nullcontext(), compare=Fake(equal=1))
    work = recovery._each_copy(
        None, state_of(), copies, recovery.Request(ids, None), writes and Mock(), ignore
    )
    await calls.check(work, expected)
