"""``status``, ``check`` and ``watch --once`` name the real cause, and what they print ends the trouble."""

from __future__ import annotations

import socket
import subprocess
from collections.abc import Iterator
from typing import Any

import pytest

from tests.live.failover.test_recovery import Power
from tests.live.health.test_health import assert_healthy, data_folder, deployed, ill, send
from tests.live.servers import available, until
from tests.live.site import Site

pytestmark = [pytest.mark.live, pytest.mark.timeout(600)]


@pytest.fixture(scope="module")
def site(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Site]:
    yield from deployed(tmp_path_factory.mktemp("causes"), available()[-1], "sentinel", 3, "replicas: 2\n")


@pytest.fixture(scope="module")
def single(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Site]:
    text = "replicas: 0\npersistence: rdb+aof\naccept_risk: true\nsettings: {stop-writes-on-bgsave-error: 'yes'}\n"
    yield from deployed(tmp_path_factory.mktemp("causes"), available()[-1], "standalone", 1, text)


def printed(site: Site, *command: str) -> str:
    """Returns the output of a command that reports a problem, without its line breaks."""
    result = site.run(*command)
    print(result.transcript)
    assert result.status == 3
    return " ".join(result.stdout.split())


def finding(site: Site, rule: str) -> Any:
    return next((f for f in site.run("check", "--json").json["findings"] if f["rule"] == rule), None)


@pytest.mark.parametrize("by", ["apply", "check"])
def test_writes_return_after_a_failed_snapshot(single: Site, by: str) -> None:
    snapshot, server = data_folder(single, single.port) / "dump.rdb", single.admin(single.port)
    snapshot.unlink(missing_ok=True)
    snapshot.mkdir()
    server.bgsave()
    until(lambda: server.info()["rdb_last_bgsave_status"] == "err", what="the failed snapshot")
    if by == "apply":
        snapshot.rmdir()
        single.apply()
    else:
        watched = printed(single, "watch", "--once")
        assert "cannot save its data to disk" in watched
        assert "What to do: redkeep check" in watched
        _, move, save = finding(single, "persistence-failing")["fix"].split("\n")
        assert save.endswith("BGSAVE SCHEDULE")
        subprocess.run(move, shell=True, check=True)
        single.run(*save.split()[1:]).ok()
        until(lambda: server.info()["rdb_last_bgsave_status"] == "ok", what="the snapshot")
    assert single.client().set("key", "value")


def test_check_quotes_the_log_of_a_server_whose_port_is_taken(single: Site) -> None:
    power = Power(single, single.port)
    power.off()
    with socket.socket() as other:
        other.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)

        def bound() -> bool:
            try:
                other.bind(("127.0.0.1", single.port))
            except OSError:
                return False
            other.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 0)  # or the server could share the port
            return True

        until(bound, what="the free port")
        power.on()
        failed = until(lambda: finding(single, "start-failed"), seconds=60, what="start-failed")
        assert "Address already in use" in failed["evidence"]
        assert "nothing listens there" not in printed(single, "check")
    until(lambda: single.run("status").status == 0, seconds=60, what="the start")


def test_a_wrong_password_of_the_sentinels_is_the_first_error(site: Site) -> None:
    send(site, site.sentinels, "SENTINEL SET NAME auth-pass wrong")
    until(lambda: finding(site, "no-eligible-replica"), seconds=90, what="replicas that seem down")
    text = printed(site, "check")
    assert "ERRORS replication-auth" in text
    assert "redkeep apply" in text
    assert "firewall" not in text
    assert " 1 error" in text
    site.apply()
    assert_healthy(site)


def test_sentinels_that_rename_the_role_change_cannot_fail_over(site: Site) -> None:
    send(site, site.sentinels, "SENTINEL SET NAME rename-command SLAVEOF X rename-command REPLICAOF X")
    assert ill(site, "failover", "rename-command")["command"] == "redkeep apply"
    assert site.run("apply", "--yes", "--json").ok().json["health"]["state"] == "ok"


def test_more_required_replicas_than_there_are_is_not_blamed_on_stopped_replicas(site: Site) -> None:
    send(site, site.servers, "CONFIG SET min-replicas-to-write 3")
    restore = "To restore min-replicas-to-write: redkeep apply"
    for command, advice in (("status", restore), ("check", "Next: redkeep apply"), ("watch --once", restore)):
        text = printed(site, *command.split())
        assert "needs 3 replicas, has 2" in text
        assert advice in text
        assert "To start" not in text
        assert "missing replicas" not in text
    site.apply()
    assert_healthy(site)
