"""What the removal of a node or a deployment deletes, and what a move of the data overwrites."""

import subprocess

import pytest

from redkeep.hostscripts import invocation


def sh(name, **variables):
    return subprocess.run(
        ["sh", "-c", invocation(name, **variables)], capture_output=True, text=True, timeout=60
    )


def node_with(folder, file, *, on_disk=False):
    node = folder / "shop/6379"
    data = folder / "disk/shop/6379/data" if on_disk else node / "data"
    (data / file).parent.mkdir(parents=True)
    (data / file).write_text("keys")
    if on_disk:
        node.mkdir(parents=True)
        (node / "data").symlink_to(data)
        (node / "disk").write_text("/\n")
    return node


@pytest.mark.parametrize("on_disk", [False, True])
@pytest.mark.parametrize("script", ["removal/node", "removal/base"])
@pytest.mark.parametrize(
    ("file", "stays"),
    [
        ("dump.rdb", True),
        ("appendonly.aof", True),
        ("appendonlydir/part", True),
        ("kept/20270102-120000/record", True),
        ("kept/current/state", False),
        ("server.log", False),
    ],
)
def test_data_is_moved_aside_and_never_deleted(file, stays, script, on_disk, tmp_path):
    node = node_with(tmp_path, file, on_disk=on_disk)
    result = sh(
        script, FOLDER=str(node), DATA=f"{node}/data", BASE=str(node.parent), ARCHIVE=f"{tmp_path}/shop.old"
    )
    assert (result.returncode, node.exists()) == (0, False), result.stderr
    assert (tmp_path / "shop.old/6379/data" / file).exists() == stays
    assert not (tmp_path / "disk/shop").exists()


def test_a_disk_that_is_not_mounted_stays_as_it_is(tmp_path):
    node = node_with(tmp_path, "dump.rdb", on_disk=True)
    (node / "disk").write_text(f"{tmp_path}/disk\n")
    sh("removal/disks", BASE=str(node.parent), SUFFIX="")
    assert (tmp_path / "disk/shop/6379/data/dump.rdb").exists()


@pytest.mark.parametrize(
    ("obstacle", "moves"), [("", True), ("other files", False), ("a failing copy", False)]
)
def test_a_move_deletes_the_old_files_only_after_a_whole_copy(obstacle, moves, tmp_path, monkeypatch):
    node, target = node_with(tmp_path, "dump.rdb"), tmp_path / "disk/shop/6379/data"
    if obstacle == "other files":
        target.mkdir(parents=True)
        (target / "dump.rdb").write_text("other")
    elif obstacle:
        (tmp_path / "cp").symlink_to("/bin/true")
        monkeypatch.setenv("PATH", str(tmp_path), prepend=":")
    result = sh("nodes/movedata", NODE=str(node), TARGET=str(target), UNIT="", SERVER_USER="")
    assert (result.returncode == 0, (node / "data").is_symlink()) == (moves, moves), result.stderr
    assert (node / "data/dump.rdb").read_text() == "keys"
    assert obstacle != "other files" or (target / "dump.rdb").read_text() == "other"


@pytest.mark.parametrize(("earlier", "moves"), [("disk", True), ("another", False)])
def test_only_the_half_copy_of_the_same_move_is_deleted(earlier, moves, tmp_path):
    node, target = node_with(tmp_path, "dump.rdb"), tmp_path / "disk/shop/6379/data"
    target.mkdir(parents=True)
    (target / "dump.rdb").write_text("other")
    (node / "moving").write_text(f"{tmp_path / earlier}/shop/6379/data\n")
    result = sh("nodes/movedata", NODE=str(node), TARGET=str(target), UNIT="", SERVER_USER="")
    assert (result.returncode == 0) == moves, result.stderr
    assert (target / "dump.rdb").read_text() == ("keys" if moves else "other")
