"""A compromised server or an ordinary account gains no root access while the operator works on the host."""

from __future__ import annotations

import json
import shlex
from pathlib import Path

import pytest

from tests.lab.conftest import LabFactory
from tests.lab.site import NAME, Site, eventually, unit
from tests.live.accounts.test_other_users import LOCK_ATTACK, SYMLINK_ATTACK
from tests.live.servers import delete_data

BUNDLED = "engine: {flavor: valkey, source: bundled}"
BASE = f"/var/lib/redkeep/{NAME}"
DATA = f"{BASE}/6379/data"
#: the system user of the servers
USER = f"redkeep-{NAME}"
SECRET = "/root/secret"
#: Listens on each port as soon as it is free, answers every request, and prints what it receives.
LISTENER = r"""
use IO::Socket::INET; $| = 1; $SIG{CHLD} = "IGNORE";
for my $port (@ARGV) {
    next if fork;
    while (1) {
        my $socket = IO::Socket::INET->new(LocalPort => $port, Listen => 50, ReuseAddr => 1);
        select(undef, undef, undef, 0.01), next if !$socket;
        print "took $port\n";
        while (my $client = $socket->accept) {
            next if fork;
            while (sysread $client, my $heard, 9999) { print "heard $heard\n"; syswrite $client, "+PONG\r\n" }
            exit;
        }
    }
}
print "ready\n"; sleep 600;
"""


def start_as(site: Site, user: str, *command: str, host: str = "a11") -> None:
    """Starts a process as that user on the host, and waits until it is ready."""
    site.lab.exec(host, f"systemd-run -q --unit=of-{user} --uid={user} -- {shlex.join(command)}")
    site.lab.exec(host, f"until journalctl -u of-{user} -o cat | grep -q ready; do sleep 0.1; done")


def test_other_users_cannot_read_or_change_files_of_root(fresh_lab: LabFactory, tmp_path: Path) -> None:
    site = Site.at(fresh_lab({"a11": "trixie"}), tmp_path)
    lab = site.lab
    site.write(f"mode: standalone\n{BUNDLED}\nclients: public\naccept_risk: true\n")
    assert site.apply()["verified"]["ok"]
    lab.exec(
        "a11", f"mkdir -m 700 {SECRET}; cd {SECRET}; echo 'maxmemory 7mb' >node.conf; chmod 600 node.conf"
    )

    def secret_is_intact() -> bool:
        listing = lab.exec("a11", f"cd {SECRET}; stat -c '%U %a %n' *; cat node.conf", check=False).stdout
        return listing == "root 600 node.conf\nmaxmemory 7mb\n"

    # The server's user empties its folder so that apply writes there, and plants symlinks.
    start_as(site, USER, "perl", "-e", SYMLINK_ATTACK, DATA, SECRET)
    eventually(lambda: lab.exec("a11", f"find {DATA} -mindepth 1 -delete", user=USER))
    site.run("apply", "--yes")
    assert secret_is_intact()
    lab.exec("a11", f"systemctl stop of-{USER} {unit(6379)}")
    delete_data(lab.root_of("a11") / DATA[1:], keep_folder=True)

    # an ordinary account locks every file that it can open
    start_as(site, "nosudo", "bash", "-c", LOCK_ATTACK, "locks", BASE)
    assert site.apply()["verified"]["ok"]
    assert lab.exec("a11", f"find {BASE} -name '*lock' -printf '%f %m\n'").stdout == "operator.lock 600\n"

    # Symlinks replace the server's files. Redkeep opens these files as the server's user, not as root.
    lab.exec("a11", f"ln -sf {SECRET}/node.conf {DATA}/node.conf", user=USER)
    report = site.run("check", "--json").stdout
    assert "7mb" not in report
    assert "7340032" not in report
    site.run("destroy", "--yes").ok()
    assert secret_is_intact()


def test_the_cluster_bus_is_closed_to_other_users_of_a_host(fresh_lab: LabFactory, tmp_path: Path) -> None:
    """Regression: the bus has no password, so a CLUSTER MEET with a high epoch took all slots and the replication
    password.
    """
    site = Site.at(fresh_lab(["a11", "a12", "a13"]), tmp_path)
    site.write("mode: cluster\naccept_risk: true\n")
    assert site.apply()["verified"]["ok"]
    for host in ("a11", "a12"):
        connect = f"timeout 3 bash -c 'exec 3<>/dev/tcp/{site.lab[host].private}/16379'"
        assert site.lab.exec("a11", connect, user="nosudo", check=False).returncode, host
        assert site.lab.exec("a11", connect, user="root", check=False).returncode == 0, host
    assert site.apply()["steps"] == []


@pytest.fixture(scope="module")
def site(lab_factory, tmp_path_factory):
    site = Site.at(lab_factory(["a11", "a12", "a13", "a14"]), tmp_path_factory.mktemp("sentinel"))
    site.write(f"mode: sentinel\n{BUNDLED}\naccept_risk: true\n", only=("a11", "a12", "a13"))
    assert site.apply()["verified"]["ok"]
    return site


def test_host_cannot_change_the_ssh_address_of_another_host(site: Site) -> None:
    """Regression: a forged identity file listed another machine as a host to remove, and Redkeep logged in there."""
    file = site.lab.root_of("a12") / "var/lib/redkeep/shop/identity"
    genuine = file.read_text()
    other = site.lab["a14"]
    for login in (other.ssh, "local"):
        forged = json.loads(genuine)
        forged["places"]["zz:6379"] = [0, "replica"]
        forged["leaving"] = {"zz:6379": [0, "replica"]}
        forged["hosts"]["zz"] = {"entry": {"name": "zz", "ssh": login}, "announce": other.private}
        file.write_text(json.dumps(forged) + "\n")
        site.run("status")
        assert "zz cannot be reached" not in site.run("plan").text
        site.run("apply", "--yes").error(4, "--remove zz")
    assert "Accepted publickey" not in site.lab.exec("a14", "journalctl -o cat -u ssh").stdout
    file.write_text(genuine)
    assert site.apply()["steps"] == []


def test_no_password_is_sent_to_another_user_who_listens_on_a_servers_port(site: Site) -> None:
    """Regression: Redkeep, replicas, Sentinels and hooks sent passwords to any listener on a stopped server's port."""
    replica = next(n["name"].partition(":")[0] for n in site.status()["nodes"] if n["role"] == "replica")
    units = f"{unit(6379)} {unit(26379, sentinel=True)}"
    start_as(site, "nosudo", "perl", "-e", LISTENER, "6379", "26379", host=replica)
    site.lab.exec(replica, f"systemctl stop {units}")
    log = "journalctl -u of-nosudo -o cat"
    site.lab.exec(replica, f"until [ $({log} | grep -c took) = 2 ]; do sleep 0.1; done")

    assert site.status()["state"] != "ok"
    site.run("check")
    site.run("apply", "--yes")
    list_received = f"{log} | grep -aoE 'heard|^(redkeep|gate|replication|sentinel)' | sort -u"
    assert site.lab.exec(replica, list_received).stdout == ""
    site.lab.exec(replica, f"systemctl stop of-nosudo; systemctl start {units}")
    site.wait_ok()
    assert site.apply()["steps"] == []
