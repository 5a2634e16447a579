"""The lab's private apt. These tests need no lab, and download nothing."""

from __future__ import annotations

import fcntl
import shutil
from pathlib import Path

import pytest

from tests.lab.errors import output_of

from .mirror import _private_apt
from .recipe import DISTRIBUTIONS


@pytest.mark.quick
@pytest.mark.skipif(not shutil.which("apt-get"), reason="needs apt")
def test_two_layers_download_for_one_base_image_at_once(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("REDKEEP_LAB_MIRROR", "file:/nonexistent")
    dpkg = tmp_path / "base/var/lib/dpkg"
    dpkg.mkdir(parents=True)
    (dpkg / "status").write_text(
        "Package: in-base\nStatus: install ok installed\nArchitecture: all\nVersion: 1\n"
    )
    apt = _private_apt(DISTRIBUTIONS["bookworm"], tmp_path / "base", tmp_path, tmp_path / "scratch")
    with (dpkg / "lock-frontend").open("w") as lock:
        fcntl.lockf(lock, fcntl.LOCK_EX)  # as the apt of another layer would
        output_of([*apt, "install", "--download-only", "in-base"])
