"""Every form of ``restore`` keeps the live keys safe, and says what it leaves out."""

import contextlib
import os
import re
import shlex
import shutil
import signal
import subprocess
import threading
import time
from concurrent.futures import ThreadPoolExecutor, wait

import pytest
import redis

from tests.live.servers import available, until
from tests.live.site import Site, StoredRequests

pytestmark = [pytest.mark.live, pytest.mark.timeout(300)]


@pytest.fixture(scope="module")
def deployed(tmp_path_factory):
    site = Site(tmp_path_factory.mktemp("guards"), "standalone", 1, engine=available()[-1])
    site.write(f"backup: {{to: {site.run.folder / 'store'}}}\n")
    try:
        site.apply()
        yield site
    finally:
        site.destroy()


@pytest.fixture
def site(deployed):
    admin = deployed.admin(deployed.port)
    admin.config_set("maxmemory", 0)
    admin.flushall()
    return deployed


@pytest.fixture
def server(site):
    return site.admin(site.port)


def back_up(site):
    time.sleep(1)  # IDs have a resolution of one second
    return site.run("backup", "now", "--json").ok().json["id"]


def fill(server, name, count, size=10):
    server.mset({f"{name}:{i}": "x" * size for i in range(count)})


def undo(site, result):
    site.run(*shlex.split(result.stdout.split("To undo the restore: redkeep")[1]), "--yes").ok()


def test_selected_keys_do_not_evict_the_live_ones(site, server):
    fill(server, "cart", 3000, 4000)
    backup = back_up(site)
    server.config_set(
        "maxmemory", server.info()["used_memory"] + (5 << 20), "maxmemory-policy", "allkeys-lru"
    )
    beside = ("restore", backup, "--keys", "cart:*", "--prefix", "old:", "--yes")
    site.run(*beside).error(4, "below maxmemory", "nothing was changed", "--allow-eviction")
    site.run(*beside[:-1], "--out", "old.rdb").ok()
    site.run("rescue", "redis", "old.rdb", "--into", "redkeep.yaml", "--replace").error(4, "below maxmemory")
    assert (server.dbsize(), server.keys("old:*")) == (3000, [])
    server.set("cart:1", "changed")
    site.run("restore", backup, "--keys", "cart:*", "--yes").ok()  # in place, the keys need no more memory
    assert (server.dbsize(), server.strlen("cart:1")) == (3000, 4000)
    assert site.run(*beside, "--allow-eviction", "--json").json["evicted"] > 0


def test_the_keys_of_a_full_server_fit_into_it_again(site, server):
    for i in range(120):
        server.set(f"page:{i}", os.urandom(100_000))
    limit = server.info()["used_memory"] + 50_000
    backup = back_up(site)
    server.flushall()
    server.config_set("maxmemory", limit, "maxmemory-policy", "noeviction")
    assert site.run("restore", backup, "--yes", "--json").ok().json["compared"] == 120
    assert server.info()["maxmemory"] == limit


def test_a_prefix_overwrites_no_key_unless_asked_to(site, server):
    fill(server, "cart", 5)
    command = ("restore", back_up(site), "--keys", "cart:*", "--prefix", "old:", "--yes")
    server.set("old:cart:4", "mine")
    site.run(*command).error(4, "old:cart:4", "--replace")
    assert (server.dbsize(), server.get("old:cart:4")) == (6, "mine")
    replaced = site.run(*command, "--replace").ok()
    site.run(*command).ok()  # equal values are no obstacle, so an interrupted restore can continue
    undo(site, replaced)
    assert server.get("old:cart:4") == "mine"


@pytest.mark.safety
def test_several_patterns_restore_each_of_their_keys_once(site, server):
    for name in ("a", "b", "other"):
        fill(server, name, 100)
    command = ("restore", back_up(site), "--keys", "a:*", "--keys", "b:*", "--keys", "a:1*", "--yes")
    server.flushall()
    server.set("b:1", "newer")
    result = site.run(*command).ok()
    assert "200 keys" in result.stdout
    assert (server.dbsize(), server.get("b:1")) == (200, "x" * 10)
    undo(site, result)
    assert server.get("b:1") == "newer"
    assert site.run(*command, "--prefix", "old:", "--json").ok().json["keys"] == 200
    assert len(server.keys("old:[ab]:*")) == len(server.keys("old:*")) == 200


