"""Log entries for Redkeep's own commands."""

from __future__ import annotations

from typing import Any

from redkeep.usecases.log import _command_events, _with_host_names


def journal_entry(second: int, process: int, **fields: Any) -> dict[str, Any]:
    at = f"2026-12-24T15:00:{second:02}.000+00:00"
    return {"at": at, "command": "apply", "process": process, "event": "done", **fields}


def test_each_run_has_a_line_that_names_the_changed_settings() -> None:
    setting = {"event": "started", "step": "set:h1:6379", "why": "maxmemory 1048576 -> 2097152"}
    entries = [journal_entry(1, 7), journal_entry(2, 7), journal_entry(5, 8, **setting), journal_entry(6, 8)]
    texts = [event.text for event in _command_events(entries)]
    assert texts == ["apply: 2 steps", "apply: 1 step; maxmemory 1048576 -> 2097152"]


def test_addresses_of_exactly_one_host_are_replaced_by_its_name() -> None:
    hosts_by_address = {"10.0.0.1": {"sz-1"}, "10.0.0.2": {"sz-2", "bj-2"}}
    text = _with_host_names("10.0.0.1:6379, 10.0.0.11:6379, 10.0.0.2:6379", hosts_by_address)
    assert text == "sz-1:6379, 10.0.0.11:6379, 10.0.0.2:6379"
