"""firewalld, ufw and plain iptables on the hosts: Redkeep opens what the deployment needs, and closes only that."""

from __future__ import annotations

import socket
from pathlib import Path

import pytest

from tests.lab import Lab
from tests.lab.conftest import LabFactory
from tests.lab.site import Site

ENGINE = "engine: {flavor: redis, source: package}\n"
#: As on CentOS 7 with iptables-services. The service replaces all rules when it starts.
IPTABLES = """set -e
cat >/etc/iptables.rules <<END
*filter
:INPUT ACCEPT [0:0]
-A INPUT -s 192.0.2.9/32 -j DROP
-A INPUT -m state --state RELATED,ESTABLISHED -j ACCEPT
-A INPUT -i lo -j ACCEPT
-A INPUT -p tcp -m state --state NEW -m tcp --dport 22 -j ACCEPT
-A INPUT -j REJECT --reject-with icmp-host-prohibited
COMMIT
*mangle
COMMIT
END
cat >/etc/systemd/system/iptables.service <<END
[Service]
Type=oneshot
RemainAfterExit=yes
ExecStart=/usr/sbin/iptables-restore /etc/iptables.rules
ExecReload=/usr/sbin/iptables-restore /etc/iptables.rules
[Install]
WantedBy=multi-user.target
END
systemctl enable --now iptables.service"""
#: kind -> commands: a rule of the owner, list all rules, reload
COMMANDS = {
    "ufw": ("ufw allow from 192.0.2.7 to any port 6379 proto tcp", "ufw show added", "ufw reload"),
    "firewalld": (
        "firewall-cmd --permanent --zone=internal --add-source=10.77.0.12 && firewall-cmd --permanent --add-rich-rule="
        '\'rule family="ipv4" source address="192.0.2.7/32" port port="6379" protocol="tcp" accept\' '
        "&& firewall-cmd --reload",
        "firewall-cmd --list-all-zones; firewall-cmd --permanent --list-all-zones",
        "firewall-cmd --reload",
    ),
    "iptables": ("true", "iptables -S; iptables -t mangle -S", "systemctl restart iptables.service"),
}


def start(fresh_lab: LabFactory, kind: str, *hosts: str) -> Lab:
    lab = fresh_lab(dict.fromkeys(hosts, "bookworm"), layers=["redis", kind.replace("iptables", "ufw")])
    for host in hosts:
        lab.exec(host, "systemctl disable -q --now redis-server redis-sentinel", check=False)
    return lab


def switch_on(lab: Lab, host: str, kind: str) -> None:
    if kind == "iptables":
        lab.exec(host, IPTABLES)
    else:
        lab.setup.firewall(host, kind)


def reaches(lab: Lab, source: str, address: str, port: int = 6379) -> bool:
    with lab.inside(source), socket.socket() as connection:
        connection.settimeout(2)
        return connection.connect_ex((address, port)) == 0


@pytest.mark.timeout(600)
@pytest.mark.parametrize("kind", COMMANDS)
def test_ports_are_opened_for_the_applications_and_closed_again(
    fresh_lab: LabFactory, tmp_path: Path, kind: str
) -> None:
    lab = start(fresh_lab, kind, "a11", "a12", "a13")
    site, address = Site.at(lab, tmp_path), lab["a11"].private
    owners_rule, list_rules, reload = COMMANDS[kind]
    if kind == "iptables":
        lab.exec("a11", "rm /usr/sbin/nft")
    site.write(f"mode: standalone\n{ENGINE}", only=["a11"])
    site.apply()

    switch_on(lab, "a11", kind)
    assert not reaches(lab, "a12", address)
    status = site.status()
    assert status["state"] == "degraded"
    assert f"a11: {kind} blocks port 6379 from 10.0.0.0/8" in status["problems"][0]
    assert f"{kind} blocks port 6379" in site.run("check").text
    for edit in ("drills: allowed", "allow_from: [192.0.2.0/24]"):
        site.write(f"mode: standalone\n{edit}\n{ENGINE}", only=["a11"])
        assert site.status()["problems"][0] == status["problems"][0]
    site.write(f"mode: standalone\n{ENGINE}", only=["a11"])
    assert [step["action"] for step in site.apply()["steps"]] == ["open-ports"]
    assert reaches(lab, "a12", address)
    assert not reaches(lab, "cli", lab["a11"].public)

    lab.exec("a11", owners_rule)
    site.write(f"mode: standalone\n{ENGINE}allow_from: [10.77.0.12, 192.0.2.7]", only=["a11"])
    assert site.apply()["problems"] == []
    assert "10.0.0.0/8" not in lab.exec("a11", list_rules).stdout
    for event in (reload, ""):
        if event:
            lab.exec("a11", event)
        else:
            lab.shut_down("a11")
            lab.power_on("a11")
            lab.wait_ready("a11")
        site.wait_ok(60)
        assert reaches(lab, "a12", address)
        assert not reaches(lab, "a13", address)
    assert site.apply()["steps"] == []
    if kind == "iptables":
        assert lab.exec("a11", "iptables -S INPUT 1").stdout.strip() == "-A INPUT -s 192.0.2.9/32 -j DROP"
        lab.exec("a11", "iptables -F INPUT")  # Redkeep's own filter still enforces allow_from
        assert reaches(lab, "a12", address)
        assert not reaches(lab, "a13", address)
        lab.exec("a11", reload)

    site.run("destroy", "--yes").ok()
    left = lab.exec("a11", f"{list_rules}; ls /etc/systemd/system/*/ /etc/systemd/system").stdout
    assert "redkeep" not in left.lower()
    assert "10.77.0.12/32" not in left
    assert ("192.0.2.9" if kind == "iptables" else "192.0.2.7") in left


