"""Tests of the lab itself."""

from __future__ import annotations

import os
import signal
import socket
import subprocess
import sys
import tempfile
import time
from pathlib import Path
from typing import Any

import pytest

from tests.lab import CLIENT_ADDRESS, Lab
from tests.lab.conftest import LabFactory
from tests.live.servers import until

from . import cgroups

_ROOT = Path(__file__).parents[3]


def ssh(lab: Lab, target: str, command: str) -> subprocess.CompletedProcess[str]:
    return lab.run(["ssh", "-F", str(lab.ssh.config), target, command], timeout=60)


def connects(lab: Lab, source: str, address: str, port: int = 22, timeout: float = 1) -> bool:
    def attempt() -> bool:
        try:
            socket.create_connection((address, port), timeout).close()
        except OSError:
            return False
        return True

    return lab.call(attempt, source)


def source_address(lab: Lab, source: str, target: str, address: str) -> str:
    """Returns the source address that ``target`` sees when ``source`` connects to ``address``."""

    def server() -> socket.socket:
        return socket.create_server(("0.0.0.0", 7000))

    def client() -> socket.socket:
        return socket.create_connection((address, 7000), 2)

    with lab.call(server, target) as listening, lab.call(client, source):
        accepted, peer = listening.accept()
        accepted.close()
    return str(peer[0])


def test_ssh_login_as_root_and_as_users_with_and_without_sudo(lab: Lab) -> None:
    assert ssh(lab, "a11", "hostname; id -u").stdout.split() == ["a11", "0"]
    assert ssh(lab, "ops@b21", "sudo -n id -u").stdout.split() == ["0"]
    refused = ssh(lab, "nosudo@a12", "sudo -n id -u")
    assert refused.returncode != 0
    assert "password" in refused.stderr


def test_fingerprint_matches_the_host_key(lab: Lab) -> None:
    output = lab.run(["ssh-keyscan", "-t", "ed25519", lab["a12"].public]).stdout
    fingerprints = subprocess.run(
        ["ssh-keygen", "-lf", "-"], input=output, capture_output=True, text=True, check=True
    )
    assert fingerprints.stdout.split()[1] == lab.ssh.fingerprint("a12")


def test_hosts_boot_completely(lab: Lab) -> None:
    states = {name: ssh(lab, name, "systemctl is-system-running --wait").stdout.strip() for name in lab.hosts}
    assert set(states.values()) == {"running"}, states


class TestAddresses:
    def test_client_reaches_public_addresses_and_no_private_one(self, lab: Lab) -> None:
        assert all(connects(lab, "cli", host.public) for host in lab.hosts.values())
        assert not connects(lab, "cli", lab["a11"].private)

    def test_private_addresses_work_only_inside_their_cloud(self, lab: Lab) -> None:
        assert connects(lab, "a11", lab["a12"].private)
        assert not connects(lab, "a11", lab["b21"].private)
        assert not connects(lab, "b21", lab["a11"].private)

    @pytest.mark.parametrize(
        ("source", "target", "by", "expected"),
        [
            ("cli", "a11", "public", CLIENT_ADDRESS),
            ("a11", "b21", "public", "198.51.100.11"),
            ("b21", "a11", "public", "198.51.100.21"),
            ("a11", "a12", "private", "10.77.0.11"),
            ("a11", "a12", "public", "198.51.100.11"),
            ("a11", "a11", "public", "198.51.100.11"),
        ],
    )
    def test_nat_rewrites_the_source(
        self, lab: Lab, source: str, target: str, by: str, expected: str
    ) -> None:
        address = lab[target].public if by == "public" else lab[target].private
        assert source_address(lab, source, target, address) == expected

    def test_public_address_is_not_on_the_hosts_interface(self, lab: Lab) -> None:
        output = lab.exec("a11", "ip -4 -o address show dev eth0").stdout
        assert lab["a11"].private in output
        assert lab["a11"].public not in output


