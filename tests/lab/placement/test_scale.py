"""Replacing hosts (one of them down) and changing an address, while an application writes."""

from __future__ import annotations

import time
from pathlib import Path

import pytest

from tests.lab.apply.test_deploy import assert_unchanged
from tests.lab.conftest import LabFactory
from tests.lab.site import NAME, Site
from tests.writing import Writing, access_of, writing

HOSTS = ("a11", "a12", "a13", "a14", "a15")
CLUSTER = "mode: cluster\nclients: public\ntls: false\naccept_risk: true\nfailover: fast\n"


def cluster_views(site: Site, host: str) -> str:
    """Returns the joined output of CLUSTER NODES from all nodes on a host."""
    names = [n["name"] for n in site.status()["nodes"] if n["host"] == host]
    with site.lab.inside("cli"):
        return "".join(str(site.admin(name).execute_command("CLUSTER", "NODES")) for name in names)


def assert_no_redkeep_files(site: Site, host: str) -> None:
    listing = site.lab.exec(host, f"ls -d /var/lib/redkeep/{NAME} /etc/systemd/system/redkeep-*", check=False)
    assert listing.stdout == ""


def assert_no_write_lost(load: Writing) -> None:
    assert load.acknowledged > 500
    assert load.lost() == 0


@pytest.mark.timeout(600)
def test_cluster_survives_new_hosts_and_a_new_address(fresh_lab: LabFactory, tmp_path: Path) -> None:
    site = Site.at(fresh_lab(HOSTS), tmp_path)
    site.write(CLUSTER, only=HOSTS[:3])
    assert site.apply()["verified"]["ok"]

    with writing(access_of(site.run), call=lambda f: site.lab.call(f)) as load:
        site.write(CLUSTER, only=("a11", "a12", "a14"))
        applied = site.apply()
        assert applied["verified"]["ok"], applied["verified"]
    assert not [s for s in applied["steps"] if s["action"] == "move-slots"]
    assert_no_write_lost(load)
    assert_no_redkeep_files(site, "a13")
    assert site.lab["a13"].public not in cluster_views(site, "a11")
    assert_unchanged(site)

    site.lab.power_cut("a12")
    site.write(CLUSTER, only=("a11", "a14", "a15"))
    deadline = time.monotonic() + 60
    while "cannot be asked" in (result := site.run("plan")).stderr:  # until the failover
        assert time.monotonic() < deadline, result.transcript
        time.sleep(1)
    assert "stays there" in result.ok().text
    with writing(access_of(site.run), call=lambda f: site.lab.call(f)) as load:
        applied = site.apply()
        assert applied["verified"]["ok"], applied["verified"]
    assert_no_write_lost(load)
    assert site.lab["a12"].public not in cluster_views(site, "a14")
    assert_unchanged(site)

    site.lab.change_public("a11", "198.51.100.91")
    site.trust_keys()
    site.write(CLUSTER, only=("a11", "a14", "a15"))
    applied = site.apply("--applications-ready")
    assert applied["verified"]["ok"], applied["verified"]
    assert not any(s["destructive"] for s in applied["steps"])
    views = cluster_views(site, "a15")
    assert "198.51.100.91" in views
    assert "198.51.100.11:" not in views
    assert_no_write_lost(load)
    assert_unchanged(site)


SENTINEL = "mode: sentinel\nreplicas: 2\nclients: public\ntls: false\naccept_risk: true\nfailover: fast\n"


@pytest.mark.timeout(600)
def test_sentinels_and_servers_announce_the_new_address_of_their_host(
    fresh_lab: LabFactory, tmp_path: Path
) -> None:
    """The primary's host gets a new public address. Nothing is deleted, and no node lists the old address."""
    site = Site.at(fresh_lab(HOSTS[:3]), tmp_path)
    site.write(SENTINEL)
    assert site.apply()["verified"]["ok"]
    host = site.primaries()[0]["host"]
    old = site.lab[host].public
    with site.lab.inside("cli"):
        site.client().set("k", "v")
    site.lab.change_public(host, "198.51.100.92")
    site.trust_keys()
    site.write(SENTINEL)
    applied = site.apply("--applications-ready")
    assert applied["verified"]["ok"], applied["verified"]
    assert not any(s["destructive"] for s in applied["steps"])
    site.trust_keys()
    with site.lab.inside("cli"):
        assert site.client().get("k") == "v"
        for node in site.status()["nodes"]:
            if node["role"] == "sentinel":
                sentinel = site.admin(node["name"])
                listed = [sentinel.sentinel_master(NAME)]
                listed += [*sentinel.sentinel_slaves(NAME), *sentinel.sentinel_sentinels(NAME)]
                assert len(listed) == 5
                assert old not in {entry["ip"] for entry in listed}
    # Just after its start, a primary follows any other address that the Sentinels report, but not its own new one.
    assert "198.51.100.92:6379 was elected" not in site.lab.exec(host, "journalctl --no-pager").stdout
    assert_unchanged(site)


@pytest.mark.timeout(900)
@pytest.mark.parametrize("clients", ["public", "private"])
def test_an_address_that_no_host_reaches_is_not_announced(
    fresh_lab: LabFactory, tmp_path: Path, clients: str
) -> None:
    """With ``private``, all addresses change, so they can be tested only after the firewalls have changed."""
    site = Site.at(fresh_lab(HOSTS[:2]), tmp_path)
    text = "mode: standalone\nreplicas: 1\ntls: false\naccept_risk: true\n"
    text += "allow_from: [198.51.100.200]\n"
    site.write(f"{text}clients: {clients}\n")
    site.apply()
    site.write(f"{text}clients: public\n")
    right = site.run.file.read_text()
    site.run.write(right.replace("public: 198.51.100.11", "public: 198.51.100.99"))
    site.lab.exec(
        "a12",
        "nft 'table inet typo { chain out { type filter hook output priority 0; ip daddr 198.51.100.99 drop; }; }'",
    )
    if clients == "public":
        assert site.run("plan").status == 1
    refused = site.run("apply", "--yes", "--applications-ready")
    assert "198.51.100.99" not in site.run("cli", "a11", "CONFIG", "GET", "replica-announce-ip").ok().stdout
    assert "cannot reach 198.51.100.99" in refused.stderr
    site.run.write(right)
    assert site.apply("--applications-ready")["verified"]["ok"]
    assert_unchanged(site)
