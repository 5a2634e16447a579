"""Who holds a host's memory, and what the hosts' look, ``status`` and a backup conclude."""

import subprocess
from dataclasses import replace

import pytest
from tests.bash import call
from tests.unit.health.test_three_judges import FACTS, assert_agreement, status_and_check

from redkeep.model.memory.otherprograms import parse_programs
from redkeep.model.troubles import shell_limits
from redkeep.planning.memory.budget import shell_sizes

SERVER, BACKUP = "redkeep-shop-6379.service", "redkeep-shop-backup.service"
SYSTEM = [("systemd", 15, "init.scope"), ("redis-server", 352, SERVER)]


def read(folder, processes, used=None):
    """A process is its name, MiB and unit; then optionally its parent and OOM score. The host has 973 MiB."""
    proc = folder / "proc"
    for pid, (name, mib, unit, *more) in enumerate(processes, start=10):
        parent, score = more or (1, 0)
        (proc / str(pid)).mkdir(parents=True)
        (proc / f"{pid}/status").write_text(f"Name:\t{name}\nPPid:\t{parent}\nRssAnon:\t {mib << 10} kB\n")
        (proc / f"{pid}/cgroup").write_text(f"0::/system.slice/{unit}\n")
        (proc / f"{pid}/oom_score_adj").write_text(f"{score}\n")
    (proc / "99").mkdir()  # it has just ended
    available = 973 - 106 - (used or sum(process[1] for process in processes))
    (proc / "meminfo").write_text(f"MemTotal: {973 << 10} kB\nMemAvailable: {available << 10} kB\n")
    return call("alerts", "read_programs proc", folder=folder, **shell_sizes())[1]


@pytest.mark.parametrize(
    ("processes", "used", "others", "first"),
    [
        ([("mariadbd", 390, "mariadb.service")], None, 405, "mariadbd"),
        ([("php-fpm: pool", 100, "php.service")] * 4, 15 + 352 + 150, 165, "php-fpm__pool"),
        ([("redis-server", 352, SERVER, 11, 800)], 15 + 352 + 100, 15, "systemd"),
        ([("rclone", 60, BACKUP), ("redis-server", 200, "session-1.scope", 5, 1000)], None, 15, "systemd"),
        ([("redis-server", 200, "redis-server.service")], None, 215, "redis-server"),
    ],
    ids=["a database", "children share pages", "a save", "backups", "a foreign server"],
)
def test_only_other_programs_count(tmp_path, processes, used, others, first):
    programs = parse_programs(read(tmp_path, SYSTEM + processes, used).splitlines())
    assert (programs.servers >> 20, programs.others >> 20, programs.largest[0][0]) == (352, others, first)


@pytest.mark.parametrize(
    ("mib", "was_reported", "is_low"),
    [(282, False, False), (283, False, True), (239, True, True), (238, True, False), (499, False, True)],
)
def test_all_judges_say_when_a_save_no_longer_fits(tmp_path, mib, was_reported, is_low):
    lines = read(tmp_path, [*SYSTEM, ("mariadbd", mib, "mariadb.service")])
    settings = {
        "HOST": "a",
        "SEEN": "host-memory-low a 1 2 x 3" * was_reported,
        **shell_limits(),
        **shell_sizes(),
    }
    look = call("alerts", 'judge_host_memory "$1"', lines, folder=tmp_path, **settings)[1].splitlines()
    assert all(f"mariadbd {mib << 20}" in line for line in look)
    facts = replace(FACTS, memory=973 << 20, programs=parse_programs(lines.splitlines()))
    judged = status_and_check(look, {}, memory=facts.memory, programs=facts.programs)
    assert_agreement("host-memory-low" * is_low, look, *judged)


def test_memory_that_no_process_shows_counts_too(tmp_path):
    lines = read(tmp_path, [*SYSTEM, ("mariadbd", 100, "mariadb.service")], used=760)
    settings = {"HOST": "a", "SEEN": "", **shell_limits(), **shell_sizes()}
    look = call("alerts", 'judge_host_memory "$1"', lines, folder=tmp_path, **settings)[1].splitlines()
    judged = status_and_check(look, {}, memory=973 << 20, programs=parse_programs(lines.splitlines()))
    assert_agreement("host-memory-low", look, *judged)


FIGURES = "backups and restores: {} MiB are free, and they need {} MiB to begin"
GUARDED = """
BASE=$PWD TEMP=$PWD/temp MEMINFO=$PWD/meminfo HOST=a SCHEDULED=due
mkdir backup temp
FIRST_WAY=$(way_to_store)
free() { echo "MemAvailable: $(($1 << 10)) kB" >next; mv next meminfo; }
free 200
begin_work a-6379
"""


@pytest.mark.parametrize(
    ("work", "status", "reason"),
    [
        ("require_memory; guard_memory; sleep 0.3", 0, ""),
        ("free 127; require_memory", 6, FIGURES.format(127, 128)),
        ("free 112; RCLONE=true list_backups || list_failed", 0, ""),
        (
            "free 111; RCLONE=true MEMORY_WAIT_SECONDS=0; list_backups || list_failed",
            6,
            FIGURES.format(111, 112),
        ),
        (
            "free 111; RCLONE=true MEMORY_WAIT_SECONDS=0; files=$(list_objects a) || list_failed",
            6,
            FIGURES.format(111, 112),
        ),
        ("guard_memory; free 63; sleep 100 | cat; fail the connection broke", 6, "a backup"),
    ],
)
def test_a_backup_ends_before_memory_does(tmp_path, work, status, reason):
    assert call("backup", GUARDED + work, folder=tmp_path)[0] == status
    problems = [file.read_text() for file in tmp_path.glob("backup/problem-due")]
    assert problems == [f"a has too little free memory for {reason}\n"] * bool(status)


def test_programs_that_lack_memory_wait_at_the_same_time(tmp_path):
    """Each sleeps only once the other one does."""
    code = """free 100
sleep() { touch "asleep-$BASHPID"; until [ "$(ls asleep-* | wc -l)" = 2 ]; do command sleep 0.05; done; }
flock() { command flock "$3"; }
for _ in 1 2; do (MEMORY_WAIT_SECONDS=1 await_room_for_rclone lsf) 2>&1 & done
wait"""
    assert call("backup", GUARDED + code, folder=tmp_path)[1].count("100 MiB are free") == 2


def test_a_temporary_server_goes_first(tmp_path):
    with subprocess.Popen(["sleep", "100"]) as server:
        code = f"echo {server.pid} >temp/server.pid; guard_memory; free 63; until [ -e temp/no-memory ]; do sleep 0.05; done"
        assert call("backup", f"{GUARDED}{code}; free 200; sleep 1.5", folder=tmp_path)[0] == 0
        assert server.wait(20) == -9
