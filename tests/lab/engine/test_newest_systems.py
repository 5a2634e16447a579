"""Hosts as clouds deliver them today: Rust's coreutils and sudo-rs, or no program for a firewall."""

import os
import subprocess
import sys
import time
from datetime import UTC, datetime
from pathlib import Path

import pytest

from tests.lab import Lab
from tests.lab.images.bases import image_of
from tests.lab.images.repackaged import FIXED, offer_flawed, outdated_processes, publish, revision
from tests.lab.site import NAME, Site, eventually
from tests.lab.ssh.test_logins import askpass
from tests.live.servers import until

pytestmark = [pytest.mark.lab, pytest.mark.live, pytest.mark.timeout(1800)]

HOSTS = ["a11", "a12", "a13"]
BASE = f"/var/lib/redkeep/{NAME}"
ALONE = "mode: standalone\nreplicas: 0\nclients: public\naccept_risk: true\nengine: {source: bundled}\n"
BACKUP = "backup: {to: /mnt/backups, every: 1h}\n"
#: The lab's repository lacks the packages of the base image.
OFFER_NFTABLES = r"""
set -e
mkdir -p /srv/repository /srv/tree/DEBIAN && cd /srv && cp --parents /usr/sbin/nft tree
printf 'Package: nftables\nVersion: 1\nArchitecture: all\nMaintainer: -\nDescription: -\n' >tree/DEBIAN/control
dpkg-deb -b tree repository/n.deb && cd repository
dpkg-deb -f n.deb >Packages
printf 'Filename: ./n.deb\nSize: %s\nSHA256: %s\n' $(stat -c %s n.deb) $(sha256sum <n.deb | cut -c -64) >>Packages
echo 'deb [trusted=yes] copy:/srv/repository ./' >/etc/apt/sources.list.d/own.list
"""


def through_sudo(site):
    site.run.file.write_text(site.run.file.read_text().replace("root@", "ops@"))


def test_a_hung_run_is_stopped_and_reported_and_sudo_logs_short_lines(fresh_lab, tmp_path):
    site = Site.at(fresh_lab(["a11"]), tmp_path)
    site.write(ALONE + BACKUP)
    through_sudo(site)
    site.apply()
    logged = site.lab.exec("a11", "journalctl -o cat -t sudo").stdout
    assert "redkeep:facts/host.sh" in logged
    assert "@machine" not in logged
    assert max(map(len, logged.splitlines())) < 400

    for suffix in ("backup", "backup-writes", "keep"):
        unit = f"redkeep-{NAME}-{suffix}"
        assert "infinity" not in site.lab.exec("a11", f"systemctl show -p TimeoutStartUSec {unit}").stdout
        folder = f"/run/systemd/system/{unit}.service.d"
        hang = r"[Service]\nExecStart=\nExecStart=/bin/sleep 1000\nTimeoutStartSec=1\nTimeoutStopSec=90\n"
        site.lab.exec("a11", f"systemctl stop {unit}; mkdir {folder}; printf '{hang}' >{folder}/hang.conf")
        site.lab.exec("a11", f"systemctl daemon-reload; ! systemctl start {unit}")
        assert "time limit" in " ".join(site.status()["problems"])
        # The timer can have begun another hanging run, which the reload gives the real time limit.
        site.lab.exec("a11", f"rm -r {folder}; systemctl daemon-reload; systemctl stop {unit}")

        def recovered(unit=unit):
            site.lab.exec("a11", f"systemctl start {unit}", check=False)
            return "time limit" not in " ".join(site.status()["problems"])

        until(recovered, seconds=180, what="the next run")


def test_a_private_cluster_gets_nftables_or_goes_without(fresh_lab, tmp_path):
    site = Site.at(fresh_lab(HOSTS), tmp_path)
    site.lab.exec("a11", OFFER_NFTABLES)
    for host in HOSTS[:2]:
        site.lab.exec(host, "dpkg --purge nftables")
    site.write(
        "mode: cluster\nreplicas: 0\nclients: private\ntls: false\naccept_risk: true\nengine: {source: bundled}\n"
    )
    plan = site.run("plan", "--json").ok().json
    fixes = {p["subject"]: p["fix"] for p in plan["problems"] if p["rule"] == "preflight-tools"}
    assert fixes.keys() == {"a11", "a12"}
    assert "asks, and then installs nftables" in fixes["a11"]
    assert "a12: until nft or iptables works there" in " ".join(plan["notes"])
    assert site.lab.exec("a11", "command -v nft", check=False).returncode
    site.apply()
    assert "redkeep" in site.lab.exec("a11", "nft list tables").stdout
    assert site.status()["state"] == "ok"
    assert site.run("plan", "--json").ok().json["steps"] == []