class TestNetworkFaults:
    def test_network_cut_drops_packets_and_connections_continue_after_it(self, lab: Lab) -> None:
        connection = lab.call(lambda: socket.create_connection((lab["a13"].public, 22), 2))
        with connection:
            connection.settimeout(1)
            assert connection.recv(64).startswith(b"SSH-")
            lab.network.cut("a13")
            try:
                connection.sendall(b"SSH-2.0-test\r\n")
                with pytest.raises(TimeoutError):
                    connection.recv(64)
                assert not connects(lab, "a12", lab["a13"].private, timeout=0.3)
            finally:
                lab.network.heal("a13")
            connection.settimeout(5)
            assert connection.recv(64)

    @pytest.mark.parametrize(("source", "target"), [("a11", "a12"), ("a11", "b21"), ("cli", "b21")])
    def test_cut_between_two_hosts_does_not_affect_a_third(self, lab: Lab, source: str, target: str) -> None:
        lab.network.cut_pair(source, target)
        try:
            assert not connects(lab, source, lab[target].public, timeout=0.3)
            assert connects(lab, "a13", lab[target].public)
        finally:
            lab.network.heal_pair(source, target)
        assert connects(lab, source, lab[target].public)

    def test_security_group_blocks_closed_ports_from_outside(self, lab: Lab) -> None:
        assert not connects(lab, "cli", lab["a12"].public, 9999, timeout=0.3)
        lab.network.close_port(22, "a12")
        try:
            assert not connects(lab, "cli", lab["a12"].public, timeout=0.3)
            assert connects(lab, "cli", lab["a11"].public)
            assert connects(lab, "a11", lab["a12"].private)
        finally:
            lab.network.open_port(22, "a12")
        assert connects(lab, "cli", lab["a12"].public)
        lab.network.close_port(22)
        try:
            assert not connects(lab, "cli", lab["b21"].public, timeout=0.3)
        finally:
            lab.network.open_port(22)
        assert connects(lab, "cli", lab["b21"].public)

    def test_packet_loss_drops_the_given_share(self, lab: Lab) -> None:
        ping = f"ping -q -i 0.005 -W 1 -c 200 {lab['a14'].private} | grep -o '[0-9.]*% packet loss'"
        lab.network.loss("a14", 50)
        try:
            loss_report = lab.exec("a13", ping).stdout
        finally:
            lab.network.loss("a14", 0)
        assert 60 < float(loss_report.split("%")[0]) < 90  # request or reply is lost: 75% on average
        assert lab.exec("a13", ping).stdout.startswith("0%")

    def test_added_delay_keeps_connections_open(self, lab: Lab) -> None:
        with lab.call(lambda: socket.create_connection((lab["a15"].public, 22), 2)) as connection:
            lab.network.delay(20)
            lab.network.delay(40)
            try:
                delayed_ms = connect_ms(lab, lab["a15"].public)
                connection.sendall(b"SSH-2.0-test\r\n")
                assert connection.recv(64)
            finally:
                lab.network.delay(0)
        assert 40 <= delayed_ms < 60  # the two delays do not add up
        assert connect_ms(lab, lab["a15"].public) < 10


def connect_ms(lab: Lab, address: str) -> float:
    """Returns the shortest of five connection times from the client."""

    def attempt() -> float:
        begin = time.perf_counter()
        socket.create_connection((address, 22), 2).close()
        return (time.perf_counter() - begin) * 1e3

    return lab.call(lambda: min(attempt() for _ in range(5)))


