"""The points at which data is most at risk, and the proof that the sweep finds faults."""

from __future__ import annotations

import pytest

from tests.releases.released import WITH_JOBS, source_of

from .outcomes import outcomes
from .points import points_of

#: scenario -> its points in ``make test-hosts``
FIXED = {
    "destroy-keep": "killed after host nodes/stopsupervised #1",
    "restore-here": "killed after primary .*(FLUSHALL|BGSAVE) #1",
    "migrate-replication-cancel": "killed after new REPLICAOF NO ONE",
    "migrate-replication-cut-over": "killed after host exec .*cutover",
    "migrate-copy-cut-over": "killed after host rm settings",
}


@pytest.mark.safety
@pytest.mark.live
@pytest.mark.timeout(600)
@pytest.mark.parametrize("scenario", FIXED)
def test_fixed_points(scenario, tmp_path):
    assert outcomes(tmp_path, scenario, FIXED[scenario]) == {"done"}


@pytest.mark.live
@pytest.mark.timeout(1200)
def test_sweep_finds_the_faults_of_a_release(tmp_path):
    """Its second ``--cancel`` keeps the keys."""
    source_of(WITH_JOBS)
    found = outcomes(tmp_path, "migrate-replication-cancel", "killed", "--commit", WITH_JOBS)
    assert {"done", "data"} <= found


@pytest.mark.live
@pytest.mark.timeout(1200)
def test_a_restore_into_another_deployment_leaves_no_user(tmp_path):
    points = "killed after job: host write unfinished.json #3|error at job: primary ACL DELUSER"
    assert outcomes(tmp_path, "restore-into", points) == {"done"}


@pytest.mark.quick
def test_a_loop_is_stopped_only_at_its_start_and_its_end():
    points = points_of(["copy"] * 50)
    assert [point for point in points if point.startswith("killed")] == [
        *("killed before copy #1", "killed after copy #1", "killed after copy #2"),
        *("killed before copy #50", "killed after copy #50"),
    ]


@pytest.mark.quick
def test_points_do_not_depend_on_how_a_job_and_its_command_alternate():
    points = points_of(["start", "job: copy", "tell", "job: save"])
    assert points == points_of(["start", "tell", "job: copy", "job: save"])
    assert "killed before job: copy #1" in points
