"""Logging in to hosts as a cloud delivers them: passwords, sudo, locked keys, noisy profiles, missing programs."""

from __future__ import annotations

import asyncio
import json
import re
import shlex
import subprocess
from collections.abc import Callable
from dataclasses import replace
from pathlib import Path

import pytest

from redkeep.hosts.ssh.host import SshHost
from redkeep.hosts.ssh.hostkeys import HostKeys
from tests.cli import Redkeep
from tests.lab import Lab
from tests.terminal import at_terminal

pytestmark = pytest.mark.lab

PASSWORD, NEW_PASSWORD = "pa$s w'rd-密码-71", "Another-secret-4711"
QUESTION = r"\[yes/no\]"


@pytest.fixture(scope="module")
def two(lab_factory: Callable[..., Lab]) -> Lab:
    lab = lab_factory(["a11", "a12"])
    for host in lab.hosts:
        lab.setup.password_only(host, PASSWORD)
        lab.exec(host, "cp /etc/ssh/sshd_config.d/00-password.conf /root/sshd.conf")
    return lab


@pytest.fixture
def run(two: Lab, tmp_path: Path) -> Redkeep:
    """A computer without an SSH key that knows the hosts' keys, and hosts that have only passwords."""
    for host in two.hosts:
        accounts = shlex.quote(f"root:{PASSWORD}\nnosudo:{PASSWORD}")
        two.exec(host, f"echo {accounts} | chpasswd; rm -rf /root/.ssh ~nosudo/.ssh /etc/sudoers.d/test")
    return computer(two, tmp_path)


def computer(lab: Lab, folder: Path) -> Redkeep:
    (folder / "home/.ssh").mkdir(parents=True)
    (folder / "home/.ssh/known_hosts").write_text(lab.ssh.known_hosts.read_text())
    variables = {"HOME": str(folder / "home"), "SSH_AUTH_SOCK": "", "SSH_ASKPASS": ""}
    return Redkeep(folder, network=lab.network_of(), environment=variables, timeout=280)


def write(run: Redkeep, *logins: str, more: str = "", name: str = "shop") -> None:
    hosts = ", ".join(f"{{name: h{number}, ssh: {login}}}" for number, login in enumerate(logins))
    mode = f"mode: standalone\nreplicas: {len(logins) - 1}\naccept_risk: true\nengine: {{source: bundled}}"
    run.write(f"name: {name}\n{mode}\n{more}\nhosts: [{hosts}]\n")


def askpass(run: Redkeep, password: str) -> dict[str, str]:
    program = run.folder / "askpass"
    program.write_text(f'#!/bin/sh\necho "$1" >>"$0.log"\necho {shlex.quote(password)}\n')
    program.chmod(0o700)
    return {"SSH_ASKPASS": str(program)}


def test_first_login_asks_for_passwords_and_installs_a_new_key(two: Lab, run: Redkeep) -> None:
    write(run, two["a11"].ssh, two["a12"].ssh)
    (run.folder / "home/.ssh/known_hosts").unlink()
    two.exec("a12", "mkdir /root/.ssh; printf '# no line break' >/root/.ssh/authorized_keys")
    with at_terminal(run, "plan", "--json", capture=True) as screen:
        while "yes" in screen.expect(f"{QUESTION}|password:")[0]:
            screen.press("yes\n")
        screen.press("wrong\n")
        screen.answer(r"not accepted\. Try again\. root@\S+ password:", PASSWORD)
        screen.answer(r"password \(Enter: as for root@\S+\):", "")
        screen.answer(f"Create the SSH key .*{QUESTION}", "yes")
        assert screen.finish() == 0, screen.text
        assert screen.process.stdout
        assert json.load(screen.process.stdout)["steps"]
    assert screen.text.count("accepts the key") == 2
    assert PASSWORD not in screen.text
    assert not any(PASSWORD.encode() in file.read_bytes() for file in run.folder.rglob("*") if file.is_file())
    assert (run.folder / "home/.ssh/id_ed25519").stat().st_mode & 0o777 == 0o600
    assert two.exec("a11", "stat -c %a /root/.ssh /root/.ssh/authorized_keys").stdout.split() == [
        "700",
        "600",
    ]

    assert re.search(
        r" redkeep: \S+@\S+ id_ed25519$", two.exec("a11", "cat /root/.ssh/authorized_keys").stdout
    )

    # Another folder needs no terminal, for the login or for the host keys.
    other = replace(run, folder=run.folder / "other")
    other.folder.mkdir()
    write(other, two["a11"].ssh, two["a12"].ssh)
    other("plan").ok()
    write(other, two["a11"].ssh)
    keys = Path(other.variables()["XDG_STATE_HOME"], "redkeep/known_hosts")
    keys.write_text(keys.read_text().replace(".11 ", ".99 ").replace(".12 ", ".11 "))
    other("plan").error(1, "has changed", f"ssh-keygen -R {two['a11'].public} -f {keys}")
    write(run, two["a11"].ssh)
    run("plan").ok()  # the folder's own record counts first