class TestHosts:
    def test_frozen_host_accepts_connections_and_does_not_answer(self, lab: Lab) -> None:
        lab.freeze("a16")
        try:
            with lab.call(lambda: socket.create_connection((lab["a16"].public, 22), 2)) as connection:
                connection.settimeout(0.5)
                with pytest.raises(TimeoutError):
                    connection.recv(64)
        finally:
            lab.thaw("a16")
        assert ssh(lab, "a16", "true").returncode == 0

    def test_power_cut_closes_no_connection_and_keeps_the_disk(self, lab: Lab) -> None:
        lab.exec("a16", "echo kept > /root/note")
        before = lab.exec("a16", "cat /proc/sys/kernel/random/boot_id").stdout
        with lab.call(lambda: socket.create_connection((lab["a16"].public, 22), 2)) as connection:
            connection.settimeout(0.5)
            connection.recv(64)
            lab.power_cut("a16")
            try:
                with pytest.raises(TimeoutError):
                    connection.recv(64)
                assert not connects(lab, "a11", lab["a16"].private, timeout=0.3)
                assert (lab.root_of("a16") / "root/note").read_text() == "kept\n"
            finally:
                lab.power_on("a16")
        assert ssh(lab, "a16", "cat /root/note").stdout == "kept\n"
        assert lab.exec("a16", "cat /proc/sys/kernel/random/boot_id").stdout != before

    def test_crash_closes_connections(self, lab: Lab) -> None:
        with lab.call(lambda: socket.create_connection((lab["a16"].public, 22), 2)) as connection:
            connection.recv(64)
            lab.crash("a16")
            connection.settimeout(2)
            try:
                assert connection.recv(64) == b""
            except ConnectionResetError:
                pass
            finally:
                lab.power_on("a16")

    def test_host_boots_again_after_systemctl_reboot(self, lab: Lab) -> None:
        before = lab.exec("a16", "cat /proc/sys/kernel/random/boot_id").stdout
        ssh(lab, "a16", "systemctl reboot")
        until(
            lambda: ssh(lab, "a16", "cat /proc/sys/kernel/random/boot_id").stdout not in ("", before),
            what="a new boot ID",
        )
        assert ssh(lab, "a16", "systemctl is-system-running --wait").stdout == "running\n"

    def test_changed_host_key_is_refused(self, lab: Lab) -> None:
        old = lab.ssh.fingerprint("a16")
        assert lab.change_host_key("a16") == lab.ssh.fingerprint("a16") != old
        refused = ssh(lab, "a16", "true")
        assert refused.returncode == 255
        assert "REMOTE HOST IDENTIFICATION HAS CHANGED" in refused.stderr
        lab.ssh.write_client_files(lab.hosts.values())
        assert ssh(lab, "a16", "true").returncode == 0

    def test_small_disk_can_be_filled_and_freed(self, lab: Lab) -> None:
        lab.exec("a16", "install -d -o ops -m 0750 /srv/data; echo content > /srv/data/file")
        lab.disk.shrink("a16", "/srv/data", "1M")
        output = lab.exec("a16", "stat -c '%U %a' /srv/data; cat /srv/data/file").stdout
        assert output.split() == ["ops", "750", "content"]
        lab.disk.fill("a16", "/srv/data")
        assert "No space left" in lab.exec("a16", "echo more > /srv/data/other", check=False).stderr
        lab.disk.free("a16", "/srv/data")
        lab.exec("a16", "echo more > /srv/data/other; umount /srv/data")

    def test_clock_is_wrong_for_one_host_only(self, lab: Lab) -> None:
        def has_offset(name: str, seconds: float) -> bool:
            before = time.time()
            clock = float(ssh(lab, name, "date +%s.%N").stdout)
            return before - 2 < clock - seconds < time.time() + 2

        lab.set_clock("a16", -90)
        try:
            assert has_offset("a16", -90)
            assert has_offset("a15", 0)
        finally:
            lab.set_clock("a16", 0)
        assert has_offset("a16", 0)

    def test_each_host_has_its_own_kernel_settings(self, lab: Lab) -> None:
        outer_value = Path("/proc/sys/vm/overcommit_memory").read_text()
        lab.exec("a15", "sysctl -w vm.overcommit_memory=1")
        assert lab.exec("a15", "cat /proc/sys/vm/overcommit_memory").stdout.strip() == "1"
        assert lab.exec("a14", "cat /proc/sys/vm/overcommit_memory").stdout.strip() == "0"
        assert Path("/proc/sys/vm/overcommit_memory").read_text() == outer_value


INSTALL = "export DEBIAN_FRONTEND=noninteractive; apt-get -q update && apt-get -q -y install"


@pytest.mark.parametrize(
    ("distribution", "package", "version"),
    [
        ("bookworm", "redis", "v=7.0."),
        ("trixie", "redis", "v=8.0."),
        ("trixie", "valkey", "v=8.1."),
        # forky needs a third image, which takes minutes to build.
        ("forky", "redis", "v=8.0."),
        ("forky", "valkey", "v=9.1."),
    ],
)
def test_apt_installs_a_running_server(
    fresh_lab: LabFactory, distribution: str, package: str, version: str
) -> None:
    lab = fresh_lab({"a11": distribution})
    lab.exec("a11", f"{INSTALL} {package}-server {package}-sentinel")
    lab.exec(
        "a11", f"for n in $(seq 500); do {package}-cli ping && break; sleep 0.1; done; {package}-cli ping"
    )
    assert version in lab.exec("a11", f"{package}-server --version").stdout


