"""A released commit deploys on this computer, and today's code operates that deployment.

``tests/lab/releases/test_released_deployments.py`` does the same over SSH. ``test_stored_formats.py`` needs no git.
"""

from __future__ import annotations

import json
import shutil
import subprocess
import time
from collections.abc import Callable, Iterator
from contextlib import closing
from pathlib import Path

import pytest

from redkeep import __version__
from redkeep.model.engine.versions import Engine
from tests.cli import Redkeep
from tests.live.servers import Binary, downloaded
from tests.live.site import Site, TlsSite

from .released import (
    FORMAT_0,
    FORMAT_1,
    LAST_RELEASE,
    STORED_FORMATS,
    Released,
    bundled_server_of_format_0,
    start,
)

pytestmark = pytest.mark.live

KEYS = {f"key:{i}": f"value {i}".encode() for i in range(100)}
Deploy = Callable[..., tuple[Site, Released]]


def valkey() -> Binary:
    """Valkey 9.0, because the first release cannot set up the ACL users of 9.1.0."""
    path = downloaded("valkey-9.0")
    return Binary(path, Engine.from_banner(subprocess.check_output([path, "--version"], text=True)))


@pytest.fixture
def deploy(tmp_path: Path) -> Iterator[Deploy]:
    """Deploys with a release, and writes ``KEYS``. With ``bundled``, the deployment file has no key ``engine``."""
    sites = []

    def deploy(
        commit: str, mode: str, count: int, more: str = "", *, tls: bool = False, bundled: bool = False
    ) -> tuple[Site, Released]:
        site = (TlsSite if tls else Site)(tmp_path, mode, count, engine=None if bundled else valkey())
        site.run.environment = {}  # with the usual HOME, the download cache has the servers already
        old = Released.like(site.run, commit, *([bundled_server_of_format_0()] if bundled else []))
        site.write(more + ("tls: true\n" if tls else ""))
        sites.append(site)
        old("apply", "--yes").ok()
        with closing(site.application() if isinstance(site, TlsSite) else site.client()) as client:
            for key, value in KEYS.items():
                client.set(key, value)
        return site, old

    yield deploy
    for site in sites:
        site.destroy()


def assert_has_keys(client) -> None:
    with closing(client):
        assert {key: client.get(key) for key in KEYS} == KEYS


def base_of(site: Site) -> Path:
    with closing(site.admin(site.port)) as server:
        return Path(server.config_get("dir")["dir"]).parents[1]


def kill_when(run: Redkeep, arguments: tuple[str, ...], condition: Callable[[], bool]) -> None:
    with start(run, *arguments, "--yes") as process:
        while not condition():
            assert process.poll() is None, process.communicate()
            time.sleep(0.002)
        process.kill()


@pytest.mark.safety("*-standalone-*")
@pytest.mark.parametrize(
    ("commit", "mode", "count", "more"),
    [
        *((commit, "standalone", 2, "replicas: 1\n") for commit in STORED_FORMATS),
        *((commit, "sentinel", 3, "") for commit in (FORMAT_0, LAST_RELEASE)),
        *((commit, "cluster", 6, "") for commit in (FORMAT_0, LAST_RELEASE)),
    ],
)
def test_released_deployment_is_operated(
    deploy: Deploy, commit: str, mode: str, count: int, more: str
) -> None:
    site, _ = deploy(commit, mode, count, more)
    password = site.password()
    status = site.run("status", "--json").ok().json
    assert (status["state"], status["problems"]) == ("ok", [])
    site.run("check").ok()
    assert "apply: " in site.run("log").ok().stdout
    if commit == FORMAT_0:
        site.run("watch", "--once").error(4, "older Redkeep", "redkeep apply")
    assert site.apply() or commit not in (FORMAT_0, FORMAT_1)
    assert json.loads((base_of(site) / "unfinished.json").read_text())["applied_by"] == __version__
    assert site.run("plan", "--json").ok().json["steps"] == []
    replica = next(port for port, role in site.roles().items() if role == "slave")
    site.run("switchover", "--to", f"local:{replica}", "--yes").ok()
    assert site.run("url", "--reveal", "--json").ok().json["password"] == password
    assert_has_keys(site.app(password, replica) if mode == "standalone" else site.client())


