"""Whether the gate takes the file of a restore."""

import os

import pytest
from tests.bash import call

NOW = 1_800_000_000


@pytest.mark.parametrize(
    ("named_ago", "stopped_ago", "taken"),
    [(3, 2, True), (60, 45, True), (2, 3, False), (30, 2, False), (61, 60, False)],
)
def test_the_cleanup_of_the_job_does_not_change_the_answer(named_ago, stopped_ago, taken, tmp_path):
    for name, ago in (("restore.rdb", named_ago), ("server.log", stopped_ago)):
        (tmp_path / name).touch()
        os.utime(tmp_path / name, (NOW - ago, NOW - ago))
    (tmp_path / "download").hardlink_to(tmp_path / "restore.rdb")
    (tmp_path / "download").unlink()
    status, _ = call("gate", "was_stopped_for restore.rdb", folder=tmp_path, REDKEEP_TEST_NOW=NOW)
    assert (status == 0) == taken
