"""The Redis of a Compose file moves into a deployment, while its application writes."""

import json
import shlex
import time

import pytest

from tests.lab.site import Site, eventually
from tests.lab.workloads.composeshop import Shop
from tests.live.servers import available, downloaded

pytestmark = pytest.mark.timeout(900)

PASSWORD = "old-secret"
SERVER = (
    f"redis-server --requirepass {PASSWORD} --appendonly yes --maxmemory 80mb --maxmemory-policy volatile-lru"
)
AGREED = ("--yes", "--applications-ready", "--json")
LEFT = "ls /var/lib /etc/systemd/system | grep redkeep.*relay; ufw status | grep -F '{name}.6'; pgrep -af redkeep-rela[y]/"


def cli(site, *words):
    return site.run("cli", "--", *words).ok().stdout.split()


def assert_arrived(site, shop):
    shop.wait_for_writes()
    acknowledged = {key for key, _ in shop.log}
    keys = {key.strip('"') for key in cli(site, "KEYS", "*:*:*") if ":" in key}
    assert acknowledged <= keys
    assert {key.partition(":")[0] for key in keys} - {"redkeep"} == {f"{shop.name}-{shop.host}"}
    assert shop.lab.exec(shop.host, LEFT.format(name=shop.name), check=False).stdout == ""


def cut_over(site, shop):
    began = time.time()
    moved = site.run("migrate", "--cut-over", *AGREED).ok().json
    shop.wait_for_writes()
    # Both are measured by a writer at a proxy. The margin is for a busy machine.
    assert moved["writes_held_ms"] / 1000 > shop.longest_pause(began) / 2
    return moved


def with_docker(fresh_lab, tmp_path, hosts, containers, layers=()):
    lab = fresh_lab(hosts, layers=["docker", *layers], shared="/mnt/backups")
    for host in containers:
        lab.tenants.docker(host)
    return lab, Site.at(lab, tmp_path)


@pytest.mark.safety
def test_the_keys_come_from_the_applications_own_container(fresh_lab, tmp_path):
    """Both hosts have a container at one address. The named one is taken down in the middle, and gets another."""
    lab, site = with_docker(fresh_lab, tmp_path, ["a11", "a12"], ["a11", "a12"])
    other, shop = (Shop(lab, host).start(SERVER, PASSWORD) for host in ("a11", "a12"))
    address = shop.address
    assert other.address == address
    site.write(
        "mode: standalone\nreplicas: 1\nport: 6380\nengine: {flavor: redis, source: package}\n"
        "passwords: {app: {env: OLD}}\nendpoint: {containers: true, hosts: [a12]}\n"
    )
    site.run("apply", "--yes", env={"OLD": PASSWORD}).ok()
    assert [node["host"] for node in site.primaries()] == ["a11"]

    site.run("migrate", f"redis://:{PASSWORD}@{address}", *AGREED[:2]).error(4, "docker://a12/shop_redis_1")
    shop.edit(site.run("migrate", "docker://a12/redis", *AGREED).ok().json["compose"]["lines"])

    shop.compose("down")
    stranger = Shop(lab, "a12", "blog").start(SERVER, PASSWORD, subnet=address.replace(".0.2", ".0.0/16"))
    assert stranger.address == address
    site.run("migrate", "--cut-over", *AGREED[:2]).error(1, "start the container")
    assert site.status()["state"] != "ok"
    shop.compose("up -d")
    shop.wait_for_writes()
    site.run("migrate", "docker://a12/redis", *AGREED).ok()
    assert cut_over(site, shop)["way_back"]
    site.run("migrate", "--finish", *AGREED).ok()
    assert_arrived(site, shop)
    for untouched in (other, stranger):
        untouched.wait_for_writes()
        assert "shop-a12" not in untouched.cli("-a", PASSWORD, "KEYS", "'*'")


@pytest.mark.safety
def test_an_address_that_means_another_server_at_the_proxy_is_refused(fresh_lab, tmp_path):
    """Without Docker, nothing but the servers' identities shows that."""
    lab = fresh_lab(["a11", "a12"], layers=["redis"])
    site = Site.at(lab, tmp_path)
    for host in lab.hosts:
        start = f"redis-server --port 7000 --bind 192.168.77.2 --requirepass {PASSWORD} --daemonize yes"
        lab.exec(host, f"ip address add 192.168.77.2/32 dev lo && cd /tmp && {start}")
    endpoint = f"endpoint: {{port: 6400, hosts: [{{name: app, ssh: {lab['a12'].ssh}}}]}}\n"
    site.write(
        f"mode: standalone\nport: 6380\nengine: {{flavor: redis, source: package}}\n{endpoint}", only=["a11"]
    )
    site.apply()
    site.run("migrate", f"redis://:{PASSWORD}@192.168.77.2:7000", *AGREED[:2]).error(4, "different servers")
    assert site.status()["state"] == "ok"


