"""The data set comes back exactly through each form of ``restore``."""

from __future__ import annotations

import json
from collections.abc import Iterator
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Any

import pytest

from tests.everykind import Contents, Servers, differences, erase, read, session, write
from tests.live.everykind.engines import (
    DEPLOYED_BUILDS,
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
from tests.live.kept.test_kept import keep
from tests.live.site import Site

pytestmark = [pytest.mark.live, pytest.mark.timeout(600)]


@dataclass
class BackedUp:
    build: Build
    site: Site
    servers: Servers
    contents: Contents
    id: str
    #: a second after the data set was written; the base of the chain is older than all of it
    second: str

    def restore(self, *arguments: str) -> dict[str, str]:
        return dict(self.site.run("restore", *arguments, "--yes", "--json").ok().json)


@pytest.fixture(scope="module", params=DEPLOYED_BUILDS, ids=str)
def backed_up(request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory) -> Iterator[BackedUp]:
    with deployment(request.param, tmp_path_factory.mktemp("site")) as site:
        servers = primaries(site)
        upload_writes(site)
        write(servers)
        contents, second = read(servers), this_second()
        backup = site.run("backup", "now", "--json").ok().json
        assert (backup["keys"], backup["verified"]) == (len(contents.keys), True)
        yield BackedUp(request.param, site, servers, contents, backup["id"], second)


def test_second_after_the_writes(backed_up: BackedUp) -> None:
    if backed_up.build == REDIS_6_2:  # its append-only file has no timestamps
        refused = backed_up.site.run("restore", "--at", backed_up.second, "--yes")
        assert refused.status, refused.transcript
        assert differences(backed_up.contents, read(backed_up.servers)) == []
        return
    erase(backed_up.servers)
    backed_up.restore("--at", backed_up.second)
    ignore = backed_up.build.not_logged
    assert differences(backed_up.contents, read(backed_up.servers), logged=True, ignore=ignore) == []


def test_all_keys(backed_up: BackedUp) -> None:
    erase(backed_up.servers)
    backed_up.restore(backed_up.id)
    assert differences(backed_up.contents, read(backed_up.servers)) == []


@pytest.mark.parametrize("backed_up", [VALKEY, REDIS_6_2], indirect=True, ids=str)
def test_matching_keys_and_their_undo_file(backed_up: BackedUp, tmp_path: Path) -> None:
    write(backed_up.servers)  # the same names, with other expiry times and stream IDs
    with session(
        backed_up.servers
    ) as call:  # a stream that differs only in its delivery times would be left alone
        for (database, key), entry in backed_up.contents.keys.items():
            if entry["type"] == "stream" and database == 0:
                call("XGROUP", "CREATE", key, "after the backup", "$")
    replaced = read(backed_up.servers)
    undo_file = backed_up.restore(backed_up.id, "--keys", "*")["kept"]
    assert differences(backed_up.contents, read(backed_up.servers)) == []
    into = ("--into", "redkeep.yaml", "--replace", "--work", str(tmp_path / "work"))
    backed_up.site.run("rescue", "redis", undo_file, *into).ok()
    assert differences(replaced, read(backed_up.servers)) == []


@pytest.mark.parametrize("backed_up", [REDIS], indirect=True, ids=str)
def test_keys_with_a_prefix(backed_up: BackedUp) -> None:
    erase(backed_up.servers)
    backed_up.restore(backed_up.id, "--keys", "*", "--prefix", "old:")
    renamed = {(database, b"old:" + key): value for (database, key), value in backed_up.contents.keys.items()}
    assert (
        differences(replace(backed_up.contents, keys=renamed, functions=[{}]), read(backed_up.servers)) == []
    )


@pytest.mark.parametrize("backed_up", [REDIS, REDIS_6_2], indirect=True, ids=str)
def test_into_a_file(backed_up: BackedUp, tmp_path: Path) -> None:
    backed_up.restore(backed_up.id, "--out", str(tmp_path / "dump.rdb"))
    with server(REDIS if backed_up.build == REDIS else VALKEY, tmp_path) as servers:
        assert differences(backed_up.contents, read(servers)) == []


@pytest.mark.parametrize("backed_up", [VALKEY], indirect=True, ids=str)
def test_cluster_without_the_databases_refuses(backed_up: BackedUp, tmp_path: Path) -> None:
    with deployment(backed_up.build, tmp_path, "cluster") as other, session(primaries(other)) as call:
        call("SET", "stays", 1)
        into = ("--into", str(other.run.file), "--yes", "--json")
        refused = backed_up.site.run("restore", backed_up.id, *into)
        refused.error(4, "database 3")
        assert any(f"key is {key}" in json.dumps(refused.json) for key in ("elsewhere", "hash"))
        assert list(read(primaries(other)).keys) == [(0, b"stays")]


@pytest.mark.parametrize("build", [VALKEY, REDIS], ids=str)
def test_keys_of_a_kept_copy(build: Build, tmp_path: Path) -> None:
    written = []

    def fill(client: Any) -> None:
        old = Servers([client.connection_pool.connection_kwargs["port"]])
        write(old)
        written.append(replace(read(old), functions=[{}]))  # `kept` restores only keys

    with deployment(build, tmp_path) as site:
        copy_id, _ = keep(site, tmp_path, fill, aof=False)
        site.run("kept", "restore", copy_id, "--keys", "*", "--yes").ok()
        assert differences(written[0], read(primaries(site))) == []
