"""A cut in the network between hosts that all answer Redkeep. It is the one cause of what their nodes report."""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from dataclasses import replace

from redkeep.messages import joined, tr
from redkeep.messages.lists import listed
from redkeep.model.advice import Run
from redkeep.model.health import (
    Advice,
    Condition,
)
from redkeep.model.topology import Observed
from redkeep.planning.desired import Desired
from redkeep.planning.failover.switchover import NOWHERE, is_primary
from redkeep.planning.network.probes import Probe


def sides(probes: Iterable[Probe]) -> list[list[str]]:
    """Returns the groups of hosts between which no connection works in either direction, the smallest first."""
    probes = list(probes)
    group = {probe.source: frozenset([probe.source]) for probe in probes}
    for probe in probes:
        if probe.passed and probe.target in group:
            merged = group[probe.source] | group[probe.target]
            group |= dict.fromkeys(merged, merged)
    return sorted((sorted(hosts) for hosts in set(group.values())), key=lambda hosts: (len(hosts), hosts))


def with_cut(
    desired: Desired, observed: Observed, conditions: Sequence[Condition], parts: Sequence[Sequence[str]]
) -> list[Condition]:
    """Adds the cut. Its effects keep their answers, but only those on writes keep their texts."""
    networks = {host.name: host.network for host in desired.spec.hosts}

    def named(hosts: Sequence[str]) -> str:
        network = networks.get(hosts[0])
        is_whole = network and set(hosts) == {host for host in networks if networks[host] == network}
        return listed(hosts) + (f" ({network})" if is_whole else "")

    def as_effect(condition: Condition) -> Condition:
        if condition.answer == "yes" or condition.stops:
            return condition
        if condition.kind == "two-primaries":
            return _with_second_primary(condition, desired, observed)
        if condition.topic == "writes":
            return replace(condition, command=Run("check"))
        is_effect = condition.topic in ("failover", "nodes") or condition.kind in ("drift", "drift-unknown")
        return replace(condition, fact="") if is_effect else condition

    advice = Advice(
        tr(
            "Check the security groups and the link between the clouds. The nodes then reconnect by themselves"
        )
    )
    fact = tr(
        "the network is cut between {one} and {other}: these hosts run, but cannot connect to each other",
        one=joined("; ", map(named, parts[:-1])),
        other=named(parts[-1]),
    )
    cut_off = frozenset(node.name for hosts in parts[:-1] for host in hosts for node in desired.on(host))
    return [
        Condition(
            "nodes",
            tr("the hosts reach each other"),
            "no",
            "network-cut",
            fact,
            (advice,),
            by_hand=True,
            stops=cut_off,
        ),
        *map(as_effect, conditions),
    ]


def _with_second_primary(condition: Condition, desired: Desired, observed: Observed) -> Condition:
    entries = desired.sentinel_entries(observed.nodes).values()
    new = desired.at(max(entries, key=lambda entry: entry.config_epoch).address) if entries else None
    old = next((node for node in desired.servers if node != new and is_primary(observed, node)), None)
    if not (old and new and is_primary(observed, new)):
        return condition
    if observed.views[old.name].refuses_without_majority:
        fact = tr(
            "the Sentinels have promoted {new}. {old} refuses writes, and becomes a replica when the link is back",
            old=old.name,
            new=new.name,
        )
        return replace(condition, fact=fact, advice=())
    fact = tr(
        "{old} still accepts writes, but the Sentinels have promoted {new}. When the link is back, those writes are "
        "only in a kept copy",
        old=old.name,
        new=new.name,
    )
    fence = Run("cli", old.name, "REPLICAOF", NOWHERE.host, str(NOWHERE.port)).conditional
    return replace(condition, fact=fact, advice=(Advice(tr("To make it refuse writes now"), fence),))
