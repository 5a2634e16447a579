"""The rules of ``redkeep check`` on 200 nodes whose CLUSTER NODES replies (views) differ."""

from __future__ import annotations

import time
from collections.abc import Iterable
from dataclasses import replace
from datetime import UTC, datetime

import pytest

from redkeep.doctor.rules import run_rules
from redkeep.model.doctor.checkup import Checkup, Node
from redkeep.model.engine.versions import Engine, Version
from redkeep.model.finding import Finding
from redkeep.model.slots import SlotRange, even_shares
from redkeep.model.topology import Address, ClusterNode, ClusterView, NodeView

PRIMARIES = 100
ENGINE = Engine("valkey", Version(9, 1, 2))


def healthy_view() -> list[ClusterNode]:
    """Returns 100 primaries and one replica of each, as a healthy node lists them."""
    nodes = []
    for i in range(2 * PRIMARIES):
        is_primary = i < PRIMARIES
        nodes.append(
            ClusterNode(
                id=f"{i:040x}",
                address=Address(f"192.0.2.{i % 20 + 1}", 7000 + i),
                bus_port=17000 + i,
                flags=frozenset({"master"} if is_primary else {"slave"}),
                primary_id="" if is_primary else f"{i - PRIMARIES:040x}",
                config_epoch=i % PRIMARIES + 1,
                link_up=True,
                slots=(even_shares(PRIMARIES)[i],) if is_primary else (),
            )
        )
    return nodes


def node_with_view(cluster_nodes: Iterable[ClusterNode], number: int) -> Node:
    own_id = f"{number:040x}"
    listed = tuple(replace(n, flags=n.flags | {"myself"}) if n.id == own_id else n for n in cluster_nodes)
    own_line = next(n for n in listed if n.id == own_id)
    view = NodeView(
        "primary" if own_line.is_primary else "replica",
        ENGINE,
        f"run-{number}",
        {},
        {"port": "7000"},
        primary=None if own_line.is_primary else Address("192.0.2.1", 7000),
        cluster=ClusterView(own_id, True, 16384, 200, listed),
    )
    return Node(str(own_line.address), own_line.address, own_line.address.host, view)


def findings_by_rule(nodes: list[Node]) -> dict[str, list[Finding]]:
    rules = ("slots-disputed", "slots-uncovered", "slots-open", "node-", "foreign-node", "epoch-collision")
    by_rule: dict[str, list[Finding]] = {}
    for finding in run_rules(Checkup("test", datetime(2026, 1, 1, tzinfo=UTC), tuple(nodes))).report.findings:
        if finding.rule.startswith(rules):
            by_rule.setdefault(finding.rule, []).append(finding)
    return by_rule


def test_no_findings_if_all_nodes_agree() -> None:
    healthy = healthy_view()
    assert findings_by_rule([node_with_view(healthy, i) for i in range(200)]) == {}


@pytest.mark.timeout(60)
def test_each_difference_is_reported_once() -> None:
    """75 of 200 views differ in four ways. They must cause only five findings."""
    healthy = healthy_view()
    nodes = [node_with_view(healthy, i) for i in range(200)]
    for i in range(100, 130):  # these nodes list the second primary as the owner of slot 0
        nodes[i] = node_with_view([_with_moved_slot(n, 0, 1, i) for n in healthy], i)
    for i in range(130, 150):  # these flag two nodes as failing
        nodes[i] = node_with_view([_flagged_as_failing(n, {5, 6}) for n in healthy], i)
    for i in range(150, 170):  # these have forgotten three nodes
        nodes[i] = node_with_view([n for n in healthy if int(n.id, 16) not in (7, 8, 190)], i)
    for i in range(170, 175):  # these are in a handshake with a node that does not exist
        nodes[i] = node_with_view([*healthy, _handshake(i)], i)
    started = time.monotonic()
    by_rule = findings_by_rule(nodes)
    took = time.monotonic() - started
    assert {rule: len(findings) for rule, findings in by_rule.items()} == {
        "slots-disputed": 2,
        "node-failing": 1,
        "node-stale": 2,
    }
    unowned, disputed = sorted(by_rule["slots-disputed"], key=lambda f: f.subject, reverse=True)
    assert disputed.subject == "slot 0"
    assert "192.0.2.2:7001 owns them according to 192.0.2.1:7100," in disputed.evidence
    assert "and 24 more" in disputed.evidence  # 30 nodes, of which six are named
    assert unowned.subject == "slots 1147-1474"
    assert "192.0.2.8:7007, 192.0.2.9:7008 owns them according to" in unowned.evidence
    assert "no node owns them according to 192.0.2.11:7150" in unowned.evidence
    assert by_rule["node-failing"][0].subject == "192.0.2.6:7005, 192.0.2.7:7006"
    forgotten = next(f for f in by_rule["node-stale"] if "not known to" in f.evidence)
    assert forgotten.subject == "192.0.2.8:7007, 192.0.2.9:7008, 192.0.2.11:7190"
    assert "known to the rest of the 200 nodes" in forgotten.evidence
    assert "in handshake with" in next(f for f in by_rule["node-stale"] if f is not forgotten).evidence
    assert took < 10


def _with_moved_slot(line: ClusterNode, slot: int, owner: int, _: int) -> ClusterNode:
    """Moves slot 0 from the first primary to another one."""
    if line.id == f"{0:040x}":
        return replace(line, slots=(SlotRange(slot + 1, line.slots[0].last),))
    return replace(line, slots=(SlotRange(slot, slot), *line.slots)) if line.id == f"{owner:040x}" else line


def _flagged_as_failing(line: ClusterNode, numbers: set[int]) -> ClusterNode:
    return replace(line, flags=line.flags | {"fail?"}) if int(line.id, 16) in numbers else line


def _handshake(number: int) -> ClusterNode:
    return ClusterNode(
        f"{1000 + number:040x}",
        Address("192.0.2.99", 7999),
        17999,
        frozenset({"handshake"}),
        "",
        0,
        False,
        (),
    )
