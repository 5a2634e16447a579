"""The hosts send alerts. ``python -m bench.alerts`` causes every kind of trouble in every mode, with the real timers."""

import pytest

from tests.lab.backup.test_backup_lab import BACKUP, CREDENTIALS, s3_server
from tests.lab.site import NAME, unit
from tests.live.servers import until
from tests.terminal import at_terminal

from .alerted import ALERTS, BASE, TOKEN, alerted

pytestmark = pytest.mark.timeout(900)

HOSTS = ["a11", "a12", "a13"]
COMMON_SETTINGS = "engine: {flavor: redis, source: package}\nclients: public\nfailover: fast\n"
WITH_HEARTBEAT = ALERTS.replace("from:", "heartbeat: {env: SHOP_HEARTBEAT}, from:")


def traces(shop):
    search = f"grep -rls {TOKEN} /var/lib/redkeep /run /etc /var/log /tmp; journalctl -q | grep {TOKEN}"
    return "".join(shop.on_all(search)).split()


def test_one_message_and_one_recovery_although_a_host_cannot_send(fresh_lab, tmp_path):
    lab = fresh_lab(HOSTS)
    with alerted(lab, tmp_path) as shop:
        site = shop.site
        site.write(f"mode: sentinel\n{COMMON_SETTINGS}{ALERTS}")
        shop.block("a12")
        applied = site.run("apply", "--yes", "--json", env=shop.urls)
        assert applied.status == 1, applied.transcript
        assert [each["what"].split(":")[0] for each in applied.json["not_set_up"]] == [
            "a12 cannot send to SHOP_ALERTS"
        ]
        assert TOKEN not in applied.transcript
        assert sorted(text.splitlines()[0] for text in shop.news()) == [
            f"shop: test message from {h}" for h in ("a11", "a13")
        ]

        assert "Alerts: a12 cannot send" in site.run("status").ok().text

        lab.shut_down("a11")
        (alert,) = shop.look()
        assert "took over from a11:6379\nthe host a11 does not answer" in alert
        assert alert.endswith("redkeep status")
        lab.power_on("a11")
        site.wait_ok()
        news = shop.look()
        (recovery,) = [text for text in news if text.startswith("shop: recovered")]
        assert recovery.startswith("shop: recovered. Answering again: a11:26379, a11:6379")
        # The others can learn only with their next look that a12 has failed to send.
        assert all("a12 cannot send" in text for text in news if text != recovery), news

        shop.unblock("a12")
        assert site.apply()["changed"]
        assert [text.splitlines()[0] for text in shop.news()] == ["shop: test message from a12"]
        site.run("switchover", "--yes").ok()
        assert not site.apply()["changed"]
        assert shop.look() == []

        assert traces(shop) == [f"{BASE}/alerts/recipients"] * 3
        site.write(f"mode: sentinel\n{COMMON_SETTINGS}")
        assert site.status()["state"] == "ok"
        site.apply()
        assert traces(shop) == []


def test_a_failover_and_the_return_of_its_host_are_two_messages(fresh_lab, tmp_path):
    lab = fresh_lab(HOSTS)
    with alerted(lab, tmp_path) as shop:
        site = shop.site
        site.write(f"mode: cluster\n{COMMON_SETTINGS}{ALERTS}")
        site.run("apply", "--yes", env=shop.urls).ok()
        with lab.inside("cli"):
            for number in range(30):
                site.client().set(number, number)
        shop.look()
        lab.power_cut("a11")
        (alert,) = shop.await_news()
        assert "took over from a11:" in alert
        lab.power_on("a11")
        (recovery,) = shop.await_news()
        assert recovery.startswith("shop: recovered. Answering again: a11:")
        assert bool(site.status()["kept"]) == ("may be missing, because a11:" in recovery)
        assert shop.look() == []


def test_a_failover_just_after_a_restore_is_reported(fresh_lab, tmp_path):
    lab = fresh_lab(HOSTS)
    with alerted(lab, tmp_path) as shop, s3_server(lab, tmp_path):
        site = shop.site
        site.write(f"mode: sentinel\n{COMMON_SETTINGS}{BACKUP}{ALERTS}")
        site.run("apply", "--yes", env=CREDENTIALS | shop.urls, timeout=600).ok()
        site.run("cli", "set", "a", "1").ok()
        site.run("backup", "now").ok()
        shop.look()
        shop.on_all("systemctl stop redkeep-shop-keep.timer")  # no look between the restore and the failover
        site.run("restore", "--yes", timeout=600).ok()
        primary = site.primaries()[0]["name"]
        lab.power_cut(primary.partition(":")[0])
        until(lambda: primary not in [node["name"] for node in site.primaries()] and site.primaries())
        (alert,) = shop.look()
        assert f"took over from {primary}" in alert


def test_a_failover_just_before_a_command_is_reported(fresh_lab, tmp_path):
    lab = fresh_lab(HOSTS)
    with alerted(lab, tmp_path) as shop:
        site = shop.site
        site.write(f"mode: sentinel\n{COMMON_SETTINGS}{ALERTS}")
        site.run("apply", "--yes", env=shop.urls).ok()
        site.run("cli", "set", "a", "1").ok()
        shop.look()
        shop.on_all("systemctl stop redkeep-shop-keep.timer")  # no look between the failover and the command
        primary = site.primaries()[0]["name"]
        host, _, port = primary.partition(":")
        lab.exec(host, f"systemctl kill -s STOP {unit(int(port))}")
        until(
            lambda: primary not in [node["name"] for node in site.primaries()] and site.primaries(),
            seconds=60,
        )
        lab.exec(host, f"systemctl kill -s CONT {unit(int(port))}")
        site.run("apply", "--yes").ok()
        site.run("restart", "--yes").ok()
        said = "\n".join(shop.look())
        assert (said.count("took over from"), f"took over from {primary}" in said) == (1, True), said


