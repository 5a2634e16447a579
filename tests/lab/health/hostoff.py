"""A deployment with a backup and later mistakes, one of whose three hosts goes away and returns."""

from __future__ import annotations

import time
from dataclasses import replace
from pathlib import Path
from typing import Any

from redis import Redis

from tests.lab.conftest import LabFactory
from tests.lab.site import Site, eventually

HOSTS = ("a11", "a12", "a13")
BASE = "/var/lib/redkeep/shop"
KEYS = {f"key:{i}": f"value {i}" for i in range(60)}
MISTAKES = {f"key:{i}": "mistake" for i in range(30, 90)}
SETTINGS = (
    "engine: {flavor: redis, source: package}\nclients: public\naccept_risk: true\nmaxmemory: 100MiB\n"
    "backup: {to: /mnt/backups, every: 1h}\ndrills: allowed\n"
)
MODES = {
    "standalone": "mode: standalone\nreplicas: 2\n",
    "sentinel": "mode: sentinel\nreplicas: 2\n",
    "cluster": "mode: cluster\nreplicas: 1\n",
}


def deploy(fresh_lab: LabFactory, folder: Path, shape: str) -> tuple[Site, str]:
    """Returns the site, whose servers all have ``MISTAKES``, and the ID of a backup of ``KEYS``."""
    site = Site.at(fresh_lab(HOSTS, shared="/mnt/backups"), folder)
    site.write(shape + SETTINGS)
    site.apply()
    write(site, KEYS)
    backup = site.run("backup", "now", "--json").ok().json["id"]
    write(site, MISTAKES)
    eventually(lambda: assert_every_server_has(site, KEYS | MISTAKES))
    return site, backup


def write(site: Site, keys: dict[str, str]) -> None:
    site.trust_keys()  # reads the address of the primary again
    with site.lab.inside("cli"):
        client = eventually(site.client)
        for key, value in keys.items():
            client.set(key, value)


def servers(site: Site, role: str) -> list[dict[str, Any]]:
    return [node for node in site.status()["nodes"] if node["role"] == role]


def assert_every_server_has(site: Site, expected: dict[str, str]) -> None:
    nodes = [node for node in site.status()["nodes"] if node["role"] != "sentinel"]
    access, found = site.access(), {}
    with site.lab.inside("cli"):
        for node in nodes:
            address, port = node["announced"].split(":")
            with Redis(address, int(port), single_connection_client=True, **access["common"]) as server:
                if access["mode"] == "cluster":
                    server.execute_command("READONLY")
                found[node["name"]] = {key: server.get(key) for key in server.scan_iter("key:*", 1000)}
    assert {key: value for keys in found.values() for key, value in keys.items()} == expected, {
        name: set(keys.items()) ^ set(expected.items()) for name, keys in found.items()
    }
    assert all(found[node["name"]] == found[node["primary"]] for node in nodes if node["primary"])


def follow_advice(site: Site, seconds: float = 300.0) -> None:
    """Types what ``status`` advises, in another folder, until the deployment is ok."""
    elsewhere = replace(site.run, folder=site.run.folder / "home")
    deadline, typed = time.monotonic() + seconds, []
    while (status := site.status())["state"] != "ok":
        assert time.monotonic() < deadline, (status["problems"], typed[-3:])
        for _, *words in dict.fromkeys(
            tuple(p["next_argv"]) for p in status["health"]["problems"] if "next_argv" in p
        ):
            if words[0] != "check":  # it only explains
                typed.append(
                    elsewhere(
                        *words, *["--yes"] * ("--yes" in elsewhere(words[0], "--help").stdout)
                    ).transcript
                )
                break
        time.sleep(1)


def run_timers(site: Site, *hosts: str) -> set[str]:
    """Makes a scheduled backup due, and does what these hosts' timers do. Returns the hosts that have stored a snapshot."""
    scheduled = "/mnt/backups/shop/*-??0000"
    for host in hosts:
        site.lab.exec(host, "systemctl stop redkeep-shop-backup.timer redkeep-shop-backup.service")
        site.lab.exec(host, f"rm -rf {scheduled} {BASE}/backup/done-*")
    # The store cannot tell: retention deletes the snapshot at once if the same hour has a later backup.
    printed = {
        host: site.lab.exec(host, f"{BASE}/bin/backup due 2>&1", timeout=600, check=False).stdout
        for host in hosts
    }
    print(printed)
    for host in hosts:
        site.lab.exec(host, "systemctl start redkeep-shop-backup.timer")
    return {host for host in hosts if '"kind": "timer"' in printed[host]}
