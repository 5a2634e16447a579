"""Finds the changes in a plan after which applications fail unless their configuration changes too."""

from __future__ import annotations

from collections.abc import Collection, Iterator

from redkeep.messages import tr
from redkeep.model.plan import Plan
from redkeep.model.topology import Address, Observed
from redkeep.planning.accountrights import account_changes
from redkeep.planning.desired import Desired, DesiredNode
from redkeep.planning.endpoint import proxy_changes
from redkeep.planning.hostfiles.acl import APP, needs_no_password, revoked_rights
from redkeep.planning.hostfiles.redisconf import event_flags
from redkeep.planning.identity import recorded_addresses
from redkeep.planning.switchover import is_primary
from redkeep.planning.takeover import application_notes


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
        *(line for old, new in switchovers for line in change_of_primary(desired, old, new)),
        *_all_seeds_removed(desired, observed),
        *_lost_rights(desired, observed, plan, rotating),
        *account_changes(desired, observed, rotating),
        *_lost_settings(desired, observed),
        *proxy_changes(desired, observed),
    ]
    return tuple(dict.fromkeys(changes))


def change_of_primary(desired: Desired, former: str, primary: str) -> tuple[str, ...]:
    """Returns a note about a new primary, but only in standalone mode, where applications use the primary's address."""
    if desired.spec.mode != "standalone" or desired.spec.endpoint:
        return ()
    return (
        tr(
            "applications must write to {address} ({primary}), not to {former}",
            address=_client_address(desired.node(primary)),
            primary=primary,
            former=former,
        ),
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


def new_seeds_note(desired: Desired, observed: Observed) -> str:
    """Returns a note if the only seeds that applications can know and that stay are on one host, and others join."""
    seeds = desired.sentinels if desired.spec.mode == "sentinel" else desired.servers
    known_hosts = {n.host for n in seeds if n.name in observed.views}
    if desired.spec.mode == "standalone" or len(known_hosts) != 1 or {n.host for n in seeds} == known_hosts:
        return ""
    return tr(
        "applications keep working, but they find the deployment only through {host}. After this "
        "change, give them the addresses of the other hosts too: redkeep url",
        host=min(known_hosts),
    )


def _lost_rights(
    desired: Desired, observed: Observed, plan: Plan, rotating: Collection[str]
) -> Iterator[str]:
    """Yields a note for the passwords and permissions that the applications' Redis user loses."""
    nodes_with_new_users = {s.node for s in plan if s.action == "set-users"}
    for node in desired.servers:
        view = observed.views.get(node.name)
        if view is None or node.name not in nodes_with_new_users or not is_primary(observed, node):
            continue
        revoked = revoked_rights(APP, node.acl, view.acl, view.engine)
        passwords = {word for word in revoked if word.startswith("#")}
        if "nopass" in revoked:
            yield tr("applications must send the password: redkeep url --reveal")
        elif passwords and needs_no_password(APP, node.acl):
            yield tr("applications must not send a password any more")
        elif passwords and "app" not in rotating:
            yield tr("a current password will be refused. Show the valid password: redkeep url --reveal")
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
