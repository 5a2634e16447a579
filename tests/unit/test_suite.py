"""The choice of tests for ``make test``, and the parts of ``make test-all``."""

import fnmatch
import re
import shutil
import subprocess
import sys

import pytest
from tests.conftest import listed_tests


def test_no_line_of_the_long_tests_is_stale(root):
    stale = []
    for line in re.findall(r"(?m)^[^#\n].*", (root / "tests/long.txt").read_text()):
        name, *members = line.partition("*")[0].split("::")
        path = root / "tests" / name
        if not path.exists() or not all(
            re.search(f"(def|class) {each}", path.read_text()) for each in members
        ):
            stale.append(line)
    assert stale == []


@pytest.mark.skipif(not shutil.which("redis-server"), reason="some of these tests need Debian's Redis")
def test_each_way_to_lose_data_has_a_test_that_is_not_long(root):
    patterns = listed_tests("datasafety.txt")
    files = sorted({pattern.partition("::")[0] for pattern in patterns})
    command = [sys.executable, "-m", "pytest", "--collect-only", "-q", "-m", "not long", *files]
    chosen = subprocess.check_output(command, cwd=root, text=True).splitlines()
    assert [pattern for pattern in patterns if not fnmatch.filter(chosen, pattern)] == []


def test_a_run_continues_with_the_tests_that_have_not_passed(root, tmp_path):
    file = tmp_path / "test_two.py"
    command = [sys.executable, "-m", "pytest", "-p", "tests.progress", f"--continue={tmp_path}", file]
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