@pytest.mark.timeout(600)
@pytest.mark.parametrize("kind", ["iptables"])
def test_init_and_apply_work_behind_a_firewall(fresh_lab: LabFactory, tmp_path: Path, kind: str) -> None:
    """The operator's computer is not among the applications, and the nodes reach each other through the NAT."""
    lab = start(fresh_lab, kind, "a11", "b21")
    site, public = Site.at(lab, tmp_path), lab["a11"].public
    switch_on(lab, "a11", kind)
    if kind == "iptables":
        lab.exec("a11", "rm /usr/sbin/nft")
    options = ("--host", f"a11=root@{public}", "--allow-from", lab["b21"].public, "--source", "package")
    site.run("init", "--mode", "cluster", "--accept-risk", *options).ok()
    plan = site.run("plan", "--all").ok()
    assert f"{kind}: allow 7001-7006 from {lab['b21'].public}" in plan.text
    assert "0.0.0.0/0" not in plan.text
    assert max(map(len, plan.stdout.splitlines())) <= 80, plan.transcript

    lab.network.close_port(17002, "a11")
    site.run("apply", "--yes").error(1, "port 17002", "security group of a11", f"its {kind} rules")
    lab.network.open_port(17002, "a11")
    applied = site.apply()
    assert (applied["verified"]["ok"], applied["problems"]) == (True, []), applied
    assert reaches(lab, "b21", public, 7006)
    assert not reaches(lab, "b21", public, 17006)
    assert not reaches(lab, "cli", public, 7006)


@pytest.mark.timeout(900)
def test_new_and_removed_hosts_change_the_rules_of_the_others(fresh_lab: LabFactory, tmp_path: Path) -> None:
    lab = start(fresh_lab, "ufw", "a11", "a12", "a13")
    site = Site.at(lab, tmp_path)
    for host, kind in zip(lab.hosts, ("ufw", "iptables", "ufw"), strict=True):
        switch_on(lab, host, kind)
    text = f"mode: cluster\n{ENGINE}accept_risk: true\nallow_from: [10.77.0.99]"
    lab.exec("a11", "ufw deny 6379")
    site.write(text, only=["a11", "a13"])
    site.run("apply", "--yes").error(1, "ufw blocks port 6379", "deny from 0.0.0.0/0 to port 6379")
    lab.exec("a11", "ufw delete deny 6379")
    assert site.apply()["problems"] == []

    site.write(text, only=["a11", "a12"])
    planned = {step["action"] for step in site.run("plan", "--json").ok().json["steps"]}
    assert planned >= {"open-ports", "close-ports"}
    assert site.apply()["problems"] == []
    rules = lab.exec("a11", "ufw show added").stdout
    assert lab["a12"].private in rules
    assert lab["a13"].private not in rules
    assert "redkeep" not in lab.exec("a13", "ufw show added").stdout
    assert site.apply()["steps"] == []


@pytest.mark.timeout(600)
def test_our_chain_goes_when_ufw_takes_the_place_of_iptables(fresh_lab: LabFactory, tmp_path: Path) -> None:
    lab = start(fresh_lab, "iptables", "a11", "a12", "a13")
    site, address = Site.at(lab, tmp_path), lab["a11"].private
    switch_on(lab, "a11", "iptables")
    site.write(f"mode: standalone\n{ENGINE}", only=["a11"])
    site.apply()

    # While the owner's earlier rules still reject everything, applications need our chain.
    switch_on(lab, "a11", "ufw")
    site.apply()
    assert reaches(lab, "a13", address)

    reject = "iptables -D INPUT -j REJECT --reject-with icmp-host-prohibited"
    lab.exec(
        "a11", f"systemctl disable -q iptables.service; {reject}; ufw insert 1 deny from {lab['a13'].private}"
    )
    assert reaches(lab, "a13", address)  # our chain is ahead of the ban
    assert site.status()["state"] == "degraded"
    assert [step["action"] for step in site.apply()["steps"]] == ["close-ports"]
    for _ in range(2):
        assert "REDKEEP-OPEN" not in lab.exec("a11", "iptables -S").stdout
        assert (reaches(lab, "a12", address), reaches(lab, "a13", address)) == (True, False)
        lab.shut_down("a11")
        lab.power_on("a11")
        lab.wait_ready("a11")
        site.wait_ok(60)
    assert site.apply()["steps"] == []
