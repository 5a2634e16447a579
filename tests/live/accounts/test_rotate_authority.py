"""Replacing every secret, including the CA, as after a break-in, while applications read and write."""

from __future__ import annotations

import itertools
import shutil
from collections.abc import Iterator
from functools import partial
from pathlib import Path

import pytest
import redis

from tests.cli import Redkeep
from tests.killed import killed_after
from tests.live.servers import available
from tests.live.site import CLIENTS, NO_RETRY, TlsSite
from tests.live.traffic import Traffic

BINARIES = [binary for binary in available() if binary.engine.tls][:1]

pytestmark = [
    pytest.mark.live,
    pytest.mark.timeout(900),
    # redis-py leaves the socket of a failed TLS connection to the garbage collector
    pytest.mark.filterwarnings("ignore::pytest.PytestUnraisableExceptionWarning"),
    pytest.mark.skipif(not BINARIES, reason="no server with TLS here"),
]


@pytest.fixture(params=["cluster"])
def site(request: pytest.FixtureRequest, tmp_path: Path) -> Iterator[TlsSite]:
    mode = request.param
    (tmp_path / "first").mkdir()
    deployed = TlsSite(tmp_path / "first", mode, 6 if mode == "cluster" else 2, BINARIES[-1])
    deployed.write(
        "tls: true\nreplicas: 1\n" + ("shards: 3\n" if mode == "cluster" else "accept_risk: true\n")
    )
    try:
        deployed.apply()
        yield deployed
    finally:
        deployed.destroy()


def app_copy(path: Path, name: str) -> Path:
    """Returns a copy of the file, as an application would keep one."""
    return Path(shutil.copy(path, path.parents[4] / name))


def test_rotate_all_keeps_connections_of_applications_until_the_finish(site: TlsSite) -> None:
    old_ca, old_password, links = (
        app_copy(site.pki / "ca.crt", "old.crt"),
        site.password(),
        site.processes_and_full_syncs(),
    )
    old_ca_key, old_certificate = (
        app_copy(site.pki / "ca.key", "ca.key"),
        app_copy(site.pki / "hosts/local.crt", "local.crt"),
    )
    old_key = app_copy(site.pki / "hosts/local.key", "local.key")
    old_application = partial(site.application, ca=old_ca, password=old_password)
    with Traffic({"held": old_application}, {"fresh": old_application}) as traffic:
        assert site.rotate("all")["waiting"] == ["app", "ca"]
    assert traffic.errors == []

    old_and_new_ca = app_copy(site.pki / "ca.crt", "both.crt")
    site.run("rotate", "--finish", "--yes").error(4, "without the new password and CA file")
    assert old_application().set("k", "v"), "--yes alone must not revoke the old credentials"
    with Traffic(
        {"held": old_application}, {"fresh": partial(site.application, ca=old_and_new_ca)}
    ) as traffic:
        assert site.rotate("--finish")["roles"] == ["app", "ca"]
    held, fresh = traffic.writers
    assert held.errors, "connections that used the old credentials must be closed"
    assert len(fresh.errors) < 5, fresh.errors  # those that were open at that moment
    assert traffic.lost(site.application()) == []
    assert site.processes_and_full_syncs() == links

    connection_errors = (redis.ConnectionError, redis.exceptions.RedisClusterException)
    with pytest.raises(connection_errors):
        site.application(ca=old_ca).get("k")
    with pytest.raises((redis.AuthenticationError, redis.exceptions.RedisClusterException)):
        site.application(password=old_password).get("k")
    for port in site.servers:
        assert not accepts_certificate(site, port, old_certificate, old_key)
        assert accepts_certificate(site, port, site.pki / "hosts/local.crt", site.pki / "hosts/local.key")
    base = Path(site.admin(site.port).config_get("tls-ca-cert-file")["tls-ca-cert-file"]).parents[1]
    old_key_line = old_ca_key.read_text().splitlines()[2]
    files = [path for folder in (base, site.run.folder) for path in folder.rglob("*") if path.is_file()]
    assert [path for path in files if old_key_line in path.read_text(errors="replace")] == []
    assert site.apply() == []


