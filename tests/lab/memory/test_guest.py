"""A second application on the same hosts, a host without memory for its backup, and what stays after ``destroy``."""

import re

import pytest

from tests.lab.modules.test_modules_backup import little_memory
from tests.lab.site import Site, eventually

pytestmark = pytest.mark.timeout(900)

ENGINE = "engine: {flavor: redis, source: package}\n"
SNAPSHOTS = "find /mnt/backups/shop/2* -name '*.rdb.gz.bin' -printf '%f\\n' | sed s/.rdb.gz.bin//"


@pytest.mark.safety
def test_a_second_init_does_not_rewrite_the_first_deployment(fresh_lab, tmp_path):
    lab = fresh_lab(["a11"], layers=["redis"])
    first, second = Site.at(lab, tmp_path / "first"), Site.at(lab, tmp_path / "second")

    def init(site, *options, port=7000, more=""):
        host = ("--host", f"a11={lab['a11'].ssh}")
        site.run("init", "--force", "--mode", "standalone", "--port", str(port), *host, *options).ok()
        site.run.write(site.run.file.read_text() + ENGINE + more)

    init(first, more="backup: {to: /srv/backups, every: 1h}\n")
    first.apply()
    init(second, more="backup: {to: /srv/backups, every: 1h}\n")  # a script, in a new folder each time
    assert second.run("plan").ok().stdout.startswith("A deployment named main already exists")
    assert second.apply()["changed"] is False
    init(second)
    refusal = second.run("apply", "--yes", "--json")
    *_, ways = refusal.error(4, "already exists", "backup.every: 1h", "change `name`", "To join main")
    assert first.apply()["changed"] is False
    init(second, more="\n".join(re.findall("`(.*?)`", ways.partition("If you lack")[2])))
    assert second.apply()["changed"] is False

    init(second, "--name", "blog", port=7001)
    second.apply()
    stays = first.run("destroy", "--delete-data", "--yes", "--json").ok().json["stays"]
    assert stays == {
        "a11": [
            "/opt/redkeep, for the deployment blog",
            "the backups in /srv/backups; to read them, you need the backup key",
        ]
    }
    assert "the packages redis-server" in second.run("destroy", "--delete-data", "--yes").ok().text
    lab.exec("a11", "test ! -e /opt/redkeep")


def test_another_host_takes_the_backup_of_one_without_memory(fresh_lab, tmp_path):
    hosts = ["a11", "a12", "a13"]
    lab = fresh_lab(hosts, layers=["redis"], shared="/mnt/backups")
    site = Site.at(lab, tmp_path)
    site.write(
        f"mode: sentinel\nport: 7000\nsentinel_port: 26380\n{ENGINE}backup: {{to: /mnt/backups, every: 7d}}"
    )
    site.apply()
    site.run("cli", "SET", "a", "b").ok()
    for host in hosts:
        lab.exec(host, "systemctl stop 'redkeep-shop-backup*' && rm -f /var/lib/redkeep/shop/backup/done-*")
    lab.exec("a11", "rm -rf /mnt/backups/shop/2*")

    def run_timers():
        runs = [lab.exec(host, "/var/lib/redkeep/shop/bin/backup due", check=False) for host in hosts]
        return "".join(run.stderr for run in runs)

    def senders():
        return [name.rpartition(".")[2] for name in lab.exec("a11", SNAPSHOTS).stdout.split()]

    with little_memory(lab, "a12", 100), little_memory(lab, "a11", 100):
        assert [run_timers() for _ in range(4)] == [""] * 4
        assert senders() == ["a13-7000"]
        assert site.run("backup", "now", "--json").ok().json["keys"] == 1
        assert senders() == ["a13-7000"] * 2
        with little_memory(lab, "a13", 100):
            site.run("backup", "now").error(1, "too little free memory")
            site.run("restore", "--yes").error(1, "too little free memory")
    assert run_timers() == ""
    assert senders() == ["a13-7000"] * 2
    eventually(lambda: site.run("backup", "verify").ok())
