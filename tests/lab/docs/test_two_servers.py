"""Two hosts of 1 GB, with a witness of 256 MB or without one. Containers write through the endpoint."""

import pytest

from tests.lab.alerts.alerted import ALERTS, BASE, alerted
from tests.lab.images.repackaged import FIXED, offer_flawed, publish, revision
from tests.lab.machines.hardware import ONE_GB
from tests.lab.site import NAME, Site
from tests.lab.window.windows import WANT_REBOOT, await_message, logs, window
from tests.lab.workloads.readmeshop import WRITER
from tests.live.servers import until

pytestmark = [pytest.mark.lab, pytest.mark.live, pytest.mark.timeout(2400)]

PAIR, WITNESS = ["a11", "a12"], "a13"
COMMON = (
    "engine: {source: package}\nmaxmemory: auto\n"
    "endpoint: {port: 6400, containers: true, hosts: [a11, a12]}\n"
)
STORE = f"backup: {{to: 'sftp:{WITNESS}:/var/backups/redkeep', every: 1h}}\n"


class Containers:
    """One on each data host."""

    def __init__(self, site):
        self._lab, self._site = site.lab, site
        lines, password = site.run("client", "compose").ok().stdout, site.access()["common"]["password"]
        for host in PAIR:
            self._lab.tenants.docker(host)
            self._lab.tenants.compose(
                host, "shop", WRITER, lines=lines, variables={"REDIS_PASSWORD": password}
            )
            self._lab.exec(
                host, "sync -f /var/lib/docker"
            )  # Docker does not, so a power cut would break its image
        self.await_writes()

    def acknowledged(self, hosts=PAIR):
        reads = (self._lab.tenants.inside(host, "shop", "cat /tmp/keys", check=False) for host in hosts)
        return {key for read in reads for key in read.stdout.replace("\0", " ").split()}

    def await_writes(self, hosts=PAIR):
        for host in hosts:
            count = len(self.acknowledged([host])) + 2
            until(lambda: len(self.acknowledged([host])) > count, seconds=120, what=f"a write on {host}")  # noqa: B023


def missing(site, keys, host="a11"):
    password = site.access()["common"]["password"]
    listing = site.lab.exec(host, f"REDISCLI_AUTH={password} redis-cli -p 6400 --scan").stdout
    return keys - set(listing.split())


def nodes(site):
    return sorted(node["name"] for node in site.wait_ok()["nodes"])


def test_two_hosts_get_a_witness_which_then_gets_data(fresh_lab, tmp_path):
    lab = fresh_lab([*PAIR, WITNESS], layers=["docker"], memory=ONE_GB)
    site = Site.at(lab, tmp_path)
    site.write(f"mode: standalone\nreplicas: 1\n{COMMON}", only=PAIR)
    site.apply()
    containers = Containers(site)

    before = containers.acknowledged()
    lab.power_cut("a11")
    assert "promote a12:6379" in " ".join(site.run("status").transcript.split())
    site.run("promote", "a12:6379", "--yes").ok()
    containers.await_writes(["a12"])
    lab.power_on("a11")
    site.apply()
    containers.await_writes()
    lost_by_the_cut = missing(site, containers.acknowledged())
    assert not lost_by_the_cut & before

    site.write(f"mode: sentinel\n{COMMON}", witness=WITNESS)
    site.apply()
    assert nodes(site) == ["a11:26379", "a11:6379", "a12:26379", "a12:6379", "a13:26379"]
    site.write(f"mode: sentinel\n{COMMON}{STORE}")
    site.apply()
    assert "a13:6379" in nodes(site)
    site.write(f"mode: sentinel\n{COMMON}{STORE}", witness="a12")  # the primary's host
    site.apply()
    site.run("backup", "now").ok()
    assert "a12:6379" not in nodes(site)
    left = lab.exec("a12", f"ls {BASE}/backup; systemctl list-timers --all").stdout
    assert ("ssh-" in left, f"{NAME}-backup" in left) == (False, False), left
    containers.await_writes()
    assert missing(site, containers.acknowledged()) == lost_by_the_cut
    assert site.apply()["changed"] is False


def test_a_witness_votes_keeps_the_backups_and_gives_them_back(fresh_lab, tmp_path):
    lab = fresh_lab([*PAIR, WITNESS], layers=["docker"], memory=ONE_GB, witness=WITNESS)
    text = f"mode: sentinel\n{COMMON}{STORE}{ALERTS}"
    with alerted(lab, tmp_path) as hosts:
        site = hosts.site
        site.run.timeout = 900
        offer_flawed(lab, list(lab.hosts), (FIXED,))
        site.write(text, witness=WITNESS)
        site.run("apply", "--yes", env=hosts.urls).ok()
        containers = Containers(site)
        site.run("cli", "SETRANGE", "large", str(100 << 20), "x").ok()  # more than the witness could load
        site.run("backup", "now").ok()
        print(site.run("check").text)
        hosts.news()
        assert hosts.look() == []

        for host in ("a11", WITNESS):
            others, before = [each for each in PAIR if each != host], containers.acknowledged()
            containers.await_writes()
            lab.power_cut(host)
            containers.await_writes(others)
            assert not missing(site, before, others[0])
            lab.power_on(host)
            site.wait_ok(400)
            containers.await_writes()
        lost_by_cuts = missing(site, containers.acknowledged())
        print("the power cuts lost", len(lost_by_cuts), "of", len(containers.acknowledged()), "writes")

        publish(lab, list(lab.hosts), FIXED)
        hosts.on_all(WANT_REBOOT)
        site.write(text + window(reboot=True), witness=WITNESS)
        site.apply()
        hosts.on_all(f"touch -d -1min {BASE}/operator.lock; systemctl start --no-block redkeep-{NAME}-window")
        print(*await_message(hosts, "the window has updated"), sep="\n")
        assert [revision(lab, host) for host in lab.hosts] == [FIXED] * 3, logs(hosts)
        containers.await_writes()
        written = containers.acknowledged()
        assert missing(site, written) == lost_by_cuts
        site.run("backup", "now").ok()
        assert not [*(lab.root_of(WITNESS) / BASE[1:]).rglob("*.rdb")]

        for host in PAIR:
            lab.reinstall(host)
        (tmp_path / "new").mkdir()
        new = Site.at(lab, tmp_path / "new")  # another computer
        new.run.timeout = 900
        new.write(text, witness=WITNESS)
        print(new.run("apply", "--yes").ok().transcript)
        new.wait_ok()
        assert missing(new, {*written, "large"}) == lost_by_cuts
        print(new.run("restore", "--yes").ok().transcript)
        assert missing(new, {*written, "large"}) == lost_by_cuts
