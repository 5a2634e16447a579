"""The command that finishes a restore into another deployment selects that deployment from any folder."""

import re
import shlex
import subprocess
import time

import pytest

from tests.live.edits.test_edits import deployed
from tests.live.servers import until

pytestmark = [pytest.mark.live, pytest.mark.timeout(600)]


def test_the_advice_of_staging_does_not_restore_into_production(tmp_path):
    for name in ("prod", "staging"):
        (tmp_path / name).mkdir()
    with (
        deployed(tmp_path / "prod", f"backup: {{to: {tmp_path}/store}}\n") as prod,
        deployed(tmp_path / "staging") as staging,
    ):
        prod.client().mset({f"key:{number}": 1 for number in range(40_000)})
        prod.run("backup", "now").ok()
        prod.client().set("after the backup", 1)
        server = staging.admin(staging.port)
        server.set("old", 1)
        command = staging.run.argv(
            "restore", "-f", "../prod/redkeep.yaml", "--into", "redkeep.yaml", "--here", "--yes"
        )
        with subprocess.Popen(command, cwd=staging.run.folder, env=staging.run.variables()) as process:
            while server.exists("old") and process.poll() is None:
                time.sleep(0.002)
            process.kill()

        status = ("status", "-f", "../staging/redkeep.yaml")
        until(lambda: "interrupted" in prod.run(*status).text, seconds=90)
        shown = prod.run(*status)
        prod.run(*shlex.split(re.search("redkeep (restore .*)", shown.stdout)[1]), "--yes").ok()
        assert prod.client().dbsize() == 40_001
        assert staging.client().dbsize() == 40_000
        assert shown.status == 3
