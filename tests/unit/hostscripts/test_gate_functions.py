"""The gate's functions, from tables of replies."""

import time

import pytest
from tests.bash import call, info


@pytest.mark.parametrize(("down", "ahead"), [("a[$(touch HERE)]", False), ("30", False), ("0", True)])
def test_command_in_a_reply_of_a_replica_is_not_executed(down, ahead, tmp_path):
    reply = info(role="slave", master_link_status="down", master_link_down_since_seconds=down)
    disk = {"EMPTY": "false", "DISK_COMPLETE": "false", "DISK_REPLID": "", "NEWEST": int(time.time())}
    status, _ = call("gate", 'is_ahead 192.0.2.1,6379 "$1"', reply, folder=tmp_path, **disk)
    assert (status == 0) == ahead
    assert not list(tmp_path.iterdir())
