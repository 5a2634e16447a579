"""The demo's output and cleanup. The name of its folder has a space and a quote, to test shell quoting."""

from __future__ import annotations

import os
import signal
import subprocess
import time
from pathlib import Path

import pytest

from tests.cli import Redkeep

pytestmark = pytest.mark.live


@pytest.fixture
def run(tmp_path: Path) -> Redkeep:
    temporary = tmp_path / "it's a folder"
    temporary.mkdir()
    return Redkeep(tmp_path, environment={"TMPDIR": str(temporary)}, timeout=300)


def temporary_folder(run: Redkeep) -> Path:
    return Path(run.environment["TMPDIR"])


def leftovers(run: Redkeep) -> list[str]:
    """Returns the demo's remaining files, and processes that refer to its folder."""
    remaining = [str(p) for p in temporary_folder(run).iterdir()]
    for process in Path("/proc").glob("[0-9]*"):
        try:
            description = (process / "cmdline").read_bytes() + str((process / "cwd").readlink()).encode()
        except OSError:
            continue
        if str(temporary_folder(run)).encode() in description:
            remaining.append(description.replace(b"\0", b" ").decode(errors="replace"))
    return remaining


def assert_no_leftovers(run: Redkeep) -> None:
    deadline = time.monotonic() + 60
    while remaining := leftovers(run):
        assert time.monotonic() < deadline, remaining
        time.sleep(0.1)


def start_demo(run: Redkeep, *arguments: str) -> subprocess.Popen[str]:
    return subprocess.Popen(
        run.argv("demo", "--mode", "standalone", *arguments),
        cwd=run.folder,
        env=run.variables(),
        stdin=subprocess.DEVNULL,
        stdout=subprocess.PIPE,
        stderr=subprocess.PIPE,
        text=True,
    )


def read_until(process: subprocess.Popen[str], word: str) -> str:
    stream = process.stdout
    assert stream is not None
    output = ""
    for line in stream:
        output += line
        if word in line:
            return output
    raise AssertionError(output)


@pytest.mark.quick("sentinel")
@pytest.mark.parametrize("mode", ["sentinel", "cluster"])
def test_demo_with_once_runs_a_drill_and_cleans_up(run: Redkeep, mode: str) -> None:
    document = run("demo", "--once", "--json", "--mode", mode).ok().json
    assert document["mode"] == mode
    assert document["ready_seconds"] > 0
    assert document["nodes"]
    drill = document["drill"]
    assert set(drill) >= {"fault", "settings", "runs", "median_window_ms", "report"}
    assert set(drill["runs"][0]) >= {"window_ms", "acknowledged", "lost", "stale_reads", "errors"}
    assert drill["runs"][0]["acknowledged"] > 0
    assert drill["runs"][0]["window_ms"] > 0
    assert_no_leftovers(run)


def test_demo_runs_until_ctrl_c(run: Redkeep) -> None:
    process = start_demo(run)
    output = read_until(process, "  redis://default:")
    assert "until Ctrl-C" in output
    process.send_signal(signal.SIGINT)
    _, stderr = process.communicate(timeout=120)
    assert process.returncode == 0, stderr
    assert "Traceback" not in stderr
    assert_no_leftovers(run)


def test_json_is_printed_before_the_demo_waits(run: Redkeep) -> None:
    process = start_demo(run, "--json")
    read_until(process, '"median_window_ms"')
    process.send_signal(signal.SIGINT)
    process.communicate(timeout=120)
    assert process.returncode == 0
    assert_no_leftovers(run)


@pytest.mark.parametrize("end", [signal.SIGINT, signal.SIGTERM, signal.SIGKILL])
def test_signal_during_setup_leaves_nothing_behind(run: Redkeep, end: signal.Signals) -> None:
    process = start_demo(run)
    deadline = time.monotonic() + 60
    while not list(temporary_folder(run).glob("redkeep-demo-*/servers/*")):
        assert time.monotonic() < deadline
        time.sleep(0.01)
    process.send_signal(end)
    process.communicate(timeout=120)
    assert process.returncode == (130 if end == signal.SIGINT else -end)
    assert_no_leftovers(run)


def test_demo_killed_while_it_waits_leaves_nothing_behind(run: Redkeep) -> None:
    process = start_demo(run)
    read_until(process, "until Ctrl-C")
    process.kill()
    process.communicate(timeout=120)
    assert_no_leftovers(run)


def test_broken_client_is_not_reported_as_an_outage(run: Redkeep) -> None:
    """The client library lacks a module, as if it was installed for another Python version."""
    package = run.folder / "site/redis"
    package.mkdir(parents=True)
    (package / "__init__.py").write_text("raise ModuleNotFoundError('no such part')\n")
    path = f"{package.parent}:{os.environ.get('PYTHONPATH', '')}"
    result = run("demo", "--once", "--mode", "standalone", env={"PYTHONPATH": path})
    result.error(1, "writes to shard 1 are not acknowledged from here", "ModuleNotFoundError: no such part")
    assert_no_leftovers(run)
