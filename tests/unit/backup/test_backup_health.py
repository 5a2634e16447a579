"""The advice on overdue backups fits the hosts."""

from types import SimpleNamespace as Stub
from unittest.mock import AsyncMock

import pytest

from redkeep.model.doctor.checkup import BackupTimes
from redkeep.planning.health.backups import backup_conditions
from redkeep.run.health.backuptimes import backup_times, stored_until


@pytest.mark.parametrize(("journal", "advice"), [(True, "journalctl"), (False, "explain backup-overdue")])
def test_only_hosts_with_systemd_are_sent_to_the_journal(journal, advice):
    times = BackupTimes(snapshot=10_000, writes=1, journal=journal)
    (overdue,) = [c for c in backup_conditions(times, 3600, 10_000, "shop") if c.answer != "yes"]
    assert advice in overdue.text


def test_all_problems_of_a_server_that_is_ahead_advise_its_restart():
    times = BackupTimes(snapshot=10_000, writes=1, problem="a: its clock was ahead", node_ahead="a:6379")
    problems = [c for c in backup_conditions(times, 3600, 10_000, "shop") if c.answer != "yes"]
    assert ["restart a:6379" in c.text for c in problems] == [True, True]


async def recorded(record):
    """Returns the failed conditions for one host's records. Its server's run ID is "new"."""
    host = Stub(ahead=Stub(take=AsyncMock(return_value={"proved": "1", "stores-writes": "yes"} | record)))
    deployment = Stub(
        fleet=Stub(reachable_hosts={"a": host}),
        spec=Stub(backup=Stub(every=3600, to="/store")),
        layout=Stub(base="/base"),
        secrets_file=Stub(passwords={}),
        edit=Stub(waits=False),
        systemd=True,
    )
    observed = Stub(facts={}, hosts={"a": None}, views={"a:6379": Stub(run_id="new")})
    times = await backup_times(deployment, Stub(observed=observed, desired=Stub(servers=[Stub(host="a")])))
    return [c for c in backup_conditions(times, 3600, 10_000, "shop") if c.answer != "yes"]


AHEAD = "the clock of a was ahead; a:6379 writes wrong timestamps until 2027-01-14 18:00:00+00:00, or until it restarts"


@pytest.mark.parametrize(
    ("problem", "process", "advised"),
    [
        (AHEAD, "9999999999 new", True),
        (AHEAD, "", True),
        (AHEAD, "9999999999 old", False),
        (AHEAD, "1700000000 new", False),
        ("the clock of a was ahead; a:6379 writes a new base first", "1700000000 new", False),
    ],
)
async def test_a_restart_is_advised_only_once(problem, process, advised):
    failed, *_ = problems = await recorded({"problem-writes": problem, "ahead-6379": process})
    assert any("redkeep restart" in each.text for each in problems) == advised
    assert ("no further restart" in failed.text) != advised


@pytest.mark.parametrize("prefix", ["", "during apply: "])
async def test_a_refused_access_key_needs_new_keys_and_apply(prefix):
    problem = f"{prefix}the backup store refuses the access key: StatusCode: 403, InvalidAccessKeyId"
    problems = await recorded({"problem-due": problem, "settings": "1"})
    assert [each.command for each in problems] == ["redkeep apply"] * 3
    assert all("backup.environment" in each.text and "backup now" not in each.text for each in problems)


def test_the_newest_chain_of_the_worst_shard_counts():
    assert stored_until([(90, "0-99"), (10, "100-16383"), (50, "100-16383")]) == 50
    assert stored_until([(90, "0-99"), (90, "damaged"), (90, "")]) is None


def test_no_record_of_a_backup_means_unknown_while_a_host_is_off():
    (problem,) = [c for c in backup_conditions(BackupTimes(0, is_complete=False), 60, 9000, "shop") if c.text]
    assert (problem.answer, "verified yet" in problem.text) == ("unknown", False)
