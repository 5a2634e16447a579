"""What commands say and send on the cheapest servers. The first primary is alone in its cloud."""

import re
import ssl
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing

import pytest

from tests.histories.resp import Connection, Login, address_of, ask, info
from tests.lab.site import Site, unit
from tests.lab.workloads import ballast
from tests.live.servers import until
from tests.looks import look_in_lab

pytestmark = pytest.mark.timeout(1200)

MODES = {"sentinel": "replicas: 2", "cluster": "shards: 3\nreplicas: 1"}


class Poor:
    def __init__(self, lab, folder, text, megabytes=12):
        self.lab, self.site = lab, Site.at(lab, folder)
        self.run = self.site.run
        self.site.write(f"{text}\nclients: public\npersistence: rdb+aof\nmaxmemory: 150MB")
        self.site.apply()
        url = self.run("url", "--user", "admin", "--reveal", "--json").ok().json
        self.login = Login(url["password"], url["user"], ssl.create_default_context(cafile=url["ca"]))
        servers = (node for node in self.site.status()["nodes"] if node["role"] != "sentinel")
        self.servers = {node["name"]: address_of(node["announced"]) for node in servers}
        with lab.inside():
            ballast.load(lab, list(self.servers.values()), self.login, megabytes)

    def ask(self, name, *command):
        with self.lab.inside():
            return ask(self.servers[name], self.login, *command, timeout=60)

    def info(self, name):
        with self.lab.inside():
            return info(self.servers[name], self.login, 60)

    def pair(self):
        replica = next(node for node in self.site.wait_ok()["nodes"] if node["role"] == "replica")
        return replica["primary"], replica["name"]

    def burst(self, name, prefix, megabytes):
        with self.lab.inside(), closing(Connection(self.servers[name], self.login, 120)) as connection:
            ballast.write(connection, prefix, megabytes)

    def full_syncs(self):
        logs = (
            log
            for host in self.lab.hosts
            for log in self.lab.root_of(host).glob("var/lib/redkeep/*/*/data/server.log")
        )
        return sum(log.read_text().count("Full resync from") for log in logs)

    def said(self, *command):
        result = self.run(*command)
        print(result.transcript)
        return " ".join((result.stdout + result.stderr).split())


@pytest.fixture(scope="module", params=MODES)
def poor(request, lab_factory, tmp_path_factory):
    with closing(lab_factory(["b11", "a12", "a13"], poor=True)) as lab:
        yield Poor(lab, tmp_path_factory.mktemp("poor"), f"mode: {request.param}\n{MODES[request.param]}")


def test_reboot_behind_a_burst_loses_nothing_and_needs_no_full_sync(poor):
    primary, replica = poor.pair()
    before, host = poor.full_syncs(), primary.partition(":")[0]
    poor.burst(primary, "burst", 8)
    keys = poor.ask(primary, "DBSIZE")
    assert re.search(r"degraded.* behind its primary.*wait about", poor.said("status"))
    poor.lab.shut_down(host)
    until(lambda: poor.ask(replica, "DBSIZE") == keys, seconds=120)
    poor.lab.power_on(host)
    assert poor.site.wait_ok()["kept"] == []
    assert (poor.ask(primary, "DBSIZE"), poor.full_syncs()) == (keys, before)


@pytest.mark.parametrize("poor", ["sentinel"], indirect=True)
def test_rolling_restart_is_shown_as_running_and_needs_no_full_sync(poor):
    poor.site.wait_ok()
    before, seen = poor.full_syncs(), ""
    with ThreadPoolExecutor() as pool:
        restart = pool.submit(poor.said, "restart", "--yes", "--applications-ready")
        while not restart.done() and "a restart is running" not in seen:
            seen += poor.said("status")
    assert "a restart is running" in seen
    assert "restart was interrupted" not in seen
    assert "between networks: only the writes" in restart.result()
    assert poor.site.wait_ok()["kept"] == []
    assert poor.full_syncs() == before


