"""Which hierarchy the lab chooses, and its messages, on folders that imitate the mounts. tests/lab tests the effects."""

import os
from pathlib import Path

import pytest
from tests.lab import LabUnavailable
from tests.lab.machines import cgroups, hardware

SESSION = "user.slice/user-0.slice/session-1.scope"
TREE = "redkeep-lab-1-a"


@pytest.fixture
def mount(tmp_path, monkeypatch):
    """Returns a function that adds a hierarchy: of v1 with these ``controllers``, or else of v2 with ``available``."""
    monkeypatch.setattr(cgroups, "_PROC", tmp_path)
    (tmp_path / "cgroup").touch()
    (tmp_path / "mountinfo").write_text("20 1 8:1 / / rw shared:1 - ext4 /dev/sda1 rw\n")

    def add(controllers="", *, own="", root="/", available="", enabled=None):
        top = tmp_path / (controllers or "unified")
        (top / own).mkdir(parents=True)
        if not controllers:
            (top / "cgroup.controllers").write_text(available)
            for group, _, _ in top.walk():
                text = (enabled or {}).get(str(group.relative_to(top)), "")
                (group / "cgroup.subtree_control").write_text(text)
        kind = f"cgroup cgroup rw,{controllers}" if controllers else "cgroup2 cgroup2 rw,nsdelegate"
        with (tmp_path / "mountinfo").open("a") as mounts, (tmp_path / "cgroup").open("a") as groups:
            print(f"30 20 0:26 {root} {top} rw shared:4 - {kind}", file=mounts)
            print(f"0:{controllers}:{Path(root, own)}", file=groups)
        return top

    return add


def test_v1_has_a_directory_for_each_controller(mount):
    unified, systemd = mount(own=SESSION), mount("name=systemd", own=SESSION)
    memory, io, cpu = mount("memory", own="job", root="/docker/1"), mount("blkio"), mount("cpu,cpuacct")
    parents = [unified / SESSION, systemd / SESSION, io, memory / "job", cpu]
    assert cgroups.Tree("1-a", ["io", "memory", "cpu"]).directories == [parent / TREE for parent in parents]


@pytest.mark.parametrize(
    ("controllers", "parent"),
    [
        ([], SESSION),
        (["memory"], "user.slice/user-0.slice"),
        (["cpu"], "user.slice"),
        (["io", "memory"], "."),
    ],
)
def test_v2_uses_the_nearest_group_that_has_the_controllers_enabled(mount, controllers, parent):
    enabled = {".": "cpu memory", "user.slice": "cpu memory", "user.slice/user-0.slice": "memory"}
    top = mount(own=SESSION, available="cpu io memory", enabled=enabled)
    assert cgroups.Tree("1-a", controllers).directories == [top / parent / TREE]


@pytest.mark.parametrize("own", ["", "redkeep-moved"])
@pytest.mark.parametrize("controllers", [[], ["memory"]])
def test_a_container_uses_its_top_group_also_after_its_processes_have_moved(mount, own, controllers):
    top = mount(own=own, available="memory")
    assert cgroups.Tree("1-a", controllers).directories == [top / TREE]


def test_each_controller_has_its_own_version(mount):
    mount(available="io")
    mount("memory")
    assert (cgroups.version("memory"), cgroups.version("io")) == (1, 2)


@pytest.mark.parametrize(("missing", "other"), [("memory", "io"), ("io", "memory")])
def test_a_missing_controller_is_named_and_stops_only_what_needs_it(mount, missing, other):
    mount(available=f"cpu {other}")
    with pytest.raises(LabUnavailable, match=f"^the cgroup controller {missing} .*is missing"):
        cgroups.Tree("1-a", ["io", "memory"])
    assert cgroups.why_missing(other) == ""
    assert cgroups.Tree("1-a", [other]).v2_controllers == [other]


def test_a_machine_without_mounts_names_the_controller_in_both_versions(mount):
    assert cgroups.why_missing("io").startswith("the cgroup controller io (blkio in v1) is missing")


def test_a_controller_that_is_not_writable_is_named(mount, monkeypatch):
    top = mount(available="memory")
    monkeypatch.setattr(os, "access", lambda *_: False)
    assert (
        cgroups.why_missing("memory") == f"the cgroup controller memory needs root, and write access to {top}"
    )


def test_best_available_goes_on_without_the_memory_controller(mount, monkeypatch, capsys):
    monkeypatch.setattr(hardware, "why_no_real_disks", str)
    top = mount(available="io")
    assert hardware.best_available() == {"real_disks": True}
    assert "the cgroup controller memory is missing" in capsys.readouterr().out
    (top / "cgroup.controllers").write_text("io memory")
    assert hardware.best_available() == {"memory": hardware.ONE_GB}
