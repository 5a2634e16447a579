"""Which stopped containers count as servers, and the advice for their failed starts."""

import pytest
from tests.unit.containers.ownercontainer import BITNAMI, COMPOSE, OFFICIAL, inspected, with_files

from redkeep.doctor.rulehelpers.startfailures import start_failure
from redkeep.hosts.containers.stopped import log_with_settings, parse

START, STARTED = "1970-01-01T00:01:40.5Z", 100
SERVER = f"{OFFICIAL} redis-server"
MOUNTS = [
    ("bind", "/srv/data", "/data"),
    ("bind", "/srv/run", "/data/run"),
    ("bind", "/srv/r.conf", "/r.conf"),
]
UP = "cd /srv/shop && docker compose -p shop -f compose.yml up -d --no-deps redis"


def stopped(command=SERVER, log="", status="exited", code=1, age=1, user="", policy="always", **more):
    info = inspected(command, mounts=MOUNTS, RestartPolicy={"Name": policy}, **more)
    info |= {"RestartCount": 3, "State": {"Status": status, "ExitCode": code, "StartedAt": START}}
    info["Config"]["User"] = user
    return parse("docker", info, [f"{START} {line}" for line in log.splitlines()], STARTED + age)


@pytest.mark.parametrize(
    ("command", "more", "expected"),
    [
        (SERVER, {}, True),
        (f"{OFFICIAL} --port 1", {"image": "valkey/valkey:8"}, True),
        ("sh -c 'sleep 1; exec redis-server'", {"image": "own"}, True),
        (BITNAMI, {"image": "bitnami/redis"}, True),
        ("/entrypoint.sh", {"image": "redis/redis-stack:latest"}, True),
        (SERVER, {"labels": COMPOSE | {"com.docker.compose.oneoff": "True"}}, False),
        (f"{OFFICIAL} redis-cli -h redis-server", {}, False),
        (f"{OFFICIAL} sh", {}, False),
        ("/redis_exporter --redis.addr redis-server", {"image": "oliver006/redis_exporter"}, False),
        ("./docker-entrypoint.sh", {"image": "redis/redisinsight"}, False),
    ],
)
def test_only_servers_count(command, more, expected):
    assert stopped(command, **more).is_server == expected


@pytest.mark.parametrize(
    ("state", "has_failed"),
    [
        ({"status": "restarting", "code": 0}, True),
        ({"status": "running", "code": 0}, True),
        ({"status": "running", "code": 0, "age": 60}, None),
        ({"status": "running", "code": 0, "log": "Ready to accept connections"}, None),
        ({"code": 1}, True),
        ({"code": 0}, False),
        ({"code": 137}, False),
        ({"code": 137, "policy": ""}, True),
    ],
)
def test_a_restart_loop_is_a_failure_at_every_moment(state, has_failed):
    found = stopped(**state)
    assert (found and found.has_failed) == has_failed


DENIED = "Can't open or create append-only dir appendonlydir: Permission denied"
SOCKET = "Failed opening Unix socket: bind: Permission denied"
NO_VALUE = "Reading the configuration file, at line 3\n>>> 'requirepass'\nwrong number of arguments"


@pytest.mark.parametrize(
    ("found", "expected"),
    [
        (stopped(log=DENIED, user="1001"), ["chown -R 1001 /srv/data"]),
        (stopped(log=DENIED, user="1001:0"), ["chown -R 1001:0 /srv/data"]),
        (stopped(log=DENIED, user="redis"), ["--entrypoint id redis:7 -u redis"]),
        (
            stopped(f"{SERVER} --unixsocket run/r.sock", SOCKET, user="999"),
            ["into /srv/run,", "999 /srv/run"],
        ),
        (stopped(log="Can't handle RDB format version 12"), ["newer server than redis:7", UP]),
        (stopped(log="Can't handle RDB format version 12", labels={}), ["with the same volumes"]),
        (stopped(f"{SERVER} --requirepass", NO_VALUE), ["variable was empty", UP]),
        (stopped(f"{SERVER} /r.conf", status="restarting", code=0), ["daemonize no/I' /srv/r.conf"]),
        (stopped(f"{SERVER} --daemonize yes", code=0), ["`--daemonize no`", UP]),
        (stopped(code=0, policy=""), ["`restart: unless-stopped`", "docker update --restart"]),
    ],
)
def test_the_fix_fits_the_container(monkeypatch, found, expected):
    failure = start_failure(with_files(monkeypatch, {"/r.conf": "daemonize yes"}, log_with_settings, found))
    for text in expected:
        assert text in "\n".join((failure.advice, *failure.commands))
