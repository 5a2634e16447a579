"""Building the list of backups from receipts: the small files in the store that describe each snapshot."""

from __future__ import annotations

from datetime import datetime
from typing import Any

from redkeep.backup.backups import complete_backups


def stored_records(
    id_: str, name: str, slots: str, keys: int = 5, kind: str = "timer", installation: str = "a"
) -> list[dict[str, Any]]:
    """Returns a receipt and its verification record."""
    identity = {"id": id_, "name": name}
    time = datetime.strptime(f"{id_}Z", "%Y%m%d-%H%M%S%z").isoformat()
    receipt = {"kind": kind, "slots": slots, "time": time, "seconds": 1}
    return [
        identity | receipt | {"bytes": 9, "sha256": "00", "installation": installation},
        identity | {"proved": "2026-12-22T10:00:09Z", "keys": keys},
    ]


def test_backup_is_not_verified_if_two_nodes_stored_the_same_slot() -> None:
    shards = stored_records("20251222-100000", "a11-7000", "0-8000") + stored_records(
        "20251222-100000", "a12-7000", "8001-16383"
    )
    (complete,) = complete_backups(shards)
    assert complete.keys == 10
    (overlapping,) = complete_backups([*shards, *stored_records("20251222-100000", "a13-7000", "8000")])
    assert (overlapping.verified, overlapping.has_duplicate_slots) == (False, True)
    assert not complete_backups(stored_records("20251222-100000", "a11-7000", "0-8000,8002-16383"))


def test_new_hosts_do_not_complete_a_backup_of_lost_hosts() -> None:
    lost = stored_records("20251222-100000", "a11-7000", "0-8000")
    assert not complete_backups(
        lost + stored_records("20251222-100000", "a22-7000", "8001-16383", keys=0, installation="b")
    )


def test_default_backup_is_not_empty_not_made_by_a_restore_and_not_from_the_future() -> None:
    listed = complete_backups(
        [
            *stored_records("20251222-100000", "a11-7000", "all"),
            *stored_records("20251222-110000", "a11-7000", "all", kind="restore"),
            *stored_records("20251222-120000", "a11-7000", "all", keys=0),
            *stored_records("29991222-120000", "a11-7000", "all"),  # a host's clock was ahead
        ]
    )
    assert [b.id for b in listed if b.can_be_default] == ["20251222-100000"]


def test_invalid_files_in_the_store_do_not_hide_valid_backups() -> None:
    invalid = [
        {},
        {"id": "20251222-110000", "name": "a11-7000"},
        *stored_records("20251222-120000", "a11-7000", "x"),
    ]
    assert [
        b.id for b in complete_backups([*invalid, *stored_records("20251222-100000", "a11-7000", "all")])
    ] == ["20251222-100000"]
