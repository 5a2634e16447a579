"""``redkeep watch --install`` on a machine with systemd, which watches three others through SSH."""

from __future__ import annotations

import time
from pathlib import Path

import pytest

from redkeep.watch.history import store as history
from tests.lab import Lab
from tests.lab.conftest import LabFactory
from tests.lab.site import NAME, Site, eventually

from .watcher import PYTHON, UNIT, Watcher

pytestmark = [pytest.mark.timeout(500)]

HOSTS = ("a11", "a12", "a13")


def deploy_with_alerts(lab: Lab, folder: Path) -> Site:
    site = Site.at(lab, folder)
    text = "mode: sentinel\nengine: {flavor: redis, source: package}\nclients: public\nfailover: fast\n"
    site.write(f"{text}alerts: {{to: [{{env: SHOP_ALERTS}}]}}", only=HOSTS)
    site.apply()
    return site


def test_watch_service_reports_a_lost_host(fresh_lab: LabFactory, tmp_path: Path) -> None:
    lab = fresh_lab([*HOSTS, "b21"])
    site = deploy_with_alerts(lab, tmp_path)
    watcher = Watcher(lab, site, "b21")
    assert f"journalctl -u {UNIT}" in watcher.redkeep("watch --install")

    (primary,) = (node["host"] for node in site.primaries())
    lab.power_cut(primary)
    eventually(lambda: watcher.messages[0])
    (message,) = watcher.messages
    assert f"took over from {primary}:6379" in message["title"]
    assert "still missing: 1" in message["message"]
    assert "took over from" in watcher.redkeep("history")
    stopped = watcher.exec(f"systemctl stop {UNIT}; systemctl is-failed {UNIT}", check=False)
    assert stopped.strip() == "inactive"

    watcher.exec(f"systemctl start {UNIT}")
    second = f"cd /root && {PYTHON} -m redkeep watch {{}} 2>&1"
    assert "journalctl -f" in watcher.exec(second.format(""), check=False)
    advice = watcher.exec(second.format("--page 7777"), check=False).rpartition(": redkeep ")[2]
    assert "http://127.0.0.1:7777" in watcher.redkeep(advice.strip())
    assert "Removed the service" in watcher.redkeep("watch --uninstall")
    assert watcher.pid == "0"
    assert watcher.exec(f"find /etc -name '{UNIT}*'") == ""
    assert "has no service" in watcher.redkeep("watch --uninstall")
    assert "took over from" in watcher.redkeep("history")


def test_watch_service_recovers_from_its_own_faults(fresh_lab: LabFactory, tmp_path: Path) -> None:
    lab = fresh_lab([*HOSTS, "b21"])
    watcher = Watcher(lab, deploy_with_alerts(lab, tmp_path), "b21")
    lab.disk.shrink("b21", "/root/.redkeep")
    watcher.redkeep("watch --install")

    def wait_for_output(text: str, times: int = 1) -> None:
        def check() -> None:
            assert watcher.output.count(text) >= times, watcher.output

        eventually(check, 90)

    wait_for_output("Writes work.")
    watcher.exec(f"kill -9 {watcher.pid}")
    wait_for_output("Writes work.", times=2)

    lab.disk.fill("b21", "/root/.redkeep")
    wait_for_output("the history cannot be written")
    lab.disk.free("b21", "/root/.redkeep")

    lab.network.cut("b21")
    wait_for_output("none of the hosts")
    lab.network.heal("b21")

    def assert_delivered() -> None:
        disk_alert, outage_alert, recovery_alert = watcher.messages
        assert "the history cannot be written" in disk_alert["title"]
        assert "none of its hosts can be reached" in outage_alert["title"]
        assert "recovered" in recovery_alert["title"]

    eventually(assert_delivered)
    assert "None of its hosts could be reached" in watcher.redkeep("history")


def test_recorded_outage_ends_as_soon_as_the_network_is_back(fresh_lab: LabFactory, tmp_path: Path) -> None:
    lab = fresh_lab(["a11"])
    site = Site.at(lab, tmp_path)
    site.write("mode: standalone\nengine: {flavor: redis, source: package}\nclients: public")
    site.apply()
    with (log := tmp_path / "watch.log").open("w") as output:
        watch = lab.popen(site.run.argv("watch"), cwd=tmp_path, env=site.run.variables(), stdout=output)
    try:
        eventually(lambda: log.read_text().index("Writes work."))
        lab.network.cut("a11")
        time.sleep(7.5)  # TCP retransmits after about 6.5 s, and then not before 13 s
        lab.network.heal("a11")
        healed = time.time()
        ended = eventually(lambda: float(history.read(site.run.file, NAME, 0)[0][0].outages[-1].ended), 60)  # type: ignore[arg-type]
    finally:
        watch.terminate()
        watch.wait(30)
    print(f"the outage ended {ended - healed:.2f} s after the cut")
    assert ended - healed < 2  # a busy machine is slow to log in
