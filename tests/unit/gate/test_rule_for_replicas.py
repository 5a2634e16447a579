"""What a replica's host does when its primary falls silent. The clock starts at second 1000 of the boot."""

from tests.bash import info
from tests.unit.gate.gateworld import (
    ID,
    ME,
    NOW,
    ONE,
    OTHER_ID,
    OWN,
    REFUSED,
    SILENT,
    TWO,
    description,
    peers,
    run,
    sentinel,
    sentinels,
    server,
    table,
)
from tests.unit.gate.test_cluster_wait import FOUR, IDS, view

BAR = f"{OWN} CONFIG SET replica-priority 0"
LIFT = f"{OWN} CONFIG SET replica-priority 100"
HAS_MARK = {f"{OWN}-CONFIG-GET": "cluster-replica-no-failover\nyes\n"}


def own(silence, **fields):
    usual = {"run_id": "own", "master_link_status": "up", "master_last_io_seconds_ago": silence}
    return {f"{OWN}-INFO": server(of=ONE, **(usual | fields))}


def voters(silence, *, count=2, **fields):
    flags = "master,s_down" if silence > 5 else "master"
    return sentinels(*[sentinel(ONE, flags, last_ok_ping_reply=silence * 1000, **fields)] * count)


def watch(folder, replies, files=None, times="", *, mode="sentinel", **options):
    code = "SECONDS=1000 REDKEEP_TEST_UPTIME=1000; offer_for_election() { :; }; watch_replica"
    settings = {"WATCHED": "yes", "TIMES": times, "later": None} | options
    return run(folder, code, files, peers(SILENT) | replies, mode=mode, **settings)


def noted(result):
    file = result.data / "gate.stale"
    if not file.exists():
        return None
    state, since, until, _ = file.read_text().split()
    return state, int(since) and NOW - int(since), int(until) and NOW - int(until)


TIMED_OUT = {
    "server.log": ("# MASTER timeout: no data nor PING received...\n* Connection with master lost.\n", 1)
}
UNLINKED = {"master_link_status": "down", "master_link_down_since_seconds": 2}


@table(("replies", "files", "note"), [
    ("both lost the primary together", own(6) | voters(6), {}, None),
    ("however long ago", own(50) | voters(50), {}, None),
    ("at the limit", own(12) | voters(6), {}, None),
    ("beyond the limit", own(13) | voters(6), {}, ("outage", 14, 3)),
    ("the primary runs without it", own(8) | voters(0), {}, ("behind", 9, 0)),
    ("not for long", own(7) | voters(0), {}, None),
    ("one voter heard it later", own(19) | sentinels(sentinel(ONE, "s_down", last_ok_ping_reply=20000),
                                                     sentinel(ONE, "s_down", last_ok_ping_reply=6000)),
     {}, ("outage", 20, 3)),
    ("it is cut off from all", own(8) | voters(9, count=1), {}, ("outage", 9, 0)),
    ("the voters have started later", own(8) | voters(9, runid=""), {}, ("outage", 9, 0)),
    ("the primary's process died", own(0, **(UNLINKED | {"master_link_down_since_seconds": 6})) | voters(6), {}, None),
    ("the link has timed out", own(0, **UNLINKED) | voters(0), TIMED_OUT, ("behind", 62, 0)),
    ("a fenced primary has nothing more", own(30) | voters(0) | peers(server(of=TWO, master_repl_offset=500)), {}, None),
])  # fmt: skip
def test_a_copy_beyond_the_limit_is_barred(replies, files, note, tmp_path):
    result = watch(tmp_path, replies, files)
    assert (f"1000 {BAR}" in result.sent, noted(result)) == (note is not None, note)


def test_a_cache_is_not_watched(tmp_path):
    assert watch(tmp_path, own(50) | voters(0), WATCHED="", CACHE="yes")[::4] == (0, [])


def test_a_link_that_is_up_and_behind_is_barred_until_it_catches_up(tmp_path):
    ahead = peers(server("master", master_repl_offset=900))
    later = {"from-1010": own(0, slave_repl_offset=900) | HAS_MARK}
    result = watch(tmp_path, own(0) | voters(0) | ahead, times="1004 1005 1010 ", later=later)
    assert [line for line in result.sent if "priority" in line] == [f"1005 {BAR}", f"1010 {LIFT}"]
    assert (result.status, noted(result)) == (0, None)


def test_a_link_that_is_too_full_for_the_primarys_answer_is_behind(tmp_path):
    later = {"from-1020": own(6) | voters(6) | HAS_MARK | peers("No route to host")}
    result = watch(tmp_path, own(0) | voters(0), times="1004 1005 1020 ", later=later)
    assert [line for line in result.sent if "priority" in line] == [f"1005 {BAR}"]


def test_the_link_decides_while_the_primary_refuses_new_clients(tmp_path):
    assert watch(tmp_path, own(0) | peers("ERR max number of clients reached"))[::4] == (0, [])


def test_the_last_byte_of_a_link_does_not_clear_a_replica_that_was_behind(tmp_path):
    files = {"gate.stale": (f"behind {NOW - 70} 0 -\n", 9)}
    result = watch(tmp_path, own(20, slave_priority=0) | voters(20) | HAS_MARK, files)
    assert (result.sent, noted(result)) == ([], ("outage", 70, 17))


def test_a_frozen_replica_is_judged_by_the_offsets_that_it_has_missed(tmp_path):
    replies = {f"{OWN}-INFO": SILENT} | voters(6) | peers(server("master", master_repl_offset=900))
    files, later = {"node.conf": ("replicaof 10.0.0.2 6379\n", 9)}, {"from-1020": own(0) | peers(SILENT)}
    assert f"1020 {BAR}" in watch(tmp_path, replies, files, "1020 ", later=later).sent


