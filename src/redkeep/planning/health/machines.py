"""What has happened to the machines. These are causes of other problems, and are judged with the edited file."""

from __future__ import annotations

from collections.abc import Collection, Iterator

from redkeep.messages import tr
from redkeep.messages.lists import listed
from redkeep.model.advice import Run, for_each
from redkeep.model.health import (
    Advice,
    Condition,
)
from redkeep.model.troubles import Kind
from redkeep.planning.derive import State
from redkeep.planning.health.nodes import COST_OF_LOST
from redkeep.planning.health.replaced import replacement
from redkeep.planning.identity import identities
from redkeep.planning.network.readdress import readdressed_hosts


def machine_conditions(state: State, unconfirmed: Collection[str]) -> Iterator[Condition]:
    """``unconfirmed`` are the hosts that were not contacted, because the file might be an older copy."""
    desired, observed, command = state.desired, state.observed, Run("apply")
    cost = ""

    def failing(kind: Kind, fact: str, advice: Advice, hosts: Collection[str]) -> Condition:
        nodes = frozenset(node.name for node in desired.all_nodes if node.host in hosts)
        name = tr("every host is the machine that was set up")
        return Condition(
            "nodes", name, "no", kind, fact, (advice,), by_hand=kind == "port-taken", stops=nodes
        )

    in_file = [host.name for host in desired.spec.hosts]
    lost = sorted({n.host for n in desired.leaving} - observed.facts.keys() - {*in_file, *unconfirmed})
    if lost and not ((replaced := replacement(desired, observed)) and replaced.answer == "no"):
        command = Run("apply", *for_each("--lost", lost))
        fact = tr("{hosts}: no answer, and no longer in the deployment file", hosts=listed(lost))
        cost = COST_OF_LOST
        yield failing("host-removed", fact, Advice(tr("To go on"), command, cost), lost)
    moved = readdressed_hosts(desired, observed)
    if moved:
        fact = tr("{hosts}: the nodes still have the old address", hosts=listed(moved))
        yield failing("address-changed", fact, Advice("", command, cost), moved)
    members = {host for record in identities(observed.hosts).values() for host in record.hosts}
    blank = [
        name
        for name, facts in observed.facts.items()
        if name in members and desired.on(name) and not (facts.identity or facts.started_folders)
    ]
    if blank:
        taken = listed(
            f"{node.host}:{node.port}"
            for node in desired.nodes
            if node.host in blank
            and any(each.port == node.port for each in observed.facts[node.host].listeners)
        )
        if taken:
            fact = tr(
                "{hosts}: the deployment's files are missing, and another program listens at {taken}",
                hosts=listed(blank),
                taken=taken,
            )
            yield failing(
                "port-taken", fact, Advice(tr("Stop and disable it, then"), command.conditional, cost), blank
            )
        else:
            fact = tr("{hosts}: the deployment's files are missing, as on a new system", hosts=listed(blank))
            yield failing("host-empty", fact, Advice("", command, cost), blank)
    waiting = [
        node.host
        for node in desired.nodes
        if node.host not in moved
        and node.name not in observed.views
        and (facts := observed.facts.get(node.host))
        and node.paths.name in facts.awaiting_address
        and facts.services.get(node.paths.unit) != "inactive"  # the mark of a gate that was stopped
        and desired.hosts[node.host].engine  # the gate's test needs the program
    ]
    if waiting:
        fact = tr(
            "{hosts}: the nodes do not start, because the address in the deployment file does not lead to that "
            "machine",
            hosts=listed(waiting),
        )
        action = tr("Attach that address again, or write the present one into the file, then")
        yield failing("address-wrong", fact, Advice(action, command.conditional, cost), waiting)
