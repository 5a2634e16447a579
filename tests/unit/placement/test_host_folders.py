"""When a host's units, programs and data folders are deleted, moved or made. ``test_removal.py`` has the usual cases."""

from tests.unit.gate.gateworld import table
from tests.unit.hostscripts.sandbox import NOTE_RENAMES, run
from tests.unit.placement.test_removal import node_with

#: The file of a unit has its state. STOP is what a stop does to these files.
_UNITS = """systemctl() {
    case $1 in is-active) cat "$2" ;; stop) say "$*"; shift; $STOP "$@" ;; disable) say "$1 $4" ;; esac
}"""
DISABLED = "disable a; disable b"


@table(("files", "stop", "calls", "left"), [
    ("one runs", {"b": "active"}, "rm", f"{DISABLED}; stop b", []),
    ("both are changing", {"a": "activating", "b": "deactivating"}, "rm", f"{DISABLED}; stop a b", []),
    ("it does not stop", {"b": "reloading"}, ":", f"{DISABLED}; stop b", ["kernel", "unit"]),
    ("another deployment", {"etc/systemd/system/redkeep-blog.service": ""}, "rm", DISABLED, ["kernel"]),
])  # fmt: skip
def test_units_are_removed_only_after_they_have_stopped(files, stop, calls, left, tmp_path):
    files = {"a": "inactive", "b": "failed", "unit": "", "kernel": ""} | files
    lists = {"UNITS": ["a", "b"], "FILES": ["unit"], "KERNEL_FILES": ["kernel"]}
    result = run(tmp_path, "removal/units", files=files, before=_UNITS, STOP=stop, **lists)
    assert result[::2] == (int("unit" in left), calls)
    assert [name for name in ("kernel", "unit") if (tmp_path / name).exists()] == left


@table(("files", "stays", "calls"), [
    ("it is unused", {}, False, "rpm -e --allmatches key"),
    ("a deployment needs it", {"all/blog/repository": "redis 8"}, True, ""),
    ("one needs another", {"all/blog/repository": "valkey 9"}, False, "rpm -e --allmatches key"),
    ("a destroyed one", {"all/blog.old/repository": "redis 8"}, False, "rpm -e --allmatches key"),
    ("the owner needs its key", {"repos/own.repo": "baseurl=redis"}, False, ""),
])  # fmt: skip
def test_a_repository_goes_with_its_last_user(files, stays, calls, tmp_path):
    files = {"repos/a.repo": "baseurl=redis\n# rpm key key\n"} | files
    result = run(
        tmp_path, "removal/repository", "repos/a.repo", files=files, DEPLOYMENTS="all", FLAVOR="redis"
    )
    assert ((tmp_path / "repos/a.repo").exists(), result[2]) == (stays, calls)


@table(("user",), [
    ("a unit", "etc/systemd/system/a.service"), ("a cron job", "etc/cron.d/a"), ("a process", "proc/7/exe"),
])  # fmt: skip
def test_programs_stay_while_anything_uses_them(user, tmp_path):
    files = {"programs/server": "", user: f"{tmp_path}/programs/server"}
    before = 'if [ -d proc ]; then ln -sf "$PROGRAMS/server" proc/7/exe; fi'
    variables = {"PROGRAMS": tmp_path / "programs", "DEPLOYMENTS": "all", "SERVER_USER": ""}
    assert f"user {user}" in run(tmp_path, "removal/programs", files=files, before=before, **variables)[1]
    assert (tmp_path / "programs/server").exists()


@table(
    ("name",), [("a node", "removal/node"), ("a deployment", "removal/base"), ("its disks", "removal/disks")]
)
def test_a_removal_ends_if_the_data_cannot_be_moved_aside(name, tmp_path):
    node = node_with(tmp_path, "dump.rdb", on_disk=True)
    paths = {"FOLDER": node, "DATA": node / "data", "BASE": node.parent, "ARCHIVE": tmp_path / "shop.old"}
    assert run(tmp_path, name, files={"disk/shop.old/6379/earlier": ""}, SUFFIX="old", **paths)[0] == 1
    assert (node / "data/dump.rdb").read_text() == "keys"


def move(node, target, *arguments, before="", **variables):
    root = node.parent.parent
    usual = {"NODE": node, "TARGET": target and root / target, "UNIT": "unit", "SERVER_USER": ""}
    return run(root, "nodes/movedata", *arguments, before=before, **usual | variables)


START, OTHER = "systemctl start --no-block unit", "other/shop/6379/data"
FAILING_RENAME = 'mv() { [ "$2" != "$NODE/data.next" ] && command mv "$@"; }'


