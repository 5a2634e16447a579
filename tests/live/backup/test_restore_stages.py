"""Once a restore has let applications in, finishing it deletes nothing."""

import os
import re
import shlex
import signal
import subprocess
import threading
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest

from tests.live.backup.test_restore_files import deployed
from tests.live.everykind.engines import DEBIAN, VALKEY, this_second, upload_writes
from tests.live.servers import until

pytestmark = [pytest.mark.live, pytest.mark.timeout(600)]


def interrupt_in_last_snapshot(site, *options, cancel=False):
    """Returns the ID of the backup. The primaries have not saved the restored keys."""
    client, servers = site.client(), [site.admin(port) for port in site.servers]
    client.set("balance", "backed up")
    backup = site.run("backup", "now", "--json").ok().json["id"]
    client.set("balance", "mistake")
    primary = next(s for s in servers if s.info()["role"] == "master" and s.dbsize())
    base = Path(primary.config_get("dir")["dir"]).parents[1]
    command = site.run.argv("restore", backup, "--yes", *options)
    for server in servers:
        server.config_resetstat()
    # In microseconds: the time in which this test must find the snapshot, and freeze it.
    primary.config_set("rdb-key-save-delay", 8_000_000)
    with subprocess.Popen(command, cwd=site.run.folder, env=site.run.variables()) as process:
        until(
            lambda: {"cmdstat_flushall", "cmdstat_bgsave"} <= primary.info("commandstats").keys(), seconds=300
        )
        pid = primary.info()["process_id"]
        child = int(subprocess.check_output(["pgrep", "-P", str(pid)]))
        os.kill(child, signal.SIGSTOP)
        client.set("newer", "paid")
        if cancel:
            assert "may be missing" not in site.run("restore", "--cancel", "--yes").ok().text
        elif options:
            process.kill()
        else:
            os.kill(int((base / "jobs/restore/pid").read_text()), signal.SIGKILL)
    primary.config_set("rdb-key-save-delay", 0)
    os.kill(child, signal.SIGUSR1)  # ends a snapshot without an error
    os.kill(child, signal.SIGCONT)
    until(lambda: "interrupted" in site.run("status").text, seconds=120)
    return backup


def printed_restore(result):
    return shlex.split(re.findall(r"redkeep (restore \d.*)", result.stdout)[-1])


@pytest.mark.safety
@pytest.mark.parametrize(
    ("build", "mode", "count", "more", "how"),
    [
        (DEBIAN, "standalone", 1, "", "here"),
        (VALKEY, "cluster", 3, "replicas: 0\n", "job"),
        (VALKEY, "sentinel", 2, "replicas: 1\naccept_risk: true\n", "cancel"),
    ],
    ids=["here", "job", "cancel"],
)
def test_the_advice_keeps_newer_writes_and_prints_the_undo(build, mode, count, more, how, tmp_path):
    with deployed(tmp_path, build, mode, count, f"persistence: rdb\n{more}") as site:
        interrupt_in_last_snapshot(site, *["--here"] * (how == "here"), cancel=how == "cancel")
        shown = [site.run("status"), site.run("backup", "now"), site.run("restore", "--follow")]
        finished, client = site.run(*printed_restore(shown[0]), "--yes").ok(), site.client()
        assert (client.get("balance"), client.get("newer")) == (b"backed up", b"paid")
        for result in shown:
            assert "deletes nothing" in " ".join(result.transcript.split())
        assert "restore" not in site.run("status").ok().text
        site.run(*printed_restore(finished), "--yes").ok()
        assert client.get("balance") == b"mistake"


def test_a_server_that_restarted_unsaved_is_not_reported_as_restored(tmp_path):
    with deployed(tmp_path, VALKEY, "standalone", 1, "persistence: rdb\n") as site:
        backup = interrupt_in_last_snapshot(site, "--here", "--no-safety-copy")
        os.kill(site.admin(site.port).info()["process_id"], signal.SIGKILL)
        client = site.client()
        until(lambda: client.set("after the crash", 1), seconds=60)
        site.run("restore", backup).error(4, "--yes")
        finished = site.run("restore", backup, "--yes")
        assert (finished.status, client.get("after the crash")) == (1, b"1"), finished.transcript
        site.run(*printed_restore(finished), "--yes").ok()
        assert client.get("balance") == b"backed up"


def test_a_second_with_many_keys_after_its_base_is_loaded_as_a_file(tmp_path):
    with deployed(tmp_path, VALKEY, "standalone", 1, "persistence: rdb+aof\n") as site:
        upload_writes(site)
        site.client().mset({f"key:{number}": 1 for number in range(100_001)})
        result = site.run("restore", "--at", this_second(), "--no-safety-copy", "--yes", "--json").ok().json
        assert (result["loaded_files"], result["keys"]) == (True, 100_001)


def test_the_undo_of_selected_keys_succeeds_while_an_application_writes(tmp_path):
    with deployed(tmp_path, VALKEY, "standalone", 1) as site, ThreadPoolExecutor() as pool:
        client, stop = site.client(), threading.Event()
        client.mset({"cart:1": "old", "cart:visits": 0})
        site.run("backup", "now").ok()
        client.set("cart:1", "new")
        restored = site.run("restore", "--keys", "cart:*", "--yes").ok()

        def write():
            while not stop.is_set():
                client.incr("cart:visits")

        pool.submit(write)
        try:
            site.run(*shlex.split(re.search("redkeep (rescue .*)", restored.stdout)[1])).ok()
        finally:
            stop.set()
        assert client.get("cart:1") == b"new"
