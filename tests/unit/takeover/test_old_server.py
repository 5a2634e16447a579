"""How a takeover stops an old server, keeps it from starting, and lets it start again after a failure."""

from tests.unit.gate.gateworld import table
from tests.unit.hostscripts.sandbox import NOTE_RENAMES, run
from tests.unit.kept.keepworld import contents

MAIN = "\ncd /\n"
DROP_IN = "etc/systemd/system/old.service.d/redkeep.conf"
HOST = {"proc/7/cwd/x": "", "proc/7/status": "Uid: 5\nGid: 6\n", "proc/sys/kernel/random/boot_id": "boot"}
HOST |= {"conf/gate.env": "GATE_PASSWORD=", "old.conf.d/redis.conf": "port 1\n", "old.rdb": "old"}
HOST |= {"data/takeover/node.conf": "#"}


def replace(root, code, files=None, at=MAIN, **changes):
    empty = (
        "SERVER_USER DIRECTIVES PERSISTENCE NODE_ID DRAIN DISCARD COMMANDS UNITS OLD_CONFIG RESTART_OPTIONS"
    )
    usual = dict.fromkeys(empty.split(), "") | {
        "FOLDER": root,
        "CONFIG": root / "data/node.conf",
        "BOOT": "boot",
    }
    usual |= {"PID": 7, "HOST": "old", "PORT": 1, "SUPERVISOR": "old", "NEW": "new", "SELF_UNIT": "self"}
    usual |= {"SOURCE": root / "old.rdb", "TARGET": "dump.rdb"}
    code = f"unset SECONDS; SECONDS=0\n{code}"
    return run(root, "takeover/replace", files=HOST | (files or {}), code=code, at=at, **usual | changes)


@table(("offset", "replicas", "seconds", "succeeds"), [
    ("all have caught up", 9, "9,1 10,1", 0, True),
    ("the second lacks a byte", 9, "9,1 8,1", 0, False),
    ("one does not answer", 9, "none,1", 0, False),
    ("the pause has failed", "", "", 0, False),
    ("within the pause", 9, "9,1", 2, True),
    ("the pause might have ended", 9, "9,1", 3, False),
])  # fmt: skip
def test_an_old_primary_stops_only_after_its_replicas_have_all_writes(
    offset, replicas, seconds, succeeds, tmp_path
):
    """A replica's name is its offset. A file replaces the connection, and the request overwrites its empty lines."""
    files = {"dev/tcp/old/1": "\n" * 200 + f"master_repl_offset:{offset}\r\n"}
    code = f"sleep() {{ :; }}; raw_query() {{ REPLY=slave_repl_offset:$1 SECONDS={seconds}; }}; drain; exit"
    assert (replace(tmp_path, code, files, PEERS=replicas)[0] == 0) == succeeds
    assert b"\r\nPAUSE\r\n$4\r\n3000\r\n" in (tmp_path / "dev/tcp/old/1").read_bytes()


STOP = "systemctl stop --job-mode=ignore-dependencies old"


@table(("unit", "seconds", "answers", "status", "expected"), [
    ("a unit", "old", 1, "true", 0, f"{STOP} --no-block; gone; {STOP}"),
    ("a process", "", 1, "true", 0, "kill -TERM 7; gone"),
    ("it waits for its replicas", "", 21, "true", 0, "kill -TERM 7; gone"),
    ("it cannot save", "", 22, "true", 1, "kill -TERM 7"),
    ("it saves for a long time", "", 99, "false", 0, "kill -TERM 7; gone"),
])  # fmt: skip
def test_the_stop_of_an_old_server_ends_with_its_process(unit, seconds, answers, status, expected, tmp_path):
    code = f"sleep() {{ if ((++SECONDS == {seconds})); then rm -r proc/7; say gone; fi; }}\n"
    code += f"answers() {{ {answers}; }}; stop_old; exit"
    assert replace(tmp_path, code, SUPERVISOR=unit)[::2] == (status, expected)


@table(("change", "starts"), [
    ("it has stopped", "rm -r proc/7", True),
    ("it still runs", ":", False),
    ("it is unknown", "rm -r proc/7; OLD_PROGRAM=", False),
])  # fmt: skip
def test_an_old_server_without_a_unit_is_not_started_twice(change, starts, tmp_path):
    old = {"OLD_PROGRAM": "server", "OLD_USER": "5 6", "OLD_FOLDER": ".", "RESTART_CONFIG": "conf"}
    calls = replace(tmp_path, f"{change}; start_old; wait; exit", SUPERVISOR="", **old)[2]
    assert calls == "setsid setpriv --reuid=5 --regid=6 --clear-groups server conf" * starts


