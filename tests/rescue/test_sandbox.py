"""A compromised program in the sandbox cannot affect this host."""

from __future__ import annotations

import os
import socket
import subprocess
import sys
from pathlib import Path

import pytest

from redkeep.rescue.isolation import MEMORY_LIMIT_BYTES
from redkeep.rescue.sandbox import chown_to_user, start
from tests.rescue import disks


def run_sandboxed(tmp_path: Path, script: str) -> subprocess.CompletedProcess[str]:
    disks.need("bwrap", "python3")
    box = tmp_path / "box"
    box.mkdir(exist_ok=True)
    chown_to_user([box])
    with start(
        box, ["/usr/bin/python3", "-c", script], stdout=subprocess.PIPE, stderr=subprocess.PIPE
    ) as process:
        out, error = process.communicate(timeout=100)
    return subprocess.CompletedProcess([], process.returncode, out.decode(), error.decode())


def test_program_runs_in_the_sandbox(tmp_path: Path) -> None:
    assert run_sandboxed(tmp_path, "open('/work/mine', 'w').write('x'); print(2 + 2)").stdout == "4\n"
    assert (tmp_path / "box/mine").read_text() == "x"


@pytest.mark.parametrize(
    ("script", "error"),
    [
        ("open('{secret}').read()", "No such file"),
        ("open('/etc/shadow').read()", "No such file"),
        ("open('/work/link').read()", "No such file"),
        ("open('/usr/mark', 'w')", "Read-only|Permission"),
        ("open('/mark', 'w')", "Read-only|Permission"),
        ("import socket; socket.create_connection(('127.0.0.1', {port}), 5)", "unreachable|refused"),
        ("import os; os.kill({pid}, 0)", "No such process"),
        ("import os; os.setuid(0)", "not permitted"),
        # PTRACE_TRACEME
        ("import ctypes; assert ctypes.CDLL(None).ptrace(0, 0, 0, 0) == 0", "AssertionError"),
        # CLONE_NEWUSER
        ("import ctypes; assert ctypes.CDLL(None).unshare(0x10000000) == 0", "AssertionError"),
        ("import socket; socket.socket(socket.AF_ALG, socket.SOCK_SEQPACKET)", "not permitted"),
        (f"bytearray({MEMORY_LIMIT_BYTES})", "MemoryError"),
        ("import os\nfor i in range(2000):\n if not os.fork(): import time; time.sleep(50)", "unavailable"),
    ],
)
def test_program_cannot_escape_or_exceed_its_limits(tmp_path: Path, script: str, error: str) -> None:
    if "fork" in script and os.geteuid() != 0:
        pytest.skip("needs root, to be another user")
    secret = tmp_path / "secret"
    secret.write_text("of-the-host")
    secret.chmod(0o666)
    (tmp_path / "box").mkdir()
    (tmp_path / "box/link").symlink_to(secret)
    with socket.create_server(("127.0.0.1", 0)) as listener:
        values = {"secret": secret, "port": listener.getsockname()[1], "pid": os.getpid()}
        result = run_sandboxed(tmp_path, script.format(**values))
    assert result.returncode != 0, result.stdout
    assert any(word in result.stderr for word in error.split("|")), result.stderr


def test_confined_redis_server_cannot_use_ptrace() -> None:
    disks.need("python3")
    program_fd = os.open("/usr/bin/python3", os.O_RDONLY)
    script = "import ctypes; print(ctypes.CDLL(None).ptrace(0, 0, 0, 0))"
    argv = [
        sys.executable,
        "-P",
        "-m",
        "redkeep.keys.confine",
        str(os.getpid()),
        "0",
        str(MEMORY_LIMIT_BYTES),
        str(program_fd),
    ]
    result = subprocess.run(
        [*argv, "python3", "-c", script], pass_fds=(program_fd,), capture_output=True, text=True
    )
    os.close(program_fd)
    assert result.stdout == "-1\n", result.stderr
