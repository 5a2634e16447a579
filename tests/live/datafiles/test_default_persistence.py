"""A deployment file without the key ``persistence`` gets the append-only file."""

from __future__ import annotations

import os
import signal
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.live.servers import until
from tests.live.site import Site
from tests.releases.released import LAST_RELEASE, Released

pytestmark = [pytest.mark.live, pytest.mark.safety]

KEYS = {f"key:{number}": b"value" for number in range(5000)}


@pytest.fixture
def site(tmp_path: Path) -> Iterator[Site]:
    site = Site(tmp_path, "standalone", 1)
    site.run.environment = {}  # with the usual HOME, the download cache has the server already
    site.write()
    yield site
    site.destroy()


def keys_after_kill(site: Site) -> int:
    before = site.admin(site.port).info("server")
    os.kill(before["process_id"], signal.SIGKILL)
    until(lambda: site.admin(site.port).info("server")["run_id"] != before["run_id"], seconds=60)
    until(site.client().ping)
    return int(site.client().exists(*KEYS))


def test_a_killed_server_of_the_minimal_file_keeps_its_writes(site: Site) -> None:
    site.apply()
    site.client().mset(KEYS)
    assert keys_after_kill(site) == len(KEYS)


def test_the_next_apply_gives_a_released_deployment_the_append_only_file(site: Site) -> None:
    Released.like(site.run, LAST_RELEASE)("apply", "--yes").ok()
    site.client().mset(KEYS)
    before = site.links()

    status = site.run("status", "--json").ok().json
    assert (status["state"], status["problems"]) == ("ok", [])
    words = " ".join(site.run("status").ok().stdout.split())
    assert "Redkeep was upgraded" in words
    assert "append-only file" in words
    assert "redkeep apply" in site.run("rotate", "replication", "--yes").stderr
    assert site.admin(site.port).info()["aof_enabled"] == 0, "only apply makes this edit"

    assert "persistence: rdb -> rdb+aof" in site.run("plan").ok().stdout
    assert "set-persistence" in [step["action"] for step in site.apply()]
    assert site.links() == before
    assert site.run("plan", "--json").ok().json["steps"] == []
    site.client().set("later", "1")
    assert keys_after_kill(site) == len(KEYS)
    assert site.client().get("later") == b"1"
