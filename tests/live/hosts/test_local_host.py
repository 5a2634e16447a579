"""``LocalHost``: commands, files and connections on this machine."""

from __future__ import annotations

import asyncio
import os
import subprocess
import sys
import time
from pathlib import Path

import pytest

from redkeep.errors import CommandFailed
from redkeep.hosts.local import LocalHost
from redkeep.model.hostfiles import RemoteFile
from tests.live.servers import until

pytestmark = pytest.mark.live


@pytest.fixture
def host() -> LocalHost:
    return LocalHost()


def names(folder: Path) -> list[str]:
    return sorted(path.name for path in folder.iterdir())


def mode(path: Path) -> int:
    return path.stat().st_mode & 0o7777


def is_running(command: str) -> bool:
    listed = subprocess.run(["ps", "-eo", "stat,args"], capture_output=True, text=True, check=True).stdout
    return any(command in line and not line.startswith("Z") for line in listed.splitlines())


async def wait_for_exit(command: str) -> None:
    """A killed process exits only when it gets the CPU."""
    await asyncio.to_thread(until, lambda: not is_running(command), what=f"the end of {command}")


async def test_run_passes_stdin_and_returns_status_stdout_and_stderr(host: LocalHost) -> None:
    result = await host.run("cat; echo out; echo err >&2; exit 3", stdin=b"in\n", check=False)
    assert (result.status, result.stdout, result.stderr) == (3, "in\nout\n", "err\n")
    assert not result.ok
    assert host.is_local


async def test_failed_command_gives_a_three_line_error(host: LocalHost) -> None:
    with pytest.raises(CommandFailed) as failure:
        await host.run("echo 'Permission denied' >&2; exit 5")
    assert failure.value.status == 5
    assert failure.value.output == "Permission denied"
    assert len(str(failure.value).splitlines()) == 3


async def test_invalid_utf8_in_the_output_is_replaced(host: LocalHost) -> None:
    assert (await host.run(r"printf 'a\377b'")).stdout == "a�b"


async def test_timeout_kills_child_processes(host: LocalHost) -> None:
    started = time.monotonic()
    with pytest.raises(CommandFailed, match="took longer than"):
        await host.run("sleep 5711 & sleep 5712", timeout=0.3)
    assert time.monotonic() - started < 30
    await wait_for_exit("sleep 571")


async def test_command_that_ignores_sigterm_is_killed(host: LocalHost) -> None:
    with pytest.raises(CommandFailed, match="took longer than"):
        await host.run("trap '' TERM; while :; do sleep 5713; done", timeout=0.3)
    await wait_for_exit("sleep 5713")


async def test_cancelling_ends_the_command(host: LocalHost) -> None:
    task = asyncio.create_task(host.run("sleep 5714"))
    await asyncio.to_thread(until, lambda: is_running("sleep 5714"))
    task.cancel()
    with pytest.raises(asyncio.CancelledError):
        await task
    await wait_for_exit("sleep 5714")


@pytest.mark.parametrize("iterations", range(12))
async def test_cancelling_during_process_creation_ends_the_command(host: LocalHost, iterations: int) -> None:
    """Cancels after each number of event loop iterations, while the command's output is unread."""
    task = asyncio.create_task(host.run("yes | head -c 300000; sleep 5716"))
    for _ in range(iterations):
        await asyncio.sleep(0)
    task.cancel()
    finished, _ = await asyncio.wait([task], timeout=60)
    assert finished, "the cancelled task did not finish"
    assert task.cancelled()
    await wait_for_exit("sleep 5716")


async def test_unusual_files_are_written_and_read_unchanged(host: LocalHost, tmp_path: Path) -> None:
    contents = {
        "plain": b"text\n",
        "empty": b"",
        "binary": bytes(range(256)) * 999,
        "- 'q' \"d\" $x": b"\0",
        "ü*": b"1",
    }
    files = [
        RemoteFile(f"{tmp_path}/new/er folder/{name}", content, 0o600) for name, content in contents.items()
    ]
    await host.write(files)
    for file in files:
        assert await host.read(file.path) == file.content
    folder = tmp_path / "new" / "er folder"
    assert names(folder) == sorted(contents)
    assert {mode(folder / name) for name in contents} == {0o600}
    assert mode(folder) == mode(folder.parent) == 0o750


