"""Servers as guides and panels leave them: on loopback, on a Unix socket, with the panel's program, two on a host."""

import re
import shlex

import pytest

from tests.lab.workloads.handmade import APPLY, ENV, PASSWORD, HandMade
from tests.releases.released import WITH_UPDATE, Released

pytestmark = [pytest.mark.timeout(900)]

SOCKET = "/run/redis/redis-server.sock"
PANEL = "/www/server/redis"


@pytest.fixture
def old(fresh_lab, tmp_path):
    return HandMade.at(fresh_lab(["a11"], layers=["redis"]), tmp_path)


def start_package(old, lines=""):
    old.put("a11", "/etc/redis/redis.conf", old.read("a11", "/etc/redis/redis.conf") + lines)
    old.lab.exec("a11", "systemctl enable redis-server; systemctl restart redis-server")


def ask(old, words, user="root"):
    command = f"runuser -u {user} -- env REDISCLI_AUTH={PASSWORD} redis-cli {words} 2>&1"
    return old.lab.exec("a11", command, check=False).stdout


def findings(result):
    return {finding["rule"]: finding for finding in result.json["findings"]}


def bound(old):
    return set(re.findall(r"(\S+):63\d\d ", old.lab.exec("a11", "ss -ltn").stdout))


def test_a_server_on_loopback_is_examined_over_ssh_and_stays_on_loopback(old):
    run, host = old.site.run, old.lab["a11"]
    start_package(old, f'requirepass {PASSWORD}\ntcp-keepalive 0\nrename-command CONFIG ""\n')
    ask(old, "SET user:1 kept")
    ssh = ("--ssh", f"ops@{host.public}")
    advice = " ".join(run("init", "--from", host.public, *ssh, env=ENV).ok().stdout.split())
    assert "Remove the lines `rename-command CONFIG`" in advice
    run("plan", env=ENV).error(4, "rename-command CONFIG", "init --force")
    old.lab.exec("a11", "sed -i /^rename-command/d /etc/redis/redis.conf; systemctl restart redis-server")

    found = findings(run("check", host.public, *ssh, "--json", env=ENV))
    assert "listens only on 127.0.0.1:6379" in found["reached-by-ssh"]["evidence"]
    assert "not-checked" not in found
    fix = found["keepalive-off"]["fix"].replace("ssh ", f"ssh -F {old.lab.ssh.config} ")
    assert old.lab.run(["env", f"REDISCLI_AUTH={PASSWORD}", "sh", "-ec", fix]).returncode == 0
    assert "keepalive-off" not in findings(run("check", "--json", env=ENV))
    assert "user:" in run("keys", *ssh, env=ENV).ok().stdout
    run("top", host.public, "--ssh", f"nosudo@{host.public}", env=ENV).ok()
    run("check", f"{host.public}:6385", *ssh, env=ENV).error(1, f"are at {host.public}:6379")

    run(*shlex.split(re.search(r"Then: redkeep (.*?)\.? If it", advice)[1]), env=ENV).ok()
    for command in ("status", "top", "keys"):
        run(command, env=ENV).ok()
    run(*APPLY, env=ENV).ok()
    old.reboot("a11")
    old.site.wait_ok()
    assert (bound(old), ask(old, "GET user:1")) == ({"127.0.0.1"}, "kept\n")
    assert [rule for rule, f in findings(run("check", "--json")).items() if f["severity"] == "error"] == []

    run.write(run.file.read_text().replace(", private: 127.0.0.1", ""))
    run(*APPLY).ok()
    assert old.cli("a11", 6379, "GET user:1") == "kept\n"
    assert "reached-by-ssh" not in findings(run("check", host.public, *ssh, "--json", env=ENV))


