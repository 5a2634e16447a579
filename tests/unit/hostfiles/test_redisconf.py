"""Generating settings and configuration files, and comparing running values with desired ones."""

from __future__ import annotations

from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st

from redkeep.model.deploymentfile.spec import Spec
from redkeep.model.engine.versions import Engine, Version
from redkeep.planning.hostfiles.layout import Layout
from redkeep.planning.hostfiles.managedconf import config_lines, server_file
from redkeep.planning.hostfiles.redisconf import (
    CREATION_SETTINGS,
    SECRET_SETTINGS,
    NodeNetwork,
    creation_settings,
    same_value,
    sentinel_file,
    sentinel_settings,
    server_settings,
)

LAYOUT = Layout("/var/lib/redkeep/main", "main")
PATHS = LAYOUT.node(6379, sentinel=False)
REDIS_6 = Engine("redis", Version(6, 2, 14))
REDIS = Engine("redis", Version(7, 0, 15))
VALKEY = Engine("valkey", Version(9, 1, 2))
PLAIN = NodeNetwork(6379, ("10.0.0.1", "127.0.0.1"), "10.0.0.1")
TLS = NodeNetwork(6379, ("10.0.0.1", "127.0.0.1"), "203.0.113.1", tls=True)
TWO_ADDRESSES = NodeNetwork(6379, ("10.0.0.1",), "10.0.0.1", "203.0.113.1")
TWO_IPV6_ADDRESSES = NodeNetwork(6379, ("fd00::1",), "fd00::1", "2001:db8::1")


def spec_of(mode: str = "standalone", **keys: Any) -> Spec:
    hosts = [{"name": f"h{i}", "private": f"10.0.0.{i}"} for i in range(1, 4)]
    return Spec.model_validate({"mode": mode, "hosts": hosts, **keys})


def settings_of(
    mode: str = "standalone", network: NodeNetwork = PLAIN, engine: Engine = REDIS, **keys: Any
) -> dict[str, str]:
    spec = spec_of(mode, **keys)
    return server_settings(
        spec, network, engine, LAYOUT, PATHS, replication_password="r pw", maxmemory=spec.maxmemory or 0
    )


@pytest.mark.parametrize(
    ("settings", "expected"),
    [
        (settings_of(), {"port": "6379", "bind": "10.0.0.1 127.0.0.1", "replica-announce-ip": "10.0.0.1"}),
        (
            settings_of(),
            {
                "maxmemory": "0",
                "maxmemory-policy": "noeviction",
                "protected-mode": "yes",
                "aclfile": PATHS.acl,
            },
        ),
        (
            settings_of(),
            {"masteruser": "replication", "masterauth": "r pw", "cluster-enabled": None, "tls-port": None},
        ),
        (settings_of(persistence="rdb"), {"save": "3600 1 300 100 60 10000", "appendonly": "no"}),
        (settings_of(persistence="none"), {"save": "", "appendonly": "no"}),
        (
            settings_of(persistence="aof", appendfsync="always"),
            {"save": "", "appendonly": "yes", "appendfsync": "always"},
        ),
        (settings_of(persistence="rdb+aof"), {"save": "3600 1 300 100 60 10000", "appendonly": "yes"}),
        (
            settings_of(maxmemory="2GiB", eviction="allkeys-lru"),
            {"maxmemory": str(2 * 1024**3), "maxmemory-policy": "allkeys-lru"},
        ),
        (settings_of(auth="none", allow_from=["10.0.0.0/8"]), {"protected-mode": "no"}),
        (settings_of(replicas=1), {"repl-diskless-sync-delay": "0"}),
        (settings_of(replicas=2), {"repl-diskless-sync-delay": "1"}),
        (settings_of(settings={"hz": 50, "save": "60 1"}), {"hz": "50", "save": "60 1"}),
        (
            settings_of(network=TLS),
            {"port": "0", "tls-port": "6379", "tls-replication": "yes", "tls-auth-clients": "no"},
        ),
        (
            settings_of(network=TLS),
            {"tls-cert-file": LAYOUT.certificate, "tls-cluster": None, "replica-announce-ip": "203.0.113.1"},
        ),
        (settings_of("cluster", TLS), {"tls-cluster": "yes", "cluster-announce-ip": "203.0.113.1"}),
        (settings_of("cluster", failover="fast"), {"cluster-enabled": "yes", "cluster-node-timeout": "2000"}),
        (
            settings_of("cluster", failover=700),
            {"cluster-node-timeout": "700", "cluster-require-full-coverage": "no"},
        ),
        (
            settings_of("cluster", TWO_ADDRESSES, VALKEY),
            {"cluster-announce-ip": "10.0.0.1", "cluster-announce-client-ipv4": "203.0.113.1"},
        ),
        (
            settings_of("cluster", TWO_IPV6_ADDRESSES, VALKEY),
            {"cluster-announce-client-ipv6": "2001:db8::1", "cluster-announce-client-ipv4": None},
        ),
        (settings_of("cluster", TWO_ADDRESSES, REDIS), {"cluster-announce-client-ipv4": None}),
        (settings_of("standalone", TWO_ADDRESSES, VALKEY), {"cluster-announce-client-ipv4": None}),
    ],
)
def test_server_settings_follow_the_deployment_file(
    settings: dict[str, str], expected: dict[str, str | None]
) -> None:
    assert {name: settings.get(name) for name in expected} == expected