def test_a_host_that_can_send_again_says_so(fresh_lab, tmp_path):
    lab = fresh_lab(HOSTS[:2])
    with alerted(lab, tmp_path) as shop:
        site = shop.site

        def look():
            shop.on_all("systemctl reset-failed")  # systemd allows five starts within ten seconds
            return shop.look()

        site.write(f"mode: standalone\nreplicas: 1\nengine: {{flavor: redis, source: package}}\n{ALERTS}")
        site.run("apply", "--yes", env=shop.urls).ok()
        look()
        shop.block("a12")
        # Only a12 sees this notice. It tries to send it only if a11 does not look meanwhile, and take it over.
        lab.exec("a11", f"systemctl stop redkeep-{NAME}-keep.timer")
        lab.exec("a12", f"install -d -m 755 {BASE}/6379/data/kept/20260301-021500")
        start = f"systemctl reset-failed; systemctl start redkeep-{NAME}-alerts.service"
        tried = f"{start}; test -e {BASE}/alerts/failing && echo yes"
        until(lambda: lab.exec("a12", tried, check=False).stdout, seconds=60)
        lab.exec("a11", f"systemctl start redkeep-{NAME}-keep.timer")
        until(lambda: "a12 cannot send" in "\n".join(look()), seconds=60)
        look()
        assert "Alerts: a12 cannot send" in site.run("status").text
        shop.unblock("a12")
        assert [text.splitlines()[0] for text in look()] == ["shop: the host a12 can send alerts again"]
        assert "Alerts: from the hosts" in site.run("status").text
        assert look() == []


def test_apply_asks_for_what_is_missing(fresh_lab, tmp_path):
    lab = fresh_lab(["a11"])
    with alerted(lab, tmp_path) as shop, s3_server(lab, tmp_path):
        site = shop.site
        site.write(f"mode: standalone\nengine: {{flavor: redis, source: package}}\n{BACKUP}{WITH_HEARTBEAT}")
        planned = site.run("plan").ok().text
        for words in (*CREDENTIALS, *shop.urls, "Alerts: from the hosts", "if your only host fails"):
            assert words in planned
        applied = site.run("apply", "--yes")
        assert applied.status == 1, applied.transcript
        assert "backups are not set up" in applied.text
        assert "alerts are not set up" in applied.text

        with at_terminal(site.run, "apply") as screen:
            for name, value in (CREDENTIALS | {"AWS_SECRET_ACCESS_KEY": "mistyped"} | shop.urls).items():
                screen.answer(rf"{name} \(Enter", value)
            assert screen.finish() == 1, screen.text
        assert TOKEN not in screen.text
        assert len(shop.news()) == 1
        with at_terminal(site.run, "apply") as screen:
            for name, value in (CREDENTIALS | {"AWS_ACCESS_KEY_ID": ""}).items():
                screen.answer(rf"{name} \(Enter keeps", value)
            screen.answer("first backup now", "yes")
            screen.expect("is stored and verified.*redkeep backup key")
            assert screen.finish() == 0, screen.text
        assert "nothing to do" not in screen.text
        assert not [
            file for file in tmp_path.rglob("*") if file.is_file() and TOKEN.encode() in file.read_bytes()
        ]
        site.run("plan", "--check").ok()

        site.run("watch", "--test").ok()
        assert len(shop.news()) == 1
        shop.receiver.beats.clear()
        assert shop.look() == []
        assert f"/beat/{TOKEN}" in shop.receiver.beats
        site.run("destroy", "--yes").ok()
        assert traces(shop) == []


def test_a_running_watch_and_the_hosts_do_not_both_send(fresh_lab, tmp_path):
    lab = fresh_lab(HOSTS[:2])
    with alerted(lab, tmp_path) as shop:
        site = shop.site
        site.write(f"mode: standalone\nreplicas: 1\nengine: {{flavor: redis, source: package}}\n{ALERTS}")
        site.run.environment = {**site.run.environment, **shop.urls}
        site.apply()
        shop.news()
        with at_terminal(site.run, "watch") as screen:
            screen.expect("Writes work")
            lab.exec("a11", f"systemctl kill -s STOP {unit(6379)}")
            screen.expect("takes no writes")
            told = shop.look()
            assert told
            assert not [text for text in told if "Seen by" in text]
        lab.exec("a11", f"systemctl kill -s CONT {unit(6379)}")
        (recovery,) = shop.look()
        assert recovery.startswith("shop: recovered. Writes to the primary work again")


def test_an_apply_without_steps_restores_what_a_host_needs_to_send(fresh_lab, tmp_path):
    lab = fresh_lab(["a11"])
    with alerted(lab, tmp_path) as shop:
        site = shop.site
        site.write(f"mode: standalone\nengine: {{flavor: redis, source: package}}\n{ALERTS}")
        site.run("apply", "--yes", env=shop.urls).ok()
        for damage in (
            f"echo 'exit 1' >{BASE}/alerts/python",
            "rm /opt/redkeep/*/apprise/__init__.py",
            f"rm {BASE}/alerts/recipients",
        ):
            lab.exec("a11", damage)
            site.run("apply", "--yes", env=shop.urls).ok()
            shop.news()
            site.run("watch", "--test").ok()
            assert [text.splitlines()[0] for text in shop.news()] == ["shop: test message from a11"], damage

        site.run("release", "--yes").ok()
        assert traces(shop) == []
