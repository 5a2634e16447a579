"""Two computers operate one deployment: each has the deployment file, and the hosts store the passwords and the CA."""

from __future__ import annotations

import shutil
from collections.abc import Iterator
from pathlib import Path

import pytest
import redis

from tests.cli import Redkeep
from tests.live.servers import available
from tests.live.site import CLIENTS, Site

pytestmark = [
    pytest.mark.live,
    pytest.mark.skipif(not any(b.engine.tls for b in available()), reason="no server with TLS here"),
]


class Computer(Redkeep):
    def run_actions(self, *command: str) -> list[str]:
        result = self(*command, "--yes", "--json").ok().json
        assert result["verified"]["ok"], result
        return [step["action"] for step in result["steps"]]


@pytest.fixture
def site(tmp_path: Path) -> Iterator[Site]:
    (tmp_path / "first").mkdir()
    tls_binary = next(b for b in available() if b.engine.tls)
    deployed = Site(tmp_path / "first", "standalone", 2, engine=tls_binary)
    deployed.write("replicas: 1\ntls: true\naccept_risk: true\n")
    deployed.apply()
    yield deployed
    deployed.destroy()


def new_computer(site: Site, name: str) -> Computer:
    folder = site.run.folder.parent / name
    folder.mkdir()
    shutil.copy(site.run.folder / "redkeep.yaml", folder)
    return Computer(folder, environment=site.run.environment, timeout=300)


def test_a_second_computer_needs_the_deployment_file_only(site: Site) -> None:
    first = Computer(site.run.folder, environment=site.run.environment, timeout=300)
    second = new_computer(site, "second")
    ca = site.run.folder.parent / "application-ca.crt"
    shutil.copy(site.run.folder / ".redkeep" / site.name / "pki/ca.crt", ca)
    application = CLIENTS.Redis(port=site.port, password=site.password(), ssl=True, ssl_ca_certs=str(ca))

    assert second("status", "--json").ok().json["state"] == "ok"
    second("plan").ok()
    second("check").ok()
    assert list(second.folder.iterdir()) == [second.folder / "redkeep.yaml"], (
        "read-only commands write no files"
    )
    assert second.run_actions("apply") == []
    assert second("url", "--reveal", "--json").ok().json["password"] == site.password()
    assert second("cli", "PING").ok().stdout == "PONG\n"
    assert "role:slave" in second("cli", f"local:{site.port + 1}", "INFO", "replication").ok().stdout

    assert second.run_actions("rotate", "admin")
    assert first("status", "--json").ok().json["state"] == "ok", (
        "status must work with outdated local passwords"
    )
    assert first.run_actions("apply") == []
    assert first.run_actions("rotate", "replication")
    assert second.run_actions("apply") == []

    shutil.rmtree(first.folder / ".redkeep")
    assert first.run_actions("apply") == []
    assert application.set("k", "v"), "the application's password and CA file must still work"
    with CLIENTS.Redis(port=site.port, password=site.password(), ssl=True, ssl_ca_certs=str(ca)) as fresh:
        assert fresh.get("k") == b"v"


def test_computer_with_outdated_local_state_does_not_restore_old_passwords(site: Site) -> None:
    """Regression: the computer wrote back its old CA and passwords, and broke replication."""
    first = Computer(site.run.folder, environment=site.run.environment, timeout=300)
    second = new_computer(site, "second")
    old_password = site.password()
    second.run_actions("rotate", "app")
    second.run_actions("rotate", "app", "--finish", "--applications-ready")
    assert first.run_actions("apply") == []
    with pytest.raises(redis.AuthenticationError):
        CLIENTS.Redis(port=site.port, password=old_password, ssl=True, ssl_cert_reqs="none").ping()
    assert site.password() != old_password


@pytest.mark.safety
def test_older_deployment_file_removes_no_node_without_the_remove_option(site: Site) -> None:
    """Regression: ``apply`` with the older file removed a newer shard and its host after a single confirmation."""
    outdated = new_computer(site, "old")
    site.write("replicas: 2\ntls: true\naccept_risk: true\n")
    added_port = site.port + 2
    assert site.apply()
    refused = outdated("apply", "--yes")
    refused.error(4, f"local:{added_port}", "older copy", "--remove local")
    assert not refused.stdout, "the plan of an older file is not shown"
    assert site.apply() == []
    site.write("replicas: 1\ntls: true\naccept_risk: true\n")
    assert site.apply(), "--yes is enough on the computer that added the replica"
    assert outdated.run_actions("apply") == []


def test_apply_keeps_acl_users_that_redkeep_did_not_create(tmp_path: Path) -> None:
    """Regression: ``apply`` deleted these users, and every exporter reported its server as down."""
    site = Site(tmp_path, "standalone", 2)
    site.write("replicas: 0\naccept_risk: true\n")
    site.apply()
    try:
        site.admin(site.port).execute_command(
            "ACL", "SETUSER", "exporter", "on", ">secret", "-@all", "+info", "+ping"
        )
        assert [step["action"] for step in site.apply()] == ["write-files"], (
            "the user is saved for the next start"
        )
        assert site.apply() == []
        site.run("restart", "--yes").ok()
        assert redis.Redis(port=site.port, username="exporter", password="secret").info()
        site.write("replicas: 1\naccept_risk: true\n")
        site.apply()
        assert redis.Redis(port=site.port + 1, username="exporter", password="secret").info()
        assert site.apply() == []
    finally:
        site.destroy()
