"""The snapshot leaves Valkey in the newest RDB version: with TLS, and through the server's disk."""

from __future__ import annotations

from pathlib import Path

import pytest

from tests.live.servers import available
from tests.live.site import TlsSite

pytestmark = [pytest.mark.live, pytest.mark.timeout(300)]


def test_hash_whose_field_expires_is_backed_up_and_restored(tmp_path: Path) -> None:
    site = TlsSite(tmp_path, "standalone", 1, engine=available()[-1])
    site.write(f"backup: {{to: '{tmp_path}/store'}}\ntls: true\n")
    (tmp_path / "store").mkdir()
    try:
        site.apply()
        admin = site.admin(site.port)
        admin.hset("session", "token", "v")
        admin.execute_command("HPEXPIREAT", "session", 4_000_000_000_000, "FIELDS", 1, "token")
        backup = site.run("backup", "now", "--json").ok().json
        assert (backup["keys"], backup["verified"]) == (1, True)
        admin.hset("session", "token", "later")
        admin.config_set("repl-diskless-sync", "no")  # for the backup that the restore takes first
        site.run("restore", backup["id"], "--yes").ok()
        assert admin.hget("session", "token") == "v"
        assert admin.execute_command("HPEXPIRETIME", "session", "FIELDS", 1, "token") == [4_000_000_000_000]
    finally:
        site.destroy()
