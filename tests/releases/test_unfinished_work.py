"""Today's code finishes a migration or a restore that a release began, and the application loses nothing.

The release also runs each of these steps to its end, so the phases between two commands are tested too.
"""

from __future__ import annotations

import pytest

from tests.sweep.interruptions.outcomes import outcomes

from .released import WITH_JOBS, source_of

pytestmark = [pytest.mark.live, pytest.mark.timeout(1800)]

#: Each change of the record, and the effects that begin a phase which the release does not record.
CUTOVER = r"host (write unfinished|exec .*cutover|rm settings)|new REPLICAOF|old CONFIG SET .*to-write"
#: scenario -> the effects after which the release is killed
EFFECTS = {
    "migrate-job-start": "host jobs/start",
    "migrate-replication-cut-over": CUTOVER,
    "migrate-copy-cut-over": CUTOVER,
    "migrate-replication-back": "host exec .*cutover|new REPLICAOF",
    "migrate-replication-cancel": "new REPLICAOF",
    "restore-here": "primary (keys #1$|BGSAVE)|.*FLUSHALL",
    "restore-job": "primary (keys #1$|BGSAVE)",
    "restore-files": "primary SHUTDOWN",
}


@pytest.mark.parametrize("scenario", EFFECTS)
def test_work_of_a_release_is_finished(scenario, tmp_path):
    source_of(WITH_JOBS)
    points = f"killed after (job: )?({EFFECTS[scenario]})"
    assert outcomes(tmp_path, scenario, points, "--begun-by", WITH_JOBS) - {"not-reached"} == {"done"}
