"""Backup retention, tested with the real script and rclone on fake backups. A receipt describes a snapshot."""

from __future__ import annotations

import json
import subprocess
from collections.abc import Sequence
from datetime import UTC, datetime, timedelta
from pathlib import Path

import pytest

from redkeep.hostscripts import script as script_text
from tests.live.servers import downloaded

pytestmark = pytest.mark.live

HOUR = timedelta(hours=1)
NOW = datetime.now(UTC).replace(minute=0, second=0, microsecond=0)


def prune(
    folder: Path,
    backups: dict[datetime, bool],
    incomplete: Sequence[datetime] = (),
    deleted: Sequence[datetime] = (),
    newer: Sequence[datetime] = (),
    taken=None,
) -> set[datetime]:
    """Returns the backups that remain when two hourly, two daily and one weekly backup are kept.

    ``backups`` maps each time to whether the backup is verified. ``incomplete`` backups lack all files of the second
    shard. ``deleted`` backups lack only the snapshot file of the second shard. ``newer`` backups have a newer format.
    """
    store, script = folder / "store", folder / "bin" / "backup"
    by_name = {f"{time:%Y%m%d-%H%M%S}": time for time in backups}
    for name, time in by_name.items():
        (store / name).mkdir(parents=True, exist_ok=True)
        for part, slots in {"a-6379": "0-99,200-16383", "b-6379": "100-199"}.items():
            identity = {"id": name, "name": part}
            if part == "b-6379" and time in incomplete:
                continue
            receipt = {
                **identity,
                "slots": slots,
                "time": f"{(taken or {}).get(time, time):%Y-%m-%dT%H:%M:%SZ}",
                "sha256": "0",
                "installation": "1",
            }
            receipt |= {"version": 2} if time in newer else {}
            (store / name / f"{part}.json").write_text(json.dumps(receipt) + "\n")
            if time not in deleted or part == "a-6379":
                (store / name / f"{part}.rdb.gz").touch()
            if backups[time] or part == "a-6379":
                (store / name / f"{part}.proof.json").write_text(json.dumps({**identity, "keys": 5}) + "\n")
    for path in (script.parent, folder / "backup"):
        path.mkdir()
    script.write_text(script_text("backup"))
    (folder / "backup" / "settings").write_text(
        f"RCLONE={downloaded('rclone')}\nBACKUP_KEY=key\nINSTALLATION=1\nEVERY=3600\n"
        "KEEP_HOURLY=2\nKEEP_DAILY=2\nKEEP_WEEKLY=1\n"
        f"export RCLONE_CONFIG_BACKUP_TYPE=alias RCLONE_CONFIG_BACKUP_REMOTE={store}\n"
    )
    subprocess.run(["bash", script, "prune"], check=True, timeout=400)
    return {by_name[path.name] for path in store.iterdir() if path.name in by_name}


def test_write_logs_that_reach_into_retained_days_are_kept(tmp_path: Path) -> None:
    """Two days are kept. A chain is a continuous log of writes; the oldest one ended yesterday."""
    chains = tmp_path / "store/chains/a-6379"
    for begun, ended in ((9, 1), (8, 7), (4, 3), (1, 0)):
        folder = chains / f"{NOW - timedelta(days=begun):%Y%m%d-%H%M%S}"
        folder.mkdir(parents=True)
        (folder / f"0-9-{(NOW - timedelta(days=ended)).timestamp():.0f}.aof.gz").touch()
        (folder / "chain.json").write_text(json.dumps({"installation": "1"}) + "\n")
    prune(tmp_path, {NOW: True})
    assert sorted(
        int((NOW - datetime.strptime(f"{p.name}Z", "%Y%m%d-%H%M%S%z")).days) for p in chains.iterdir()
    ) == [1, 9]


def test_newest_backup_of_each_hour_day_and_week_is_kept(tmp_path: Path) -> None:
    days = [NOW - timedelta(days=n) for n in range(1, 20)]
    manual = NOW - 5 * HOUR + timedelta(minutes=7)
    remaining = prune(tmp_path, dict.fromkeys([NOW, NOW - HOUR, NOW - 2 * HOUR, manual, *days], True))
    yesterday = max(t for t in (NOW - HOUR, NOW - 2 * HOUR, manual, *days) if t.date() < NOW.date())
    assert remaining == {NOW, NOW - HOUR, manual, yesterday}


@pytest.mark.safety
def test_last_verified_backup_is_always_kept(tmp_path: Path) -> None:
    old, unverified = NOW - timedelta(days=90), [NOW - n * 24 * HOUR for n in range(3)]
    assert prune(tmp_path, {old: True, **dict.fromkeys(unverified, False)}) == {old, *unverified}


