"""Redkeep's CA and certificates with real TLS: servers, replication, Cluster bus, Sentinel, redis-cli and redis-py."""

from __future__ import annotations

import asyncio
import shutil
import subprocess
from contextlib import ExitStack
from datetime import UTC, datetime
from functools import partial
from pathlib import Path

import pytest
import redis
import redis.cluster

from redkeep.state.localstate import LocalState
from redkeep.state.secrets.pki import RENEW_BEFORE, VALID, Pki, certificate_names
from redkeep.wire.client import Client, direct
from redkeep.wire.tls import tls_context
from tests.live.doctor.diagnosis import doctor
from tests.live.doctor.fixes import run_fix
from tests.live.servers import Binary, Server, available, free_port, running, until
from tests.live.site import CLIENTS

pytestmark = pytest.mark.live


BINARIES = [binary for binary in available() if binary.engine.tls]
NOW = datetime.now(UTC)


@pytest.fixture(params=BINARIES, ids=str)
def binary(request: pytest.FixtureRequest) -> Binary:
    assert isinstance(request.param, Binary)
    return request.param


@pytest.fixture
def pki(tmp_path: Path) -> Pki:
    return Pki(LocalState(tmp_path / "redkeep.yaml", "shop"))


def settings(pki: Pki, folder: Path, name: str, *, clients: str = "no", now: datetime = NOW) -> str:
    """Writes a host's TLS files, and returns settings that encrypt everything and close the plain port."""
    folder.mkdir(parents=True, exist_ok=True)
    issued = pki.certificate(name, certificate_names(f"{name}.example"), now)
    files = {"host.crt": issued.certificate, "host.key": issued.key, "ca.crt": issued.ca}
    for file, content in files.items():
        (folder / file).write_bytes(content)
    return (
        f"tls-cert-file {folder}/host.crt\ntls-key-file {folder}/host.key\ntls-ca-cert-file {folder}/ca.crt\n"
        f"tls-replication yes\ntls-auth-clients {clients}\n"
    )


def with_tls_clients(server: Server) -> Server:
    """Makes ``server.client()`` use TLS and trust the server's CA."""
    server.defaults = {"ssl": True, "ssl_ca_certs": str(server.folder / "ca.crt")}
    return server


def test_clients_connect_only_with_tls_and_the_right_ca(binary: Binary, pki: Pki, tmp_path: Path) -> None:
    folder = tmp_path / "one"
    with running(binary, folder, settings(pki, folder, "sz-1"), tls=True) as started:
        server = with_tls_clients(started)
        for address in ("127.0.0.1", "localhost"):
            arguments = {"ssl_ca_certs": str(folder / "ca.crt"), "ssl_check_hostname": True}
            with CLIENTS.Redis(address, server.port, ssl=True, **arguments) as client:
                assert client.ping()
        other_pki = Pki(LocalState(tmp_path / "elsewhere" / "redkeep.yaml", "other"))
        (tmp_path / "elsewhere").mkdir()
        (tmp_path / "wrong.crt").write_bytes(other_pki.ca_certificate(NOW))
        with (
            server.client(ssl_ca_certs=str(tmp_path / "wrong.crt")) as client,
            pytest.raises(redis.ConnectionError),
        ):
            client.ping()
        with (
            CLIENTS.Redis(port=server.port, socket_timeout=2) as plain_client,
            pytest.raises(redis.RedisError),
        ):
            plain_client.ping()


async def test_idle_connection_that_the_server_closed_is_not_usable(
    binary: Binary, pki: Pki, tmp_path: Path
) -> None:
    """The server sends a TLS alert before it closes the connection, so the socket has data although it is closed."""
    with running(binary, tmp_path, settings(pki, tmp_path, "sz-1"), tls=True) as server:
        context = tls_context(tmp_path / "ca.crt")
        async with await Client.open(direct("127.0.0.1", server.port), where="sz-1", tls=context) as client:
            for _ in range(2):
                assert await client.is_usable()
                assert await client.call("PING") == b"PONG"
            assert with_tls_clients(server).client().client_kill_filter(_type="normal") == 1
            async with asyncio.timeout(30):
                while await client.is_usable():  # noqa: ASYNC110
                    await asyncio.sleep(0.01)


