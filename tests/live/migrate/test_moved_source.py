"""The old server restarts at another address, and another server gets its former one."""

import shutil
from contextlib import contextmanager

import pytest
from redis import Redis

from tests.live.migrate.test_migrate import migrate
from tests.live.servers import available, free_port, running, until
from tests.live.site import Site

pytestmark = [pytest.mark.live, pytest.mark.timeout(600)]

KEYS = 200


@pytest.fixture(scope="module")
def deployment(tmp_path_factory):
    site = Site(tmp_path_factory.mktemp("moved"), "standalone", 1, engine=available()[-1])
    site.endpoint_port = free_port()
    site.write(f"endpoint: {{port: {site.endpoint_port}, hosts: [local]}}\n")
    try:
        site.apply()
        yield site
    finally:
        site.destroy()


@pytest.fixture
def site(deployment):
    yield deployment
    deployment.admin(deployment.port).flushall()


@contextmanager
def server(site, folder, prefix="", port=0, more=(), engine=0):
    config = f"requirepass {site.password()}\nappendonly yes\nappendfsync always\n" + "\n".join(more)
    with running(available()[engine], folder, config, port=port) as started:
        started.url = f"redis://:{site.password()}@127.0.0.1:{started.port}"
        started.own = started.client(password=site.password())
        until(started.own.ping, what="the server to load its file")
        if prefix:
            started.own.mset({f"key:{number}": f"{prefix}{number}" for number in range(KEYS)})
        yield started


def application(site):
    return Redis(port=site.endpoint_port, password=site.password(), decode_responses=True, socket_timeout=60)


def run(site, *arguments):
    return site.run("migrate", *arguments, "--yes", "--applications-ready")


@pytest.mark.safety("replication")
@pytest.mark.parametrize("method", ["replication", "copy"])
def test_the_migration_goes_on_at_the_new_address(site, tmp_path, method):
    with server(site, tmp_path / "old", "mine") as old:
        migrate(site, old.url, *["--copy"] * (method == "copy"))
    shutil.move(tmp_path / "old", tmp_path / "moved")
    with (
        server(site, tmp_path / "twin", "other", old.port) as twin,
        server(site, tmp_path / "moved") as moved,
    ):
        moved.own.set("later", "yes")
        assert "another server answers" in site.run("status").text
        run(site, "--cut-over").error(4, "has moved")
        run(site, twin.url).error(4, "might not be the old server")

        assert migrate(site, moved.url)["keys"] == KEYS + 1
        assert application(site).get("key:1") == "mine1"
        run(site, twin.url).error(4, "is under way")
        migrate(site, "--cut-over")
        migrate(site, "--finish")
        assert application(site).mget("key:1", "later") == ["mine1", "yes"]
        assert twin.own.set("key:1", "still writable")


def test_the_endpoint_of_a_cancelled_migration_follows_the_old_server(site, tmp_path):
    with server(site, tmp_path / "old", "mine") as old:
        migrate(site, old.url)
        assert "empty deployment" in run(site, "--cancel").ok().stdout
    with server(site, tmp_path / "old") as moved:
        site.run("migrate", "--finish", "--yes").error(4, "has left no keys")
        site.run("migrate", moved.url, "--yes").ok()
        assert application(site).get("key:1") == "mine1"
        migrate(site, "--cut-over")
        migrate(site, "--finish")


def test_the_end_leaves_another_server_at_the_address_alone(site, tmp_path):
    with server(site, tmp_path / "old", "mine") as old:
        migrate(site, old.url)
        migrate(site, "--cut-over")
    with server(site, tmp_path / "twin", "other", old.port) as twin:
        run(site, "--abandon").error(4, "another server answers")
        assert "another server answers" in " ".join(run(site, "--finish").ok().stderr.split())
        assert twin.own.set("key:1", "still writable")
    assert application(site).get("key:1") == "mine1"


def test_a_new_address_is_taken_after_the_cutover(site, tmp_path):
    with server(site, tmp_path / "old", "mine") as old:
        migrate(site, old.url)
        migrate(site, "--cut-over")
    with server(site, tmp_path / "old") as moved:
        assert migrate(site, moved.url)["phase"] == "readdressed"
        assert migrate(site, "--finish")["blocked"] == "all"


def test_the_end_does_not_leave_a_moved_server_as_a_replica(site, tmp_path):
    """An older engine would not connect again by itself."""
    with server(site, tmp_path / "old", "mine", engine=-1) as old:
        migrate(site, old.url)
        migrate(site, "--cut-over")
        role = [
            line
            for line in (tmp_path / "old/server.conf").read_text().splitlines()
            if line.startswith(("rep", "master", "primary"))
        ]
    with (
        server(site, tmp_path / "twin", "other", old.port),
        server(site, tmp_path / "old", more=role, engine=-1) as moved,
    ):
        until(lambda: moved.own.info("replication")["master_link_status"] == "up", seconds=30)
        assert "another server answers" in site.run("status").text
        run(site, "--finish").error(4, f"redis://127.0.0.1:{moved.port}")
        migrate(site, f"redis://127.0.0.1:{moved.port}")
        migrate(site, "--finish")
        assert moved.own.info("replication")["master_port"] == 1
