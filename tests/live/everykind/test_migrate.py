"""The data set arrives exactly through both ways of migrating, and returns with ``--back``."""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.everykind import differences, erase, read, session, write
from tests.live.everykind.engines import DEPLOYED_BUILDS, REDIS, Build, deployment, primaries, server
from tests.live.migrate.test_following import MANY
from tests.live.migrate.test_migrate import migrate
from tests.live.site import Site

pytestmark = [pytest.mark.live, pytest.mark.timeout(600)]


@pytest.fixture(scope="module", params=DEPLOYED_BUILDS, ids=str)
def build(request: pytest.FixtureRequest) -> Build:
    return Build(request.param.name)


@pytest.fixture(scope="module")
def site(build: Build, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Site]:
    with deployment(build, tmp_path_factory.mktemp("site")) as site:
        yield site


def test_key_by_key(build: Build, site: Site, tmp_path: Path) -> None:
    with server(build, tmp_path, 'rename-command PSYNC ""\n') as old:
        write(old)
        expected = read(old)
        assert migrate(site, f"127.0.0.1:{old.ports[0]}")["copied"]
        migrate(site, "--cut-over")
        migrate(site, "--finish")
    assert differences(expected, read(primaries(site))) == []


@pytest.mark.parametrize(
    "config", ['rename-command PSYNC ""\n', "repl-diskless-sync-delay 0\n"], ids=["copy", "sync"]
)
@pytest.mark.parametrize("build", [REDIS], indirect=True, ids=str)
def test_as_a_job(build: Build, site: Site, config: str, tmp_path: Path) -> None:
    """On this machine, only a migration of many keys runs as a job."""
    erase(primaries(site))
    with server(build, tmp_path, config) as old:
        write(old)
        expected, padding = read(old), [f"padding:{number}" for number in range(MANY)]
        with session(old) as call:
            call("MSET", *(word for key in padding for word in (key, "")))
        migrate(site, f"127.0.0.1:{old.ports[0]}")
        assert "keys were copied and compared" in " ".join(site.run("status").text.split())
        migrate(site, "--cut-over")
        migrate(site, "--finish")
    assert site.admin(site.port).delete(*padding) == MANY
    assert differences(expected, read(primaries(site))) == []


@pytest.mark.quick("valkey-9.1")
def test_by_replication_and_back(build: Build, site: Site, tmp_path: Path) -> None:
    new = primaries(site)
    erase(new)
    with server(build, tmp_path, "repl-diskless-sync-delay 0\n") as old:
        write(old)
        expected = read(old)
        assert not migrate(site, f"127.0.0.1:{old.ports[0]}")["copied"]
        migrate(site, "--cut-over")
        assert differences(expected, read(new)) == []
        write(new)  # every command goes through the replication link to the old server
        expected = read(new)
        migrate(site, "--back")
        assert differences(expected, read(old), logged=True, ignore=build.not_logged) == []
        migrate(site, "--cancel")