@pytest.mark.skipif(not shutil.which("redis-cli"), reason="no redis-cli here")
def test_redis_cli_connects_with_the_ca_file(binary: Binary, pki: Pki, tmp_path: Path) -> None:
    folder = tmp_path / "one"
    with running(binary, folder, settings(pki, folder, "sz-1"), tls=True) as server:
        command = ["redis-cli", "-p", str(server.port), "--tls", "--cacert", f"{folder}/ca.crt", "ping"]
        result = subprocess.run(command, capture_output=True, text=True, timeout=60, check=True)
        assert result.stdout.strip() == "PONG"


def test_replication_works_when_client_certificates_are_required(
    binary: Binary, pki: Pki, tmp_path: Path
) -> None:
    """With ``tls-auth-clients yes``, the replica uses its host's certificate as a client certificate."""
    a, b = tmp_path / "a", tmp_path / "b"
    with ExitStack() as stack:
        primary = with_tls_clients(
            stack.enter_context(running(binary, a, settings(pki, a, "a", clients="yes"), tls=True))
        )
        config = settings(pki, b, "b", clients="yes") + f"replicaof 127.0.0.1 {primary.port}\n"
        replica = with_tls_clients(stack.enter_context(running(binary, b, config, tls=True)))
        client_certificate = {"ssl_certfile": f"{b}/host.crt", "ssl_keyfile": f"{b}/host.key"}
        client = stack.enter_context(replica.client(**client_certificate))
        until(lambda: client.info("replication")["master_link_status"] == "up", what="the link")
        with primary.client() as without_certificate, pytest.raises(redis.RedisError):
            without_certificate.ping()


@pytest.mark.report("https://github.com/redis/redis/issues/11574")
def test_doctor_fixes_a_replica_that_replicates_without_tls(binary: Binary, pki: Pki, tmp_path: Path) -> None:
    """The printed fix uses the CA that was passed to the doctor."""
    a, b = tmp_path / "a", tmp_path / "b"
    with running(binary, a, settings(pki, a, "a"), tls=True) as primary:
        config = settings(pki, b, "b").replace("tls-replication yes", "tls-replication no")
        with running(binary, b, f"{config}replicaof 127.0.0.1 {primary.port}\n", tls=True) as replica:
            diagnose = partial(doctor, f"rediss://127.0.0.1:{replica.port}", ca=b / "ca.crt")
            until(lambda: "accepts only TLS" in str(diagnose().of("replication-broken")))
            assert diagnose().findings[0].rule == "replication-broken"
            run_fix(diagnose().only("replication-broken"))
            until(
                lambda: with_tls_clients(replica).client().info("replication")["master_link_status"] == "up",
                seconds=30,
            )
            assert not diagnose().of("replication-broken")


@pytest.mark.report("https://github.com/redis/redis/issues/7068")
def test_doctor_finds_sentinels_without_tls(binary: Binary, pki: Pki, tmp_path: Path) -> None:
    folder = tmp_path / "a"
    with running(binary, folder, settings(pki, folder, "a"), tls=True) as primary:
        monitor_config = (
            f"sentinel monitor shop 127.0.0.1 {primary.port} 1\nsentinel down-after-milliseconds shop 1000\n"
        )
        with running(binary, tmp_path / "s", monitor_config, sentinel=True) as sentinel:
            diagnose = partial(doctor, f"sentinel://127.0.0.1:{sentinel.port}/shop", ca=folder / "ca.crt")
            until(lambda: "the primary accepts only TLS" in str(diagnose().of("failover-blocked")))
            assert diagnose().findings[0].rule == "failover-blocked"


