"""Runs the commands from the pages of ``redkeep explain`` in a shell, against real servers."""

from __future__ import annotations

import re
from collections.abc import Iterator
from contextlib import ExitStack, suppress
from pathlib import Path

import pytest
import redis

from redkeep.doctor.explain.explain import page, pages
from tests.live.deployments import clustered, one_sentinel
from tests.live.doctor.fixes import run_lines
from tests.live.doctor.test_pasted_fixes import assert_failover, sentinel_deployment
from tests.live.doctor.test_rules_access import tls_files
from tests.live.fleets import my_id
from tests.live.servers import Binary, Server, running, until

pytestmark = pytest.mark.live

OLD_PASSWORD, NEW_PASSWORD = "123456", "a4f09c1be77d4c55b12f8e02d9c3a6e1"


def command_blocks(topic: str, heading: str) -> Iterator[list[str]]:
    """The lines of each block of commands below a heading."""
    section = page(topic).text.split(f"## {heading}\n")[1].split("\n## ")[0]
    for block in re.findall(r"```sh\n(.*?)```", section, flags=re.DOTALL):
        yield block.splitlines()


def run_on(
    server: Server, lines: list[str], *, auth: str = "", refused: bool = False, **variables: str
) -> str:
    """Runs the lines in a shell, after replacing HOST and PORT with the server's address."""
    filled_in = [
        re.sub(r"\bPORT\b|\b26379\b", str(server.port), re.sub(r"\b[A-Z]*HOST\b", "127.0.0.1", line))
        for line in lines
    ]
    return run_lines([*(f"{k}='{v}'" for k, v in variables.items()), *filled_in], auth=auth, refused=refused)


def saved_config(folder: Path) -> str:
    """Returns the server's configuration file, without the settings that ``running`` adds."""
    added_by_running = ("port", "bind", "dir", "logfile")
    lines = (folder / "server.conf").read_text().splitlines()
    return "\n".join(line for line in lines if line.split(" ")[0] not in added_by_running)


def test_servers_accept_the_read_only_commands(binary: Binary, tmp_path: Path) -> None:
    with (
        clustered(binary, tmp_path / "cluster") as (node, _),
        running(binary, tmp_path / "server") as server,
        one_sentinel(binary, tmp_path / "sentinel", server) as sentinel,
    ):
        all_lines = {
            ln
            for topic_page in pages()
            for block in command_blocks(topic_page.topic, "Check it yourself")
            for ln in block
        }
        queries = {line.split(" | ")[0] for line in all_lines if re.match(r"redis-cli -|env ", line)}
        # Skip commands that need certificates, take a minute, or work with one engine only (these have a comment).
        queries = {line for line in queries if not re.search(r"--tls|--intrinsic-latency|#", line)}
        assert len(queries) > 60
        values = {"NAME": "shop", "NODE_ID": my_id(node), "SLOT": "1"}
        for line in sorted(queries):
            command = re.sub(r"\b(REPLICA|PRIMARY|ANNOUNCED)\b", "HOST", line.replace("-h NAME", "-h HOST"))
            command = re.sub(r" (NAME|NODE_ID|SLOT)\b", lambda word: f" {values[word[1]]}", command)
            run_on(sentinel if "26379" in line else node, [command])


def test_setting_a_first_password_breaks_no_connection_or_failover(binary: Binary, tmp_path: Path) -> None:
    masterauth, requirepass, auth_pass = command_blocks("no-password", "Fix it")
    with sentinel_deployment(binary, tmp_path) as (servers, sentinels):
        application = servers[0].client()
        application.ping()
        for lines, targets in ((masterauth, servers), (requirepass, servers), (auth_pass, sentinels)):
            for server in targets:
                run_on(server, [line.replace("NAME", "shop") for line in lines], NEW=NEW_PASSWORD)
        assert application.set("connected before", "1")
        with pytest.raises(redis.AuthenticationError):
            servers[0].client().ping()
        assert_failover(servers, NEW_PASSWORD)


def test_new_password_works_alongside_the_old_one_and_after_a_restart(binary: Binary, tmp_path: Path) -> None:
    generate, add, remove = command_blocks("weak-password", "Fix it")
    new_password = run_lines(generate).strip()
    with running(binary, tmp_path / "first", f"requirepass {OLD_PASSWORD}\n") as server:
        run_on(server, add, auth=OLD_PASSWORD, NEW=new_password)
        assert server.client(password=new_password).ping()
        assert server.client(password=OLD_PASSWORD).ping()
        run_on(server, remove, auth=new_password, OLD=OLD_PASSWORD)
        server.client(password=new_password).config_rewrite()
    with running(binary, tmp_path / "second", saved_config(tmp_path / "first")) as server:
        assert server.client(password=new_password).ping()
        with pytest.raises(redis.AuthenticationError):
            server.client(password=OLD_PASSWORD).ping()


def test_script_that_has_written_is_only_stopped_by_shutdown(binary: Binary, tmp_path: Path) -> None:
    kill, shutdown = command_blocks("server-refuses", "Fix it")
    with running(binary, tmp_path, "lua-time-limit 50\n") as server:
        with suppress(redis.TimeoutError):
            server.client(socket_timeout=0.5).eval("redis.call('set', 'a', 1) while true do end", 0)
        assert "UNKILLABLE" in run_on(server, kill, refused=True)
        run_on(server, shutdown)
        assert server.process.wait(60) == 0


def test_cluster_works_with_the_tls_settings_of_the_page(binary: Binary, tmp_path: Path) -> None:
    (lines,) = re.findall(r"```conf\nport 0\n(.*?)```", page("bus-exposed").text, flags=re.DOTALL)
    tls_files(tmp_path, "127.0.0.1")
    for word, file in (("CERT_FILE", "host.crt"), ("KEY_FILE", "host.key"), ("CA_FILE", "ca.crt")):
        lines = lines.replace(f" {word}", f" {tmp_path}/{file}")
    with clustered(binary, tmp_path) as plain_servers:
        for server in plain_servers:
            server.client().config_rewrite()
    with ExitStack() as stack:
        for server in plain_servers:
            config = f"{saved_config(server.folder)}\n{lines.replace('tls-port 6379', '')}"
            node = stack.enter_context(running(binary, server.folder, config, port=server.port, tls=True))
        client = node.client(ssl=True, ssl_ca_certs=f"{tmp_path}/ca.crt")
        until(lambda: [n["connected"] for n in client.cluster("NODES").values()] == [True] * 2, seconds=30)
        until(lambda: client.cluster("INFO")["cluster_state"] == "ok", seconds=30)
