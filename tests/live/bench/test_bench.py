"""``redkeep bench`` on real servers, and on a host behind SSH."""

from __future__ import annotations

import json
import os
import signal
import subprocess
import sys
import threading
import time
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path
from typing import Any

import pytest

import redkeep.bench
from tests.cli import Redkeep
from tests.live.doctor.test_check_from import remote_host
from tests.live.netns import in_public_network, needs_network
from tests.live.servers import Binary, Server, available, running, until

pytestmark = pytest.mark.live


@pytest.fixture
def binary() -> Binary:
    return available()[-1]


def test_server_with_keys_is_refused_by_default(binary: Binary, tmp_path: Path) -> None:
    run = Redkeep(tmp_path)
    with running(binary, tmp_path / "server", "requirepass secret\n") as server:
        server.client(password="secret").set("mine", "x")
        url = f"redis://:secret@127.0.0.1:{server.port}"
        run("bench", url).error(4, "1 keys", "--with-data")
        result = run("bench", url, "--with-data", "--json").ok().json
        assert server.client(password="secret").keys() == ["mine"]
    assert result["most"]["throughput"] > 100
    assert len(result["engine"]) == 10
    assert all(step["p50_ms"] <= step["p99_ms"] <= step["p999_ms"] for step in result["engine"])
    page = (tmp_path / result["report"]).read_text()
    assert "<svg" in page
    assert "http" not in page, "the report must work offline"
    assert "secret" not in page + json.dumps(result)


@pytest.mark.parametrize("ending", [signal.SIGINT, signal.SIGKILL])
def test_interrupted_run_leaves_no_keys_or_connections(ending: int, binary: Binary, tmp_path: Path) -> None:
    with running(binary, tmp_path / "server") as server, server.client(db=3) as client:
        command = Redkeep(tmp_path).argv("bench", f"redis://127.0.0.1:{server.port}/3")
        with subprocess.Popen(command, cwd=tmp_path) as process:
            until(lambda: "cmdstat_get" in client.info("commandstats"), seconds=60)
            databases = set(client.info("keyspace"))
            process.send_signal(ending)
        assert databases == {"db3"}
        until(lambda: not client.dbsize() and len(client.client_list()) == 1, seconds=60)


@pytest.mark.quick
def test_one_second_stall_is_reported(binary: Binary, tmp_path: Path) -> None:
    program = Path(redkeep.bench.__file__).with_name("load.py")
    with running(binary, tmp_path / "server") as server:
        settings = {"host": "127.0.0.1", "port": server.port, "user": "default", "password": "", "tls": False}
        settings |= {"connections": 50, "value": 100, "writes": 0.2, "prefix": "x:"}
        with subprocess.Popen(
            [sys.executable, program], stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True
        ) as load:
            assert load.stdin
            assert load.stdout
            print(json.dumps(settings), file=load.stdin, flush=True)
            assert load.stdout.readline() == "{}\n"
            print('{"seconds": 5, "rate": 1000}', file=load.stdin, flush=True)
            until(lambda: "cmdstat_get" in server.client().info("commandstats"), what="the load")
            server.process.send_signal(signal.SIGSTOP)
            time.sleep(1)
            server.process.send_signal(signal.SIGCONT)
            result = json.loads(load.stdout.readline())
            load.stdin.close()
        assert result["p99_ms"] > 700, result
        assert server.client().dbsize() == 0


@contextmanager
def slowed_down(server: Server) -> Iterator[None]:
    """Slows the server down with ten MONITOR clients."""
    with ExitStack() as stack:
        for _ in range(10):
            client = server.client().connection_pool.get_connection()
            stack.callback(client.disconnect)
            client.send_command("MONITOR")
            socket = client._sock
            threading.Thread(target=_drain, args=(socket,), daemon=True).start()
        yield


def _drain(socket: Any) -> None:
    try:
        while socket.recv(1 << 20):
            pass
    except OSError:
        pass


def test_compare_finds_the_slower_server(binary: Binary, tmp_path: Path) -> None:
    with running(binary, tmp_path / "a") as a, running(binary, tmp_path / "b") as b, slowed_down(a):
        command = Redkeep(tmp_path, timeout=300)(
            "bench", "compare", f"127.0.0.1:{a.port}", f"127.0.0.1:{b.port}", "--json"
        )
    result = command.ok().json
    assert result["verdict"] == "b", result["sentence"]
    low, high = result["interval_percent"]
    assert 0 < low <= result["difference_percent"] <= high
    assert result["sentence"].startswith("B is better")


@needs_network
def test_host_is_measured_from_another_host(tmp_path: Path) -> None:
    """A temporary server runs on the host, and nothing is left behind."""

    def body() -> None:
        with remote_host(tmp_path) as app:
            result = app.run("bench", "app", "--from", "local", "--json", timeout=300).ok().json
            listening = ["nsenter", f"--net={app.network}", "ss", "-Hltn", "sport = :16379"]
            assert not subprocess.run(listening, capture_output=True, text=True, check=True).stdout
        assert result["host"]["vcpus"] == os.cpu_count()
        assert result["host"]["longest_pause_ms"] > 0
        assert result["most"]["throughput"] > 100
        assert "round_trip_p50_us" in result["host"] or "sockperf" in result["host"]["missing_between"]
        assert not list(Path("/var/tmp").glob("redkeep-bench.*"))

    in_public_network(body)