def test_cluster_forms_over_tls(binary: Binary, pki: Pki, tmp_path: Path) -> None:
    folders = [tmp_path / name for name in "abc"]
    with ExitStack() as stack:
        nodes = []
        for folder in folders:
            config = (
                settings(pki, folder, folder.name)
                + "tls-cluster yes\ncluster-enabled yes\ncluster-node-timeout 2000\n"
            )
            nodes.append(with_tls_clients(stack.enter_context(running(binary, folder, config, tls=True))))
        clients = [stack.enter_context(node.client()) for node in nodes]
        for index, client in enumerate(clients):
            client.execute_command(
                "CLUSTER", "ADDSLOTS", *range(index * 5462, min(16384, (index + 1) * 5462))
            )
            clients[0].execute_command("CLUSTER", "MEET", "127.0.0.1", nodes[index].port)
        until(lambda: all(c.cluster("INFO")["cluster_state"] == "ok" for c in clients), what="the cluster")
        cluster = CLIENTS.cluster.RedisCluster(
            startup_nodes=[CLIENTS.cluster.ClusterNode("127.0.0.1", nodes[0].port)],
            ssl=True,
            ssl_ca_certs=str(folders[0] / "ca.crt"),
        )
        for number in range(50):
            assert cluster.set(f"k{number}", number)
        cluster.close()


def test_sentinels_fail_over_with_tls(binary: Binary, pki: Pki, tmp_path: Path) -> None:
    a, b = tmp_path / "a", tmp_path / "b"
    with ExitStack() as stack:
        primary = with_tls_clients(stack.enter_context(running(binary, a, settings(pki, a, "a"), tls=True)))
        config = settings(pki, b, "b") + f"replicaof 127.0.0.1 {primary.port}\n"
        replica = with_tls_clients(stack.enter_context(running(binary, b, config, tls=True)))
        ports = [free_port() for _ in range(3)]
        for index, port in enumerate(ports):
            folder = tmp_path / f"s{index}"
            monitor_config = (
                f"sentinel monitor shop 127.0.0.1 {primary.port} 2\nsentinel down-after-milliseconds shop 800\n"
                f"sentinel failover-timeout shop 4000\n"
            )
            config = settings(pki, folder, f"s{index}") + monitor_config
            stack.enter_context(running(binary, folder, config, sentinel=True, tls=True, port=port))
        tls_options = {"ssl": True, "ssl_ca_certs": str(a / "ca.crt"), "socket_timeout": 5}
        sentinel_client = CLIENTS.Sentinel(
            [("127.0.0.1", port) for port in ports], sentinel_kwargs=tls_options, **tls_options
        )
        sentinels = sentinel_client.sentinels
        until(
            lambda: all(s.sentinel_master("shop")["num-other-sentinels"] == 2 for s in sentinels),
            what="all Sentinels",
        )
        until(
            lambda: all(s.sentinel_master("shop")["num-slaves"] == 1 for s in sentinels), what="the replica"
        )
        primary.process.kill()
        until(
            lambda: sentinel_client.discover_master("shop") == ("127.0.0.1", replica.port),
            seconds=30,
            what="the failover",
        )
        until(lambda: sentinel_client.master_for("shop").set("a", "1"), what="a write")


def test_renewed_certificate_is_loaded_without_a_restart(binary: Binary, pki: Pki, tmp_path: Path) -> None:
    folder = tmp_path / "one"
    config = settings(pki, folder, "sz-1", now=NOW - VALID + RENEW_BEFORE)
    with running(binary, folder, config, tls=True) as started:
        server = with_tls_clients(started)
        with server.client() as client:
            assert client.ping()
            settings(pki, folder, "sz-1")  # writes a renewed certificate
            assert client.config_set("tls-cert-file", f"{folder}/host.crt")
        with server.client() as client:
            client.ping()
            connection = client.connection_pool.get_connection()
            certificate = connection._sock.getpeercert(binary_form=False)
            expiry = datetime.strptime(certificate["notAfter"], "%b %d %H:%M:%S %Y %Z").replace(tzinfo=UTC)
            assert expiry > NOW + RENEW_BEFORE
            client.connection_pool.release(connection)
