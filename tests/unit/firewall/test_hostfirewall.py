"""From the rules that firewalld, ufw and iptables print to the ports that Redkeep opens and closes."""

from __future__ import annotations

import json
import os
import subprocess
from dataclasses import replace

import pytest
from tests.unit.planning.simulate import Setup, apply_all, bare, desired_of, observe
from tests.unit.planning.test_resume import hosts

from redkeep.hosts.facts.firewalls import OwnRules, parse_firewalls
from redkeep.model.deploymentfile.spec import Spec
from redkeep.planning.firewall.cloudcommands import cloud_commands
from redkeep.planning.firewall.hostfirewall import ban_findings, firewall_steps
from redkeep.planning.firewall.rules import InboundRule

OWN = OwnRules("redkeep-main", "REDKEEP-OPEN-1", "ports.service")
COMMENT = f"comment={OWN.comment.encode().hex()}"
UFW = '== ufw\nDEFAULT_INPUT_POLICY="DROP"\nallow tcp 22 0.0.0.0/0 any 0.0.0.0/0 OpenSSH - in\n'
ZONES = """drop
  target: DROP
  sources: 10.9.9.9
internal (active)
  target: default
  sources: 10.1.0.0/16 ipset:office
public
  target: default
  ports: 6379/tcp
work (active)
  target: default
  interfaces: eth0
  services: ssh
  rich rules:
"""
RICH = '\trule family="ipv4" source address="10.0.0.7/32" port port="6379" protocol="tcp" accept\n'
REJECT = "-A INPUT -j REJECT --reject-with icmp-host-prohibited\n"
CHAIN = "-A REDKEEP-OPEN-1 -s 10.0.0.0/8 -p tcp -m tcp --dport 6379 -j ACCEPT\n"
JUMP = "-A INPUT -j REDKEEP-OPEN-1\n"


def firewalld(running: str = "", permanent: str = "", opened: str = "") -> str:
    return f"== firewalld\npublic\n== opened\n{opened}\n== permanent\n{ZONES}{permanent}== running\n{ZONES}{running}"


