"""What nodes send to each other is not blamed on applications, and does not hide an application's fault."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import ExitStack, suppress
from pathlib import Path
from unittest.mock import patch

import pytest
import redis

from tests.live.deployments import linked
from tests.live.doctor.diagnosis import Diagnosis, doctor, meanwhile
from tests.live.doctor.fixes import run_fix
from tests.live.doctor.test_rules_access import tls_files
from tests.live.doctor.workloads import connections, fill, flooding
from tests.live.servers import Binary, Server, available, running, until
from tests.pairing import paired

pytestmark = [pytest.mark.live]

PASSWORD = "Zq8vK2mX9pL4wR7tY3nB6cD1fG5hJ0sA"
LOGIN = f"requirepass {PASSWORD}\nuser weak on >x ~* +ping +get\nrepl-diskless-sync-delay 0\n"
ABOUT_APPLICATIONS = {
    *("application-errors", "connection-churn", "misdirected-clients", "refused-command", "wasted-commands"),
    *("server-busy", "large-values"),
}
REPLICAS = {"none": "", "wrong": "masterauth wrong\n", "rights": "masteruser weak\nmasterauth x\n"}
SENTINELS = {
    "none": "",
    "wrong": "sentinel auth-pass shop wrong\n",
    "rights": "sentinel auth-user shop weak\nsentinel auth-pass shop x\n",
}


@pytest.fixture
def primary(binary: Binary, tmp_path: Path) -> Iterator[Server]:
    with running(binary, tmp_path / "primary", LOGIN) as server:
        yield server


def blamed(diagnosis: Diagnosis) -> list[str]:
    return [f.evidence for f in diagnosis.findings if f.rule in ABOUT_APPLICATIONS]


def wait_for_errors(server: Server, count: int, password: str | None = PASSWORD) -> None:
    client = server.client(password=password)
    until(lambda: client.info("stats")["total_error_replies"] >= count, seconds=60)


def assert_names_nodes(*targets: Server) -> Diagnosis:
    diagnosis = doctor(*targets, password=PASSWORD)
    assert not blamed(diagnosis)
    assert diagnosis.findings[0].rule == "replication-auth", diagnosis.summary
    return diagnosis


@pytest.mark.parametrize(("login", "binary"), paired(REPLICAS, available()), ids=str)
def test_a_refused_replica(primary: Server, tmp_path: Path, login: str) -> None:
    config = f"{LOGIN}replicaof 127.0.0.1 {primary.port}\n{REPLICAS[login]}"
    with running(primary.binary, tmp_path / "replica", config) as replica:
        wait_for_errors(primary, 35)
        assert_names_nodes(primary, replica).only("replication-auth")
        assert "replica" in assert_names_nodes(primary).findings[0].evidence
        replica.client(password=PASSWORD).config_set("masteruser", "default")
        replica.client(password=PASSWORD).config_set("masterauth", PASSWORD)
        until(lambda: linked(replica, PASSWORD), seconds=90)
        cured = doctor(primary, password=PASSWORD)
        assert not blamed(cured)
        assert not cured.of("replication-auth")


def test_a_replica_with_an_unknown_user_at_an_open_primary(binary: Binary, tmp_path: Path) -> None:
    with running(binary, tmp_path / "primary") as primary:
        config = f"replicaof 127.0.0.1 {primary.port}\nmasteruser unknown\nmasterauth x\n"
        with running(binary, tmp_path / "replica", config):
            wait_for_errors(primary, 14, None)
            diagnosis = doctor(primary)
            assert not blamed(diagnosis)
            diagnosis.only("replication-auth")


@pytest.mark.parametrize(("login", "binary"), paired(["none", "wrong"], available()), ids=str)
def test_an_application_beside_a_refused_replica(primary: Server, tmp_path: Path, login: str) -> None:
    def send(commands: str) -> None:
        with connections(primary, 1, commands) as (connection,):
            connection.recv(100)

    client = primary.client(password=PASSWORD)
    client.set("text", 1)
    config = f"replicaof 127.0.0.1 {primary.port}\n{REPLICAS[login]}"
    with running(primary.binary, tmp_path / "replica", config):
        wait_for_errors(primary, 10)
        for code, action in {
            "WRONGTYPE": lambda: client.lpush("text", 1),
            "NOAUTH": lambda: send("GET text"),
            "ERR": lambda: client.execute_command("NOSUCH"),
            "WRONGPASS": lambda: send("AUTH shop wrong"),
        }.items():
            with meanwhile(action, times=30):
                found = blamed(doctor(primary, password=PASSWORD))
            found = [evidence for evidence in found if "none during this check" not in evidence]
            assert [evidence.partition(":")[0] for evidence in found] == [code]
        assert "user shop" in found[0]


def sentinels(stack: ExitStack, primary: Server, folder: Path, extra: str) -> list[Server]:
    config = f"sentinel monitor shop 127.0.0.1 {primary.port} 2\n{extra}"
    return [stack.enter_context(running(primary.binary, folder / n, config, sentinel=True)) for n in "abc"]


@pytest.mark.parametrize(("login", "binary"), paired(SENTINELS, available()), ids=str)
def test_refused_sentinels(primary: Server, tmp_path: Path, login: str) -> None:
    with ExitStack() as stack:
        refused = sentinels(stack, primary, tmp_path, SENTINELS[login])
        wait_for_errors(primary, 70)
        assert_names_nodes(primary, *refused).only("replication-auth")
        assert "Sentinel" in assert_names_nodes(primary).findings[0].evidence


def test_sentinels_that_refuse_each_other(primary: Server, tmp_path: Path) -> None:
    config = f"sentinel auth-pass shop {PASSWORD}\nrequirepass {PASSWORD}\nsentinel sentinel-pass wrong\n"
    with ExitStack() as stack:
        refused = sentinels(stack, primary, tmp_path, config)
        for sentinel in refused:
            wait_for_errors(sentinel, 120)
        run_fix(assert_names_nodes(*refused).findings[0], auth=PASSWORD)
        until(lambda: not doctor(*refused, password=PASSWORD).of("replication-auth"), seconds=60)


def test_keys_that_move_to_another_server(primary: Server, tmp_path: Path) -> None:
    with running(primary.binary, tmp_path / "source") as source:
        fill(source, 200_000, "'HSET', 'large', i, i")
        client = source.client()
        client.set("small", 1)

        def move(key: str, password: str | None) -> None:
            with suppress(redis.ResponseError):
                client.migrate("127.0.0.1", primary.port, key, 0, 30_000, True, True, password)

        with meanwhile(lambda: move("small", None), times=20):
            assert not blamed(doctor(primary, password=PASSWORD))
            assert not blamed(doctor(source))
        with meanwhile(lambda: move("large", PASSWORD), times=10):
            assert "application" not in doctor(source).only("slow-commands").fix


@pytest.mark.parametrize("with_tls", ["primary", "others"])
def test_nodes_that_differ_in_tls(any_binary: Binary, tmp_path: Path, with_tls: str) -> None:
    files, tls = tls_files(tmp_path, "127.0.0.1"), with_tls == "primary"
    others = "" if tls else f"{files}tls-replication yes\n"
    with ExitStack() as stack:
        primary = stack.enter_context(running(any_binary, tmp_path / "primary", files, tls=tls))
        stack.enter_context(
            running(any_binary, tmp_path / "r", f"{others}replicaof 127.0.0.1 {primary.port}\n")
        )
        sentinels(stack, primary, tmp_path, f"{others}sentinel down-after-milliseconds shop 1000\n")
        with patch("redkeep.observe.usage.survey._has_rare_events", return_value=True):  # forces two readings
            diagnosis = doctor(f"redis{'s' * tls}://127.0.0.1:{primary.port}", ca=tmp_path / "ca.crt")
        # An unread greeting of TLS does not show who has sent it.
        about = [f for f in diagnosis.findings if f.rule in ABOUT_APPLICATIONS]
        assert not [f.evidence for f in about if tls or "replica or Sentinel" not in f.fix]


def test_churn_of_an_application_beside_a_refused_replica(primary: Server, tmp_path: Path) -> None:
    with (
        running(primary.binary, tmp_path / "replica", f"replicaof 127.0.0.1 {primary.port}\n"),
        flooding(primary, "GET", "k", options=f"-c 10 -k 0 -a {PASSWORD}"),
    ):
        until(lambda: doctor(primary, password=PASSWORD).of("connection-churn"), seconds=60)
