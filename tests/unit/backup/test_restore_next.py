"""How an interrupted restore continues, for every stored stage and every fact."""

import itertools

import pytest

from redkeep.planning.backup.restore import Facts, filled_fields, next_step

FILLED = {"run_id": "first", "master_replid": "a", "master_repl_offset": "100"}
#: What became of the primary -> its INFO, and whether it is known to have the restored keys.
PRIMARIES = {
    "same process": (FILLED, True),
    "forked after": ({"run_id": "x", "master_replid2": "a", "second_repl_offset": "101"}, True),
    "forked before": ({"run_id": "x", "master_replid2": "a", "second_repl_offset": "100"}, False),
    "other history": ({"run_id": "x", "master_replid2": "b", "second_repl_offset": "500"}, False),
    "no history": ({"run_id": "x", "master_replid2": "0" * 40, "second_repl_offset": "-1"}, False),
    "no fields": ({}, False),
}
STAGES = {
    "released": {},
    "filling": {"stage": "filling"},
    "filled": filled_fields({"p": FILLED}, on_disk=False),
    "on disk": filled_fields({"p": FILLED}, on_disk=True),
}


@pytest.mark.parametrize(("stage", "primary"), list(itertools.product(STAGES, PRIMARIES)))
def test_newer_writes_are_never_deleted_and_doubt_is_never_success(stage, primary):
    info, intact = PRIMARIES[primary]
    requests = {"restore": {"id": "20260101-000000", **STAGES[stage]}}
    closed, opened = (next_step(requests, Facts(False, {"p": info}, each)) for each in (True, False))
    if stage in ("released", "filling"):
        expected = ("fill", "fill")
    else:
        expected = ("finish", "finish") if intact or stage == "on disk" else ("fill", "ask")
    assert (closed.action, opened.action) == expected
    assert closed.command == opened.command == "redkeep restore 20260101-000000"
    assert next_step(requests, Facts(True, {"p": info})).action == "wait"


@pytest.mark.parametrize(
    ("closed", "reopened", "action"), [(False, True, "ask"), (False, False, "fill"), (True, True, "fill")]
)
def test_the_restore_of_a_release_deletes_nothing_once_applications_are_back(closed, reopened, action):
    requests = {"restore": {"id": "20260101-000000", "kept": "", "later": []}}
    step = next_step(requests, Facts(False, {"p": FILLED}, closed, reopened))
    assert step.action == action
    assert ": keys are missing" not in step.what  # the record is stored before any key is deleted


@pytest.mark.parametrize("closed", [False, True])
@pytest.mark.parametrize("reopened", [False, True])
@pytest.mark.parametrize("primaries", [{"q": {}}, {"p": FILLED, "q": {}}])
def test_one_doubtful_primary_is_filled_again_only_while_applications_are_refused(
    primaries, reopened, closed
):
    step = next_step({"restore": {"id": "1", **STAGES["filled"]}}, Facts(False, primaries, closed, reopened))
    assert (step.action, step.doubtful) == (("fill", ()) if closed else ("ask", ("q",)))


def test_without_a_record_there_is_nothing_to_continue():
    assert next_step({}, Facts(running=True)) is None
