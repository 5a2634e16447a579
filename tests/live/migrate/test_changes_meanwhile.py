"""The old server is full or unusual, or changes between the steps of ``redkeep migrate``."""

from __future__ import annotations

import shlex
import signal
from contextlib import ExitStack
from pathlib import Path

import pytest
from redis import ResponseError

from tests.live.migrate.managed import Service, proxy
from tests.live.migrate.test_guards import NO_PSYNC, OLD, attempt, fill, make_cluster
from tests.live.migrate.test_migrate import migrate
from tests.live.servers import available, running, until
from tests.live.site import Site
from tests.looks import look_here
from tests.terminal import at_terminal

pytestmark = [pytest.mark.live, pytest.mark.timeout(600)]

NO_DELAY = "repl-diskless-sync-delay 0\n"
MEGABYTES_6 = {f"big{i}": f"{i:010}" * 1000 for i in range(600)}


def test_roles_do_not_change_if_the_next_primary_would_evict(empty: Site, tmp_path: Path) -> None:
    new = empty.admin(empty.port)
    limit = new.config_get("maxmemory")["maxmemory"]
    with running(available()[-1], tmp_path, f"{NO_DELAY}maxmemory-policy allkeys-lru\n") as old:
        client = fill(old)
        migrate(empty, f"127.0.0.1:{old.port}")
        client.mset(MEGABYTES_6)
        new.config_set("maxmemory", "4mb")
        try:
            attempt(empty, "--cut-over").error(4, "the new server would", "maxmemory", "still the primary")
        finally:
            new.config_set("maxmemory", limit)
        migrate(empty, "--cut-over")
        old.client().config_set("maxmemory", "4mb")
        hint = attempt(empty, "--back").error(4, "would evict keys", "the deployment is the primary")[2]
        assert new.set("later", 1)
        old.client().config_set("maxmemory", hint.partition("maxmemory ")[2].partition(",")[0])
        migrate(empty, "--back")
        assert old.client().exists("later", *MEGABYTES_6) == 601


@pytest.mark.parametrize("config", ["", NO_PSYNC], ids=["replicated", "copied"])
def test_full_old_server_is_migrated_and_fenced(empty: Site, config: str, tmp_path: Path) -> None:
    with running(OLD, tmp_path, NO_DELAY + config) as old:
        old.client().mset(MEGABYTES_6)
        old.client().config_set("maxmemory", "2mb")
        assert migrate(empty, f"127.0.0.1:{old.port}")["copied"] == bool(config)
        assert migrate(empty, "--cut-over")["blocked"] == "all"
        with pytest.raises(ResponseError):
            old.client().delete("big0")
        migrate(empty, "--finish")
    assert empty.admin(empty.port).dbsize() == 600


def test_later_steps_take_a_new_password_only_if_the_stored_one_fails(empty: Site, tmp_path: Path) -> None:
    steps = ("--yes", "--applications-ready")
    with running(OLD, tmp_path, f"{NO_DELAY}requirepass one\n") as old:
        old.client(password="one").set("k", 1)
        migrate(empty, f"redis://:one@127.0.0.1:{old.port}")
        old.client(password="one").config_set("requirepass", "two")
        empty.run("migrate", "--cut-over", *steps, env={"REDKEEP_PASSWORD": "wrong"}).error(1, "WRONGPASS")
        empty.run("migrate", "--cut-over", *steps, env={"REDKEEP_PASSWORD": "two"}).ok()
        empty.run("migrate", "--cut-over", *steps, env={"REDKEEP_PASSWORD": "for another server"}).ok()
        old.client(password="two").config_set("requirepass", "three")
        attempt(empty, "--finish").error(1, "WRONGPASS", "--accept-loss")
        finished = empty.run("migrate", "--finish", *steps, "--json", env={"REDKEEP_PASSWORD": "three"})
        assert finished.ok().json["blocked"] == "all"


@pytest.mark.parametrize("used_before", [True, False])
def test_renamed_write_commands_lead_to_copying(empty: Site, used_before: bool, tmp_path: Path) -> None:
    with running(OLD, tmp_path, f"{NO_DELAY}rename-command INCR myincr\n") as old:
        client, source = fill(old), f"redis://127.0.0.1:{old.port}"
        if used_before:
            client.execute_command("myincr", "other")
        assert migrate(empty, source)["copied"] == used_before
        client.execute_command("myincr", "{k}1")
        if not used_before:
            failed = attempt(empty, "--cut-over")
            assert (failed.status, "such as renamed ones" in failed.text) == (1, True)
            assert f"redkeep migrate {source} --copy" in failed.text
            migrate(empty, source, "--copy")
        migrate(empty, "--cut-over")
    assert empty.admin(empty.port).get("{k}1") == "2"


@pytest.mark.parametrize("config", ["", NO_PSYNC], ids=["replicated", "copied"])
def test_copy_of_a_stopped_server_can_be_discarded(empty: Site, config: str, tmp_path: Path) -> None:
    with running(OLD, tmp_path, NO_DELAY + config) as old:
        fill(old)
        migrate(empty, f"127.0.0.1:{old.port}")
    attempt(empty, "--cancel").error(4, "only copy", "--cancel --accept-loss")
    migrate(empty, "--cancel", "--accept-loss")
    new = empty.admin(empty.port)
    assert (new.dbsize(), new.set("k", 1)) == (0, True)


