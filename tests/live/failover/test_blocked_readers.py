"""Queue workers take UNBLOCKED for a fatal error. After a closed connection, they connect again."""

import subprocess
from contextlib import ExitStack, contextmanager
from pathlib import Path

import pytest
import redis

from redkeep.run.replication.blockedreaders import blocked_readers
from tests.bash import call
from tests.live.servers import available, running, until
from tests.live.site import Site

pytestmark = [pytest.mark.live, pytest.mark.timeout(400)]

#: The hash tag is in the first shard of a Cluster.
READS = (
    "BRPOP {b}jobs 0",
    "BLMOVE {b}jobs {b}busy LEFT LEFT 0",
    "XREADGROUP GROUP workers me BLOCK 0 STREAMS {b}events >",
    "XREAD BLOCK 0 STREAMS {b}events $",
)


@contextmanager
def closed_or_redirected(primary, password=None):
    """Blocks a reader with each command, and judges their replies after the block."""
    if not primary.exists("{b}events"):
        primary.xgroup_create("{b}events", "workers", mkstream=True)
    port = primary.get_connection_kwargs()["port"]
    with ExitStack() as stack:
        readers = [redis.Connection(port=port, password=password, socket_timeout=60) for _ in READS]
        for reader, command in zip(readers, READS, strict=True):
            stack.callback(reader.disconnect)
            reader.send_command(*command.split())
        until(lambda: primary.info()["blocked_clients"] == len(READS))
        yield
        for reader in readers:
            with pytest.raises(
                (redis.ConnectionError, redis.exceptions.AskError)
            ):  # MOVED is an AskError too
                reader.read_response()


@contextmanager
def deployed(folder, mode, count, more="", engine=None):
    site = Site(folder, mode, count, engine=engine)
    site.write(more)
    try:
        site.apply()
        yield site
    finally:
        site.destroy()


def owner(site):
    """Returns the port of the server that accepts writes to the keys."""

    def accepts(port):
        try:
            return site.admin(port).set("{b}probe", 1)
        except redis.RedisError:
            return False

    return until(lambda: next(filter(accepts, site.servers), None))


def run_stop_script(server):
    folder = Path(server.config_get("dir")["dir"]).parent

    def demoted():  # on a busy machine, the script can give up
        subprocess.run([folder.parent / "bin/switchover", folder], check=True)
        return server.role()[0] == "slave"

    until(demoted, seconds=120)


@pytest.mark.parametrize("mode", ["sentinel", "standalone"])
def test_a_switchover_closes_blocked_readers_and_names_loaded_scripts(tmp_path, mode):
    with deployed(tmp_path, mode, 3, "replicas: 2\n") as site:
        primary = site.admin(site.port)
        primary.evalsha(primary.script_load("return 1"), 0)
        for command in ("restart", "switchover"):
            unconfirmed = site.run(command)
            assert "NOSCRIPT" in unconfirmed.stdout + unconfirmed.stderr
        with closed_or_redirected(primary, site.password()):
            site.run("switchover", "--yes", "--applications-ready").ok()


def test_the_stop_script_with_sentinels(tmp_path):
    with (
        deployed(tmp_path, "sentinel", 3) as site,
        closed_or_redirected(site.admin(site.port), site.password()),
    ):
        run_stop_script(site.admin(site.port))


@pytest.mark.timeout(900)
@pytest.mark.parametrize("engine", available(), ids=str)
def test_planned_changes_of_a_cluster(tmp_path, engine):
    with deployed(tmp_path, "cluster", 6, engine=engine) as site:
        with closed_or_redirected(site.admin(port := owner(site)), site.password()):
            site.run("switchover", f"local:{port}", "--yes").ok()
        with closed_or_redirected(site.admin(port := owner(site)), site.password()):
            site.run("reshard", "--rebalance", "--weight", f"local:{port}=0", "--yes").ok()
        with closed_or_redirected(server := site.admin(owner(site)), site.password()):
            run_stop_script(server)


def test_the_cut_over_of_a_migration(tmp_path):
    with deployed(tmp_path, "standalone", 1) as site, running(available()[0], tmp_path / "old") as old:
        old.client().set("a", 1)
        with closed_or_redirected(old.client()):
            site.run("migrate", f"redis://127.0.0.1:{old.port}", "--yes").ok()
            site.run("migrate", "--cut-over", "--yes", "--applications-ready").ok()


def test_shell_and_python_find_the_same_readers(tmp_path):
    with running(available()[0], tmp_path / "server") as server:
        client, busy_worker = server.client(), server.client()
        busy_worker.blpop("other", 0.01)
        with closed_or_redirected(client):
            listing = "\n".join(" ".join(f"{k}={v}" for k, v in c.items()) for c in client.client_list())
            readers = blocked_readers(listing.encode())
            _, output = call(
                "switchover", 'find_readers "$1"; echo "${READERS[@]}"', listing, folder=tmp_path
            )
            assert (output.split(), len(readers)) == (readers, len(READS))
            for reader in readers:
                client.client_kill_filter(_id=reader)
