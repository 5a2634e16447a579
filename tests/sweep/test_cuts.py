"""The sweep of cuts: all hosts lose power right after each command, and what it has reported as done is still there."""

import os
import secrets
import shlex
import time
from concurrent.futures import ThreadPoolExecutor

import pytest

from tests.histories.judges import within
from tests.lab.backup.test_backup_lab import CREDENTIALS, s3_server
from tests.lab.conftest import fresh_lab  # noqa: F401
from tests.lab.site import Site, eventually, unit

pytestmark = [pytest.mark.lab, pytest.mark.timeout(3600)]
pytestmark += [pytest.mark.filterwarnings("ignore::pytest.PytestUnraisableExceptionWarning")]

KEYS = [f"key:{number}" for number in range(30)]
S3 = f"{{to: 's3:http://198.51.100.200:9000/shop-backups', environment: [{', '.join(CREDENTIALS)}]}}"
MODES = {
    "single": (1, "mode: standalone\npersistence: rdb+aof\nbackup: {to: /srv/backups}"),
    "standalone": (2, f"mode: standalone\nreplicas: 1\nbackup: {S3}"),
    "sentinel": (3, f"mode: sentinel\npersistence: rdb+aof\nbackup: {S3}"),
    "cluster": (3, f"mode: cluster\nbackup: {S3}"),
}


class Cuts:
    def __init__(self, site, hosts):
        self.site, self.lab, self.hosts = site, site.lab, hosts
        #: what each of KEYS must have
        self.value = None
        self.cuts = self.lossy = 0

    def after(self, *words, value=None, healthy=True):
        """Runs a command, cuts the power, and checks the deployment. ``value`` is what the command gives the keys."""
        result = self.site.run(*words, "--json").ok().json
        name = f"root/{secrets.token_hex(4)}"
        for host in self.hosts:
            (self.lab.root_of(host) / name).write_text("not synced")
        with ThreadPoolExecutor() as threads:
            list(threads.map(self.lab.power_cut, self.hosts))
            canaries = [self.lab.root_of(host) / name for host in self.hosts]
            self.lossy += not any(each.exists() and each.read_text() for each in canaries)
            list(threads.map(self.lab.power_on, self.hosts))
        self.cuts, self.value = self.cuts + 1, value or self.value
        print(time.strftime("%T"), "cut", self.cuts, "after", *words, flush=True)
        if healthy:
            self.site.trust_keys()  # also forgets the password
            eventually(self.read, 240)
            self.site.wait_ok()
            assert self.read() == {self.value}, words
            assert self.site.run("plan", "--json").ok().json["steps"] == [], words
        return result

    def read(self):
        with self.site.client() as client:
            return set(map(client.get, KEYS))

    def write(self, value):
        """The application's own writes are put on disk here, because no command has promised that."""
        with self.site.client() as client:
            for key in KEYS:
                client.set(key, value)
        time.sleep(2)
        for node in self.site.status()["nodes"]:
            if node["role"] != "sentinel":
                eventually(self.site.admin(node["name"]).save)
        self.value = value


def pytest_generate_tests(metafunc):
    """``make sweep`` runs every mode. A tier runs two, which between them have every command and both stores."""
    if "mode" in metafunc.fixturenames:
        metafunc.parametrize("mode", ["single", "cluster"] if metafunc.config.option.tier else list(MODES))