def test_keeping_a_copy_says_that_later_writes_are_missing(empty: Site, tmp_path: Path) -> None:
    with running(OLD, tmp_path, NO_PSYNC) as old:
        fill(old)
        migrate(empty, f"127.0.0.1:{old.port}")
    finished = attempt(empty, "--finish").ok()
    assert "lacks all writes since" in " ".join(finished.transcript.split())


def test_deployment_is_not_taken_for_the_old_server_after_its_name_has_moved(
    empty: Site, tmp_path: Path
) -> None:
    """The proxy stands for a DNS name."""
    password = empty.password()
    with running(OLD, tmp_path, f"{NO_PSYNC}requirepass {password}\n") as old:
        old.client(password=password).set("k", 1)
        with proxy(Service({}), old.port) as port:
            empty.run("migrate", f"127.0.0.1:{port}", "--yes", env={"REDKEEP_PASSWORD": password}).ok()
            migrate(empty, "--cut-over")
        with proxy(Service({}), empty.port, port=port):
            attempt(empty, "--cut-over").error(4, "leads to the deployment")
            assert "was not checked" in " ".join(attempt(empty, "--finish").ok().transcript.split())
    assert empty.admin(empty.port).incr("k") == 2


def test_former_primary_of_the_old_sentinels_is_named(empty: Site, tmp_path: Path) -> None:
    with ExitStack() as stack:
        first = stack.enter_context(running(OLD, tmp_path / "a", NO_DELAY))
        second = stack.enter_context(
            running(OLD, tmp_path / "b", f"{NO_DELAY}replicaof 127.0.0.1 {first.port}\n")
        )
        fill(first)
        until(lambda: second.client().dbsize() == 200)
        config = f"sentinel monitor m 127.0.0.1 {first.port} 1\nsentinel down-after-milliseconds m 2000\n"
        sentinel = stack.enter_context(running(OLD, tmp_path / "s", config, sentinel=True))
        migrate(empty, f"sentinel://127.0.0.1:{sentinel.port}/m")
        first.process.kill()
        until(lambda: "+switch-master" in sentinel.log, seconds=60)
        member = f"127.0.0.1:{first.port}, another server of the old Sentinels,"
        assert f"{member} does not answer" in " ".join(attempt(empty, "--cut-over").ok().transcript.split())
        assert member in " ".join(attempt(empty, "--finish").ok().transcript.split())


def test_cluster_checks_are_right_when_they_are_repeated(tmp_path: Path) -> None:
    site = Site(tmp_path, "cluster", 3, engine=OLD)
    site.write("replicas: 0\n")
    with ExitStack() as stack:
        stack.callback(site.destroy)
        site.apply()
        old = stack.enter_context(running(OLD, tmp_path / "old", NO_DELAY))
        old.client().set("k", 1)
        source = f"127.0.0.1:{old.port}"
        site.run("migrate", source).error(4)  # not confirmed
        assert not [warning for warning in migrate(site, source)["warnings"] if "MULTI" in warning]
        old.client(db=2).set("late", 1)
        for step in ("--cut-over", source):
            attempt(site, step).error(4, "database 2, such as late", "--cancel", "mode: sentinel")
        migrate(site, "--cancel")


def test_half_moved_slot_of_the_old_cluster_is_named(empty: Site, tmp_path: Path) -> None:
    config = "cluster-enabled yes\n"
    with running(OLD, tmp_path / "a", config) as old, running(OLD, tmp_path / "b", config) as other:
        make_cluster(old)
        client, source = fill(old), f"127.0.0.1:{old.port}"
        migrate(empty, source)
        other_id = other.client().execute_command("CLUSTER", "MYID")
        client.execute_command("CLUSTER", "MEET", "127.0.0.1", other.port)
        until(lambda: other_id in client.execute_command("CLUSTER", "NODES"))
        client.execute_command("CLUSTER", "SETSLOT", 3300, "MIGRATING", other_id)
        for step in (source, "--cut-over"):
            attempt(empty, step).error(4, "3300", f"--cluster fix {source}")
        client.execute_command("CLUSTER", "SETSLOT", 3300, "STABLE")
        migrate(empty, "--cut-over")


def test_back_names_a_database_that_the_old_server_lacks(empty: Site, tmp_path: Path) -> None:
    with running(available()[-1], tmp_path, f"{NO_DELAY}databases 2\n") as old:
        fill(old)
        migrate(empty, f"127.0.0.1:{old.port}")
        migrate(empty, "--cut-over")
        new = empty.admin(empty.port)
        new.eval("redis.call('SELECT', 5) redis.call('SET', 'late', 1)", 0)
        assert "--db" not in attempt(empty, "--back").error(4, "database 5", "late", "--finish")[2]


