"""The time up to which a replica has all writes, in Python and in the hosts' script."""

import pytest
from tests.bash import call

from redkeep.model.copies.dataage import parse_heard

OLD, NEW = "a" * 40, "b" * 40
MARKS = f"{NEW},900,1180 {NEW},500,1120 {OLD},300,1060 {OLD},100,1000"
FILE = "/base/6379/data/kept/current/state"


@pytest.mark.parametrize(
    ("history", "offset", "second"), [(NEW, 900, 1179), (NEW, 899, 1119), (OLD, 999, 1059), (OLD, 99, None)]
)
def test_only_a_reached_offset_of_the_same_history_counts(history, offset, second, tmp_path):
    info = {"master_replid": history, "master_repl_offset": str(offset)}
    assert parse_heard([f"{FILE}:HEARD {MARKS}"])["6379"].complete_until(info) == second
    code = 'if read_time_of "$@"; then echo "$VALUE"; else echo None; fi'
    assert call("keep", code, history, str(offset), MARKS, folder=tmp_path)[1].strip() == str(second)


def test_an_earlier_history_counts_up_to_its_fork():
    info = {
        "master_replid": NEW,
        "master_repl_offset": "400",
        "master_replid2": OLD,
        "second_repl_offset": "201",
    }
    assert parse_heard([f"{FILE}:HEARD {MARKS}"])["6379"].complete_until(info) == 999


def test_the_last_result_does_not_hold_for_a_restarted_replica():
    heard = parse_heard([f"{FILE}:CURRENT 950", f"{FILE}:HEARD 1,f"])["6379"]
    assert heard.complete_until({"master_link_down_since_seconds": "5"}) == 950
    assert heard.complete_until({"master_link_down_since_seconds": "-1"}) is None


@pytest.mark.parametrize(
    ("earlier", "keys", "is_due"), [("0" * 40, "yes", True), (OLD, "yes", False), ("0" * 40, "no", False)]
)
def test_a_notice_is_due_after_the_full_sync_of_a_former_primary(earlier, keys, is_due):
    heard = parse_heard([f"{FILE}:ROLE master", f"{FILE}:ID {OLD}", f"{FILE}:KEYS {keys}"])["6379"]
    info = {"master_link_status": "up", "master_replid": NEW, "master_replid2": earlier}
    assert heard.awaits_notice(info) == is_due
