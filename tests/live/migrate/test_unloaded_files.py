"""The old server's snapshot has keys that it has not loaded."""

import time

import pytest

from tests.live.migrate.test_guards import OLD, attempt, fill
from tests.live.migrate.test_migrate import migrate
from tests.live.servers import running

pytestmark = [pytest.mark.live, pytest.mark.timeout(600)]


@pytest.mark.safety
def test_a_sync_does_not_destroy_a_snapshot_that_was_not_loaded(empty, tmp_path):
    with running(OLD, tmp_path) as old:
        fill(old, 1000).save()
    snapshot = (tmp_path / "dump.rdb").read_bytes()
    time.sleep(1.1)  # a server reports its uptime in whole seconds
    with running(OLD, tmp_path, "appendonly yes\nrepl-diskless-sync no\n") as old:
        old.client().set("only", 1)
        text = " ".join(attempt(empty, f"127.0.0.1:{old.port}").ok().text.split())
        (kept,) = tmp_path.glob("before-migration-*/dump.rdb")
        assert kept.read_bytes() == snapshot != (tmp_path / "dump.rdb").read_bytes()
        assert "has not loaded dump.rdb" in text
        assert str(kept.parent) in text
        assert "All 1 keys" not in text
        assert migrate(empty, "--cancel")["unloaded_files"] == ["dump.rdb"]
