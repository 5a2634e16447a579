"""What a host reports about data files. Restarts, moves and takeovers rely on it."""

from tests.unit.gate.gateworld import BASE, INCR, MANIFEST, aof_disk
from tests.unit.hostscripts.rows import check

from redkeep.hostscripts import script

#: host.sh sets these variables before it includes this part. The server's program rejects line 3.
NEXT_START = f"""BASE=$PWD manager=none managed="$PWD/6379/conf/managed.conf:appendonly \\"$APPENDS\\""
rejected_line() {{ echo 3; }}
(
{script("lib/asuser")}{script("facts/nextstart").replace("rejected_line() {", "unused() {")}
)"""


def test_a_running_server_whose_files_were_deleted_is_reported(tmp_path):
    code = f"{NEXT_START} | sed -n '/^@incomplete/,/^@suspect/ {{ /^@/!p }}'"
    usual = {f"6379/data/{name}": aof_disk()[name] for name in (MANIFEST, BASE, INCR)}
    usual |= {"DO": "running=6379", "SERVER_USER": "", "SUSPECTS": "", "APPENDS": "yes"}
    check(tmp_path, "aof/layout", code, usual, [
        ("all are there", {}, ""),
        ("no manifest", {f"6379/data/{MANIFEST}": None}, "6379"),
        ("no base", {f"6379/data/{BASE}": None}, "6379"),
        ("no commands", {f"6379/data/{INCR}": None}, "6379"),
        ("it writes none", {f"6379/data/{INCR}": None, "APPENDS": "no"}, ""),
        ("it is stopped", {f"6379/data/{INCR}": None, "DO": "running="}, ""),
    ])  # fmt: skip


def test_what_else_keeps_a_server_from_starting(tmp_path):
    code = f"{NEXT_START} | grep -v ^@"
    usual = {"6379/data/node.conf": ("Port 1\n", 50), "6379/data/gate.boot": ("", 40), "DO": "running=6379"}
    usual |= {"SERVER_USER": "", "SUSPECTS": 'echo "suspect $2"', "APPENDS": "no"}
    tested = "6379 rejected 3; 6379 keys: port"
    check(tmp_path, "aof/layout", code, usual, [
        ("it runs with its file", {}, ""),
        ("the file was changed since", {"6379/data/gate.boot": ("", 60)}, tested),
        ("it is stopped", {"DO": "running=6380"}, tested),
        ("its repair waits for room", {"6379/data/gate.full": ""}, "6379"),
        ("a write has failed", {"APPENDS": "yes", "6379/data/appendonly.aof": ""}, "suspect 6379"),
    ])  # fmt: skip


def test_a_place_on_the_data_disk_that_has_files_is_reported(tmp_path):
    given = 'DATA_DIR=$PWD/disk; show() { [ $1 != /etc/fstab ] && cat "$1"; }; mountpoint() { $MOUNTED; }\n'
    code = f"BASE=$PWD; (\n{given}{script('facts/datadisk')}\n) | sed \"s|$PWD/||g\" | grep -E '^(used|6379)'"
    usual = {"NAME": "shop", "MOUNTED": "true", "6379/file": "", "disk/shop/6379/data/dump.rdb": ""}
    linked = {"DO": "ln -s ../disk/shop/6379/data 6379/data", "6379/disk": "/mnt\n"}
    check(tmp_path, "lib/clock", code, usual, [
        ("files", {}, "used 6379"),
        ("none", {"DO": "rm disk/shop/6379/data/*"}, ""),
        ("the copy of an interrupted move", {"DO": "echo $PWD/disk/shop/6379/data >6379/moving"}, ""),
        ("a move to another place", {"6379/moving": "/other"}, "used 6379"),
        ("the server's data is elsewhere", {"6379/data/file": ""}, "6379 6379/data yes; used 6379"),
        ("it is there", linked, "6379 disk/shop/6379/data /mnt yes; used 6379"),
        ("its disk is not mounted", linked | {"MOUNTED": "false"}, "6379 disk/shop/6379/data /mnt no; used 6379"),
    ])  # fmt: skip


def test_the_data_files_of_another_server_are_listed(tmp_path):
    code = f"(set -- 7 $NAMES\n{script('facts/datafiles')}\n) | awk '{{ print $2 == \"file\" ? $3 FS $NF : $2 }}'"
    check(tmp_path, "lib/clock", code, {"NAMES": ""}, [
        ("none", {}, "listed"),
        ("both kinds", {"a.aof": "12", "b.rdb": "1", "temp-1.rdb": "1"}, "2 a.aof; 1 b.rdb; listed"),
        ("a name of its own", {"NAMES": "keys missing", "keys": "123"}, "3 keys; listed"),
    ])  # fmt: skip


def test_a_program_is_replaced_only_by_an_equal_copy_on_the_disk(tmp_path):
    code = """sync_disk() { say sync; }; mv() { say mv $3; }; program_files() { echo 8 4096 bin/a; }
        make_holes . scratch; echo $?; ls"""
    check(tmp_path, "lib/holes", code, {"bin/a": "program"}, [
        ("equal", {}, "sync; mv bin/a; 0; bin"),
        ("cp makes other contents", {"DO": 'cp() { command cp "$@"; echo >scratch/bin/a; }'}, "1; bin"),
        ("cp fails", {"DO": "cp() { false; }"}, "1; bin"),
    ])  # fmt: skip
