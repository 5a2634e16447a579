"""Tests the nginx setup of ``rescue plan`` on a temporary copy of this system, which has only a loopback network."""

from __future__ import annotations

import os
import re
import subprocess
from pathlib import Path

import pytest

from tests.rescue import disks

_HOST_SCRIPT = """\
set -eu
ip link set lo up
mount -t tmpfs tmpfs "$1/host"
mkdir "$1/host/changes" "$1/host/work" "$1/host/root"
mount -t overlay overlay -o "lowerdir=/,upperdir=$1/host/changes,workdir=$1/host/work" "$1/host/root"
mkdir -p "$1/host/root$1"
mount --bind "$1" "$1/host/root$1"
mount --bind /dev "$1/host/root/dev"
mount -t proc proc "$1/host/root/proc"
mount -t tmpfs tmpfs "$1/host/root/run"
rm -f "$1/host/root/etc/nginx/sites-enabled/"*
exec chroot "$1/host/root" sh -euc "systemctl() { nginx; }; cd '$1'; $2"
"""


def commands(text: str, title: str) -> str:
    """Returns the command lines of a section of REBUILD.md."""
    (section,) = [s for s in re.split(r"^## ", text, flags=re.M) if re.match(rf"\d+\. {title}\b", s)]
    return "\n".join(line.strip() for line in section.splitlines() if line.startswith("    "))


def new_host(folder: Path, script: str) -> str:
    """Runs a shell script as root on a new temporary host and returns its output. ``folder`` has the same path there."""
    if os.geteuid() != 0:
        pytest.skip("a temporary host needs root")
    disks.need("nginx", "curl", "unshare", "ip")
    (folder / "host").mkdir(exist_ok=True)
    result = subprocess.run(
        [
            "unshare",
            "--mount",
            "--net",
            "--pid",
            "--fork",
            "--kill-child",
            "sh",
            "-c",
            _HOST_SCRIPT,
            "sh",
            str(folder),
            script,
        ],
        capture_output=True,
        encoding="utf-8",
        errors="surrogateescape",
        timeout=120,
    )
    assert result.returncode == 0, result.stderr
    return result.stdout