def test_backup_whose_snapshot_was_deleted_does_not_replace_an_older_one(tmp_path: Path) -> None:
    old = NOW - timedelta(days=90)
    assert prune(tmp_path, {old: True, NOW: True}, deleted=[NOW]) == {old, NOW}
    assert int((tmp_path / "backup/proved").read_text()) == old.timestamp()


@pytest.mark.safety
def test_scheduled_backup_that_follows_a_manual_one_of_its_hour_stays(tmp_path):
    scheduled = NOW - HOUR
    manual, taken = scheduled + timedelta(minutes=37), {scheduled: scheduled + timedelta(minutes=40)}
    assert prune(tmp_path, {scheduled: True, manual: True}, taken=taken) == {scheduled, manual}


def test_backup_dated_in_the_future_does_not_count_as_the_last_verified_one(tmp_path: Path) -> None:
    old, ahead = NOW - timedelta(days=9), NOW + timedelta(days=300)
    assert prune(tmp_path, {ahead: True, old: True}) == {old, ahead}
    assert int((tmp_path / "backup/proved").read_text()) == old.timestamp()


def test_unverified_backups_are_deleted_after_a_newer_one_is_verified(tmp_path: Path) -> None:
    interrupted = tmp_path / "store" / f"{NOW - timedelta(days=2):%Y%m%d-%H%M%S}"
    interrupted.mkdir(parents=True)
    (interrupted / "1.a-6379.rdb.gz").touch()
    remaining = prune(tmp_path, {NOW: True, NOW - HOUR: False, NOW - timedelta(days=3): False})
    assert remaining == {NOW, NOW - HOUR}
    assert not interrupted.exists()


def test_files_of_other_owners_are_kept_and_replace_no_backup(tmp_path: Path) -> None:
    """The other owner has a newer backup, and one in the same folder as an old backup of this owner."""
    days = [NOW - timedelta(days=n) for n in (10, 20, 30)]
    files = {"chains/b-1/20200101-000000/chain.json": {"installation": "2"}}
    for id_ in (f"{time:%Y%m%d-%H%M%S}" for time in (NOW, days[2])):
        identity = {"id": id_, "name": "c-6379"}
        files[f"{id_}/c-6379.json"] = {**identity, "slots": "all", "sha256": "0", "installation": "2"}
        files[f"{id_}/c-6379.proof.json"] = {**identity, "keys": 1}
        files[f"{id_}/c-6379.rdb.gz"] = files[f"{id_}/22222222.a-6379.rdb.gz"] = {}
    for path, document in files.items():
        (tmp_path / "store" / path).parent.mkdir(parents=True, exist_ok=True)
        (tmp_path / "store" / path).write_text(json.dumps(document) + "\n")
    prune(tmp_path, dict.fromkeys(days, True))
    assert [path for path in files if not (tmp_path / "store" / path).exists()] == []
    kept = [time for time in days if (tmp_path / f"store/{time:%Y%m%d-%H%M%S}/a-6379.rdb.gz").exists()]
    assert kept == days[:2]


def test_incomplete_backups_do_not_replace_older_ones(tmp_path: Path) -> None:
    old, incomplete = NOW - timedelta(days=90), [NOW - n * 24 * HOUR for n in range(3)]
    assert prune(tmp_path, {old: True, **dict.fromkeys(incomplete, True)}, incomplete) == {old, *incomplete}


def test_backups_with_a_newer_format_are_kept_and_replace_no_other(tmp_path: Path) -> None:
    days = [NOW - timedelta(days=n) for n in (0, 10, 20, 30, 40, 50)]
    chains = {}
    for version in (1, 2):
        folder = chains[version] = tmp_path / f"store/chains/a-6379/{days[version]:%Y%m%d-%H%M%S}"
        folder.mkdir(parents=True)
        (folder / "chain.json").write_text(json.dumps({"installation": "1", "version": version}) + "\n")
    remaining = prune(tmp_path, dict.fromkeys(days, True), newer=[days[0], days[1], days[5]])
    assert remaining == set(days) - {days[4]}
    assert [version for version, folder in chains.items() if folder.exists()] == [2]


def test_backup_with_a_damaged_receipt_is_kept_and_named(tmp_path: Path) -> None:
    receipt = tmp_path / "store/20200101-000000/a-6379.json"
    receipt.parent.mkdir(parents=True)
    receipt.write_text('{"id": "2020')
    prune(tmp_path, {NOW: True})
    listed = subprocess.check_output(["bash", tmp_path / "bin/backup", "list"], text=True, timeout=60)
    assert {"unreadable": "20200101-000000/a-6379.json"} in map(json.loads, listed.splitlines())
