"""The demo's output and cleanup. Its folder has a space and a quote in its name, as temporary folders may."""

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
def here(tmp_path: Path) -> Redkeep:
    temporary = tmp_path / "it's a folder"
    temporary.mkdir()
    return Redkeep(tmp_path, environment={"TMPDIR": str(temporary)}, timeout=300)


def folder(run: Redkeep) -> Path:
    return Path(run.environment["TMPDIR"])


def leftovers(run: Redkeep) -> list[str]:
    """Returns the demo's remaining files, and processes that refer to its folder."""
    found = [str(p) for p in folder(run).iterdir()]
    for process in Path("/proc").glob("[0-9]*"):
        try:
            words = (process / "cmdline").read_bytes() + str((process / "cwd").readlink()).encode()
        except OSError:
            continue
        if str(folder(run)).encode() in words:
            found.append(words.replace(b"\0", b" ").decode(errors="replace"))
    return found


def assert_clean(run: Redkeep) -> None:
    deadline = time.monotonic() + 60
    while what := leftovers(run):
        assert time.monotonic() < deadline, what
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
    said = ""
    for line in stream:
        said += line
        if word in line:
            return said
    raise AssertionError(said)


@pytest.mark.parametrize("mode", ["standalone", "sentinel", "cluster"])
def test_once(here: Redkeep, mode: str) -> None:
    told = here("demo", "--once", "--json", "--mode", mode).ok().json
    assert told["mode"] == mode
    assert told["ready_seconds"] > 0
    assert told["nodes"]
    drill = told["drill"]
    assert set(drill) >= {"fault", "settings", "runs", "median_window_ms", "report"}
    assert set(drill["runs"][0]) >= {"window_ms", "acknowledged", "lost", "stale_reads", "errors"}
    assert drill["runs"][0]["acknowledged"] > 0
    assert drill["runs"][0]["window_ms"] > 0
    assert_clean(here)


def test_demo_runs_until_ctrl_c(here: Redkeep) -> None:
    process = start_demo(here)
    said = read_until(process, "  redis://default:")
    assert "until Ctrl-C" in said
    process.send_signal(signal.SIGINT)
    _, rest = process.communicate(timeout=120)
    assert process.returncode == 0, rest
    assert "Traceback" not in rest
    assert_clean(here)


def test_json_is_printed_before_the_demo_waits(here: Redkeep) -> None:
    process = start_demo(here, "--json")
    read_until(process, '"median_window_ms"')
    process.send_signal(signal.SIGINT)
    process.communicate(timeout=120)
    assert process.returncode == 0
    assert_clean(here)


@pytest.mark.parametrize("end", [signal.SIGINT, signal.SIGTERM, signal.SIGKILL])
def test_signal_during_setup(here: Redkeep, end: signal.Signals) -> None:
    process = start_demo(here)
    deadline = time.monotonic() + 60
    while not list(folder(here).glob("redkeep-demo-*/servers/*")):
        assert time.monotonic() < deadline
        time.sleep(0.01)
    process.send_signal(end)
    process.communicate(timeout=120)
    assert process.returncode == (130 if end == signal.SIGINT else -end)
    assert_clean(here)


def test_killed_while_waiting(here: Redkeep) -> None:
    process = start_demo(here)
    read_until(process, "until Ctrl-C")
    process.kill()
    process.communicate(timeout=120)
    assert_clean(here)


def test_broken_client_is_not_reported_as_an_outage(here: Redkeep) -> None:
    """Its library lacks a module, as after an installation for another Python."""
    package = here.folder / "site/redis"
    package.mkdir(parents=True)
    (package / "__init__.py").write_text("raise ModuleNotFoundError('no such part')\n")
    path = f"{package.parent}:{os.environ.get('PYTHONPATH', '')}"
    told = here("demo", "--once", "--mode", "standalone", env={"PYTHONPATH": path})
    told.error(1, "writes to shard 1 are not acknowledged from here", "ModuleNotFoundError: no such part")
    assert_clean(here)
