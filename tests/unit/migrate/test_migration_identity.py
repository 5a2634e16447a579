"""Whether the server that answers is the old server of a migration."""

import pytest

from redkeep.planning.migrate.identity import identity, sighting

BEFORE = {"run_id": "a", "master_replid": "history", "config_file": "/etc/redis.conf"}
RESTARTED = BEFORE | {"run_id": "b", "master_replid": "new", "uptime_in_seconds": "5"}


@pytest.mark.parametrize(
    ("info", "folder", "has_failover", "expected"),
    [
        pytest.param(BEFORE, "/moved", False, "same", id="the same process"),
        pytest.param(
            RESTARTED | {"master_replid2": "history"},
            "/moved",
            False,
            "same",
            id="it has loaded its snapshot",
        ),
        pytest.param(RESTARTED, "/data", False, "restarted", id="the same files"),
        pytest.param(RESTARTED, "/other", False, "other", id="another folder"),
        pytest.param(RESTARTED | {"config_file": ""}, "/data", False, "other", id="another file"),
        pytest.param(
            RESTARTED | {"uptime_in_seconds": "9000"}, "/data", False, "other", id="it ran beside the old one"
        ),
        pytest.param(RESTARTED, "/other", True, "restarted", id="a former replica"),
        pytest.param(RESTARTED, "", False, "restarted", id="a managed service"),
    ],
)
def test_identity(info, folder, has_failover, expected):
    assert (
        identity([sighting(BEFORE, "/data", 1000)], [(info, folder)], 1060, has_failover=has_failover)
        == expected
    )


def test_the_record_of_an_earlier_release_has_no_folder():
    assert identity([{"run_id": "a"}], [(RESTARTED, "/data")], 0, has_failover=False) == "restarted"
