"""The way from one server to an encrypted Cluster, behind firewalls, while Lettuce writes and the watch runs."""

from contextlib import ExitStack, closing, contextmanager

import pytest

from tests.killed import killed_after
from tests.lab.backup.test_backup_lab import BACKUP, CREDENTIALS, s3_server
from tests.lab.firewall.test_host_firewalls import reaches, start, switch_on
from tests.lab.site import NAME, Site, eventually, unit
from tests.lab.workloads.lettuce import lettuce
from tests.live.servers import until
from tests.releases.released import WITH_JOBS, Released

pytestmark = [pytest.mark.timeout(2400)]

HOSTS, APPLICATION = ("a11", "a12", "a13"), "a14"
ENGINES = {"redis": "{flavor: redis, source: package}", "valkey": "{flavor: valkey, source: bundled}"}
READY = "--applications-ready"


class Journey:
    def __init__(self, site, engine):
        self.site, self.lab, self.acknowledged = site, site.lab, {}
        allowed = self.lab[APPLICATION].private
        self.common = f"engine: {ENGINES[engine]}\naccept_risk: true\nallow_from: [{allowed}]\n{BACKUP}"

    def change(self, text):
        kept = {copy["id"] for copy in self.site.status()["kept"]}
        self.site.write(self.common + text, only=HOSTS)
        result = self.site.apply(READY)
        print(repr(text), result["seconds"], result["problems"], flush=True)
        assert result["verified"]["ok"], result
        assert {copy["id"] for copy in self.site.status()["kept"]} <= kept, "only crashes raise an alarm"

    @contextmanager
    def application(self, prefix, *, one_address=False):
        """Runs Lettuce with the settings that ``url`` gives now. It must still write at the end."""
        urls = self.site.run("url", "--reveal", "--json").ok().json
        mode, url = "standalone" if one_address else urls["mode"], urls["primaries"][0]
        if mode == "sentinel":
            login = url.rpartition("@")[0].replace("://", "-sentinel://")
            url = f"{login}@{','.join(urls['sentinels'])}#{NAME}"
        arguments = [prefix, mode, url, urls["ca"]]
        with lettuce(
            self.lab, APPLICATION, self.site.run.folder / prefix, arguments, "GrowingWriter"
        ) as file:
            self.acknowledged[prefix] = file
            yield
            size = file.stat().st_size
            until(lambda: file.stat().st_size > size + 100, seconds=90)

    @contextmanager
    def client(self):
        site = Site(self.lab, self.site.run)
        site.access()
        with self.lab.inside(APPLICATION), closing(eventually(site.client)) as client:
            yield client

    def kill_primary(self):
        """No application writes meanwhile, because a crash may lose the last writes."""
        old = self.site.primaries()[0]
        service = unit(old["name"].rpartition(":")[2])
        drop_in = f"/run/systemd/system/{service}.d"
        no_restart = (
            f"mkdir {drop_in}; printf '[Service]\\nRestart=no\\n' >{drop_in}/no.conf; systemctl daemon-reload"
        )
        count = len(self.site.primaries())
        self.lab.exec(old["host"], f"{no_restart}; kill -9 $(systemctl show -P MainPID {service})")
        until(lambda: len(self.site.primaries()) == count, seconds=120)
        self.lab.exec(
            old["host"], f"rm -r {drop_in}; systemctl daemon-reload; systemctl start {service}", timeout=120
        )
        self.site.apply()
        self.site.wait_ok()

    def lost(self):
        keys = [
            f"{prefix}:{n}" for prefix, file in self.acknowledged.items() for n in file.read_text().split()
        ]
        print(len(keys), "acknowledged writes")
        with self.client() as client:
            return set(keys) - set(client.scan_iter(count=1000))


def test_one_server_grows_into_an_encrypted_cluster(fresh_lab, tmp_path):
    """A release has created the server and its first backup."""
    lab = start(fresh_lab, "iptables", *HOSTS, APPLICATION)
    for host in HOSTS:
        switch_on(lab, host, "iptables")
    site = Site.at(lab, tmp_path)
    run, journey = site.run, Journey(site, "redis")
    run.environment, run.timeout = {**run.environment, **CREDENTIALS}, 900
    with s3_server(lab, tmp_path), ExitStack() as stack:
        first = Released.like(run, WITH_JOBS)
        site.write(journey.common + "mode: standalone", only=HOSTS[:1])
        first("apply", "--yes").ok()
        first("cli", "SET", "order", "paid").ok()
        backup = first("backup", "now", "--json").ok().json["id"]
        log = stack.enter_context((tmp_path / "watch.log").open("w"))
        watch = lab.popen(run.argv("watch"), cwd=tmp_path, env=run.variables(), stdout=log, stderr=log)
        stack.enter_context(watch)
        stack.callback(watch.terminate)

        with journey.application("single"):
            journey.change("mode: sentinel")
        with journey.application("clear"):
            journey.change("mode: sentinel\ntls: both")
        journey.kill_primary()
        with journey.application("encrypted"):
            journey.change("mode: sentinel\ntls: true")
        for host in HOSTS:
            assert (
                lab.exec(
                    host, "ss -Htn state established state listening '( sport = 6379 or sport = 26379 )'"
                ).stdout
                == ""
            )
        journey.kill_primary()
        with journey.application("direct", one_address=True):
            journey.change("mode: cluster\nshards: 1\ntls: true")
        with journey.application("cluster"):
            journey.change("mode: cluster\ntls: true")
            run("restart", "--reboot", "--yes").ok()
        journey.kill_primary()
        assert (journey.lost(), watch.poll()) == (set(), None)

        run("backup", "now").ok()
        run("restore", backup, "--yes").ok()
        with journey.client() as client:
            assert (client.get("order"), client.get("single:1")) == ("paid", None)


