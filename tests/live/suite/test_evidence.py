"""Tests that really fail, in a pytest of their own, and what ``tests/evidence.py`` keeps of them."""

from __future__ import annotations

import json
import os
import signal
import subprocess
import sys
import threading
from pathlib import Path

import pytest
import yaml

from tests import traces
from tests.conftest import ROOT
from tests.evidence import folder_of
from tests.lab import why_unavailable
from tests.live.servers import until

pytestmark = [pytest.mark.live]

FAILING = """

import pytest
from tests import traces
from tests.live.servers import available, running

@pytest.fixture(scope="module")
def shared(tmp_path_factory):
    folder = tmp_path_factory.mktemp("shared")
    with running(available()[0], folder) as server:
        yield server
    (folder / "log").unlink()

@pytest.fixture
def bad_start():
    raise ValueError("no start")

@pytest.fixture
def bad_end():
    yield
    raise ValueError("no end")

def test_passes(shared):
    traces.run(["echo", "of another test"])

def test_call(shared, bad_end):
    print("printed before")
    traces.run(["sh", "-c", "yes | head -c 3000000; echo the last words; exit 7"], capture_output=True)
    assert 1 == 2

def test_setup(bad_start): pass

def test_teardown(bad_end): pass

@pytest.mark.timeout(1, func_only=True)
def test_timeout():
    traces.run(["sleep", "600"])
"""


def start(folder: Path, tests: str, *options: str) -> subprocess.Popen[str]:
    (folder / "pytest.ini").write_text("[pytest]\n")
    (folder / "test_it.py").write_text(tests)
    command = [sys.executable, "-m", "pytest", "-p", "tests.evidence", f"--basetemp={folder}/tmp", *options]
    variables = os.environ | {"PYTHONPATH": str(ROOT)}
    return subprocess.Popen(command, cwd=folder, env=variables, stdout=subprocess.PIPE, text=True)


def evidence(folder: Path, test: str, pattern: str) -> str:
    (file,) = folder_of(folder, f"test_it.py::{test}").glob(pattern)
    return file.read_text()


def durations(folder: Path) -> dict[str, dict]:
    (file,) = (folder / "build/durations").iterdir()
    return {
        record["test"].partition("::")[2]: record for record in map(json.loads, file.read_text().splitlines())
    }


@pytest.mark.quick("alone")
@pytest.mark.parametrize("options", [(), ("-n", "1")], ids=["alone", "xdist"])
def test_each_kind_of_failure_leaves_evidence(options: tuple[str, ...], tmp_path: Path) -> None:
    output, _ = start(tmp_path, FAILING, *options).communicate()
    folders = list((tmp_path / "build/evidence").iterdir())
    assert len(folders) == 4, output
    assert all(f"\n{folder}\n" in output for folder in folders), output
    assert "assert 1 == 2" in evidence(tmp_path, "test_call", "report-call.txt")
    assert "no end" in evidence(tmp_path, "test_call", "report-teardown.txt")
    assert "printed before" in evidence(tmp_path, "test_call", "captured.txt")
    assert "Ready to accept" in evidence(tmp_path, "test_call", "files/*shared*/log")
    commands = evidence(tmp_path, "test_call", "commands.txt")
    assert ("status 7" in commands, "y\nthe last words" in commands) == (True, True)
    assert ("another test" in commands, len(commands) < 100_000) == (False, True)
    assert "MemAvailable" in evidence(tmp_path, "test_setup", "load.txt")
    assert "no end" in evidence(tmp_path, "test_teardown", "report-teardown.txt")
    assert "sleep 600" in evidence(tmp_path, "test_timeout", "commands.txt")
    records = durations(tmp_path)
    assert [record["outcome"] for record in records.values()] == ["passed", *["failed"] * 4]
    assert set(records["test_passes"]["seconds"]) == {"setup", "call", "teardown"}
    assert (records["test_timeout"]["tier"], records["test_timeout"]["seconds"]["call"] >= 0.9) == (
        "long",
        True,
    )


