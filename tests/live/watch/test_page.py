"""The page of ``redkeep watch`` in Chromium. tests/lab/watch/test_watch_page.py has a deployment of Redkeep."""

from __future__ import annotations

from pathlib import Path

import pytest

from tests.browser import DESKTOP, PHONE, browser, needs_browser
from tests.cli import Redkeep
from tests.live.deployments import replicated
from tests.live.doctor.workloads import repeating
from tests.live.servers import available, until
from tests.live.watch.test_alerts import watching

pytestmark = [pytest.mark.live, pytest.mark.timeout(400), needs_browser]

MARKUP = "<img src=x onerror=alert(1)>"


def test_page_has_charts_with_scales_and_marks_old_numbers_in_an_outage(tmp_path: Path) -> None:
    run = Redkeep(tmp_path, environment={"HOME": str(tmp_path)})
    with replicated(available()[0], tmp_path) as (primary, *_):
        primary.client().set(MARKUP, "text")
        primary.client().eval("for i = 1, 200000 do redis.call('EXISTS', KEYS[1]) end", 1, MARKUP)
        with (
            repeating(primary, "GET", MARKUP, pause=0.02),
            watching(run, f"127.0.0.1:{primary.port}") as get,
            browser(tmp_path) as page,
        ):
            page.open(get.url)
            page.view(DESKTOP, "en")
            until(lambda: MARKUP in page.text("#keys") and "Slowest command" in page.text("#top"))
            assert f"EVAL {MARKUP}" in page.text("#top").partition("Slow log")[2]
            assert not page.texts("img")
            figures = dict(zip(page.texts(".trend span"), page.texts(".trend b"), strict=True))
            assert [*figures] == ["Memory", "Hit rate", "Evictions/s", "Connections", "Replication lag"]
            assert "–" not in figures.values()
            assert page.texts(".trend small")[1] == "100 %"
            assert page.texts(".shard small")[0].isdecimal()
            assert "primary" in page.text("#legend")
            assert "Out of date" not in page.text("#usage")

            primary.process.kill()
            until(lambda: page.text("#trouble pre"), what="the outage")
            assert set(page.texts(".trend b")) == {"–"}
            assert "before the outage" in page.text("#keys")
            for language, words in (("en", "Since "), ("zh", "已持续")):
                page.view(PHONE, language)
                assert words in page.text("#verdict")
                assert page.texts("#trouble pre") == [f"redkeep check redis://127.0.0.1:{primary.port}"]
                assert page.evaluate("$('verdict').getBoundingClientRect().bottom") < PHONE[1]
                assert page.evaluate("document.documentElement.scrollWidth") <= PHONE[0]
