"""``redkeep drill alert`` causes a real write outage, which ``redkeep watch`` must report."""

from __future__ import annotations

import re
import signal
import subprocess
from pathlib import Path

import pytest

from tests.live.receiver import Receiver
from tests.live.servers import until
from tests.live.site import Site

pytestmark = [pytest.mark.live, pytest.mark.timeout(400)]


def test_drill_alert_sends_one_outage_message_and_one_recovery_message(tmp_path: Path) -> None:
    site, receiver = Site(tmp_path, "sentinel", 6), Receiver()
    site.run.environment = {**site.run.environment, "SHOP_ALERTS": receiver.url}
    site.write("alerts: {to: [{env: SHOP_ALERTS}]}\ndrills: allowed\n")
    site.apply()
    log = tmp_path / "watch.log"
    with log.open("w") as output:
        process = subprocess.Popen(
            site.run.argv("watch"), cwd=tmp_path, env=site.run.variables(), stdout=output, stderr=output
        )
    try:
        until(
            lambda: re.search("take writes|Writes work", log.read_text()),
            seconds=60,
            what="the first observation",
        )
        result = site.run("drill", "alert", "--yes", "--json").ok().json
        assert result["messages"] == {"SHOP_ALERTS": 2}
        first, second = receiver.titles
        assert first == f"{site.name}: the primary takes no writes"
        assert second.startswith(f"{site.name}: recovered. The primary took no writes for ")
        assert "took over" not in second
    finally:
        process.send_signal(signal.SIGINT)
        process.wait(30)
        receiver.close()
        site.destroy()
