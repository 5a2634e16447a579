"""After a real failover, ``redkeep kept`` offers only what was written after the fork."""

import re
import shlex
import time

import pytest

from tests.live.backup.test_backup import run_backup_script
from tests.live.everykind.engines import DEBIAN, VALKEY, upload_writes
from tests.live.failover.test_recovery import Power, info
from tests.live.kept.test_kept import data_folder, deployed, names
from tests.live.servers import until
from tests.live.site import Site
from tests.looks import look_here

pytestmark = [pytest.mark.live, pytest.mark.timeout(600)]
SHAPES = {"standalone": 2, "sentinel": 2, "cluster": 6}


def look(site, port):
    """As the timer does."""
    data = data_folder(site, port)
    look_here(data.parents[1], data.parent)


def replicated(folder, build, mode, persistence, more=""):
    failover = "" if mode == "standalone" else "fast"
    site = Site(folder, mode, SHAPES[mode], engine=build.binary, failover=failover)
    return deployed(site, f"replicas: 1\npersistence: {persistence}\naccept_risk: true\n{more}")


def fill(site):
    """Returns the ports of the first primary and its replica. In a Cluster, the tag {b} belongs to that shard."""
    old, new = site.port, int(info(site, site.port)["slave0"]["port"])
    until(
        lambda: not (info(site, new)["aof_rewrite_in_progress"] or info(site, new)["aof_rewrite_scheduled"])
    )
    server = site.admin(old)
    server.mset({"{b}token": 1, "{b}counter": 1})
    server.save()
    time.sleep(3)  # the files have whole seconds
    look(site, old)
    reached = info(site, old)["master_repl_offset"]
    until(lambda: info(site, new)["master_repl_offset"] >= reached)
    return old, new


def fail_over_and_return(site, old, new, *deleted):
    power = Power(site, old)
    power.off()
    if site.mode == "standalone":
        site.run("promote", f"local:{new}", "--yes").ok()
    until(lambda: site.admin(new).delete(*deleted), seconds=120)
    site.admin(new).incr("{b}counter")
    power.on()
    until(lambda: info(site, old).get("master_link_status") == "up", seconds=120)
    look(site, old)


@pytest.mark.parametrize(
    ("build", "mode", "persistence"),
    [(DEBIAN, "sentinel", "rdb"), (VALKEY, "standalone", "rdb+aof")],
    ids=str,
)
def test_a_failover_that_lost_nothing_brings_back_no_deleted_key(build, mode, persistence, tmp_path):
    with replicated(tmp_path, build, mode, persistence) as site:
        old, new = fill(site)
        server = site.admin(old)
        server.set("{b}recent", 1)
        assert server.wait(1, 60_000)
        fail_over_and_return(site, old, new, "{b}token", "{b}recent")
        shown = site.run("kept", "show", "--all").ok().text
        restored = site.run("kept", "restore", "--all", "--yes").ok().text
        assert ("Later writes were in no file" in restored) == (persistence == "rdb")
        assert site.admin(new).keys("{b}*") == ["{b}counter"], shown
        assert "none is a lost write" in shown
        assert "kept restore" not in shown
        assert persistence != "rdb" or "hold no lost write" in site.run("status").text
        site.run("kept", "restore", "--all", "--all-keys", "--keys", "{b}token", "--yes").ok()
        assert site.admin(new).exists("{b}token")


def test_there_is_no_notice_if_the_new_primary_is_known_to_have_every_write(tmp_path):
    with replicated(tmp_path, DEBIAN, "standalone", "rdb+aof") as site:
        fail_over_and_return(site, *fill(site), "{b}token")
        assert site.run("status", "--json").json["kept"] == []