def test_without_a_terminal_the_printed_lines_work_and_so_does_askpass(two: Lab, run: Redkeep) -> None:
    write(run, two["a11"].ssh)
    run("plan", env=askpass(run, PASSWORD)).ok()
    assert not (run.folder / "home/.ssh/id_ed25519").exists()
    run("plan", env=askpass(run, "wrong")).error(1, "the password is wrong")
    assert (run.folder / "askpass.log").read_text().count("password:") == 2

    *_, hint = run("apply", "--yes", "--json").error(1, "has no SSH key", "asks for a password")
    options = f" -o UserKnownHostsFile={two.ssh.known_hosts} root@"  # ssh ignores HOME
    pasted = hint.partition("install a key: ")[2].replace(" root@", options)
    variables = run.variables(askpass(run, PASSWORD) | {"SSH_ASKPASS_REQUIRE": "force"})
    copied = two.run(
        ["sh", "-c", f"HOME={run.folder}/home; {pasted}"], env=variables, stdin=subprocess.DEVNULL
    )
    assert copied.returncode == 0, copied.stderr
    run("plan").ok()


def test_keys_and_the_password_use_one_connection(two: Lab, run: Redkeep) -> None:
    """sshd blocks a computer whose connections keep ending without a login (PerSourcePenalties)."""
    subprocess.run(
        ["ssh-keygen", "-q", "-t", "ed25519", "-N", "", "-f", run.folder / "home/.ssh/id_ed25519"], check=True
    )
    write(run, two["a11"].ssh)

    def accepted() -> int:
        names, values = two.exec("a11", "grep ^Tcp: /proc/net/snmp").stdout.splitlines()
        return int(values.split()[names.split().index("PassiveOpens")])

    before = accepted()
    assert "not running" in run("status", env=askpass(run, PASSWORD)).text
    assert accepted() - before == 1


def test_ctrl_c_at_the_prompt_restores_the_terminal(two: Lab, run: Redkeep) -> None:
    write(run, two["a11"].ssh, two["a12"].ssh)
    with at_terminal(run, "apply", "--yes") as screen:
        screen.expect("password:")
        assert not screen.echoes
        screen.press("half\x03")
        assert screen.finish() == 130, screen.text
        assert screen.echoes
    assert screen.text.endswith("password: interrupted; run the same command again to finish")


def test_passphrase_is_asked_once_for_all_hosts(two: Lab, run: Redkeep) -> None:
    key = run.folder / "home/.ssh/id_ed25519"
    subprocess.run(
        ["ssh-keygen", "-q", "-t", "ed25519", "-a", "2", "-N", "open sesame", "-f", key], check=True
    )
    write(run, two["a11"].ssh, two["a12"].ssh)
    run("plan").error(1, "rejected all SSH keys")  # no host has the key, so its passphrase would not help
    for host in two.hosts:
        two.exec(
            host,
            f"mkdir /root/.ssh; echo '{key.with_suffix('.pub').read_text()}' >/root/.ssh/authorized_keys",
        )
    run("plan").error(1, "needs its passphrase", f"ssh-add {key}")
    with at_terminal(run, "plan") as screen:
        screen.answer("passphrase for key .*:", "wrong")
        screen.answer("Try again. Enter passphrase for key .*:", "open sesame")
        assert screen.finish() == 0, screen.text
    assert screen.text.count("Enter passphrase") == 2


