"""If the operator's computer has no network, Redkeep says so. It does not report the hosts as down."""

from __future__ import annotations

import subprocess
from pathlib import Path

import pytest

from tests.cli import Redkeep

pytestmark = pytest.mark.live


def test_missing_network_is_reported(tmp_path: Path) -> None:
    run = Redkeep(tmp_path)
    hosts = "".join(f"  - {{name: h{i}, ssh: root@192.0.2.{i}, private: 10.0.0.{i}}}\n" for i in (1, 2, 3))
    run.write(f"name: shop\nmode: sentinel\nhosts:\n{hosts}")

    def run_offline(command: str) -> subprocess.CompletedProcess[str]:
        words = ["unshare", "--net", *run.argv(command)]
        return subprocess.run(
            words, cwd=tmp_path, env=run.variables(), capture_output=True, text=True, timeout=120, check=False
        )

    for command in ("status", "check"):
        result = run_offline(command)
        assert (result.returncode, result.stdout) == (1, ""), "without a network, there are no nodes to show"
        assert "this computer reaches none of the 3 hosts" in result.stderr
        assert "check this computer's network" in result.stderr
