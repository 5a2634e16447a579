"""What ``apply`` costs a host. Each script starts sshd and a shell there, and takes two round trips.

If a change needs more, first try ``brief`` of ``Host.run``, or a section of ``facts/host.sh``. Then raise the number here.
"""

import json
import sys
from collections import Counter

import pytest

from tests.lab.site import Site

pytestmark = [pytest.mark.hosts, pytest.mark.timeout(900)]

#: Runs Redkeep, and prints the first line, the size and the round of each script. A script is in the round after the
#: latest one that had ended when it began. The scripts of a round end together, as they do on a long link.
COUNTING = """
import asyncio, atexit, json, runpy, sys
from redkeep.hosts.ssh.host import SshHost
real, scripts, ended, running = SshHost._execute, [], 0, 0
async def execute(host, script, **options):
    global ended, running
    if script.startswith("# logs/laststart.sh"):  # only while a server is slow to start
        return await real(host, script, **options)
    mine, running = ended + 1, running + 1
    scripts.append((script.splitlines()[0], len(script), mine))
    try:
        return await real(host, script, **options)
    finally:
        running -= 1
        while running and ended < mine:
            await asyncio.sleep(0.01)
        ended = max(ended, mine)
SshHost._execute = execute
atexit.register(lambda: print(json.dumps(scripts), file=sys.stderr))
runpy.run_module("redkeep", run_name="__main__")
"""


def costs(site):
    argv = [sys.executable, "-c", COUNTING, "apply", "--yes", "--json"]
    done = site.lab.run(argv, cwd=site.run.folder, env=site.run.variables(), timeout=600)
    assert done.returncode == 0, done.stderr
    names, sizes, rounds = zip(*json.loads(done.stderr.splitlines()[-1]), strict=True)
    print(Counter(names))
    return {"scripts": len(names), "rounds": max(rounds), "looks": names.count("# facts/host.sh")}, sum(sizes)


def test_scripts_and_round_trips_of_a_first_and_an_unchanged_apply(fresh_lab, tmp_path):
    site = Site.at(fresh_lab(["a11"], layers=["redis"]), tmp_path)
    site.write("mode: standalone\nport: 7000\nengine: {flavor: redis, source: package}\naccept_risk: true")
    first, again = costs(site), costs(site)
    assert first[0] == {"scripts": 18, "rounds": 16, "looks": 5}
    assert again[0] == {"scripts": 3, "rounds": 2, "looks": 1}
    assert first[1] < 270_000
    assert again[1] < 56_000