def test_expired_keys_are_counted_and_can_be_brought_back(site, server):
    fill(server, "sess", 20)
    other = redis.Redis(port=site.port, password=site.password(), db=3)
    other.set("sess:other", "v")
    server.set("lasting", "v", ex=3600)
    time.sleep(1)
    for client in (server, other):
        for key in client.keys("sess:*"):
            client.expire(key, 6)
    backup = site.run("backup", "now", "--json").ok().json
    assert backup["keys"] == 22
    until(lambda: not other.exists("sess:other"))
    command = ("restore", backup["id"], "--yes")
    site.run(*command, "--keys", "sess:1*").error(1, "(11) have expired", "--keep-expired")
    partly = site.run(*command).ok()
    assert "21 of the 22 keys have expired" in " ".join(partly.stderr.split())
    assert "Left out: 21 keys" in partly.text
    assert site.run(*command, "--keep-expired", "10m", "--json").ok().json["revived"] == 21
    assert 500 < other.ttl("sess:other") <= 600 < 3000 < server.ttl("lasting")
    site.run(*command, "--keys", "sess:7", "--prefix", "old:", "--keep-expired", "forever").ok()
    assert server.ttl("old:sess:7") == -1


def test_matching_keys_that_stay_are_counted(site, server):
    fill(server, "cart", 5)
    backup = back_up(site)
    fill(server, "cart", 8)
    assert "Left as they are: 3 keys" in site.run("restore", backup, "--keys", "cart:*", "--yes").ok().text


@pytest.mark.skipif(not shutil.which("mount") or subprocess.getoutput("id -u") != "0", reason="needs root")
def test_a_store_that_accepts_nothing_does_not_block_a_restore(site, server):
    fill(server, "cart", 5)
    backup = back_up(site)
    server.set("later", "v")
    store = str(site.run.folder / "store")
    subprocess.run(["mount", "--bind", "-o", "ro", store, store], check=True)
    try:
        restored = site.run("restore", backup, "--yes").ok()
        assert "on this computer instead" in restored.stderr
        assert (server.dbsize(), server.get("later")) == (5, None)
        undo(site, restored)
        assert server.get("later") == "v"
        assert site.run("restore", backup, "--no-safety-copy", "--yes", "--json").ok().json["kept"] is None
    finally:
        subprocess.run(["umount", store], check=True)


def test_busy_applications_are_reported_and_never_see_a_part_of_the_keys(site, server):
    fill(server, "cart", 2000)
    server.set("counter", 0)
    backup = back_up(site)
    fill(server, "cart", 2500)
    stop, client, sizes, users = threading.Event(), site.client(), set(), server.acl_list()

    def write():
        while not stop.wait(0.001):
            with contextlib.suppress(redis.exceptions.NoPermissionError):
                client.incr("counter")
            with contextlib.suppress(redis.exceptions.NoPermissionError):
                sizes.add(client.dbsize())

    writer = threading.Thread(target=write)
    writer.start()
    try:
        result = site.run("restore", backup, "--yes")
    finally:
        stop.set()
        writer.join()
    assert "applications are writing" in result.ok().stderr
    said = " ".join(result.stderr.split())
    assert said.index("applications are writing") < said.index("backing up") < said.index("may go offline")
    assert "too late for the safety copy" not in result.text
    assert sizes | {client.dbsize()} == {2501, 2001}
    assert server.acl_list() == users


@pytest.mark.parametrize("jobs", [0, 100_000])
def test_a_worker_writes_only_if_it_gets_jobs(site, server, jobs):
    fill(server, "cart", 5)
    backup = back_up(site)
    if jobs:
        server.rpush("queue", *range(jobs))
    stop, client = threading.Event(), site.client()

    def work():
        with contextlib.suppress(redis.exceptions.NoPermissionError):
            while not stop.wait(0.005):
                client.brpop("queue", 0.01)
                client.rpop("another queue")

    worker = threading.Thread(target=work)
    worker.start()
    try:
        said = " ".join(site.run("restore", backup, "--yes").ok().transcript.split())
    finally:
        stop.set()
        worker.join()
    assert ("applications are writing" in said, "Applications were writing" in said) == (bool(jobs), False), (
        said
    )
    assert "Restart workers that have stopped on the error NOPERM" in said


