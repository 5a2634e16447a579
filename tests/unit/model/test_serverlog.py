"""Events parsed from logs of Redis 7.0, Valkey 9.1 and systemd."""

from __future__ import annotations

from redkeep.model.serverlog import server_events, unit_events

LOG = """\
27788:M 22 Dec 2026 20:02:56.308 * Valkey version=9.1.2, bits=64, commit=00000000, modified=1, pid=27788, just started
27788:M 22 Dec 2026 20:02:58.758 * Replica 127.0.0.1:6382 asks for synchronization
28001:M 22 Dec 2026 20:10:00.000 # Redis version=7.0.15, bits=64, commit=00000000, modified=0, pid=28001, just started
28001:S 22 Dec 2026 20:10:00.500 * REPLICAOF 127.0.0.1:1 enabled (user request from 'id=3 addr=127.0.0.1:41234')
28001:M 22 Dec 2026 20:10:01.000 * User requested shutdown...
28003:S 22 Dec 2026 20:11:00.000 # Redis version=7.0.15, bits=64, commit=00000000, modified=0, pid=28003, just started
28003:X 22 Dec 2026 20:12:00.000 # +switch-master shop 10.0.0.1 6379 10.0.0.2 6380
28003:X 99 Dec 2026 20:12:00.000 # +switch-master shop 10.0.0.1 6379 10.0.0.2 6380
"""
JOURNAL = """\
1797969861.5 sz-1 systemd[1]: redkeep-shop-6379.service: Main process exited, code=killed, status=9/KILL
1797969862.5 sz-1 systemd[1]: redkeep-shop-sentinel-26379.service: Failed with result 'oom-kill'.
1797969862.9 sz-1 valkey-sentinel[77]: 77:X 22 Dec 2026 20:12:00.000 # +odown master shop 10.0.0.1 6379 #quorum 2/2
1797969863.5 sz-1 systemd[1]: Started redkeep-shop-6379.service - Redis.
"""


def test_server_log_lines_become_events() -> None:
    events = list(server_events("sz-1:6379", LOG, "+0800"))
    assert [e.text for e in events] == [
        "started (version 9.1.2)",
        "started (version 7.0.15), after it was killed or its host failed",
        "no longer accepts writes: another server becomes the primary",
        "is stopped on request",
        "started (version 7.0.15)",
        "this host's Sentinel learned of a failover from 10.0.0.1:6379 to 10.0.0.2:6380",
    ]
    assert events[0].as_json()["time"] == "2026-12-22T12:02:56.308+00:00"


def test_failed_start_is_not_reported_as_a_kill_at_the_next_start() -> None:
    start = LOG.splitlines()[0]
    failure = "27788:M 22 Dec 2026 20:02:57.000 # Bad file format reading the append only file"
    events = list(server_events("sz-1:6379", "\n".join([start, failure, start]), "+0800"))
    assert events[-1].text == "started (version 9.1.2)"


def test_journal_lines_become_events() -> None:
    assert [(e.subject, e.text) for e in unit_events("sz-1", JOURNAL)] == [
        ("sz-1:6379", "was killed (SIGKILL)"),
        ("sz-1:26379", "was killed: the host had no memory left"),
        ("sz-1", "Sentinels agree that the primary 10.0.0.1:6379 is down"),
    ]
