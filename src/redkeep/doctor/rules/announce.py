"""Rules on announced addresses: whether clients and other nodes can use them."""

from __future__ import annotations

import shlex
from collections import Counter, defaultdict
from collections.abc import Iterable, Iterator

from redkeep.doctor.rulehelpers.addresses import announcing_peers, reachable_address, serves_remote
from redkeep.doctor.rulehelpers.commands import cli, explain_command, set_and_save
from redkeep.doctor.rulehelpers.logins import login_of, refusal
from redkeep.doctor.rulehelpers.registry import Fix, Issue, rule
from redkeep.doctor.rulehelpers.startadvice import start_advice
from redkeep.model.checkup import SILENT, Checkup, Node, Visit, number
from redkeep.model.finding import Command, by_key, listed
from redkeep.model.topology import Address
from redkeep.planning.analysis.advertised import AdvertisedAddress, advertised_addresses, live_addresses
from redkeep.planning.analysis.trust import is_loopback
from redkeep.planning.placing.probes import HERE, THE_HOSTS


def _sources(announced: Iterable[AdvertisedAddress]) -> str:
    """``CLUSTER SLOTS of a, b; INFO replication of c``"""
    by_source = by_key(
        (advertised.source, node.name) for advertised in announced for node in advertised.advertisers
    )
    return "; ".join(f"{source} of {listed(names)}" for source, names in by_source.items())


def _owner(checkup: Checkup, announced: list[AdvertisedAddress]) -> Node | None:
    return next((n for h in announced if h.identity and (n := checkup.by_id(h.identity))), None)


@rule("announce-loopback", "error", needs=("cluster", "sentinel"))
def announce_loopback(checkup: Checkup) -> Iterator[Issue]:
    if not serves_remote(checkup):
        return
    loopback = [
        h for h in advertised_addresses(checkup) if is_loopback(h.address.host) and h.audience != "servers"
    ]
    for address, announced in by_key((h.address, h) for h in loopback).items():
        owner = _owner(checkup, announced)
        yield Issue(
            owner.name if owner else str(address),
            f"{address} is advertised ({_sources(announced)})",
            announce_fix(checkup, "announce-loopback", owner),
        )


@rule("announce-unroutable", "error", needs=("vantage", "cluster", "sentinel"))
def announce_unroutable(checkup: Checkup) -> Iterator[Issue]:
    grouped = by_key((h.address, h) for h in live_addresses(checkup) if h.audience == "clients")
    for node in checkup.nodes if checkup.spec else ():
        grouped.setdefault(node.address, [])
    limited = bool(checkup.spec and checkup.spec.allow_from)
    for address, announced in grouped.items():
        problems = by_key(
            ((problem, visit.connects), name)
            for name, vantage in checkup.vantages.items()
            if (visit := vantage.visits.get(address))
            and (problem := _address_problem(checkup, address, announced, visit))
        )
        for (problem, connects), places in problems.items():
            owner = _owner(checkup, announced)
            # Docker's networks (default-address-pools); clouds use other parts of 172.16.0.0/12
            docker = any(address.host.startswith(f"172.{part}.") for part in range(17, 29))
            inside = ": it exists only inside Docker on that host" if docker else ""
            accepted = ""
            if limited and not connects:
                accepted = "allow_from limits who may connect, and may exclude this computer"
            yield Issue(
                owner.name if owner else str(address),
                f"{address} ({_sources(announced) or 'announced'}), from {listed(places)}: {problem}",
                _address_fix(checkup, address, owner, connects, SILENT in problem),
                accepted=accepted,
                about=(address, *([owner] if owner else [])),
                why=f"Clients get this address and cannot use it{inside}. They hang or fail when they need this server.",
            )


def _address_fix(checkup: Checkup, address: Address, owner: Node | None, connects: bool, hangs: bool) -> Fix:
    if hangs:
        return _hang_fix(checkup, address)
    if owner is None or owner.live_view is None:
        if not connects and (real := _real_address(checkup, address)):
            return (
                f"the server runs (its bus link is up), and its bus port suggests that it listens on {real}. Open port "
                f"{address.port} to clients, or name the real address to get the fix:",
                Command(shlex.join(["redkeep", "check", *checkup.target.split(", "), str(real)])),
            )
        if not connects:  # the host may only be off, with a correct address
            return f"{start_advice(checkup, [address])}; if it runs, open port {address.port} of {address.host} to clients"
        return f"check which server is at {address}, and where the expected server is now", explain_command(
            "announce-unroutable"
        )
    only_port = owner.address.host == address.host and owner.address.port != address.port
    if only_port and not checkup.spec and owner.setting("cluster-announce-port") == str(address.port):
        return (
            f"open port {address.port} of {address.host} to clients, or announce the port that answers:",
            set_and_save(checkup, owner, "cluster-announce-port", str(owner.address.port)),
        )
    return (
        f"open port {address.port} of {address.host} to clients, or:",
        *announce_fix(checkup, "announce-unroutable", owner),
    )


