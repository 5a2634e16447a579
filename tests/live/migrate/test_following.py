"""A cut-over by copy reads only the keys that have changed, unless changes might have gone unreported."""

from __future__ import annotations

import os
import shutil
import signal
import subprocess
from collections.abc import Callable
from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest

from tests.everykind import Servers, differences, read
from tests.live.migrate.managed import SERVICES, proxy
from tests.live.migrate.test_guards import NO_PSYNC, OLD, attempt, fill, make_cluster, old_binary
from tests.live.migrate.test_migrate import migrate
from tests.live.servers import Server, running, until
from tests.live.site import Site
from tests.live.writer import Writer
from tests.terminal import at_terminal

pytestmark = [pytest.mark.live, pytest.mark.timeout(600)]

#: More than the number from which the work runs as a job on this machine too.
MANY = 12_000
AGAIN = "All keys are compared again"


def calls(old: Server, command: str) -> int:
    return old.client().info("commandstats").get(f"cmdstat_{command}", {}).get("calls", 0)


def cut_over_after(site: Site, change: Callable[[], object], status: int = 0) -> str:
    """Runs ``change`` after all keys were compared, while the question waits. Returns what the terminal shows."""
    with at_terminal(site.run, "migrate", "--cut-over") as screen:
        screen.expect("yes/no")
        change()
        screen.press("yes\n")
        assert screen.finish() == status, screen.text
        return screen.text


def assert_equal(old: Server, site: Site) -> None:
    new = Servers([site.port], "redkeep", site.password("admin"))
    assert differences(read(Servers([old.port])), read(new)) == []


def add_streams(client: Any) -> None:
    for name in ("jobs", "log"):
        for number in range(1, 5):
            client.xadd(name, {"number": number}, id=f"{number}-1")
    client.xgroup_create("jobs", "workers", 0)
    client.xreadgroup("workers", "ann", {"jobs": ">"}, count=2)


@pytest.mark.parametrize("version", ["default", "redis-6.2", "valkey-9.1"])
def test_last_copy_reads_only_what_has_changed(empty: Site, version: str, tmp_path: Path) -> None:
    with running(old_binary(version), tmp_path, NO_PSYNC) as old:
        client, before = fill(old, 1000), []
        add_streams(client)
        old.client(db=2).set("moves", 1)
        assert migrate(empty, f"127.0.0.1:{old.port}")["follows_changes"]

        def change() -> None:
            client.incr("{k}1")
            client.delete("{k}2")
            client.expire("{k}3", 10_000)
            client.rename("{k}4", b"\xff renamed")
            client.set("brief", 1, px=1)
            client.rpush("large", *[b"x" * 1000] * 400)
            old.client(db=2).move("moves", 7)
            client.xack("jobs", "workers", "1-1")  # no report names this stream
            client.xreadgroup("workers", "bob", {"jobs": ">"}, count=1)
            client.xgroup_create("log", "late", 0)
            new = empty.admin(empty.port)
            new.mset({"{k}5": "too early", "stray": 1})
            new.delete("{k}6")
            before.append(calls(old, "type"))

        text = cut_over_after(empty, change)
        assert "Writes fail for about" in text
        assert AGAIN not in text
        assert calls(old, "type") - before[0] < 500
        assert_equal(old, empty)
        assert old.client().info("clients")["tracking_clients"] == 0


UNREPORTED: dict[str, Callable[[Any], object]] = {
    "SWAPDB": lambda client: client.swapdb(3, 4),
    "was flushed": lambda client: client.eval("redis.call('SELECT', 3) redis.call('FLUSHDB')", 0),
    "XSETID": lambda client: client.execute_command("XSETID", "log", "99-9"),
    "was lost": lambda client: (client.client_kill_filter(_type="pubsub"), client.incr("{k}1")),
    "were reset": lambda client: (client.swapdb(3, 4), client.config_resetstat()),
}


