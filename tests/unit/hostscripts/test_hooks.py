"""Functions of the hook scripts never execute text received from another server."""

from __future__ import annotations

import subprocess
from importlib.resources import files
from pathlib import Path

import pytest

HOOKS = files("redkeep.hostscripts")
CALL_IS_AHEAD = """
EMPTY=false DISK_COMPLETE=false DISK_REPLID='' NEWEST=$(date +%s)
is_maybe_ahead() { return 1; }
is_ahead 192.0.2.1:6379 "$INFO"
"""


def shell_function(file: str, name: str) -> str:
    text = HOOKS.joinpath(file).read_text(encoding="utf-8")
    start = text.index(f"\n{name}() {{") + 1
    return text[start : text.index("\n}\n", start) + 3]


@pytest.mark.parametrize(("down", "ahead"), [("a[$(touch HERE)]", False), ("3", False), ("0", True)])
def test_command_in_a_reply_of_a_replica_is_not_executed(down: str, ahead: bool, tmp_path: Path) -> None:
    info = f"x\nrole:slave\nmaster_link_status:down\nmaster_link_down_since_seconds:{down}\nend:1"
    script = (
        shell_function("lib/client.sh", "field") + shell_function("gate/peers.sh", "is_ahead") + CALL_IS_AHEAD
    )
    result = subprocess.run(["bash", "-c", script], cwd=tmp_path, env={"INFO": info, "PATH": "/usr/bin:/bin"})
    assert (result.returncode == 0) == ahead
    assert not list(tmp_path.iterdir())