@pytest.mark.safety
@pytest.mark.parametrize("build", [DEBIAN, VALKEY], ids=str)
def test_only_lost_writes_come_back_and_that_can_be_undone(build, tmp_path):
    with replicated(tmp_path, build, "standalone", "rdb+aof") as site:
        ports = fill(site)
        old, new = map(site.admin, ports)
        old.mset({"{b}recent": 1, "{b}again": 1, "{b}session": 1})
        old.delete("{b}again")
        assert old.wait(1, 60_000)
        new.replicaof("NO", "ONE")
        old.mset({"{b}lost": 1, "{b}again": 2, "{b}counter": 5})
        look(site, ports[0])
        new.delete("{b}token", "{b}recent")
        new.incr("{b}counter")
        new.set("{b}session", "changed since")
        old.replicaof("127.0.0.1", ports[1])
        until(lambda: old.info()["master_link_status"] == "up", seconds=120)
        look(site, ports[0])
        (copy,) = site.run("kept", "show", "--all", "--json").ok().json["copies"]
        assert names(copy["only_in_copy"]) == ["{b}again", "{b}lost"]
        assert (names(copy["other_value"]), copy["certain"]) == (["{b}counter"], True)
        assert not re.search("redkeep .*--replace", site.run("kept", "show", "--all").stdout)

        restored = site.run("kept", "restore", copy["id"], "--replace", "--yes").ok()
        assert new.mget("{b}lost", "{b}counter", "{b}token") == ["1", "5", None]
        new.set("{b}again", "newer")
        undo = shlex.split(re.search("redkeep (kept undo .*)", restored.stdout)[1])
        for _ in range(2):
            site.run(*undo, "--yes").ok()
            assert new.mget("{b}lost", "{b}counter", "{b}again") == [None, "2", "newer"]
        site.run("kept", "undo", "yesterday").error(2, "no record")


@pytest.mark.safety
def test_restore_does_not_wait_for_the_timer(tmp_path):
    with replicated(tmp_path, VALKEY, "standalone", "rdb+aof") as site:
        ports = fill(site)
        old, new = map(site.admin, ports)
        data = data_folder(site, ports[0])
        (data / "gate.boot").unlink()  # ends the looks that follow a start
        time.sleep(2)
        new.replicaof("NO", "ONE")
        old.set("{b}lost", 1)
        old.replicaof("127.0.0.1", ports[1])
        until(lambda: old.info()["master_link_status"] == "up", seconds=120)
        assert "{b}lost" in site.run("kept", "show", "--all").ok().text
        site.run("kept", "restore", "--all", "--yes").ok()
        assert new.get("{b}lost") == "1"


@pytest.mark.parametrize(
    "store", [pytest.param(False, marks=pytest.mark.safety), True], ids=["no store", "store"]
)
def test_a_rewrite_brings_no_deleted_key_back(store, tmp_path):
    more = f"backup: {{to: {tmp_path / 'store'}, every: 1h}}\n" * store
    with replicated(tmp_path, VALKEY, "standalone", "rdb+aof", more) as site:
        if store:
            upload_writes(site)
        ports = fill(site)
        old, new = map(site.admin, ports)
        old.set("{b}logout", 1)
        assert old.wait(1, 60_000)
        if store:
            upload_writes(site)
        new.replicaof("NO", "ONE")
        old.set("{b}lost", 1)
        look(site, ports[0])
        new.delete("{b}logout")
        old.replicaof("127.0.0.1", ports[1])
        until(lambda: old.info()["master_link_status"] == "up", seconds=120)
        look(site, ports[0])
        time.sleep(2)  # the files have whole seconds
        new.bgrewriteaof()
        until(lambda: not new.info()["aof_rewrite_in_progress"])
        if store:
            upload_writes(site)
            assert not run_backup_script(
                site, "due"
            ).returncode  # it proves that the new base follows the chain
        result = site.run("kept", "restore", "--all", "--yes")
        assert (result.status, new.keys("{b}lo*")) == ((0, ["{b}lost"]) if store else (1, [])), (
            result.transcript
        )
        if not store:
            assert all(text in result.stdout for text in ("{b}logout\n", "{b}lost\n", "--keys '{b}lo*'"))
            assert "dismiss" not in result.stdout
            site.run("kept", "restore", "--all", "--keys", "{b}lost", "--yes").ok()
            assert new.keys("{b}lo*") == ["{b}lost"]
