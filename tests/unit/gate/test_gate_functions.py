"""The gate's functions, from tables of replies."""

import pytest
from tests.bash import call, info

ID = "a" * 40
DOWN = {"master_link_status": "down"}
RESTARTED = DOWN | {"master_link_down_since_seconds": -1, "db0": "keys=5"}
CUT = {"DISK_CUT": "true"}


@pytest.mark.parametrize(
    ("disk", "replica", "ahead"),
    [
        ({}, DOWN | {"master_link_down_since_seconds": 90}, True),
        ({}, DOWN | {"master_link_down_since_seconds": 200}, False),
        ({}, DOWN | {"master_link_down_since_seconds": "a[$(touch HERE)]"}, False),
        ({}, {"master_link_status": "up", "master_last_io_seconds_ago": 90}, True),
        ({}, {"master_link_status": "up", "master_last_io_seconds_ago": 200}, False),  # a dead link
        ({"K_REACHED": 8}, DOWN | {"master_link_down_since_seconds": 0, "slave_repl_offset": 7}, False),
        ({"K_REACHED": 8}, DOWN | {"master_link_down_since_seconds": 0, "slave_repl_offset": 8}, True),
        ({}, RESTARTED, False),
        (CUT, RESTARTED, True),
        (CUT | {"K_REPLICAS": "192.0.2.1,6379=1000"}, RESTARTED, False),  # it was last in sync long before
        ({"EMPTY": "true"}, RESTARTED, True),
        ({"DISK_COMPLETE": "true"}, RESTARTED, False),
    ],
)
def test_replica_is_ahead(disk, replica, ahead, tmp_path):
    """Our newest write is 100 seconds old."""
    variables = dict.fromkeys(("EMPTY", "DISK_COMPLETE", "DISK_CUT"), "false")
    variables |= dict.fromkeys(("DISK_REPLID", "STOPPED_AT", "K_REACHED", "K_REPLICAS"), "")
    variables |= {"MODE": "standalone", "PERSISTENCE": "aof", "K_ID": ID} | disk
    code = 'query() { :; }; NEWEST=$(($(date +%s) - 100)); is_ahead 192.0.2.1,6379 "$1"'
    status, _ = call(
        "gate", code, info(role="slave", master_replid=ID, **replica), folder=tmp_path, **variables
    )
    assert (status == 0) == ahead
    assert not list(tmp_path.iterdir())