@pytest.mark.parametrize("cause", UNREPORTED)
def test_unreported_change_leads_to_a_full_comparison(empty: Site, cause: str, tmp_path: Path) -> None:
    with running(OLD, tmp_path, NO_PSYNC) as old:
        add_streams(fill(old))
        old.client(db=3).set("three", 3)
        old.client(db=4).set("four", 4)
        migrate(empty, f"127.0.0.1:{old.port}")
        text = cut_over_after(empty, lambda: UNREPORTED[cause](old.client()))
        assert cause in text.partition(AGAIN)[2]
        assert_equal(old, empty)


@pytest.mark.parametrize("how", ["FLUSHALL", "DEL"])
def test_copy_survives_a_loss_while_the_question_waits(empty: Site, how: str, tmp_path: Path) -> None:
    with running(OLD, tmp_path, NO_PSYNC) as old:
        client = fill(old)
        migrate(empty, f"127.0.0.1:{old.port}")
        text = cut_over_after(
            empty, client.flushall if how == "FLUSHALL" else lambda: client.delete(*client.keys()), 4
        )
        assert "redkeep migrate --finish" in text
        assert (empty.admin(empty.port).dbsize(), client.set("still", "writable")) == (200, True)


def test_server_that_reports_no_changes_is_compared_in_the_pause(empty: Site, tmp_path: Path) -> None:
    with running(OLD, tmp_path, "user default on nopass ~* &* +@all -psync -subscribe\n") as old:
        with Writer(old.client):
            fill(old)
            first = attempt(empty, f"127.0.0.1:{old.port}", "--json").ok()
            assert "does not allow CLIENT TRACKING" in " ".join(first.stderr.split())
            assert not first.json["follows_changes"]
            assert not migrate(empty, "--cut-over")["follows_changes"]
        assert_equal(old, empty)


def test_keys_that_expire_all_the_time_do_not_prolong_the_pause(empty: Site, tmp_path: Path) -> None:
    with running(OLD, tmp_path, "cluster-enabled yes\n") as old:
        make_cluster(old)
        client = fill(old, 30_000)
        migrate(empty, f"127.0.0.1:{old.port}")
        script = "for i = 1, 20000 do redis.call('SET', '{k}brief' .. i, i, 'PX', i) end"
        assert AGAIN not in cut_over_after(empty, lambda: client.eval(script, 1, "{k}"))
        assert empty.admin(empty.port).exists(*(f"{{k}}{i}" for i in range(30_000))) == 30_000


def test_managed_service_is_followed_until_the_applications_stop(empty: Site, tmp_path: Path) -> None:
    service = replace(SERVICES["aws"], passes_messages=True)
    with running(OLD, tmp_path) as old, proxy(service, old.port) as port:
        client, before = fill(old, 1000), []
        migrate(empty, f"127.0.0.1:{port}")
        with Writer(old.client) as writer:
            writer.wait_for_writes(5)
            attempt(empty, "--cut-over").error(4, "stop your applications", "still the primary")
        text = cut_over_after(empty, lambda: (client.incr("{k}1"), before.append(calls(old, "type"))))
        assert "The last changes are copied in about" in text
        assert calls(old, "type") - before[0] < 500
        assert_equal(old, empty)
        client.incr("{k}7")
        attempt(empty, "--finish").error(4, "has accepted writes", "{k}7 (another value)")
    with running(OLD, tmp_path) as old, proxy(service, old.port, port=port):  # a restart resets the counters
        attempt(empty, "--finish").error(4, "might have some since --cut-over")


def start_and_kill(site: Site, *arguments: str, when: Callable[[], object]) -> None:
    command = site.run.argv("migrate", *arguments, "--yes", "--applications-ready")
    with subprocess.Popen(command, cwd=site.run.folder, env=site.run.variables()) as process:
        try:
            until(when)
        finally:
            process.kill()


def job_file(site: Site, name: str) -> Path:
    return Path("/var/lib/redkeep", site.name, "jobs/migrate", name)