def test_host_has_image_layers_and_downloads_published_files(fresh_lab: LabFactory, tmp_path: Path) -> None:
    lab = fresh_lab(["a11"], layers=["redis", "builder"])
    assert lab.exec("a11", "systemctl is-enabled redis-server; gcc --version").stdout.startswith("enabled")
    (tmp_path / "hello").write_text("published")
    url = lab.publish(tmp_path / "hello")
    fetch = f"python3 -c 'import urllib.request; print(urllib.request.urlopen(\"{url}\").read())'"
    assert "published" in lab.exec("a11", fetch).stdout


def test_two_labs_do_not_see_each_other(fresh_lab: LabFactory) -> None:
    first, second = fresh_lab(["a11"]), fresh_lab(["a11"])
    first.exec("a11", "touch /root/one")
    assert ssh(first, "a11", "ls /root").stdout.split() == ["one"]
    assert ssh(second, "a11", "ls /root").stdout == ""
    first.power_cut("a11")
    assert not connects(first, "cli", first["a11"].public, timeout=0.3)
    assert connects(second, "cli", second["a11"].public)


def test_memory_limit_outlasts_another_group_and_reports_use_and_kills() -> None:
    if reason := cgroups.why_missing("memory"):
        pytest.skip(reason)
    program = "held = []\nwhile True: held.append(b'x' * (int(input()) << 20)); print(flush=True)"
    pipes: dict[str, Any] = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE, "bufsize": 0}
    with (
        cgroups.limited("memory") as group,
        subprocess.Popen([sys.executable, "-c", program], **pipes) as user,
    ):
        group.limit_memory(60 << 20)
        group.add(user.pid)
        with cgroups.limited("memory"):
            pass
        user.stdin.write(b"30\n")
        user.stdout.readline()
        assert 29 << 20 < group.memory_used() < 45 << 20
        assert group.oom_kills() == 0
        user.communicate(b"40\n", timeout=60)
        assert (user.returncode, group.oom_kills()) == (-signal.SIGKILL, 1)
    assert leftovers(group.unified.parent.name) == []


class TestCleanup:
    """No process, mount, namespace, control group or directory remains, however the lab ends."""

    def test_nothing_remains_after_close(self) -> None:
        with Lab(["a11", "b21"]) as lab:
            assert leftovers(lab.directory.name)
        assert leftovers(lab.directory.name) == []

    def test_nothing_remains_if_the_keeper_process_is_killed(self) -> None:
        with Lab(["a11", "b21"]) as lab:
            os.kill(lab.keeper_pid, signal.SIGKILL)
            deadline = time.monotonic() + 60
            while is_running(lab) and time.monotonic() < deadline:
                time.sleep(0.05)
            assert not is_running(lab)
        assert leftovers(lab.directory.name) == []

    def test_nothing_remains_if_the_test_process_is_killed(self) -> None:
        program = "from tests.lab import Lab; lab = Lab(['a11', 'b21']); print(lab.directory.name, flush=True); input()"
        pipes: dict[str, Any] = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE, "text": True}
        with subprocess.Popen([sys.executable, "-c", program], cwd=_ROOT, **pipes) as owner:
            assert owner.stdout is not None
            name = owner.stdout.readline().strip()
            assert leftovers(name)
            owner.kill()
        deadline = time.monotonic() + 60
        while leftovers(name) and time.monotonic() < deadline:
            time.sleep(0.1)
        assert leftovers(name) == []


def is_running(lab: Lab) -> bool:
    try:
        return lab.run(["true"]).returncode == 0
    except OSError:
        return False


def leftovers(name: str) -> list[str]:
    """Returns the directory, control groups and processes of the lab with this name."""
    paths = [str(path) for path in Path(tempfile.gettempdir()).glob(name)]
    # os.walk skips groups that disappear meanwhile
    paths += [f"{parent}/{name}" for parent, groups, _ in os.walk("/sys/fs/cgroup") if name in groups]
    for process in Path("/proc").glob("[0-9]*"):
        try:
            text = "".join((process / file).read_text() for file in ("cmdline", "cgroup", "mountinfo"))
        except OSError:
            continue
        if name in text:
            paths.append(str(process))
    return paths
