"""Fault scripts on a real kernel: which ports stay open during a host loss, and how faults are undone."""

from __future__ import annotations

import os
import re
import shutil
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest

from redkeep.drill.faults import Process, cause_script, hang, host_loss, undo_script
from tests.live.servers import until

pytestmark = pytest.mark.live

NAME = "redkeep-drill-test"


@contextmanager
def sleeping_process() -> Iterator[subprocess.Popen[bytes]]:
    child = subprocess.Popen(["sleep", "120"], cwd="/")
    try:
        yield child
    finally:
        child.kill()
        child.wait()


@pytest.mark.skipif(os.geteuid() != 0 or shutil.which("nft") is None, reason="needs root and nft")
@pytest.mark.parametrize(
    ("connection", "ports"),
    [("198.51.100.1 50000 10.0.0.1 2222", {"2201", "2222"}), ("", {"2201"})],
    ids=["forwarded", "not by SSH"],
)
def test_host_loss_drill_keeps_the_ssh_connection(tmp_path: Path, connection: str, ports: set[str]) -> None:
    """Runs in a separate network namespace. The inner shell has an empty environment, as under sudo."""
    script = tmp_path / "fault.sh"
    variables = {k: v for k, v in os.environ.items() if k != "SSH_CONNECTION"}
    with sleeping_process() as child:
        script.write_text("set -e\n" + host_loss([Process(child.pid, "/")], name=NAME, ssh_port=2201).cause)
        command = 'env -i PATH="$PATH" sh "$0" && nft list ruleset; exit $?'
        result = subprocess.run(
            ["unshare", "-n", "sh", "-c", command, str(script)],
            env=variables | ({"SSH_CONNECTION": connection} if connection else {}),
            capture_output=True,
            text=True,
            timeout=60,
        )
        assert result.returncode == 0, result.stderr
        assert child.wait(60) == -9
    chains = result.stdout.split("chain ")[1:]
    assert len(chains) == 2
    for chain in chains:
        assert set(re.findall(r"dport (\d+) accept", chain)) == ports
        assert set(re.findall(r"sport (\d+) accept", chain)) == ports
        assert 'iifname "lo" accept' in chain or 'oifname "lo" accept' in chain
        assert chain.split("}")[0].rstrip().endswith("drop")


def test_timer_undoes_a_fault_that_is_caused_late(tmp_path: Path) -> None:
    """After a lost connection or Ctrl-C, the script might continue even though the fault was already undone."""
    with sleeping_process() as child:
        fault = hang(Process(child.pid, "/"))
        folder = str(tmp_path)
        script = cause_script(fault, name=NAME, seconds=-5, systemd=False, folder=folder)  # undo in 10 s
        timer, _, cause = script.partition(fault.cause)
        _shell(timer)
        _shell(undo_script(fault, name=NAME, systemd=False, folder=folder, finished=False))
        _shell(f"set -e\n{fault.cause}{cause}")
        until(lambda: _process_state(child.pid) == "T", seconds=8)
        until(lambda: _process_state(child.pid) != "T", seconds=30)
        until(lambda: not (tmp_path / f"{NAME}.pid").exists(), seconds=30)


def _shell(script: str) -> None:
    subprocess.run(["sh", "-c", script], check=True, timeout=60, capture_output=True)


def _process_state(pid: int) -> str:
    return Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()[0]