_STEPS = r"""
readlink() { :; }
systemctl() { if [ "$1" = show ]; then echo "RequiredBy=${NEEDS-}"; else say "$1 ${*:3}"; fi; }
stop_old() {
    say "stop, blocked by $(cat "$ROOT"/etc/systemd/system/*/* "$OLD_CONFIG" | grep -cE '^(Condition|include)')"
    $SAVE "$SOURCE"
}
discard_snapshot() { : >"$ROOT/discarded"; }
exit() { if [ "${FUNCNAME[1]}" = finish ]; then wait; fi; builtin exit "$@"; }
"""
BEGUN = "daemon-reload; enable new; stop, blocked by 2"
TAKEN = f"{BEGUN}; start new; disable old.service"


@table(("changes", "expected", "data"), [
    ("taken over", {}, TAKEN, {}),
    ("another service needs the unit", {"NEEDS": "shop.service"}, f"{BEGUN}; start new", {}),
    ("with an append-only file", {"PERSISTENCE": "aof"}, TAKEN, {"gate.boot": "boot aof 0\n"}),
    ("a cache", {"DISCARD": "yes"}, TAKEN, {}),
    ("it has not saved", {"SAVE": ":"}, f"{BEGUN}; daemon-reload; start old", None),
    ("it has stopped before", {"PID": 8}, "daemon-reload; start old", None),
])  # fmt: skip
def test_only_one_of_both_servers_can_start(changes, expected, data, tmp_path):
    config = tmp_path / "old.conf.d/redis.conf"
    variables = {"UNITS": "old.service", "OLD_CONFIG": config, "SAVE": "touch"} | changes
    calls = replace(tmp_path, _STEPS, {"proc/8/status": ""}, **variables)[2].split("; ")
    assert "; ".join(call for call in calls if not call.startswith("sync")) == expected
    assert (tmp_path / "discarded").exists() == ("DISCARD" in changes)
    if data is None:
        assert (config.read_text(), (tmp_path / DROP_IN).exists()) == ("port 1\n", False)
        return
    assert contents(tmp_path / "data") == {"node.conf": "#", "dump.rdb": "old"} | data
    assert config.read_text() == f"port 1\n\ninclude {tmp_path}/etc/taken-over-by-redkeep.conf\n"
    assert f"ConditionPathExists=!{tmp_path}/data/node.conf\n" in (tmp_path / DROP_IN).read_text()
    assert "port 0\n" in (tmp_path / "etc/taken-over-by-redkeep.conf").read_text()


def test_the_copy_is_on_the_disk_before_the_new_server_may_start(tmp_path):
    calls = replace(tmp_path, f"{NOTE_RENAMES}copy_data earlier; exit")[2].split("; ")
    assert [call.split()[0] for call in calls] == ["sync", "mv", "sync"]
    assert "data/dump.rdb" in calls[0].split()


@table(("files", "copy"), [
    ("the first run", {"old.conf": "old"}, "old"),
    ("a second run", {"old.conf": "changed", "copy": "old"}, "old"),
    ("no file", {}, None),
])  # fmt: skip
def test_the_first_copy_of_an_old_configuration_stays(files, copy, tmp_path):
    assert (
        run(tmp_path, "takeover/keepconfig", f"{tmp_path}/old.conf", f"{tmp_path}/copy", files=files)[0] == 0
    )
    assert contents(tmp_path).get("copy") == copy


def test_a_released_unit_follows_only_the_service_that_it_has_replaced(tmp_path):
    blocked, other = "[Unit]\nConditionPathExists=!/a/node.conf\n", DROP_IN.replace("old", "other")
    files = {
        DROP_IN: blocked,
        other: blocked.replace("/a/", "/b/"),
        "etc/systemd/system/new.service": "[Unit]\n",
    }
    assert run(tmp_path, "takeover/giveback", "new.service", "/a/node.conf", files=files)[0] == 0
    assert contents(tmp_path).items() >= (files | {
        DROP_IN: blocked.replace("\n", "\nWants=new.service\n", 1),
        "etc/systemd/system/new.service": "[Unit]\nPartOf=old.service\n",
    }).items()  # fmt: skip
