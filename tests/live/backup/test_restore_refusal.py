"""A restore refuses the user default and all accounts, also on a server that restarts, until it has ended."""

import os
import signal
import subprocess
from pathlib import Path

import pytest
import redis

from tests.live.accounts.test_accounts import login, password_of
from tests.live.backup.test_restore_files import deployed
from tests.live.everykind.engines import DEBIAN, REDIS_6_2, VALKEY
from tests.live.servers import until

pytestmark = [pytest.mark.live, pytest.mark.timeout(600)]
ACCOUNTS = 'accounts: {shop: {keys: ["shop:*"]}, reports: {read_only: true}, former: {enabled: false}}\n'


@pytest.mark.parametrize(
    ("build", "ending", "auth"),
    [
        (DEBIAN, "apply", True),
        (REDIS_6_2, "restore", True),
        (VALKEY, "restore", False),
    ],
    ids=["apply", "redis-6.2", "no-password"],
)
def test_the_refusal_survives_a_restart_and_is_lifted(build, ending, auth, tmp_path):
    more = "" if auth else "auth: none\nallow_from: [127.0.0.1]\n"
    with deployed(tmp_path, build, "standalone", 2, f"replicas: 1\n{ACCOUNTS}{more}") as site:
        logins = {
            None: site.password() if auth else None,
            **{name: password_of(site, name) for name in ("shop", "reports")},
        }
        primary, replica = map(site.admin, site.servers)

        def served():
            found = set()
            for port in site.servers:
                for name, password in logins.items():
                    try:
                        login(port, name, password).get("shop:1")
                        found.add((port, name))
                    except redis.AuthenticationError, redis.exceptions.NoPermissionError:
                        pass
            return found

        def restart(server):
            run_id = server.info()["run_id"]
            server.shutdown()
            until(lambda: server.info()["run_id"] != run_id and server.dbsize() >= 0, seconds=60)

        primary.set("shop:1", "x")
        until(lambda: replica.exists("shop:1"))
        everyone, backup = served(), site.run("backup", "now", "--json").ok().json["id"]
        assert len(everyone) == 6
        base = Path(primary.config_get("dir")["dir"]).parents[1]
        # The restore waits for this replica, which cannot apply the deletion.
        replica.execute_command("CLIENT", "PAUSE", 300_000, "WRITE")
        command = site.run.argv("restore", backup, "--yes", "--no-safety-copy")
        with subprocess.Popen(command, cwd=site.run.folder, env=site.run.variables()):
            until(lambda: "cmdstat_flushall" in primary.info("commandstats"), seconds=120)
            os.kill(int((base / "jobs/restore/pid").read_text()), signal.SIGKILL)
        replica.execute_command("CLIENT", "UNPAUSE")
        assert served() == set()
        restart(replica)
        assert served() == set()
        if ending == "apply":
            site.apply()
        else:
            until(lambda: replica.info()["master_link_status"] == "up", seconds=60)
            site.run("restore", backup, "--yes").ok()
        assert served() == everyone
        assert site.run("plan", "--json").ok().json["steps"] == []
        restart(replica)
        assert served() == everyone
