"""Rules on announced addresses: whether clients and other nodes can use them.

The addresses are tested from each *vantage point*: the operator's computer, or a host given with ``--from``.
"""

from __future__ import annotations

import shlex
from collections import Counter
from collections.abc import Iterable, Iterator

from redkeep.doctor.registry import FindingDraft, Fix, rule
from redkeep.doctor.repairs.addressrepairs import repair_cluster_nodes, repair_replicas, repair_sentinels
from redkeep.doctor.repairs.sentinelrepairs import monitor_usable_address
from redkeep.doctor.rulehelpers.addresses import (
    announcing_peers,
    reachable_address,
    serves_other_hosts,
    vantage_text,
)
from redkeep.doctor.rulehelpers.admission import blocked_fix, is_meant_to_fail
from redkeep.doctor.rulehelpers.commands import cli, explain_command, set_and_save
from redkeep.doctor.rulehelpers.logins import replication_login, why_login_refused
from redkeep.doctor.rulehelpers.startadvice import start_advice
from redkeep.messages import tr, tr_in
from redkeep.messages.lists import listed
from redkeep.messages.text import Command
from redkeep.model.advice import Run
from redkeep.model.doctor.checkup import SILENT, Checkup, Node, Visit, number
from redkeep.model.grouping import by_key
from redkeep.model.network.privateranges import is_loopback
from redkeep.model.topology import BUS_OFFSET, Address
from redkeep.observe.advertised import AdvertisedAddress, advertised_addresses, live_addresses
from redkeep.planning.network.probes import HERE, THE_HOSTS

#: One wrong address can come from a replica, a Sentinel, a Cluster node or a Sentinel's entry, so all repairs are tried.
_REPAIRS = (repair_replicas, repair_sentinels, repair_cluster_nodes, monitor_usable_address)


def _sources(announced: Iterable[AdvertisedAddress]) -> str:
    """Returns a text such as ``CLUSTER SLOTS of a, b; INFO replication of c``."""
    by_source = by_key((a.source, node) for a in announced for node in a.advertisers)
    return "; ".join(
        tr("{source} of {nodes}", source=source, nodes=listed(nodes)) for source, nodes in by_source.items()
    )


def _expected_nodes(checkup: Checkup, announced: Iterable[AdvertisedAddress]) -> list[Node]:
    """Returns the nodes that these addresses are announced for, found by their IDs."""
    return [node for a in announced if (node := checkup.by_id(a.identity))]


def _announce_fix(checkup: Checkup, rule_id: str, owner: Node | None) -> tuple[str, ...]:
    """Returns the fix for a wrong announced address. ``owner`` is the node that the address should lead to.

    The fix is ``check --fix``, because other nodes might depend on the old address. That command changes one node at a
    time, and reverts the change if the nodes lose contact.
    """
    if checkup.spec is not None:
        return tr("check the keys `private` and `public` in the deployment file, then:"), Run("apply")
    if owner is None or not reachable_address(checkup, owner):
        advice = tr(
            "to fix this automatically, run redkeep check with the address that clients should use. By hand:"
        )
        return advice, explain_command(rule_id)
    vantages = [
        word for name in checkup.by_vantage if name not in (HERE, THE_HOSTS) for word in ("--from", name)
    ]
    command = Run("check", *checkup.target.split(", "), *vantages, "--fix")
    return tr("announce a different address. The change is reverted if its peers lose contact:"), command


@rule("announce-loopback", "error", needs=("cluster", "sentinel"))
def announce_loopback(checkup: Checkup) -> Iterator[FindingDraft]:
    by_address = by_key((a.address, a) for a in advertised_addresses(checkup) if a.audience != "servers")
    for address, announced in by_address.items() if serves_other_hosts(checkup) else ():
        if is_loopback(address.host):
            owner = next(iter(_expected_nodes(checkup, announced)), None)
            evidence = tr("{address} is advertised ({sources})", address=address, sources=_sources(announced))
            fix = _announce_fix(checkup, "announce-loopback", owner)
            yield FindingDraft(str(owner or address), evidence, fix, repairs=_REPAIRS)


