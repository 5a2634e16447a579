"""A stream with a value of 16,378 bytes, between releases that lay it out differently."""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path

import pytest

from redkeep.model.engine.versions import Engine, Version
from tests.live.servers import Binary, downloaded, running, until
from tests.live.site import Site

pytestmark = [pytest.mark.live, pytest.mark.timeout(300)]

VALUE = b"x" * 16_378


def usual() -> Binary:
    return Binary(downloaded("valkey-9.0"), Engine("valkey", Version(9, 0, 3)))


def short() -> Binary:
    return Binary(downloaded("valkey"), Engine("valkey", Version(9, 1, 0)))


def fill(client) -> None:
    for number in range(
        600
    ):  # the value is on the second page, and in none of the nodes that MEMORY USAGE samples
        client.xadd("events", {"body": VALUE if number == 550 else "small"})


def has_value(client) -> bool:
    return [fields[b"body"] for _, fields in client.xrange("events")].count(VALUE) == 1


@pytest.fixture
def site(tmp_path: Path) -> Iterator[Site]:
    site = Site(tmp_path, "standalone", 1, engine=short())
    site.run.environment = {}  # with the usual HOME, the download cache has the servers already
    yield site
    site.destroy()


@pytest.mark.safety
def test_apply_refuses_a_release_that_would_crash_on_the_data(site: Site) -> None:
    site.engine = usual()
    site.write()
    site.apply()
    fill(site.client())
    site.engine = short()
    site.write()
    site.run("apply", "--yes", "--applications-ready").error(4, "16,378 bytes", "Valkey 9.1.3 or later")
    assert has_value(site.client())


@pytest.mark.safety
def test_a_file_of_another_release_is_loaded_and_copied(site: Site, tmp_path: Path) -> None:
    with running(usual(), tmp_path / "old") as old:
        fill(old.client())
        old.client().save()
    site.write()
    site.apply()
    command = ("rescue", "redis", "old/dump.rdb", "--into", "redkeep.yaml", "--yes")
    site.run(*command, "--server", str(short().path), "--work", "given").error(1, "16,378 bytes", "--server")
    site.run(*command).ok()
    assert has_value(site.client())


@pytest.mark.safety
def test_a_migration_copies_such_a_value(site: Site, tmp_path: Path) -> None:
    site.write()
    site.apply()
    with running(usual(), tmp_path / "old") as old:
        fill(old.client())
        said = site.run("migrate", f"127.0.0.1:{old.port}", "--yes").ok().transcript
        site.run("migrate", "--cut-over", "--yes", "--applications-ready").ok()
        assert has_value(site.client())
        assert "16,378" in said
        site.run("migrate", "--finish", "--yes", "--applications-ready").ok()


def test_no_cut_over_follows_a_later_snapshot_with_such_a_value(site: Site, tmp_path: Path) -> None:
    site.write()
    site.apply()
    with running(usual(), tmp_path / "old") as old:
        client, source = old.client(), f"redis://127.0.0.1:{old.port}"
        client.config_set("repl-backlog-size", "16kb")
        client.set("early", 1)
        site.run("migrate", source, "--yes").ok()
        with client.pipeline() as together:
            together.client_kill_filter(_type="replica")
            fill(together)
            together.set("beyond the backlog", bytes(1_000_000)).execute()
        until(lambda: client.info()["sync_full"] == 2)
        cut_over = ("migrate", "--cut-over", "--yes", "--applications-ready")
        site.run(*cut_over).error(4, "16,378 bytes", "migrate --cancel")
        site.run("migrate", "--cancel", "--yes").ok()
        site.run("migrate", source, "--yes").ok()
        site.run(*cut_over).ok()
        assert has_value(site.client())
        site.run("migrate", "--finish", "--yes", "--applications-ready").ok()


def test_a_backup_of_another_release_is_restored(site: Site, tmp_path: Path) -> None:
    (tmp_path / "old").mkdir()
    old = Site(tmp_path / "old", "standalone", 1, engine=usual())
    old.run.environment = {}
    old.write(f"backup: {{to: {tmp_path / 'store'}}}\n")
    site.write()
    site.apply()
    try:
        old.apply()
        fill(old.client())
        old.run("backup", "now").ok()
        command = ("restore", "--into", str(site.run.file), "--yes")
        old.run(*command).ok()
        assert has_value(site.client())
    finally:
        old.destroy()
