"""Deployments are reachable from the internet, and survive the failures that the plan lists."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import pytest

from tests.lab.conftest import LabFactory
from tests.lab.site import Site, eventually, unit
from tests.live.health.test_client_limit import LIMIT, leaked
from tests.live.servers import until

SIX = ("a11", "a12", "a13", "a14", "a15", "a16")
TWO_CLOUDS = ("a11", "a12", "b21")

REDIS = "engine: {flavor: redis, source: package}"
VALKEY = "engine: {flavor: valkey, source: package}"


def deployed(fresh_lab: LabFactory, folder: Path, hosts: dict[str, str], text: str) -> Site:
    site = Site.at(fresh_lab(hosts), folder)
    site.write(text)
    applied = site.apply()
    assert applied["changed"]
    assert applied["verified"]["ok"], applied["verified"]
    assert_no_warnings(site)
    return site


def hosts_with(distribution: str, names: tuple[str, ...]) -> dict[str, str]:
    return dict.fromkeys(names, distribution)


def assert_no_warnings(site: Site) -> None:
    """Except for flaws of the engine, which depend on the updates that Debian has published."""
    findings = site.run("check", "--json").json["findings"]
    assert not [f for f in findings if f["severity"] != "info" and f["rule"] != "version-end-of-life"]


def assert_unchanged(site: Site) -> None:
    again = site.apply()
    assert again["steps"] == []
    assert again["changed"] is False
    assert again["verified"]["ok"], again["verified"]


def write_many(client: Any, prefix: str, count: int = 200) -> None:
    for i in range(count):
        client.set(f"{prefix}:{i}", f"value {i}")


def assert_keys_exist(client: Any, prefix: str, count: int = 200) -> None:
    missing = [i for i in range(count) if client.get(f"{prefix}:{i}") != f"value {i}"]
    assert not missing


def replicas_of(primary: Any) -> list[Any]:
    info = primary.info("replication")
    return [info[f"slave{i}"] for i in range(max(1, info["connected_slaves"]))]


def check_power_cycle(site: Site) -> None:
    """Cuts a primary's power. Checks that writes continue after the failover, and that the host rejoins by itself."""
    client = eventually(site.client)
    write_many(client, "before")
    primary_host = site.primaries()[0]["host"]
    admin = site.admin(site.primaries()[0]["name"])
    offset = admin.info("replication")["master_repl_offset"]
    until(lambda: all(replica["offset"] >= offset for replica in replicas_of(admin)), what="the replicas")
    site.lab.power_cut(primary_host)
    eventually(lambda: write_many(site.client(), "during"))
    site.lab.power_on(primary_host)
    site.lab.wait_ready(primary_host)
    after = site.wait_ok()
    assert [n for n in after["nodes"] if n["host"] == primary_host and n["role"] == "primary"] == []
    client = site.client()
    assert_keys_exist(client, "before")
    assert_keys_exist(client, "during")
    assert_unchanged(site)


def check_rewrite_and_restart(site: Site) -> None:
    """CONFIG REWRITE and a restart change nothing, on a primary and on a replica."""
    by_role = {node["role"]: node for node in site.status()["nodes"] if node["role"] != "sentinel"}
    for node in by_role.values():
        port = int(node["name"].rpartition(":")[2])
        site.admin(node["name"]).config_rewrite()
        site.lab.exec(node["host"], f"systemctl restart {unit(port)}")
        site.wait_ok()
    assert_unchanged(site)


def check_connection_leak(site: Site) -> None:
    """An application leaks connections. ``apply`` closes them, but keeps the connections of nodes behind NAT."""
    (primary,) = site.primaries()

    def peers() -> set[str]:
        lines = site.lab.exec(
            primary["host"], "ss -Htn state established 'sport = :6379'"
        ).stdout.splitlines()
        return {line.split()[-1] for line in lines}

    before = peers()
    with site.lab.inside("cli"), leaked(6379, site.lab[primary["host"]].public):
        (step,) = site.apply()["steps"]
        assert step["id"].startswith("close-connections"), step
        after = peers()
        assert before <= after
        # Redkeep recognizes a node's connection by its source port, which a leaked connection can have too.
        assert {peer.rpartition(":")[2] for peer in after} == {peer.rpartition(":")[2] for peer in before}
        assert site.client().set("after", "the leak")


def test_sentinel_over_two_clouds_by_public_addresses(fresh_lab: LabFactory, tmp_path: Path) -> None:
    site = deployed(
        fresh_lab,
        tmp_path,
        hosts_with("forky", TWO_CLOUDS),
        f"mode: sentinel\n{VALKEY}\nreplicas: 2\nclients: public\nfailover: fast\nsettings: {{maxclients: {LIMIT}}}\n",
    )
    check_connection_leak(site)
    with site.lab.inside("cli"):
        check_power_cycle(site)
        check_rewrite_and_restart(site)


@pytest.mark.hosts("redis-7.0")
@pytest.mark.parametrize(
    ("distribution", "engine"),
    [
        pytest.param("bookworm", REDIS, id="redis-7.0"),
        pytest.param("trixie", REDIS, id="redis-8.0"),
    ],
)
def test_standalone_server_keeps_its_keys_after_a_restart(
    fresh_lab: LabFactory, tmp_path: Path, distribution: str, engine: str
) -> None:
    site = deployed(
        fresh_lab,
        tmp_path,
        hosts_with(distribution, ("a11",)),
        f"mode: standalone\n{engine}\nclients: public\npersistence: aof\n",
    )
    with site.lab.inside("cli"):
        client = site.client()
        write_many(client, "k")
        check_rewrite_and_restart(site)
        assert_keys_exist(site.client(), "k")


def test_bundled_cluster_works_and_destroy_resumes(fresh_lab: LabFactory, tmp_path: Path) -> None:
    site = deployed(
        fresh_lab,
        tmp_path,
        hosts_with("bookworm", SIX[:3]),
        "mode: cluster\nengine: {flavor: valkey, source: bundled}\n",
    )
    with site.lab.inside("a11"):
        write_many(site.client(), "k")
        assert_keys_exist(site.client(), "k")
    assert_unchanged(site)
    site.lab.power_cut("a13")
    result = site.run("destroy", "--yes", "--json")
    assert (result.status, result.json["destroyed"]) == (1, ["a11", "a12"]), result
    assert list(result.json["unreached"]) == ["a13"]
    site.lab.power_on("a13")
    assert site.run("destroy", "--yes", "--json").ok().json["destroyed"] == ["a13"]
    for name in site.lab.hosts:
        assert (
            site.lab.exec(name, "ls /etc/systemd/system/redkeep-* 2>/dev/null | wc -l").stdout.strip() == "0"
        )
