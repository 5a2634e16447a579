"""What the watch sends when ``alerts.paused_until`` has passed."""

import asyncio
from dataclasses import replace

import pytest
from tests.unit.watch.test_announcer import DOWN, GOOD, NO_FAILOVER, kept, scene

from redkeep.watch import clock
from redkeep.watch.alerts import announcer

__all__ = ["scene"]


async def play(scene, events):
    """Returns the titles that a recipient gets after the silence, which begins at the event "pause"."""
    incident = None
    async with scene.watching() as watch:
        for event in events.split():
            if event == "pause":
                await scene.delivered()
                scene.got["a://"].clear()
                watch.paused_until = int(clock.now()) + 3600
            elif event == "fail":
                incident = scene.fail()
            elif event == "recover":
                scene.recover(incident)
            else:
                watch.health = {"bad": NO_FAILOVER, "good": GOOD, "loss": replace(GOOD, kept=[kept()])}[event]
                watch.report_health(explained=False)
            await asyncio.sleep(0.02)
        assert scene.got["a://"] == []
        watch.paused_until = int(clock.now())
        for _ in range(2):
            watch.report_health(explained=False)
            await scene.delivered()
    return scene.titles()


@pytest.mark.parametrize(
    ("events", "sent"),
    [
        ("pause fail", [DOWN]),
        ("pause fail recover", []),
        ("pause fail recover fail", [DOWN]),
        ("fail pause recover", ["recovered"]),
        ("fail pause recover fail recover", ["recovered"]),
        ("pause bad", ["would not work"]),
        ("pause bad good", []),
        ("bad pause good bad good", ["work again"]),
        ("pause fail loss recover good", ["may be missing"]),
    ],
)
async def test_after_a_silence_only_what_still_matters_is_sent(scene, monkeypatch, events, sent):
    monkeypatch.setitem(announcer._CONFIRM_S, "no", 0.0)

    titles = await play(scene, events)

    assert len(titles) == len(sent), titles
    assert all(words in title for words, title in zip(sent, titles, strict=True)), titles
    assert "Earlier incidents" not in "".join(scene.got["a://"])
