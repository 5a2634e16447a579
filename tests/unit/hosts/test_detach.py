"""A detached command outlives the shell that has started it, and that shell's process group."""

import os
import signal
import subprocess

import pytest
from tests.live.servers import until

from redkeep.hosts.detach import detached


@pytest.mark.parametrize("delay_s", [0, 1])
def test_a_command_continues_when_its_starter_is_killed(tmp_path, delay_s):
    script = 'touch started; until [ -e go ]; do sleep 0.05; done; echo "$0" >done'
    start = detached("sh", "-c", script, "it's $one", delay_s=delay_s)
    with subprocess.Popen(
        ["sh", "-c", f"{start}\nsleep 60"], cwd=tmp_path, start_new_session=True
    ) as starter:
        try:
            until((tmp_path / "started").exists)
        finally:
            os.killpg(starter.pid, signal.SIGKILL)
            (tmp_path / "go").touch()
    until(lambda: (tmp_path / "done").exists() and (tmp_path / "done").read_text() == "it's $one\n")


def test_a_caller_that_waits_has_the_streams_and_the_status():
    start = detached("sh", "-c", "cat; exit 3", wait=True)
    result = subprocess.run(["sh", "-c", start], input="a", capture_output=True, text=True, check=False)
    assert (result.stdout, result.returncode) == ("a", 3)
