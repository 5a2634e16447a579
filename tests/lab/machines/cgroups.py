"""Control groups for tests, with cgroup v1 or v2: limits on memory, disk writes and processor time.

A ``Tree`` has the groups of one lab, and a ``Group`` is one host. ``limited`` gives a group to a test without a lab.
The rules of v2 are in the kernel's Documentation/admin-guide/cgroup-v2.rst. Controllers have their names of v2 here.
keeper.py loads this file without the rest of the lab, so it imports only tests/lab/errors.py.
"""

from __future__ import annotations

import fcntl
import os
import time
from collections.abc import Iterator, Sequence
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import NamedTuple

from tests.lab.errors import LabError, LabUnavailable

_PROC = Path("/proc/self")
_PREFIX = "redkeep-lab-"
#: Controller -> its name in cgroup v1.
_V1_NAMES = {"memory": "memory", "io": "blkio", "cpu": "cpu"}
#: The keys of two hierarchies without a controller of v1. Hosts need their own directory in both, to avoid collisions.
_UNIFIED, _SYSTEMD = "", "name=systemd"
#: Holds the processes of a container's top group, while that group has controllers enabled.
_MOVED = "redkeep-moved"
#: An empty group with this prefix records that a test enabled a controller, so that any later process can disable it.
_ENABLED = "redkeep-enabled-"
_CPU_PERIOD_US = 100_000  # the kernel's default
_INITIAL_NAMESPACE_INODE = 0xEFFFFFFB  # PROC_CGROUP_INIT_INO in the kernel


class _Hierarchy(NamedTuple):
    top: Path
    own: Path

    def upwards(self) -> list[Path]:
        """This process's group, and all groups above it."""
        return [group for group in (self.own, *self.own.parents) if group.is_relative_to(self.top)]


def version(controller: str) -> int:
    """Returns the version of cgroups that has this controller. Raises LabUnavailable if tests cannot use it."""
    hierarchies, old_name = _hierarchies(), _V1_NAMES[controller]
    title = f"the cgroup controller {controller}" + (f" ({old_name} in v1)" if old_name != controller else "")
    if old_name in hierarchies:
        found, group = 1, hierarchies[old_name].own
    elif _UNIFIED in hierarchies:
        found, group = 2, hierarchies[_UNIFIED].top
        if controller not in _words(listing := group / "cgroup.controllers"):
            raise LabUnavailable(f"{title} is missing: it is not mounted as v1, and not listed in {listing}")
    else:
        raise LabUnavailable(f"{title} is missing: it is not mounted as v1, and v2 is not mounted")
    if not os.access(group, os.W_OK):
        raise LabUnavailable(f"{title} needs root, and write access to {group}")
    return found


def why_missing(controller: str) -> str:
    """Returns why tests cannot use this controller, or an empty string if they can."""
    try:
        version(controller)
    except LabUnavailable as reason:
        return str(reason)
    return ""


def in_namespace() -> bool:
    """Whether the kernel's log has other paths for groups than /proc/PID/cgroup, as in most containers."""
    return (_PROC / "ns/cgroup").stat().st_ino != _INITIAL_NAMESPACE_INODE


def has_write_rate_limit(pid: int) -> bool:
    """Whether the group of this process limits the number of disk writes per second, as ``drill slow-disk`` does."""
    hierarchies = _hierarchies(Path(f"/proc/{pid}"))
    try:
        if "blkio" in hierarchies:
            return bool(_words(hierarchies["blkio"].own / "blkio.throttle.write_iops_device"))
        limits = _words(hierarchies[_UNIFIED].own / "io.max")
    except OSError:  # the group is gone, or its controller is disabled
        return False
    return any(limit.startswith("wiops=") for limit in limits - {"wiops=max"})


