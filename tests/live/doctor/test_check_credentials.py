"""The doctor sends the password to servers that the user named, but not to unknown servers that it discovers."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager
from functools import partial
from pathlib import Path
from typing import Any

import pytest

from redkeep.errors import RefusedError
from tests.live.deployments import has_replicas, one_sentinel, replicated
from tests.live.doctor.diagnosis import doctor
from tests.live.fake_servers import FakeServer, fake_server, fixed_reply
from tests.live.netns import ALSO_PUBLIC, PUBLIC, in_public_network, needs_network
from tests.live.servers import Binary, Server, available, running, until

pytestmark = pytest.mark.live

PASSWORD = "a4f09c1be77d4c55b12f8e02d9c3a6e1"
NOAUTH_REPLY = fixed_reply(b"-NOAUTH Authentication required.\r\n")


@contextmanager
def primary_with_rogue_replica(
    binary: Binary, folder: Path, *, host: str, config: str = ""
) -> Iterator[tuple[Server, FakeServer]]:
    """A primary with a replica that announces the address of a rogue server."""
    with fake_server(NOAUTH_REPLY, host=host) as rogue:
        auth_config = f"requirepass {PASSWORD}\nmasterauth {PASSWORD}\n{config}"
        with running(binary, folder / "primary", f"repl-diskless-sync-delay 0\n{auth_config}") as primary:
            replica_config = f"replicaof 127.0.0.1 {primary.port}\nreplica-announce-ip {host}\n"
            replica_config += f"replica-announce-port {rogue.port}\n{auth_config}"
            with running(binary, folder / "replica", replica_config):
                until(partial(has_replicas, primary, 1, PASSWORD), what="the replica")
                yield primary, rogue


@pytest.fixture
def binary() -> Binary:
    return available()[0]


def test_discovered_server_on_another_address_gets_no_password(binary: Binary, tmp_path: Path) -> None:
    with primary_with_rogue_replica(binary, tmp_path, host="127.0.0.2") as (primary, rogue):
        diagnosis = doctor(primary, password=PASSWORD)
        assert b"PING" in rogue.received_bytes
        assert b"AUTH" not in rogue.received_bytes
        assert PASSWORD.encode() not in rogue.received_bytes
        assert any("--trust-discovered" in f.evidence for f in diagnosis.of("not-checked")), diagnosis.summary
        doctor(primary, password=PASSWORD, trust_discovered=True)
        assert PASSWORD.encode() in rogue.received_bytes


@needs_network
def test_public_address_gets_a_clear_text_password_only_if_allowed(binary: Binary, tmp_path: Path) -> None:
    def body() -> None:
        config = f"bind 127.0.0.1 {PUBLIC}\n"
        with primary_with_rogue_replica(binary, tmp_path, host=ALSO_PUBLIC, config=config) as (
            primary,
            rogue,
        ):
            target = f"{PUBLIC}:{primary.port}"
            doctor(target, password=PASSWORD, trust_discovered=True)
            doctor(target, password=PASSWORD, allow_clear_text=True)
            assert PASSWORD.encode() not in rogue.received_bytes
            doctor(target, password=PASSWORD, allow_clear_text=True, trust_discovered=True)
            assert PASSWORD.encode() in rogue.received_bytes

    in_public_network(body)


def test_other_servers_on_the_same_machine_get_the_password(binary: Binary, tmp_path: Path) -> None:
    auth_config = f"requirepass {PASSWORD}\nmasterauth {PASSWORD}\n"
    with replicated(binary, tmp_path, primary=auth_config, replicas=(auth_config,), password=PASSWORD) as (
        primary,
        _,
    ):
        assert doctor(primary, password=PASSWORD).checked.servers == 2
        assert not doctor(primary, password=PASSWORD).of("not-checked"), doctor(
            primary, password=PASSWORD
        ).summary


def test_host_name_is_resolved_to_all_its_addresses(binary: Binary, tmp_path: Path) -> None:
    """``localhost`` might resolve to ::1 first, where no server listens. The primary lists its replica by IP."""
    auth_config = f"requirepass {PASSWORD}\nmasterauth {PASSWORD}\n"
    with replicated(binary, tmp_path, primary=auth_config, replicas=(auth_config,), password=PASSWORD) as (
        primary,
        _,
    ):
        diagnosis = doctor(f"localhost:{primary.port}", password=PASSWORD)
        assert diagnosis.checked.servers == 2
        assert not diagnosis.of("not-checked"), diagnosis.summary


def test_sentinels_and_servers_can_have_different_passwords(binary: Binary, tmp_path: Path) -> None:
    """Each password is given once and works for all servers or all Sentinels, in any order of the targets."""
    auth_config, sentinel_pass = f"requirepass {PASSWORD}\nmasterauth {PASSWORD}\n", PASSWORD[::-1]
    extra = f"sentinel auth-pass shop {PASSWORD}\nrequirepass {sentinel_pass}\nsentinel sentinel-pass {sentinel_pass}\n"
    with (
        replicated(binary, tmp_path, primary=auth_config, replicas=(auth_config,), password=PASSWORD) as (
            primary,
            _,
        ),
        one_sentinel(binary, tmp_path / "a", primary, extra=extra) as a,
        one_sentinel(binary, tmp_path / "b", primary, extra=extra) as b,
    ):
        for sentinel in (a, b):
            client = sentinel.client(password=sentinel_pass)
            until(partial(lists_one_other_sentinel, client), what="the other Sentinel")
        server_url = f"redis://:{PASSWORD}@127.0.0.1:{primary.port}"
        sentinel_url = f"sentinel://:{sentinel_pass}@127.0.0.1:{a.port}/shop"
        for targets, password in (
            ((sentinel_url, server_url), ""),
            ((server_url, sentinel_url), ""),
            ((sentinel_url,), PASSWORD),
        ):
            diagnosis = doctor(*targets, password=password)
            assert (diagnosis.checked.servers, diagnosis.checked.sentinels) == (2, 2)
            assert not diagnosis.of("not-checked"), diagnosis.summary
        diagnosis = doctor(server_url)
        assert "WRONGPASS" in diagnosis.only("not-checked").evidence
        b.process.kill()
        b.process.wait()
        diagnosis = doctor(server_url, sentinel_url)  # an unreachable Sentinel is still counted
        assert (diagnosis.checked.servers, diagnosis.checked.sentinels) == (2, 2)


def lists_one_other_sentinel(sentinel: Any) -> bool:
    return len(sentinel.execute_command("SENTINEL", "SENTINELS", "shop")) == 1


@pytest.mark.parametrize("scheme", ["rediss", "sentinels"])
def test_rediss_url_never_falls_back_to_clear_text(scheme: str) -> None:
    """A man in the middle could impersonate the server without TLS."""
    with fake_server(NOAUTH_REPLY) as rogue:
        target = f"{scheme}://:{PASSWORD}@127.0.0.1:{rogue.port}"
        with pytest.raises(RefusedError, match="this node has none"):
            doctor(target)
        assert PASSWORD.encode() not in rogue.received_bytes
        with pytest.raises(Exception, match="password"):
            doctor(target, allow_clear_text=True)
        assert PASSWORD.encode() in rogue.received_bytes


def test_check_fails_if_the_server_needs_a_password_and_none_is_given(tmp_path: Path) -> None:
    with fake_server(NOAUTH_REPLY) as rogue, pytest.raises(Exception, match="password"):
        doctor(f"127.0.0.1:{rogue.port}")


def test_server_with_an_untrusted_certificate_does_not_get_the_password(
    binary: Binary, tmp_path: Path
) -> None:
    from tests.live.doctor.test_rules_access import tls_files

    tls_binaries = [b for b in available() if b.engine.tls]
    if not tls_binaries:
        pytest.skip("no server with TLS here")
    config = f"{tls_files(tmp_path, 'a.example')}requirepass {PASSWORD}\n"
    with running(tls_binaries[0], tmp_path, config, tls=True) as server:
        with pytest.raises(RefusedError, match="certificate is not trusted"):
            doctor(f"rediss://127.0.0.1:{server.port}", password=PASSWORD)
        assert doctor(
            f"rediss://127.0.0.1:{server.port}", password=PASSWORD, ca=tmp_path / "ca.crt"
        ).checked.servers
