"""The page of ``redkeep watch`` in Chromium, while two of three Sentinel hosts lose power.

The pictures stay in the test's folder (``--basetemp``). Look at them after a change of the page.
"""

from __future__ import annotations

import json
import re
import shlex
import sys
from contextlib import ExitStack, closing
from pathlib import Path

import pytest

from tests.browser import DESKTOP, PHONE, Browser, browser, needs_browser
from tests.lab.conftest import LabFactory
from tests.lab.site import Site
from tests.live.receiver import Receiver
from tests.live.servers import until

pytestmark = [pytest.mark.timeout(900), needs_browser]

HOSTS = ("a11", "a12", "a13")
APPLICATION = """
import json, random, sys, time, redis
access = json.loads(sys.argv[1])
client = redis.Sentinel(access["sentinels"], sentinel_kwargs=access["common"], **access["common"]).master_for("shop")
while True:
    try:
        if not client.get(key := f"product:{random.randrange(3000)}"):
            client.set(key, "x" * 2000)
    except redis.RedisError:
        time.sleep(1)
    time.sleep(0.01)
"""


def views(page: Browser, folder: Path, name: str):
    """Yields each size and language, after saving its picture."""
    for size in (PHONE, DESKTOP):
        for language in ("en", "zh"):
            page.view(size, language)
            page.picture(folder / f"{name}-{size[0]}-{language}.png")
            assert page.evaluate("document.documentElement.scrollWidth") <= size[0]
            yield size, language
    page.view(DESKTOP, "en")


def test_page_and_alert_give_one_cause_and_a_command_that_ends_the_outage(
    fresh_lab: LabFactory, tmp_path: Path
) -> None:
    lab = fresh_lab(HOSTS)
    site = Site.at(lab, tmp_path)
    text = "mode: sentinel\nengine: {flavor: redis, source: package}\nclients: public\nfailover: fast\n"
    text += "alerts: {to: [{env: SHOP_ALERTS}]}\n"
    site.write(text)
    site.apply()
    lab.network.delay(80)
    with ExitStack() as stack:

        def start(argv, **options):
            process = lab.popen(argv, **options)
            stack.callback(process.wait, 60)
            stack.callback(process.terminate)

        with lab.inside("cli"):
            receiver = stack.enter_context(closing(Receiver(ignore="may be missing")))
        log = stack.enter_context((tmp_path / "watch.log").open("w"))
        variables = {**site.run.variables(), "SHOP_ALERTS": receiver.url}
        start(site.run.argv("watch", "--page", "7777"), cwd=tmp_path, env=variables, stdout=log, stderr=log)
        start([sys.executable, "-c", APPLICATION, json.dumps(site.access(), default=str)])
        until(lambda: "Writes work." in (tmp_path / "watch.log").read_text(), what="the first observation")
        page = stack.enter_context(browser(tmp_path, lab.popen))
        page.open("http://127.0.0.1:7777")
        page.view(DESKTOP, "en")

        until(lambda: "commands/s" in page.text("#top") and page.evaluate("!!state.findings"), what="top")
        until(lambda: page.evaluate("chart.traffic.some(row => row.hit_rate !== null)"), what="the charts")
        assert page.texts("#facts b") == ["3 of 3 answer", "3 of 3 answer", "None"]
        assert page.texts("#hosts b") == list(HOSTS)
        assert "No backups are scheduled" in page.text("#findings")
        # The hit rate is unknown while the watch inspects keys, which is slow on a busy machine.
        until(lambda: "–" not in page.texts("#trends b"), seconds=60, what="all figures")
        assert page.evaluate("state.traffic.hit_rate") < 0.5, "the looks of top and keys are no hits"
        for _ in views(page, tmp_path, "healthy"):
            assert not page.text("#trouble")

        (primary,) = (node["host"] for node in site.primaries())
        lost = [primary, next(host for host in HOSTS if host != primary)]
        for host in lost:
            lab.power_cut(host)
        until(lambda: page.text("#trouble pre"), what="the outage")
        assert page.texts("#trouble pre") == ["redkeep status"]
        assert "before the outage" in page.text("#top")
        page.picture(tmp_path / "outage-begins.png")
        until(
            lambda: "Cause" in page.text("#trouble") and page.evaluate("!!state.findings"), what="the cause"
        )
        command = site.status()["next"]
        for size, language in views(page, tmp_path, "outage"):
            assert page.texts("pre") == [command]
            assert page.evaluate("document.querySelector('pre').getBoundingClientRect().bottom") < size[1]
            box = page.evaluate("$('verdict').textContent").replace(command, "")
            assert all(host in box for host in lost)
            assert "redkeep " not in box
            words = re.findall(r"[a-z]+ [a-z]+", box + page.evaluate("$('findings').textContent"))
            assert bool(words) == (language == "en"), words
        until(lambda: len(receiver.messages) > 1, what="the alert with the step")
        first, second = (re.findall("redkeep .*", message["message"]) for message in receiver.messages)
        assert (first, second) == (["redkeep status"], [command])

        site.write(text + "accept_risk: [lost-writes]")
        site.run(*shlex.split(command)[1:], "--yes").ok()
        site.write(text)
        until(lambda: "Writes work" in page.text("#sentence") and "Cause" in page.text("#trouble"))
        for _ in views(page, tmp_path, "promoted"):
            assert len(page.texts("pre")) <= 1
        for host in lost:
            lab.power_on(host)
        until(lambda: "recovered" in receiver.titles[-1], seconds=120, what="the recovery")
        until(lambda: not page.text("#trouble") and page.evaluate("!!state.findings"), seconds=120)
        for _, language in views(page, tmp_path, "after"):
            assert ("took over from" if language == "en" else "接替") in page.text("#incidents")
        story = "\n".join([page.text("#incidents"), site.run("history").ok().stdout, *receiver.titles])
        print(story, *(message["message"] for message in receiver.messages), sep="\n\n")
        assert "none of its hosts" not in story.lower()
        assert " in total." in story
        assert f"{primary}:6379: manual failover to" in story
        assert ": failover to" not in story
