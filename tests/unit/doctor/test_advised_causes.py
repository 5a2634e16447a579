"""A fix points to the likely cause, and blames nothing that is known to work."""

from __future__ import annotations

import subprocess
from dataclasses import replace
from datetime import UTC, datetime

from tests.unit.doctor.test_rules import checkup, node

from redkeep.doctor.rulehelpers.commands import largest_files
from redkeep.doctor.rules.crashes import _crash_fix
from redkeep.doctor.rules.endpoint import endpoint_down
from redkeep.model.health import Condition, Health
from redkeep.model.logs.serverlog import LogEvent
from redkeep.run.health.causes import by_cause


def test_full_memory_behind_a_proxy_is_not_blamed_on_the_security_group():
    proxy = Condition("writes", "proxies", "no", "proxy-no-writes", "a write through the proxy fails")
    full = Condition("writes", "writes", "no", "memory-full", "its memory is full")
    for problems, words in (([proxy], "security group"), ([proxy, full], "memory is full")):
        (finding,) = endpoint_down(replace(checkup(), health=Health(by_cause(problems))))
        assert words in finding.fix


def test_an_end_without_any_record_is_not_blamed_on_the_oom_killer():
    for kind, words in (("vanished", "power cut"), ("killed", "OOM killer")):
        death = LogEvent(datetime.now(UTC), "a:1", "it ended", kind)
        assert words in _crash_fix(checkup(), node(1), death)[0]


def test_the_largest_files_are_sought_on_the_whole_disk(tmp_path):
    folder = tmp_path / "my data"
    folder.mkdir()
    script = 'du() { echo "$2"; }; ' + largest_files(str(folder))  # a real search of this disk takes minutes
    searched = subprocess.check_output(["sh", "-c", script], text=True).strip()
    assert searched in map(str, folder.resolve().parents)
