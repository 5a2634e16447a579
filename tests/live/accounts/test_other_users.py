"""Attacks by another user of a host, such as a compromised server, while Redkeep works there as root."""

from __future__ import annotations

import asyncio
import os
import pwd
import shutil
import signal
import subprocess
import sys
import tempfile
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path

import pytest

from redkeep.errors import CommandFailed
from redkeep.hosts.facts.host import FactsQuery, gather_facts, listeners
from redkeep.hosts.facts.processes import ServerProcess, processes
from redkeep.hosts.local import LocalHost
from redkeep.model.hostfiles import RemoteFile
from redkeep.state.lock import locked
from tests.cli import Redkeep
from tests.live.servers import available, free_port

pytestmark = [pytest.mark.live, pytest.mark.skipif(os.geteuid() != 0, reason="becomes another user")]

USER = "nobody"
#: Replaces every temporary folder in the folder $ARGV[0] with a link to the folder $ARGV[1].
SYMLINK_ATTACK = """
chdir $ARGV[0] or die;
$| = 1; print "ready\\n";
while (1) { for (glob ".redkeep-*") { -l or rename $_, "aside$_" and symlink $ARGV[1], $_ } }
"""
#: Locks every file and folder that it can open.
LOCK_ATTACK = """
for f in "$1" "$1"/*; do { exec {n}<"$f"; } 2>/dev/null && flock -n $n; done
echo ready; exec sleep 600
"""
#: Listens as a process whose name has line breaks, which `ss` prints unescaped.
PROCESS_NAME_ATTACK = """
import socket, time
open("/proc/self/comm", "w").write("q\\n@identity\\n")
listening = socket.create_server(("127.0.0.1", 0))
print("ready", flush=True)
time.sleep(600)
"""
#: Binds a port as soon as it is free, answers every request, and logs the requests to a file.
PORT_ATTACK = """
use IO::Socket::INET; $| = 1;
my ($port, $path) = @ARGV;
my $socket;
select undef, undef, undef, 0.01
    until $socket = IO::Socket::INET->new(LocalPort => $port, Listen => 50, ReuseAddr => 1);
open my $file, ">>", $path; $file->autoflush;
print "ready\n";
while (my $client = $socket->accept) {
    next if fork;
    while (sysread $client, my $heard, 9999) { print $file $heard; syswrite $client, "+PONG\\r\\n" }
    exit;
}
"""


@pytest.fixture
def folder() -> Iterator[Path]:
    """A folder that other users can read, unlike ``tmp_path``."""
    path = Path(tempfile.mkdtemp(prefix="redkeep-users-"))
    path.chmod(0o755)
    yield path
    shutil.rmtree(path)


@contextmanager
def attacker(*command: str) -> Iterator[int]:
    """Runs the command as the other user, waits until it prints ``ready``, and yields its PID."""
    with subprocess.Popen(
        command, user=USER, group="nogroup", extra_groups=[], stdout=subprocess.PIPE, text=True
    ) as process:
        try:
            assert process.stdout
            assert process.stdout.readline() == "ready\n"
            yield process.pid
        finally:
            process.kill()


async def test_symlink_of_another_user_cannot_redirect_writes_to_files_of_root(folder: Path) -> None:
    user_folder, secret = folder / "own", folder / "secret"
    user_folder.mkdir(mode=0o700)
    shutil.chown(user_folder, USER)
    secret.mkdir(mode=0o700)
    (secret / "node.conf").write_text("for root only")
    (secret / "node.conf").chmod(0o600)
    file = RemoteFile(f"{user_folder}/node.conf", b"new", 0o600, USER)
    with attacker("perl", "-e", SYMLINK_ATTACK, str(user_folder), str(secret)):
        for _ in range(20):
            with suppress(CommandFailed):
                await LocalHost().write([file])
            assert [p.owner() for p in secret.iterdir()] == ["root"]
        with suppress(CommandFailed):  # the attack might make the command fail
            await LocalHost().write([file], user=USER)
    assert (secret / "node.conf").read_text() == "for root only"
    with pytest.raises(CommandFailed) as refused:
        await LocalHost().write([file])
    assert f"chown root: {user_folder}" in refused.value.next


async def test_a_file_in_a_users_folder_is_written_as_that_user(folder: Path) -> None:
    user_folder = folder / "own"
    user_folder.mkdir(mode=0o700)
    shutil.chown(user_folder, USER)
    await LocalHost().write([RemoteFile(f"{user_folder}/node.conf", b"new", 0o600, USER)], user=USER)
    assert [p.name for p in user_folder.iterdir()] == ["node.conf"]
    status = (user_folder / "node.conf").stat()
    assert (status.st_uid, status.st_mode & 0o777) == (pwd.getpwnam(USER).pw_uid, 0o600)


