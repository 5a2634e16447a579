"""Failures on real hosts: the error has three clear lines, nothing is damaged, and a retry succeeds.
All tests share one lab, and must leave its hosts without a deployment.
"""

from __future__ import annotations

import contextlib
import shutil
import signal
import subprocess
import tarfile
from collections.abc import Iterator, Sequence
from pathlib import Path

import pytest
import redis

from tests.lab import Lab
from tests.lab.conftest import LabFactory
from tests.lab.site import NAME, Site, unit

HOSTS = ("a11", "a12", "a13", "b21")
CLOUD_A = ("a11", "a12", "a13")
CLUSTER = "mode: cluster\nreplicas: 0\naccept_risk: true"
STANDALONE = "mode: standalone"
REPLICATED = "mode: standalone\nreplicas: 1\naccept_risk: true"
BUNDLED = "engine: {source: bundled}"
BASE = f"/var/lib/redkeep/{NAME}"
#: Characters that are special in configuration files, shells or URLs.
SPECIAL_CHARACTERS = "a b\"c'd#e ü€ %@:/\\x$(id)`id`"

_CLEANUP_SCRIPT = f"""
systemctl list-units --all --plain --no-legend 'redkeep-*' | while read -r unit rest; do systemctl stop "$unit"; done
rm -rf /etc/systemd/system/redkeep-* /etc/systemd/system/*.wants/redkeep-* /etc/sysctl.d/90-redkeep.conf /usr/local/bin/*
for folder in {BASE} /opt; do while mountpoint -q $folder; do umount -l $folder; done; done
rm -rf /var/lib/redkeep /opt/redkeep
systemctl daemon-reload
systemctl reset-failed
"""


@pytest.fixture(scope="module")
def lab(lab_factory: LabFactory) -> Lab:
    return lab_factory(dict.fromkeys(HOSTS, "bookworm"))


@pytest.fixture
def site(lab: Lab, tmp_path: Path) -> Iterator[Site]:
    yield Site.at(lab, tmp_path)
    for name in HOSTS:
        lab.exec(name, _CLEANUP_SCRIPT)


def write_yaml(
    site: Site, text: str, hosts: Sequence[str] = ("a11",), *, user: str = "root", host_options: str = ""
) -> None:
    """Writes the deployment file, with each host's private and public address, and no zones."""
    lines = [
        f"  - {{name: {h.name}, ssh: {user}@{h.public}, private: {h.private}, public: {h.public}{host_options}}}"
        for h in map(site.lab.__getitem__, hosts)
    ]
    site.run.write(f"name: {NAME}\n{text}\nhosts:\n" + "\n".join(lines) + "\n")


def write_with_ssh(site: Site, ssh: str) -> None:
    site.run.write(f"name: {NAME}\nmode: standalone\nhosts:\n  - {{name: a11, ssh: {ssh}}}\n")


def assert_untouched(lab: Lab, *names: str) -> None:
    """Asserts that the hosts have no deployment files, except the lock and ``unfinished.json``."""
    for name in names or HOSTS:
        places = f"{BASE}/* /etc/systemd/system/redkeep-* /opt/redkeep"
        listing = lab.exec(
            name, f"ls -d {places} 2>/dev/null | grep -Ev '/(operator.lock|unfinished.json)$'", check=False
        )
        assert listing.stdout == "", name


def assert_apply_finishes(site: Site) -> None:
    site.run("apply", "--yes").ok()
    again = site.apply()
    assert again["steps"] == [], again


# Connecting to a host ---------------------------------------------------------------------------------------


@pytest.mark.parametrize(
    ("ssh", "words"),
    [
        ("root@203.0.113.9", ("cannot reach a11", "Network is unreachable", "check the address")),
        ("root@198.51.100.77", ("cannot reach a11", "No route to host", "check the address")),
        ("root@127.0.0.1", ("refuses SSH connections", "nothing listens", "check the SSH port")),
        (
            "root@nowhere.invalid",
            ("name of a11 could not be resolved", "root@nowhere.invalid", "~/.ssh/config"),
        ),
        ("bob@198.51.100.11", ("does not accept this login", "bob@198.51.100.11", "ssh-copy-id")),
    ],
    ids=["no network", "no host", "refused", "unknown name", "unknown user"],
)
def test_unreachable_host_is_reported_with_the_reason(site: Site, ssh: str, words: tuple[str, ...]) -> None:
    write_with_ssh(site, ssh)
    site.run("plan").error(1, *words)
    site.run("apply", "--yes", "--json").error(1, *words)