#: The default distance between a server's port and its bus port.
_BUS_OFFSET = 10_000


def _real_address(checkup: Checkup, announced: Address) -> Address | None:
    """Guesses the address of a Cluster node that its peers reach, if its bus port does not match the announced port."""
    for _, view in () if checkup.spec else checkup.servers:
        for line in view.cluster.nodes if view.cluster else ():
            port = line.bus_port - _BUS_OFFSET
            if line.address == announced and line.link_up and 0 < port != announced.port:
                return Address(announced.host, port)
    return None


def _hang_fix(checkup: Checkup, address: Address) -> Fix:
    node = checkup.at(address)
    return (
        "check the server process (stopped, swapping, a full disk, one long command)",
        cli(checkup, node, "PING")
        if node
        else Command(f"redis-cli -h {address.host} -p {address.port} PING"),
        "if it still hangs, promote a replica and then restart this server",
    )


def _address_problem(
    checkup: Checkup, address: Address, announced: list[AdvertisedAddress], visit: Visit
) -> str:
    if visit.outcome == "untried":
        return ""
    if not visit.connects:
        return visit.detail or visit.outcome
    if visit.silent:
        return f"it {SILENT}"
    if visit.ping.startswith("DENIED"):
        return "protected mode refuses remote clients"
    answering = checkup.by_id(visit.run_id) if visit.run_id else None
    if answering is None or answering.live_view is None:
        return _unknown_server(checkup, address, announced, visit)
    view = answering.live_view
    ids = {view.run_id, answering.details.sentinel_id, view.cluster.my_id if view.cluster else ""}
    expected = {h.identity for h in announced if h.identity}
    # before 6.2, a Sentinel does not report its own ID
    id_unknown = (
        view.role == "sentinel" and not answering.details.sentinel_id and all(h.sentinel for h in announced)
    )
    if not expected or expected & ids or id_unknown:
        return ""
    return f"another server answers there (run ID {view.run_id[:12]}, {view.role}), not {listed(expected)}"


def _unknown_server(
    checkup: Checkup, address: Address, announced: list[AdvertisedAddress], visit: Visit
) -> str:
    """Returns evidence that an unknown server answers at the address; empty if it may be the expected server."""
    owners = [n for h in announced if h.identity and (n := checkup.by_id(h.identity))]
    if visit.run_id and owners:
        return f"another server answers there (run ID {visit.run_id[:12]}), not {listed(owners)}"
    usual = checkup.visits.get(address)
    if visit.login == "refused" and usual and usual.login == "ok":
        return f"another server answers there: it refuses the password ({visit.login_detail})"
    return ""


@rule("announce-differs", "warning", needs=("cluster",))
def announce_differs(checkup: Checkup) -> Iterator[Issue]:
    yield from _cluster_differs(checkup)
    for node, view in checkup.replicas:
        configured = node.setting("replica-announce-ip") or node.setting("slave-announce-ip")
        primary = checkup.primary_of(node)
        if view.cluster or not configured or primary is None or primary.live_view is None or not view.link_up:
            continue
        port = number(node.setting("replica-announce-port")) or node.address.port
        listed_there = [line.address for line in primary.live_view.replicas]
        if Address(configured, port) not in listed_there:
            fix: Fix = "make it reconnect:", cli(checkup, node, "CLIENT", "KILL", "TYPE", "master")
            if (login := login_of(node)) and refusal(primary, login):
                fix = "fix replication-auth first: after a disconnect, this replica could not authenticate again"
            yield Issue(
                node.name,
                f"replica-announce-ip is {configured}, but {primary.name} lists {listed(listed_there) or 'no address'} "
                "(INFO replication)",
                fix,
                why="The setting has no effect before the next connection to the primary. Until then, Sentinels and clients "
                "get the old address.",
            )
    yield from _unannounced(checkup)


