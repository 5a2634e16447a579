"""Plans the repair after hosts have got other addresses, if the nodes cannot follow that change while they run.

That is so if an address now belongs to another member, or if a node cannot run with its old one. An address that a
node has saved then says nothing about which member it means. So the primary is found by roles, and Cluster nodes by ID.
``run/steps/readdress.py`` has the step.
"""

from __future__ import annotations

from collections.abc import Iterator

from redkeep.messages import tr
from redkeep.messages.lists import listed
from redkeep.model.network.privateranges import is_loopback
from redkeep.model.plan import Step
from redkeep.model.topology import Address, Observed
from redkeep.planning.copies.bestcopy import best_copy
from redkeep.planning.desired import Desired, DesiredNode
from redkeep.planning.hostfiles.managedconf import saved_settings
from redkeep.planning.provision import has_no_data

#: ``replicaof`` in the file of a primary: none, or the hold of gate/hold.sh.
_OF_A_PRIMARY = ("", "127.0.0.1 2")


def readdress_steps(desired: Desired, observed: Observed) -> Iterator[Step]:
    if hosts := readdressed_hosts(desired, observed):
        why = tr("new addresses for {hosts}: all nodes get them, and some restart", hosts=listed(hosts))
        yield Step("readdress", "readdress", "", why=why)


def readdressed_hosts(desired: Desired, observed: Observed) -> list[str]:
    if observed.adopted or observed.left_out:
        return []
    hosts = (
        node.host
        for node in desired.nodes
        if (has_new_address(node, observed) or has_lost_its_bind(node, observed))
        and is_set_up(desired, observed, node)
        and (
            has_lost_its_bind(node, observed)
            or is_crossed(desired, observed, node)
            or is_down(node, observed)
        )
    )
    return list(dict.fromkeys(hosts))


def is_set_up(desired: Desired, observed: Observed, node: DesiredNode) -> bool:
    facts = observed.facts.get(node.host)
    if facts is None or node.paths.own_config not in facts.existing_paths:
        return False
    return node.sentinel or not has_no_data(node, observed, cluster=desired.spec.mode == "cluster")


def is_down(node: DesiredNode, observed: Observed) -> bool:
    """Whether the node's process does not run. Its gate might."""
    facts, view = observed.facts.get(node.host), observed.nodes.get(node.name)
    if facts is None or node.name in observed.views:
        return False
    return getattr(view, "refused", False) or facts.services.get(node.paths.unit) == "activating"


def saved_address(node: DesiredNode, observed: Observed) -> str:
    """Returns the address that the node announces according to its files; empty if that is unknown."""
    facts = observed.facts.get(node.host)
    if node.sentinel:
        return facts.sentinel_settings.get(node.paths.folder, {}).get("announce-ip", "") if facts else ""
    return saved_settings(facts, node.paths).values.get("replica-announce-ip", "")


def has_new_address(node: DesiredNode, observed: Observed) -> bool:
    return saved_address(node, observed) not in ("", node.network.announce)


def is_crossed(desired: Desired, observed: Observed, node: DesiredNode) -> bool:
    """Whether the node's old address is now that of another host."""
    old = saved_address(node, observed)
    return bool(old) and any(n.host != node.host and n.network.announce == old for n in desired.nodes)


def has_lost_its_bind(node: DesiredNode, observed: Observed) -> bool:
    """Whether the node's files name an address that its host no longer has."""
    if not (facts := observed.facts.get(node.host)) or not facts.addresses:
        return False
    saved = saved_settings(facts, node.paths).values.get("bind", "").split()
    return any(
        address not in (*facts.addresses, *node.network.bind, "*") and not is_loopback(address.lstrip("-"))
        for address in facts.sentinel_binds.get(node.paths.folder, saved)
    )


def primary_by_roles(desired: Desired, observed: Observed) -> DesiredNode | None:
    """Outside a Cluster: returns the primary, without trusting addresses. ``None`` if the evidence names none."""
    saved = {
        node.name: observed.facts[node.host].saved_primaries.get(node.paths.name)
        for node in desired.all_servers
        if is_set_up(desired, observed, node)
    }
    claiming = [
        node
        for node in desired.all_servers
        if (
            view.role == "primary"
            if (view := observed.views.get(node.name))
            else saved.get(node.name) in _OF_A_PRIMARY
        )
    ]
    entries = sorted(desired.sentinel_entries(observed.nodes).values(), key=lambda e: -e.config_epoch)
    followed = [view.primary for _, view in desired.answering_servers(observed) if view.primary]
    followed += [
        Address(words[0], int(words[1]))
        for text in saved.values()
        if len(words := (text or "").split()) == 2 and words[1].isdecimal()
    ]
    named = [n for entry in entries for n in _meant_by(desired, observed, entry.address)]
    named += [n for n in desired.all_servers if n.name == observed.promoted]
    named += [n for address in followed for n in _meant_by(desired, observed, address)]
    if claiming:
        return next((n for n in named if n in claiming), claiming[0] if len(claiming) == 1 else None)
    if absent := [n for n in named if n.host not in observed.facts and n.host not in desired.lost_hosts]:
        return absent[0]
    candidates = sorted((n for n in desired.all_servers if n.name in saved), key=lambda n: n not in named)
    # The files of a stopped server are unknown. It comes before an empty one.
    running = [n for n in candidates if n.name in observed.views]
    stopped = (n for n in candidates if n not in running)
    best = best_copy(observed, running)
    return best if best and observed.views[best.name].keys else next(stopped, best)


def _meant_by(desired: Desired, observed: Observed, address: Address) -> list[DesiredNode]:
    """Returns the running server that answers at this address, and the server that had it before."""
    now = desired.at(address)
    before = [n for n in desired.all_servers if (saved_address(n, observed), n.port) == address]
    return [now, *before] if now and now.name in observed.views else [*before, *filter(None, [now])]
