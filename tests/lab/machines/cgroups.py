"""Control groups of a lab: one directory in each hierarchy that systemd uses.

They are created below this process's group, so that a limit on the test run also applies to the lab. Only the unified
hierarchy is used to freeze and kill. If systemd's named hierarchy exists too, hosts need their own directory there to
avoid collisions.
"""

from __future__ import annotations

import os
from collections.abc import Iterator
from pathlib import Path

from tests.lab.errors import LabUnavailable

from .keeper import remove_leftovers

_PREFIX = "redkeep-lab-"


def lab_groups(instance: str) -> list[Path]:
    """Returns the directories of this lab's groups, the unified hierarchy first."""
    parents = dict(_hierarchies())
    if "" not in parents:
        raise LabUnavailable("no unified control group hierarchy (cgroup2) is mounted")
    return [parents[kind] / f"{_PREFIX}{instance}" for kind in sorted(parents)]


def limiting_group(controller: str, instance: str) -> Path:
    if not (parent := _parent_in(controller)):
        raise LabUnavailable(f"these hosts need the {controller} controller of cgroup v1")
    return parent / f"{_PREFIX}{instance}"


def _parent_in(controller: str) -> Path | None:
    for line in Path("/proc/self/cgroup").read_text().splitlines():
        _, kind, path = line.split(":", 2)
        if kind == controller and os.access(parent := Path(f"/sys/fs/cgroup/{controller}{path}"), os.W_OK):
            return parent
    return None


def sweep() -> None:
    """Removes the empty groups of labs whose pytest has exited and whose cleanup process (keeper.py) was killed."""
    for parent in filter(None, [*dict(_hierarchies()).values(), _parent_in("memory"), _parent_in("blkio")]):
        for group in parent.glob(f"{_PREFIX}*-*"):
            owner_pid = group.name.removeprefix(_PREFIX).split("-")[0]
            if owner_pid.isdigit() and not Path("/proc", owner_pid).exists():
                remove_leftovers(Path(os.devnull), [group])


def _hierarchies() -> Iterator[tuple[str, Path]]:
    """Yields this process's group directories: ("", unified) and ("name=systemd", legacy)."""
    own_groups = {}
    for line in Path("/proc/self/cgroup").read_text().splitlines():
        _, kind, path = line.split(":", 2)
        own_groups[kind] = path
    for line in Path("/proc/self/mountinfo").read_text().splitlines():
        before, _, after = line.partition(" - ")
        root, mount_point = before.split()[3:5]
        file_system, _, options = after.split()[:3]
        kind = "" if file_system == "cgroup2" else "name=systemd"
        if kind not in own_groups or (kind and (file_system != "cgroup" or kind not in options.split(","))):
            continue
        relative_path = own_groups[kind].removeprefix(root if root != "/" else "").lstrip("/")
        yield kind, Path(mount_point) / relative_path
