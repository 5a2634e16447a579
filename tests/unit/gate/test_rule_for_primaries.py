"""When a host makes its primary refuse writes, and when a former primary may start."""

from tests.unit.gate.gateworld import (
    CLEAN,
    ID,
    INCR,
    NOW,
    ONE,
    OTHER_ID,
    OWN,
    SENTINELS,
    SET,
    SILENT,
    TWO,
    aof_disk,
    peers,
    run,
    sentinel,
    sentinels,
    server,
    snapshot,
    table,
)

REFUSE, ACCEPT = (f"0 {OWN} CONFIG SET min-replicas-to-write {count}" for count in (77, 0))


def own(*lags, required=0, **fields):
    lines = {
        f"slave{i}": f"ip={address.split(',')[0]},port=6379,state=online,offset=1,lag={lag}"
        for i, (address, lag) in enumerate(zip((ONE, TWO), lags, strict=False))
    }
    fields |= {"min_slaves_good_slaves": 0} if required else {}
    config = {f"{OWN}-CONFIG-GET": f"min-replicas-to-write\n{required}\n"}
    return {f"{OWN}-INFO": server("master", **lines, **fields)} | config


def naming(*arguments, others=2, **fields):
    return sentinel(*arguments, quorum=2, num_other_sentinels=others, **fields)


US, THEM = naming(), naming(ONE, config_epoch=2)
QUORUM, NO_QUORUM = (
    {f"{SENTINELS[0]}-SENTINEL-CKQUORUM": text} for text in ("+OK 2 usable", "-NOQUORUM 1 usable")
)
ALONE = sentinels(US) | NO_QUORUM


@table(("replies", "sent"), [
    ("it is cut off", own(6, 6) | ALONE, [REFUSE]),
    ("it keeps one of two replicas", own(0, 6) | ALONE, [REFUSE]),
    ("it keeps all replicas", own(0, 2) | ALONE, []),
    ("it has lost its replicas, and not the majority", own() | sentinels(US) | QUORUM, []),
    ("it has no keys", own(keys=False) | ALONE, []),
    ("a stop has made it refuse", own(required=999) | ALONE, []),
    ("the owner needs a replica", own(required=1) | ALONE, [REFUSE]),
    ("another primary runs", own() | sentinels(THEM) | QUORUM | peers(server("master")), [REFUSE]),
    ("another is named, and out of reach", own() | sentinels(THEM) | QUORUM | peers(SILENT), [REFUSE]),
    ("it was just elected", own() | sentinels(naming(ONE, "master,s_down")) | QUORUM | peers(SILENT), []),
    ("after a switchover", own() | sentinels(THEM) | QUORUM | peers(server()), []),
    ("without its Sentinel, with the others", own() | sentinels(SILENT, US, US), []),
    ("without its Sentinel, with one other", own() | sentinels(SILENT, US), [REFUSE]),
    ("the majority returns", own(required=77) | sentinels(US, US), [ACCEPT]),
    ("it returns with another primary", own(required=77) | sentinels(US, THEM), []),
    ("its Sentinel has restarted", own(required=77) | sentinels(US) | QUORUM, []),
    ("the owner has promoted it", own(required=77) | sentinels(naming(others=0)) | NO_QUORUM, [ACCEPT]),
    ("it is a replica again", {f"{OWN}-INFO": server(min_slaves_good_slaves=0), f"{OWN}-CONFIG-GET": "x\n77\n"}, [ACCEPT]),
])  # fmt: skip
def test_a_primary_confirms_writes(replies, sent, tmp_path):
    code = "watch_replica() { OWN_INFO=; }; judge"
    assert run(tmp_path, code, {}, replies, mode="sentinel", WATCHED="yes", TIMES="").sent == sent


def test_a_host_keeps_looking_while_its_sentinel_is_down(tmp_path):
    replies, later = own(0, 0) | sentinels(SILENT, US, US), {"from-9": own(6, 6) | sentinels()}
    result = run(tmp_path, "judge", {}, replies, later=later, mode="sentinel", WATCHED="yes", TIMES="1 9 20 ")
    assert (result.sent[0], result.status) == (REFUSE.replace("0", "9", 1), 75)


REBOOTED, FOLLOWS = aof_disk(CLEAN, "old"), server(master_link_down_since_seconds=105)
NEW = sentinel(runid="")


@table(("mode", "files", "replies", "more", "waits"), [
    ("a replica is off", "standalone", REBOOTED, peers(SILENT, server()), {}, True),
    ("a replica is stopped", "standalone", REBOOTED, peers(server()), {}, True),
    ("all replicas answer", "standalone", REBOOTED, peers(server(), server()), {}, False),
    ("one has followed it all the time", "standalone", REBOOTED, peers(SILENT, FOLLOWS), {}, False),
    ("only its process has restarted", "standalone", aof_disk(CLEAN, STOPPED=NOW - 2), peers(), {}, False),
    ("it was stopped for long", "standalone", aof_disk(CLEAN, STOPPED=NOW - 90), peers(), {}, True),
    ("the clock was set back", "standalone", aof_disk(CLEAN, STOPPED=NOW + 900), peers(), {}, True),
    ("it has replaced the others", "standalone", REBOOTED | {"gate.fences": (f" {ONE} {TWO}", 9)}, peers(), {}, False),
    ("a cache", "standalone", REBOOTED, peers(SILENT), {"CACHE": "yes"}, False),
    ("a majority has restarted", "sentinel", REBOOTED, peers(SILENT, server()) | sentinels(NEW, SILENT, NEW), {}, True),
    ("one Sentinel has run on", "sentinel", REBOOTED, peers(SILENT) | sentinels(NEW, SILENT, sentinel()), {}, False),
    ("all Sentinels answer", "sentinel", REBOOTED, peers() | sentinels(NEW, NEW, NEW), {}, False),
])  # fmt: skip
def test_a_former_primary_waits_for_a_server_that_can_have_replaced_it(
    mode, files, replies, more, waits, tmp_path
):
    result = run(tmp_path, "gate", files, replies, mode=mode, **more)
    assert (result.outcome == "waits") == waits
    if waits:
        assert (result.data / "gate.waits").read_text() == f"successor {NOW - 100}\n"


