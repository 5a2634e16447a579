"""Finding the reason of a failed load in a server's log. tests/live/failover/test_recovery.py has the real logs."""

from __future__ import annotations

from types import SimpleNamespace

import pytest

from redkeep.model.datafiles.damagedcommand import judged_failure
from redkeep.model.datafiles.loadfailure import LoadFailure, load_failure
from redkeep.model.modules.installed import WRITES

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


@pytest.mark.parametrize(("name", "damaged", "lacks_module"), [
    ("JSON.SET", False, True),  # the module was not loaded
    ("JSON.SEX", True, False),
    ("JSON?SET", True, False),
    ("JS?N.SET", True, False),
    ("BSON.SET", False, True),  # perhaps another module
    ("JSON.SXX", False, True),
    ("JSON.GEX", False, True),  # a command that only reads is in no file
    ("SEX", True, False),
])  # fmt: skip
def test_only_one_wrong_byte_in_a_modules_command_is_damage(name, damaged, lacks_module) -> None:
    module = SimpleNamespace(commands={"json.set": WRITES, "json.get": ""})
    failure = judged_failure(start(f"Unknown command '{name}' reading the append only file x"), [module])
    assert (failure.damaged, failure.lacks_module) == (damaged, lacks_module)


def test_only_the_last_failed_start_counts() -> None:
    denied = "Fatal error loading the DB: Permission denied"
    assert load_failure(start(BAD_FORMAT) + start(denied)) == LoadFailure(denied, damaged=False)
    assert load_failure(start(BAD_FORMAT) + start() + start()) is None