def test_one_unreachable_host_stops_apply_on_all_hosts(site: Site) -> None:
    site.lab.network.close_port(22, "a12")
    try:
        write_yaml(site, REPLICATED, ("a11", "a12"))
        site.run("apply", "--yes").error(1, "a12 did not answer", "host a12", "security group")
        assert [n["role"] for n in site.status()["nodes"]] == ["unreachable", "unreachable"]
    finally:
        site.lab.network.open_port(22, "a12")
    assert_untouched(site.lab)


def test_url_is_unchanged_while_a_host_is_down(site: Site) -> None:
    """The deployment file lacks the stopped host's private address, so `url` reads it from the other host."""
    lines = [f"  - {{name: {h}, ssh: root@{site.lab[h].public}, network: one}}\n" for h in ("a11", "a12")]
    site.run.write(f"name: {NAME}\n{REPLICATED}\n{BUNDLED}\nhosts:\n{''.join(lines)}")
    assert_apply_finishes(site)
    before = site.run("url", "--reveal", "--json").ok().json
    assert len(before["urls"]) == 2
    site.lab.power_cut("a12")
    try:
        assert site.run("url", "--reveal", "--json").ok().json == before
    finally:
        site.lab.power_on("a12")
        site.lab.wait_ready("a12")
    site.wait_ok()


def test_one_machine_under_two_names_is_refused(site: Site) -> None:
    config = Path(site.run.environment["HOME"], ".ssh/config")
    config.write_text(f"Host other\n  HostName {site.lab['a11'].public}\n  User root\n\n{config.read_text()}")
    keys = config.parent / "known_hosts"
    keys.write_text(keys.read_text() + keys.read_text().replace(site.lab["a11"].public, "other"))
    names = f"{{name: a11, ssh: root@{site.lab['a11'].public}}}, {{name: twin, ssh: other}}"
    site.run.write(f"name: {NAME}\n{REPLICATED}\n{BUNDLED}\nhosts: [{names}]\n")
    for command in (("plan",), ("apply", "--yes")):
        site.run(*command).error(2, "a11 and twin are the same machine", "list it once")
    assert_untouched(site.lab)


def test_wrong_login_key_is_reported(site: Site, tmp_path: Path) -> None:
    subprocess.run(["ssh-keygen", "-q", "-t", "ed25519", "-N", "", "-f", str(tmp_path / "other")], check=True)
    config = tmp_path / "home/.ssh/config"
    original_config = config.read_text()
    config.write_text(original_config.replace(str(site.lab.ssh.key), str(tmp_path / "other")))
    write_yaml(site, STANDALONE)
    site.run("apply", "--yes").error(
        1, "does not accept this login: it rejected all SSH keys", "host a11", "ssh-add"
    )
    config.write_text(original_config)
    site.run("plan").ok()


def test_unknown_host_key_needs_the_right_fingerprint(site: Site, tmp_path: Path) -> None:
    (tmp_path / "home/.ssh/known_hosts").write_text("")
    a11_key, a12_key = site.lab.ssh.fingerprint("a11"), site.lab.ssh.fingerprint("a12")
    write_yaml(site, STANDALONE)
    for command in (("plan",), ("apply", "--yes"), ("apply", "--yes", "--json")):
        site.run(*command).error(4, "not an interactive terminal", "a11", a11_key, "fingerprint:")
    write_yaml(site, REPLICATED, ("a11", "a12"))
    site.run("apply", "--yes").error(4, "2 hosts", a11_key, a12_key, "fingerprint:")
    write_yaml(site, STANDALONE, host_options=f', fingerprint: "{a12_key}"')
    site.run("apply", "--yes").error(
        1, "host key of a11", "changed", f"expected {a12_key}", f"offered {a11_key}"
    )
    assert not (tmp_path / ".redkeep/known_hosts").exists()
    assert_untouched(site.lab)
    write_yaml(site, STANDALONE, host_options=f', fingerprint: "{a11_key}"')
    site.run("plan").ok()