def test_done_means_on_disk(fresh_lab, tmp_path, mode):  # noqa: F811
    count, text = MODES[mode]
    hosts = ["a11", "a12", "a13"][:count]
    lab = fresh_lab([*hosts, "a21"], layers=["redis"], real_disks=True)
    site = Site.at(lab, tmp_path)
    site.run.environment = {**site.run.environment, **CREDENTIALS}
    cuts, ready = Cuts(site, hosts), ("--yes", "--applications-ready")
    text += "\nport: 7000\nsentinel_port: 26380\nclients: public\ntls: false\naccept_risk: true\n"
    package = "engine: {flavor: redis, source: package}\n"
    with s3_server(lab, tmp_path), lab.inside("cli"):
        site.write(text + package, only=hosts)
        cuts.after("apply", "--yes")
        if mode == "cluster":  # a migration would leave it with one shard
            cuts.write("first")
        else:
            old = "redis-cli -a old --no-auth-warning"
            lab.exec(
                "a21", "systemctl stop redis-sentinel; redis-cli CONFIG SET bind 0.0.0.0 requirepass old"
            )
            site.run("migrate", f"redis://:old@{lab['a21'].private}:6379", *ready).ok()
            lab.exec("a21", f"{old} MSET {' '.join(f'{key} first' for key in KEYS)}")
            site.run("migrate", "--cut-over", *ready).ok()
            cuts.after("migrate", "--finish", *ready, value="first")
        first = cuts.after("backup", "now")["id"]
        cuts.write("second")
        safety = cuts.after("restore", first, "--yes", value="first")["kept"]
        saved = cuts.after("restore", safety, "--keys", "key:*", "--yes", value="second")["kept"]
        cuts.after(
            "rescue", "redis", saved, "--into", str(site.run.file), "--replace", "--yes", value="first"
        )
        site.write(text + package + "maxmemory: 300MiB\nsettings: {hz: 20}", only=hosts)
        cuts.after("apply", "--yes")
        password = site.access()["common"]["password"]
        cuts.after("rotate", "all", "--yes")
        cuts.after("rotate", "--finish", *ready)
        assert site.access()["common"]["password"] != password
        if mode != "single":
            cuts.after("switchover", site.primaries()[0]["name"], *ready)
        if mode == "cluster":
            source, target, _ = (node["name"] for node in site.primaries())
            cuts.after("reshard", "--from", source, "--to", target, "--slots", "2000", "--yes")
        cuts.after("restart", "--yes")
        with site.client() as client:
            client.setrange("ballast", 101_000_000, os.urandom(1))
        time.sleep(3)
        large = site.run("backup", "now", "--json").ok().json["id"]
        cuts.write("third")
        assert cuts.after("restore", large, "--yes", value="first")["loaded_files"]
        site.write(text + "engine: {flavor: valkey, source: bundled, version: '9.0'}", only=hosts)
        cuts.after("apply", "--yes")
        cuts.after("destroy", "--yes", "--delete-data", healthy=False)
    for host in hosts:
        assert not lab.exec(
            host, "find /etc/systemd/system /var/lib/redkeep/ -name '*shop*'", check=False
        ).stdout
    assert cuts.lossy > cuts.cuts / 2, "another program on this machine syncs all disks"


def test_recovery_and_growth_are_on_disk(fresh_lab, tmp_path):  # noqa: F811
    hosts = ["a11", "a12", "a13"]
    lab = fresh_lab(hosts, layers=["redis"], real_disks=True)
    site = Site.at(lab, tmp_path)
    cuts, ready = Cuts(site, ["a11"]), ("--yes", "--applications-ready")
    text = "port: 7000\nsentinel_port: 26380\nclients: public\naccept_risk: true\npersistence: rdb+aof\n"
    text += "engine: {flavor: redis, source: package}\n"
    with lab.inside("cli"):
        site.write(text + "mode: standalone\ntls: false", only=cuts.hosts)
        site.apply()
        cuts.write("first")
        damage = "for f in /var/lib/redkeep/shop/7000/data/appendonlydir/*.incr.aof; do seq 99 >>$f; done"
        lab.exec("a11", f"systemctl stop {unit(7000)}; {damage}; systemctl start --no-block {unit(7000)}")
        assert within(120, lambda: "salvage" in str(site.status()), pause=2)
        cuts.after("salvage", "a11", "--yes")
        damaged = next(copy["id"] for copy in site.status()["kept"] if copy["reason"] == "damaged")
        cuts.after("kept", "dismiss", damaged, "--yes")
        assert damaged not in [copy["id"] for copy in site.status()["kept"]]

        cuts.hosts = hosts[:2]
        site.write(text + "mode: standalone\ntls: false\nreplicas: 1", only=cuts.hosts)
        cuts.after("apply", *ready)
        cuts.write("second")
        lab.power_cut("a12")
        with site.client() as client:
            client.mset(dict.fromkeys(KEYS, "unreplicated"))
        time.sleep(3)
        lab.power_cut("a11")
        lab.power_on("a12")
        assert within(120, lambda: "promote" in str(site.status()), pause=2)
        cuts.hosts = ["a12"]
        cuts.after("promote", "a12", "--yes", healthy=False)
        lab.power_on("a11")
        site.wait_ok()
        cuts.hosts = hosts[:2]
        assert [node["name"] for node in site.primaries()] == ["a12:7000"]
        copy = eventually(
            lambda: next(c["id"] for c in site.status()["kept"] if c["reason"] == "former-primary")
        )
        written = cuts.after("kept", "restore", copy, "--replace", "--yes", value="unreplicated")["copies"][0]
        cuts.after(*shlex.split(written["undo"])[1:], "--yes", value="second")

        cuts.hosts = hosts
        for port in (*range(8000, 8004), *range(18000, 18004), 27380):
            lab.network.open_port(port)
        for mode, tls in (
            ("sentinel", "false"),
            ("sentinel", "both"),
            ("sentinel", "true"),
            ("cluster", "true"),
        ):
            site.write(text + f"mode: {mode}\ntls: {tls}")
            cuts.after("apply", *ready)
        cuts.after("release", "--yes", healthy=False)
        assert eventually(cuts.read, 240) == {"second"}
    assert not any((lab.root_of(host) / "var/lib/redkeep/shop/identity").exists() for host in hosts)
    assert cuts.lossy > cuts.cuts / 2, "another program on this machine syncs all disks"