def test_emptied_deployment_reports_no_loss_after_a_migration(tmp_path: Path) -> None:
    site = Site(tmp_path, "standalone", 1, engine=OLD)
    site.write()
    with ExitStack() as stack:
        stack.callback(site.destroy)
        site.apply()
        site.admin(site.port).set("greeting", "hello")
        look_here(Path("/var/lib/redkeep", site.name))
        old = stack.enter_context(running(OLD, tmp_path / "old", NO_DELAY))
        fill(old)
        hint = attempt(site, f"127.0.0.1:{old.port}").error(4, "has keys already")[2]
        site.run(*shlex.split(hint.partition(": redkeep ")[2])).ok()
        for step in (f"127.0.0.1:{old.port}", "--cut-over", "--finish"):
            migrate(site, step)
        look_here(Path("/var/lib/redkeep", site.name))
        assert "loss of writes" not in site.run("status").ok().text


def test_old_server_does_not_copy_the_deployment_that_follows_a_destroy(tmp_path: Path) -> None:
    site = Site(tmp_path, "standalone", 1, engine=OLD)
    site.write()
    with ExitStack() as stack:
        stack.callback(site.destroy)
        site.apply()
        old = stack.enter_context(running(OLD, tmp_path / "old", NO_DELAY))
        fill(old)
        migrate(site, f"127.0.0.1:{old.port}")
        migrate(site, "--cut-over")
        destroyed = site.run("destroy", "--yes", "--delete-data").ok()
        assert old.client().info("replication")["master_port"] != site.port
        assert f"replicaof 127.0.0.1 {site.port}" not in (old.folder / "server.conf").read_text()
        assert "keeps its keys" in " ".join(destroyed.transcript.split())
        site.apply()
        assert old.client().exists(*(f"{{k}}{i}" for i in range(200))) == 200


def test_fence_is_recognized_while_snapshots_fail(empty: Site, tmp_path: Path) -> None:
    with running(OLD, tmp_path, f"{NO_PSYNC}save 3600 1\n") as old:
        client = fill(old)
        (tmp_path / "dump.rdb").mkdir()
        client.bgsave()
        until(lambda: client.info("persistence")["rdb_last_bgsave_status"] == "err")
        migrate(empty, f"127.0.0.1:{old.port}")
        assert migrate(empty, "--cut-over")["blocked"] == "all"
        old.client().config_set("stop-writes-on-bgsave-error", "no", "save", "")
        with pytest.raises(ResponseError, match="NOREPLICAS"):
            old.client().set("order", 1)


@pytest.mark.parametrize("config", ["", NO_PSYNC], ids=["replicated", "copied"])
def test_slow_answer_outlasts_the_timeout_for_idle_clients(empty: Site, config: str, tmp_path: Path) -> None:
    new = empty.admin(empty.port)
    with running(OLD, tmp_path, f"{NO_DELAY}{config}timeout 3\n") as old:
        fill(old)
        migrate(empty, f"127.0.0.1:{old.port}")
        new.config_set("timeout", 3)
        try:
            with at_terminal(empty.run, "migrate", "--cut-over") as screen:
                screen.expect("yes/no")
                idle = old.client(client_name="idle")
                idle.ping()
                until(lambda: all(c["name"] != "idle" for c in old.client().client_list()), seconds=30)
                screen.press("yes\n")
                assert screen.finish() == 0, screen.text
        finally:
            empty.admin(empty.port).config_set("timeout", 0)


@pytest.mark.parametrize("config", ["", NO_PSYNC], ids=["replicated", "copied"])
def test_stalled_command_outlasts_the_timeout_for_idle_clients(
    empty: Site, config: str, tmp_path: Path
) -> None:
    """On a busy computer, the pings come too late."""
    with running(OLD, tmp_path, f"{NO_DELAY}{config}") as old:
        fill(old)
        migrate(empty, f"127.0.0.1:{old.port}")
        with at_terminal(empty.run, "migrate", "--cut-over") as screen:
            screen.expect("yes/no")
            screen.process.send_signal(signal.SIGSTOP)
            try:
                old.client().config_set("timeout", 2)
                idle = old.client(client_name="idle")
                idle.ping()
                until(lambda: all(c["name"] != "idle" for c in old.client().client_list()), seconds=30)
                old.client().config_set("timeout", 0)
            finally:
                screen.process.send_signal(signal.SIGCONT)
            screen.press("yes\n")
            assert screen.finish() == 0, screen.text


def test_printed_commands_name_the_deployment_file(empty: Site, tmp_path: Path) -> None:
    empty.run.file.with_name("other.yaml").write_text(empty.run.file.read_text())
    file = ("--into", "other.yaml")
    with running(OLD, tmp_path, NO_DELAY) as old:
        fill(old)
        for step in (f"127.0.0.1:{old.port}", "--cut-over"):
            assert f"redkeep url --reveal -f {file[1]}" in attempt(empty, step, *file).ok().text
        assert not migrate(empty, "--finish")["way_back"]


def test_invalid_address_names_no_other_command(empty: Site) -> None:
    assert "check" not in attempt(empty, "redis://:p@ss/w#rd@127.0.0.1:1").error(2, "unescaped")[1]