@table(("target", "before", "status", "place", "starts"), [
    ("back from the disk", "", "", 0, "shop/6379/data", True),
    ("to another disk", OTHER, "", 0, OTHER, True),
    ("it is there already", "disk/shop/6379/data", 'echo "$TARGET" >"$NODE/moving"', 0, None, False),
    ("into itself", "disk/shop/6379/data/inner", "", 1, None, False),
    ("into the folder that is deleted afterwards", "disk/shop/6379/shop/6379/data", "", 1, None, False),
    ("the disk is not mounted", OTHER, 'echo "$ROOT/disk" >"$NODE/disk"', 1, None, False),
    ("the copy reports an error", OTHER, 'cp() { command cp "$@"; false; }', 1, None, True),
    ("the lock is taken", OTHER, "flock() { false; }", 1, None, True),
    ("the second rename fails", OTHER, FAILING_RENAME, 1, None, True),
])  # fmt: skip
def test_a_move_leaves_the_data_in_exactly_one_place(target, before, status, place, starts, tmp_path):
    node = node_with(tmp_path, "dump.rdb", on_disk=True)
    result = move(node, target, before=before)
    assert (result[0], result[2].endswith(START)) == (status, starts)
    assert [*tmp_path.rglob("dump.rdb")] == [tmp_path / (place or "disk/shop/6379/data") / "dump.rdb"]
    assert ((node / "data/dump.rdb").read_text(), (node / "disk").exists()) == ("keys", bool(target))


def test_a_move_syncs_the_copy_before_its_use_and_the_renames_before_the_deletion(tmp_path):
    node = node_with(tmp_path, "dump.rdb", on_disk=True)
    before = (
        NOTE_RENAMES + 'rm() { if [ "$2" = "$ROOT/disk/shop/6379" ]; then say delete; fi; command rm "$@"; }'
    )
    expected = (
        f"sync shop/6379/moving; sync -f {OTHER}; mv; mv; sync shop/6379/disk.new; mv; sync shop/6379; delete"
    )
    assert move(node, OTHER, before=before)[2] == f"{expected}; {START}"


def test_the_log_is_not_read_again_after_a_move(tmp_path):
    node = node_with(tmp_path, "server.log")
    log, state = node / "data/server.log", node / "data/kept/current/state"
    state.parent.mkdir(parents=True)
    state.write_text(f"LOG {log.stat().st_ino},4\n")
    assert move(node, OTHER)[0] == 0
    assert state.read_text() == f"LOG {log.stat().st_ino},4\n"


@table(("free", "status"), [("enough", 31, 0), ("too little", 30, 1)])
def test_the_check_of_a_move_only_looks_for_room(free, status, tmp_path):
    node, before = node_with(tmp_path, "dump.rdb"), f"du() {{ echo 10; }}; df() {{ echo {free}; }}"
    assert move(node, OTHER, "check", before=before, EXTRA_KB=20)[::2] == (status, "")
    assert not (node / "data").is_symlink()


@table(("on_disk", "before", "status", "place"), [
    ("a new server", False, "rm -r shop", 0, "other/6379/data"),
    ("a new server without a data disk", False, "rm -r shop; DATA_ROOT=", 0, "shop/6379/data"),
    ("a server with data", False, "", 0, "shop/6379/data"),
    ("an interrupted move", False, "mv shop/6379/data shop/6379/data.old", 0, "shop/6379/data"),
    ("a finished move", False, "mkdir shop/6379/data.old", 0, "shop/6379/data"),
    ("a new, empty disk", True, "rm -r disk/shop", 0, "disk/shop/6379/data"),
    ("the disk is not mounted", True, 'rm -r disk/shop; echo "$ROOT/disk" >shop/6379/disk', 1, "disk/shop/6379/data"),
])  # fmt: skip
def test_no_empty_folder_takes_the_place_of_a_servers_data(on_disk, before, status, place, tmp_path):
    node = node_with(tmp_path, "dump.rdb", on_disk=on_disk)
    lists = {"NODE_FOLDERS": [str(node)], "CONF_FOLDERS": [f"{node}/conf"], "DATA_FOLDERS": [f"{node}/data"]}
    paths = {"BASE": node.parent, "DATA_ROOT": tmp_path / "other"}
    assert run(tmp_path, "setup/folders", before=before, SERVER_USER="", **lists, **paths)[0] == status
    assert ((node / "data").resolve(), (node / "data").exists()) == (tmp_path / place, status == 0)
    assert (node / "data/dump.rdb").exists() == ("rm" not in before)
    assert (tmp_path / "other").exists() == place.startswith("other")
