"""What a running ``redkeep watch`` tells a chat robot and shows on its page, with real servers."""

from __future__ import annotations

import json
import re
import shlex
import subprocess
from contextlib import contextmanager
from pathlib import Path
from urllib.request import urlopen

import pytest

from tests.cli import Redkeep
from tests.live.deployments import replicated
from tests.live.servers import available, until
from tests.live.site import Site
from tests.live.watch.robots import TOKEN, Robots
from tests.ports import free_block

pytestmark = [pytest.mark.live, pytest.mark.timeout(400)]

ALERTS = "alerts: {to: [{env: SHOP_ALERTS}]}\ndrills: allowed\n"


@pytest.fixture
def robots(tmp_path: Path):
    with Robots(tmp_path) as robots:
        yield robots


@contextmanager
def watching(run: Redkeep, *arguments: str):
    """Yields a function that returns a document of the page. Its attribute ``url`` is the page's address."""
    log, port = run.folder / "watch.log", free_block(1)

    def get(path: str = "state"):
        with urlopen(f"http://127.0.0.1:{port}/{path}", timeout=60) as answer:
            return answer.read().decode() if path == "metrics" else json.load(answer)

    get.url = f"http://127.0.0.1:{port}"
    argv = run.argv("watch", *arguments, "--page", str(port))
    with (
        log.open("w") as output,
        subprocess.Popen(argv, cwd=run.folder, env=run.variables(), stdout=output, stderr=output) as process,
    ):
        try:
            until(lambda: re.search(r"(?m)^\d\d:", log.read_text()), seconds=90, what="the first observation")
            until(lambda: "shards" in get(), what="the page")
            yield get
        finally:
            process.terminate()
            process.wait(30)
            print(log.read_text())
    assert "Traceback" not in log.read_text()


@contextmanager
def deployed(folder: Path, robots: Robots, mode: str, servers: int, text: str = ""):
    site = Site(folder, mode, servers)
    site.write(ALERTS + text)
    try:
        site.apply()
        site.run.environment = {
            **site.run.environment,
            **robots.environment,
            "SHOP_ALERTS": f"dingtalk://{TOKEN}",
        }
        yield site
    finally:
        site.destroy()


def test_refused_alert_is_retried_and_the_page_shows_no_old_numbers(tmp_path: Path, robots: Robots) -> None:
    variables = {"HOME": str(tmp_path), "REDKEEP_ALERTS": f"wecombot://{TOKEN}", **robots.environment}
    robots.replies = [{"errcode": 45009, "errmsg": "api freq out of limit"}]
    with (
        replicated(available()[0], tmp_path) as (primary, *_),
        watching(Redkeep(tmp_path, environment=variables), f"127.0.0.1:{primary.port}") as get,
    ):
        assert get()["shards"][0]["memory"] > 0
        primary.process.kill()
        until(lambda: robots.texts, seconds=60, what="the alert")
        assert "takes no writes" in robots.texts[0]
        assert "api freq out of limit" in " ".join((tmp_path / "watch.log").read_text().split())
        (shard,) = get()["shards"]
        assert [shard[key] for key in ("commands", "slowest", "memory", "missing")] == [None] * 4
        assert re.findall(r"redkeep_shard_(\w+)", get("metrics")) == ["writable"]


def test_drill_reports_the_reason_of_a_refusal(tmp_path: Path, robots: Robots) -> None:
    robots.replies = [{"errcode": 310000, "errmsg": "keywords not in content"}] * 100
    with deployed(tmp_path, robots, "standalone", 1) as site, watching(site.run) as get:
        site.run("drill", "alert", "--yes", "--json").error(1, "keywords not in content", "SHOP_ALERTS")
        until(lambda: "keywords not in content" in str(get()["notices"]), what="the notice on the page")


def test_watch_agrees_with_status_that_no_failover_would_work(tmp_path: Path, robots: Robots) -> None:
    with deployed(tmp_path, robots, "sentinel", 3) as site, watching(site.run) as get:
        until(lambda: get()["state"] == "ok", seconds=90, what="a healthy page")
        for port in site.sentinels:
            site.admin(port).execute_command("SENTINEL", "SET", site.name, "auth-pass", "wrong")
        until(lambda: robots.texts, seconds=180, what="the alert")
        assert robots.texts[0].startswith(f"{site.name}: a failover would not work")
        assert robots.texts[0].endswith("redkeep apply")
        assert get()["state"] == site.run("watch", "--once", "--json").json["state"] == "warning"
        assert "redkeep_healthy" in get("metrics")
        site.apply()
        until(
            lambda: "a failover would work again" in robots.texts[-1], seconds=180, what="the second message"
        )


def test_kept_copy_is_announced_with_a_command_that_works(tmp_path: Path, robots: Robots) -> None:
    with deployed(tmp_path, robots, "standalone", 1) as site:
        admin = site.admin(site.servers[0])
        admin.save()
        data = Path(admin.config_get("dir")["dir"])
        copy, now = data / "kept/20260301-021500", admin.time()[0]
        copy.mkdir(parents=True)
        (copy / "dump.rdb").hardlink_to(data / "dump.rdb")
        (copy / "record").write_text(
            f"format=1\nreason=former-primary\nfrom={now - 9}\nuntil={now}\nkept={now}\nexpires={now + 9000}\nfiles=kept\n"
        )
        with watching(site.run) as get:
            until(lambda: robots.texts, seconds=90, what="the message")
            assert "之间的写入可能已丢失" in str(get()["notices"])
        (message,) = robots.texts
        assert "writes between " in message
        assert "writes between " in site.run("watch", "--once").ok().text
        site.run(*shlex.split(message.rpartition(": redkeep ")[2])).ok()
