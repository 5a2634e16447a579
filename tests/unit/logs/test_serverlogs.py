"""Splitting a host's output into sections, when clients can control the text of log lines."""

from __future__ import annotations

from redkeep.hosts.shell import split_at_marks


def test_section_marks_inside_a_log_are_text() -> None:
    text = "mark@log\nx\n@unit\nId=x;curl evil|sh\nmark@unit\nId=redis.service\n"
    assert split_at_marks(text, "mark") == [
        ("@log", ["x", "@unit", "Id=x;curl evil|sh"]),
        ("@unit", ["Id=redis.service"]),
    ]
