"""``check``, ``top``, ``keys`` and ``init --from`` at a Unix socket of this computer."""

import os
import shutil
import subprocess
import sys
import tempfile

import pytest

from redkeep.hostscripts import invocation
from tests.cli import Redkeep
from tests.live.servers import available, running

pytestmark = [pytest.mark.live, pytest.mark.quick]


@pytest.fixture
def socket(tmp_path):
    with tempfile.TemporaryDirectory(dir="/tmp") as folder:  # a socket's path is short
        config = f"unixsocket {folder}/s\nunixsocketperm 770\ntcp-keepalive 0\n"
        with running(available()[-1], tmp_path / "server", config) as server:
            server.client().set("user:1", "x")
            yield f"{folder}/s"


def test_commands_take_a_socket(socket, tmp_path):
    run = Redkeep(tmp_path)
    fixes = {f["rule"]: f["fix"] for f in run("check", socket, "--json").json["findings"]}
    assert f"redis-cli -s {socket} CONFIG SET" in fixes["keepalive-off"]
    assert "no-password" not in fixes
    assert "user:" in run("keys", socket).ok().stdout
    run("top", f"unix://{socket}?db=0").ok()
    run("init", "--from", socket, "--name", "cache").ok()
    for words in ("name: cache", "hosts: [local]", socket, "unixsocketperm: 770"):
        assert words in run.file.read_text().replace('"', "")
    for command in ("check", "top", "keys"):
        run(command, f"{socket}.sock").error(1, "unixsocket")
    run("watch", socket).error(2, "cannot use a Unix socket")


@pytest.mark.parametrize("tool", ["perl", "python3"])
def test_the_relay_works_with_either_tool(socket, tmp_path, tool):
    (tmp_path / tool).symlink_to(
        sys.executable if tool == "python3" else shutil.which(tool) or pytest.skip("no Perl")
    )
    options = {
        "env": os.environ | {"PATH": str(tmp_path)},
        "stdin": subprocess.PIPE,
        "stdout": subprocess.PIPE,
    }
    with subprocess.Popen(["/bin/sh", "-c", invocation("socketrelay", SOCKET=socket)], **options) as relay:
        relay.stdin.write(b"PING\r\n")
        relay.stdin.flush()
        assert [relay.stdout.readline(), relay.stdout.readline()] == [b"open\n", b"+PONG\r\n"]
        relay.stdin.close()
        assert relay.wait(60) == 0
