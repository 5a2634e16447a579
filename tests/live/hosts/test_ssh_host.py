"""SshHost against a real sshd on loopback."""

from __future__ import annotations

import asyncio
import os
import pwd
import shutil
import socket
import subprocess
import tempfile
import time
from collections.abc import AsyncIterator, Iterator, Mapping
from contextlib import asynccontextmanager
from pathlib import Path

import pytest

from redkeep.errors import CommandFailed, HostError, HostUnreachable
from redkeep.hosts.facts.host import FactsQuery, gather_facts
from redkeep.hosts.ssh.host import SshHost
from redkeep.hosts.ssh.hostkeys import HostKeys
from redkeep.install import installers
from redkeep.model.engine.versions import EngineRequest
from redkeep.model.hostfiles import RemoteFile
from redkeep.state import lock
from redkeep.wire.client import Client
from tests.live.servers import available, free_port, running
from tests.live.sshd import Sshd, fingerprint, keygen

pytestmark = [
    pytest.mark.live,
    pytest.mark.skipif(
        os.geteuid() != 0 or not Path("/usr/sbin/sshd").exists(), reason="needs root and openssh-server"
    ),
]


class Operator:
    """A user with a key, an SSH configuration, and a fixed answer to host key prompts."""

    def __init__(self, folder: Path) -> None:
        folder.mkdir(parents=True, exist_ok=True)
        self.key = keygen(folder / "id_ed25519")
        self.config = folder / "config"
        self.config.write_text(
            f"Host *\n  IdentityFile {self.key}\n  IdentitiesOnly yes\n  IdentityAgent none\n"
        )
        self.prompts: list[tuple[str, str]] = []
        self.accepts_keys = True
        self.keys = HostKeys(folder / ".redkeep" / "known_hosts", self.accept, user=folder / "known_hosts")

    async def accept(self, keys: Mapping[str, str]) -> bool:
        self.prompts += keys.items()
        return self.accepts_keys

    @asynccontextmanager
    async def host(self, login: str, fingerprint: str | None = None) -> AsyncIterator[SshHost]:
        host = SshHost("sz-1", login, self.keys, config=[self.config], fingerprint=fingerprint)
        try:
            yield host
        finally:
            await host.close()


@pytest.fixture
def operator(tmp_path: Path) -> Operator:
    return Operator(tmp_path / "operator")


@pytest.fixture
def sshd(operator: Operator) -> Iterator[Sshd]:
    folder = Path(tempfile.mkdtemp(prefix="redkeep-sshd-"))
    folder.chmod(0o755)  # sshd reads authorized keys as the user who logs in
    server = Sshd(folder)
    shutil.copy(operator.key.with_suffix(".pub"), server.authorized)
    server.start()
    yield server
    server.stop()
    shutil.rmtree(folder)


@pytest.fixture
def login(sshd: Sshd) -> str:
    return f"root@127.0.0.1:{sshd.port}"


@pytest.fixture
def plain_user() -> Iterator[str]:
    """A user who is not root, and has no right to sudo."""
    name = "redkeep-test-ops"
    subprocess.run(["useradd", "-m", "-s", "/bin/sh", name], check=True)
    subprocess.run(["usermod", "-p", "*", name], check=True)  # sshd refuses locked accounts
    yield name
    subprocess.run(["userdel", "-f", "-r", name], check=True, capture_output=True)


@pytest.fixture
def agent(operator: Operator) -> Iterator[Path]:
    """The socket of an ssh-agent that holds the operator's key."""
    folder = Path(tempfile.mkdtemp(prefix="redkeep-agent-"))
    process = subprocess.Popen(["ssh-agent", "-D", "-a", str(folder / "s")], stdout=subprocess.DEVNULL)
    environment = os.environ | {"SSH_AUTH_SOCK": str(folder / "s")}
    for _ in range(50):
        if (
            subprocess.run(
                ["ssh-add", "-q", str(operator.key)], env=environment, capture_output=True
            ).returncode
            == 0
        ):
            break
        time.sleep(0.1)
    yield folder / "s"
    process.terminate()
    process.wait(60)
    shutil.rmtree(folder)