@rule("announce-unroutable", "error", needs=("vantage", "cluster", "sentinel"))
def announce_unroutable(checkup: Checkup) -> Iterator[FindingDraft]:
    by_address = by_key((a.address, a) for a in live_addresses(checkup) if a.audience == "clients")
    announced_nodes = {n.name for each in by_address.values() for n in _expected_nodes(checkup, each)}
    is_asked = any(vantage.is_named for vantage in checkup.vantages.values())
    for node in checkup.nodes:
        # Clients connect directly to a server that nothing announces.
        if checkup.spec or (is_asked and node.live_view and node.name not in announced_nodes):
            by_address.setdefault(node.address, [])
    for address, announced in by_address.items():
        owner = next(iter(_expected_nodes(checkup, announced)), None)
        problems = by_key(
            (
                (
                    problem,
                    visit.connects,
                    visit.silent,
                    _fix_if_blocked(checkup, name, address, visit),
                    meant,
                ),
                name,
            )
            for name, vantage in checkup.vantages.items()
            if (visit := vantage.visits.get(address))
            and (problem := _problem_at_address(checkup, address, announced, visit))
            and (meant := "no" if visit.connects else is_meant_to_fail(checkup, name, address))
        )
        for (problem, connects, hangs, blocked, meant), vantage_names in problems.items():
            # Docker uses 172.17 to 172.28 (default-address-pools); clouds use other parts of 172.16.0.0/12
            if any(address.host.startswith(f"172.{part}.") for part in range(17, 29)):
                why = tr(
                    "Clients get this address and cannot use it: it exists only inside Docker on that host."
                )
            else:
                why = tr("Clients get this address and cannot use it.")
            why = tr("{why} They hang or fail when they need this server.", why=why)
            fix = blocked or _address_fix(checkup, address, owner, connects, hangs=hangs)
            if meant != "no":
                fix = tr("test from an application's host:"), Run("check", "--from", "HOST").conditional
                why = tr("So it is not known whether applications can connect.")
            if meant == "unknown":
                why = tr(
                    "Redkeep cannot tell the address from which this computer connects, and whether allow_from "
                    "admits it. {why}",
                    why=why,
                )
            yield FindingDraft(
                str(owner or address),
                tr(
                    "{address} ({sources}), from {places}: {problem}",
                    address=address,
                    sources=_sources(announced) or tr_in("address", "announced"),
                    places=listed(map(vantage_text, vantage_names)),
                    problem=problem,
                ),
                fix,
                why=why,
                severity="warning" if meant == "unknown" else None,
                accepted=tr("allow_from does not admit this computer") if meant == "yes" else "",
                about=(address, owner or address),
                repairs=_REPAIRS,
            )


def _fix_if_blocked(checkup: Checkup, vantage: str, address: Address, visit: Visit) -> Fix:
    """A node of the deployment runs at this address, and packets get no answer. Otherwise empty."""
    node = checkup.at(address)
    if checkup.spec and node and node.live_view and visit.outcome in ("timeout", "unreachable"):
        return blocked_fix(checkup, vantage, address, node)
    return ""


def _address_fix(checkup: Checkup, address: Address, owner: Node | None, connects: bool, hangs: bool) -> Fix:
    open_port = tr("open port {port} of {host} to clients", port=address.port, host=address.host)
    if hangs:
        node = checkup.at(address)
        return (
            tr("check the server process (stopped, swapping, a full disk, one long command)"),
            cli(checkup, node, "PING")
            if node
            else Command(
                Run("status")
                if checkup.spec
                else f"redis-cli -h {shlex.quote(address.host)} -p {address.port} PING"
            ),
            tr("if it still hangs, promote a replica and then restart this server"),
        )
    if owner:
        only_port_differs = owner.address.host == address.host and owner.address.port != address.port
        if (
            only_port_differs
            and not checkup.spec
            and owner.setting("cluster-announce-port") == str(address.port)
        ):
            change = set_and_save(checkup, owner, "cluster-announce-port", str(owner.address.port))
            return tr("{open_port}, or announce the port that answers:", open_port=open_port), change
        return tr("{open_port}, or:", open_port=open_port), *_announce_fix(
            checkup, "announce-unroutable", owner
        )
    if connects:
        advice = tr(
            "check which server is at {address}, and where the expected server is now", address=address
        )
        return advice, explain_command("announce-unroutable")
    if real := _guess_real_address(checkup, address):
        return (
            tr(
                "the server runs (its bus link is up), and its bus port suggests that it listens on {real}. Open port "
                "{port} to clients, or check again with the real address to see the fix:",
                real=real,
                port=address.port,
            ),
            Run("check", *checkup.target.split(", "), str(real)),
        )
    if (node := checkup.at(address)) and node.live_view:
        return tr(
            "the server runs: {open_port} in the security group and the host's firewall, and check its setting bind",
            open_port=open_port,
        )
    # the address might be correct, but its host might be switched off
    return tr(
        "{advice}; if it runs, {open_port}", advice=start_advice(checkup, [address]), open_port=open_port
    )