def test_bundled_server_of_format_0_is_replaced_without_losing_keys(deploy: Deploy) -> None:
    site, _ = deploy(FORMAT_0, "standalone", 1, "replicas: 0\npersistence: none\n", bundled=True)
    site.run("apply", "--yes", "--applications-ready").ok()
    assert site.apply() == []
    assert_has_keys(site.client())


def test_ca_whose_key_is_on_one_computer_only(deploy: Deploy, tmp_path: Path) -> None:
    """Format 0 does not store the CA's key on the hosts. Applications keep their CA file on every path."""
    site, _ = deploy(FORMAT_0, "standalone", 2, "replicas: 1\n", tls=True)
    ca, key = Path(shutil.copy(site.pki / "ca.crt", tmp_path)), (site.pki / "ca.key").read_bytes()
    local_state, first_computer = tmp_path / ".redkeep", tmp_path / "first-computer"
    local_state.rename(first_computer)
    site.apply()
    assert_has_keys(site.application(ca=ca))

    shutil.rmtree(local_state)
    first_computer.rename(local_state)
    site.apply()
    assert json.loads((base_of(site) / "secrets.json").read_text())["authority"]["pki/ca.key"] == key.decode()
    assert site.apply() == []
    assert_has_keys(site.application(ca=ca))


def test_interrupted_reshard_of_format_0_is_finished(deploy: Deploy, tmp_path: Path) -> None:
    site, old = deploy(FORMAT_0, "cluster", 3, "replicas: 0\naccept_risk: true\n")
    goal = tmp_path / ".redkeep" / site.name / "reshard.json"
    source, target = (f"local:{port}" for port in site.servers[:2])
    kill_when(old, ("reshard", "--from", source, "--to", target, "--slots", "1000"), goal.exists)
    assert "a reshard is unfinished" in site.run("status").text
    site.apply()
    assert not goal.exists()
    with closing(site.admin(site.port + 1)) as server:
        ranges = server.execute_command("CLUSTER NODES")[f"127.0.0.1:{site.port + 1}"]["slots"]
    assert sum(int(r[-1]) - int(r[0]) + 1 for r in ranges) in (6461, 6462)
    assert_has_keys(site.client())


@pytest.mark.parametrize("phase", ["accept", "use"])
def test_interrupted_rotation_of_format_0_keeps_the_old_password(deploy: Deploy, phase: str) -> None:
    site, old = deploy(FORMAT_0, "standalone", 2, "replicas: 1\n")
    password = site.password()
    kill_when(old, ("rotate", "all"), lambda: site.secrets.get("rotation", {}).get("app") == phase)
    site.apply()
    assert site.password() != password
    assert_has_keys(site.app(password))
    assert_has_keys(site.app(site.password()))


def test_newer_and_damaged_records_stop_changes(tmp_path: Path) -> None:
    site = Site(tmp_path, "standalone", 1, engine=valkey())
    site.write("replicas: 0\n")
    site.apply()
    try:
        base, local_state = base_of(site), tmp_path / ".redkeep" / site.name
        on_host = [base / name for name in ("identity", "secrets.json", "unfinished.json")]
        records = [*on_host, local_state / "secrets.json", local_state / "members.json"]
        for record in records:
            good = record.read_text()
            record.write_text(json.dumps(json.loads(good) | {"version": 99}))
            before = [path.read_bytes() for path in records]
            try:
                for command in (("status",), ("apply", "--yes"), ("destroy", "--yes")):
                    site.run(*command, "--json").error(4, "upgrade Redkeep", str(record))
                assert [path.read_bytes() for path in records] == before
                record.write_text(good[:20])
                site.run("plan", "--json").error(4, "is damaged", str(record))
            finally:
                record.write_text(good)
        for record in on_host:
            record.write_text("")
        *_, step = site.run("apply", "--yes", "--json").error(4, "is damaged")
        subprocess.run(step.rpartition(": ")[2], shell=True, check=True)
        site.apply()
        assert all(json.loads(record.read_text())["version"] == 1 for record in on_host)
    finally:
        site.destroy()
