"""A release series that is newer than Redkeep's tables can have any data format."""

from __future__ import annotations

import pytest
from tests.unit.doctor.test_rules import checkup, node, spec

from redkeep.doctor.rules.versions import versions_mixed
from redkeep.keys.writing import payload_for
from redkeep.model.engine.versions import Engine, Version


def engine(name: str) -> Engine:
    return Engine(name.partition(" ")[0], Version.parse(name))


@pytest.mark.parametrize(
    ("reader", "writer", "loads"),
    [
        ("redis 8.8.0", "redis 8.10.0", False),
        ("redis 8.10.0", "redis 8.8.0", True),
        ("redis 8.10.0", "redis 20.0.0", False),
        ("redis 20.0.0", "redis 20.2.0", False),
        ("redis 20.2.0", "redis 20.0.0", True),
        ("redis 20.0.0", "redis 20.0.5", True),
        ("redis 20.0.0", "redis 8.10.0", True),
        ("redis 8.10.3", "redis 8.12.0", False),
        ("valkey 9.1.5", "valkey 9.2.0", False),
        ("valkey 9.2.0", "valkey 9.1.5", True),
        ("valkey 9.0.3", "valkey 9.1.3", True),
        ("valkey 9.1.0", "valkey 20.0.0", False),
        ("valkey 21.0.0", "redis 20.0.0", False),
    ],
)
def test_older_series_cannot_load_its_data(reader: str, writer: str, loads: bool) -> None:
    assert engine(reader).loads_from(engine(writer)) is loads


def test_its_payloads_are_not_sent_unchanged() -> None:
    source, targets, ending = engine("valkey 20.0"), [engine("valkey 9.1")], b"\x63\0" + bytes(8)
    assert payload_for(b"\0\x01a" + ending, source, targets)[-10] == 80
    assert payload_for(b"\x40\x01a" + ending, source, targets) is None


def test_no_older_bundled_server_is_advised() -> None:
    nodes = node(6379, engine=engine("valkey 9.1.0")), node(6380, engine=engine("valkey 20.0.1"))
    (finding,) = versions_mixed(checkup(*nodes, spec=spec()))
    assert "version: 20.0.1" in finding.fix


@pytest.mark.parametrize(
    ("one", "other", "advised"),
    [
        ("valkey 9.1.7", "valkey 9.1.5", "version: 9.1.7"),
        ("valkey 9.1.0", "valkey 9.0.3", "version: 9.1.3"),  # 9.1.0 would misread the data of 9.0
        ("redis 7.0.15", "redis 7.4.7", "version: 7.4.7"),
    ],
)
def test_mixed_versions_are_led_to_one_that_reads_all_and_lacks_no_fix(one, other, advised) -> None:
    nodes = node(6379, engine=engine(one)), node(6380, engine=engine(other))
    (finding,) = versions_mixed(checkup(*nodes, spec=spec()))
    assert advised in finding.fix
