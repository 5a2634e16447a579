"""Checks the lab's requirements before it starts, so that tests can skip with a reason."""

from __future__ import annotations

import os
import shutil
from contextlib import suppress
from functools import cache
from pathlib import Path

from tests import kernel
from tests.lab.machines.cgroups import Tree

from .errors import LabError, LabUnavailable, output_of

_TOOLS = (
    "debootstrap",
    "dpkg-scanpackages",
    "ip",
    "nft",
    "nsenter",
    "ssh",
    "ssh-keygen",
    "sysctl",
    "systemd-nspawn",
    "unshare",
)

_TRIAL_SCRIPT = """
set -e
mount -t tmpfs tmpfs /mnt
mkdir /mnt/low /mnt/up /mnt/work /mnt/root
mount -t overlay overlay -o lowerdir=/mnt/low,upperdir=/mnt/up,workdir=/mnt/work /mnt/root
ip link add one type veth peer name two
nft 'add table inet trial; add chain inet trial nat { type nat hook prerouting priority dstnat; }'
"""
"""Tries the operations that a lab needs. Root in a container is often not allowed to do them."""


@cache
def why_unavailable() -> str | None:
    """Returns why this machine cannot run a lab. If it can, increases the inotify limit and returns None."""
    if os.geteuid() != 0:
        return "the lab needs root"
    missing = [tool for tool in _TOOLS if shutil.which(tool) is None]
    if missing:
        return f"the lab needs {', '.join(missing)}: install what tests/lab/packages.txt lists"
    try:
        groups = Tree("trial").directories
        output_of(["unshare", "--mount", "--net", "--pid", "--fork", "sh", "-c", _TRIAL_SCRIPT])
    except (LabError, LabUnavailable) as reason:
        return f"this machine cannot run a lab: {reason}"
    if not all(os.access(group.parent, os.W_OK) for group in groups):
        return "the lab needs control groups that it may write to"
    _raise_inotify_limit()
    return None


#: Each host's systemd and its services hold several inotify instances; kernels allow root 128 in all by default.
_INOTIFY_LIMIT_FILE, _MIN_INOTIFY_INSTANCES = Path("/proc/sys/fs/inotify/max_user_instances"), 1024


def _raise_inotify_limit() -> None:
    """With the default limit, the last host of two concurrent labs silently fails to boot."""
    kernel.restore_at_exit()
    with suppress(OSError):
        if int(_INOTIFY_LIMIT_FILE.read_text()) < _MIN_INOTIFY_INSTANCES:
            _INOTIFY_LIMIT_FILE.write_text(str(_MIN_INOTIFY_INSTANCES))
