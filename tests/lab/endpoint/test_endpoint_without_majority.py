"""Two of three Sentinels are gone. Success is judged where the application stands: behind the endpoint."""

from __future__ import annotations

from pathlib import Path

import pytest

from tests.lab.conftest import LabFactory
from tests.lab.site import Site, eventually
from tests.lab.workloads.application import HOST, HostWriter, one_address, write_file
from tests.live.servers import until

pytestmark = pytest.mark.timeout(900)

SERVERS = ["a11", "a12", "a13"]
FILE = """\
mode: sentinel
replicas: 2
failover: 3000
auth: none
engine: {source: package}
accept_risk: [lost-writes, one-host]"""


def deploy(site: Site) -> tuple[str, list[str]]:
    """Returns the host of a replica, and the two others."""
    write_file(site, FILE, SERVERS)
    site.apply()
    survivor = next(host for host in reversed(SERVERS) if host != site.primaries()[0]["host"])
    return survivor, [host for host in SERVERS if host != survivor]


def leads_to(site: Site) -> str:
    request = r"exec 3<>/dev/tcp/127.0.0.2/6400; printf 'GET / HTTP/1.0\r\n\r\n' >&3; cat <&3"
    report = site.lab.run(["bash", "-c", request], where=HOST).stdout
    return report.partition("primary=")[2].partition("\n")[0].partition(":")[0]


def write(site: Site) -> None:
    with site.lab.inside(HOST), one_address(None) as client:
        assert client.incr("orders")


def follow_advice(site: Site, survivor: str) -> dict:
    promote = ["promote", f"{survivor}:6379"]
    until(lambda: (site.status().get("next_argv") or [])[1:3] == promote, seconds=90, what="the advice")
    return site.run(*promote, "--yes", "--json").ok().json


@pytest.mark.safety
def test_applications_write_after_promote_and_when_the_hosts_return(
    fresh_lab: LabFactory, tmp_path: Path
) -> None:
    lab = fresh_lab([*SERVERS, HOST])
    site = Site.at(lab, tmp_path)
    survivor, gone = deploy(site)
    for host in gone:  # they keep running, with the old primary
        for other in (survivor, HOST, "cli"):
            lab.network.cut_pair(host, other)
    follow_advice(site, survivor)
    assert leads_to(site) == survivor
    assert site.status()["health"]["writes"] == "yes"
    lab.exec(survivor, "systemctl restart redkeep-shop-sentinel-26379")
    lab.exec(HOST, "systemctl restart redkeep-shop-endpoint")
    write(site)

    with HostWriter(site, lambda: one_address(None)) as writer:
        for host in gone:  # most Sentinels that the proxy reaches now name the old primary
            lab.network.heal_pair(host, HOST)
        writer.wait_for_writes(250)
        assert leads_to(site) == survivor
        for host in gone:
            lab.network.heal_pair(host, survivor)
            lab.network.heal_pair(host, "cli")
        site.wait_ok()
        writer.wait_for_writes(5)
    assert writer.lost() == []

    # The promotion has expired: the proxy leaves a primary that is cut off, and follows an ordinary failover.
    for host in gone:
        lab.network.cut_pair(host, HOST)
        lab.network.cut_pair(host, survivor)
    until(lambda: not leads_to(site), seconds=60, what="the proxy to stop")
    for host in gone:
        lab.network.heal_pair(host, HOST)
    until(lambda: leads_to(site) in gone, seconds=120, what="the failover")
    eventually(lambda: write(site), 30)  # in the moment of the change, a write can still be refused


def test_the_last_host_has_the_primary_and_the_proxy_cannot_be_reached(
    fresh_lab: LabFactory, tmp_path: Path
) -> None:
    lab = fresh_lab([*SERVERS, HOST])
    site = Site.at(lab, tmp_path)
    deploy(site)
    survivor = site.primaries()[0]["host"]
    for host in set(SERVERS) - {survivor}:
        lab.power_cut(host)
    lab.exec(HOST, "systemctl stop ssh")
    (unchecked,) = follow_advice(site, survivor)["unchecked"]
    assert HOST in unchecked
    write(site)
    for host in set(SERVERS) - {survivor}:
        lab.power_on(host)
    lab.exec(HOST, "systemctl start ssh")
    site.wait_ok()
    write(site)


def test_promote_judges_by_the_proxy(fresh_lab: LabFactory, tmp_path: Path) -> None:
    lab = fresh_lab([*SERVERS, HOST])
    site = Site.at(lab, tmp_path)
    survivor, gone = deploy(site)
    promote = ["promote", f"{survivor}:6379", "--yes", "--json"]
    for host in gone:
        lab.network.cut_pair(host, survivor)
        lab.network.cut_pair(host, "cli")
    until(lambda: "leads to it" in site.run(*promote).text, seconds=90, what="the refusal")
    assert "slave" in site.run("cli", f"{survivor}:6379", "ROLE").ok().stdout
    write(site)

    for host in gone:
        lab.power_cut(host)
    lab.network.cut_pair(survivor, HOST)
    until(lambda: not leads_to(site), seconds=60, what="the proxy to stop")
    site.run(*promote).error(1, "cannot write through every proxy")
    lab.network.heal_pair(survivor, HOST)
    site.run(*promote).ok()
    write(site)


def test_applications_write_after_apply_lost(fresh_lab: LabFactory, tmp_path: Path) -> None:
    site = Site.at(fresh_lab([*SERVERS, HOST]), tmp_path)
    survivor, gone = deploy(site)
    for host in gone:
        site.lab.power_cut(host)
    write_file(site, FILE, [survivor])
    site.apply("--lost", gone[0], "--lost", gone[1], "--applications-ready")
    with HostWriter(site, lambda: one_address(None)) as writer:
        for host in gone:
            site.lab.power_on(host)
        eventually(lambda: next(p for p in site.status()["problems"] if "old servers" in p), 90)
        writer.wait_for_writes(5)
    assert writer.lost() == []


def test_the_last_sentinel_does_not_list_itself(fresh_lab: LabFactory, tmp_path: Path) -> None:
    site = Site.at(fresh_lab(SERVERS), tmp_path)
    site.write(FILE.replace("auth: none\n", ""))
    site.apply()
    survivor = next(host for host in SERVERS if host != site.primaries()[0]["host"])
    for host in set(SERVERS) - {survivor}:
        site.lab.power_cut(host)
    follow_advice(site, survivor)
    peers = site.run("cli", f"{survivor}:26379", "SENTINEL", "SENTINELS", "shop").ok().stdout
    # It has forgotten the others too, or its host would keep the primary from confirming writes.
    assert {host for host in SERVERS if site.lab[host].private in peers} == set()