@pytest.mark.parametrize(
    ("hosts", "command", "program", "more"),
    [
        pytest.param(["a12"], "valkey-server --save '' --timeout 70", "valkey", {}, id="elsewhere"),
    ],
)
def test_five_commands_and_one_edit(fresh_lab, tmp_path, hosts, command, program, more):
    lab, site = with_docker(fresh_lab, tmp_path, sorted({"a11", *hosts}), ["a11"], ["ufw"])
    lab.setup.firewall("a11", "ufw")
    password = PASSWORD * (PASSWORD in command)
    shop = Shop(lab, "a11").start(command, password, program and downloaded(program), **more)
    names = (
        "maxmemory-policy",
        "notify-keyspace-events",
        "timeout",
        *["maxmemory"] * ("maxmemory" in command),
    )
    before = [shop.cli(*["-a", password] * bool(password), "CONFIG GET", name).split() for name in names]
    (lab.root_of("a11") / "srv/shop/settings.yml").write_text("redis:\n  url: redis://redis:6379/0\n")
    options = [word for host in hosts for word in ("--host", lab[host].ssh)]
    options += ["--backup", "/mnt/backups"] * (len(hosts) > 1)

    site.run("init", "--from", f"docker://{lab['a11'].ssh}/redis", *options).ok()
    applied = site.run("apply", "--yes").ok()
    first = site.run(*applied.stdout.splitlines()[-1].split()[1:], "--yes").ok()
    assert "--write-settings" not in first.transcript
    assert "the address in settings.yml," in first.stdout
    lines = first.stdout.partition("\n\n")[2].partition("\n\n")[0]
    shop.edit(lines)
    cut_over(site, shop)
    finished = site.run("migrate", "--finish", "--yes").ok()

    assert_arrived(site, shop)
    after = [site.run("cli", "--", "CONFIG", "GET", name).ok().stdout for name in names]
    assert all(pair[-1] in text for pair, text in zip(before, after, strict=True))
    assert "has its keys" in finished.stdout
    assert site.status()["state"] == "ok"
    assert site.apply()["changed"] is False
    findings = site.run("check", f"docker://{lab['a11'].ssh}/redis", "--json").json["findings"]
    assert [f["rule"] for f in findings if "has blocked its writes" in f["evidence"]] == ["server-refuses"]
    assert not any("min-replicas" in f["fix"] or "REPLICAOF" in f["fix"] for f in findings), findings
    shop.compose("rm -sf redis")
    shop.wait_for_writes()
    assert password not in json.dumps([applied.text, finished.text]) or not password


def test_init_lists_the_containers_of_a_host(fresh_lab, tmp_path):
    lab, site = with_docker(fresh_lab, tmp_path, ["a11"], ["a11"], ["redis"])
    lab.exec("a11", "systemctl disable --now redis-sentinel")
    login = lab["a11"].ssh
    Shop(lab, "a11").start()
    beside = site.run("init", "--ssh", login, "-f", "own.yaml").ok()
    assert f"--from docker://{login}/shop_redis_1" in beside.stderr
    assert "adopted: true" in (tmp_path / "own.yaml").read_text()
    site.run("keys", "--ssh", login).ok()

    lab.exec("a11", "systemctl disable --now redis-server")
    site.run("init", "--ssh", login).ok()
    assert "containers: true" in (tmp_path / "redkeep.yaml").read_text()
    Shop(lab, "a11", "blog").start()
    site.run("init", "--ssh", login, "--force").error(2, "blog_redis_1", "shop_redis_1")
    site.run("init", "--from", f"docker://{login}/redis", "--force").error(2, "several containers")


def test_the_users_of_a_container_are_kept(fresh_lab, tmp_path):
    lab, site = with_docker(fresh_lab, tmp_path, ["a11"], ["a11"])
    lab.tenants.server_image("a11", "redis:7", available()[0].path)
    service = "{image: 'redis:7', command: redis-server /etc/r.conf, volumes: ['./r.conf:/etc/r.conf:ro']}"
    users = ["default off", "boss on >top ~* &* +@all", "shop on >own ~shop:* +@all -@admin"]
    config = "".join(f"user {user}\n" for user in users) + 'rename-command KEYS ""\n'
    lab.tenants.project("a11", "shop", f"services:\n  redis: {service}\n", {"r.conf": config})
    eventually(lambda: site.run("init", "--from", f"docker://{lab['a11'].ssh}/redis").ok(), 30)
    site.apply()
    first = site.run("migrate", "docker://h1/redis", *AGREED).ok().json
    assert [change for change in first["settings"] if change["line"]] == []
    site.run("migrate", "--cut-over", *AGREED).ok()
    site.run("migrate", "--finish", *AGREED).ok()
    ask = r"exec 3<>/dev/tcp/127.0.0.1/6379; printf 'AUTH shop own\r\nSET shop:1 a\r\nSET b a\r\nQUIT\r\n' >&3; cat <&3"
    replies = lab.exec("a11", shlex.join(["bash", "-c", ask])).stdout.splitlines()
    assert [reply.split()[0] for reply in replies] == ["+OK", "+OK", "-NOPERM", "+OK"]