class Tree:
    """The groups of one lab: a directory in each hierarchy that it needs.

    The directories are below this process's groups, so that a limit on the test run also applies to the lab. But in v2,
    a group with processes cannot enable controllers for its children. So a tree with such controllers is below the
    nearest group that has enabled them, such as the slice of a login session, or else below the top group.
    """

    def __init__(self, instance: str, controllers: Sequence[str] = ()) -> None:
        """Only chooses the directories. Raises LabUnavailable if a controller or the unified hierarchy is missing.

        ``instance`` starts with the owner's PID and a dash, for ``sweep``.
        """
        self.v2_controllers = [name for name in controllers if version(name) == 2]
        hierarchies, name = _hierarchies(), f"{_PREFIX}{instance}"
        if _UNIFIED not in hierarchies:
            raise LabUnavailable("no unified control group hierarchy (cgroup2) is mounted")
        unified = hierarchies[_UNIFIED]
        suitable = (
            group
            for group in unified.upwards()
            if _words(group / "cgroup.subtree_control").issuperset(self.v2_controllers)
        )
        self.unified = next(suitable, unified.top) / name
        #: Controller, or systemd's named hierarchy -> the directory in v1.
        self.v1 = {
            key: hierarchies[old_name].own / name
            for key in (_SYSTEMD, *controllers)
            if (old_name := _V1_NAMES.get(key, key)) in hierarchies
        }
        self.directories = [self.unified, *self.v1.values()]

    def create(self) -> None:
        """Creates the tree in the unified hierarchy. ``remove(tree.directories)`` undoes everything."""
        parent = self.unified.parent
        with _locked(parent):
            if missing := set(self.v2_controllers) - _words(parent / "cgroup.subtree_control"):
                for controller in missing:
                    (parent / f"{_ENABLED}{controller}").mkdir(exist_ok=True)
                # Only the kernel's root group, which has no type, may have both processes and enabled controllers.
                if (parent / "cgroup.type").exists() and _words(parent / "cgroup.procs"):
                    (parent / _MOVED).mkdir(exist_ok=True)
                    _move_processes(parent, parent / _MOVED)
                _enable(parent, sorted(missing))
            self.unified.mkdir()
            # From now on, the kernel refuses to disable them in the parent: both for systemd and for another lab.
            _enable(self.unified, self.v2_controllers)


class Group:
    """The processes of one host, and their limits. The tree must have the controller of each limit."""

    def __init__(self, tree: Tree, name: str) -> None:
        self._v1 = {key: directory / name for key, directory in tree.v1.items()}
        self._v2_controllers = tree.v2_controllers
        # A loop device charges its image in memory to the group that has the writer's io controller (loop_queue_rq in
        # the kernel). So the disk limit is one level above the memory limit, or a host's disk would fill its memory.
        self._outer = tree.unified / name
        self.unified = self._outer / "main" if "io" in self._v2_controllers else self._outer
        #: A process joins the group by writing its PID to ``cgroup.procs`` in each of these.
        self.directories = [self.unified, *self._v1.values()]

    @property
    def disk_only(self) -> Path:
        """A process in this directory shares the disk limit, and nothing else."""
        return self._v1.get("io", self._outer / "disk-only")

    def create(self) -> None:
        for directory in self.directories:
            directory.mkdir(parents=True, exist_ok=True)
        if "io" in self._v2_controllers:
            self.disk_only.mkdir(exist_ok=True)
            _enable(self._outer, [name for name in self._v2_controllers if name != "io"])

    def remove(self) -> None:
        _remove_directories([self._outer, *self._v1.values()])

    def add(self, pid: int) -> None:
        for directory in self.directories:
            (directory / "cgroup.procs").write_text(str(pid))

    def limit_memory(self, size: int) -> None:
        """Allows ``size`` bytes, and no swap."""
        if directory := self._v1.get("memory"):
            _set_limit(directory / "memory.limit_in_bytes", size)
            swap, value = directory / "memory.memsw.limit_in_bytes", size  # memory and swap together
        else:
            _set_limit(self.unified / "memory.max", size)
            swap, value = self.unified / "memory.swap.max", 0
        if swap.exists():  # not every kernel accounts for swap
            _set_limit(swap, value)

    def memory_used(self) -> int:
        """Returns the bytes that the kernel cannot free: those of processes and of tmpfs, without the page cache."""
        if directory := self._v1.get("memory"):
            counts = _counts(directory / "memory.stat")
            return counts["total_rss"] + counts["total_shmem"]
        counts = _counts(self.unified / "memory.stat")
        return counts["anon"] + counts["shmem"]

    def oom_kills(self) -> int:
        if directory := self._v1.get("memory"):
            return _counts(directory / "memory.oom_control")["oom_kill"]
        return _counts(self.unified / "memory.events")["oom_kill"]

    def limit_writes(self, device: int, bytes_per_second: int) -> None:
        """With v1, this slows only direct writes and fsync. With v2, it also slows the kernel's background writeback."""
        number = f"{os.major(device)}:{os.minor(device)}"
        if directory := self._v1.get("io"):
            _set_limit(directory / "blkio.throttle.write_bps_device", f"{number} {bytes_per_second}")
        else:
            _set_limit(self._outer / "io.max", f"{number} wbps={bytes_per_second}")

    def limit_processor(self, percent: int) -> None:
        """Allows this share of one processor."""
        quota = _CPU_PERIOD_US * percent // 100
        if directory := self._v1.get("cpu"):
            _set_limit(directory / "cpu.cfs_quota_us", quota)
        else:
            _set_limit(self.unified / "cpu.max", f"{quota} {_CPU_PERIOD_US}")


@contextmanager
def limited(*controllers: str) -> Iterator[Group]:
    """Yields an empty group with these controllers. Afterwards, its processes go on in the groups of this process."""
    sweep()
    tree = Tree(f"{os.getpid()}-{os.urandom(3).hex()}", controllers)
    group = Group(tree, "limited")
    try:
        tree.create()
        group.create()
        try:
            yield group
        finally:
            own = _hierarchies()[_UNIFIED].own
            _move_processes(group.unified, own / _MOVED if (own / _MOVED).exists() else own)
            for directory in tree.v1.values():
                _move_processes(directory / "limited", directory.parent)
    finally:
        remove(tree.directories)