@pytest.mark.parametrize("config", [NO_PSYNC, ""], ids=["copied", "replicated"])
def test_first_step_ends_without_its_operator(empty: Site, config: str, tmp_path: Path) -> None:
    (tmp_path / "second").mkdir()
    shutil.copy(empty.run.file, tmp_path / "second")
    second_computer = replace(empty.run, folder=tmp_path / "second")
    with running(OLD, tmp_path, config) as old:
        client = fill(old, MANY)
        start_and_kill(empty, f"127.0.0.1:{old.port}", when=job_file(empty, "pid").exists)
        until(lambda: f"{MANY:,} keys were copied and compared" in second_computer("status").text)
        new = empty.admin(empty.port)
        assert new.dbsize() == MANY
        if not config:  # the job has let reconnect.sh begin
            client.client_kill_filter(_type="replica")
            client.set("after the break", 1)
            until(lambda: new.get("after the break"))
        with Writer(old.client) as writer:
            writer.wait_for_writes(5)
            second_computer("migrate", "--cut-over", "--yes", "--applications-ready").ok()
        assert new.dbsize() == old.client().dbsize()
        migrate(empty, "--finish")
    assert not job_file(empty, "").exists()


def test_running_first_step_is_followed_or_cancelled(empty: Site, tmp_path: Path) -> None:
    new, pid_file = empty.admin(empty.port), job_file(empty, "pid")
    with running(OLD, tmp_path, NO_PSYNC) as old:
        fill(old, MANY)
        source = f"127.0.0.1:{old.port}"
        migrate(empty, source)
        for step in (source, "--cancel"):
            new.flushall()
            pid_file.unlink()
            start_and_kill(empty, source, when=lambda: pid_file.exists() and pid_file.read_text())
            job = int(pid_file.read_text())
            os.kill(job, signal.SIGSTOP)
            try:
                assert "is copying and comparing" in empty.run("status").text
                with at_terminal(empty.run, "migrate", step, "--yes") as screen:
                    if step == source:
                        screen.expect("An earlier command has begun this work")
                        os.kill(job, signal.SIGCONT)
                    assert screen.finish() == 0, screen.text
                assert not Path(f"/proc/{job}/cwd").exists()
            finally:
                if Path(f"/proc/{job}/cwd").exists():
                    os.kill(job, signal.SIGKILL)
            assert new.dbsize() == (MANY if step == source else 0)


def test_job_of_a_cut_over_ends_with_its_operator(empty: Site, tmp_path: Path) -> None:
    with running(OLD, tmp_path, NO_PSYNC) as old:
        client = fill(old, MANY)
        migrate(empty, f"127.0.0.1:{old.port}")
        with at_terminal(empty.run, "migrate", "--cut-over") as screen:
            screen.expect("yes/no")
            assert client.info("clients")["tracking_clients"] == 1
        until(lambda: client.info("clients")["tracking_clients"] == 0)
        assert client.set("still", "writable")
        migrate(empty, "--cut-over")
        assert empty.admin(empty.port).get("still") == "writable"


def test_command_after_the_settings_keeps_its_options(empty: Site, tmp_path: Path) -> None:
    with running(OLD, tmp_path, "requirepass old-secret\nmaxmemory-policy allkeys-lru\n") as old:
        source = f"redis://127.0.0.1:{old.port}"
        try:
            options = ("--copy", "--write-settings", "--user", "default")
            text = empty.run("migrate", source, *options, env={"REDKEEP_PASSWORD": "old-secret"}).ok().text
        finally:
            empty.write()
        assert f"redkeep migrate {source} --copy --user default" in " ".join(text.split())
        assert "password in the same way" in text
        assert "old-secret" not in text


def test_status_does_not_count_a_job_without_a_result(empty: Site, tmp_path: Path) -> None:
    with running(OLD, tmp_path, NO_PSYNC) as old:
        fill(old, MANY)
        migrate(empty, f"127.0.0.1:{old.port}")
        for events, words in (('{"ended": 1}\n', "without a result"), ("", "was killed")):
            job_file(empty, "events").write_text(events)
            text = " ".join(empty.run("status").text.split())
            assert words in text
            assert "copied and compared" not in text
            assert "--cut-over" not in text + empty.run("check").text
        migrate(empty, "--cancel")
