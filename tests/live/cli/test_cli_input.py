"""``redkeep cli`` sends each line from a pipe to the shard of its key."""

from __future__ import annotations

import subprocess
import sys

import pytest

from tests.live.servers import available
from tests.live.site import Site

pytestmark = [pytest.mark.live, pytest.mark.timeout(300)]


def test_piped_commands_reach_their_shards_in_order(tmp_path):
    site = Site(tmp_path, "cluster", 3, engine=available()[0])
    site.write("replicas: 0\n")

    def cli(text):
        command, env = [sys.executable, "-m", "redkeep", "cli"], site.run.variables()
        return subprocess.run(
            command, input=text, cwd=tmp_path, env=env, capture_output=True, text=True, check=False
        )

    try:
        site.apply()
        # The keys a, b and c belong to three shards.
        result = cli("set a 1\nset \"\\x62\" 2\n\nmulti\nset c 3\nincr c\nexec\nget b\n2 incr 'a'")
        assert result.stdout.split() == ["OK", "OK", "OK", "QUEUED", "QUEUED", "OK", "4", "2", "2", "3"]
        assert result.returncode == 0
        refused = cli("get a\nhello 2\nset b lost\n")
        assert (refused.returncode, "line 3" in refused.stderr) == (2, True)
        assert site.client().get("b") == b"2"
    finally:
        site.destroy()