def test_deploys_through_sudo_with_a_password_requiretty_and_a_noisy_profile(two: Lab, run: Redkeep) -> None:
    rules = "Defaults:nosudo requiretty, rootpw, umask=077\nnosudo ALL=(ALL) ALL"
    noise = "echo Welcome; printf 欢迎 >&2; umask 077; trap 'echo bye' EXIT; set -x"
    two.exec("a12", f"echo '{rules}' >/etc/sudoers.d/test; echo root:{NEW_PASSWORD} | chpasswd")
    two.exec("a12", f"usermod -s /bin/bash nosudo; echo {shlex.quote(noise)} >~nosudo/.bashrc")
    write(run, f"nosudo@{two['a12'].public}", name="noisy")
    with at_terminal(run, "apply", "--yes") as screen:
        screen.answer("password:", PASSWORD)
        screen.answer(r"\[sudo\] password for nosudo@\S+:", NEW_PASSWORD)
        screen.answer(f"SSH key .*{QUESTION}", "yes")
        assert screen.finish() == 0, screen.text
    assert "Welcome" not in screen.text
    everything = "journalctl; cat /proc/[0-9]*/environ; grep -rh '' /var/lib/redkeep /var/log"
    search = f"({everything}) 2>/dev/null | grep -ac '[A]{NEW_PASSWORD[1:]}'"
    assert two.exec("a12", search, check=False).stdout == "0\n"
    assert run("cli", "set", "键", "值", env=askpass(run, NEW_PASSWORD)).ok().stdout == "OK\n"
    run("apply", "--yes").error(1, "sudo asks nosudo on h0 for a password", "NOPASSWD")
    for options in ((), ("--once",)):
        with at_terminal(run, "watch", *options) as screen:
            assert screen.finish() == 1, screen.text
        assert "[sudo]" not in screen.text
        assert "runs unattended" in screen.text
        assert "at a terminal" not in screen.text
        assert "NOPASSWD" in screen.text
    run("destroy", "--yes", env=askpass(run, NEW_PASSWORD)).ok()


@pytest.mark.parametrize("method", ["password", "keyboard-interactive"])
def test_expired_password_is_changed(two: Lab, run: Redkeep, method: str) -> None:
    settings = f"AuthenticationMethods {method}\nKbdInteractiveAuthentication yes\nUsePAM yes"
    file = "/etc/ssh/sshd_config.d/00-password.conf"
    two.exec("a11", f"echo '{settings}' >>{file}; systemctl restart ssh; chage -d 0 root")
    try:
        write(run, two["a11"].ssh)
        run("plan", env=askpass(run, PASSWORD)).error(1, "expired")
        with at_terminal(run, "plan") as screen:
            screen.answer("assword:", PASSWORD)
            while (asked := screen.expect(f"(Current|New|Retype new) password:|{QUESTION}")[1]) is not None:
                screen.press(f"{PASSWORD if asked == 'Current' else NEW_PASSWORD}\n")
            screen.press("yes\n")
            assert screen.finish() == 0, screen.text
        assert "the host does not accept it" in screen.text  # this sshd takes no keys
        assert NEW_PASSWORD not in screen.text
        run("plan", env=askpass(run, NEW_PASSWORD)).ok()
    finally:
        two.exec("a11", f"cp /root/sshd.conf {file}; systemctl restart ssh")


def test_jump_host_with_a_password(two: Lab, run: Redkeep) -> None:
    config = f"Host inner\n HostName {two['a12'].private}\n User root\n ProxyJump {two['a11'].ssh}\n"
    (run.folder / "home/.ssh/config").write_text(config)
    write(run, "inner")
    with at_terminal(run, "plan") as screen:
        screen.answer(f"{two['a11'].ssh}'s password:", PASSWORD)
        screen.answer(r"password \(Enter: .*\):", PASSWORD)
        screen.answer(QUESTION, "yes")
        assert screen.finish() == 0, screen.text
    run("plan").ok()