def test_changed_host_key_is_refused(site: Site, tmp_path: Path) -> None:
    lab = site.lab
    write_yaml(site, STANDALONE, ("a13",))
    before = lab.ssh.fingerprint("a13")
    after = lab.change_host_key("a13")
    try:
        site.run("apply", "--yes").error(1, "host key of a13 has changed", before, after, "ssh-keygen -R")
        site.run("status").error(1, "host key of a13 has changed")
    finally:
        lab.ssh.write_client_files(lab.hosts.values())
    assert_untouched(lab)
    shutil.copy(lab.ssh.known_hosts, tmp_path / "home/.ssh/known_hosts")
    site.run("plan").ok()


def test_login_user_needs_sudo_without_a_password(site: Site) -> None:
    write_yaml(site, STANDALONE, user="nosudo")
    site.run("apply", "--yes").error(1, "sudo asks nosudo on a11 for a password", "host a11", "NOPASSWD")
    assert_untouched(site.lab)
    write_yaml(site, STANDALONE, user="ops")
    assert_apply_finishes(site)
    site.run("destroy", "--yes").ok()


def test_host_without_systemd_is_refused(site: Site) -> None:
    site.lab.exec("a11", "mv /run/systemd/system /run/systemd/away")
    try:
        write_yaml(site, STANDALONE)
        site.run("apply", "--yes").error(4, "systemd does not run", "a11", "a host with systemd")
    finally:
        site.lab.exec("a11", "mv /run/systemd/away /run/systemd/system")
    assert_untouched(site.lab)


# The server software ----------------------------------------------------------------------------------------


def fake_tool(lab: Lab, tool: str, body: str) -> None:
    """Puts a fake tool first in root's PATH on a11."""
    script = f"/usr/local/bin/{tool}"
    lab.exec("a11", f"cat >{script} <<'END'\n#!/bin/sh\n{body}\nEND\nchmod 755 {script}")


def test_bundled_server_is_refused_for_another_architecture_or_an_old_glibc(site: Site) -> None:
    write_yaml(site, f"{STANDALONE}\n{BUNDLED}")
    fake_tool(site.lab, "uname", '/usr/bin/uname "$@" | sed s/x86_64/aarch64/')
    site.run("apply", "--yes").error(
        1, "a11 is aarch64", "bundled server is built for x86_64", "source: package"
    )
    site.lab.exec("a11", "rm /usr/local/bin/uname")
    fake_tool(site.lab, "getconf", "echo glibc 2.12")
    site.run("apply", "--yes").error(1, "glibc 2.12", "needs glibc 2.17", "source: package")
    site.lab.exec("a11", "rm /usr/local/bin/getconf")
    assert_untouched(site.lab)
    assert_apply_finishes(site)


def test_unavailable_packages_are_reported(site: Site) -> None:
    write_yaml(site, f"{STANDALONE}\nengine: {{flavor: valkey, source: package}}")
    words = "debian 12 has no package valkey-server", "host a11 (debian 12)", "source: bundled"
    site.run("apply", "--yes").error(1, *words)
    write_yaml(site, f"{STANDALONE}\nengine: {{flavor: redis, source: package, version: '9.9'}}")
    site.run("apply", "--yes", "--json").error(
        1, "redis-server 9.9 is not available", "only 5:7.0", "host a11"
    )
    assert_untouched(site.lab)
    write_yaml(site, f"{STANDALONE}\nengine: {{flavor: redis, source: package, version: '7.0'}}")
    assert_apply_finishes(site)