def remove(directories: Sequence[Path]) -> None:
    """Removes a tree. The last tree that needs a controller also restores the parent to what it was before."""
    _remove_directories(directories)
    for directory in directories:
        _restore(directory.parent)


def sweep() -> None:
    """Removes the empty trees of tests whose pytest has exited and whose cleanup process (keeper.py) was killed."""
    for key, hierarchy in _hierarchies().items():
        for parent in hierarchy.upwards() if key == _UNIFIED else [hierarchy.own]:
            if not os.access(parent, os.W_OK):
                continue
            for tree in parent.glob(f"{_PREFIX}*-*"):
                owner_pid = tree.name.removeprefix(_PREFIX).split("-")[0]
                if owner_pid.isdigit() and not Path("/proc", owner_pid).exists():
                    _remove_directories([tree])
            _restore(parent)


def _hierarchies(process: Path | None = None) -> dict[str, _Hierarchy]:
    """Returns the mounted hierarchies: the unified one, and those of v1 under each of their controllers.

    ``process`` is the folder in /proc of another process, whose groups to return.
    """
    own_groups = {}
    for line in ((process or _PROC) / "cgroup").read_text().splitlines():
        _, keys, path = line.split(":", 2)
        own_groups |= dict.fromkeys(keys.split(","), Path(path))
    found = {}
    for line in (_PROC / "mountinfo").read_text().splitlines():
        before, _, after = line.partition(" - ")
        root, top = map(Path, before.split()[3:5])
        file_system, *_, options = after.split()
        for key in {"cgroup2": [_UNIFIED], "cgroup": options.split(",")}.get(file_system, []):
            if key in own_groups and own_groups[key].is_relative_to(root):
                own = top / own_groups[key].relative_to(root)
                found[key] = _Hierarchy(top, own.parent if own.name == _MOVED else own)
    return found


def _restore(parent: Path) -> None:
    """Undoes what ``Tree.create`` did to this group, as far as no other tree needs it."""
    if not any(parent.glob(f"{_ENABLED}*")):
        return
    with _locked(parent):
        for record in list(parent.glob(f"{_ENABLED}*")):
            try:
                (parent / "cgroup.subtree_control").write_text(f"-{record.name.removeprefix(_ENABLED)}")
            except OSError:  # EBUSY: a child still uses it
                continue
            if (parent / _MOVED).exists() and not _words(parent / "cgroup.subtree_control"):
                _move_processes(parent / _MOVED, parent)
                _remove_directories([parent / _MOVED])
            record.rmdir()


def _move_processes(source: Path, target: Path) -> None:
    """Repeats until the group is empty, because its processes can fork meanwhile."""
    deadline = time.monotonic() + 5
    while pids := _words(source / "cgroup.procs"):
        if time.monotonic() > deadline:
            raise LabError(f"processes {', '.join(sorted(pids))} do not move from {source} to {target}")
        for pid in pids - {"0"}:  # 0 is a process outside this PID namespace
            with suppress(ProcessLookupError):
                (target / "cgroup.procs").write_text(pid)


def _remove_directories(groups: Sequence[Path]) -> None:
    """Removes control groups, children first, once their processes are gone."""
    deadline = time.monotonic() + 5
    for group in groups:
        for path in (*sorted(group.rglob("*/"), reverse=True), group):
            while path.is_dir() and time.monotonic() < deadline:
                try:
                    path.rmdir()
                except OSError:
                    time.sleep(0.01)


@contextmanager
def _locked(group: Path) -> Iterator[None]:
    descriptor = os.open(group, os.O_RDONLY)
    try:
        fcntl.flock(descriptor, fcntl.LOCK_EX)
        yield
    finally:
        os.close(descriptor)


def _enable(group: Path, controllers: Sequence[str]) -> None:
    if controllers:
        try:
            (group / "cgroup.subtree_control").write_text(" ".join(f"+{name}" for name in controllers))
        except OSError as error:
            names = " and ".join(controllers)
            raise LabUnavailable(
                f"cannot enable the cgroup controller {names} in {group}: {error}"
            ) from error


def _set_limit(file: Path, value: int | str) -> None:
    if not file.exists():  # the limits of io and cpu have kernel options of their own
        raise LabUnavailable(
            f"the cgroup controller {file.name.split('.')[0]} of this kernel has no {file.name}"
        )
    file.write_text(str(value))


def _words(file: Path) -> set[str]:
    return set(file.read_text().split())


def _counts(file: Path) -> dict[str, int]:
    return {name: int(count) for name, count in map(str.split, file.read_text().splitlines())}
