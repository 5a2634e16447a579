"""Kills ``apply`` after a step of creating a local Cluster of six nodes. The next ``apply`` finishes the Cluster."""

from __future__ import annotations

from pathlib import Path

import pytest

from tests.cli import Redkeep
from tests.killed import apply_killed_after
from tests.ports import free_block

pytestmark = pytest.mark.live

#: The steps between two kills. Each kill needs a new Cluster.
STRIDE = 7


@pytest.mark.timeout(900)
def test_next_apply_finishes_a_killed_apply(tmp_path: Path) -> None:
    run = Redkeep(tmp_path, environment={"HOME": str(tmp_path)})
    port = free_block(6)  # also makes the name unique: an aborted run might leave its deployment behind
    run.write(f"name: killed-{port}\nmode: cluster\nhosts: [local]\nport: {port}\n")
    steps = 8
    try:
        while apply_killed_after(run, steps) is not None:
            applied = run("apply", "--yes", "--json").ok().json
            assert applied["verified"]["ok"], (steps, applied["verified"])
            run("destroy", "--yes", "--delete-data").ok()
            steps += STRIDE
        assert steps > 20  # the host, six files, six starts, slots, CLUSTER MEET, replicas, settings
    finally:
        run("destroy", "--yes", "--delete-data")
