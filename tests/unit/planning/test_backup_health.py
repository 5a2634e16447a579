"""The advice on overdue backups fits the hosts."""

import pytest

from redkeep.model.checkup import BackupTimes
from redkeep.planning.health.backups import backup_conditions
from redkeep.run.health.backuptimes import stored_until


@pytest.mark.parametrize(("journal", "advice"), [(True, "journalctl"), (False, "explain backup-overdue")])
def test_only_hosts_with_systemd_are_sent_to_the_journal(journal, advice):
    times = BackupTimes(snapshot=10_000, writes=1, journal=journal)
    (overdue,) = [c for c in backup_conditions(times, 3600, 10_000, "shop") if c.answer != "yes"]
    assert advice in overdue.text


def test_all_problems_of_a_server_that_is_ahead_advise_its_restart():
    times = BackupTimes(snapshot=10_000, writes=1, problem="a: its clock was ahead", node_ahead="a:6379")
    problems = [c for c in backup_conditions(times, 3600, 10_000, "shop") if c.answer != "yes"]
    assert ["restart a:6379" in c.text for c in problems] == [True, True]


def test_the_newest_chain_of_the_worst_shard_counts():
    assert stored_until([(90, "0-99"), (10, "100-16383"), (50, "100-16383")]) == 50
    assert stored_until([(90, "0-99"), (90, "damaged"), (90, "")]) is None


def test_no_record_of_a_backup_means_unknown_while_a_host_is_off():
    (problem,) = [c for c in backup_conditions(BackupTimes(0, is_complete=False), 60, 9000, "shop") if c.text]
    assert (problem.answer, "verified yet" in problem.text) == ("unknown", False)