def test_old_or_broken_compiler_is_reported(site: Site, tmp_path: Path) -> None:
    tree = tmp_path / "redis-7.2.5"
    (tree / "src").mkdir(parents=True)
    (tree / "src/version.h").write_text('#define REDIS_VERSION "7.2.5"\n')
    (tree / "src/server.c").write_text("int main(void) { return 0; }\n")
    with tarfile.open(tmp_path / "redis.tar.gz", "w:gz") as archive:
        archive.add(tree, "redis-7.2.5")
    write_yaml(
        site, f"{STANDALONE}\nengine: {{flavor: redis, source: tarball, path: redis.tar.gz}}", ("a11",)
    )
    fake_tool(site.lab, "cc", "echo 'gcc (GCC) 4.8.5 20150623 (Red Hat 4.8.5-44)'")
    site.run("apply", "--yes").error(1, "too old for redis 7.2.5", "4.8.5", "gcc 4.9", "source: package")
    fake_tool(site.lab, "cc", "echo 'cc: internal error: no headers here' >&2; exit 1")
    fake_tool(site.lab, "apt-get", "echo 'E: Unable to locate package gcc' >&2; exit 100")
    site.run("apply", "--yes").error(1, "could not be installed", "Unable to locate package", "host a11")
    site.lab.exec("a11", "rm /usr/local/bin/*")
    write_yaml(site, f"{STANDALONE}\n{BUNDLED}")
    assert_apply_finishes(site)


# Ports and folders in use -----------------------------------------------------------------------------------


def test_ports_used_by_other_programs_are_refused(site: Site) -> None:
    lab = site.lab
    write_yaml(site, f"{CLUSTER}\n{BUNDLED}", CLOUD_A)
    lab.exec("a11", "apt-get update -qq && apt-get install -qq redis-server && systemctl stop redis-server")
    lab.exec(
        "a11",
        "systemd-run -q --unit=theirs redis-server --bind 10.77.0.11 --port 6379 --protected-mode no --dir /tmp --save ''",
    )
    cli = "redis-cli -h 10.77.0.11"
    lab.exec("a11", f"until {cli} set theirs value; do sleep 0.1; done", timeout=20)
    pid = lab.exec("a11", "systemctl show -P MainPID theirs").stdout.strip()
    try:
        words = (
            "port 6379 is taken",
            f"redis-server, pid {pid} listens on 10.77.0.11",
            "a11:6379",
            "`port` to a different port",
        )
        site.run("apply", "--yes").error(4, *words)
        site.run("status")
        site.run("destroy", "--yes").ok()
        assert lab.exec("a11", f"{cli} get theirs").stdout == "value\n"
        assert lab.exec("a11", "systemctl show -P MainPID theirs").stdout.strip() == pid
        assert "cmdstat_auth" not in lab.exec("a11", f"{cli} info commandstats").stdout
    finally:
        lab.exec("a11", "systemctl stop theirs")
    assert_untouched(lab)
    listen = "use IO::Socket::INET; my $s = IO::Socket::INET->new(LocalPort => 16379, Listen => 1); sleep 600"
    lab.exec(
        "a12",
        f"systemd-run -q --unit=theirs perl -e '{listen}'; until ss -Htln | grep -q :16379; do sleep 0.1; done",
    )
    try:
        site.run("apply", "--yes").error(4, "port 16379 is taken: perl", "a12:16379", "Cluster bus")
    finally:
        lab.exec("a12", "systemctl stop theirs")
    assert_untouched(lab)
    assert_apply_finishes(site)


def test_foreign_nodes_conf_is_refused_and_kept(site: Site) -> None:
    data = f"{BASE}/6379/data"
    site.lab.exec("a12", f"mkdir -p {data} && echo theirs >{data}/nodes.conf")
    write_yaml(site, CLUSTER, CLOUD_A)
    site.run("apply", "--yes").error(4, "did not create", f"a12: {data}/nodes.conf", "nothing was changed")
    assert_untouched(site.lab, "a11", "a13")
    assert site.lab.exec("a12", f"cat {data}/nodes.conf").stdout == "theirs\n"


# The network between hosts, and to clients ------------------------------------------------------------------


@contextlib.contextmanager
def closed_port(lab: Lab, port: int, host: str) -> Iterator[None]:
    lab.network.close_port(port, host)
    try:
        yield
    finally:
        lab.network.open_port(port, host)


