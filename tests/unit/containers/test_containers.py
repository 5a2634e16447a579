"""Which bridges the firewalls admit, and which container networks stay blocked."""

from dataclasses import replace

import pytest
from tests.unit.firewall.test_firewall import REDIS
from tests.unit.firewall.test_hostfirewall import COMMENT, OWN, UFW, firewalld
from tests.unit.planning.simulate import Setup, apply_all, bare, desired_of, observe
from tests.unit.planning.test_resume import hosts

from redkeep.errors import SpecError
from redkeep.hosts.facts.firewalls import parse_firewalls
from redkeep.model.containers.bridges import parse_containers
from redkeep.model.deploymentfile.load import load
from redkeep.model.deploymentfile.spec import Spec
from redkeep.planning.containers import blocked_networks
from redkeep.planning.firewall.hostfirewall import ban_findings, firewall_changes
from redkeep.planning.firewall.rules import host_openings
from redkeep.planning.hostfiles.nftables import container_rules
from redkeep.planning.network.addresses import plan_addresses
from redkeep.planning.placement.assignment import place

ADDRESSES = [
    "2: eth0 inet 10.1.0.1/24",
    "3: docker0 inet 172.26.0.1/16 brd 172.26.255.255",
    "4: br-0123456789ab inet6 fe80::1/64",
    "4: br-0123456789ab inet 172.18.0.1/16",
    "5: mine inet 172.19.0.1/16",
    "6: br-lan inet 192.168.1.2/24",
]
DOCKER = ["docker", "bridge docker0", "bridge br-0123456789ab veth1", "network 0123456789ab shop_default"]
OPEN = "".join(
    f"allow tcp 6379 0.0.0.0/0 any 0.0.0.0/0 in_{name} {COMMENT}\n" for name in ("docker0", "br-+")
)
ZONE = "docker\n  target: ACCEPT\n  interfaces: docker0 br-0123456789ab\n"


@pytest.mark.parametrize(
    ("lines", "gateway"),
    [
        ([], "172.17.0.1"),
        (["setting bip 10.9.0.1"], "10.9.0.1"),
        ([*DOCKER, "setting bip 10.9.0.1"], "172.26.0.1"),
        ([*DOCKER, "setting host-gateway-ips 10.8.0.1"], "10.8.0.1"),
        (["setting bip 1.2"], "172.17.0.1"),
    ],
)
def test_the_address_of_host_gateway(lines, gateway):
    assert parse_containers(lines, ADDRESSES).gateway == gateway


def test_a_bridge_with_other_machines_is_left_out():
    containers = parse_containers([*DOCKER, "bridge br-lan eth1 veth2"], ADDRESSES)
    assert 'iifname "br-*" iifname != "br-lan" tcp' in list(container_rules(containers, [6379]))[1]
    odd = parse_containers([*DOCKER, 'bridge br-"x eth1'], ADDRESSES)
    assert odd.admitted == containers.to_open == ("docker0", "br-0123456789ab")


@pytest.mark.parametrize(
    ("printed", "lines", "to_open", "to_close", "blocked"),
    [
        (UFW, [], "", "", ""),
        (UFW, DOCKER, "docker0 br-+", "", ""),
        (UFW + OPEN, DOCKER, "", "", ""),
        (UFW + OPEN, [], "", "docker0 br-+", ""),
        (UFW + "allow any any 0.0.0.0/0 any 0.0.0.0/0 in_docker0", DOCKER, "br-+", "", ""),
        (UFW + OPEN, [*DOCKER, "bridge br-lan eth1"], "br-0123456789ab", "br-+", ""),
        ("== iptables\n-P INPUT DROP\n", DOCKER, "docker0 br-+", "", ""),
        (firewalld(ZONE, ZONE), DOCKER, "", "", ""),
        (
            firewalld().replace("6379/tcp", ""),
            DOCKER,
            "",
            "",
            "shop_default (172.18.0.0/16) cannot connect: firewalld blocks",
        ),
        (
            UFW + "deny any any 0.0.0.0/0 any 172.18.0.0/16 in\n" + OPEN,
            DOCKER,
            "",
            "",
            "ufw has the rule `deny from 172.18",
        ),
        (
            "",
            [*DOCKER, "bridge mine veth3"],
            "",
            "",
            "mine (172.19.0.0/16) cannot connect: its bridge mine is not one of Docker's",
        ),
        (
            "",
            [*DOCKER, "bridge br-lan eth1 veth2"],
            "",
            "",
            "other machines can be on its bridge, through eth1",
        ),
    ],
)
def test_the_owners_firewall(printed, lines, to_open, to_close, blocked):
    desired, observed = with_firewall(printed, lines)
    changes = firewall_changes(desired, observed, "h1")
    assert [rule.interface for each in changes for rule in each.to_open if rule.interface] == to_open.split()
    assert [rule.interface for each in changes for rule in each.to_close] == to_close.split()
    assert not list(ban_findings(desired, observed))
    assert [blocked in each.fact for each in blocked_networks(desired, observed)] == [True] * bool(blocked)