def test_a_server_without_a_port_keeps_its_socket_and_its_users(old):
    run, host = old.site.run, old.lab["a11"]
    old.lab.exec("a11", "usermod -aG redis www-data")
    start_package(old, f"port 0\nunixsocket {SOCKET}\nunixsocketperm 770\n")
    ask(old, f"-s {SOCKET} SET user:1 kept")
    ssh = ("--ssh", f"ops@{host.public}")
    for target in ([SOCKET], [host.public], []):
        assert run("check", *target, *ssh, "--json").ok().json["nodes"]["servers"] == 1
    assert "user:" in run("keys", f"unix://{SOCKET}", *ssh).ok().stdout
    run("top", SOCKET, "--ssh", host.ssh).ok()
    run("top", SOCKET, "--ssh", f"nosudo@{host.public}").error(1, "permission denied", "sudo")
    assert "`port 6379`" in " ".join(run("init", "--from", SOCKET, *ssh).ok().stdout.split())
    run("status").ok()
    run(*APPLY).error(4, "bind 127.0.0.1", "requirepass")
    assert bound(old) == set()

    start_package(old, f"bind 127.0.0.1\nport 6379\nrequirepass {PASSWORD}\n")
    text = run.file.read_text()
    run.write(re.sub(r", unixsocketperm: [^,}]*", "", text))
    run("plan", env=ENV).error(4, "more users", "unixsocketperm: 770")
    run.write(text)
    run(*APPLY, env=ENV).ok()

    def admitted():
        return [
            u for u in ("redis", "www-data", "nosudo") if ask(old, f"-s {SOCKET} GET user:1", u) == "kept\n"
        ]

    assert admitted() == ["redis", "www-data"]
    old.reboot("a11")
    old.site.wait_ok()
    assert (admitted(), bound(old)) == (["redis", "www-data"], {"127.0.0.1"})
    assert old.site.apply()["changed"] is False
    old.lab.exec("a11", "rm -r /run/redis")
    assert f"{SOCKET} is missing" in old.site.status()["problems"][0]
    old.site.apply()
    assert admitted() == ["redis", "www-data"]
    run.write(run.file.read_text().replace("unixsocketgroup: redis", "unixsocketgroup: nosudo"))
    old.site.apply()
    assert admitted() == ["redis", "nosudo"]
    run("release", "--yes").ok()
    old.reboot("a11")
    assert admitted() == ["redis", "nosudo"]


def start_panel(old, port=6379):
    old.put(
        "a11",
        f"{PANEL}/{port}/redis.conf",
        f"port {port}\ndaemonize yes\ndir {PANEL}/{port}\nrequirepass {PASSWORD}\n",
    )
    old.type_in(
        "a11",
        f"mkdir -p {PANEL}/src; cp -n /usr/bin/redis-{{server,cli}} {PANEL}/src\n"
        f"{PANEL}/src/redis-server {PANEL}/{port}/redis.conf",
    )
    old.wait_for("a11", port, f"SET port {port}", "OK")


def test_two_servers_of_a_panel_outlive_its_uninstallation(old):
    run, host = old.site.run, old.lab["a11"]
    start_panel(old)
    start_panel(old, 6380)
    run("init", "--ssh", host.ssh, env=ENV).error(2, "several servers", f"--from {host.private}:6380")
    old.init(f"{host.public}:6379")
    run(*APPLY, env=ENV).ok()
    (run.folder / "other").mkdir()
    second = ("--from", f"{host.public}:6380", "-f", "other/redkeep.yaml")
    run("init", *second, "--allow-clear-text", env=ENV).ok()
    run("plan", *second[2:], env=ENV).error(4, "name: main-6380")
    run("init", *second, "--force", "--ssh", host.ssh, env=ENV).ok()
    run(*APPLY, *second[2:], env=ENV).ok()

    old.lab.exec("a11", f"rm -r {PANEL}")
    assert old.site.apply()["changed"] is False
    old.reboot("a11")
    old.site.wait_ok()
    for port in (6379, 6380):
        old.wait_for("a11", port, "GET port", str(port))
    run("destroy", "--yes", "--delete-data").ok()
    assert old.lab.exec("a11", "ls /opt/redkeep/engines/copies").stdout == "main-6380\n"