def test_logs_of_a_deployment_outlive_its_destroy(tmp_path: Path) -> None:
    tests = """
from tests.live.site import Site

def test_it(tmp_path):
    site = Site(tmp_path, "standalone", 1)
    site.write("replicas: 0\\n")
    try:
        site.apply()
        assert False
    finally:
        site.destroy()
"""
    start(tmp_path, tests).communicate()
    assert "Ready to accept" in evidence(tmp_path, "test_it", "before-destroy/servers/*/*/data/server.log")
    assert "$ redkeep apply --yes --json\nstatus 0" in evidence(tmp_path, "test_it", "commands.txt")


def test_a_dead_worker_leaves_its_report(tmp_path: Path) -> None:
    start(tmp_path, "import os\ndef test_it(): os._exit(1)\n", "-n", "1").communicate()
    assert "crashed" in evidence(tmp_path, "test_it", "report-crash.txt")
    assert durations(tmp_path)["test_it"]["outcome"] == "failed"


@pytest.mark.parametrize("number", [signal.SIGINT, signal.SIGKILL], ids=["ctrl-c", "killed"])
def test_an_interrupted_run_keeps_its_durations(number: int, tmp_path: Path) -> None:
    tests = "import time\ndef test_first(): pass\ndef test_slow():\n open('began', 'w').close(); time.sleep(600)\n"
    with start(tmp_path, tests) as process:
        try:
            until((tmp_path / "began").exists)
        finally:
            process.send_signal(number)
        process.communicate()
    outcomes = [record["outcome"] for record in durations(tmp_path).values()]
    assert outcomes == ["passed", "interrupted"][: 2 if number == signal.SIGINT else 1]


@pytest.mark.lab
def test_hosts_that_are_on_frozen_and_off_leave_their_logs(tmp_path: Path) -> None:
    if reason := why_unavailable():
        pytest.skip(reason)
    tests = """
from tests.lab.conftest import fresh_lab

def test_it(fresh_lab):
    lab = fresh_lab(["a11", "a12", "a13"])
    for host in lab.hosts:
        lab.exec(host, "mkdir -p /var/lib/redkeep/shop/1 /srv/disk && ln -s /srv/disk /var/lib/redkeep/shop/1/data")
        lab.exec(host, "hostname >/srv/disk/server.log; echo last words | systemd-cat")
        (lab.directory / f"consoles/{host}.log").write_text("on the console")
        lab.exec(host, "until journalctl | grep -q 'last words'; do sleep 0.1; done")
    lab.freeze("a12")
    lab.power_cut("a13")
    assert False
"""
    output, _ = start(tmp_path, tests).communicate()
    assert "1 failed" in output
    for host in ("a11", "a12", "a13"):
        assert "last words" in evidence(tmp_path, "test_it", f"lab-*/{host}/journal.txt")
        assert "on the console" in evidence(tmp_path, "test_it", f"lab-*/{host}/console.log")
        assert evidence(tmp_path, "test_it", f"lab-*/{host}/**/server.log") == f"{host}\n"
    assert "root@a13:" in evidence(tmp_path, "test_it", "commands.txt")


@pytest.mark.quick
def test_a_saver_that_fails_or_hangs_stops_no_other(tmp_path: Path) -> None:
    never = threading.Event()
    traces.save(tmp_path, [lambda _: never.wait()], seconds=0.1)
    never.set()
    assert "not finished" in (tmp_path / "incomplete.txt").read_text()
    traces.save(tmp_path, [lambda _: 1 / 0, lambda into: traces.write(into / "big", "x" * 10**7)])
    assert "ZeroDivisionError" in (tmp_path / "incomplete.txt").read_text()
    assert traces.FILE_BYTES < (tmp_path / "big").stat().st_size < traces.FILE_BYTES + 100


@pytest.mark.quick
def test_each_job_that_tests_uploads_both_folders() -> None:
    for job in yaml.safe_load((ROOT / ".github/workflows/ci.yml").read_text())["jobs"].values():
        if any(step.get("run", "").startswith("make test") for step in job["steps"]):
            last = job["steps"][-1]
            assert (last["if"], last["with"]["path"].split()) == (
                "always()",
                ["build/evidence", "build/durations"],
            )