def with_firewall(printed, lines, bridges=()):
    spec = Spec.model_validate(
        {"mode": "standalone", "hosts": hosts(1), "allow_from": ("10.0.0.7",), "bridges": bridges}
    )
    setup, containers = Setup.of(spec), parse_containers(lines, ADDRESSES)
    world = apply_all(setup, bare(setup))
    desired, observed = desired_of(setup, world), observe(setup, world)
    openings = host_openings(
        spec, place(spec), plan_addresses(spec, None, REDIS), "h1", (), containers.with_named(spec.bridges)
    )
    desired = replace(desired, hosts={"h1": replace(desired.hosts["h1"], openings=openings)})
    found = parse_firewalls(printed.splitlines(), ADDRESSES, OWN, {OWN.unit})
    observed = replace(
        observed, hosts={"h1": replace(observed.facts["h1"], firewalls=found, containers=containers)}
    )
    return desired, observed


@pytest.mark.parametrize(
    ("lines", "bridges", "further", "said"),
    [
        (DOCKER, "", "", ""),
        ([*DOCKER, "bridge docker_gwbridge veth2"], "", "docker_gwbridge", ""),
        ([*DOCKER, "bridge docker_gwbridge eth1"], "", "", ""),
        (["bridge mine veth3"], "mine podman*", "mine podman+", ""),
        (["bridge mine veth3"], "podman+", "podman+", "Write `bridges: [podman+, mine]` into"),
        (["bridge mine veth3 vnet0"], "mine", "", "mine is not admitted: other machines can be"),
        (["bridge mine veth3", "bridge mine2 eth1"], "min+", "mine", "through eth1"),
        (["bridge mine veth3", "other mine.vx"], "min+", "mine", "mine.vx is not admitted: it is no bridge"),
        (["other eth0"], "eth0", "", "eth0 is not admitted: it is no bridge"),
        ([], "cni0", "", "cni0 is not admitted: there is no such bridge"),
        ([*DOCKER, "bridge br-lan eth1"], "br-+ docker0", "", "br-lan is not admitted"),
    ],
)
def test_further_bridges(lines, bridges, further, said):
    desired, observed = with_firewall(UFW + OPEN, lines, bridges.split())
    containers = observed.facts["h1"].containers.with_named(desired.spec.bridges)
    assert containers.admitted == ("docker0", "br-+", *further.split())
    opened = {rule.interface for each in firewall_changes(desired, observed, "h1") for rule in each.to_open}
    assert opened - {"", "br-0123456789ab"} == set(further.split())
    assert [said in f"{each.fact} {each.cure}" for each in blocked_networks(desired, observed)] == [
        True
    ] * bool(said)


def test_firewalld_admits_a_further_bridge_by_its_range():
    desired, observed = with_firewall(firewalld().replace("6379/tcp", ""), ["bridge mine veth3"], ["mine"])
    (changes,) = firewall_changes(desired, observed, "h1")
    assert changes.opens("172.19.0.0/16", 6379)
    assert not changes.opens("0.0.0.0/0", 6379)
    assert not list(blocked_networks(desired, observed))


@pytest.mark.parametrize(
    "name", ["+", "*", "e+", "en*", "eth+", "enp0s+", "br+", "fla+", "a b", "a+b", "-j", "x" * 16, 'a"']
)
def test_a_wide_pattern_or_a_wrong_name_is_refused(name):
    with pytest.raises(SpecError, match="bridges"):
        load(f"mode: standalone\nhosts: [local]\nbridges: ['{name}']\n")
