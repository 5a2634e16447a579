"""The process that keeps a lab alive. Usage: python keeper.py OWNER_PIDFD DIRECTORY CGROUP...

The keeper creates the lab's namespaces, and its only child is PID 1 in them. The lab ends when the owner, the keeper
or the child exits: the kernel kills a PID namespace with its PID 1, and removes the mounts and network namespaces
with the last process.

- The owner (pytest) exits, even by kill -9: its pidfd becomes readable here.
- The keeper is killed: the child asked the kernel to be killed with its parent.
- The child is killed: its pidfd becomes readable here.

The keeper then removes the empty control groups and DIRECTORY. To start quickly, it loads cgroups.py without the
rest of this package.
"""

from __future__ import annotations

import ctypes
import os
import select
import shutil
import signal
import subprocess
import sys
from importlib import import_module
from pathlib import Path
from types import ModuleType

_CLONE_NEWNS, _CLONE_NEWPID = 0x00020000, 0x20000000
_PR_SET_PDEATHSIG = 1
_SYS_PIDFD_OPEN = 434
_libc = ctypes.CDLL(None, use_errno=True)


def main() -> None:
    owner, directory, groups = int(sys.argv[1]), Path(sys.argv[2]), [Path(name) for name in sys.argv[3:]]
    cgroups = _load_cgroups()
    os.setsid()
    for name in (signal.SIGINT, signal.SIGTERM, signal.SIGHUP):
        signal.signal(name, signal.SIG_IGN)
    _unshare(_CLONE_NEWNS)
    _mount("--make-rprivate", "/")
    # A private /run holds the names of network namespaces, systemd-nspawn's temporary files and the hosts' disks. It
    # is in memory, and is freed with the mount.
    _mount("-t", "tmpfs", "-o", "mode=0755,size=90%", "tmpfs", "/run")
    for path in ("/run/netns", "/run/lock", "/run/hosts"):
        Path(path).mkdir()
    _unshare(_CLONE_NEWPID)
    ready_reader, ready_writer = os.pipe()
    init_pid = os.fork()
    if init_pid == 0:
        os.close(ready_reader)
        _run_init(ready_writer)
    os.close(ready_writer)
    if os.read(ready_reader, 1):
        print(init_pid, flush=True)
        _wait_for_any(owner, pidfd_open(init_pid), sys.stdin.fileno())
    os.kill(init_pid, signal.SIGKILL)
    os.waitpid(init_pid, 0)
    shutil.rmtree(directory, ignore_errors=True)
    cgroups.remove(groups)


def pidfd_open(pid: int) -> int:
    """A Python that was built for old kernels, as conda-forge's is, lacks ``os.pidfd_open``."""
    if (descriptor := _libc.syscall(_SYS_PIDFD_OPEN, pid, 0)) < 0:
        raise OSError(ctypes.get_errno(), os.strerror(ctypes.get_errno()))
    return descriptor


def _run_init(ready_writer: int) -> None:
    """Runs as the lab's PID 1: mounts /proc, tells the keeper that it is ready, and reaps orphans forever."""
    _libc.prctl(_PR_SET_PDEATHSIG, signal.SIGKILL)
    signal.signal(signal.SIGCHLD, signal.SIG_DFL)
    _mount("-t", "proc", "proc", "/proc")
    signal.signal(signal.SIGCHLD, signal.SIG_IGN)
    os.write(ready_writer, b"!")
    os.close(ready_writer)
    while True:
        signal.pause()


def _wait_for_any(*descriptors: int) -> None:
    """Waits until a descriptor is readable: a process exited, or the owner closed the pipe."""
    poll = select.poll()
    for descriptor in descriptors:
        poll.register(descriptor, select.POLLIN)
    poll.poll()


def _load_cgroups() -> ModuleType:
    """An empty package stands in for tests.lab, whose __init__.py would import the whole lab."""
    package = sys.modules["tests.lab"] = ModuleType("tests.lab")
    package.__path__ = [str(Path(__file__).parents[1])]
    return import_module("tests.lab.machines.cgroups")


def _unshare(flags: int) -> None:
    if _libc.unshare(flags):
        raise OSError(ctypes.get_errno(), "unshare")


def _mount(*arguments: str) -> None:
    subprocess.run(["mount", *arguments], check=True)


if __name__ == "__main__":
    main()