def test_a_bar_ends_when_the_voters_show_that_nothing_is_missing(tmp_path):
    later = {"from-1010": voters(19) | HAS_MARK | own(19)}
    result = watch(tmp_path, own(9) | voters(9, count=1), times="1010 ", later=later)
    assert [line for line in result.sent if "priority" in line] == [f"1000 {BAR}", f"1010 {LIFT}"]


def test_a_copy_yields_to_a_restarted_one_that_is_proved_newer(tmp_path):
    newer = {
        f"{TWO}-INFO": server(of=ONE, slave_priority=0, slave_repl_offset=1, master_replid=OTHER_ID),
        f"{TWO}-CLIENT": description("/400+9000"),
    }
    sent = watch(tmp_path, own(6) | voters(6) | newer).sent
    assert sent[0] == f"1000 {TWO} SCRIPT LOAD -- redkeep: r may be elected"
    assert f"1000 {BAR}" in sent


def restarted(last_write):
    return {"gate.copy": (f"{ID},-,-,-,1,-,{NOW - last_write},\n", 5)}


RESTARTED = own(0, master_link_status="down", slave_priority=0) | HAS_MARK


@table(("files", "replies", "is_elected"), [
    ("it stopped with its primary", restarted(20), voters(293), True),
    ("it was off while the primary went on", restarted(300), voters(293), False),
    ("no voter has run since", restarted(20), voters(293, runid=""), False),
    ("it was barred before its stop", restarted(20) | {"gate.stale": (f"behind {NOW - 300} 0 -\n", 9)}, voters(293), False),
    ("the clock was set back", restarted(-50), voters(293), False),
])  # fmt: skip
def test_a_restarted_replica_is_elected_only_with_a_proof(files, replies, is_elected, tmp_path):
    code = "SECONDS=1000 REDKEEP_TEST_UPTIME=1000; offer_for_election() { :; }; watch_replica starting"
    replies = RESTARTED | replies | peers(SILENT)
    result = run(tmp_path, code, files, replies, mode="sentinel", WATCHED="yes", TIMES="1273 ")
    assert (f"1273 {LIFT}" in result.sent, noted(result) is None) == (is_elected, is_elected)


@table(
    ("primary", "is_noted"), [("its host is silent", SILENT, True), ("its host reports it", REFUSED, False)]
)
def test_a_promoted_replica_notes_what_a_silent_primary_may_have_had(primary, is_noted, tmp_path):
    later = {"from-1001": {f"{OWN}-INFO": server("master", run_id="own")}}
    result = watch(tmp_path, own(6) | voters(6) | peers(primary), times="1001 ", later=later)
    records = [file.read_text() for file in result.data.glob("kept/2*/record")]
    assert [f"reason=lost-primary\nfrom={NOW - 10}\n" in text for text in records] == [True] * is_noted


@table(("replies", "is_noted"), [
    ("its host is silent", {}, True),
    ("it answers", peers(server(of=ME)), False),
    ("it has handed over before its host stopped", {f"{OWN}-SCRIPT-EXISTS": "1"}, False),
])  # fmt: skip
def test_so_does_one_that_was_elected_before_its_host_looked(replies, is_noted, tmp_path):
    primary = {f"{OWN}-INFO": server("master", run_id="own")}
    result = watch(tmp_path, primary | replies, {"gate.followed": (f"{ONE}\n", 30)})
    records = [file.read_text() for file in result.data.glob("kept/2*/record")]
    assert [f"reason=lost-primary\nfrom={NOW - 36}\n" in text for text in records] == [True] * is_noted
    assert not (result.data / "gate.followed").exists()


@table(("replies", "stays"), [
    ("it is away", {}, True),
    ("it was only cut off", peers(info(uptime_in_seconds=500)), False),
    ("it has started with its files", peers(info(uptime_in_seconds=5)) | {f"{ONE}-SCRIPT-EXISTS": "1"}, False),
    ("it was installed anew", peers(info(uptime_in_seconds=5)) | {f"{ONE}-SCRIPT-EXISTS": "0"}, True),
])  # fmt: skip
def test_that_notice_ends_when_the_old_primary_can_report_by_itself(replies, stays, tmp_path):
    result = run(tmp_path, "end_lost_primary", {"kept/2027/awaits": (f"{ONE}\n", 100)}, replies)
    assert (result.data / "kept/2027").exists() == stays


def cluster_voters(*silences):
    replies = view()
    for address, silence in zip((TWO, FOUR), silences, strict=False):
        line = (
            f"{IDS[ONE]} 10.0.0.2:6379@16379 master,fail - {(NOW - silence) * 1000} 0 5 disconnected 0-99\n"
        )
        replies |= {f"{address}-CLUSTER": f"{IDS[ME]} x\n{line}"}
        replies |= {f"{address}-INFO": info(run_id="v", server_time_usec=NOW * 10**6)}
    return replies


@table(("replies", "first"), [
    ("a late election", own(30) | cluster_voters(29, 28), f"{OWN} CONFIG SET cluster-replica-validity-factor 0"),
    ("it was cut off before", own(30) | cluster_voters(29, 6), BAR),
    ("one voter is no proof", own(30) | cluster_voters(29), BAR),
    ("a person has barred it", own(30) | cluster_voters(29, 6) | HAS_MARK, None),
])  # fmt: skip
def test_in_a_cluster_the_other_primaries_are_the_voters(replies, first, tmp_path):
    assert watch(tmp_path, replies, mode="cluster").sent[:1] == ([f"1000 {first}"] if first else [])