def test_closed_port_is_reported_with_the_security_group_rule_to_add(site: Site) -> None:
    write_yaml(site, f"{CLUSTER}\nclients: public\ntls: false", CLOUD_A)
    rule = "add to the security group of a12: inbound, TCP, port"
    with closed_port(site.lab, 6379, "a12"):
        site.run("apply", "--yes").error(
            1, "cannot reach 198.51.100.12 port 6379", "a12:6379", f"{rule} 6379, source"
        )
    with closed_port(site.lab, 16379, "a12"):
        words = "cannot reach 198.51.100.12 port 16379 (bus)", "without the bus port", f"{rule} 16379, source"
        site.run("apply", "--yes").error(1, *words, "198.51.100.11/32", "198.51.100.13/32")
    assert_untouched(site.lab)


def test_unroutable_missing_or_wrong_addresses_are_reported(site: Site) -> None:
    write_yaml(site, REPLICATED, ("a11", "b21"), host_options=", network: one")
    site.run("apply", "--yes").error(1, "cannot reach 10.", "10.88.0.21", "`network`", "`public`")
    lines = "".join(f"  - {{name: {n}, ssh: root@{site.lab[n].public}}}\n" for n in ("a11", "b21"))
    site.run.write(f"name: {NAME}\n{REPLICATED}\nhosts:\n{lines}")
    site.run("apply", "--yes").error(
        2, "no public address is known for a11", "redkeep.yaml: hosts: a11", "add the key `public`"
    )
    write_yaml(site, STANDALONE)
    site.run.write(site.run.file.read_text().replace("private: 10.77.0.11", "private: 10.77.0.99"))
    site.run("apply", "--yes").error(2, "10.77.0.99 is not an address of a11", "has 10.77.0.11")
    assert_untouched(site.lab)


# Disks ------------------------------------------------------------------------------------------------------


def test_full_disks_are_reported_and_apply_resumes(site: Site) -> None:
    lab = site.lab
    write_yaml(site, f"{CLUSTER}\n{BUNDLED}", CLOUD_A)
    lab.exec("a11", f"mkdir -p {BASE}")
    lab.disk.shrink("a11", BASE, "16M")
    site.run("apply", "--yes").error(1, "16 MiB of disk space are free", "a11", "free some space")
    lab.exec("a11", f"umount {BASE}")
    assert_untouched(lab)

    lab.disk.shrink("a11", "/opt", "1M")
    advice = "free up space on the host's disk, then run the command again"
    site.run("apply", "--yes").error(1, "No space left on device", "host a11", advice)
    assert lab.exec("a11", "find /opt -type f").stdout == ""
    lab.exec("a11", "umount /opt")

    lab.disk.shrink("a11", BASE, "300M")
    with apply_paused_at(site, "prepare hosts: ") as process:
        lab.disk.fill("a11", BASE)
        process.send_signal(signal.SIGCONT)
        output = process.stdout.read() if process.stdout else ""
        assert process.wait(60) == 1, output
        assert output.splitlines()[-2:] == ["host a11", f"{advice} to continue"]
    lab.disk.free("a11", BASE)
    assert_apply_finishes(site)


# Interrupted and concurrent commands ------------------------------------------------------------------------


@contextlib.contextmanager
def apply_paused_at(site: Site, text: str) -> Iterator[subprocess.Popen[str]]:
    """Runs apply and pauses it when it prints this text. Kills the process at the end."""
    process = site.lab.popen(
        site.run.argv("apply", "--yes"),
        cwd=site.run.folder,
        env=site.run.variables(),
        stdin=subprocess.DEVNULL,
        stdout=subprocess.PIPE,
        stderr=subprocess.STDOUT,
        text=True,
    )
    with process:
        try:
            lines = []
            for line in process.stdout or ():
                lines.append(line)
                if text in line:
                    process.send_signal(signal.SIGSTOP)
                    break
            assert process.poll() is None, "".join(lines)
            yield process
        finally:
            process.kill()


