"""The lock that stops two operators from changing a deployment at once. Real shells on this machine hold it."""

from __future__ import annotations

import asyncio
import os
import signal
import socket
import subprocess
import sys
from pathlib import Path

import pytest

from redkeep.errors import LockedError
from redkeep.hosts.base import RunningCommand
from redkeep.hosts.facts.host import OPERATOR_LOCK, FactsQuery, gather_facts
from redkeep.hosts.local import LocalHost
from redkeep.model.state.lockholder import window_line
from redkeep.state import lock
from redkeep.state.heartbeat import beating
from redkeep.state.lock import locked

pytestmark = pytest.mark.live


async def test_lock_error_names_the_operator_and_the_time(tmp_path: Path) -> None:
    hosts = [(LocalHost(), str(tmp_path))]
    async with locked(hosts, purpose="apply"):
        with pytest.raises(LockedError) as refused:
            async with locked(hosts, purpose="apply"):
                pass
        assert "(apply)" in refused.value.where
        assert "since 20" in refused.value.where
    async with locked(hosts, purpose="apply"):  # the first lock was released
        pass


async def test_observation_names_the_lock_holder(tmp_path: Path) -> None:
    users = tmp_path / "6379/conf/users.acl"
    users.parent.mkdir(parents=True)
    users.write_text("user exporter on nopass ~* +info\n")
    query = FactsQuery(str(tmp_path))
    free = await gather_facts(LocalHost(), query, root=False)
    async with locked([(LocalHost(), str(tmp_path))], purpose="apply"):
        held = await gather_facts(LocalHost(), query, root=False)
    assert (free.lock_holder, "(apply)" in held.lock_holder) == ("", True)
    assert free.acl_lines == held.acl_lines == (f"{users}:user exporter on nopass ~* +info",)


@pytest.mark.quick
async def test_a_turn_is_found_without_waiting_for_the_lost_host(tmp_path):
    class Lost(LocalHost):
        async def run(self, *_, **__):
            await asyncio.Event().wait()

    hosts, base = [Lost(), LocalHost(sudo=False), LocalHost(sudo=False)], str(tmp_path)
    async with asyncio.timeout(30):
        async with locked([(LocalHost(), base)], purpose="apply"):
            await lock.require_no_turn_on(hosts, base)
            (tmp_path / OPERATOR_LOCK).write_text(window_line("a", 3))
            with pytest.raises(LockedError, match="a has its turn"):
                await lock.require_no_turn_on(hosts, base)
        await lock.require_no_turn_on(hosts, base)


@pytest.mark.quick
async def test_lost_lock_cancels_the_work(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(lock, "_HEARTBEAT_SECONDS", 0.1)
    with pytest.raises(LockedError) as lost:
        await _work_and_lose_lock(tmp_path)
    assert ("lock was lost" in lost.value.what, lost.value.where) == (True, "local")


@pytest.mark.quick
async def test_heartbeats_go_on_while_the_event_loop_is_blocked() -> None:
    reader, writer = socket.socketpair()
    reader.settimeout(60)
    with reader, writer, beating(lambda: writer.sendall(b"."), 0.05):
        assert [reader.recv(1) for _ in range(3)] == [b"."] * 3


async def test_the_first_host_gets_heartbeats_while_another_is_slow(tmp_path, monkeypatch):
    has_beaten = asyncio.Event()

    class Slow(LocalHost):
        async def start(self, script):
            await has_beaten.wait()
            return await super().start(script)

    monkeypatch.setattr(lock, "_HEARTBEAT_SECONDS", 0.05)
    monkeypatch.setattr(RunningCommand, "offer", lambda *_: not has_beaten.set())
    hosts = [(LocalHost("a"), f"{tmp_path}/a"), (Slow("b"), f"{tmp_path}/b")]
    async with asyncio.timeout(60), locked(hosts, purpose="apply"):
        assert has_beaten.is_set()


async def _work_and_lose_lock(folder: Path) -> None:
    async with locked([(LocalHost(), str(folder))], purpose="apply"):
        os.kill(_holder_pid(folder / OPERATOR_LOCK), signal.SIGKILL)
        await asyncio.sleep(20)
        pytest.fail("the work continued without the lock")


def _holder_pid(path: Path) -> int:
    for descriptor in Path("/proc").glob("[0-9]*/fd/9"):
        try:
            if descriptor.resolve() == path and "bash" in (descriptor.parents[1] / "comm").read_text():
                return int(descriptor.parents[1].name)
        except OSError:
            continue
    raise AssertionError("no process holds the lock")


@pytest.mark.skipif(os.geteuid() != 0, reason="becomes another user")
def test_user_without_a_name_is_shown_by_uid() -> None:
    """Containers often run with a UID that has no user name."""
    result = subprocess.run(
        [
            sys.executable,
            "-c",
            "import os; from redkeep.state import lock; os.setuid(54321); print(lock.user_name())",
        ],
        env={k: v for k, v in os.environ.items() if k not in ("LOGNAME", "USER", "LNAME", "USERNAME")},
        capture_output=True,
        text=True,
        timeout=60,
    )
    assert result.stdout == "uid 54321\n", result.stderr
