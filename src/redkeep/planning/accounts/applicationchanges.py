"""Finds the changes in a plan after which applications fail unless their configuration changes too."""

from __future__ import annotations

from collections.abc import Collection, Iterator
from contextlib import suppress
from ipaddress import ip_address, ip_network

from redkeep.messages import tr
from redkeep.messages.lists import listed
from redkeep.model.advice import Run
from redkeep.model.engine.commands import commands_in
from redkeep.model.network.privateranges import is_loopback
from redkeep.model.plan import Plan
from redkeep.model.topology import Address, Observed
from redkeep.planning.accounts.rights import account_changes
from redkeep.planning.desired import Desired, DesiredNode
from redkeep.planning.edits.limits import Clients
from redkeep.planning.endpoint.proxies import proxy_changes
from redkeep.planning.failover.switchover import is_primary
from redkeep.planning.growth.tls import tls_changes
from redkeep.planning.growth.tocluster import conversion_changes
from redkeep.planning.hostfiles.acl import APP, needs_no_password
from redkeep.planning.hostfiles.aclchanges import revoked_rights
from redkeep.planning.hostfiles.redisconf import event_flags
from redkeep.planning.identity import gains_sentinels, recorded_addresses
from redkeep.planning.placement.removal import switchover_candidates
from redkeep.planning.replication.replicas import current_primary
from redkeep.planning.takeover.plan import application_notes


def application_changes(
    desired: Desired, observed: Observed, plan: Plan, *, rotating: Collection[str] = ()
) -> tuple[str, ...]:
    """Returns a line for each change that affects applications.

    ``rotating`` has the names of the passwords, such as ``app``, whose change the user has already approved.
    """
    switchovers = [(s.args["from"], s.args["to"]) for s in plan if s.action == "switchover"]
    changes = [
        *application_notes(desired, observed),
        *_changed_addresses(desired, observed),
        *_changed_mode(desired, observed, switches=bool(switchovers)),
        *tls_changes(desired),
        *conversion_changes(desired, observed),
        *(line for old, new in switchovers for line in change_of_primary(desired, old, new)),
        *(tuple(_all_seeds_removed(desired, observed)) or _seeds_moved(desired, observed)),
        *_lost_rights(desired, observed, plan, rotating),
        *account_changes(desired, observed, rotating),
        *_lost_settings(desired, observed),
        *proxy_changes(desired, observed),
    ]
    return tuple(dict.fromkeys(changes))


def change_of_primary(desired: Desired, former: str, primary: str) -> tuple[str, ...]:
    """Returns a note about a new primary, where applications use its address: standalone, or a Cluster of one shard."""
    if desired.spec.mode == "sentinel" or desired.spec.shards > 1 or desired.spec.endpoint:
        return ()
    return (
        tr(
            "applications must write to {address} ({primary}), not to {former}",
            address=_client_address(desired.node(primary)),
            primary=primary,
            former=former,
        ),
    )


def one_address_note(desired: Desired, observed: Observed) -> str:
    if not gains_sentinels(desired.spec, observed.hosts) or desired.spec.endpoint:
        return ""
    return tr(
        "an application with one address cannot write after the first failover or switchover. Before that, "
        "add `endpoint:` to the file, or give it the Sentinels: {url}",
        url=Run("url"),
    )


def _changed_mode(desired: Desired, observed: Observed, *, switches: bool) -> Iterator[str]:
    if switches and (note := one_address_note(desired, observed)):
        yield note
    if not desired.sentinels and any(n.sentinel and n.name in observed.views for n in desired.leaving):
        endpoint = desired.spec.endpoint
        primary = current_primary(desired, observed)
        if desired.spec.mode != "cluster":
            primary = next(iter(switchover_candidates(desired, observed).values()), primary)
        yield tr(
            "the Sentinels stop, and failovers with them: applications that ask them must use {address} instead",
            address=endpoint.address if endpoint else _client_address(primary),
        )


def _client_address(node: DesiredNode) -> Address:
    return Address(node.network.for_clients, node.port)


def _changed_addresses(desired: Desired, observed: Observed) -> Iterator[str]:
    """Yields a note for each node that clients will reach at another address.

    The old address is the one that Redkeep recorded on the hosts, so a manual change on a server is ignored.
    """
    recorded = recorded_addresses(observed.hosts)
    for node in desired.nodes:
        if (view := observed.views.get(node.name)) is None:
            continue
        settings = ("cluster-announce-client-ipv4", "cluster-announce-client-ipv6")
        before = next((view.config[n] for n in settings if view.config.get(n)), recorded.get(node.host))
        if before and before != _client_address(node).host:
            yield tr(
                "{node} is now at {address}, no longer at {before}",
                node=node.name,
                address=_client_address(node),
                before=Address(before, node.port),
            )


def _all_seeds_removed(desired: Desired, observed: Observed) -> Iterator[str]:
    """Yields a note if the plan removes all seeds: the Sentinels or Cluster nodes that applications contact first."""
    if desired.spec.mode == "standalone":
        return  # see change_of_primary
    seeds_are_sentinels = desired.spec.mode == "sentinel"
    staying = desired.sentinels if seeds_are_sentinels else desired.servers
    leaving = [n for n in desired.leaving if n.sentinel == seeds_are_sentinels and observed.views.get(n.name)]
    if leaving and not any(observed.views.get(n.name) for n in staying):
        addresses = ", ".join(str(_client_address(n)) for n in staying)
        if seeds_are_sentinels:
            text = tr("every Sentinel that applications connect to is removed. New addresses: {addresses}")
        else:
            text = tr(
                "every Cluster node that applications connect to is removed. New addresses: {addresses}"
            )
        yield text.format(addresses=addresses)


