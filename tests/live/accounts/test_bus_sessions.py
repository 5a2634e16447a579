"""A TLS session of the client port, which needs no certificate, must not open the Cluster bus."""

from __future__ import annotations

import socket
import ssl
from pathlib import Path

import pytest

from tests.live.doctor.diagnosis import doctor
from tests.live.doctor.fixes import run_fix, run_lines
from tests.live.doctor.test_rules_access import tls_files
from tests.live.servers import Binary, available, running
from tests.live.site import TlsSite

pytestmark = [
    pytest.mark.live,
    pytest.mark.parametrize("engine", [binary for binary in available() if binary.engine.tls], ids=str),
]


class Session:
    """A session that a client without certificate has begun on the client port."""

    def __init__(self, port: int, version: ssl.TLSVersion) -> None:
        self.port, self.context = port, ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        self.context.check_hostname, self.context.verify_mode = False, ssl.CERT_NONE
        self.context.minimum_version = self.context.maximum_version = version
        with self.context.wrap_socket(socket.create_connection(("127.0.0.1", port), 30)) as connection:
            connection.sendall(b"PING\r\n")
            connection.recv(100)  # with TLS 1.3, the ticket comes after the handshake
            self.session = connection.session

    def opens_bus(self) -> bool:
        with socket.create_connection(("127.0.0.1", self.port + 10000), 30) as plain:
            try:
                with self.context.wrap_socket(plain, session=self.session) as connection:
                    return bool(connection.session_reused)
            except ssl.SSLError, ConnectionError:
                return False


def sessions(port: int) -> list[Session]:
    return [Session(port, version) for version in (ssl.TLSVersion.TLSv1_2, ssl.TLSVersion.TLSv1_3)]


def test_apply_closes_the_bus(engine: Binary, tmp_path: Path) -> None:
    site = TlsSite(tmp_path, "cluster", 3, engine)
    text = "tls: true\nreplicas: 0\naccept_risk: true\n"
    site.write(text)
    try:
        site.apply()
        assert [session.opens_bus() for session in sessions(site.port)] == [False, False]

        site.admin(site.port).config_set("tls-session-caching", "yes")  # as earlier releases left it
        earlier = sessions(site.port)
        assert all(session.opens_bus() for session in earlier)
        checked = site.run("check", "--json")
        assert [f["severity"] for f in checked.json["findings"] if f["rule"] == "bus-resumes-sessions"] == [
            "error"
        ]
        assert {step["action"] for step in site.apply()} == {"set"}
        assert not any(session.opens_bus() for session in (*earlier, *sessions(site.port)))

        site.write(text + "settings: {tls-session-caching: 'yes'}\n")
        site.run("apply", "--yes").error(2, "tls-session-caching is written by Redkeep")
    finally:
        site.write(text)
        site.destroy()


def test_check_finds_and_closes_the_bus_of_any_cluster(engine: Binary, tmp_path: Path) -> None:
    config = f"{tls_files(tmp_path, '127.0.0.1')}tls-cluster yes\ncluster-enabled yes\n"
    with running(engine, tmp_path, config, tls=True) as server:
        target, ca = f"rediss://127.0.0.1:{server.port}", tmp_path / "ca.crt"
        earlier = sessions(server.port)
        assert all(session.opens_bus() for session in earlier)
        finding = doctor(target, ca=ca).only("bus-resumes-sessions")
        assert finding.severity == "error"
        run_fix(finding)
        assert not any(session.opens_bus() for session in (*earlier, *sessions(server.port)))
        assert not doctor(target, ca=ca).of("bus-resumes-sessions")


def can_reconnect(port: int, folder: Path) -> bool:
    """Whether a client with a certificate gets a reply when it offers the session of its first connection."""
    context, session = ssl.create_default_context(cafile=folder / "ca.crt"), None
    context.load_cert_chain(folder / "host.crt", folder / "host.key")
    for _ in range(2):
        try:
            with (
                socket.create_connection(("127.0.0.1", port), 30) as plain,
                context.wrap_socket(plain, server_hostname="127.0.0.1", session=session) as connection,
            ):
                connection.sendall(b"PING\r\n")
                assert connection.recv(100) == b"+PONG\r\n"
                session = connection.session
        except ssl.SSLError, ConnectionError:
            return False
    return True


@pytest.mark.parametrize(("clients", "caching"), [("yes", "no"), ("optional", "no"), ("optional", "yes")])
def test_clients_resume_sessions_after_the_fix(
    engine: Binary, tmp_path: Path, clients: str, caching: str
) -> None:
    config = f"{tls_files(tmp_path, '127.0.0.1')}tls-cluster yes\ncluster-enabled yes\ntls-session-caching {caching}\n"
    files = {"ca": tmp_path / "ca.crt", "cert": tmp_path / "host.crt", "key": tmp_path / "host.key"}
    with running(engine, tmp_path, config, tls=True) as server:
        cli = f"redis-cli --tls --cacert {files['ca']} -p {server.port}"
        run_lines([f"{cli} CONFIG SET tls-auth-clients {clients}"])
        assert can_reconnect(server.port, tmp_path) == (caching == "yes")
        target, rules = f"rediss://127.0.0.1:{server.port}", ("setting-harmful", "bus-resumes-sessions")
        run_fix(doctor(target, **files).only(rules[caching == "yes"]))
        assert can_reconnect(server.port, tmp_path)
        assert not any(map(doctor(target, **files).of, rules))
        assert clients == "yes" or not any(session.opens_bus() for session in sessions(server.port))
