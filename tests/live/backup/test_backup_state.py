"""Redkeep reads the state of backups, and does not assume it: a changed store, full disks, no scheduler, a reshard."""

from __future__ import annotations

import os
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path

import pytest

from tests.live.backup.test_backup import deployment_folder, run_backup_script
from tests.live.backup.test_backup_owners import (
    NewSite,
    new_site,
    restored,
    scheduled_snapshot,
    store,
    store_writes,
    write,
)
from tests.live.backup.test_backup_writes import timestamp, upload_writes
from tests.live.site import Site

pytestmark = [pytest.mark.live, pytest.mark.timeout(1500)]  # backups run with low priority
needs_root = pytest.mark.skipif(os.geteuid() != 0, reason="mounts a small file system")

__all__ = ["new_site", "store"]


@contextmanager
def small_disk(folder: Path, megabytes: int) -> Iterator[None]:
    folder.mkdir(parents=True, exist_ok=True)
    subprocess.run(["mount", "-t", "tmpfs", "-o", f"size={megabytes}m", "none", folder], check=True)
    try:
        yield
    finally:
        subprocess.run(["umount", "--lazy", folder], check=True)


@contextmanager
def full(folder: Path) -> Iterator[None]:
    with suppress(OSError), (folder / "filler").open("wb", buffering=0) as file:
        while True:
            file.write(bytes(4096))
    yield
    (folder / "filler").unlink()


def rules(site: Site) -> set[str]:
    return {finding["rule"] for finding in site.run("check", "--json").json["findings"]}


@pytest.mark.skipif(Path("/run/systemd/system").is_dir(), reason="needs a machine without systemd")
def test_a_schedule_that_nothing_runs_is_not_ok_and_a_manual_backup_counts(new_site: NewSite) -> None:
    site = new_site()
    site.apply()
    assert site.run("status", "--json").json["state"] != "ok"
    assert "backup-overdue" in rules(site)
    site.run("backup", "now").ok()
    status = site.run("status").text
    assert "Backup: verified" in status
    assert "systemd is not in use" in status
    assert {"backup-overdue", "deployment-degraded"} & rules(site) == {"deployment-degraded"}
    scheduled_snapshot(site)  # as cron would
    assert site.run("status", "--json").json["health"]["backups"] == "yes"


def test_a_manual_backup_counts_after_an_overdue_scheduled_one(new_site: NewSite) -> None:
    site = new_site()
    site.apply()
    scheduled_snapshot(site)
    (deployment_folder(site) / "backup/proved").write_text("1000000000")
    assert "backup-overdue" in rules(site)
    site.run("backup", "now").ok()
    assert "backup-overdue" not in rules(site)


@pytest.mark.parametrize("change", ["store", "key"])
def test_another_store_or_key_is_a_step_and_begins_a_new_chain(
    new_site: NewSite, store: Path, change: str
) -> None:
    site = new_site()
    site.apply()
    store_writes(site, write(site, order=1))
    scheduled_snapshot(site)
    if change == "store":
        site.write(f"backup: {{to: {store}-2, every: 7d}}\n")
    else:
        site.run.environment = {"REDKEEP_BACKUP_KEY": "another-key"}
        site.run("backup", "key", "--replace", "--yes").ok()
    steps = site.apply()
    status = site.run("status").stdout
    second = write(site, order=2)
    store_writes(site, second)
    write(site, order=3)
    assert restored(site, "--at", timestamp(second)) == {"order": 2}
    assert steps
    assert "none is verified yet" in status
    scheduled_snapshot(site)
    assert restored(site) == {"order": 2}


@needs_root
def test_a_store_that_was_full_works_again(new_site: NewSite, store: Path) -> None:
    with small_disk(store / "shop", 2):
        site = new_site()
        site.apply()
        first = write(site, order=1)
        store_writes(site, first)
        site.run("backup", "now").ok()
        with full(store / "shop"):
            second = write(site, order=2)
            assert run_backup_script(site, "writes").returncode
            assert run_backup_script(site, "due").returncode
            site.run("backup", "verify")  # must not leave an empty proof
        store_writes(site, second)
        assert restored(site, "--at", timestamp(second)) == {"order": 2}
        assert restored(site) == {"order": 1}
        assert not [
            path for path in (store / "shop").rglob("*") if path.is_file() and not path.stat().st_size
        ]


def test_empty_and_cut_files_in_the_store_are_ignored_and_repaired(new_site: NewSite, store: Path) -> None:
    site = new_site()
    site.apply()
    first = write(site, order=1)
    store_writes(site, first)
    (piece,) = (p for p in store.glob("shop/chains/*/*/0-*") if not p.name.startswith("0-0-"))
    leftovers = [piece.with_name(f"0-{size}999-{first}.aof.gz.bin") for size in (0, 40, 60)]
    for leftover, size in zip(leftovers, (0, 40, 60), strict=True):
        leftover.write_bytes(piece.read_bytes()[:size])
    leftovers.pop().rename(piece)
    upload_writes(site)
    assert restored(site, "--at", timestamp(first)) == {"order": 1}
    assert not any(path.exists() for path in leftovers)
    next(store.glob("shop/chains/*/*/base.rdb.gz.bin")).write_bytes(b"")
    assert restored(site, "--at", timestamp(first)) == {"order": 1}


@needs_root
def test_backup_now_works_and_counts_on_a_full_disk(new_site: NewSite) -> None:
    site = new_site()
    base = Path("/var/lib/redkeep", site.name)
    try:
        with small_disk(base, 400):
            site.apply()
            write(site, order=1)
            (base / "tmp").mkdir()
            with full(base):
                result = site.run("backup", "now", "--json", env={"TMPDIR": str(base / "tmp")})
                status = site.run("status").stdout
            site.run("destroy", "--yes", "--delete-data")  # stops the server, but cannot delete a mount point
    finally:
        base.rmdir()
    assert result.ok().json["keys"] == 1
    assert "Backup: verified" in status


def test_a_mistyped_key_and_a_missing_directory_are_named_as_such(new_site: NewSite, store: Path) -> None:
    site = new_site()
    site.apply()
    write(site, order=1)
    backup = site.run("backup", "now", "--json").ok().json["id"]
    mistyped = {"REDKEEP_BACKUP_KEY": site.password("backup")[:-1]}
    assert "--replace" not in site.run("backup", "rehearse", env=mistyped).error(2, "opens no backup")[2]
    site.run("backup", "key", "--replace", env=mistyped).error(4, "opens none")
    store.rename(f"{store}.away")
    for command in (("restore", "--yes"), ("backup", "now"), ("backup", "list")):
        site.run(*command).error(1, "directory of the backups is gone")
    assert run_backup_script(site, "due").returncode
    assert not store.exists()
    Path(f"{store}.away").rename(store)
    assert restored(site, backup) == {"order": 1}
