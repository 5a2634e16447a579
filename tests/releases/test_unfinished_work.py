"""Today's code finishes a migration or a restore that a release began, and the application loses nothing.

The release also runs each step to its end, so the phases between two commands are tested too.
"""

from __future__ import annotations

import pytest

from tests.sweep.interruptions.outcomes import outcomes

from .released import WITH_JOBS, source_of

pytestmark = [pytest.mark.live, pytest.mark.timeout(1800)]

#: Each change of the record, and the effects that begin a phase which the release does not record.
PHASES = (
    r"killed after (job: )?(host (write unfinished|exec .*cutover|rm settings|jobs/start)"
    r"|new REPLICAOF|old CONFIG SET .*to-write|primary (keys #1$|SHUTDOWN|BGSAVE)|.*FLUSHALL)"
)
SCENARIOS = [
    *(f"migrate-replication-{step}" for step in ("start", "cut-over", "back", "finish", "cancel")),
    *(f"migrate-copy-{step}" for step in ("start", "cut-over", "finish", "cancel")),
    *("migrate-job-start", "restore-here", "restore-job", "restore-files"),
]


@pytest.mark.parametrize("scenario", SCENARIOS)
def test_work_of_a_release_is_finished(scenario, tmp_path):
    source_of(WITH_JOBS)
    assert outcomes(tmp_path, scenario, PHASES, "--begun-by", WITH_JOBS) - {"not-reached"} == {"done"}