def test_a_deployments_life_on_rust_coreutils_and_sudo_rs(tmp_path):
    with Lab(dict.fromkeys(HOSTS, "ubuntu26"), shared="/mnt/backups") as lab:
        site = Site.at(lab, tmp_path)
        offer_flawed(lab, HOSTS, flavor="valkey")
        engine = "engine: {source: package, flavor: valkey}\n"
        site.write("mode: sentinel\nclients: public\naccept_risk: true\n" + engine + BACKUP)
        through_sudo(site)
        site.apply()

        def call(*words):
            with lab.inside("cli"):
                return eventually(lambda: site.client().execute_command(*words))

        site.access()
        call("SET", "a", "1")
        site.run("backup", "now").ok()
        site.run("switchover", "--yes").ok()
        first = site.primaries()[0]["host"]
        lab.power_cut(first)
        until(lambda: [p for p in site.primaries() if p["host"] != first], seconds=180, what="the failover")
        lab.power_on(first)
        until(lambda: site.status()["state"] == "ok", seconds=300, what="the return")

        def stored_until():
            call("INCR", "writes")
            for host in HOSTS:
                lab.exec(host, f"systemctl start redkeep-{NAME}-backup-writes", check=False)
            ranges = site.run("backup", "list", "--json").ok().json["at"]
            return ranges[-1]["to"] if ranges else ""

        def now():
            return datetime.now(UTC).strftime("%Y-%m-%dT%H:%M:%SZ")

        begun = now()
        until(lambda: stored_until() > begun, seconds=400, what="a chain")
        second = now()
        time.sleep(3)
        call("SET", "a", "2")
        until(lambda: stored_until() > second, seconds=400, what="the stored writes")
        site.run("restore", "--at", second, "--yes", timeout=600).ok()
        assert call("GET", "a") in ("1", b"1")

        publish(lab, HOSTS, FIXED)
        site.run("update", "--yes", timeout=900).ok()
        assert {revision(lab, host, "valkey") for host in HOSTS} == {FIXED}
        assert not any(outdated_processes(lab, host) for host in HOSTS)
        assert call("GET", "a") in ("1", b"1")

        lab.exec("a11", "echo ops:secret | chpasswd; echo 'ops ALL=(ALL) ALL' >/etc/sudoers.d/ops")
        config = Path(site.run.environment["HOME"], ".ssh/config")
        config.write_text(config.read_text().replace("BatchMode yes", "BatchMode no"))
        for password, accepted in (("wrong", False), ("secret", True)):
            result = site.run("plan", env=askpass(site.run, password))
            assert ("does not accept the password" not in result.stderr) == accepted, result.transcript


SHELL_TESTS = (
    *("alerts", "datafiles", "gate", "hostscripts", "kept", "restarts", "backup/test_backup_functions.py"),
    *("memory/test_guest.py", "memory/test_heldmemory.py", "placement/test_removal.py"),
)


def test_the_host_scripts_pass_their_tests_with_rust_coreutils(tmp_path):
    """The programs of the image run on this machine, with the image's C library."""
    layers = image_of("ubuntu26", ())
    libraries = ":".join(f"{layer}/usr/lib/x86_64-linux-gnu" for layer in layers)
    loader = f"{layers[-1]}/usr/lib/x86_64-linux-gnu/ld-linux-x86-64.so.2 --library-path {libraries}"
    for link in (layers[0] / "usr/bin").iterdir():
        if link.is_symlink() and "coreutils" in str(link.readlink()):
            (tmp_path / link.name).write_text(
                f'#!/bin/sh\nexec {loader} {layers[0]}/usr/bin/coreutils {link.name} "$@"\n'
            )
            (tmp_path / link.name).chmod(0o755)
    environment = os.environ | {"PATH": f"{tmp_path}:{os.environ['PATH']}"}
    assert b"uutils" in subprocess.check_output(["tail", "--version"], env=environment)
    tests = [sys.executable, "-m", "pytest", "-q", "--tb=short", *(f"tests/unit/{n}" for n in SHELL_TESTS)]
    result = subprocess.run(tests, env=environment, capture_output=True, text=True)
    assert result.returncode == 0, result.stdout[-5000:]
