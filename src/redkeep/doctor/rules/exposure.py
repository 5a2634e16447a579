"""Rules on ports that are open to the internet.

Ports are tested from each *vantage point*: the operator's computer, or a host given with ``--from``.
A *visit* is the result of one such test.
"""

from __future__ import annotations

from collections.abc import Iterator

from redkeep.doctor.registry import FindingDraft, rule
from redkeep.doctor.rulehelpers.addresses import (
    address_suffix,
    listens_on_all_addresses,
    public_ports,
    vantage_text,
)
from redkeep.doctor.rulehelpers.admission import is_own_host
from redkeep.doctor.rulehelpers.commands import set_and_save
from redkeep.doctor.rulehelpers.containerfixes import definition_of, recreation_advice
from redkeep.doctor.rulehelpers.logins import acl_users, protected_mode_would_lock_out
from redkeep.doctor.rulehelpers.tlssessions import caching_opens_bus, closed_bus_fix
from redkeep.messages import tr
from redkeep.messages.lists import listed
from redkeep.model.advice import Run
from redkeep.model.containers.container import Container
from redkeep.model.doctor.checkup import Checkup, Node
from redkeep.model.grouping import by_key
from redkeep.model.network.privateranges import is_public
from redkeep.model.topology import Address


@rule("protected-mode-off", "warning", needs=("config",))
def protected_mode_off(checkup: Checkup) -> Iterator[FindingDraft]:
    for node, _ in checkup.servers:
        if node.setting("protected-mode") != "no" or protected_mode_would_lock_out(node):
            continue
        visit, facts = checkup.visit(node), checkup.facts_of(node)
        default_user = acl_users(node).get("default")
        passwordless = default_user.nopass if default_user else node.setting("requirepass") == ""
        fix = set_and_save(checkup, node, "protected-mode", "yes")
        if visit and visit.ping:  # a reply to this check is better evidence than the settings
            passwordless = visit.allows_anonymous
        if passwordless:
            if checkup.spec is None:
                fix = tr(
                    "set a password first (see no-password), then check again. Without a password, protected mode "
                    "refuses every remote client"
                )
            yield FindingDraft(node.name, tr("protected-mode no (CONFIG GET), and no password is set"), fix)
        elif node.container and node.container.network_mode != "host" and not public_ports(checkup, node):
            continue
        elif listens_on_all_addresses(node) and any(
            map(is_public, (checkup.ip_of(node), *(facts.addresses if facts else ())))
        ):
            bind = node.setting("bind") or tr("(all)")
            evidence = tr(
                "protected-mode no (CONFIG GET), bind {bind}, and the host has a public address", bind=bind
            )
            password_confirmed = bool(visit and visit.ping)
            yield FindingDraft(node.name, evidence, fix, safe=password_confirmed)


@rule("bus-exposed", "error", needs=("vantage", "cluster"))
def bus_exposed(checkup: Checkup) -> Iterator[FindingDraft]:
    vantages = by_key(
        (address, name)
        for name, vantage in checkup.vantages.items()
        for address, visit in vantage.buses.items()
        if visit.connects and not visit.tls and not is_own_host(checkup, name, address)
    )
    for address, vantage_names in vantages.items():
        yield FindingDraft(
            str(address),
            tr(
                "the Cluster bus is reachable from {places}, without TLS",
                places=listed(map(vantage_text, vantage_names)),
            ),
            (
                tr(
                    "close port {port} to all but the hosts in the security group. To restore the hosts' own filter:",
                    port=address.port,
                ),
                Run("apply"),
            )
            if checkup.spec
            else tr(
                "let only the nodes of the Cluster reach port {port} (security group), or encrypt the bus: "
                "{explain}",
                port=address.port,
                explain=Run("explain", "bus-exposed"),
            ),
        )


@rule("bus-resumes-sessions", "error", needs=("config", "cluster"))
def bus_resumes_sessions(checkup: Checkup) -> Iterator[FindingDraft]:
    """Both ports share one session cache, and a resumed session skips the request for a certificate."""
    nodes = [
        n for n, _ in checkup.servers if caching_opens_bus(n) and n.setting("tls-session-caching") == "yes"
    ]
    optional = any(node.setting("tls-auth-clients") == "optional" for node in nodes)
    if nodes:
        yield FindingDraft(
            listed(node.name for node in nodes),
            tr(
                "the Cluster bus admits a client without certificate or password: tls-session-caching is yes, and "
                "tls-auth-clients is not (CONFIG GET)"
            ),
            closed_bus_fix(checkup, nodes),
            about=[node.name for node in nodes],
            safe=not (checkup.spec or optional),
        )


@rule("public-exposure", "warning", needs=("vantage",))
def public_exposure(checkup: Checkup) -> Iterator[FindingDraft]:
    for node in checkup.nodes:
        visit = checkup.visit(node)
        if node.container and (ports := public_ports(checkup, node)) and not (visit and visit.tls):
            yield _published_port(node, node.container, ports[0])
            continue
        if checkup.entered:  # a host reaches its own public address, whatever its firewall does
            continue
        visits = {name: v.visits.get(node.address) for name, v in checkup.vantages.items()}
        vantage_names = [name for name, visit in visits.items() if visit and visit.connects and not visit.tls]
        if vantage_names and any(
            is_public(visit.ip or node.address.host) for visit in visits.values() if visit
        ):
            yield FindingDraft(
                node.name,
                tr(
                    "is reachable from {places} without TLS{address}",
                    places=listed(map(vantage_text, vantage_names)),
                    address=address_suffix(node),
                ),
                _allow_from_advice()
                if checkup.spec
                else tr(
                    "let only known clients reach this port (security group, allow_from), and switch TLS on (tls-port, "
                    "tls-cert-file, tls-key-file, tls-ca-cert-file)"
                ),
            )


def _published_port(node: Node, container: Container, port: Address) -> FindingDraft:
    evidence = tr(
        "its container publishes {port} without TLS, and its host has a public address. Such a port bypasses ufw and "
        "firewalld, so only a security group can close it",
        port=port,
    )
    fix = tr(
        "remove that port from {where}: the containers of its networks do not need it. For programs on its host, publish "
        "`{port}`; for other hosts, use a private address in place of 127.0.0.1",
        where=definition_of(container),
        port=f"127.0.0.1:{port.port}:{container.port}",
    )
    return FindingDraft(node.name, evidence, fix + recreation_advice(node))


def _allow_from_advice() -> str:
    return tr(
        "write the addresses of your applications under `allow_from` in the deployment file, then run {apply}",
        apply=Run("apply"),
    )
