"""Applications in Docker's containers, on the hosts of the deployment."""

import pytest

from tests.lab.site import Site, eventually

pytestmark = pytest.mark.timeout(1200)

FILE = (
    "mode: standalone\nengine: {flavor: redis, source: package}\nmaxmemory: 64mb\nallow_from: [10.77.0.99]\n"
)
ENDPOINT = "endpoint: {port: 6400, containers: true, hosts: [a11]}\n"
NAMED = "networks: {default: {driver_opts: {com.docker.network.bridge.name: mine}}}"
WRITE = (
    'exec 3<>"/dev/tcp/$REDIS_HOST/$REDIS_PORT" && printf "AUTH %s\\r\\nSET a b\\r\\nQUIT\\r\\n" "$REDIS_PASSWORD" >&3 '
    "&& timeout 20 cat <&3"
)
FIREWALLS = {
    "none": "true",
    "iptables": "iptables -A INPUT -i lo -j ACCEPT && iptables -A INPUT -m state --state ESTABLISHED,RELATED -j ACCEPT "
    "&& iptables -A INPUT -p tcp --dport 22 -j ACCEPT && iptables -P INPUT DROP && rm /usr/sbin/nft",
}


def connects(address, port):
    return f"timeout 3 bash -c ': </dev/tcp/{address}/{port}'"


@pytest.mark.parametrize("firewall", ["none", "iptables"])
def test_containers_get_in_and_other_machines_do_not(fresh_lab, tmp_path, firewall):
    lab = fresh_lab(["a11", "a12"], layers=["docker", *{firewall} - FIREWALLS.keys()])
    site, tenants, server = Site.at(lab, tmp_path), lab.tenants, lab["a11"].private
    if firewall in FIREWALLS:
        lab.exec("a11", FIREWALLS[firewall])
    else:
        lab.setup.firewall("a11", firewall)
    tenants.docker("a11")
    rules = "ufw status; iptables -S | grep REDKEEP; nft list tables | grep redkeep; ls /etc/systemd/system | grep redkeep"
    before = lab.exec("a11", rules, check=False).stdout
    site.write(FILE + ENDPOINT, only=["a11"])
    assert site.apply()["problems"] == []

    lines, password = site.run("client", "compose").ok().stdout, site.access()["common"]["password"]
    assert password not in lines
    assert "PASSWORD@host.docker.internal:6400" in site.run("url").ok().stdout
    tenants.compose("a11", "later", lines=lines, variables={"REDIS_PASSWORD": password})

    def works():
        assert tenants.inside("a11", "later", WRITE, timeout=60).stdout.split() == ["+OK"] * 3
        tenants.inside("a11", "later", connects(server, 6379))

    works()
    assert site.apply()["changed"] is False
    lab.exec("a11", "systemctl restart docker.service", timeout=300)
    eventually(works)
    lab.network.link("a11", "a12")
    lab.exec("a12", f"ip route add 172.17.0.1 via 192.168.99.1 && {connects('172.17.0.1', 22)}")
    for address, port in (("172.17.0.1", 6400), (server, 6400), (server, 6379)):
        assert lab.exec("a12", connects(address, port), check=False).returncode, (address, port)

    if firewall == "none":
        lab.exec(
            "a11",
            "echo DOCKER_OPTS=--host-gateway-ip=172.18.0.1 >/etc/default/docker; systemctl restart docker",
        )
        assert any("host-gateway is 172.18.0.1" in problem for problem in site.status()["problems"])
        site.apply()
        eventually(works)
        lab.exec("a11", "rm /etc/default/docker; systemctl restart docker")
        site.apply()
    tenants.compose(
        "a11", "odd", lines="    environment: {REDIS_HOST: 127.0.0.1, REDIS_PORT: 6400}", more=NAMED
    )
    assert tenants.inside("a11", "odd", connects("172.17.0.1", 6400), check=False).returncode
    findings = site.run("check", "--json").json["findings"]
    assert ["client compose" in f["fix"] for f in findings if f["rule"] == "clients-cannot-connect"] == [True]
    found = [f for f in findings if f["rule"] == "containers-blocked"]
    assert ["network mine (172." in f["evidence"] for f in found] == [True]
    assert "network mine (172." in " ".join(site.run("plan").ok().text.split())
    lab.exec("a11", "cd /srv/odd && docker-compose down", timeout=300)
    tenants.compose("a11", "odd", more=NAMED.replace("mine", "br-mine"))
    tenants.inside("a11", "odd", connects("172.17.0.1", 6400))
    assert "containers-blocked" not in site.run("check", "--json").stdout

    site.write(FILE + ENDPOINT.replace("true", "false"), only=["a11"])
    site.apply("--applications-ready")
    assert tenants.inside("a11", "later", connects("172.17.0.1", 6400), check=False).returncode
    assert "proxy" not in lab.exec("a11", rules, check=False).stdout
    site.write(FILE + ENDPOINT, only=["a11"])
    site.apply()
    works()
    site.run("destroy", "--delete-data", "--yes").ok()
    assert lab.exec("a11", rules, check=False).stdout == before