def test_test_writes_are_not_taken_for_an_application(site, server):
    fill(server, "cart", 5)
    backup = back_up(site)
    with ThreadPoolExecutor() as pool:
        restore = pool.submit(site.run, "restore", backup, "--yes")
        while wait([restore], 0.05).not_done:
            server.setrange("redkeep:probe", 0, "")  # as watch and status do
    assert "writing" not in restore.result().ok().text


def test_a_continued_restore_saves_what_was_written_meanwhile(site, server):
    fill(server, "cart", 60_000)
    backup = back_up(site)
    server.set("before", "v")
    job = StoredRequests(server).file.parent / "jobs/restore/pid"
    command = site.run.argv("restore", backup, "--yes")
    with subprocess.Popen(command, cwd=site.run.folder, env=site.run.variables()) as process:
        while server.exists("before") and process.poll() is None:
            time.sleep(0.002)
        os.kill(int(job.read_text()), signal.SIGKILL)
    assert process.returncode == 1
    with pytest.raises(redis.exceptions.NoPermissionError):
        site.client().get("cart:1")
    server.set("meanwhile", "v")
    until(lambda: "interrupted" in site.run("status").stdout)
    assert site.run("status", "--json").json["state"] == "down"
    findings = site.run("check", "--json").json["findings"]
    shown = [
        f for f in findings if f["rule"] in ("deployment-degraded", "refused-command") and not f["cause"]
    ]
    assert [" restore " in f["fix"] for f in shown] == [True], shown
    assert "To do it" not in site.run("plan").ok().stdout
    time.sleep(1)
    result = site.run("restore", backup, "--yes", "--json").ok().json
    assert site.client().dbsize() == 60_000
    assert re.search(f"restore: deleted all keys.* {backup}", site.run("log").ok().text)
    site.run("restore", result["kept_later"], "--keys", "meanwhile", "--yes").ok()
    site.run("restore", result["kept"], "--keys", "before", "--yes").ok()
    assert server.mget("before", "meanwhile") == ["v", "v"]


def test_ctrl_c_before_the_first_change_cancels_and_here_restores_without_a_job(site, server):
    fill(server, "cart", 5)
    backup = back_up(site)
    server.set("later", "v")
    # With --keys, the job changes nothing until this command has saved the current keys.
    command = site.run.argv("restore", backup, "--keys", "*", "--yes")
    folder, variables = site.run.folder, site.run.variables()
    with subprocess.Popen(command, cwd=folder, env=variables, stderr=subprocess.PIPE, text=True) as process:
        assert any("--follow" in line for line in process.stderr)
        process.send_signal(signal.SIGINT)
        said = process.stderr.read()
    assert (process.returncode, "nothing was changed" in said) == (130, True), said
    assert "again" not in said
    site.run("restore", "--cancel", "--yes").error(2, "run no restore")
    site.run("restore", "--follow").error(
        1, "before it changed a key", f"redkeep restore {backup} --keys '*'"
    )
    with subprocess.Popen(command, cwd=folder, env=variables, stderr=subprocess.PIPE, text=True) as process:
        assert any("--follow" in line for line in process.stderr)
        process.kill()
    assert "It has changed no key." in site.run("restore", "--cancel", "--yes").ok().text
    assert site.run("restore", backup, "--here", "--yes", "--json").ok().json["compared"] == 5
    assert server.get("later") is None
    site.run("restore", "--follow").error(2, "no result of a restore", "passed through a computer")


def test_a_backup_leaves_room_in_a_small_redis_6(tmp_path):
    site = Site(tmp_path, "standalone", 1)
    engine = "engine: {flavor: redis, source: bundled, version: '6.2'}\n"
    site.write(f"{engine}maxmemory: 20mb\neviction: allkeys-lru\nbackup: {{to: {tmp_path / 'store'}}}\n")
    try:
        site.apply()
        for number in range(160):
            site.admin(site.port).set(number, "x" * 96_000)
        site.run("backup", "now").ok()
        assert site.client().set("after", "v")
        assert site.client().dbsize() == 161
    finally:
        site.destroy()
