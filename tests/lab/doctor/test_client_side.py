"""``check --ssh`` finds applications that cannot connect, and of which the server sees nothing."""

import pytest

from tests.lab.machines.tenants import IMAGE
from tests.lab.site import Site, eventually
from tests.live.servers import downloaded

pytestmark = pytest.mark.timeout(900)

SOCKET = "/run/redis/redis-server.sock"
GATEWAY = 'extra_hosts: ["host.docker.internal:host-gateway"]'


def findings(site, port=6379, rule="clients-cannot-connect"):
    target = f"redis://{site.lab['a11'].public}:{port}"
    result = site.run("check", target, "--ssh", site.lab["a11"].ssh, "--json")
    return [f for f in result.json["findings"] if f["rule"] == rule]


def service(name, variables, more=""):
    own = "command: sleep infinity, stop_signal: SIGKILL, volumes: ['/usr:/usr:ro']"
    return f"  {name}: {{image: {IMAGE}, {own}, environment: {{{variables}}}, {more}}}\n"


def test_containers_with_an_address_that_leads_nowhere(fresh_lab, tmp_path):
    lab = fresh_lab(["a11"], layers=["docker"])
    site, tenants = Site.at(lab, tmp_path), lab.tenants
    tenants.docker("a11")
    tenants.server_image("a11", "valkey", downloaded("valkey"))
    server = "  cache: {image: valkey, command: valkey-server --protected-mode no, ports: ['127.0.0.1:6390:6379']}\n"
    wrong = {
        "itself": service("itself", "REDIS_URL: 'redis://:se@cret@localhost:6379/0'"),
        "network": service("network", "REDIS_HOST: cache", "networks: [other]"),
        "port": service("port", "REDIS_HOST: cache, REDIS_PORT: 6390"),
        "name": service("name", "BROKER: 'redis://host.docker.internal:6390'"),
        "loopback": service("loopback", "REDIS_ADDR: 'host.docker.internal:6390'", GATEWAY),
    }
    right = service("right", "REDIS_HOST: cache, DB_HOST: localhost")
    tenants.project(
        "a11", "shop", f"services:\n{server}{right}{''.join(wrong.values())}networks: {{other: {{}}}}\n"
    )
    found = findings(site, 6390, "clients-cannot-connect")
    assert "cret" not in str(found)
    by_name = {f["evidence"].split("_")[1]: f"{f['evidence']} {f['fix']}" for f in found}
    assert by_name.keys() == wrong.keys()
    assert "give it the address cache:6379" in by_name["itself"]
    assert "It is in the network shop_other" in by_name["network"]
    assert "give it the address cache:6379" in by_name["port"]
    assert GATEWAY in by_name["name"]
    assert "listens only at 127.0.0.1" in by_name["loopback"]
    tenants.run_compose("a11", "shop", f"rm -sf {' '.join(wrong)}")
    assert not findings(site, 6390, "clients-cannot-connect")


def test_a_closed_socket_and_used_up_ports(fresh_lab, tmp_path):
    lab = fresh_lab(["a11"], layers=["redis"])
    site = Site.at(lab, tmp_path)
    lab.exec("a11", f"printf 'unixsocket {SOCKET}\\nunixsocketperm 700\\n' >>/etc/redis/redis.conf")
    lab.exec("a11", "systemctl restart redis-server && cp /bin/sleep /usr/local/bin/php-fpm")
    assert not findings(site)
    lab.exec("a11", "systemd-run -q --unit shop -p User=www-data /usr/local/bin/php-fpm infinity")
    (denied,) = findings(site)
    assert f"php-fpm (user www-data) cannot open {SOCKET}: the socket has the mode 700" in denied["evidence"]
    lab.exec("a11", denied["fix"].splitlines()[-1])
    assert ["was started before" in f["evidence"] for f in findings(site)] == [True]
    lab.exec("a11", "systemctl restart shop")
    lab.exec("a11", f"redis-cli -s {SOCKET} PING", user="www-data")
    assert not findings(site)

    lab.exec("a11", "sysctl -qw net.ipv4.tcp_tw_reuse=0 net.ipv4.ip_local_port_range='40000 40199'")
    lab.exec("a11", "for i in $(seq 185); do redis-cli PING; done")
    (ports,) = findings(site)
    assert "of the 200 local ports" in ports["evidence"]
    lab.exec("a11", ports["fix"].splitlines()[-1])
    eventually(lambda: lab.exec("a11", "for i in $(seq 100); do redis-cli PING || exit; done"), 20)
    assert not findings(site)


def test_an_old_server_shows_its_refusals(fresh_lab, tmp_path):
    lab = fresh_lab({"a11": "bullseye"}, layers=["redis"])
    site = Site.at(lab, tmp_path)
    eventually(lambda: lab.exec("a11", "redis-cli CONFIG SET min-replicas-to-write 1"))
    writer = "exec 3<>/dev/tcp/127.0.0.1/6379; while sleep 0.1; do echo SET k v >&3; done"
    lab.exec("a11", f"systemd-run -q bash -c '{writer}'")
    result = site.run("check", f"redis://{lab['a11'].public}", "--ssh", lab["a11"].ssh)
    assert "NOREPLICAS: 127.0.0.1 sent SET" in " ".join(result.stdout.split())