def _unannounced(checkup: Checkup) -> Iterator[Issue]:
    for node, _ in checkup.servers:
        if announcing := announcing_peers(checkup, node):
            yield Issue(
                node.name,
                f"replica-announce-ip is empty here, but set on {listed(announcing)} (CONFIG GET)",
                announce_fix(checkup, "announce-differs", node),
                why="As a replica, this server is listed under its NAT address, which can change in a "
                "failover. Then clients "
                "and Sentinels are sent to a wrong address.",
            )


_CLIENT_ADDRESSES = ("cluster-announce-client-ipv4", "cluster-announce-client-ipv6")


def _cluster_differs(checkup: Checkup) -> Iterator[Issue]:
    reported: dict[str, dict[Address, list[str]]] = defaultdict(lambda: defaultdict(list))
    for advertised in advertised_addresses(checkup):
        if advertised.source == "CLUSTER NODES" and advertised.address.host:
            reported[advertised.identity][advertised.address] += [
                node.name for node in advertised.advertisers
            ]
    for node_id, addresses in reported.items():
        owner = checkup.by_id(node_id)
        if sum(v.cluster is not None and v.cluster.my_id == node_id for _, v in checkup.servers) > 1:
            continue  # two servers with one node ID: see foreign-node
        configured = (owner.setting("cluster-announce-ip") if owner else "") or ""
        # Valkey may show clients a separate address (cluster-announce-client-ipv4, since 8.1).
        expected = {configured, *(owner.setting(s) for s in _CLIENT_ADDRESSES)} if owner else {configured}
        others = [a for a in addresses if configured and a.host not in expected]
        if len(addresses) < 2 and not others:
            continue
        evidence = "; ".join(f"{address} by {listed(names)}" for address, names in addresses.items())
        wanted = f"; cluster-announce-ip is {configured}" if others else ""
        yield Issue(
            owner.name if owner else node_id,
            f"{evidence} (CLUSTER NODES){wanted}",
            (
                "nodes with an old address cannot reach this node: open its bus port to them. If a node has several "
                "addresses, announce one that all others reach",
                explain_command("announce-differs"),
            ),
            about=(*addresses, *([owner] if owner else [])),
            why="Nodes have different addresses for this node, and send clients there. Nodes with a wrong address do not "
            "notice if it fails or comes back.",
        )


@rule("announce-shared", "error", needs=("cluster", "sentinel"))
def announce_shared(checkup: Checkup) -> Iterator[Issue]:
    owners: dict[Address, dict[str, None]] = defaultdict(dict)
    for advertised in live_addresses(checkup):
        owner = checkup.by_id(advertised.identity) if advertised.identity else None
        if owner is not None:
            owners[advertised.address][owner.name] = None
    for address, names in owners.items():
        if len(names) > 1:
            yield _shared(address, listed(names), "advertised for each of these nodes")
    for node, view in checkup.servers:
        for address, count in Counter(line.address for line in view.replicas).items():
            if count > 1 and len(owners[address]) < 2:
                yield _shared(
                    address,
                    f"{count} replicas of {node.name}",
                    f"INFO replication of {node.name} lists it twice",
                )


def _shared(address: Address, subject: str, evidence: str) -> Issue:
    return Issue(
        subject,
        f"{address}: {evidence}",
        "give each node its own address and port: cluster-announce-ip and -port, replica-announce-ip and -port, or "
        "sentinel announce-ip and announce-port, as the NAT or the containers publish them",
    )


def announce_fix(checkup: Checkup, rule: str, owner: Node | None) -> tuple[str, ...]:
    """Returns the fix for a wrong announced address. Peers may depend on the old address, so ``check --fix`` changes
    one node at a time, and reverts the change if they lose contact.
    """
    if checkup.spec is not None:
        return "check private: and public: in the deployment file, then:", Command("redkeep apply")
    if owner is not None and reachable_address(checkup, owner):
        return "announce a different address. The change is reverted if its peers lose contact:", fix_command(
            checkup
        )
    return (
        "to fix this automatically, run redkeep check with the address that clients should use. By hand:"
    ), explain_command(rule)


def fix_command(checkup: Checkup) -> Command:
    """Returns the ``redkeep check --fix`` command for this deployment."""
    places = [f"--from {shlex.quote(name)}" for name in checkup.by_vantage if name not in (HERE, THE_HOSTS)]
    return Command(
        " ".join(["redkeep check", *map(shlex.quote, checkup.target.split(", ")), *places, "--fix"])
    )
