"""A server that does not answer is not taken for an empty one."""

from __future__ import annotations

import subprocess
from pathlib import Path

import pytest
from tests.unit.planning.simulate import desired_of
from tests.unit.replication.test_replication import WITH_SENTINELS, WITH_SENTINELS_UP

from redkeep.errors import EngineError
from redkeep.hostscripts import invocation
from redkeep.model.topology import Unreachable
from redkeep.run.steps.datafiles.datafolder import require_known_state


def test_a_silent_server_that_would_not_save_is_not_stopped() -> None:
    node = desired_of(WITH_SENTINELS, WITH_SENTINELS_UP).servers[0]
    require_known_state(node, Unreachable("connection refused", refused=True))
    with pytest.raises(EngineError, match="only copy"):
        require_known_state(node, Unreachable("no answer"))


def test_removing_a_node_without_data_files_keeps_its_kept_copies(tmp_path: Path) -> None:
    copy = Path("6379/data/kept/20260101-000000/dump.rdb")
    (tmp_path / copy).parent.mkdir(parents=True)
    (tmp_path / copy).write_text("keys")
    folder, archive = tmp_path / "6379", tmp_path / "removed"
    script = invocation("removal/node", FOLDER=str(folder), DATA=str(folder / "data"), ARCHIVE=str(archive))
    subprocess.run(["sh", "-c", script], check=True)
    assert (archive / copy).read_text() == "keys"
