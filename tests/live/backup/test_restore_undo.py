"""The undo of a restore brings back every write that an application had confirmed."""

import contextlib
import os
import signal
import subprocess
import threading
import time

import pytest
import redis

from tests.live.accounts.test_accounts import login
from tests.live.backup import test_restore_files
from tests.live.backup.test_restore_guards import back_up, deployed, fill, server, site, undo  # noqa: F401
from tests.live.everykind.engines import VALKEY
from tests.live.servers import until
from tests.live.site import StoredRequests

pytestmark = [pytest.mark.live, pytest.mark.timeout(300)]
NOPERM = redis.exceptions.NoPermissionError


@contextlib.contextmanager
def repeating(action):
    stop = threading.Event()

    def repeat():
        while not stop.wait(0.002):
            action()

    thread = threading.Thread(target=repeat)
    thread.start()
    try:
        yield
    finally:
        stop.set()
        thread.join()


@pytest.fixture
def by_hand(site, server):  # noqa: F811
    """Returns a client of a user that the deployment file does not list. Another has its keys in a selector."""
    server.execute_command("ACL SETUSER worker on >secret ~count* ~cart:* +@all -flushall")
    server.execute_command("ACL SETUSER mixed on >secret ~a +get (~cart:* +set)")
    yield login(site.port, "worker", "secret")
    server.acl_deluser("worker", "mixed")


@pytest.mark.safety
@pytest.mark.parametrize("user", ["default", "by hand"])
def test_the_safety_backup_has_every_confirmed_write(site, server, by_hand, user):  # noqa: F811
    server.set("counter", 0)
    backup, confirmed, reads, users = back_up(site), [], [], server.acl_list()
    client = site.client() if user == "default" else by_hand

    def write():
        """Ends at the first refusal, because the undo replaces what is written after the restore."""
        try:
            reads.append(client.get("counter")) if reads else confirmed.append(client.incr("counter"))
        except NOPERM:
            reads.append(None)

    with repeating(write):
        restored = site.run("restore", backup, "--yes").ok()
    undo(site, restored)
    assert int(server.get("counter")) == confirmed[-1]
    assert confirmed[-1] in map(int, filter(None, reads)), "reads go on while the safety backup is taken"
    assert server.acl_list() == users


@pytest.mark.safety
def test_the_undo_of_some_keys_loses_no_write(site, server):  # noqa: F811
    fill(server, "cart", 3)
    server.mset({"cart:count": 0, "cart:large": "x" * 300_000})
    server.rpush("cart:log", *["x" * 100] * 5000)
    backup, client, confirmed = back_up(site), site.client(), []
    server.mset({"cart:0": "newer", "cart:large": "y" * 300_000})

    def write():
        confirmed.append([client.incr("cart:count"), client.rpush("cart:log", "y"), client.incr("cart:new")])

    with repeating(write):
        restored = site.run("restore", backup, "--keys", "cart:*", "--yes")
    assert "an application has changed these keys" in restored.text
    assert server.mget("cart:0", "cart:large") == ["x" * 10, "x" * 300_000]
    undo(site, restored)
    assert server.mget("cart:0", "cart:large") == ["newer", "y" * 300_000]
    count = len(confirmed)
    assert server.mget("cart:count", "cart:new") == [str(count)] * 2
    assert server.llen("cart:log") == 5000 + count


@pytest.mark.parametrize("victim", [pytest.param("job", marks=pytest.mark.hosts), "--here", "Ctrl-C"])
def test_writes_are_allowed_again_if_a_restore_ends_before_the_deletion(site, server, by_hand, victim):  # noqa: F811
    fill(server, "cart", 30)
    backup, client, users = back_up(site), site.client(), server.acl_list()

    def may_write():
        with contextlib.suppress(NOPERM):
            return client.set("cart:0", "newer")

    server.config_set("rdb-key-save-delay", 100_000)
    command = site.run.argv("restore", backup, "--yes", *["--here"] * (victim == "--here"))
    try:
        with subprocess.Popen(command, cwd=site.run.folder, env=site.run.variables()) as process:
            until(lambda: server.info()["rdb_bgsave_in_progress"], seconds=120)
            assert not may_write()
            with pytest.raises(NOPERM):
                login(site.port, "mixed", "secret").set("cart:0", "newer")
            if victim == "job":
                pid = StoredRequests(server).file.parent / "jobs/restore/pid"
                os.kill(int(pid.read_text()), signal.SIGKILL)
            else:
                process.send_signal(signal.SIGKILL if victim == "--here" else signal.SIGINT)
    finally:
        server.config_set("rdb-key-save-delay", 0)
    until(may_write, seconds=60)
    until(lambda: server.acl_list() == users)
    assert server.dbsize() == 30
    server.acl_deluser("worker", "mixed")
    until(lambda: not server.info()["rdb_bgsave_in_progress"])
    time.sleep(1)
    assert site.run("plan", "--json").ok().json["steps"] == []


def test_some_keys_of_a_cluster_are_overwritten_and_come_back(tmp_path):
    with test_restore_files.deployed(tmp_path, VALKEY, "cluster", 3, "replicas: 0\n") as cluster:
        client, sizes = cluster.client(), {f"cart:{n}": 300_000 if n < 3 else 1 for n in range(30)}

        def has_all(letter):
            return all(client.get(key) == letter * size for key, size in sizes.items())

        client.mset_nonatomic({key: b"a" * size for key, size in sizes.items()})
        backup = back_up(cluster)
        client.mset_nonatomic({key: b"b" * size for key, size in sizes.items()})
        restored = cluster.run("restore", backup, "--keys", "cart:*", "--yes").ok()
        assert has_all(b"a")
        undo(cluster, restored)
        assert has_all(b"b")
