"""Finding and disabling the commands that start an old server."""

from __future__ import annotations

import subprocess
from pathlib import Path

import pytest

from redkeep.hostscripts import invocation
from redkeep.model.engine.process import Starters
from redkeep.planning.takeover.starters import PROGRAM, OldServer, find_starters

SERVER = OldServer(7001, "/data/7001/redis.conf", shares_config=False, unit="")
WITHOUT_FILE = OldServer(6379, "", shares_config=False, unit="")


def starters(
    text: str, server: OldServer = SERVER, path: str = "/etc/rc.local", *, last: bool = False
) -> Starters:
    return find_starters({path: text.split("\n")}, server, is_last=last)


@pytest.mark.parametrize(
    ("server", "marked"),
    [
        (SERVER, "nohup <>/usr/local/bin/redis-server /data/7001/redis.conf >/dev/null 2>&1 &"),
        (SERVER, "cd /data/7001\n<>./redis-server ./redis.conf"),
        (SERVER, "cd /data; <>redis-server 7001/redis.conf; redis-server 7002/redis.conf; nginx"),
        (SERVER, 'su - redis -c "<>redis-server /data/7001/redis.conf"'),
        (SERVER, 'D=/data\n<>"/opt/redis-server/bin/redis-server" "${D}/7001/redis.conf"'),
        (SERVER, "* * * * * root pgrep redis-server || <>redis-server /data/7001/redis.conf"),
        (SERVER, "<>redis-server \\\n  /data/7001/redis.conf"),
        (SERVER, "# 启动 redis-server /data/7001/redis.conf\r\n<>valkey-server /data/7001/redis.conf"),
        (SERVER, "redis-server /data/7002/redis.conf\nredis-server /data/7001/redis.conf --port 7009"),
        (SERVER, "true redis-server /data/7001/redis.conf"),
        (WITHOUT_FILE, "@reboot <>redis-server >/var/log/redis-server.log 2>&1"),
        (WITHOUT_FILE, "<>redis-server --daemonize yes\nredis-server --port 6380\nredis-server other.conf"),
        (WITHOUT_FILE, "EXEC=/usr/bin/redis-server\nsudo pidof redis-server\nyum reinstall redis-server"),
    ],
)
def test_only_the_commands_of_this_server_are_disabled(
    server: OldServer, marked: str, tmp_path: Path
) -> None:
    """``<>`` marks where ``true`` must be inserted."""
    file = tmp_path / "start"
    file.write_bytes(marked.replace("<>", "").encode() + b"\n")
    lines = starters(marked.replace("<>", ""), server).lines
    commands = [str(word) for line in lines for word in (file, line.number, line.position)]
    script = invocation("takeover/oldstart", COMMANDS=commands, PROGRAM=PROGRAM, UNITS=(), OLD_CONFIG="")
    subprocess.run(["bash", "-c", script + "disable_old_start"], check=True)
    edited = file.read_bytes().decode().replace("  # true: replaced by Redkeep's service", "")
    assert edited == marked.replace("<>", "true ") + "\n"


def test_a_loop_is_disabled_with_the_last_server() -> None:
    loop = "for p in 7001 7002; do redis-server /data/$p/redis.conf; done"
    assert (len(starters(loop).lines), len(starters(loop).unclear)) == (0, 1)
    assert len(starters(loop, last=True).lines) == 1


def test_an_init_script_is_disabled_only_if_it_starts_no_other_server() -> None:
    script = (
        'REDISPORT=7001\nEXEC=/usr/local/bin/redis-server\nCONF="/data/${REDISPORT}/redis.conf"\n$EXEC $CONF'
    )
    assert starters(script, path="/etc/rc.d/init.d/redis_7001").units == ("redis_7001.service",)
    assert starters(f"{script}\n$EXEC /data/7002/redis.conf", path="/etc/init.d/redis").units == ()
    assert starters(script.replace("7001", "7002"), path="/etc/init.d/redis").units == ()
