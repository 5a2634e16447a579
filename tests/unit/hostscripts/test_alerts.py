"""What ``hostscripts/alerts`` concludes from a host's own files."""

import os
import subprocess
import time

import pytest

from redkeep.hostscripts import script

NOW = int(time.time())


@pytest.fixture
def bash(tmp_path):
    for folder in ("backup", "work", "6379/data/kept"):
        (tmp_path / folder).mkdir(parents=True)
    (tmp_path / "alerts").write_text(script("alerts"))

    def run(command, **variables):
        given = {
            "BASE": tmp_path,
            "WORK": tmp_path / "work",
            "HOST": "a",
            "NOW": NOW,
            "AWAKE": 0,
            "SEEN": "",
            "BACKUP_EVERY": 3600,
        }
        environment = os.environ | {name: str(value) for name, value in (given | variables).items()}
        done = subprocess.run(
            ["bash", "-c", f". ./alerts; {command}"],
            cwd=tmp_path,
            env=environment,
            capture_output=True,
            text=True,
        )
        assert not done.stderr
        return done.stdout.strip()

    return run


@pytest.mark.parametrize(
    ("ages", "variables", "expected"),
    [
        ({"proved": 7000, "writes": 500}, {}, ""),
        ({"proved": 7200}, {}, "snapshot"),
        ({"proved": 100, "writes": 700}, {}, "writes"),
        ({"section.json": 3000}, {}, ""),
        ({"section.json": 3700}, {}, "snapshot"),
        ({"proved": 700}, {"BACKUP_EVERY": 300}, ""),
        ({"proved": 700, "problem-due": 0}, {"BACKUP_EVERY": 300}, "snapshot"),
        ({"proved": 90000}, {"AWAKE": NOW - 60}, ""),
        ({"proved": 100, "writes": 700}, {"SEEN": "node-down a:6379 stopped"}, ""),
    ],
)
def test_when_a_backup_is_overdue(bash, ages, variables, expected):
    for name, age in ages.items():  # empty, as on a full disk
        bash(f"touch -d @{NOW - age} backup/{name}")
    assert bash("look_at_backups '' | cut -d ' ' -f 3", **variables) == expected


def test_a_lost_backup_that_was_replaced_at_once_is_reported_once(bash):
    bash(f"touch -d @{NOW - 30} backup/lost; echo {NOW - 20} >backup/proved")
    assert (line := bash("look_at_backups ''")).startswith("backup-lost")
    assert bash("look_at_backups ''", SEEN=line) == ""
    assert bash("look_at_backups ''") == ""


@pytest.mark.parametrize(("command", "held"), [("restart", "held"), ("backup", ""), ("reshard", "")])
def test_a_command_holds_news_back_for_a_limited_time(bash, command, held):
    locked = f"exec 9>operator.lock; echo 'me@here since 2026-01-01 00:00:00 UTC ({command})' >&9;"
    ask = "NEWS='node-down,a:6379 '; if is_held; then echo held; fi"
    assert bash(locked + ask) == held
    assert bash(ask) == ""
    assert bash(locked + ask, NOW=NOW + 601) == ""


def test_a_failover_just_after_a_switchover_is_told_from_it(bash):
    bash(
        "echo '(switchover)' >operator.lock; touch -d '-1 minute' work/seen; echo primary 0 b:6379 >work/planned"
    )
    ask = 'NEWS=$(differences "$SEEN" "$LOOK"); failovers "$(expected_primaries)" "$LOOK"'
    assert bash(ask, SEEN="primary 0 a:6379", LOOK="primary 0 b:6379") == ""
    assert bash(ask, SEEN="primary 0 a:6379", LOOK="primary 0 a:6379") == "failover a:6379 b:6379"


@pytest.mark.parametrize(
    ("policy", "expiring", "was_full", "percent"),
    [
        ("noeviction", 90, "", 95),
        ("allkeys-lru", 0, "yes", 0),
        ("volatile-lru", 1, "", 95),
        ("volatile-lru", 50, "", 0),
        ("volatile-lru", 50, "yes", 95),
    ],
)
def test_only_a_server_that_cannot_evict_gets_full(bash, policy, expiring, was_full, percent):
    info = f"#\nused_memory:95\nmaxmemory:100\nmaxmemory_policy:{policy}\n"
    info += f"db0:keys=100,expires={expiring}\ndb1:keys=1,expires=1\n"
    assert bash(f'read_fullness "$INFO" "{was_full}"; echo $PERCENT', INFO=info) == str(percent)
