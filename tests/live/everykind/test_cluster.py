"""The data set stays the same while its hash slots move, and comes back from the backups of a Cluster."""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.cli import CliResult
from tests.everykind import differences, erase, read, session, write
from tests.live.everykind.engines import (
    REDIS,
    REDIS_6_2,
    VALKEY,
    Build,
    deployment,
    primaries,
    server,
    this_second,
    upload_writes,
)
from tests.live.migrate.test_migrate import migrate
from tests.live.site import Site

pytestmark = [pytest.mark.live, pytest.mark.timeout(900)]


@pytest.fixture(scope="module", params=[VALKEY, REDIS, REDIS_6_2], ids=str)
def build(request: pytest.FixtureRequest) -> Build:
    return Build(request.param.name)


@pytest.fixture(scope="module")
def site(build: Build, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Site]:
    with deployment(build, tmp_path_factory.mktemp("site"), "cluster") as site:
        yield site


def reshard(site: Site) -> CliResult:
    """Moves all hash slots but one from the primary with the most slots to the next one. Three calls move every key."""
    slots = {}
    for port in site.servers:
        nodes = site.admin(port).execute_command("CLUSTER NODES").values()
        ranges = next(node["slots"] for node in nodes if "myself" in node["flags"])
        slots[port] = sum(int(edges[-1]) - int(edges[0]) + 1 for edges in ranges)
    source = max(slots, key=slots.__getitem__)
    names = ("--from", f"local:{source}", "--to", f"local:{site.port + (source - site.port + 1) % 3}")
    return site.run("reshard", *names, "--slots", str(slots[source] - 1), "--yes", "--json")


def test_every_key_moves_to_another_shard(site: Site) -> None:
    upload_writes(site)
    write(primaries(site), databases=False)
    expected = read(primaries(site))
    for _ in range(3):
        reshard(site).ok()
    assert differences(expected, read(primaries(site)), relative_expiry=True) == []


@pytest.mark.parametrize("build", [VALKEY, REDIS], indirect=True, ids=str)
def test_keys_that_were_deleted_after_they_moved_stay_deleted_at_a_later_second(
    build: Build, site: Site
) -> None:
    """The append-only file of the former shard still has the commands that wrote those keys.

    That of Redis 6.2 has no timestamps.
    """
    servers = primaries(site)
    write(servers, databases=False)
    reshard(site).ok()
    upload_writes(site)
    with session(servers) as call:
        for _, key in list(read(servers).keys)[::2]:
            call("DEL", key)
    expected, second = read(servers), this_second()
    erase(servers)
    site.run("restore", "--at", second, "--yes").ok()
    assert (
        differences(expected, read(servers), logged=True, relative_expiry=True, ignore=build.not_logged) == []
    )


@pytest.mark.parametrize("file", ["dump.rdb", "appendonly"])
@pytest.mark.parametrize("build", [VALKEY, REDIS], indirect=True, ids=str)
def test_files_of_the_shards_are_rescued_after_keys_have_moved(
    build: Build, site: Site, file: str, tmp_path: Path
) -> None:
    servers, logged = primaries(site), file != "dump.rdb"
    write(servers, databases=False)
    reshard(site).ok()
    expected = read(servers)
    with server(build, tmp_path / "new") as new:
        for port in site.servers:
            site.admin(port).save()
            path = next(Path(site.admin(port).config_get("dir")["dir"]).glob(f"{file}*"), None)
            if path is None:
                pytest.skip("this deployment has no append-only file")
            into = ("--into", f"redis://127.0.0.1:{new.ports[0]}", "--with-functions", "--flush", "0")
            result = site.run(
                "rescue", "redis", str(path), *into, "--work", str(tmp_path / str(port)), "--json"
            )
            assert result.ok().json["into"]["already_there"] == 0  # no key is in the files of two shards
        ignore = build.not_logged if logged else ()
        assert differences(expected, read(new), logged=logged, relative_expiry=True, ignore=ignore) == []


@pytest.mark.parametrize("build", [REDIS], indirect=True, ids=str)
def test_backup_returns_into_the_cluster_and_into_one_server(
    build: Build, site: Site, tmp_path: Path
) -> None:
    servers = primaries(site)
    write(servers, databases=False)
    expected, backup = read(servers), site.run("backup", "now", "--json").ok().json["id"]
    erase(servers)
    site.run("restore", backup, "--yes").ok()
    assert differences(expected, read(servers)) == []
    with deployment(build, tmp_path) as other:
        site.run("restore", backup, "--into", str(other.run.file), "--yes").ok()
        assert differences(expected, read(primaries(other))) == []


@pytest.mark.parametrize("build", [REDIS], indirect=True, ids=str)
def test_migration_spreads_the_keys_over_the_cluster(build: Build, site: Site, tmp_path: Path) -> None:
    erase(primaries(site))
    with server(build, tmp_path, "repl-diskless-sync-delay 0\n") as old:
        write(old, databases=False)
        expected = read(old)
        for step in (f"127.0.0.1:{old.ports[0]}", "--cut-over", "--finish"):
            migrate(site, step)
    site.apply()
    site.run("reshard", "--rebalance", "--yes").ok()
    assert all(site.admin(port).dbsize() for port in site.servers)
    assert differences(expected, read(primaries(site)), relative_expiry=True) == []


def test_cluster_with_several_databases_names_the_stream_that_cannot_move(tmp_path: Path) -> None:
    with deployment(VALKEY, tmp_path, "cluster") as site:
        for port in site.servers:
            with Path(site.admin(port).info("server")["config_file"]).open("a") as file:
                file.write("cluster-databases 16\n")
        site.run("restart", "--yes").ok()
        servers = primaries(site)
        write(servers)
        expected = read(servers)
        refused = next(result for _ in range(3) if (result := reshard(site)).status)
        refused.error(4, "pending entries of deleted messages", "stream", "XACK")
        assert differences(expected, read(servers)) == []
        with session(servers) as call:
            for (_, key), entry in expected.keys.items():
                for group in entry["value"]["groups"] if entry["type"] == "stream" else ():
                    call("XAUTOCLAIM", key, group, "cleaner", 10**12, 0, "COUNT", 1000)
        expected = read(servers)
        for _ in range(3):
            reshard(site).ok()
        assert differences(expected, read(servers)) == []