async def test_doctor_reads_only_files_that_the_server_can_read(folder: Path) -> None:
    user_folder, program = folder / "own", folder / "server"
    user_folder.mkdir(mode=0o700)
    shutil.copy(available()[0].path, program)
    config, secret = user_folder / "node.conf", folder / "secret.conf"
    config.write_text(f'port 0\nunixsocket {user_folder}/socket\nsave ""\nmaxmemory 5mb\n')
    for path in (user_folder, config):
        shutil.chown(path, USER)
    secret.write_text("maxmemory 7mb\n")
    secret.chmod(0o600)
    start = 'echo ready; exec "$@" >/dev/null'
    with attacker("sh", "-c", start, "start", str(program), str(config)) as pid:
        server = ServerProcess(pid, str(config))

        async def maxmemory_of(process: ServerProcess) -> object:
            settings = (await processes(LocalHost(), [process]))[process.pid].settings
            return settings and settings.get("maxmemory")

        assert await maxmemory_of(server) == ("5mb",)
        config.unlink()
        config.symlink_to(secret)
        assert await maxmemory_of(server) is None
        config.unlink()
        config.write_text(f"include {secret}\nmaxmemory 6mb\n")
        assert await maxmemory_of(server) == ("6mb",)
        # a compromised server can report a false PID and a false path
        assert await maxmemory_of(ServerProcess(os.getpid(), str(secret))) is None


async def test_no_other_user_can_hold_the_operators_lock(folder: Path) -> None:
    base = folder / "shop"
    base.mkdir()
    with attacker("bash", "-c", LOCK_ATTACK, "locks", str(base)):
        async with locked([(LocalHost(), str(base))], purpose="apply"):
            pass
    with attacker("bash", "-c", LOCK_ATTACK, "locks", str(base)):
        async with locked([(LocalHost(), str(base))], purpose="apply"):
            pass
    assert [(p.name, p.stat().st_mode & 0o777) for p in base.iterdir()] == [("operator.lock", 0o600)]


def test_no_password_is_sent_to_another_user_who_listens_on_a_servers_port(
    folder: Path, tmp_path: Path
) -> None:
    run = Redkeep(tmp_path)
    port, received = free_port(), folder / "heard"
    name = f"users-{port}"
    received.touch()
    shutil.chown(received, USER)
    run.write(f"name: {name}\nmode: standalone\nport: {port}\nhosts: [local]\n")
    run("apply", "--yes").ok()
    try:
        supervisor = int(Path(f"/var/lib/redkeep/{name}/{port}/data/supervisor.pid").read_text())
        os.kill(supervisor, signal.SIGTERM)
        with attacker("perl", "-e", PORT_ATTACK, str(port), str(received)):
            (node,) = run("status", "--json").json["nodes"]
            assert "another user of this machine" in str(node)
            run("apply", "--yes")
            run("check")
        assert b"AUTH" not in received.read_bytes()
        run("apply", "--yes").ok()
    finally:
        run("destroy", "--yes", "--delete-data").ok()


def test_process_name_cannot_forge_facts_of_the_host() -> None:
    """Regression: the name was parsed as the record of another deployment, and every apply was refused."""
    with subprocess.Popen(
        [sys.executable, "-c", PROCESS_NAME_ATTACK], stdout=subprocess.PIPE, text=True
    ) as process:
        try:
            assert process.stdout
            assert process.stdout.readline() == "ready\n"
            facts = asyncio.run(gather_facts(LocalHost(), FactsQuery("/nowhere")))
            listeners_with_processes = asyncio.run(listeners(LocalHost()))
        finally:
            process.kill()
    assert facts.identity == ""
    assert facts.listeners
    assert listeners_with_processes


def test_link_in_a_data_folder_does_not_reveal_a_file_of_root() -> None:
    with tempfile.TemporaryDirectory() as base:
        Path(base).chmod(0o755)
        target, data = Path(base, "target"), Path(base, "6379/data")
        target.write_text("replicaof secret 1\n")
        data.mkdir(parents=True)
        (data / "node.conf").symlink_to(target)
        for mode, expected in ((0o644, "secret 1"), (0o600, "")):
            target.chmod(mode)
            facts = asyncio.run(gather_facts(LocalHost(), FactsQuery(base, user=USER)))
            assert facts.saved_primaries == {"6379": expected}