async def test_write_replaces_the_content_and_the_mode(host: LocalHost, tmp_path: Path) -> None:
    target = tmp_path / "file"
    target.write_text("old, open to all")
    target.chmod(0o666)
    await host.write([RemoteFile(str(target), b"new", 0o640)])
    assert target.read_bytes() == b"new"
    assert mode(target) == 0o640


async def test_write_replaces_a_symlink_instead_of_following_it(host: LocalHost, tmp_path: Path) -> None:
    (tmp_path / "victim").write_text("untouched")
    (tmp_path / "link").symlink_to(tmp_path / "victim")
    await host.write([RemoteFile(f"{tmp_path}/link", b"new")])
    assert (tmp_path / "victim").read_text() == "untouched"
    assert not (tmp_path / "link").is_symlink()


async def test_write_fails_if_the_path_is_a_folder(host: LocalHost, tmp_path: Path) -> None:
    (tmp_path / "taken").mkdir()
    with pytest.raises(CommandFailed):
        await host.write([RemoteFile(f"{tmp_path}/taken", b"x")])
    assert names(tmp_path) == ["taken"]
    assert names(tmp_path / "taken") == []


async def test_write_refuses_a_path_that_is_relative_or_names_no_file(host: LocalHost) -> None:
    for path in ("relative", "/etc/", "/etc/.."):
        with pytest.raises(ValueError, match="absolute path"):
            await host.write([RemoteFile(path, b"")])


async def test_read_returns_none_for_a_missing_file_and_fails_for_a_folder(
    host: LocalHost, tmp_path: Path
) -> None:
    assert await host.read(f"{tmp_path}/nothing") is None
    with pytest.raises(CommandFailed, match="reading"):
        await host.read(str(tmp_path))


async def test_upload_copies_the_file_and_sets_its_mode(host: LocalHost, tmp_path: Path) -> None:
    source = tmp_path / "source"
    source.write_bytes(os.urandom(3_000_000))
    await host.upload(str(source), f"{tmp_path}/a b/copy", mode=0o750)
    copy = tmp_path / "a b" / "copy"
    assert copy.read_bytes() == source.read_bytes()
    assert mode(copy) == 0o750
    assert names(copy.parent) == ["copy"]


async def test_connect_opens_a_tcp_connection(host: LocalHost) -> None:
    async def answer(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        writer.write(b"hello")
        await writer.drain()
        writer.close()

    server = await asyncio.start_server(answer, "127.0.0.1", 0)
    async with server:
        port = server.sockets[0].getsockname()[1]
        reader, writer = await host.connect("127.0.0.1", port, timeout=5)
        assert await reader.read() == b"hello"
        writer.close()
        await writer.wait_closed()
    with pytest.raises(ConnectionRefusedError):
        await host.connect("127.0.0.1", port, timeout=5)


@pytest.mark.skipif(os.geteuid() != 0, reason="becomes another user")
def test_local_deployment_does_not_use_sudo(tmp_path: Path) -> None:
    """The user has passwordless sudo, but the user's servers could not read files owned by root."""
    tools = tmp_path / "tools"
    tools.mkdir()
    (tools / "sudo").write_text(
        '#!/bin/sh\n[ "$1" = -n ] && shift\n[ "$1" = true ] && exit 0\necho sudo "$@"\n'
    )
    for path in (tools / "sudo", tools, *tmp_path.parents[:3], tmp_path):
        if path.is_relative_to("/tmp") and path != Path("/tmp"):
            path.chmod(0o755)
    script = (
        "import asyncio, os, pathlib, shutil; from redkeep.hosts.ssh.hostkeys import refuse\n"
        "from redkeep.model.deploymentfile.load import load\n"
        "from redkeep.hosts.ssh.sessions import connect; import redkeep.hosts.local\n"
        "spec = load('mode: standalone\\nhosts: [local]\\n')\n"
        "async def main():\n"
        "    host = connect(spec, pathlib.Path('/nowhere'), refuse).hosts['local']\n"
        "    print((await host.run('id -u')).stdout)\n"
        "    print(await (await host.start('id -u')).line(timeout=60))\n"
        "os.setuid(54321); asyncio.run(main())\n"
    )
    result = subprocess.run(
        [sys.executable, "-c", script],
        env={**os.environ, "PATH": f"{tools}:{os.environ['PATH']}", "HOME": "/"},
        cwd="/",
        capture_output=True,
        text=True,
        timeout=60,
    )
    assert result.stdout.split() == ["54321", "54321"], result.stdout + result.stderr
