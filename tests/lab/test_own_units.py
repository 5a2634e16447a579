"""Servers whose state does not match their systemd units."""

from __future__ import annotations

from pathlib import Path

from tests.live.servers import until

from .conftest import LabFactory
from .site import Site, unit


def test_apply_recovers_from_a_masked_unit_and_a_server_started_by_hand(
    fresh_lab: LabFactory, tmp_path: Path
) -> None:
    site = Site.at(fresh_lab({"a11": "bookworm"}, layers=["redis"]), tmp_path)
    site.lab.exec("a11", "systemctl disable -q --now redis-server")
    site.write("mode: standalone\nclients: private")
    site.apply()
    service = unit(6379)
    mask = f"ln -sf /dev/null /etc/systemd/system/{service}; systemctl daemon-reload"
    show_pid = f"systemctl show -p MainPID --value {service}"
    pid_before = site.lab.exec("a11", f"{mask}; {show_pid}").stdout

    assert site.apply()["verified"]["ok"], "the port belongs to the deployment's own server"
    assert site.lab.exec("a11", show_pid).stdout == pid_before, "the server must not be restarted"

    site.lab.exec("a11", f"{mask}; systemctl kill -s KILL {service}; sleep 1")
    (finding,) = until(
        lambda: [f for f in site.run("check", "--json").json["findings"] if f["rule"] == "start-failed"]
    )
    assert service in finding["evidence"], finding
    assert "masked" in finding["evidence"], finding
    assert finding["fix"].split("\n")[-1].strip() == "redkeep apply"
    assert site.apply()["verified"]["ok"]
    assert site.run("status", "--json").ok().json["state"] == "ok"

    start_by_hand = (
        f"u=$(systemctl show -p User --value {service}); c=$(systemctl cat {service} | sed -n 's/^ExecStart=//p'); "
        f"systemctl stop {service}; setsid runuser -u $u -- $c >/dev/null 2>&1 & "
        "until ss -Htln | grep -q :6379; do sleep 0.1; done"
    )
    site.lab.exec("a11", start_by_hand)
    advice = site.run("apply", "--yes", "--json").error(1, "a11:6379 was started by hand")[2]
    site.run(*advice.rpartition("redkeep ")[2].split())
    site.lab.exec("a11", "while pgrep -x redis-server; do sleep 0.1; done")
    assert site.apply()["verified"]["ok"]
