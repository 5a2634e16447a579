"""Parsing the configuration errors of several engines."""

from __future__ import annotations

from redkeep.run.edits.trialserver import rejected_setting

REDIS_7 = """
*** FATAL CONFIG FILE ERROR (Redis 7.0.15) ***
Reading the configuration file, at line 2
>>> 'nonsense "1"'
Bad directive or wrong number of arguments
"""
VALKEY_9 = """12901:M 24 Nov 2026 17:50:37.427 * Reading config from stdin

*** FATAL CONFIG FILE ERROR (Version 9.1.2) ***
Reading the configuration file, at line 2
>>> 'databases "abc"'
argument couldn't be parsed into an integer
"""


def test_rejected_setting_and_its_reason_are_parsed() -> None:
    assert rejected_setting(REDIS_7) == ("nonsense", "Bad directive or wrong number of arguments")
    assert rejected_setting(VALKEY_9) == ("databases", "argument couldn't be parsed into an integer")


def test_other_output_names_no_rejected_setting() -> None:
    assert rejected_setting("") is None
    assert rejected_setting("sh: 1: redis-server: not found") is None
