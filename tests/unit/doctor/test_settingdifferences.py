"""Drift between running settings, the configuration file and the deployment file. Notation is ignored."""

from __future__ import annotations

from collections.abc import Mapping

from redkeep.doctor.rulehelpers.settingdifferences import setting_differences
from redkeep.model.doctor.checkup import Node
from redkeep.model.engine.process import ProcessFacts
from redkeep.model.engine.versions import Engine, Version
from redkeep.model.topology import Address, NodeView


def described_differences(
    running: dict[str, str],
    file: Mapping[str, tuple[str, ...]],
    wanted: dict[str, str] | None = None,
    options: frozenset[str] = frozenset(),
) -> list[str]:
    view = NodeView("primary", Engine("redis", Version(7, 0)), "r", {}, running)
    process = ProcessFacts(1, "/etc/redis.conf", file, options=options)
    node = Node("a:1", Address("127.0.0.1", 1), "127.0.0.1", view, process=process, desired_settings=wanted)
    return [d.describe("/etc/redis.conf") for d in setting_differences(node)]


def test_different_spellings_of_a_value_are_no_drift() -> None:
    running = {
        "maxmemory": "1073741824",
        "save": "3600 1 300 100",
        "client-output-buffer-limit": "normal 0 0 0 slave 268435456 67108864 60 pubsub 33554432 8388608 60",
        "notify-keyspace-events": "AKE",
        "bind": "127.0.0.1 -::1",
        "appendonly": "yes",
        "dir": "/var/lib/redis",
    }
    file: dict[str, tuple[str, ...]] = {
        "maxmemory": ("2gb", "1gb"),
        "save": ("900 1", "", "3600 1", "300 100"),
        "client-output-buffer-limit": ("replica 256mb 64mb 60", "pubsub 32mb 8mb 60"),
        "notify-keyspace-events": ("KEA",),
        "bind": ("127.0.0.1  -::1",),
        "appendonly": ("YES",),
        "dir": ("./",),
        "user": ("default on nopass",),
        "unknown-here": ("1",),
    }
    assert described_differences(running, file) == []


def test_drift_names_each_value_and_its_source() -> None:
    lines = described_differences(
        {"timeout": "5", "hz": "10"}, {"timeout": ("0",), "hz": ("10",)}, {"timeout": "0", "hz": "20"}
    )
    assert lines == [
        "hz is 10 (CONFIG GET), 20 in the deployment file",
        "timeout is 5 (CONFIG GET), 0 in /etc/redis.conf, 0 in the deployment file",
    ]


def test_setting_from_the_command_line_is_no_drift_from_the_file() -> None:
    running, file = {"supervised": "systemd", "timeout": "5"}, {"supervised": ("no",), "timeout": ("0",)}
    assert described_differences(running, file, options=frozenset({"timeout"})) == []


def test_secrets_are_not_shown() -> None:
    lines = described_differences({"masterauth": "one"}, {"masterauth": ("two",)}, {"masterauth": "two"})
    assert lines == ["masterauth differs from the value in its file and in the deployment file"]