def test_a_migration_between_deployments_passes_their_firewalls(fresh_lab, tmp_path):
    lab = start(fresh_lab, "iptables", "a11", "a12")
    old, new = Site.at(lab, tmp_path / "old"), Site.at(lab, tmp_path / "new")
    for site, host in ((old, "a11"), (new, "a12")):
        switch_on(lab, host, "iptables")
        site.write(f"mode: standalone\nengine: {ENGINES['redis']}\nallow_from: [192.0.2.7]", only=[host])
        site.apply()
    old.run("cli", "SET", "order", "paid").ok()
    for options in (["--cancel"], ["--cut-over", "--back", "--cut-over", "--finish"]):
        for argument in (str(old.run.file), *options):
            new.run("migrate", argument, "--yes", READY).ok()
        assert not reaches(lab, "a12", lab["a11"].private)
        assert not reaches(lab, "a11", lab["a12"].private)
        assert lab["a12"].private not in lab.exec("a11", "iptables -S; nft list ruleset").stdout
    assert "paid" in new.run("cli", "GET", "order").ok().stdout


def test_tls_keeps_its_port_after_a_release(fresh_lab, tmp_path):
    site = Site.at(start(fresh_lab, "iptables", "a11"), tmp_path)
    for tls in ("false", "both", "true"):
        site.write(f"mode: standalone\nengine: {ENGINES['redis']}\ntls: {tls}")
        site.apply(READY)
    site.run("release", "--yes").ok()
    assert site.apply()["endpoints"][0]["address"].endswith(":7379")


@pytest.mark.parametrize(
    ("before", "after", "action"),
    [
        ("mode: sentinel", "mode: sentinel\ntls: both", "relink"),
        ("mode: standalone", "mode: cluster\nshards: 1", "enable-cluster"),
    ],
)
def test_the_primarys_host_is_lost_halfway(fresh_lab, tmp_path, before, after, action):
    lab = fresh_lab([*HOSTS, "a14"], layers=["redis"])
    site = Site.at(lab, tmp_path)
    site.run.timeout = 900
    common = f"engine: {ENGINES['redis']}\naccept_risk: true\nport: 7000\nsentinel_port: 26380\nreplicas: 1\n"
    site.write(common + before, only=HOSTS)
    site.apply()
    site.run("cli", "SET", "order", "paid").ok()
    site.write(common + after, only=HOSTS)
    assert killed_after(site.run, ("apply", "--yes", READY), 1, lab.popen, action=action)
    lab.power_cut("a11")
    site.write(common + after, only=[*HOSTS[1:], "a14"])
    site.run("apply", "--yes", READY).error(4, "--lost a11")
    assert site.apply(READY, "--lost", "a11")["verified"]["ok"]
    assert "paid" in site.run("cli", "GET", "order").ok().stdout


def test_the_old_primary_gets_its_role_back_if_the_interim_one_is_lost(fresh_lab, tmp_path):
    lab = fresh_lab([*HOSTS, "a14"], layers=["redis"])
    site = Site.at(lab, tmp_path)
    site.run.timeout = 900
    common = f"engine: {ENGINES['redis']}\nport: 7000\nreplicas: 2\nshards: 1\nmode: "
    site.write(common + "standalone", only=HOSTS)
    site.apply()
    site.run("cli", "SET", "order", "paid").ok()
    site.write(common + "cluster", only=HOSTS)
    assert killed_after(site.run, ("apply", "--yes", READY), 2, lab.popen, action="enable-cluster")
    lab.power_cut("a12")
    site.write(common + "cluster", only=["a11", "a13", "a14"])
    site.apply(READY, "--lost", "a12")
    assert [node["host"] for node in site.primaries()] == ["a11"]
    assert "paid" in site.run("cli", "GET", "order").ok().stdout