def test_server_file_splits_save_and_quotes_values() -> None:
    lines = config_lines(
        {"save": "900 1 60 10", "bind": "10.0.0.1 127.0.0.1", "masterauth": 'a "b" # c\xe9', "dir": "/x y"}
    )
    assert lines == [
        'save ""',
        "save 900 1",
        "save 60 10",
        "bind 10.0.0.1 127.0.0.1",
        r'masterauth "a \"b\" # c\xc3\xa9"',
        'dir "/x y"',
    ]
    assert server_file({}).startswith("# ")
    assert server_file({"save": ""}).splitlines()[1:] == ['save ""']


def test_every_setting_with_a_password_is_listed_as_secret() -> None:
    with_password = {name for name, value in settings_of(network=TLS).items() if value == "r pw"}
    assert with_password
    assert with_password <= SECRET_SETTINGS


def sentinel_lines(engine: Engine = REDIS, network: NodeNetwork = PLAIN, **keys: Any) -> list[str]:
    paths = LAYOUT.node(26379, sentinel=True)
    return sentinel_file(
        spec_of("sentinel", **keys),
        network,
        LAYOUT,
        paths,
        primary=("10.0.0.1", 6379),
        password='s "pw"',
        engine=engine,
    ).splitlines()


def test_sentinel_file_monitors_the_primary_before_its_other_settings() -> None:
    lines = sentinel_lines(failover="fast")
    assert "sentinel monitor main 10.0.0.1 6379 2" in lines
    assert "sentinel down-after-milliseconds main 1250" in lines
    assert r'sentinel auth-pass main "s \"pw\""' in lines
    assert r'sentinel sentinel-pass "s \"pw\""' in lines
    assert "sentinel announce-ip 10.0.0.1" in lines
    assert not any(line.startswith("sentinel quorum") for line in lines)
    monitored = lines.index("sentinel monitor main 10.0.0.1 6379 2")
    assert all(i > monitored for i, line in enumerate(lines) if " main " in line and i != monitored)


def test_sentinel_file_of_redis_6_0_names_no_users() -> None:
    lines = sentinel_lines(Engine("redis", Version(6, 0, 16)))
    assert not any(line.startswith(("aclfile", "sentinel sentinel-")) for line in lines)


def test_sentinel_file_with_tls_closes_the_plain_port() -> None:
    lines = sentinel_lines(network=TLS)
    assert 'port "0"' in lines
    assert f'tls-port "{TLS.port}"' in lines
    assert "tls-replication yes" in lines


