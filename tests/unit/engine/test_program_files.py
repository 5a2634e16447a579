"""When files and programs on a host are replaced, and which programs are kept as the way back from an update."""

import hashlib

from tests.unit.gate.gateworld import table
from tests.unit.hostscripts.sandbox import NOTE_RENAMES, run
from tests.unit.kept.keepworld import contents


@table(("sent", "before", "calls"), [
    ("it is whole", "new", "", "sync to/part; mv; sync to"),
    ("it is cut", "ne", "", ""),
    ("the disk fails", "new", "sync() { false; }", ""),
])  # fmt: skip
def test_only_a_whole_upload_replaces_a_file(sent, before, calls, tmp_path):
    variables = {"FOLDER": "to", "TARGET": "to/file", "TEMPORARY": "to/part", "MODE": 644}
    variables |= {"DIGEST": hashlib.sha256(b"new").hexdigest(), "before": NOTE_RENAMES + before}
    result = run(tmp_path, "files/upload", files={"to/file": "old"}, stdin=sent, **variables)
    assert result[::2] == (0 if calls else 1, calls)
    assert contents(tmp_path / "to") == {"file": "new" if calls else "old"}


@table(("before", "output", "content"), [
    ("it works", "", "stored", "abcde"), ("a full disk", "dd() { false; }", "", ""),
])  # fmt: skip
def test_a_received_file_ends_at_the_length_0(before, output, content, tmp_path):
    assert run(tmp_path, "files/receive", "to/file", before=before, stdin="2\nab3\ncde0\n1\nf")[1] == output
    assert contents(tmp_path / "to") == {"file": content}


_PLACE = 'set -e; place "$ROOT/first" "$ROOT/target"; : >done; cd target; {}; cd ..; place "$ROOT/second" "$ROOT/target"'


@table(("damage", "stays"), [
    ("it is whole", ":", True),
    ("a file was only touched", "touch -d tomorrow bin/a", True),
    ("a file has other bytes", "echo xxxx >bin/a; touch -d tomorrow bin/a", False),
    ("a power cut has emptied a file", ": >bin/a; touch -d yesterday bin/a", False),
    ("a file is missing", "rm bin/a", False),
    ("the list of sizes is empty", ": >.sizes", False),
    ("a folder of a release", "rm .sizes", True),
    ("that one with an empty file", "rm .sizes; : >bin/a", False),
    ("that one without programs", "rm .sizes bin/*", False),
])  # fmt: skip
def test_only_a_damaged_folder_of_programs_is_replaced(damage, stays, tmp_path):
    files = {"first/bin/a": "first", "first/bin/b": "first", "second/bin/a": "second"}
    result = run(tmp_path, "lib/placing", files=files, code=_PLACE.format(damage))
    assert result[::2] == (0, "sync -f ." if stays else "sync -f .; sync -f target")
    assert (tmp_path / "target/bin/a").read_text() == ("first" if stays else "second")
    assert not [*tmp_path.glob("second*")]


SERVER, KEPT = "usr/bin/redis-server", "opt/redkeep/engines/previous-redis"
UPDATED = {SERVER: "new", f"{KEPT}/bin/redis-server": "old", f"{KEPT}/version": "1\n"}
PUT_BACK = UPDATED | {SERVER: "old", f"{KEPT}/rejected/redis-server": "new"}
#: The kernel gives this name to the program of a process after its file was replaced.
RUNNING = {f"{SERVER} (deleted)": "running", "proc/7/stat": "7 (redis) " + "1 " * 20, "proc/uptime": "9 9"}
_HOST = r"""
id() { echo 1000; }
systemctl() { echo MainPID=7; }
timeout() { if [ "$3" = - ]; then cat >/dev/null; return "${STARTS-124}"; fi; return "${CLIENT-0}"; }
export TMPDIR="$ROOT"
if [ -d proc/7 ]; then ln -s "$SERVER${DELETED- (deleted)}" proc/7/exe; fi
"""


def previous(root, action, files, **variables):
    usual = {"SERVER": root / SERVER, "DESCRIBE": ":", "DEPLOYMENTS": "all"}
    return run(root, "install/previous", action, files=files, before=_HOST, **usual | variables)


@table(("action", "files", "variables", "programs"), [
    ("before an update", "keep", UPDATED, {}, ["new", "new", None]),
    ("the way back", "put-back", UPDATED, {}, ["old", "old", "new"]),
    ("an update after the way back", "keep", PUT_BACK, {}, ["new", "old", None]),
    ("another updater has installed since", "keep", PUT_BACK | {SERVER: "newer"}, {}, ["newer", "newer", None]),
    ("the nodes run a replaced program", "running", UPDATED | RUNNING, {}, ["new", "running", None]),
    ("they run the installed one", "running", UPDATED | RUNNING, {"DELETED": ""}, ["new", "old", None]),
    ("they run the rejected one", "running", PUT_BACK | RUNNING, {}, ["old", "old", "new"]),
])  # fmt: skip
def test_the_kept_program_is_one_that_has_run(action, files, variables, programs, tmp_path):
    status, _, calls = previous(tmp_path, action, files, **variables)
    paths = SERVER, f"{KEPT}/bin/redis-server", f"{KEPT}/rejected/redis-server"
    assert (status, [contents(tmp_path).get(path) for path in paths]) == (0, programs)
    assert calls.endswith("sync") == (programs != [files.get(path) for path in paths])


@table(("action", "files", "variables", "expected"), [
    ("it starts", "try", {}, {}, (0, "")),
    ("it ends at once", "try", {}, {"STARTS": 0}, (1, "")),
    ("its client is broken", "try", {"usr/bin/redis-cli": ""}, {"CLIENT": 1}, (1, "")),
    ("a broken server", "if-broken", {}, {"STARTS": 1}, (0, "1")),
    ("a working server", "if-broken", {}, {}, (0, "")),
    ("it is the kept one", "is-kept", PUT_BACK, {}, (0, "")),
    ("it is another one", "is-kept", {}, {}, (1, "")),
])  # fmt: skip
def test_an_installed_server_must_keep_running_without_data(action, files, variables, expected, tmp_path):
    assert previous(tmp_path, action, UPDATED | files, **variables)[:2] == expected


def test_the_modules_of_the_package_go_back_with_its_server(tmp_path):
    packaged, other = tmp_path / "lib/packaged.so", tmp_path / "lib/other.so"
    files = {SERVER: "old", "lib/packaged.so": "old", "lib/other.so": "old"}
    files |= {"var/lib/dpkg/info/redis.list": f"{tmp_path / SERVER}\n"}
    files |= {"all/shop/1/conf/gate.env": f"SERVER='{tmp_path / SERVER}'\n"}
    files |= {"all/shop/1/conf/modules.conf": f"loadmodule {packaged}\nloadmodule {other}\n"}
    (tmp_path / "bin").mkdir()
    (tmp_path / "bin/dpkg-query").write_text(f"#!/bin/sh\necho {packaged}\n")
    (tmp_path / "bin/dpkg-query").chmod(0o755)
    previous(tmp_path, "keep", files)
    calls = previous(tmp_path, "put-back", dict.fromkeys((SERVER, "lib/packaged.so", "lib/other.so"), "new"))[
        2
    ]
    assert (packaged.read_text(), other.read_text(), calls) == ("old", "new", "sync; sync")
    previous(tmp_path, "keep", {})
    assert packaged.read_text() == "new"
