"""The gate takes the file of a restore that has ended only if the server was stopped for it."""

import os
import subprocess
import time

import pytest


@pytest.mark.parametrize(
    ("named_ago", "stopped_ago", "taken"), [(3, 2, True), (2, 3, False), (30, 2, False), (90, 89, False)]
)
def test_the_cleanup_of_the_job_does_not_change_the_answer(root, tmp_path, named_ago, stopped_ago, taken):
    now = time.time()
    for name, ago in {"restore.rdb": named_ago, "server.log": stopped_ago}.items():
        (tmp_path / name).touch()
        os.utime(tmp_path / name, (now - ago, now - ago))
    (tmp_path / "download").hardlink_to(tmp_path / "restore.rdb")
    (tmp_path / "download").unlink()
    script = root / "src/redkeep/hostscripts/gate/restored.sh"
    command = ["bash", "-c", '. "$0"; was_stopped_for restore.rdb', script]
    assert (subprocess.run(command, cwd=tmp_path, check=False).returncode == 0) == taken