@pytest.mark.parametrize("poor", ["sentinel"], indirect=True)
def test_full_sync_is_shown_with_its_progress(poor):
    _, replica = poor.pair()
    host, port = replica.split(":")
    poor.lab.exec(host, f"systemctl kill -s KILL {unit(int(port))}")
    until(lambda: poor.info(replica).get("master_sync_in_progress") == "1", seconds=120)
    status = poor.said("status")
    assert re.search(r"full sync\): .* of about .*/s, about .* left", status)
    assert "no replication link" not in status
    findings = poor.run("check", "--json").json["findings"]
    assert [f["severity"] for f in findings if "full sync is running" in f["evidence"]] == ["warning"]
    assert not [f for f in findings if f["severity"] == "error" and "replica" in f["rule"]]
    assert "/s, about" in poor.said("apply", "--yes")
    assert poor.info(replica)["master_link_status"] == "up"


@pytest.mark.parametrize("poor", ["sentinel"], indirect=True)
def test_cut_between_the_clouds_is_the_one_cause(poor):
    poor.site.wait_ok()
    poor.lab.network.cut_clouds()
    time.sleep(20)
    status = poor.site.status()
    (cause,) = (problem for problem in status["health"]["problems"] if not problem["follows"])
    assert re.search(r"network is cut between b11.* and a12, a13", cause["text"])
    assert status["next"] is None
    assert "log in" not in poor.said("status")
    assert "network is cut" in poor.said("check")[:400]


def test_promotion_of_a_stale_copy_names_its_age_and_the_newer_store(lab_factory, tmp_path):
    lab = lab_factory(["b11", "a12", "a13"], poor=True, shared="/mnt/backups")
    poor = Poor(lab, tmp_path, "mode: standalone\nreplicas: 2\nbackup: {to: /mnt/backups, every: 1h}", 1)
    primary, replica = poor.pair()
    lab.network.cut_clouds()
    poor.ask(primary, "SET", "only-in-the-store", 1)
    written = time.time()

    def is_stored():
        look_in_lab(lab, lab.hosts, "shop", "backup-writes")
        return (poor.site.status()["backup"]["writes"] or 0) > written + 1

    until(is_stored, seconds=600)
    lab.power_cut("b11")
    truth = time.time() - written
    said = poor.said("promote", replica, "--yes")
    assert int(re.search(r"up to (\d+) s ago", said)[1]) >= truth
    second = re.search(r"store can be newer.* restore --at (\S+)", said)[1]
    poor.run("restore", "--at", second, "--yes").ok()
    assert poor.ask(replica, "GET", "only-in-the-store") == "1"


def test_a_primary_that_was_replaced_behind_a_cut_survives_alone(lab_factory, tmp_path):
    lab = lab_factory(["b11", "a12", "a13"], shared="/mnt/backups")
    text = "mode: cluster\nreplicas: 1\naccept_risk: true\nbackup: {to: /mnt/backups, every: 1h}"
    poor = Poor(lab, tmp_path, text, 0.1)
    nodes = poor.site.wait_ok()["nodes"]
    old, new = next((n["primary"], n["name"]) for n in nodes if (n["primary"] or "").startswith("b11"))
    key = poor.ask(old, "RANDOMKEY")

    def timers(hosts=lab.hosts):
        for host in [*hosts] * 2:  # a new source uploads at its second run
            lab.exec(host, "/var/lib/redkeep/shop/bin/backup writes", check=False, timeout=300)

    timers()
    lab.network.cut_clouds()
    until(lambda: poor.info(new)["role"] == "master", seconds=120)
    poor.ask(new, "SET", key, "only in the store")
    time.sleep(25)  # until a primary uploads in place of its silent replica
    timers(["a12", "a13"])
    for host in ("a12", "a13"):
        lab.power_cut(host)
    for host in ("a12", "a13"):
        lab.reinstall(host)
    lab.network.heal_clouds()
    poor.site.trust_keys()
    said = poor.said("apply", "--lost", "a12", "--lost", "a13", "--yes", "--applications-ready")
    assert re.search(rf"primary {old} survives, with \d+ keys. The backup store can be newer", said)
    (second,) = set(re.findall(r"restore --at (\S+)", said))
    timers()
    poor.run("restore", "--at", second, "--yes").ok()
    assert poor.ask(old, "GET", key) == "only in the store"