def _seeds_moved(desired: Desired, observed: Observed) -> Iterator[str]:
    """Yields a note if seeds move to added hosts. Unlike a removal, the edit does not show that addresses go away."""
    leaves_its_host = any(node.host in desired.spec.zones for node in _leaving_seeds(desired, observed))
    known_hosts = {node.host for node in desired.all_nodes if node.name in observed.views}
    if (
        desired.spec.mode != "standalone"
        and leaves_its_host
        and any(node.host not in known_hosts for node in desired.nodes)
    ):
        yield lost_seeds_note(desired, observed)


def _leaving_seeds(desired: Desired, observed: Observed) -> list[DesiredNode]:
    return [
        n
        for n in desired.leaving
        if n.sentinel == (desired.spec.mode == "sentinel") and n.name in observed.views
    ]


def lost_seeds_note(desired: Desired, observed: Observed) -> str:
    seeds = desired.sentinels if desired.spec.mode == "sentinel" else desired.servers
    staying, leaving = [n for n in seeds if n.name in observed.views], _leaving_seeds(desired, observed)
    if not (staying and leaving):
        return ""
    return tr(
        "these addresses go away: {leaving}. An application can connect afterwards only if it has one of: {staying}",
        leaving=", ".join(str(_client_address(node)) for node in leaving),
        staying=listed((_client_address(node) for node in staying), 6),
    )


def locked_out_clients(desired: Desired, observed: Observed, clients: Clients) -> Iterator[str]:
    """Yields a note on the connected applications that ``allow_from`` or ``unixsocket`` no longer lets in."""
    networks = [ip_network(network) for network in desired.spec.allow_from]
    own = {address for facts in observed.facts.values() for address in facts.addresses}
    own |= {address for host in desired.spec.hosts for address in (host.private, host.public) if address}
    addresses = set()
    for name, connected in clients.items():
        for client in connected:
            address = client["addr"].rpartition(":")[0].strip("[]")
            if "U" in client["flags"]:
                if not desired.node(name).settings["unixsocket"]:
                    yield tr("clients use the Unix socket of {node}, which goes away", node=name)
            elif networks and address not in own and not is_loopback(address):
                with suppress(ValueError):  # the server has lost the connection
                    if not any(ip_address(address) in network for network in networks):
                        addresses.add(address)
    if addresses:
        yield tr(
            "clients at {addresses} are connected, and allow_from locks them out",
            addresses=listed(sorted(addresses)),
        )


def new_seeds_note(desired: Desired, observed: Observed) -> str:
    """Returns a note if the only seeds that applications can know and that stay are on one host, and others join."""
    seeds = desired.sentinels if desired.spec.mode == "sentinel" else desired.servers
    known_hosts = {n.host for n in seeds if n.name in observed.views}
    if desired.spec.mode == "standalone" or len(known_hosts) != 1 or {n.host for n in seeds} == known_hosts:
        return ""
    return tr(
        "applications find the deployment only through {host}. After this change, give them the addresses of the "
        "other hosts too: {url}",
        host=min(known_hosts),
        url=Run("url"),
    )


def _lost_rights(
    desired: Desired, observed: Observed, plan: Plan, rotating: Collection[str]
) -> Iterator[str]:
    """Yields a note for the passwords and permissions that the applications' Redis user loses."""
    nodes_with_new_users = {s.node for s in plan if s.action == "set-users"}
    for node in desired.servers:
        view = observed.views.get(node.name)
        facts = observed.facts.get(node.host)
        if view and node.name in nodes_with_new_users and is_primary(observed, node):
            revoked = revoked_rights(APP, node.acl, view.acl, view.engine)
        elif facts and not any(n.name in observed.views for n in desired.all_servers):
            # No server runs, so the files tell. A restored host can have old passwords, which no application has.
            revoked = revoked_rights(APP, node.acl, facts.saved_users(node.paths.acl), node.engine)
            revoked &= frozenset().union(*map(commands_in, desired.spec.application.deny))
        else:
            continue
        passwords = {word for word in revoked if word.startswith("#")}
        if "nopass" in revoked:
            yield tr("applications must send the password: {url}", url=Run("url", "--reveal"))
        elif passwords and needs_no_password(APP, node.acl):
            yield tr("applications must not send a password any more")
        elif passwords and "app" not in rotating:
            yield tr(
                "a current password will be refused. Show the valid password: {url}",
                url=Run("url", "--reveal"),
            )
        if rights := sorted(revoked - passwords - {"nopass"}):
            yield tr(
                "the user {user} loses rights that it has on {node}: {rights}",
                user=APP,
                node=node.name,
                rights=" ".join(rights),
            )


def _lost_settings(desired: Desired, observed: Observed) -> Iterator[str]:
    """Yields notes on ports that close and keyspace events that stop. Usually these were enabled for an application."""
    for node in desired.servers:
        if (view := observed.views.get(node.name)) is None:
            continue
        port = view.config.get("port", "0")
        if port not in ("0", node.settings["port"]):
            yield tr("{node} closes port {port}", node=node.name, port=port)
        name = "notify-keyspace-events"
        before, after = view.config.get(name, ""), node.settings[name]
        if event_flags(before) - event_flags(after):
            yield tr(
                "{node} sends fewer keyspace events ({name} {before} -> {after})",
                node=node.name,
                name=name,
                before=before,
                after=after or tr("(empty)"),
            )
