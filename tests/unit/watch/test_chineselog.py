"""The Chinese translation of server log events."""

from __future__ import annotations

import re

from redkeep.model.logs.serverlog import _SERVER_MESSAGES, _UNIT_MESSAGES
from redkeep.watch.alerts.texts import Texts

translate = Texts("zh").quoted


def test_every_event_has_a_translation() -> None:
    texts = [text for _, text in (_SERVER_MESSAGES | _UNIT_MESSAGES).values() if text]
    events = [re.sub(r"\{\w+\}", "1", text) for text in texts]
    assert [event for event in events if translate(event) == event] == []
    assert translate("became a replica of a:1") == "成为 a:1 的副本"


def test_each_clause_is_translated() -> None:
    assert translate("was killed (SIGKILL); a drill caused this") == "进程被强制结束（SIGKILL）；由演练引起"
    assert "10.0.0.5 的 EVAL（耗时 8" in translate("failover to b:1 during an EVAL of 8 s from 10.0.0.5")
