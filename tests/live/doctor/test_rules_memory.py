"""Memory rules and their fixes: a full server that refuses writes, and one that evicts the keys of a queue."""

from __future__ import annotations

from pathlib import Path

import pytest
import redis

from tests.live.doctor.diagnosis import doctor
from tests.live.doctor.fixes import run_fix
from tests.live.servers import Binary, Server, available, running

pytestmark = pytest.mark.live


@pytest.fixture(params=available()[-1:], ids=str)
def binary(request: pytest.FixtureRequest) -> Binary:
    assert isinstance(request.param, Binary)
    return request.param


def fill(server: Server, count: int) -> None:
    client = server.client()
    for i in range(count):
        client.set(f"cache:{i}", "x" * 100_000)


@pytest.mark.report("https://github.com/bee-queue/bee-queue/issues/101")
def test_full_server_is_an_error_and_a_nearly_full_one_a_warning(binary: Binary, tmp_path: Path) -> None:
    with running(binary, tmp_path, "maxmemory 20mb\nmaxmemory-policy noeviction\n") as server:
        assert not doctor(server).of("memory-full")
        with pytest.raises(redis.ResponseError, match="maxmemory"):
            fill(server, 1000)
        diagnosis = doctor(server)
        finding = diagnosis.only("memory-full")
        assert diagnosis.findings[0] == finding
        assert finding.severity == "error"
        assert "of maxmemory 20.0 MiB" in finding.evidence
        run_fix(finding)
        fill(server, 20)
        assert not doctor(server).of("memory-full")
        server.client().config_set("maxmemory", int(server.client().info("memory")["used_memory"] / 0.92))
        assert doctor(server).only("memory-full").severity == "warning"


@pytest.mark.parametrize("key", ["bull:mail:meta", "queue:default", "_kombu.binding.celery", "rq:queues"])
@pytest.mark.report("https://github.com/taskforcesh/bullmq/issues/1046")
def test_eviction_is_reported_only_with_job_queues(binary: Binary, tmp_path: Path, key: str) -> None:
    with running(binary, tmp_path, "maxmemory 10mb\nmaxmemory-policy allkeys-lru\n") as server:
        fill(server, 200)
        assert not doctor(server).of("evicting-jobs")
        server.client().sadd(key, "job")
        finding = doctor(server).only("evicting-jobs")
        assert "maxmemory-policy allkeys-lru" in finding.evidence
        run_fix(finding)
        assert server.client().config_get("maxmemory-policy") == {"maxmemory-policy": "noeviction"}
        assert not doctor(server).of("evicting-jobs")