async def test_run_passes_stdin_and_returns_status_and_output(operator: Operator, login: str) -> None:
    async with operator.host(login) as host:
        result = await host.run("cat; echo out; echo err >&2; exit 3", stdin=b"in\n", check=False)
        assert (result.status, result.stdout, result.stderr) == (3, "in\nout\n", "err\n")
        assert (await host.run("id -u")).stdout == "0\n"
        assert not host.is_local


async def test_failed_command_gives_a_three_line_error(operator: Operator, login: str) -> None:
    async with operator.host(login) as host:
        with pytest.raises(CommandFailed) as failure:
            await host.run("echo 'No space left on device' >&2; exit 5")
    assert failure.value.status == 5
    assert len(str(failure.value).splitlines()) == 3
    assert failure.value.where == "host sz-1"
    assert "free up space" in failure.value.next


async def test_one_session_runs_many_commands_at_once(operator: Operator, login: str) -> None:
    async with operator.host(login) as host:
        results = await asyncio.gather(*(host.run(f"echo {n}") for n in range(40)))
    assert [r.stdout for r in results] == [f"{n}\n" for n in range(40)]


async def test_timeout_kills_the_command_on_the_host(operator: Operator, login: str) -> None:
    async with operator.host(login) as host:
        started = time.monotonic()
        with pytest.raises(CommandFailed, match=r"took longer than 0\.5 s"):
            await host.run("sleep 4711 & sleep 4712", timeout=0.5)
        assert time.monotonic() - started < 60
        assert (await host.run("ps -eo args | grep '^sleep 471[12]$'", check=False)).stdout == ""


async def test_endless_output_of_a_host_is_refused(operator: Operator, login: str) -> None:
    """Root on the host could link a file that Redkeep reads to /dev/zero."""
    async with operator.host(login) as host:
        with pytest.raises(HostError, match="printed more than 64 MB"):
            await host.read("/dev/zero")


async def test_lost_session_is_an_error_and_the_next_call_reconnects(operator: Operator, login: str) -> None:
    async with operator.host(login) as host:
        with pytest.raises(HostUnreachable, match="lost"):
            await host.run("kill -9 $(ps -o ppid= -p $PPID)")
        assert (await host.run("echo again")).stdout == "again\n"


async def test_streams_of_a_lost_session_raise_connection_errors(operator: Operator, login: str) -> None:
    with socket.create_server(("127.0.0.1", 0)) as listener:
        async with operator.host(login) as host:
            reader, _ = await host.connect(*listener.getsockname(), timeout=60)
            command = await host.start("cat")
            with pytest.raises(HostUnreachable, match="lost"):
                await host.run("kill -9 $(ps -o ppid= -p $PPID)")
            with pytest.raises(ConnectionError):
                await reader.read(1)
            assert await command.line(timeout=60) == ""
            await command.close()


async def test_unusual_files_are_transferred_unchanged(
    operator: Operator, login: str, tmp_path: Path
) -> None:
    target = tmp_path / "on the host" / "it's $HOME `x` ü"
    contents = {
        "plain": b"text\n",
        "empty": b"",
        "binary": bytes(range(256)) * 1000,
        "-dash *": b"\x00\xff",
        "a" * 180: b"long name",
        'quote"d': "pass wörd # 'x'".encode(),
    }
    files = [RemoteFile(f"{target}/{name}", content, 0o600, "nobody") for name, content in contents.items()]
    async with operator.host(login) as host:
        await host.write([*files, RemoteFile(f"{tmp_path}/public", b"x", 0o644)])
        await host.write(files)
        for file in files:
            assert await host.read(file.path) == file.content
        assert await host.read(f"{target}/missing") is None
        with pytest.raises(CommandFailed, match="Is a directory"):
            await host.read(str(target))
    assert sorted(p.name for p in target.iterdir()) == sorted(contents)
    status = (target / "plain").stat()
    assert (status.st_mode & 0o7777, status.st_uid) == (0o600, pwd.getpwnam("nobody").pw_uid)
    assert target.stat().st_mode & 0o7777 == 0o750
    assert (tmp_path / "public").stat().st_mode & 0o7777 == 0o644


