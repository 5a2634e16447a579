"""Writes come back at once if the Sentinels do not carry out the failover of a switchover."""

from pathlib import Path

import pytest

from tests.live.failover.test_switchover import YES, Deployment

pytestmark = [pytest.mark.live, pytest.mark.timeout(300)]


@pytest.mark.parametrize("fault", ["the leader refuses", "all refuse", "the promotion times out"])
def test_writes_do_not_wait_for_an_election(tmp_path, fault):
    deployment = Deployment(tmp_path, "sentinel", "valkey")
    try:
        old = deployment.primary()
        base = Path(deployment.admin(old).config_get("dir")["dir"]).parents[1]
        sentinels = [deployment.admin(node["name"]) for node in deployment.nodes("sentinel")]
        for sentinel in sentinels[-1:] if fault == "the leader refuses" else sentinels:
            if fault == "the promotion times out":
                sentinel.sentinel_set(deployment.name, "failover-timeout", 1000)
            else:
                sentinel.execute_command("ACL", "SETUSER", "redkeep", "-sentinel|failover")
        for name in deployment.replicas_of(old) if fault == "the promotion times out" else ():
            deployment.admin(name).execute_command("ACL", "SETUSER", "sentinel", "-slaveof", "-replicaof")
        with deployment.writer() as writer:
            writer.wait_for_writes()
            result = deployment.run("switchover", *YES)
            writer.wait_for_writes()
        if fault == "the leader refuses":
            assert (result.status, deployment.primary() != old) == (0, True), result.transcript
        else:
            result.error(1, f"{old} is the primary again")
        assert not any("+odown" in log.read_text() for log in base.glob("sentinel-*/data/supervisor.log"))
        assert writer.lost() == []
    finally:
        deployment.close()
