"""Events from the logs of Redis 7.0, Valkey 9.1 and systemd, and how the reports of one death are merged."""

from __future__ import annotations

import pytest

from redkeep.model.logs.serverlog import DEATHS, server_events, unit_events
from redkeep.model.logs.timeline import merged


def log(*lines):
    """Each line is the process ID and role, the minute and second, and the text."""
    parts = (line.split(" ", 2) for line in lines)
    return "\n".join(f"{who} 22 Dec 2026 20:{at}.000 * {text}" for who, at, text in parts)


def run(pid, minute):
    return (
        f"{pid}:C {minute}:00 Redis version=7.0.15, bits=64, commit=00000000, modified=0, pid={pid}, just started",
        f"{pid}:M {minute}:01 Ready to accept connections",
    )


def texts(*events, deaths=False):
    shown = sorted(merged(sorted(e for part in events for e in part), (), "sz-1"))
    return [e.text for e in shown if e.text and (e.kind in DEATHS or not deaths)]


def test_server_log_lines_become_events() -> None:
    text = log(
        *run(1, 10),
        *run(2, 11),
        "2:S 11:05 REPLICAOF 127.0.0.1:1 enabled (user request from 'id=3 addr=127.0.0.1:41234')",
        "2:M 11:06 User requested shutdown...",
        "2:M 11:07 Redis is now ready to exit, bye bye...",
        *run(3, 12),
        "3:X 13:00 +switch-master shop 10.0.0.1 6379 10.0.0.2 6380",
        "3:X 99:00 +switch-master shop 10.0.0.1 6379 10.0.0.2 6380",
    )
    events = server_events("sz-1:6379", text, "+0800")
    assert texts(events) == [
        "started (version 7.0.15)",
        "started (version 7.0.15), after it was killed or its host failed",
        "no longer accepts writes: another server becomes the primary",
        "is stopped on request",
        "started (version 7.0.15)",
        "this host's Sentinel learned of a failover from 10.0.0.1:6379 to 10.0.0.2:6380",
    ]
    assert events[0].as_json()["time"] == "2026-12-22T12:10:00.000+00:00"


@pytest.mark.parametrize(
    ("lines", "count"),
    [
        ((run(1, 10)[0], "1:M 10:01 Bad file format reading the append only file", *run(2, 11)), 0),
        ((*run(1, 10), run(2, 11)[0], "2:M 11:01 Failed listening on port 6379 (tcp), aborting."), 0),
        ((*run(1, 10), "7:C 10:30 Redis 7.0.15 crashed by signal: 11, si_code: 1"), 0),
        (("1:M 09:00 Background saving terminated with success", *run(2, 11)), 1),
        ((*run(1, 10), *run(1, 11), *run(1, 12)), 2),
        ((*run(1, 10), run(2, 11)[0], "2:M 11:01 Server initialized"), 1),
        ((*run(1, 10), run(2, 11)[0], "2:M 11:01 Server initialized", *run(3, 12)), 1),
    ],
    ids=[
        "failed start",
        "second instance",
        "snapshot process",
        "rotated log",
        "container",
        "still loading",
        "failed load",
    ],
)
def test_only_a_running_server_can_die(lines, count) -> None:
    assert len(texts(server_events("sz-1:6379", log(*lines), "+0000"), deaths=True)) == count


def test_reports_of_one_death_are_one_event() -> None:
    crash = "1:M 10:30 Redis 7.0.15 crashed by signal: 11, si_code: 2"
    text = f"{log(*run(1, 10), crash)}\nid=3 addr=10.0.0.5:4000 fd=7 cmd=debug user=default\n"
    logged = server_events("sz-1:6379", text + log(*run(2, 11), *run(3, 12)), "+0000")
    start = logged[0].time.timestamp()
    journal = f"""\
{start + 32} redis.service: Main process exited, code=dumped, status=11/SEGV
{start + 33} redis.service: Scheduled restart job, restart counter is at 1.
{start + 100} redis.service: main process exited, code=killed, status=9/KILL
{start + 101} redis.service: Failed with result 'oom-kill'.
"""
    assert texts(logged, unit_events("sz-1:6379", journal), deaths=True) == [
        "crashed with signal 11 (SIGSEGV, a segmentation fault); it was running DEBUG from 10.0.0.5:4000; "
        "systemd started it again",
        "was killed: the host had no memory left",
    ]


def test_a_replica_that_is_detached_had_accepted_no_writes() -> None:
    text = log(
        "1:S 10:00 Connection with master lost.",
        "1:S 10:01 REPLICAOF 127.0.0.1:1 enabled (user request from 'id=3')",
        "1:M 10:02 MASTER MODE enabled (user request from 'id=4')",
        "1:S 10:03 REPLICAOF 127.0.0.1:1 enabled (user request from 'id=5')",
    )
    assert texts(server_events("sz-1:6379", text, "+0800"))[1:] == [
        "stopped replicating: the primary is about to change",
        "became a primary",
        "no longer accepts writes: another server becomes the primary",
    ]
