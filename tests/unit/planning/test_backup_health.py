"""The advice on overdue backups fits the hosts."""

import pytest

from redkeep.model.checkup import BackupTimes
from redkeep.planning.health.backups import backup_conditions


@pytest.mark.parametrize(("journal", "advice"), [(True, "journalctl"), (False, "explain backup-overdue")])
def test_only_hosts_with_systemd_are_sent_to_the_journal(journal, advice):
    times = BackupTimes(snapshot=10_000, writes=1, journal=journal)
    (overdue,) = [c for c in backup_conditions(times, 3600, 10_000, "shop") if c.answer != "yes"]
    assert advice in overdue.text
