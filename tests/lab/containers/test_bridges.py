"""Containers that are not on Docker's usual bridges: those of a Swarm, and those under ``bridges``."""

import pytest

from tests.lab.machines.tenants import IMAGE
from tests.lab.site import Site, eventually

from .test_containers import ENDPOINT, FILE, FIREWALLS, WRITE, connects

pytestmark = pytest.mark.timeout(900)

ADDRESS = "169.254.63.79"
#: A bridge with one container, as k3s and Podman build it.
POD = """
set -e
ip link add {0} type bridge && ip addr add {1}.1/24 dev {0} && ip link set {0} up
ip netns add {0} && ip link add veth{0} type veth peer name eth0 netns {0} && ip link set veth{0} master {0} up
ip -n {0} addr add {1}.2/24 dev eth0 && ip -n {0} link set eth0 up && ip -n {0} route add default via {1}.1
"""


def start(fresh_lab, tmp_path, firewall, *layers):
    lab = fresh_lab(["a11", "a12"], layers=[*layers, *{firewall} - FIREWALLS.keys()])
    if firewall in FIREWALLS:
        lab.exec("a11", FIREWALLS[firewall])
    else:
        lab.setup.firewall("a11", firewall)
    return lab, Site.at(lab, tmp_path)


def blocked(site):
    return [f for f in site.run("check", "--json").json["findings"] if f["rule"] == "containers-blocked"]


@pytest.mark.parametrize("firewall", ["none"])
def test_named_bridges_get_in_on_a_host_without_docker(fresh_lab, tmp_path, firewall):
    lab, site = start(fresh_lab, tmp_path, firewall)
    server = lab["a11"].private
    for bridge, network in (("cni0", "10.42.0"), ("podman1", "10.89.0"), ("stranger", "10.90.0")):
        lab.exec("a11", POD.format(bridge, network))
    lab.network.link("a11", "a12")  # like flannel's tunnel, it carries the other host's packets to the pods
    site.write(FILE + ENDPOINT + "bridges: [cni0, podman*, eth1]\n", only=["a11"])
    plan = " ".join(site.run("plan").ok().text.split())
    assert "eth1 is not admitted" in plan
    assert "bridges: [cni0, podman+, eth1, stranger]" in plan
    assert site.apply()["problems"] == []
    assert site.apply()["changed"] is False
    assert f"PASSWORD@{ADDRESS}:6400" in site.run("url").ok().stdout
    assert "extra_hosts" not in site.run("client", "compose").ok().stdout
    assert len(blocked(site)) == 2

    password = site.access()["common"]["password"]

    def writes(bridge, address, port):
        variables = f"REDIS_HOST={address} REDIS_PORT={port} REDIS_PASSWORD='{password}'"
        command = f"{variables} ip netns exec {bridge} timeout 4 bash -c '{WRITE}'"
        return lab.exec("a11", command, check=False).stdout.split() == ["+OK"] * 3

    for bridge in ("cni0", "podman1", "stranger"):
        for target in ((ADDRESS, 6400), (server, 6379)):
            assert writes(bridge, *target) == (bridge != "stranger"), (bridge, target)
    # The other machine routes to these addresses, also with an address of the pods' range.
    lab.exec("a12", f"ip addr add 10.42.1.2/32 dev eth1 && ip route add {ADDRESS} via 192.168.99.1")
    lab.exec("a12", f"ip route add {server} via 192.168.99.1 src 10.42.1.2")
    lab.exec("a11", "ip route add 10.42.1.0/24 via 192.168.99.2")
    for address, port in ((ADDRESS, 6400), (server, 6379)):
        lab.exec("a12", connects(address, 22))
        assert lab.exec("a12", connects(address, port), check=False).returncode, address

    lab.exec("a11", "systemctl restart 'redkeep-*-endpoint.service'")
    assert writes("cni0", ADDRESS, 6400)
    site.write(FILE + ENDPOINT, only=["a11"])
    site.apply("--applications-ready")
    assert not writes("cni0", server, 6379)
    assert ADDRESS not in lab.exec("a11", "ip route show table local").stdout
    site.write(FILE + ENDPOINT + "bridges: [cni0]\n", only=["a11"])
    site.apply()
    assert writes("cni0", ADDRESS, 6400)
    site.run("destroy", "--delete-data", "--yes").ok()
    assert ADDRESS not in lab.exec("a11", "ip route show table local").stdout


def test_a_task_of_a_swarm_writes_with_the_printed_lines(fresh_lab, tmp_path):
    lab, site = start(fresh_lab, tmp_path, "firewalld", "docker")
    lab.tenants.docker("a11")
    lab.exec("a11", f"docker swarm init --advertise-addr {lab['a11'].private}", timeout=120)
    eventually(lambda: lab.exec("a11", "ip link show docker_gwbridge"))
    site.write(FILE + ENDPOINT, only=["a11"])
    assert site.apply()["problems"] == []
    lines, password = site.run("client", "compose").ok().stdout, site.access()["common"]["password"]
    service = f"image: {IMAGE}, command: sleep infinity, volumes: ['/usr:/usr:ro']".replace(", ", "\n    ")
    (lab.root_of("a11") / "srv/stack.yml").write_text(
        f'version: "3.8"\nservices:\n  app:\n    {service}\n{lines}'
    )
    deploy = "docker stack deploy --resolve-image never -c /srv/stack.yml shop"
    lab.exec("a11", f"REDIS_PASSWORD='{password}' {deploy}", timeout=120)

    def works():
        task = "docker exec $(docker ps -q --filter name=shop_app) bash -c"
        written = lab.exec("a11", f"{task} '{WRITE}' || docker service ps --no-trunc shop_app", check=False)
        assert written.stdout.split() == ["+OK"] * 3, written.stdout

    eventually(works)
    assert blocked(site) == []
    assert site.apply()["changed"] is False
