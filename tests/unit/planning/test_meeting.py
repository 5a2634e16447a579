"""When the nodes of a Cluster have found each other."""

import pytest

from redkeep.planning.cluster import have_met
from redkeep.wire.replies import cluster_nodes

OLD, NEW = "a" * 40, "b" * 40


def line(node, host, flags="master"):
    return f"{node} {host}:6379@16379 {flags} - 0 0 1 connected\n"


@pytest.mark.parametrize(
    ("seen_by_new", "expected"),
    [
        (line(OLD, "192.0.2.1"), True),
        ("", False),
        (line(OLD, "10.0.0.1"), False),
        (line(OLD, "192.0.2.1") + line("c" * 40, "10.0.0.1", "handshake"), False),
    ],
    ids=["met", "unknown", "without its address for clients", "a second handshake runs"],
)
def test_nodes_have_met_after_their_last_handshake(seen_by_new, expected):
    old = line(OLD, "192.0.2.1", "myself,master") + line(NEW, "192.0.2.2")
    new = line(NEW, "192.0.2.2", "myself,master") + seen_by_new
    assert have_met([cluster_nodes(old), cluster_nodes(new)], with_client_addresses=True) == expected
