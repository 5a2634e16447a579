"""``source: binary``, tested with the bundled server and with scripts that imitate servers."""

from __future__ import annotations

from pathlib import Path

import pytest

from redkeep.errors import EngineError
from redkeep.hosts.local import LocalHost
from redkeep.install import installers
from redkeep.model.engine.versions import EngineRequest
from tests.live.engine_help import facts_of

pytestmark = pytest.mark.live


@pytest.fixture
def host() -> LocalHost:
    return LocalHost()


def write_script(path: Path, text: str) -> Path:
    path.write_text(f"#!/bin/sh\n{text}\n")
    path.chmod(0o755)
    return path


async def test_server_and_cli_are_found_and_the_flavor_is_checked(host: LocalHost, tmp_path: Path) -> None:
    facts = await facts_of(host)
    bundled = await installers.install(
        host, await facts_of(host, root=False), EngineRequest("valkey", "bundled"), print
    )
    server = tmp_path / "valkey-server"
    server.symlink_to(bundled.server)
    request = EngineRequest("valkey", "binary", path=str(server))
    without_cli = await installers.install(host, facts, request, print)
    assert (without_cli.server, without_cli.cli, without_cli.engine) == (str(server), None, bundled.engine)
    cli = write_script(tmp_path / "valkey-cli", ":")
    assert (await installers.install(host, facts, request, print)).cli == str(cli)
    with_cli = await installers.find(host, facts, request)
    assert with_cli is not None
    assert with_cli.cli == str(cli)
    other_flavor = EngineRequest("redis", "binary", path=str(server))
    assert await installers.find(host, facts, other_flavor) is None
    with pytest.raises(EngineError, match="redis was requested, but this is valkey"):
        await installers.install(host, facts, other_flavor, print)


async def test_version_must_match_the_pinned_one(host: LocalHost) -> None:
    facts = await facts_of(host)
    bundled = await installers.install(
        host, await facts_of(host, root=False), EngineRequest("valkey", "bundled"), print
    )
    major = bundled.engine.version.major
    matching = EngineRequest(
        "valkey", "binary", version=f"{major}.{bundled.engine.version.minor}", path=bundled.server
    )
    assert await installers.find(host, facts, matching) is not None
    other_version = EngineRequest("valkey", "binary", version="8.0", path=bundled.server)
    assert await installers.find(host, facts, other_version) is None
    with pytest.raises(EngineError, match=r"version 8\.0 was requested"):
        await installers.install(host, facts, other_version, print)


@pytest.mark.parametrize(
    ("text", "complaint"),
    [
        ("echo 'Redis server v=5.0.6 sha=00000000:0 malloc=libc bits=64 build=1'", r"older than 6\.2\.0"),
        ("echo 'Redis server v=6.0.16 sha=00000000:0 malloc=libc bits=64 build=1'", r"older than 6\.2\.0"),
        ("echo 'nginx version: nginx/1.22.1'", "not a Redis or Valkey server"),
        ("echo 'error while loading shared libraries: libssl.so.1.1' >&2; exit 127", "libssl"),
    ],
)
async def test_invalid_server_programs_are_refused(
    host: LocalHost, tmp_path: Path, text: str, complaint: str
) -> None:
    facts = await facts_of(host)
    server = write_script(tmp_path / "redis-server", text)
    with pytest.raises(EngineError, match=complaint) as refusal:
        await installers.install(host, facts, EngineRequest("redis", "binary", path=str(server)), print)
    assert len(str(refusal.value).splitlines()) == 3


async def test_missing_server_and_relative_path_are_refused(host: LocalHost, tmp_path: Path) -> None:
    facts = await facts_of(host)
    missing = EngineRequest("redis", "binary", path=f"{tmp_path}/redis-server")
    assert await installers.find(host, facts, missing) is None
    with pytest.raises(EngineError, match="no server program at"):
        await installers.install(host, facts, missing, print)
    with pytest.raises(EngineError, match="absolute path"):
        await installers.find(host, facts, EngineRequest("redis", "binary", path="redis-server"))


async def test_valkey_7_2_is_recognized_without_its_name(host: LocalHost, tmp_path: Path) -> None:
    banner = "Server v=7.2.7 sha=00000000:0 malloc=jemalloc-5.3.0 bits=64 build=1"
    server = write_script(tmp_path / "valkey-server", f"echo '{banner}'")
    request = EngineRequest("valkey", "binary", path=str(server))
    installed = await installers.install(host, await facts_of(host), request, print)
    assert str(installed.engine) == "valkey 7.2.7"