async def test_a_failed_write_leaves_the_old_file_and_nothing_else(
    operator: Operator, login: str, tmp_path: Path
) -> None:
    async with operator.host(login) as host:
        await host.write([RemoteFile(f"{tmp_path}/w/a", b"old")])
        with pytest.raises(CommandFailed, match="nosuchuser"):
            await host.write([RemoteFile(f"{tmp_path}/w/a", b"new", owner="nosuchuser")])
    assert (tmp_path / "w" / "a").read_bytes() == b"old"
    assert [p.name for p in (tmp_path / "w").iterdir()] == ["a"]


async def test_upload_copies_a_large_file_and_sets_its_mode(
    operator: Operator, login: str, tmp_path: Path
) -> None:
    source = tmp_path / "source"
    source.write_bytes(os.urandom(12_000_000))
    async with operator.host(login) as host:
        await host.upload(str(source), f"{tmp_path}/up/bin", mode=0o755)
    assert (tmp_path / "up" / "bin").read_bytes() == source.read_bytes()
    assert (tmp_path / "up" / "bin").stat().st_mode & 0o7777 == 0o755
    assert [p.name for p in (tmp_path / "up").iterdir()] == ["bin"]


async def test_connect_opens_a_tcp_connection_from_the_host(operator: Operator, login: str) -> None:
    async def echo(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        writer.write(await reader.readline())
        await writer.drain()
        writer.close()

    server = await asyncio.start_server(echo, "127.0.0.1", 0)
    port = server.sockets[0].getsockname()[1]
    async with server, operator.host(login) as host:
        reader, writer = await host.connect("127.0.0.1", port, timeout=5)
        writer.write(b"hello\n")
        await writer.drain()
        assert await reader.read(100) == b"hello\n"
        assert await reader.read(100) == b""
        writer.close()
        await writer.wait_closed()
        with pytest.raises(ConnectionRefusedError):
            await host.connect("127.0.0.1", free_port(), timeout=5)


async def test_idle_connection_that_the_server_closed_is_not_usable(
    operator: Operator, login: str, tmp_path: Path
) -> None:
    with running(available()[0], tmp_path / "server") as server:
        async with operator.host(login) as host:
            client = await Client.open(
                lambda: host.connect("127.0.0.1", server.port, timeout=5), where="sz-1"
            )
            for _ in range(2):
                assert await client.is_usable()
                assert await client.call("PING") == b"PONG"
            assert server.client().client_kill_filter(_type="normal") == 1
            async with asyncio.timeout(30):
                while await client.is_usable():  # noqa: ASYNC110
                    await asyncio.sleep(0.01)


async def test_new_host_key_is_confirmed_once_and_stored(operator: Operator, sshd: Sshd, login: str) -> None:
    for _ in range(2):
        async with operator.host(login) as host:
            await host.run("true")
    assert operator.prompts == [(f"sz-1 ([127.0.0.1]:{sshd.port})", fingerprint(sshd.host_key))]
    assert operator.keys.own.stat().st_mode & 0o777 == 0o600
    assert operator.keys.own.read_text().startswith(f"[127.0.0.1]:{sshd.port} ssh-ed25519 ")


async def test_declined_host_key_is_not_stored(operator: Operator, login: str) -> None:
    operator.accepts_keys = False
    async with operator.host(login) as host:
        with pytest.raises(HostUnreachable, match="not known") as failure:
            await host.run("true")
    assert len(str(failure.value).splitlines()) == 3
    assert not operator.keys.own.exists()


@pytest.mark.parametrize("name", ["[127.0.0.1]:{port}", "127.0.0.1"])  # ssh accepts both
async def test_host_key_in_known_hosts_needs_no_confirmation(
    operator: Operator, sshd: Sshd, login: str, name: str
) -> None:
    key = sshd.host_key.with_suffix(".pub").read_text()
    operator.keys.user.write_text(f"broken line\n{name.format(port=sshd.port)} {key}")
    async with operator.host(login) as host:
        await host.run("true")
    assert operator.prompts == []


async def test_changed_host_key_is_never_accepted(operator: Operator, sshd: Sshd, login: str) -> None:
    async with operator.host(login) as host:
        await host.run("true")
    before = fingerprint(sshd.host_key)
    for kind in ("ed25519", "ecdsa"):
        sshd.new_host_key(kind)
        async with operator.host(login) as host:
            with pytest.raises(HostUnreachable, match="has changed") as failure:
                await host.run("true")
        lines = str(failure.value).splitlines()
        assert len(lines) == 3
        assert f"expected {before}, offered {fingerprint(sshd.host_key)}" in lines[1]
        assert "ssh-keygen -R" in lines[2]
    assert len(operator.prompts) == 1


@pytest.mark.parametrize("kind", ["ed25519", "ecdsa", "rsa"])
async def test_fingerprint_in_the_deployment_file_needs_no_confirmation(
    operator: Operator, sshd: Sshd, login: str, kind: str, tmp_path: Path
) -> None:
    key = sshd.host_key
    if kind != "ed25519":  # a second host key, which sshd would not offer first
        key = keygen(tmp_path / "second_key", kind)
        sshd.stop()
        sshd.settings = (f"HostKey {key}",)
        sshd.start()
    async with operator.host(login, fingerprint=fingerprint(key)) as host:
        await host.run("true")
    assert operator.prompts == []


async def test_host_key_with_another_fingerprint_is_refused(
    operator: Operator, sshd: Sshd, login: str
) -> None:
    expected = "SHA256:" + "A" * 43
    async with operator.host(login, fingerprint=expected) as host:
        with pytest.raises(HostUnreachable, match="has changed") as failure:
            await host.run("true")
    assert f"expected {expected}, offered {fingerprint(sshd.host_key)}" in failure.value.where


async def test_rejected_login_suggests_ssh_copy_id(operator: Operator, sshd: Sshd, login: str) -> None:
    sshd.authorized.write_text("")
    async with operator.host(login) as host:
        with pytest.raises(HostUnreachable, match="does not accept this login") as failure:
            await host.run("true")
    assert "ssh-copy-id" in failure.value.next


async def test_login_uses_the_key_from_the_agent(operator: Operator, login: str, agent: Path) -> None:
    operator.config.write_text(f"Host *\n  IdentityAgent {agent}\n")
    async with operator.host(login) as host:
        assert (await host.run("echo in")).stdout == "in\n"
    operator.config.write_text(f"Host *\n  IdentityAgent {agent}.gone\n")
    async with operator.host(login) as host:
        with pytest.raises(HostUnreachable, match="does not accept this login"):
            await host.run("true")


async def test_refused_connection_is_reported(operator: Operator) -> None:
    async with operator.host(f"root@127.0.0.1:{free_port()}") as host:
        with pytest.raises(HostUnreachable, match="refuses SSH connections"):
            await host.run("true")


async def test_unknown_host_name_is_reported(operator: Operator) -> None:
    async with operator.host("root@no-such-host.invalid") as host:
        with pytest.raises(HostUnreachable, match="could not be resolved"):
            await host.run("true")


async def test_port_that_does_not_answer_is_reported(
    operator: Operator, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("redkeep.hosts.ssh.host.CONNECT_TIMEOUT", 0.3)
    with socket.create_server(("127.0.0.1", 0)) as silent:
        async with operator.host(f"root@127.0.0.1:{silent.getsockname()[1]}") as host:
            with pytest.raises(HostUnreachable, match="did not answer"):
                await host.run("true")


async def test_invalid_ssh_login_is_refused(operator: Operator) -> None:
    with pytest.raises(HostUnreachable, match="not an SSH login"):
        SshHost("sz-1", "root@[::1", operator.keys)


async def test_user_without_sudo_cannot_run_commands_as_root(
    operator: Operator, sshd: Sshd, plain_user: str
) -> None:
    async with operator.host(f"{plain_user}@127.0.0.1:{sshd.port}") as host:
        assert (await host.run("id -un", root=False)).stdout == f"{plain_user}\n"
        with pytest.raises(HostUnreachable, match="sudo") as failure:
            await host.run("id -u")
        assert "NOPASSWD" in failure.value.next


@pytest.mark.skipif(not shutil.which("sudo"), reason="needs sudo")
async def test_user_with_sudo_runs_commands_as_root(
    operator: Operator, sshd: Sshd, plain_user: str, tmp_path: Path
) -> None:
    rule = Path("/etc/sudoers.d") / plain_user
    rule.write_text(f"{plain_user} ALL=(ALL) NOPASSWD: ALL\n")
    rule.chmod(0o440)
    try:
        async with operator.host(f"{plain_user}@127.0.0.1:{sshd.port}") as host:
            assert (await host.run("id -u; cat", stdin=b"secret")).stdout == "0\nsecret"
            with pytest.raises(CommandFailed, match="status 3"):
                await host.run("exit 3")
            with pytest.raises(CommandFailed, match="took longer"):
                await host.run("sleep 4713", timeout=0.5)
            assert (await host.run("ps -eo args | grep '^sleep 4713$'", check=False)).stdout == ""
            await host.write([RemoteFile("/root/redkeep-test/file", b"x", 0o600)])
            assert await host.read("/root/redkeep-test/file") == b"x"
    finally:
        rule.unlink()
        shutil.rmtree("/root/redkeep-test", ignore_errors=True)


async def test_the_bundled_server_is_copied_over_ssh(
    operator: Operator, login: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("redkeep.install.bundled.install_folder", lambda host, facts: f"{tmp_path}/engines")
    request = EngineRequest("valkey", "bundled")
    async with operator.host(login) as host:
        facts = await gather_facts(host, FactsQuery("/var/lib/redkeep"))
        installed = await installers.install(host, facts, request, print)
        assert installed.server.startswith(f"{tmp_path}/engines/valkey-")
        assert installed == await installers.find(host, facts, request)
        assert "Valkey server" in (await host.run(f"{installed.server} --version", root=False)).stdout


async def test_hosts_share_one_connection_to_their_bastion(
    operator: Operator, sshd: Sshd, login: str, tmp_path: Path
) -> None:
    bastion = Sshd(tmp_path / "bastion")
    bastion.folder.mkdir()
    shutil.copy(operator.key.with_suffix(".pub"), bastion.authorized)
    bastion.start()
    try:
        common = operator.config.read_text()
        operator.config.write_text(
            f"Host inside*\n  HostName 127.0.0.1\n  Port {sshd.port}\n  User root\n"
            f"  ProxyJump root@127.0.0.1:{bastion.port}\n{common}"
        )
        bastions: dict[str, SshHost] = {}
        hosts = [
            SshHost(name, name, operator.keys, config=[operator.config], bastions=bastions)
            for name in ("inside-1", "inside-2")
        ]
        results = await asyncio.gather(*(host.run("echo $SSH_CLIENT") for host in hosts))
        assert all(r.stdout.startswith("127.0.0.1 ") for r in results)
        assert len(bastions) == 1
        log = (bastion.folder / "sshd.log").read_text()
        assert log.count("Accepted publickey for root") == 1
        assert len(operator.prompts) == 2  # the bastion's key, and the key that both hosts share
        await hosts[0].close()
        assert (await hosts[1].run("echo still")).stdout == "still\n"
        await hosts[1].close()
        bastion.stop()
        async with operator.host("inside-3") as host:
            with pytest.raises(HostUnreachable, match="bastion"):
                await host.run("true")
    finally:
        bastion.stop()


@pytest.mark.parametrize("shell", ["bash", "dash", "zsh", "fish", "tcsh"])
async def test_commands_do_not_depend_on_the_login(
    operator: Operator, sshd: Sshd, login: str, tmp_path: Path, shell: str
) -> None:
    if not shutil.which(shell):
        pytest.skip(f"needs {shell}")
    (tmp_path / "banner").write_bytes("欢迎\n".encode("gbk"))
    (tmp_path / ".bashrc").write_text("echo Welcome\n")
    profile = f"printf hello; printf hello >&2; umask 077; export LC_ALL=C.UTF-8 HOME={tmp_path}"
    sshd.stop()
    sshd.settings = (
        f"Banner {tmp_path}/banner",
        f'ForceCommand {profile}; exec {shell} -c "$SSH_ORIGINAL_COMMAND"',
    )
    sshd.start()
    content = bytes(range(256)) * 1000
    async with operator.host(login) as host:
        result = await host.run("printf '%s\\n' 'a\\\\b!c' \"it's 中文\"\numask; echo $LC_ALL >&2")
        assert (result.stdout, result.stderr) == ("a\\\\b!c\nit's 中文\n0022\n", "C\n")
        await host.write([RemoteFile(f"{tmp_path}/数据/文件", content)])
        assert await host.read(f"{tmp_path}/数据/文件") == (tmp_path / "数据/文件").read_bytes() == content
        session = await host.start("exec bash -c 'echo first; cat'")
        assert await session.line(timeout=60) == "first"
        await session.close()


async def test_login_that_runs_no_commands_is_reported(operator: Operator, sshd: Sshd, login: str) -> None:
    refusal = "echo Please login as the user ubuntu"
    sshd.authorized.write_text(f'command="{refusal}" {sshd.authorized.read_text()}')
    async with operator.host(login) as host:
        with pytest.raises(HostUnreachable, match="runs no commands: Please login as the user ubuntu"):
            await host.run("true")


@pytest.mark.parametrize("with_openssh", [True, False])
async def test_configuration_that_openssh_accepts_works(
    operator: Operator, sshd: Sshd, agent: Path, monkeypatch: pytest.MonkeyPatch, with_openssh: bool
) -> None:
    common = f"# 生产环境\nHost web # 注释\n HostName=127.0.0.1\n Port {sshd.port} # prod\n User root\n"
    common += " RequestTTY force\n RemoteCommand top\n IdentityFile /no/such/key\n"
    shutil.copy(operator.key, operator.key.with_name("web #1"))
    monkeypatch.setenv("SSH_AUTH_SOCK", str(agent))
    monkeypatch.setenv("HOME", str(operator.key.parent / "empty"))
    if not with_openssh:
        monkeypatch.setenv("PATH", "/nowhere")
    for keys in (
        "IdentityAgent SSH_AUTH_SOCK",
        f'IdentityAgent none\nIdentityFile "{operator.key.parent}/%n #1"',
    ):
        operator.config.write_bytes(f"{common}{keys}\n".encode("gbk"))
        async with operator.host("web") as host:
            assert (await host.run("echo in")).stdout == "in\n"


async def test_stored_host_key_matches_in_any_case(operator: Operator, sshd: Sshd) -> None:
    operator.keys.own.parent.mkdir()
    operator.keys.own.write_text(f"[LocalHost]:{sshd.port} {sshd.host_key.with_suffix('.pub').read_text()}")
    async with operator.host(f"root@LocalHost:{sshd.port}") as host:
        await host.run("true")
    assert operator.prompts == []


@pytest.mark.parametrize("limit", [1, 2, 4])
async def test_commands_wait_for_each_other_if_sshd_allows_few(operator, sshd, login, limit):
    sshd.stop()
    sshd.settings = (f"MaxSessions {limit}",)
    sshd.start()
    async with operator.host(login) as host:
        results = await asyncio.gather(*(host.run(f"sleep 1; echo {n}") for n in range(limit + 3)))
    assert [int(result.stdout) for result in results] == [*range(limit + 3)]


@pytest.mark.parametrize("work", ["computes", "blocks"])
async def test_the_lock_outlasts_a_busy_event_loop(
    work: str, operator: Operator, login: str, tmp_path: Path
) -> None:
    """A host releases the lock after 30 seconds without a heartbeat."""

    def is_locked_after_work() -> bool:
        end = time.monotonic() + 33
        if work == "blocks":
            subprocess.run(["sleep", "33"], check=True)
        while time.monotonic() < end:
            sum(range(1000))
        return (
            subprocess.run(["flock", "-n", tmp_path / "operator.lock", "true"], check=False).returncode == 1
        )

    async with operator.host(login) as host, lock.locked([(host, str(tmp_path))], purpose="apply"):
        assert is_locked_after_work()
        assert (await host.run("echo still connected")).stdout == "still connected\n"