@pytest.mark.parametrize(
    ("printed", "allow_from", "expected"),
    [
        (UFW, "", "ufw: allow 6379 from 10.0.0.0/8"),
        (UFW.replace("DROP", "ACCEPT"), "", ""),
        (UFW + "allow any 6000:7000 0.0.0.0/0 any 0.0.0.0/0 in", "10.0.0.7", ""),
        (UFW + "allow tcp 6379 0.0.0.0/0 any 10.0.0.7 in", "", ""),  # the owner has chosen the applications
        (UFW + "allow any any 0.0.0.0/0 any 0.0.0.0/0 in_wg0", "", "ufw: allow 6379 from 10.0.0.0/8"),
        (
            UFW + f"allow tcp 6379 0.0.0.0/0 any 10.0.0.8 in {COMMENT}",
            "10.0.0.7",
            "ufw: allow 6379 from 10.0.0.7 | ufw: no longer allow 6379 from 10.0.0.8",
        ),
        (
            UFW + "deny any 6379 0.0.0.0/0 any 0.0.0.0/0 in",
            "10.0.0.7",
            "ufw blocks port 6379 for 10.0.0.7 with the rule `deny from 0.0.0.0/0 to port 6379`",
        ),
        (
            UFW
            + f"allow tcp 6379 0.0.0.0/0 any 10.0.0.7 in {COMMENT}\ndeny any 6379 0.0.0.0/0 any 0.0.0.0/0 in",
            "10.0.0.7",
            "",
        ),
        (
            firewalld(),
            "",
            "firewalld: allow 6379 from 10.0.0.0/8 (zone internal) and 6379 from 10.0.0.0/8 (zone work)",
        ),
        (firewalld(), "10.1.2.3", "firewalld: allow 6379 from 10.1.2.3 (zone internal)"),
        (
            firewalld(),
            "10.9.9.9",
            "firewalld blocks port 6379 for 10.9.9.9 with the rule `source in the zone drop`",
        ),
        (firewalld(RICH), "10.0.0.7", "firewalld: allow 6379 from 10.0.0.7 (zone work)"),  # lost at a reload
        (firewalld(RICH, RICH), "10.0.0.7", ""),
        (firewalld(RICH, RICH), "10.1.2.3", "firewalld: allow 6379 from 10.1.2.3 (zone internal)"),
        (
            firewalld("", RICH, "work 10.0.0.7/32 6379"),
            "10.0.0.7",
            "firewalld: allow 6379 from 10.0.0.7 (zone work)",
        ),
        ("== iptables\n-P INPUT DROP\n", "", "iptables: allow 6379 from 10.0.0.0/8"),
        (
            '== iptables\n-A INPUT -j PANEL\n-A PANEL -p tcp -m multiport --dports 3306,6379 --comment "a b" -j DROP',
            "",
            "iptables: allow 6379 from 10.0.0.0/8",
        ),
        ("== iptables\n-A INPUT -m state --state INVALID -j DROP\n-A INPUT -s 192.0.2.1/32 -j DROP", "", ""),
        ("== iptables\n-A INPUT ! -s 10.0.0.7/32 -p tcp -m tcp --dport 6379 -j DROP", "", ""),
        ("== iptables\n" + JUMP + REJECT + CHAIN, "", ""),
        ("== iptables\n" + REJECT + JUMP + CHAIN, "", "iptables: allow 6379 from 10.0.0.0/8"),
    ],
)
def test_changes_follow_from_the_owners_rules(printed: str, allow_from: str, expected: str) -> None:
    keys = {"mode": "standalone", "hosts": hosts(1), "allow_from": tuple(allow_from.split())}
    setup = Setup.of(Spec.model_validate(keys))
    world = apply_all(setup, bare(setup))
    desired = desired_of(setup, world)
    observed = observe(setup, world)
    found = parse_firewalls(printed.splitlines(), ["2: eth0 inet 10.1.0.1/24"], OWN, {OWN.unit})
    observed = replace(observed, hosts={"h1": replace(observed.facts["h1"], firewalls=found)})
    texts = [step.why for step in firewall_steps(desired, observed)]
    assert " | ".join(texts + [f.evidence for f in ban_findings(desired, observed)]) == expected


def test_cloud_commands_work_when_pasted() -> None:
    spec = Spec.model_validate({"mode": "cluster", "hosts": hosts(3)})
    rules = [
        InboundRule(("h1",), 7001, 7006, "0.0.0.0/0", ""),
        InboundRule(("h1",), 17001, 17001, "fd00::1/128", ""),
    ]
    variables = {"PATH": os.environ["PATH"], "REGION": "r", "GROUP": "sg-1", "APPLICATIONS": "198.51.100.7"}

    def arguments(program: str) -> list[str]:
        command = cloud_commands(spec, rules)[program]
        assert max(map(len, command.splitlines())) <= 80
        script = f'{program}() {{ printf "%s\\0" "$@"; }}\n{command}'
        return subprocess.check_output(["sh", "-c", script], env=variables, text=True).split("\0")[:-1]

    *options, policies = arguments("tccli")
    assert " ".join(options) == (
        "vpc CreateSecurityGroupPolicies --region r --SecurityGroupId sg-1 --SecurityGroupPolicySet"
    )
    assert json.loads(policies)["Ingress"] == [
        {"Protocol": "TCP", "Port": "7001-7006", "Action": "ACCEPT", "CidrBlock": "198.51.100.7"},
        {"Protocol": "TCP", "Port": "17001", "Action": "ACCEPT", "Ipv6CidrBlock": "fd00::1/128"},
    ]
    line = " ".join(arguments("aliyun"))
    assert "--Permissions.1.PortRange 7001/7006 --Permissions.1.SourceCidrIp 198.51.100.7" in line
    assert "--Permissions.2.PortRange 17001/17001 --Permissions.2.Ipv6SourceCidrIp fd00::1/128" in line
