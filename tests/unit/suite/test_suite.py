"""The tiers of tests, and the parts of ``make test-all``."""

import os
import re
import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor

import pytest
from tests import durations
from tests.lab.lab import claim_directory

TIERED = """
import pytest
pytestmark = pytest.mark.hosts
def test_of_the_file(): pytest.skip()
@pytest.mark.quick("a*")
@pytest.mark.long("b")
@pytest.mark.parametrize("case", ["a1", "b", "c"])
def test_cases(case): pass
"""


@pytest.fixture
def tiered(root, tmp_path):
    """Runs a file of tests. Returns the exit status and the names of those that have passed."""

    def run(text, *options):
        (tmp_path / "test_it.py").write_text(text)
        command = [sys.executable, "-m", "pytest", "-p", "tests.tiers", "-rp", *options]
        env = os.environ | {"PYTHONPATH": str(root), "PYTEST_DISABLE_PLUGIN_AUTOLOAD": "1"}
        result = subprocess.run(command, cwd=tmp_path, env=env, capture_output=True, text=True, check=False)
        return result.returncode, re.findall(r"PASSED \S+::test_(\S+)", result.stdout)

    return run


@pytest.mark.parametrize(("tier", "case"), [("quick", "a1"), ("long", "b"), ("hosts", "c")])
def test_the_closest_mark_chooses_the_tier(tiered, tier, case):
    assert tiered(TIERED, "--tier", tier) == (0, [f"cases[{case}]"])


def test_a_skipped_or_missing_test_of_data_safety_fails_the_run(tiered):
    assert tiered(TIERED.replace("hosts", "safety"), "--tier=hosts")[0] == pytest.ExitCode.TESTS_FAILED
    assert (
        tiered(TIERED.replace('long("b")', 'safety("x")'), "--tier=hosts")[0] == pytest.ExitCode.USAGE_ERROR
    )


SHARING = """
import pytest
@pytest.fixture(scope="module")
def servers(): pass
def test_a(servers): pass
def test_b(servers): pass
"""


def test_each_unmarked_test_is_in_one_part_and_shared_servers_stay_together(tiered):
    text = SHARING + "".join(f"def test_{number}(): pass\n" for number in range(8))
    first, second = (tiered(text, "--tier=long", f"--part={number}/2")[1] for number in (1, 2))
    assert len(first) == len(second) == 5
    assert sorted(first + second) == [*"01234567ab"]
    assert {"a", "b"} <= set(first)


def test_parts_have_equal_durations_and_not_equal_counts():
    seconds = {"story": 60, **{f"short {number}": 10 for number in range(12)}}
    parts = durations.divide(seconds, 3)
    assert [sum(seconds[name] for name in parts if parts[name] == part) for part in (1, 2, 3)] == [60] * 3


@pytest.mark.parametrize(
    ("case", "least", "most"),
    [
        ("tests/lab/story/test_a.py::test_slow[a/b::c]", 500, 500),
        ("tests/lab/story/test_a.py::test_new", 150, 250),
        ("tests/lab/story/test_new.py::test_new", 100, 150),
        ("tests/lab/new/test_new.py::test_new", 50, 60),
        ("tests/live/test_new.py::test_new", 2, 3),
    ],
)
def test_a_test_without_a_time_counts_as_its_neighbours(case, least, most):
    stored = {"tests/lab/story/test_a.py::test_slow": 500}
    stored |= {f"tests/lab/usual/test_b.py::test_{number}": 50 for number in range(100)}
    stored |= {f"tests/live/test_c.py::test_{number}": 2 for number in range(200)}
    assert least <= durations.Estimates(stored).seconds(case) <= most


def test_stored_times_are_the_newest_of_tests_that_exist_and_have_not_failed(tmp_path):
    (tmp_path / "t.py").write_text("def test_a(case): pass\ndef test_b(): pass\ndef test_quick(): pass\n")
    records = [
        {"test": f"t.py::{name}", "began": began, "outcome": outcome, "tier": tier, "seconds": seconds}
        for name, began, outcome, tier, seconds in (
            ("test_a[1]", 2, "passed", "long", {"setup": 1, "call": 3}),
            ("test_a[1]", 1, "passed", "long", {"call": 100}),
            ("test_a[2]", 1, "passed", "hosts", {"call": 6}),
            ("test_b", 1, "failed", "long", {"call": 600}),
            ("test_quick", 1, "passed", "quick", {"call": 1}),
        )
    ]
    stored = {"t.py::test_b": 7, "t.py::test_gone": 1, "gone.py::test_a": 1}
    assert durations.updated(stored, records, tmp_path) == {"t.py::test_a": 5, "t.py::test_b": 7}


def test_labs_that_start_together_leave_each_others_directory_alone(tmp_path):
    def start(number):
        directory = tmp_path / f"redkeep-lab-1-{number}"
        lock = claim_directory(directory)
        exists = directory.is_dir()
        os.close(lock)
        return exists

    with ThreadPoolExecutor(8) as labs:
        assert all(labs.map(start, range(500)))


def test_a_run_continues_with_the_tests_that_have_not_passed(root, tmp_path):
    file = tmp_path / "test_two.py"
    command = [sys.executable, "-m", "pytest", "-p", "tests.progress", f"--continue={tmp_path}", file]
    command += ["--rootdir", tmp_path]  # else its cache can be in /tmp, and belong to another user
    for body, status, summary in (("assert 0", 1, "1 failed, 1 passed in"), ("pass", 0, "= 1 passed in")):
        file.write_text(f"def test_one(): pass\ndef test_two(): {body}\n")
        result = subprocess.run(command, cwd=root, capture_output=True, text=True, check=False)
        assert (result.returncode, summary in result.stdout) == (status, True), result
    assert re.search(r"all parts on \S+: 2 passed", result.stdout)


GARBAGE = """
import asyncio, gc, socket, pytest, redis

@pytest.fixture
def port():
    with socket.create_server(("127.0.0.1", 0)) as listener:
        yield listener.getsockname()[1]

def test_client_library(port):
    connection = redis.Connection("127.0.0.1", port, redis_connect_func=lambda _: None)
    connection.cycle = connection
    gc.collect(0)  # now the collector meets the socket before the connection that would close it
    connection.connect()

async def leak(port):
    cycle = [await asyncio.open_connection("127.0.0.1", port)]
    cycle.append(cycle)

@pytest.mark.filterwarnings("ignore::pytest.PytestUnraisableExceptionWarning")
def test_allowed_leak(port):
    asyncio.run(leak(port))

def test_leak(port):
    asyncio.run(leak(port))

def test_later():
    gc.collect()
"""


@pytest.mark.parametrize(("name", "status"), [("client_library", 0), ("allowed_leak", 0), ("leak", 1)])
def test_only_a_real_leak_fails_the_run(root, tmp_path, name, status):
    file = tmp_path / "test_garbage.py"
    file.write_text(GARBAGE)
    command = [sys.executable, "-m", "pytest", "-c", "pyproject.toml", "-p", "tests.conftest"]
    command += [f"{file}::test_{name}", f"{file}::test_later"]
    result = subprocess.run(command, cwd=root, capture_output=True, text=True, check=False)
    assert (result.returncode, "unclosed" in result.stdout) == (status, bool(status)), result.stdout
