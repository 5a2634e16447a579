"""Blocking readers and subscribers with the printed settings: no errors while idle, and work after each fault."""

from __future__ import annotations

from pathlib import Path

import pytest

from tests.clients.roles import running_roles
from tests.clients.stage import VARIANTS, Mode, staged

pytestmark = [pytest.mark.live, pytest.mark.clients, pytest.mark.timeout(1500)]


def test_redis_py_readers_leave_a_frozen_host(tmp_path: Path) -> None:
    with (
        staged("sentinel", tmp_path) as stage,
        running_roles(stage, tmp_path, ["redis-py"], wait_s=2) as roles,
    ):
        assert roles.problems(roles.fault("freeze")) == {}


@pytest.mark.parametrize("mode", ["sentinel", "cluster"])
def test_readers_of_all_libraries(mode: Mode, tmp_path: Path) -> None:
    # With "fast", the reply timeout is 1 s, which a busy machine exceeds without a fault.
    more = "failover: balanced\n" + VARIANTS["tls"] + (VARIANTS["account"] if mode == "sentinel" else "")
    with staged(mode, tmp_path, more) as stage, running_roles(stage, tmp_path) as roles:
        assert roles.idle(25) == {}  # longer than all timeouts and retries
        for fault in ("kill", "freeze", "switchover"):
            if (mode, fault) == ("cluster", "switchover"):  # phpredis can crash, as its settings say
                roles.programs = [p for p in roles.programs if p.name != "phpredis"]
            assert roles.problems(roles.fault(fault)) == {}, fault
