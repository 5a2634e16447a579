"""Changes that would lock out applications show a warning and need ``--applications-ready``."""

from __future__ import annotations

import json
from pathlib import Path

import pytest
import redis

from tests.live.servers import available
from tests.live.site import TlsSite

pytestmark = [
    pytest.mark.live,
    pytest.mark.skipif(not any(b.engine.tls for b in available()), reason="no server with TLS here"),
]


def assert_needs_approval(site: TlsSite, warning: str, *command: str) -> None:
    """Asserts that the command fails with this warning with ``--yes`` alone, and works with ``--applications-ready``."""
    site.run(*command, "--yes").error(4, warning, "--applications-ready")
    site.run(*command, "--yes", "--applications-ready").ok()


def test_yes_alone_does_not_lock_applications_out(tmp_path: Path) -> None:
    site = TlsSite(tmp_path, "standalone", 2, next(b for b in available() if b.engine.tls))
    base_yaml = "replicas: 1\ntls: true\naccept_risk: true\n"
    site.write(base_yaml)
    site.apply()
    try:
        site.write(base_yaml + "auth: none\nallow_from: [127.0.0.1]\n")
        password = site.password()
        assert_needs_approval(site, "must not send a password", "apply")
        with pytest.raises(redis.AuthenticationError, match="without any password configured"):
            site.application().execute_command("AUTH", password)  # as libraries send it if no user is set
        site.write(base_yaml)
        assert site.run("plan", "--json").ok().json["applications"] == [
            "applications must send the password: redkeep url --reveal"
        ]
        assert_needs_approval(site, "must send the password", "apply")

        old_primary = f"local:{site.port}"
        assert_needs_approval(site, f"not to {old_primary}", "switchover", old_primary)
        back = site.run("switchover", "--to", old_primary, "--yes").ok()  # naming the new primary is enough
        assert "applications must write to" in back.stderr
        assert site.admin(site.port).info("replication")["role"] == "master"

        # early versions did not store the CA in secrets.json
        (site.pki / "ca.crt").unlink()
        (site.pki / "ca.key").unlink()
        secrets_file = Path(site.admin(site.port).config_get("dir")["dir"]).parents[1] / "secrets.json"
        secrets_file.write_text(json.dumps(json.loads(secrets_file.read_text()) | {"authority": {}}))
        assert_needs_approval(site, "applications need the new CA file", "apply")
        assert site.application().ping()
        assert site.apply() == []
    finally:
        site.destroy()
