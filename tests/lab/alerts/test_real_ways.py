"""A proof takes the way of the real work: on each host, without the login's environment, and in the servers' sandbox."""

from contextlib import contextmanager

import pytest

from tests.lab.backup.test_backup_lab import BACKUP, CREDENTIALS, s3_server
from tests.lab.site import NAME, Site, unit
from tests.live.servers import until
from tests.looks import look_in_lab
from tests.modules import JSON, install

from .alerted import ALERTS, BASE, alerted
from .test_host_alerts import WITH_HEARTBEAT

pytestmark = pytest.mark.timeout(900)

PAIR = "mode: standalone\nreplicas: 1\nengine: {flavor: redis, source: package}\n"
PASSWORD = "pr0xyPassw0rd"
PROXY = f"http://shop:{PASSWORD}@198.51.100.200:3128"


@contextmanager
def tinyproxy(lab, folder):
    (config := folder / "tinyproxy.conf").write_text(
        f"Port 3128\nBasicAuth shop {PASSWORD}\nLogLevel Critical\n"
    )
    process = lab.popen(["tinyproxy", "-d", "-c", str(config)])
    try:
        yield
    finally:
        process.kill()
        process.wait()


def test_a_host_behind_a_proxy_sends_alerts_and_stores_backups(fresh_lab, tmp_path):
    lab = fresh_lab(["a11", "a12"])
    with alerted(lab, tmp_path) as shop, s3_server(lab, tmp_path), tinyproxy(lab, tmp_path):
        site, text = shop.site, PAIR + BACKUP + WITH_HEARTBEAT
        shop.block("a12", 9000)
        lab.exec("a12", f"echo http_proxy={PROXY} >>/etc/environment")
        site.write(text)
        applied = site.run("apply", "--yes", "--json", env=CREDENTIALS | shop.urls, timeout=600)
        failed = applied.json["not_set_up"]
        assert [each["service"] for each in failed] == ["backups", "alerts", "alerts"], applied.transcript
        assert all("a12" in each["what"] + each["where"] and "http_proxy" in each["next"] for each in failed)
        assert "alerts-failing" in site.run("check").text
        assert "backups will fail on a12" in site.run("backup", "now").ok().stderr  # the login has the proxy
        assert "failed on a12" in site.status()["problems"][0]

        lab.exec("a12", "sed -i /http_proxy/d /etc/environment")
        site.write(text + "http_proxy: {env: SHOP_PROXY, hosts: [a12]}")
        assert "To do it: redkeep apply" in site.run("plan", env={"SHOP_PROXY": PROXY}).text
        mistyped = {"SHOP_PROXY": PROXY.replace("pr0", "pro")}
        wrong = site.run("apply", "--yes", "--json", env=mistyped, timeout=600)
        assert (wrong.status, wrong.json["not_set_up"][0]["what"]) == (1, "the HTTP proxy refuses the login")
        assert "xyPassw0rd" not in wrong.transcript
        assert site.run("apply", "--yes", "--json", env={"SHOP_PROXY": PROXY}).ok().json["problems"] == []
        assert "a12 keeps its previous HTTP proxy" in site.run("apply", "--yes", env=mistyped).stderr
        site.run("plan", "--check").ok()
        assert "alerts-failing" not in site.run("check").text
        search = (
            f"grep -rls {PASSWORD} /var/lib/redkeep /run /etc /var/log /tmp; journalctl -q | grep {PASSWORD}"
        )
        assert "".join(shop.on_all(search)).split() == [f"{BASE}/http-proxy"]
        look_in_lab(lab, ["a12"], NAME, "backup-writes")
        lab.exec("a12", f"systemctl start redkeep-{NAME}-backup-writes.service")

        lab.power_cut("a11")
        shop.news(), shop.receiver.beats.clear()
        (alert,) = shop.look()
        assert "Seen by a12" in alert
        assert shop.receiver.beats


def test_a_new_access_key_ends_the_old_refusal(fresh_lab, tmp_path):
    lab = fresh_lab(["a11"])
    site = Site.at(lab, tmp_path)
    site.write(f"mode: standalone\nengine: {{flavor: redis, source: package}}\n{BACKUP}")
    with s3_server(lab, tmp_path):
        assert "a month" in site.run("plan").ok().text
        site.run("apply", "--yes", env=CREDENTIALS).ok()
        site.run("backup", "now").ok()
        lab.exec("a11", f"sed -i s/long-secret/expired/ {BASE}/backup/credentials")
        site.run("cli", "set", "a", "1").ok()
        for _ in range(2):
            lab.exec("a11", f"systemctl start redkeep-{NAME}-backup-writes.service", check=False)
        assert "failed on a11: the backup store refuses the access key" in site.status()["problems"][0]
        assert site.run("apply", "--yes", "--json", env=CREDENTIALS).ok().json["problems"] == []


def test_a_module_that_needs_executable_memory_is_refused_beforehand(fresh_lab, tmp_path):
    site = Site.at(lab := fresh_lab(["a11"]), tmp_path)
    text = "mode: standalone\nengine: {flavor: redis, source: package}\n"
    site.write(text)
    site.apply()
    install(lab, JSON)
    site.write(text + f"modules: [{{path: {JSON}, args: [compiles]}}]")
    site.run("apply", "--yes").error(4, "cannot load the modules on a11")
    site.write(text + "modules: [json]")
    site.apply()


def test_another_host_reports_the_disk_of_one_that_cannot_send(fresh_lab, tmp_path):
    lab = fresh_lab(["a11", "a12"])
    with alerted(lab, tmp_path) as shop:
        shop.site.write(PAIR + ALERTS)
        shop.site.run("apply", "--yes", env=shop.urls).ok()
        shop.news()
        shop.block("a12")
        lab.disk.fill_system("a12")
        (alert,) = shop.await_news()
        assert alert.startswith("shop: the disk of a12 is nearly full")
        assert "the host a12 cannot send alerts" in alert
        assert "Alerts: a12 cannot send" in shop.site.run("status").text
        lab.disk.free_system("a12")
        (recovery,) = shop.await_news()
        assert recovery.startswith("shop: recovered. The disk of a12")
        lab.exec("a12", f"systemctl is-active {unit(6379)}")


def test_plan_and_apply_name_a_cut(fresh_lab, tmp_path):
    site = Site.at(lab := fresh_lab(["a11", "a12", "b13"]), tmp_path)
    site.write("mode: sentinel\nclients: public\nengine: {flavor: redis, source: package}\n")
    site.apply()
    lab.network.cut_clouds()
    until(lambda: "the network is cut" in site.run("status").text, seconds=120)
    assert "the network is cut between b13" in " ".join(site.run("plan").text.split())
    applied = site.run("apply", "--yes")
    assert (applied.status, "the network is cut" in applied.stdout) == (1, True)
