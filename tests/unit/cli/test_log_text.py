"""The lines of ``redkeep log``."""

from __future__ import annotations

from datetime import UTC, datetime, timedelta

from redkeep.cli.commands.log import _text
from redkeep.model.logs.serverlog import LogEvent
from redkeep.usecases.log import Timeline


def test_equal_events_share_a_line_only_if_each_node_keeps_its_order() -> None:
    lines = ["a: started", "b: started", "b: became a primary", "a: copied", "a: became a primary"]
    start = datetime(2026, 3, 1, 12, 7, tzinfo=UTC)
    events = [LogEvent(start + timedelta(seconds=n), *line.split(": ")) for n, line in enumerate(lines)]
    shown = _text(Timeline([], events, []), 24, 0).splitlines()[1:]
    assert [line.split(maxsplit=1)[1] for line in shown] == ["a, b: started", *lines[2:]]
