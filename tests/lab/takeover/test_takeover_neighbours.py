"""A takeover must not break what surrounds the old servers: their addresses, start scripts, files and dependent services."""

from __future__ import annotations

import subprocess
from dataclasses import replace
from pathlib import Path

import pytest

from tests.lab.conftest import LabFactory
from tests.lab.site import eventually
from tests.lab.workloads.handmade import APPLY, ENV, PASSWORD, HandMade

from .test_takeover_handmade import CLUSTER, LOGIN, PORTS, RC_LOCAL, create_cluster, shards

pytestmark = [pytest.mark.timeout(900)]

APPLICATION = """\
[Unit]
{dependency}=redis.service
After=redis.service
[Service]
ExecStart=/bin/sleep 9999
[Install]
WantedBy=multi-user.target
"""


def test_cluster_that_announces_its_public_address_stays_connected(
    fresh_lab: LabFactory, tmp_path: Path
) -> None:
    lab = fresh_lab({"a11": "bookworm"}, layers=["redis"])
    old, host = HandMade.at(lab, tmp_path), lab["a11"]
    run = old.site.run
    for port in PORTS:
        settings = f"port {port}\ndaemonize yes\ndir /srv/{port}\ncluster-announce-ip {host.public}\n"
        old.put("a11", f"/srv/{port}/redis.conf", settings + CLUSTER + LOGIN)
        old.type_in("a11", f"redis-server /srv/{port}/redis.conf")
    create_cluster(old, [("a11", port) for port in PORTS], address=host.public)
    before = shards(old, "a11", 7001)
    replace(run, network=lab.network_of("a11"))("init", f"--from={host.private}:7001", env=ENV).ok()
    text = run.file.read_text().replace(f"root@{host.private}", host.ssh)
    assert f"private: {host.private}, public: {host.public}" in text
    assert "clients: public" in text
    assert "h2" not in text
    run.write(text.replace(f", public: {host.public}", "").replace("clients: public", "clients: private"))
    run(*APPLY, env=ENV).error(4, "nothing was changed", f"`public: {host.public}` for host h1")
    assert "redkeep" not in lab.exec("a11", "nft list tables").stdout
    run.write(text)
    assert run(*APPLY, "--json", env=ENV).ok().json["verified"]["ok"]
    assert shards(old, "a11", 7001) == before
    assert old.cli("a11", 7001, "CLUSTER NODES").count(f" {host.public}:") == len(PORTS)


def test_loop_in_rc_local_still_starts_the_rest_and_a_password_keeps_its_quotes(
    fresh_lab: LabFactory, tmp_path: Path
) -> None:
    lab = fresh_lab({"a11": "bullseye"}, layers=["redis"])
    old, env = HandMade.at(lab, tmp_path), {"REDKEEP_PASSWORD": "my pass 2024"}
    run, quoted = old.site.run, "'my pass 2024'"
    for port in (6379, 6380):
        settings = (
            f"port {port}\ndaemonize yes\ndir /data\ndbfilename {port}.rdb\nsave 60 1\nrequirepass {quoted}\n"
        )
        old.put("a11", f"/data/{port}.conf", settings)
    original = old.read("a11", "/data/6379.conf")
    old.put("a11", "/etc/rc.local", RC_LOCAL.format("for f in /data/*.conf; do redis-server $f; done"), 0o755)
    old.type_in("a11", "/etc/rc.local")
    old.wait_for("a11", 6379, "SET old 1", "OK", quoted)
    old.cli("a11", 6379, "CONFIG SET maxmemory 100mb", quoted)
    old.init(f"{lab['a11'].public}:6379", env=env)

    # The copy fails after the old server has stopped, so the host starts that server again.
    old.put(
        "a11",
        "/usr/local/bin/stat",
        '#!/bin/sh\ncase "$*" in *%y*6379.rdb) echo 1 ;; *) exec /usr/bin/stat "$@" ;; esac\n',
        0o755,
    )
    run(*APPLY, env=env).error(1, "the old server goes on", "has not saved")
    lab.exec("a11", "rm /usr/local/bin/stat")
    old.wait_for("a11", 6379, "CONFIG GET maxmemory", "104857600", quoted)
    assert old.read("a11", "/data/6379.conf") == original

    said = " ".join(run(*APPLY, env=env).ok().transcript.split())
    assert "leaves its last data in /data/6379.rdb." in said
    assert old.read("a11", "/data/6379.conf").startswith(original)
    assert old.read("a11", "/var/lib/redkeep/main/6379/before-takeover.conf") == original
    assert "true" not in old.read("a11", "/etc/rc.local")
    old.reboot("a11")
    old.wait_for("a11", 6379, "GET old", "1", quoted)
    old.wait_for("a11", 6380, "PING", "PONG", quoted)
    assert old.services("a11") == ["rc-local.service", "redkeep-main-6379.service"]
    assert lab.exec("a11", "ls /run/rc-local-ended").stdout


def test_dependent_service_keeps_running_and_a_cache_starts_empty_after_an_interruption(
    fresh_lab: LabFactory, tmp_path: Path
) -> None:
    lab = fresh_lab({"a11": "bookworm"}, layers=["redis"])
    old = HandMade.at(lab, tmp_path)
    run, unit = old.site.run, "/etc/systemd/system/shop.service"
    old.put("a11", "/etc/redis/redis.conf", f'dir /var/lib/redis\nsave ""\nrequirepass {PASSWORD}\n')
    old.put("a11", unit, APPLICATION.format(dependency="BindsTo"))
    lab.exec("a11", "systemctl enable --now redis-server && systemctl enable --now shop")
    old.wait_for("a11", 6379, "SET old 1", "OK")
    old.init(f"{lab['a11'].public}:6379")
    run.write(run.file.read_text() + "accept_risk: true\n")
    run("plan", env=ENV).error(4, "shop.service would not run", "Requires=")
    old.put("a11", unit, APPLICATION.format(dependency="Requires"))
    lab.exec("a11", "systemctl daemon-reload")
    assert "still start at boot: shop.service" in old.notes()
    process_before = lab.exec("a11", "systemctl show -p MainPID shop").stdout

    old.cli("a11", 6379, "CONFIG SET rdb-key-save-delay 3000000")
    streams = {"stdout": subprocess.DEVNULL, "stderr": subprocess.DEVNULL}
    with lab.popen(run.argv(*APPLY), cwd=run.folder, env=run.variables(ENV), **streams) as process:
        try:
            eventually(lambda: lab.exec("a11", "grep taken-over /etc/redis/redis.conf"), 120)
        finally:
            process.kill()
    data = "/var/lib/redkeep/main/6379/data"
    eventually(lambda: lab.exec("a11", f"[ -e {data}/node.conf ] && [ ! -e {data}/dump.rdb ]"), 60)
    old.wait_for("a11", 6379, "GET old", "1")
    run(*APPLY, env=ENV).ok()
    assert lab.exec("a11", "systemctl show -p MainPID shop").stdout == process_before
    old.reboot("a11")
    old.wait_for("a11", 6379, "EXISTS old", "0")
    assert lab.exec("a11", "systemctl is-active shop").stdout == "active\n"
    assert old.services("a11") == ["redkeep-main-6379.service"]