@table(("uptime", "mark", "outcome"), [
    ("it was promoted after our stop", 50, "1", "replica of 10.0.0.2 at 0"),
    ("it has run since before", 500, "1", "primary at 0"),
    ("it has only restarted", 50, "0", "primary at 0"),
])  # fmt: skip
def test_the_owners_last_promotion_counts(uptime, mark, outcome, tmp_path):
    files = REBOOTED | {"gate.fences": (f" {ONE}", 100)}
    replies = peers(server("master", uptime_in_seconds=uptime)) | {f"{ONE}-SCRIPT-EXISTS": mark}
    assert run(tmp_path, "gate", files, replies, PEERS=ONE).outcome == outcome


def noted(*notes):
    text = "".join(f"{history} {offset} ./{file} {size}  \n" for history, offset, file, size in notes)
    return {"gate.reached": (text, 100)}


LAGGING = server(master_link_down_since_seconds=99)  # at the offset 500
TORN = {INCR: (f"#TS:{NOW - 100}\r\n{SET}*3\r", 100)}


@table(("files", "keeps_its_disk"), [
    ("the replica was behind", noted((ID, 501, INCR, 40)), True),
    ("it was level", noted((ID, 500, INCR, 40)), False),
    ("the power cut has undone that write", noted((ID, 501, INCR, 99)), False),
    ("but not those of the note before", noted((ID, 600, INCR, 99), (ID, 501, INCR, 40)), True),
    ("only a later write is torn", noted((ID, 501, INCR, 40)) | TORN, True),
    ("the file was rewritten since", noted((ID, 501, "gone", 99)), True),
    ("another history", noted((OTHER_ID, 501, INCR, 40)), False),
    ("a damaged note", noted((ID, "x", INCR, 40)), False),
])  # fmt: skip
def test_a_replica_that_got_bytes_until_the_end_can_be_behind(files, keeps_its_disk, tmp_path):
    result = run(tmp_path, "gate", aof_disk(boot="old") | files, peers(LAGGING), PEERS=ONE)
    assert result.outcome == ("primary at 0" if keeps_its_disk else "replica of 10.0.0.2 at 0")


@table(("offset", "is_released"), [("it has all that we had", 500, True), ("it was behind", 501, False)])
def test_a_primary_with_a_cut_file_releases_no_replica_that_was_behind(offset, is_released, tmp_path):
    replica = server(master_link_status="up", slave_priority=0)
    code, files = (
        f"load_state; EMPTY=false AHEAD={ONE}; release_ahead",
        aof_disk() | noted((ID, offset, INCR, 99)),
    )
    assert bool(run(tmp_path, code, files, peers(replica), mode="sentinel").sent) == is_released


@table(("state", "is_released"), [
    ("it was in sync at our last look", {"AT": NOW - 100, "REPLICAS": f"{ONE}={NOW - 102}"}, True),
    ("it had been away", {"AT": NOW - 100, "REPLICAS": f"{ONE}={NOW - 162}"}, False),
    ("nothing is known of it", {}, False),
])  # fmt: skip
def test_a_primary_without_files_releases_only_a_replica_that_was_in_sync(state, is_released, tmp_path):
    code, replies = f"load_state; EMPTY=true AHEAD={ONE}; release_ahead", peers(server(slave_priority=0))
    assert bool(run(tmp_path, code, aof_disk(**state), replies, mode="sentinel").sent) == is_released


def test_files_from_the_store_replace_the_older_ones_which_are_kept(tmp_path):
    staged = {".redkeep-staged/dump.rdb": (snapshot(30), 1), "gate.stored": (f"{NOW - 30}\n", 1)}
    staged |= {"server.log": (CLEAN, 0)}
    data = run(tmp_path, "take_stored", aof_disk(ROLE="slave") | staged).data
    assert (data / "appendonly.aof").read_bytes() == snapshot(30)
    assert [path.name for path in data.glob("appendonlydir")] + [*data.glob(".redkeep*")] == []
    assert [*data.glob("kept/2*/appendonlydir/*.incr.aof")]
    assert f"STALE {NOW - 30}\n" in (data / "kept/current/state").read_text()


def test_files_that_no_promotion_has_claimed_are_not_taken(tmp_path):
    data = run(tmp_path, "take_stored", aof_disk() | {".redkeep-staged/dump.rdb": ("REDIS", 1)}).data
    assert (data / "appendonlydir").exists()
