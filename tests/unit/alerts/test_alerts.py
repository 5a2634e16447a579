"""What ``hostscripts/alerts`` concludes from a host's own files."""

import os
import subprocess
import time

import pytest

from redkeep.hostscripts import script
from redkeep.model.troubles import shell_limits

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
            "NAME": "shop",
            "NOW": NOW,
            "AWAKE": 0,
            "SEEN": "",
            "BACKUP_EVERY": 3600,
            "TIMERS": "true",
            **shell_limits(),
        }
        environment = os.environ | {name: str(value) for name, value in (given | variables).items()}
        done = subprocess.run(
            ["bash", "-c", f". ./alerts; timers_run() {{ $TIMERS; }}; {command}"],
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
    assert bash("look_at_backups '' | grep -v ^note- | cut -d ' ' -f 3", **variables) == expected


def test_a_lost_backup_that_was_replaced_counts_as_long_as_in_status(bash):
    def look(age, seen=""):
        bash(f"touch -d @{NOW - age} backup/lost; echo {NOW - 20} >backup/proved")
        return bash("look_at_backups ''", SEEN=seen)

    assert (line := look(30)).startswith("backup-lost")
    assert look(86_399, line).startswith("backup-lost")
    assert look(86_400, line) == ""
    bash("rm backup/lost")  # as backup now does
    assert bash("look_at_backups ''", SEEN=line) == ""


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
    ask = 'NEWS=$(differences "$SEEN" "$LOOK"); unplanned_failovers'
    assert bash(ask, SEEN="primary 0 a:6379", LOOK="primary 0 b:6379") == ""
    assert bash(ask, SEEN="primary 0 a:6379", LOOK="primary 0 a:6379") == "failover a:6379 b:6379"


NODES = "a:6379=0=x=|x| a:26379=-=x=|x| b:6379=0=y=|y|"


@pytest.mark.parametrize(
    ("replicas", "news"),
    [("", "failover a:6379 b:6379"), ("/base/6379/data/node.conf", "")],
    ids=["before", "by it"],
)
def test_a_failover_just_before_a_command_is_news_after_it(bash, replicas, news):
    bash("mkdir folder folder/alerts; echo '(apply)' >folder/operator.lock; touch -d '-1 minute' work/seen")
    world = {"SEEN": "primary 0 b:6379", "LOOK": "primary 0 a:6379", "NODES": NODES, "BASE": "folder"}
    bash(f'look_at_servers() {{ echo "$LOOK"; }}; note_begin "{replicas}"; note_planned', **world)
    assert bash('NEWS=$(differences "$SEEN" "$LOOK"); unplanned_failovers', **world) == news


@pytest.mark.parametrize("has_ended", [False, True])
@pytest.mark.parametrize(
    ("mode", "turn", "former", "look", "is_news"),
    [
        ("sentinel", "b", "b:6379", "primary 0 c:6379", False),
        ("sentinel", "b", "c:6379", "primary 0 a:6379", True),
        ("sentinel", "b", "c:6379", "primary 0 b:6379", True),
        ("sentinel", "a", "c:6379", "primary 0 b:6379", False),
        ("cluster", "b", "c:6379", "primary 0 b:6379", False),
        ("cluster", "b", "c:6379", "primary 0 b:6379\nnode-down c:6379 silent", True),
    ],
)
def test_a_turn_explains_only_the_roles_of_its_own_host(bash, mode, turn, former, look, is_news, has_ended):
    line = f"a job on {turn} since 2026-01-01 00:00:00 UTC (update window, 9 min)"
    code = f"touch -d '-1 minute' work/seen; exec 9>operator.lock; echo '{line}' >&9; "
    code += 'exec 9>&-; look_at_servers() { echo "$LOOK"; }; note_planned; ' * has_ended
    code += 'NEWS=$(differences "$SEEN" "$LOOK"); unplanned_failovers'
    assert bool(bash(code, MODE=mode, SEEN=f"primary 0 {former}", LOOK=look)) == is_news


def test_a_wait_names_the_hosts_to_start(bash):
    def line(states, end=NOW + 200, doubt=""):
        code = f"echo 0 {end} y,1 77 {doubt} >6379/data/gate.until; SHARDS=(0 - 0 0); STATES=({states}); "
        code += (
            "NAMES=(a:6379 a:26379 b:6379 c:6379); ALIASES=('|x,1|' '|x,2|' '|y,1|' '|z,1|'); look_at_waits"
        )
        return bash(code).strip()

    assert line("up up up silent") == f"waiting 0 c {NOW + 200} b:6379 77"
    assert line("up up up stopped", doubt="x,1 0") == f"waiting 0 c:6379 {NOW + 200} b:6379 77 a:6379 0"
    assert line("up up up up") == line("stopped up up silent") == line("up up up silent", end=NOW) == ""


@pytest.mark.parametrize(
    ("ages", "minutes", "variables", "expected"),
    [
        ({"problem-writes": 0, "writes": 200}, 3, {}, ""),
        ({"problem-writes": 0, "writes": 240}, 3, {}, "backup-failed - a"),
        ({"problem-writes": 0, "writes": 400}, 0, {}, ""),  # as after a reboot
        ({"problem-writes": 0, "writes": 900}, 10, {}, "backup-failed - a"),
        ({"problem-due": 240}, 4, {}, ""),
        ({"problem-due": 0}, 5, {}, "backup-failed - a"),
        ({}, 2, {"TIMERS": "false"}, ""),
        ({"writes": 900}, 3, {"TIMERS": "false"}, "backups-stopped a timers"),
    ],
)
def test_when_backups_have_ended(bash, ages, minutes, variables, expected):
    for name, age in ({"proved": 100} | ages).items():
        bash(f"touch -d @{NOW - age} backup/{name}")
    seen = "".join(
        f"note-since {what} {NOW - 60 * minutes}\n" for what in ("backup-failed,-", "backups-stopped,a")
    )
    assert bash("look_at_backups '' | grep -v ^note-", SEEN=seen, **variables) == expected


def test_timers_that_run_again_get_time_to_catch_up(bash):
    bash(f"touch -d @{NOW - 9000} backup/proved backup/writes")
    seen = "backups-stopped a timers"
    for seconds, is_overdue in (0, False), (300, False), (600, True):
        seen = bash("look_at_backups ''", SEEN=seen, NOW=NOW + seconds)
        assert ("backup-overdue" in seen) == is_overdue


@pytest.mark.parametrize(
    ("record", "values"),
    [
        ("format=1\nreason=former-primary\nfrom=10\nuntil=20\n", "former-primary 10 20"),
        ("format=1\nreason=rollback\nfrom=\nuntil=20\nerror=x from=5 y\n", "rollback 0 20"),
        ("", "unknown 0 0"),
    ],
)
def test_a_record_of_missing_writes_gives_its_period_and_cause(bash, record, values):
    copy = "6379/data/kept/20260301-021500"
    found = bash(f'mkdir {copy}; printf %s "$RECORD" >{copy}/record; look_at_records', RECORD=record)
    assert found == f"missing-writes a:6379/20260301-021500 {values}"


def test_a_command_starts_the_count_of_minutes_anew(bash):
    seen = "out-of-sync b:1 unlinked\nnote-since out-of-sync,c:1 5"
    ask = 'forget_durations; echo "$SEEN"'
    bash("touch -d '-1 minute' work/seen")
    assert bash(ask, SEEN=seen, PAUSE=0) == seen
    bash("echo '(restart)' >operator.lock")
    assert bash(ask, SEEN=seen, PAUSE=0) == "out-of-sync b:1 unlinked"
