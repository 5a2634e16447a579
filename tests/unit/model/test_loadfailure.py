"""Finding the reason of a failed load in a server's log. tests/live/test_recovery.py has the real logs."""

from __future__ import annotations

from redkeep.model.loadfailure import LoadFailure, load_failure

BAD_FORMAT = "Bad file format reading the append only file appendonly.aof.1.incr.aof"


def start(*warnings: str) -> list[str]:
    texts = ("oO0OoO0OoO0Oo Redis is starting oO0OoO0OoO0Oo", *warnings)
    return [f"7:M 01 Jan 2026 10:00:00.000 # {text}" for text in texts]


def test_error_stays_while_the_next_start_has_not_ended() -> None:
    failed = start(f"{BAD_FORMAT}: make a backup of your AOF file, then use ./redis-check-aof --fix")
    assert load_failure(failed) == load_failure(failed + start()) == LoadFailure(BAD_FORMAT, damaged=True)


def test_error_is_forgotten_after_a_good_start_or_a_salvage() -> None:
    assert load_failure(start(BAD_FORMAT) + start("Ready to accept connections")) is None
    assert load_failure([*start(BAD_FORMAT), "redkeep salvage: the damaged files were replaced"]) is None


def test_file_of_a_newer_server_is_not_damaged() -> None:
    newer = "Can't handle RDB format version 12"
    assert load_failure(start(newer, "Error reading the RDB base file x")) == LoadFailure(
        newer, damaged=False
    )