def test_second_apply_is_refused_and_interrupted_apply_resumes(site: Site) -> None:
    write_yaml(site, CLUSTER, CLOUD_A)
    with apply_paused_at(site, "write configuration: ") as first:
        words = (
            "another operator is working",
            "a11: ",
            " since ",
            " UTC (apply)",
            "wait for that command to end",
        )
        site.run("apply", "--yes").error(1, *words)
        site.run("destroy", "--yes", "--json").error(1, *words)
        first.kill()
    for stage in ("start servers: ", "connect the nodes"):
        with apply_paused_at(site, stage) as process:
            process.send_signal(signal.SIGINT)
            process.send_signal(signal.SIGCONT)
            output = process.stdout.read() if process.stdout else ""
            assert process.wait(60) == 130, output
            assert output.splitlines()[-1] == "interrupted; run the same command again to finish"
    assert_apply_finishes(site)
    assert site.status()["state"] == "ok"


# A running deployment ---------------------------------------------------------------------------------------


def test_invalid_changes_leave_a_running_deployment_alone(site: Site) -> None:
    lab = site.lab
    write_yaml(site, CLUSTER, CLOUD_A)
    assert_apply_finishes(site)
    pids = [lab.exec(h, f"systemctl show -P MainPID {unit(6379)}").stdout for h in CLOUD_A]
    for text, word in (
        (STANDALONE, "the mode changed from cluster to standalone"),
        (f"{CLUSTER}\nport: 7000", "port changed from 6379 to 7000"),
    ):
        write_yaml(site, text, CLOUD_A, host_options=", network: one")
        site.run("apply", "--yes").error(4, word, "nothing was changed")
    write_yaml(site, CLUSTER, CLOUD_A)
    second = site.run.file.read_text().replace(f"name: {NAME}\n", "name: second\n")
    site.run.write(second)
    site.run("apply", "--yes").error(
        4, "port 6379 is taken: redis-server", "leaves it alone", "`port` to a different port"
    )
    assert lab.exec("a11", "ls /var/lib/redkeep").stdout.split() == [NAME]
    write_yaml(site, f"{CLUSTER}\nsettings: {{nonsense: 1}}", CLOUD_A)
    words = "redis 7.0.15 refuses the setting nonsense 1: Bad directive", "settings.nonsense"
    site.run("apply", "--yes").error(1, *words, "correct or remove it")
    assert "nonsense" not in lab.exec("a11", f"cat {BASE}/6379/conf/managed.conf").stdout
    lab.power_cut("a13")
    try:
        write_yaml(site, CLUSTER, CLOUD_A)
        site.run("restart", "--yes").error(
            4, "a13 did not answer", "host a13", "start the host", "redkeep apply --lost a13"
        )
        site.run.write(site.run.file.read_text().replace(", private: 10.77.0.13", ""))
        roles = {n["name"]: n["role"] for n in site.status()["nodes"]}
        assert roles == {"a11:6379": "primary", "a12:6379": "primary", "a13:6379": "unreachable"}
    finally:
        lab.power_on("a13")
    write_yaml(site, CLUSTER, CLOUD_A)
    site.wait_ok()
    assert site.apply()["steps"] == []
    assert [lab.exec(h, f"systemctl show -P MainPID {unit(6379)}").stdout for h in CLOUD_A[:2]] == pids[:2]


def test_password_with_special_characters_works(site: Site) -> None:
    users = "passwords: {app: {env: APP}, admin: {env: ADMIN}, replication: {env: REPLICATION}}"
    site.run.environment = {
        **site.run.environment,
        "APP": SPECIAL_CHARACTERS,
        "ADMIN": f"{SPECIAL_CHARACTERS}2",
        "REPLICATION": f"{SPECIAL_CHARACTERS}3",
    }
    write_yaml(site, f"{REPLICATED}\nclients: public\ntls: false\n{users}\n{BUNDLED}", ("a11", "a12"))
    site.run("apply", "--yes").ok()
    assert site.apply()["steps"] == []
    url = site.run("url", "--reveal", "--json").ok().json["urls"][0]
    with site.lab.inside(), redis.Redis.from_url(url, socket_timeout=5, decode_responses=True) as client:
        assert client.set("k", "v")
        assert client.get("k") == "v"
        assert client.wait(1, 5000) == 1
    # If the variable holds a new password, apply switches to it. Meanwhile, servers accept both passwords.
    new_password = {"ADMIN": f"{SPECIAL_CHARACTERS}4"}
    site.run("apply", "--yes", env=new_password).ok()
    assert site.run("apply", "--yes", "--json", env=new_password).ok().json["steps"] == []
