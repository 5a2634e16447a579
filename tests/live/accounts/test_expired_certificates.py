"""All certificates of a deployment have expired, including the CA, and all connections must be reopened."""

from __future__ import annotations

import json
import os
import signal
import subprocess
from collections.abc import Iterator
from datetime import UTC, datetime, timedelta
from functools import partial
from pathlib import Path
from typing import Any

import pytest
import redis
from cryptography import x509
from cryptography.hazmat.primitives import hashes
from cryptography.hazmat.primitives.serialization import Encoding, load_pem_private_key

from tests.live.servers import available, until
from tests.live.site import TlsSite

BINARIES = [binary for binary in available() if binary.engine.tls][:1]

pytestmark = [
    pytest.mark.live,
    pytest.mark.timeout(900),
    # redis-py leaves the socket of a failed TLS connection to the garbage collector
    pytest.mark.filterwarnings("ignore::pytest.PytestUnraisableExceptionWarning"),
    pytest.mark.skipif(not BINARIES, reason="no server with TLS here"),
]

KEY_COUNT = 500


class ExpiringSite(TlsSite):
    def expire_certificates(self) -> None:
        """Replaces all certificates with expired ones: in the local state, on the host, and in the running nodes."""
        settings = self.admin(self.port).config_get("tls-*-file")
        for local_copy, server_copy in (
            (self.pki / "ca.crt", settings["tls-ca-cert-file"]),
            (self.pki / "hosts/local.crt", settings["tls-cert-file"]),
        ):
            local_copy.write_bytes(expired_copy(local_copy.read_bytes(), (self.pki / "ca.key").read_bytes()))
            Path(server_copy).write_bytes(local_copy.read_bytes())
        secrets_file = Path(settings["tls-ca-cert-file"]).parent.parent / "secrets.json"
        stored = json.loads(secrets_file.read_text())
        stored["authority"]["pki/ca.crt"] = (self.pki / "ca.crt").read_text()
        secrets_file.write_text(json.dumps(stored, indent=2) + "\n")
        for port in self.servers:
            assert self.admin(port).config_set("tls-cert-file", settings["tls-cert-file"])
        if self.mode == "sentinel":
            for port in self.sentinels:  # Sentinels read certificates only at startup
                crash(self.admin(port))
                until(self.admin(port).ping, what="the Sentinel")


def crash(server: Any) -> None:
    os.kill(server.info("server")["process_id"], signal.SIGKILL)


def expired_copy(certificate: bytes, authority_key: bytes) -> bytes:
    original = x509.load_pem_x509_certificate(certificate)
    yesterday = datetime.now(UTC) - timedelta(days=1)
    builder = (
        x509.CertificateBuilder()
        .subject_name(original.subject)
        .issuer_name(original.issuer)
        .public_key(original.public_key())
        .serial_number(x509.random_serial_number())
        .not_valid_before(yesterday - timedelta(days=365))
        .not_valid_after(yesterday)
    )
    for extension in original.extensions:
        builder = builder.add_extension(extension.value, extension.critical)
    key = load_pem_private_key(authority_key, None)
    return builder.sign(key, hashes.SHA256()).public_bytes(Encoding.PEM)  # type: ignore[arg-type]


@pytest.fixture
def site(mode: str, failover: str, tmp_path: Path) -> Iterator[ExpiringSite]:
    deployed = ExpiringSite(tmp_path, mode, 6 if mode == "cluster" else 3, BINARIES[0])
    deployed.failover = failover
    deployed.write(
        "tls: true\npersistence: rdb\n"
        + ("shards: 3\nreplicas: 1\n" if mode == "cluster" else "replicas: 2\n")
    )
    try:
        deployed.run("apply", "--yes").ok()
        yield deployed
    finally:
        deployed.destroy()


def fill(site: ExpiringSite) -> None:
    application = site.application()
    for number in range(KEY_COUNT):
        application.set(f"key:{number}", number)
    for port, role in site.roles().items():
        assert role != "master" or until(partial(site.admin(port).wait, 1, 1000), what="the replicas")


def is_linked_and_has_all_keys(site: ExpiringSite) -> bool:
    application = site.application()
    values = [application.get(f"key:{number}") for number in range(KEY_COUNT)]
    return site.linked() and values == [str(number).encode() for number in range(KEY_COUNT)]


@pytest.mark.parametrize(("mode", "failover"), [("sentinel", "")])
def test_apply_renews_expired_certificates(site: ExpiringSite) -> None:
    fill(site)
    site.expire_certificates()
    site.cut_links()
    with pytest.raises((redis.RedisError, redis.exceptions.RedisClusterException)):
        site.application().get("key:0")
    until(lambda: not site.linked(), what="broken replication links")
    node_folder = Path(site.admin(site.port).config_get("dir")["dir"]).parent
    result = subprocess.run(
        [node_folder.parent / "bin/switchover", node_folder], capture_output=True, text=True, check=True
    )
    assert "certificates are not accepted" in result.stderr  # no switchover before the primary stops

    site.apply()
    assert is_linked_and_has_all_keys(site)
    assert site.apply() == []


def gate_decided(site: ExpiringSite, port: int, log: Path) -> bool:
    """Returns whether the gate (the script that runs before a server starts) has blocked the server or let it start."""
    return "waiting: the certificate" in log.read_text() or bool(site.admin(port).ping())


@pytest.mark.parametrize(("mode", "failover"), [("standalone", ""), ("cluster", "fast")])
def test_crashed_primaries_do_not_return_with_old_snapshots(site: ExpiringSite) -> None:
    """The replicas have writes that the snapshots lack. The gate cannot query them with expired certificates."""
    primaries = [port for port, role in site.roles().items() if role == "master"]
    for port in primaries:
        site.admin(port).save()
    fill(site)
    site.expire_certificates()
    logs = [Path(site.admin(port).config_get("dir")["dir"], "supervisor.log") for port in primaries]
    for port in primaries:
        crash(site.admin(port))
    for port, log in zip(primaries, logs, strict=True):
        until(partial(gate_decided, site, port, log), what="the gate")

    if site.mode == "standalone":
        site.run("apply", "--yes")
        until(lambda: "has writes that this node lacks" in logs[0].read_text(), what="the gate")
        until(lambda: not logs[0].with_name("gate.returns").exists(), what="the end of the recovery")
    site.apply()
    assert is_linked_and_has_all_keys(site)