@pytest.mark.parametrize(
    ("failover", "detection", "timeout"),
    [
        ("fast", "1250", "10000"),
        ("balanced", "5000", "15000"),
        ("patient", "30000", "90000"),
        (4000, "4000", "12000"),
    ],
)
def test_sentinel_timeouts_follow_the_failover_setting(
    failover: str | int, detection: str, timeout: str
) -> None:
    settings = sentinel_settings(spec_of("sentinel", failover=failover, sentinels=3))
    assert settings["down-after-milliseconds"] == detection
    assert settings["failover-timeout"] == timeout
    assert settings["quorum"] == "2"


@pytest.mark.parametrize(
    ("key", "wanted", "running", "same"),
    [
        ("maxmemory", "2147483648", "2147483648", True),
        ("proto-max-bulk-len", "512mb", "536870912", True),
        ("proto-max-bulk-len", "512m", "536870912", False),
        ("maxmemory", "2gb", "2147483647", False),
        ("appendonly", "yes", "YES", True),
        ("save", "", "", True),
        ("save", "3600 1", "3600  1", True),
        ("save", "", "3600 1", False),
        ("bind", "10.0.0.1 127.0.0.1", "10.0.0.1  127.0.0.1", True),
        ("bind", "10.0.0.1 127.0.0.1", "127.0.0.1 10.0.0.1", False),
        ("notify-keyspace-events", "KEA", "AKE", True),
        ("notify-keyspace-events", "Kg$", "$gK", True),
        ("notify-keyspace-events", "Ex", "xK", False),
        ("notify-keyspace-events", "g$lshzxetdK", "AK", True),
        (
            "client-output-buffer-limit",
            "replica 256mb 64mb 60",
            "normal 0 0 0 slave 268435456 67108864 60 pubsub 1 1 1",
            True,
        ),
        (
            "client-output-buffer-limit",
            "slave 256mb 64mb 60 normal 0 0 0",
            "normal 0 0 0 slave 268435456 67108864 60",
            True,
        ),
        ("client-output-buffer-limit", "normal 1 0 0", "normal 0 0 0 slave 268435456 67108864 60", False),
        ("hz", "10", "100", False),
        ("dir", "/a", "/b", False),
    ],
)
def test_values_are_compared_regardless_of_spelling(key: str, wanted: str, running: str, same: bool) -> None:
    assert same_value(key, wanted, running) is same


@given(
    st.sampled_from(["save", "bind", "hz", "notify-keyspace-events", "client-output-buffer-limit"]),
    st.text(),
    st.text(),
)
def test_comparing_any_two_values_raises_no_error(key: str, wanted: str, running: str) -> None:
    assert same_value(key, wanted, wanted)
    same_value(key, wanted, running)  # must not raise


def test_cluster_creation_uses_short_timeouts() -> None:
    wanted = settings_of("cluster", replicas=2)
    assert creation_settings(wanted) == {"cluster-node-timeout": "500", "repl-diskless-sync-delay": "0"}
    assert creation_settings(settings_of("cluster", failover=500)) == {}
    assert creation_settings({}) == {}
    assert set(creation_settings(wanted)) <= set(CREATION_SETTINGS)


@pytest.mark.parametrize(("nodes", "timeout"), [(6, "500"), (100, "3000"), (1000, None)])
def test_short_timeout_grows_with_the_number_of_nodes(nodes: int, timeout: str | None) -> None:
    assert creation_settings({"cluster-node-timeout": "15000"}, nodes).get("cluster-node-timeout") == timeout


@pytest.mark.parametrize(("version", "expected"), [("8.10.1", None), ("8.10.2", "no"), ("8.12.0", "no")])
def test_a_cluster_without_tls_may_start(version: str, expected: str | None) -> None:
    settings = settings_of("cluster", engine=Engine("redis", Version.parse(version)))
    assert settings.get("cluster-bus-port-protected-mode") == expected