def accepts_certificate(site: TlsSite, port: int, certificate: Path, key: Path) -> bool:
    """Returns whether the server accepts this client certificate while it requires one."""
    server = site.admin(port)
    server.config_set("tls-auth-clients", "yes")
    try:
        return bool(
            CLIENTS.Redis(
                port=port,
                username="redkeep",
                password=site.password("admin"),
                ssl=True,
                ssl_cert_reqs="none",
                ssl_check_hostname=False,
                ssl_certfile=str(certificate),
                ssl_keyfile=str(key),
                retry=NO_RETRY,
            ).ping()
        )
    except redis.ConnectionError:
        return False
    finally:
        server.config_set("tls-auth-clients", "no")


def new_computer(site: TlsSite, name: str) -> Redkeep:
    """Returns a computer that has only the deployment file."""
    folder = site.run.folder.parent / name
    folder.mkdir()
    shutil.copy(site.run.folder / "redkeep.yaml", folder)
    return Redkeep(folder, environment=site.run.environment, timeout=300)


@pytest.mark.parametrize("site", ["standalone"], indirect=True)
def test_killed_rotation_continues_on_another_computer(site: TlsSite) -> None:
    """The application gets the new CA file before ``--finish``, as the output of ``rotate`` asks."""
    ca_file = app_copy(site.pki / "ca.crt", "application.crt")
    finish = ("rotate", "ca", "--finish", "--applications-ready", "--yes")
    with Traffic({}, {"fresh": partial(site.application, ca=ca_file)}) as traffic:
        for steps in itertools.count(2, 8):
            start_killed_after = killed_after(site.run, ("rotate", "ca", "--yes"), steps)
            second = new_computer(site, f"second-{steps}")
            repeated = second("rotate", "ca", "--yes")  # refused if the first computer completed this phase
            assert repeated.status == 0 or "redkeep rotate --finish" in repeated.stderr, repeated.transcript
            second("url").ok()
            shutil.copy(second.folder / ".redkeep" / site.name / "pki/ca.crt", ca_file.with_suffix(".new"))
            ca_file.with_suffix(".new").replace(ca_file)
            finish_killed_after = killed_after(second, finish, steps)
            third = new_computer(site, f"third-{steps}")
            third(*finish).ok()
            assert third("apply", "--yes", "--json").ok().json["changed"] is False
            pki = third.folder / ".redkeep" / site.name / "pki"
            assert [(pki / name).read_text().count("BEGIN") for name in ("ca.crt", "ca.key")] == [1, 1]
            if start_killed_after is None and finish_killed_after is None:
                break
        assert steps > 5
    assert not [error for error in traffic.errors if "CERTIFICATE" in error.upper()]


@pytest.mark.parametrize("site", ["standalone"], indirect=True)
def test_server_that_still_has_the_old_ca_is_repaired(site: TlsSite) -> None:
    """The server's host was restored from an older copy, and ``apply`` was interrupted after it wrote the new files."""
    replica = site.admin(site.servers[1])
    settings = replica.config_get("tls-*-file")
    files = [Path(settings[f"tls-{name}-file"]) for name in ("ca-cert", "cert", "key")]
    former = [file.read_bytes() for file in files]
    site.rotate("ca")
    site.rotate("--finish")
    current = [file.read_bytes() for file in files]
    for contents in (former, current):
        for file, content in zip(files, contents, strict=True):
            file.chmod(0o600)
            file.write_bytes(content)
        if contents is former:
            replica.config_set("tls-cert-file", settings["tls-cert-file"])
    assert "start-anew" in {step["action"] for step in site.apply()}
    assert site.linked()
    assert site.apply() == []
