"""Pruning with the real rclone. tests/unit/backup/test_retention.py has the cases, with a script in its place."""

from __future__ import annotations

from pathlib import Path

import pytest

from tests.live.servers import downloaded
from tests.unit.backup.host import DAY, HOUR, NOON, Host

pytestmark = pytest.mark.live


@pytest.mark.safety
def test_rclone_deletes_only_old_backups_and_chains_of_this_owner(tmp_path: Path) -> None:
    host = Host(tmp_path)
    for age in (0, HOUR, DAY):
        host.add_backup(NOON - age)
    host.add_backup(NOON - 9 * DAY, name="b-1", installation="f")
    host.add_chain(NOON - 9 * DAY, NOON - DAY)
    host.add_chain(NOON - 9 * DAY, NOON - 8 * DAY, "ffffffff.b-1")
    kept = host.stored()
    for age in (2 * DAY, 9 * DAY):
        host.add_backup(NOON - age)
    host.add_chain(NOON - 8 * DAY, NOON - 7 * DAY)
    code = f"export RCLONE_CONFIG_BACKUP_TYPE=alias RCLONE_CONFIG_BACKUP_REMOTE={host.store}; prune"
    assert host.run(code, now=NOON + 365 * DAY, RCLONE=downloaded("rclone")) == (0, "")
    assert host.stored() == kept
