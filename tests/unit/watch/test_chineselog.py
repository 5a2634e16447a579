"""The Chinese translation of server log events."""

from __future__ import annotations

from redkeep.model.serverlog import _SERVER_MESSAGES, _UNIT_MESSAGES
from redkeep.watch.chineselog import translate


def test_every_event_has_a_translation() -> None:
    events = [text.format(*"1234", line="5") for text in (_SERVER_MESSAGES | _UNIT_MESSAGES).values()]
    assert [event for event in events if translate(event) == event] == []
    assert translate("became a replica of a:1") == "成为 a:1 的副本"
