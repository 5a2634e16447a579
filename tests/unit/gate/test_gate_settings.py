"""What the gate of each node is told about its deployment. Its decisions are only as good as that."""

import shlex

import pytest
from tests.unit.planning.simulate import bare, desired_of
from tests.unit.replication.test_replication import setup_of

from redkeep.planning.hostfiles.gate import GateSettings, gate_env


def values(text):
    return dict(word.split("=", 1) for word in shlex.split(text))


@pytest.mark.parametrize(
    ("mode", "keys", "crash_failover"),
    [
        ("standalone", {}, "no"),
        ("sentinel", {"persistence": "aof"}, None),
        ("cluster", {"shards": 3, "replicas": 1}, None),
    ],
)
def test_each_server_has_all_peers_and_sentinels(mode, keys, crash_failover):
    setup = setup_of(mode, **keys)
    desired = desired_of(setup, bare(setup))

    def addresses(nodes):
        return {f"{node.announced.host},{node.port}" for node in nodes}

    for node in desired.servers:
        found = values(next(file for file in node.files if file.path == node.paths.gate_env).content.decode())
        assert set(found["PEERS"].split()) == addresses(desired.servers) - addresses([node])
        assert set(found["SENTINELS"].split()) == addresses(desired.sentinels)
        assert (found["MODE"], found["ADDRESS"], found["PORT"]) == (mode, node.announced.host, str(node.port))
        assert (found["PERSISTENCE"], found["APPENDFSYNC"]) == (
            setup.spec.persistence,
            setup.spec.appendfsync,
        )
        assert found["OWN_ADDRESSES"] == node.announced.host
        assert found["ADMIN_PASSWORD"] == setup.secrets.admin
        assert crash_failover in (None, found["CRASH_FAILOVER"])


def test_a_server_without_peers_also_checks_its_address():
    settings = GateSettings("standalone", "10.0.0.1", 6379, (), "server", own_addresses=("10.0.0.1",))
    assert values(gate_env(settings))["OWN_ADDRESSES"] == "10.0.0.1"