def test_missing_programs_are_named_before_any_change(two: Lab, run: Redkeep) -> None:
    two.exec("a11", "mkdir /hidden; cd /usr/bin; mv setpriv timeout cmp /hidden")
    try:
        write(run, two["a11"].ssh)
        password = askpass(run, PASSWORD)
        problems = run("plan", "--json", env=password).json["problems"]
        assert "h0 lacks the programs timeout, setpriv" in [problem["evidence"] for problem in problems]
        write(run, two["a11"].ssh, more="backup: {to: /srv/backups}")
        *_, hint = run("apply", "--yes", "--json", env=password).error(1, "setpriv, cmp", "backups")
        assert hint.endswith("apt-get install -y --reinstall coreutils util-linux diffutils")
        assert not (two.root_of("a11") / "var/lib/redkeep/shop").exists()
    finally:
        two.exec("a11", "mv /hidden/* /usr/bin; rmdir /hidden")


def test_upload_at_one_megabit_keeps_the_lock(fresh_lab: Callable[..., Lab], tmp_path: Path) -> None:
    lab = fresh_lab(["a11", "a12"])
    run = replace(computer(lab, tmp_path), timeout=900)
    (tmp_path / "home/.ssh/config").write_text(lab.ssh.config.read_text())
    device = json.loads(lab.run(["ip", "-j", "route", "get", lab["a11"].public]).stdout)[0]["dev"]
    limit = [
        "tc",
        "qdisc",
        "replace",
        "dev",
        device,
        "root",
        "tbf",
        "rate",
        "1mbit",
        "burst",
        "16k",
        "latency",
        "1s",
    ]
    assert lab.run(limit).returncode == 0
    write(run, lab["a11"].ssh, lab["a12"].ssh)
    run("apply", "--yes").ok()


def test_check_and_rescue_ask_too(two: Lab, run: Redkeep) -> None:
    host = two["a11"]
    for arguments in (
        ("check", f"{host.public}:6379", "--ssh", host.ssh),
        ("rescue", "inspect", f"{host.ssh}:/srv"),
    ):
        with at_terminal(run, *arguments) as screen:
            screen.answer("password:", PASSWORD)
            screen.answer(f"SSH key .*{QUESTION}", "no")
            screen.finish()
        assert "does not accept" not in screen.text
    assert not (two.root_of("a11") / "root/.ssh").exists()


def test_lost_session_comes_back_without_a_question(
    two: Lab, run: Redkeep, monkeypatch: pytest.MonkeyPatch
) -> None:
    for name, value in {**run.environment, **askpass(run, PASSWORD)}.items():
        monkeypatch.setenv(name, value)
    two.exec("a11", "echo 'nosudo ALL=(ALL) ALL' >/etc/sudoers.d/test")

    async def reconnect() -> None:
        host = SshHost("h0", f"nosudo@{two['a11'].public}", HostKeys(run.folder / "known_hosts"))
        for _ in range(2):
            assert (await host.run("id -u; cat", stdin=b"input")).stdout == "0\ninput"
            connection = await host.open()
            connection.abort()
            await connection.wait_closed()
        # If sudo stops asking, the password must not become the command's input.
        await host.run("echo 'nosudo ALL=(ALL) NOPASSWD: ALL' >/etc/sudoers.d/test")
        assert (await host.run("cat")).stdout == ""
        await host.close()

    with two.inside("cli"):
        asyncio.run(reconnect())
    assert len((run.folder / "askpass.log").read_text().splitlines()) == 1


def test_passwords_are_asked_for_in_the_order_of_the_file(fresh_lab, tmp_path):
    lab = fresh_lab(["b21", "a12", "a11"])
    for host in lab.hosts:
        lab.setup.password_only(host, PASSWORD)
    lab.network.delay(60, "rtb")
    run, logins = computer(lab, tmp_path), [lab[name].ssh for name in ("b21", "a12", "a11")]
    write(run, *logins)
    with at_terminal(run, "plan") as screen:
        assert [
            screen.answer(r"(root@[\d.]+)'s password[^@]*(@\S+)?:", PASSWORD)[1] for _ in logins
        ] == logins