def _guess_real_address(checkup: Checkup, announced: Address) -> Address | None:
    """Guesses a Cluster node's real address from its bus port, if that works but does not fit the announced port."""
    for _, view in () if checkup.spec else checkup.servers:
        for line in view.cluster.nodes if view.cluster else ():
            port = line.bus_port - BUS_OFFSET
            if line.address == announced and line.link_up and port > 0 and port != announced.port:
                return Address(announced.host, port)
    return None


def _problem_at_address(
    checkup: Checkup, address: Address, announced: list[AdvertisedAddress], visit: Visit
) -> str:
    """Returns why clients cannot use the address, or "". ``visit`` is the result of one connection to the address."""
    if visit.outcome == "untried":
        return ""
    if not visit.connects:
        return visit.detail or visit.outcome
    if visit.silent:
        return tr("it {state}", state=SILENT)
    if visit.ping.startswith("DENIED"):
        return tr("protected mode refuses remote clients")
    node = checkup.by_id(visit.run_id)
    if node is None or node.live_view is None:  # the server there is none of the known nodes
        if visit.run_id and (owners := _expected_nodes(checkup, announced)):
            return tr(
                "another server answers there (run ID {run_id}), not {owners}",
                run_id=visit.run_id[:12],
                owners=listed(owners),
            )
        default_visit = checkup.visits.get(address)
        if visit.login == "refused" and default_visit and default_visit.login == "ok":
            return tr(
                "another server answers there: it refuses the password ({reply})", reply=visit.login_detail
            )
        return ""
    run_id, sentinel_id = node.live_view.run_id, node.details.sentinel_id
    expected = {a.identity for a in announced if a.identity}
    # before 6.2, a Sentinel does not report its own ID
    id_unknown = node.role == "sentinel" and not sentinel_id and all(a.sentinel for a in announced)
    if (
        not expected
        or id_unknown
        or _has_just_restarted(checkup, node, announced)
        or expected & {run_id, sentinel_id, node.cluster.my_id if node.cluster else ""}
    ):
        return ""
    return tr(
        "another server answers there (run ID {run_id}, {role}), not {expected}",
        run_id=run_id[:12],
        role=tr(node.live_view.role),
        expected=listed(expected),
    )


def _has_just_restarted(checkup: Checkup, node: Node, announced: list[AdvertisedAddress]) -> bool:
    """A server gets a new run ID at each start, and a Sentinel asks for it only every ten seconds."""
    is_young = 0 <= number(node.info.get("uptime_in_seconds"), -1) <= 15
    has_run_id = node.role != "sentinel" and not node.cluster
    return is_young and has_run_id and not _expected_nodes(checkup, announced)