@pytest.mark.parametrize("panel", ["installed", "removed", "removed-before-a-reboot"])
def test_an_earlier_takeover_gets_its_own_program(old, panel):
    run = old.site.run
    start_panel(old)
    earlier = Released.like(run, WITH_UPDATE)
    earlier("init", "--from", old.lab["a11"].public, "--allow-clear-text", env=ENV).ok()
    run.write(run.file.read_text() + "accept_risk: [clear-text]\n")
    earlier(*APPLY, env=ENV).ok()
    if panel != "installed":
        old.lab.exec("a11", f"rm -r {PANEL}")
    if panel == "removed-before-a-reboot":
        old.reboot("a11")
    assert f"{PANEL}/src/redis-server" in old.site.status()["problems"][0]
    if panel == "removed-before-a-reboot":
        line = re.search(r"engine: \{.*?\}", " ".join(run("plan").transcript.split()))[0]
        run.write(re.sub("engine: .*", line, run.file.read_text()))
    old.site.apply()
    assert old.site.status()["state"] == "ok"
    old.lab.exec("a11", f"rm -rf {PANEL}")
    old.reboot("a11")
    old.wait_for("a11", 6379, "GET port", "6379")


def test_a_neighbour_that_includes_the_old_file_starts_after_a_reboot(old):
    start_package(old, f"requirepass {PASSWORD}\n")
    lines = "include /etc/redis/redis.conf\nport 6380\ndbfilename b.rdb\npidfile /run/redis-b/b.pid\n"
    old.put("a11", "/etc/redis/redis-b.conf", lines)
    old.lab.exec("a11", "systemctl enable --now redis-server@b")
    old.site.run("init", "--from", "127.0.0.1:6379", "--ssh", old.lab["a11"].ssh, env=ENV).ok()
    old.site.run(*APPLY, env=ENV).ok()
    old.reboot("a11")
    old.site.wait_ok()
    assert old.services("a11") == ["redis-server@b.service", "redkeep-main-6379.service"]


def test_sentinels_behind_a_nat_are_described_with_their_private_address(old):
    run, host = old.site.run, old.lab["a11"]
    for port in (6379, 6380, 6381):
        role = f"--replicaof {host.private} 6379" * (port != 6379)
        old.put("a11", f"/srv/{port}/s.conf", f"port 2{port}\nsentinel monitor shop {host.private} 6379 2\n")
        options = "--daemonize yes --protected-mode no"
        old.type_in(
            "a11",
            f"cd /srv/{port}; redis-server --port {port} {role} {options}; redis-sentinel s.conf {options}",
        )
    old.wait_for("a11", 26379, "INFO sentinel", "slaves=2,sentinels=3", password="")
    old.cli("a11", 6379, "SET a 1", password="")
    assert "address-changed" not in findings(run("check", host.public, "--ssh", host.ssh, "--json"))
    for target in (["--from", host.public], []):
        run("init", *target, "--ssh", host.ssh, "--force").ok()
        assert f"private: {host.private}" in run.file.read_text().replace('"', "")
        run("plan").ok()


def test_a_fix_on_a_host_of_valkey_uses_its_client(fresh_lab, tmp_path):
    old = HandMade.at(fresh_lab({"a11": "trixie"}, layers=["valkey"]), tmp_path)
    old.lab.exec("a11", "systemctl start valkey-server; valkey-cli CONFIG SET tcp-keepalive 0")
    found = findings(old.site.run("check", "127.0.0.1:6379", "--ssh", old.lab["a11"].ssh, "--json"))
    fix = found["keepalive-off"]["fix"].replace("ssh ", f"ssh -F {old.lab.ssh.config} ")
    assert old.lab.run(["sh", "-ec", fix]).stdout.split() == ["OK", "OK"]
