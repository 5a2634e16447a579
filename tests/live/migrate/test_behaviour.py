"""``redkeep migrate`` lists what applications will notice, and writes the lines for the deployment file."""

from __future__ import annotations

import os
import pty
import subprocess
from pathlib import Path

import pytest
from redis import ResponseError

from tests.live.migrate.test_guards import OLD, fill, old_binary
from tests.live.migrate.test_migrate import migrate
from tests.live.servers import available, running
from tests.live.site import Site

pytestmark = [pytest.mark.live, pytest.mark.timeout(300)]

SETTINGS = {
    "maxmemory": "314572800",
    "maxmemory-policy": "allkeys-lru",
    "notify-keyspace-events": "xE",
    "appendonly": "yes",
    "databases": "32",
    "timeout": "300",
    "proto-max-bulk-len": "1073741824",
}
HIDDEN = (
    'rename-command FLUSHALL ""\nrename-command KEYS secret\nuser default on nopass ~* &* +@all -flushdb\n'
)


def test_settings_are_listed_and_written_on_request(tmp_path: Path) -> None:
    site = Site(tmp_path, "standalone", 1, engine=available()[-1])
    site.write("persistence: rdb\n# tuned by Li\nsettings:\n  hz: 20   # keep\n")
    config = "".join(f"{name} {value}\n" for name, value in SETTINGS.items()) + HIDDEN
    try:
        site.apply()
        with running(OLD, tmp_path / "old", config) as old:
            fill(old).script_load("return 1")
            url, typed = f"127.0.0.1:{old.port}", site.run.file.read_text()
            output = " ".join(site.run("migrate", url, "--yes").ok().stderr.split())
            for expected in (
                *("maxmemory: 300MiB", "eviction: allkeys-lru", "persistence: rdb+aof", "{databases: 32}"),
                *(
                    "{timeout: 300}",
                    "{notify-keyspace-events: xE}",
                    "{deny: [flushall, keys, flushdb]}",
                    "NOSCRIPT",
                ),
            ):
                assert expected in output.replace('"', "")
            assert site.run.file.read_text() == typed
            site.run("migrate", "--cut-over", "--yes").error(4, "allkeys-lru")
            migrate(site, "--cancel")

            assert migrate(site, url, "--write-settings")["phase"] == "settings-written"
            assert site.run.file.read_text().startswith(
                typed.replace("persistence: rdb", "persistence: rdb+aof")
            )
            site.run("migrate", url, "--yes").error(4, "redkeep apply")
            site.run("apply", "--yes", "--applications-ready").ok()
            assert migrate(site, url)["settings"] == []
            migrate(site, "--cut-over")
            migrate(site, "--finish")
        assert site.admin(site.port).config_get(*SETTINGS) == SETTINGS
        with pytest.raises(ResponseError, match="permissions"):
            site.app(site.password()).keys()
        assert site.apply() == []
    finally:
        site.destroy()


def test_terminal_offers_to_write_the_lines(empty: Site, tmp_path: Path) -> None:
    typed, (ours, theirs) = empty.run.file.read_text(), pty.openpty()
    try:
        with running(OLD, tmp_path, "timeout 300\n") as old:
            os.write(ours, b"yes\n")
            command, run = empty.run.argv("migrate", f"127.0.0.1:{old.port}"), empty.run
            streams = {"stdin": theirs, "stderr": theirs, "stdout": subprocess.PIPE}
            done = subprocess.run(
                command, cwd=run.folder, env=run.variables(), timeout=100, check=True, **streams
            )
        assert b"redkeep apply" in done.stdout
        assert empty.run.file.read_text() == f"{typed}settings:\n  timeout: 300\n"
    finally:
        empty.run.write(typed)
        os.close(ours)
        os.close(theirs)


@pytest.mark.parametrize(
    "version", ["redis-4.0", "redis-5.0", "redis-6.2", "default", "redis-8.8", "valkey-9.1"]
)
def test_default_settings_make_no_difference(empty: Site, version: str, tmp_path: Path) -> None:
    with running(old_binary(version), tmp_path) as old:
        assert migrate(empty, f"127.0.0.1:{old.port}", "--write-settings")["settings"] == []


def test_replication_from_redis_7_0_warns_of_the_lag_of_groups(empty, tmp_path):
    with running(old_binary("default"), tmp_path) as old:
        client = old.client()
        client.xgroup_create("jobs", "workers", mkstream=True)
        client.xreadgroup("workers", "one", {"jobs": ">"})
        warnings = migrate(empty, f"127.0.0.1:{old.port}")["warnings"]
        assert ("too much lag" in str(warnings)) == client.info()["redis_version"].startswith("7.0.")