@rule("announce-differs", "warning", needs=("cluster",))
def announce_differs(checkup: Checkup) -> Iterator[FindingDraft]:
    yield from _cluster_address_conflicts(checkup)
    for node, view in checkup.replicas:
        configured = node.setting("replica-announce-ip") or node.setting("slave-announce-ip")
        primary = checkup.primary_of(node)
        if view.cluster or not configured or primary is None or primary.live_view is None or not view.link_up:
            continue
        port = number(node.setting("replica-announce-port")) or node.address.port
        listed_there = [line.address for line in primary.live_view.replicas]
        if Address(configured, port) not in listed_there:
            fix: Fix = tr("make it reconnect:"), cli(checkup, node, "CLIENT", "KILL", "TYPE", "master")
            if (login := replication_login(node)) and why_login_refused(primary, login):
                fix = tr(
                    "fix replication-auth first: after a disconnect, this replica could not authenticate again"
                )
            yield FindingDraft(
                node.name,
                tr(
                    "replica-announce-ip is {configured}, but {primary} lists {addresses} (INFO replication)",
                    configured=configured,
                    primary=primary.name,
                    addresses=listed(listed_there) or tr("no address"),
                ),
                fix,
                why=tr(
                    "The setting has no effect before the next connection to the primary. Until then, Sentinels and clients "
                    "get the old address."
                ),
                repairs=[repair_replicas],
            )
    for node, _ in checkup.servers:
        if announcing := announcing_peers(checkup, node):
            yield FindingDraft(
                node.name,
                tr(
                    "replica-announce-ip is empty here, but set on {nodes} (CONFIG GET)",
                    nodes=listed(announcing),
                ),
                _announce_fix(checkup, "announce-differs", node),
                why=tr(
                    "As a replica, this server is listed under its NAT address, which can change in a failover. Then "
                    "clients and Sentinels are sent to a wrong address."
                ),
                repairs=[repair_replicas],
            )


#: Since 8.1, Valkey can show clients an address that differs from its Cluster bus address.
_CLIENT_ADDRESSES = ("cluster-announce-client-ipv4", "cluster-announce-client-ipv6")


def _cluster_address_conflicts(checkup: Checkup) -> Iterator[FindingDraft]:
    lines = [a for a in advertised_addresses(checkup) if a.source == "CLUSTER NODES" and a.address.host]
    servers_with_id = Counter(view.cluster.my_id for _, view in checkup.servers if view.cluster)
    for node_id, announced in by_key((a.identity, a) for a in lines).items():
        if servers_with_id[node_id] > 1:
            continue  # the rule foreign-node reports this
        owner = checkup.by_id(node_id)
        addresses = by_key((a.address, a) for a in announced)
        setting_note = ""
        if owner and (configured := owner.setting("cluster-announce-ip")):
            expected = {configured, *map(owner.setting, _CLIENT_ADDRESSES)}
            if any(address.host not in expected for address in addresses):
                setting_note = tr("; cluster-announce-ip is {configured}", configured=configured)
        if len(addresses) < 2 and not setting_note:
            continue
        evidence = "; ".join(
            tr(
                "{address} by {nodes}",
                address=address,
                nodes=listed([n for a in each for n in a.advertisers]),
            )
            for address, each in addresses.items()
        )
        yield FindingDraft(
            str(owner or node_id),
            tr("{evidence} (CLUSTER NODES){note}", evidence=evidence, note=setting_note),
            (
                tr(
                    "nodes with an old address cannot reach this node: open its bus port to them. If a node has several "
                    "addresses, announce one that all others reach"
                ),
                explain_command("announce-differs"),
            ),
            about=(*addresses, *([owner] if owner else [])),
            why=tr(
                "Nodes have different addresses for this node, and send clients there. Nodes with a wrong address do not "
                "notice if it fails or comes back."
            ),
        )


@rule("announce-shared", "error", needs=("cluster", "sentinel"))
def announce_shared(checkup: Checkup) -> Iterator[FindingDraft]:
    fix: Fix = tr(
        "give each node its own address and port: cluster-announce-ip and -port, replica-announce-ip and -port, or "
        "sentinel announce-ip and announce-port, as the NAT or the containers publish them"
    )
    if checkup.spec:
        fix = _announce_fix(checkup, "announce-shared", None)
    owners = by_key((a.address, n.name) for a in live_addresses(checkup) if (n := checkup.by_id(a.identity)))
    shared = [address for address, names in owners.items() if len(set(names)) > 1]
    for address in shared:
        yield FindingDraft(
            listed(owners[address]), tr("{address}: advertised for each of these nodes", address=address), fix
        )
    for node, view in checkup.servers:
        for address, count in Counter(line.address for line in view.replicas).items():
            if count > 1 and address not in shared:
                evidence = tr(
                    "{address}: INFO replication of {node} lists it twice", address=address, node=node
                )
                yield FindingDraft(tr("{count} replicas of {node}", count=count, node=node), evidence, fix)
