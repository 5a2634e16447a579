"""Findings and fixes for the images and limits that the lab does not have."""

from dataclasses import replace

import pytest
from tests.unit.containers.ownercontainer import BITNAMI, OFFICIAL, container, with_files
from tests.unit.doctor.test_rules import checkup, node

from redkeep.doctor.rulehelpers.containerfixes import lasting_change, where_data_is_lost
from redkeep.doctor.rulehelpers.usagetexts import keys_command
from redkeep.doctor.rules import run_rules
from redkeep.errors import UsageError
from redkeep.hosts.containers.settings import start_settings
from redkeep.model.containers.container import ContainerAddress, ContainerName
from redkeep.model.doctor.checkup import HostView, Visit
from redkeep.model.engine.process import ProcessFacts
from redkeep.model.topology import Unreachable
from redkeep.model.typed.targets import parse_target

CONFIG = {"dir": "/data", "dbfilename": "dump.rdb", "appendonly": "no", "save": "3600 1 300 100 60 10000"}
VOLUME = ("volume", "/var/lib/docker/volumes/data/_data", "/data", "data")
ANONYMOUS = ("volume", "/var/lib/docker/volumes/a/_data", "/data", "a" * 64)
GENERATED = "/opt/bitnami/redis/etc/redis.conf"


@pytest.fixture
def server(monkeypatch):
    def make(found, config=None, files=None):
        start = with_files(monkeypatch, files or {}, start_settings, found, None)
        process = ProcessFacts(1, start.file, start.values, options=start.options, restart="always")
        return replace(node(6379, config=CONFIG | (config or {})), container=found, process=process)

    return make


def findings(server, ping="PONG"):
    observed = checkup(server, visit=Visit("open", ping=ping))
    observed = replace(observed, hosts={server.host: HostView(Unreachable(""), ssh="root@h")})
    return {finding.rule: finding for finding in run_rules(observed).report.findings}


@pytest.mark.parametrize(
    ("found", "line", "expected"),
    [
        (container(), "timeout 5", "write `command: redis-server --timeout 5`"),
        (container(f"{OFFICIAL} --timeout 1"), "timeout 5", "replace --timeout with `--timeout 5` in the service"),
        (container(labels={}), "timeout 5", "at the end of the `docker run` command of shop-redis-1"),
        (container(BITNAMI, "bitnami/redis"), "timeout 5", "variable REDIS_EXTRA_FLAGS of the service redis in"),
        (container(BITNAMI, "bitnami/valkey"), "requirepass NEW", "set the variable VALKEY_PASSWORD"),
        (container("/entrypoint.sh", "redis/redis-stack"), "requirepass NEW", "variable REDIS_ARGS"),
        (container(f"{OFFICIAL} /c/r.conf", mounts=[("bind", "/srv/c", "/c")]), "timeout 5", "into /srv/c/r.conf"),
        (container(f"{OFFICIAL} /in/image.conf"), "timeout 5", "`command:` of the service redis in /srv/shop/compose.yml"),
    ],
)  # fmt: skip
def test_a_change_is_written_where_the_image_reads_it(server, found, line, expected):
    assert expected in lasting_change(server(found), line)


@pytest.mark.parametrize(
    ("mounts", "config", "expected"),
    [
        ([VOLUME], {}, ""),
        ([("bind", "/srv/data", "/data")], {}, ""),
        ([ANONYMOUS], {}, "/data is on an anonymous volume"),
        ([VOLUME], {"dir": "/bitnami/redis/data"}, "/bitnami/redis/data is on no volume"),
        ([VOLUME], {"dir": "/database"}, "/database is on no volume"),
        ([ANONYMOUS, ("bind", "/srv/aof", "/data/aof")], {"appendonly": "yes", "appenddirname": "aof"}, ""),
    ],
)
def test_where_data_is_lost(server, mounts, config, expected):
    assert where_data_is_lost(server(container(mounts=mounts), config)) == expected


def test_a_server_that_saves_nothing_is_only_a_remark(server):
    found = findings(server(container(f"{OFFICIAL} --save ''"), {"save": ""}))
    assert found["container-loses-data"].severity == "info"
    assert "container-drift" not in found


@pytest.mark.parametrize(
    ("found", "files", "severity"),
    [
        (container(env=["REDIS_PASSWORD=secret"]), {}, "error"),
        (container(f"{OFFICIAL} --requirepass old"), {}, "error"),
        (container(f"{OFFICIAL} --requirepass SECRET"), {}, "error"),
        (container(f"{OFFICIAL} --requirepass secret"), {}, None),
        (container(f"{OFFICIAL} sh -c 'redis-server --requirepass $(cat /pw)'"), {}, None),
        (container("/start.sh", "own/image"), {}, None),
        (container(BITNAMI, "bitnami/redis"), {GENERATED: "requirepass secret"}, None),
        (container(BITNAMI, "bitnami/redis"), {GENERATED: "port 6379"}, "error"),
    ],
)
def test_a_password_that_a_new_container_lacks(server, found, files, severity):
    drift = findings(server(found, {"requirepass": "secret"}, files), "NOAUTH").get("container-drift")
    assert (drift and drift.severity) == severity
    assert "secret" not in str(drift)


def test_maxmemory_must_fit_the_containers_limit(server):
    limited = server(container(Memory=200 << 20), {"maxmemory": str(190 << 20)})
    limited = replace(limited, view=replace(limited.view, info={"total_system_memory": str(8 << 30)}))
    finding = findings(limited)["maxmemory-over-host"]
    assert finding.severity == "error"
    assert 50 < int(finding.commands[0].rpartition(" ")[2].removesuffix("mb'")) < 170


@pytest.mark.parametrize(("folder", "counted"), [("/etc", {}), ("/tmp", {"cmdstat_config|set": {}})])
def test_a_folder_that_was_set_at_run_time_gets_no_volume(server, folder, counted):
    changed = server(container(mounts=[VOLUME]), {"dir": folder}, None)
    changed = replace(changed, details=replace(changed.details, commandstats=counted))
    assert where_data_is_lost(changed) == ""


@pytest.mark.parametrize(
    ("found", "evidence", "fix"),
    [
        (container(env=["REDIS_PASSWORD=secret"]), "REDIS_PASSWORD has no effect", "s/^REDIS_PASSWORD=//p"),
        (container("sh -c 'redis-server\n --requirepass secret'"), "a line break", "on one line"),
        (container(env=["REDIS_PASSWORD="]), "", "openssl rand"),
        (container(BITNAMI, "bitnami/redis", ["REDIS_PASSWORD=secret"]), "", "openssl rand"),
    ],
)
def test_a_password_without_effect_is_named_and_used(server, found, evidence, fix):
    finding = findings(server(found))["no-password"]
    assert evidence in finding.evidence if evidence else "no effect" not in finding.evidence
    assert fix in finding.fix
    assert "secret" not in str(finding)


def test_a_printed_command_names_the_container():
    named = replace(node(6379), address=ContainerAddress.of(ContainerName("root@h", "r"), "172.18.0.2", 6379))
    assert keys_command(checkup(named), named) == "redkeep keys docker://root@h/r"


@pytest.mark.parametrize("text", ["docker:/root@h/redis", "docker//root@h/redis"])
def test_a_mistyped_name_gets_the_error_on_containers(text):
    with pytest.raises(UsageError, match="not the name of a container"):
        parse_target(text)
