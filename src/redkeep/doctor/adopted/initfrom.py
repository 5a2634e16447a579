"""``redkeep init --from``: generates a deployment file from running servers."""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import Collection, Sequence
from dataclasses import replace

from redkeep.doctor.adopted.filetext import mode_of, port_of, render
from redkeep.doctor.check import examine, raise_unreachable, without_wrong_guesses
from redkeep.doctor.rulehelpers.addresses import serves_other_hosts
from redkeep.doctor.rulehelpers.commands import tcp_address
from redkeep.errors import HostError, RefusedError, SpecError, UsageError
from redkeep.hosts.base import Host
from redkeep.hosts.facts.listening import listening
from redkeep.hosts.facts.socketaccess import socket_access
from redkeep.hosts.local import LocalHost
from redkeep.hosts.ssh.sessions import host_key_prompt
from redkeep.messages import joined, tr
from redkeep.model.advice import Run, for_each
from redkeep.model.deploymentfile.load import load
from redkeep.model.doctor.checkup import Checkup, Node
from redkeep.model.events import Approve, Emit, Note
from redkeep.model.grouping import by_key
from redkeep.model.migrate.advice import migrate_instead
from redkeep.model.network.privateranges import is_loopback, is_public
from redkeep.model.topology import Address
from redkeep.model.typed.targets import Access, Target
from redkeep.observe.containerfacts import container_name
from redkeep.observe.containerhosts import ContainerHosts
from redkeep.observe.vantages import HostSelection, VantagePoints, vantage_points
from redkeep.observe.waysin import choose_one
from redkeep.planning.hostfiles.layout import ROOT_BASE, deployment_of
from redkeep.planning.network.networks import LOOPBACK
from redkeep.planning.takeover.obstacles import (
    USES_TLS,
    has_no_port,
    obstacles,
    or_migrate,
    way_to_take_over,
)
from redkeep.planning.takeover.sockets import socket_path

_USUAL_NAME = "main"


async def generate_deployment_file(
    targets: Sequence[Target], access: Access, approve: Approve, name: str = "", taken: Collection[str] = ()
) -> tuple[str, str]:
    """Returns the file's text, and why the servers cannot be taken over (empty if nothing is known against it).

    Without a ``name``, chooses one that is neither ``taken`` nor in use on the hosts. Raises the errors of ``check``,
    or ``UsageError`` if no file can describe the servers.
    """
    async with vantage_points(HostSelection(to_examine=access.machines), host_key_prompt(approve)) as points:
        checkup = await _examine(targets, access, points)
        hosts = {
            n: LocalHost() if view.here else points.to_examine[view.login]
            for n, view in checkup.hosts.items()
        }
        nodes = [await _with_socket(node, hosts.get(node.host)) for node in checkup.nodes]
        is_taken = _USUAL_NAME in taken or any([await _has_deployment(host) for host in hosts.values()])
    checkup = _with_host_addresses(replace(checkup, nodes=tuple(nodes)))
    port = min(port_of(checkup, node) for node, _ in checkup.answering)
    sources = for_each("--from", targets or [checkup.answering[0][0].address])
    obstacle = _obstacle(checkup, Run("init", "--force", *sources, *(("--name", name) if name else ())))
    name = name or (f"{_USUAL_NAME}-{port}" if is_taken else _USUAL_NAME)
    text = render(checkup, name, can_take_over=not obstacle)
    try:
        load(text, "redkeep.yaml")
    except SpecError as error:
        raise UsageError(
            tr("a deployment file cannot describe these servers: {what}", what=error.what),
            where=checkup.target,
            next=error.next,
        ) from None
    return text, obstacle


async def only_container(logins: Sequence[str], approve: Approve, emit: Emit) -> list[str]:
    """For --ssh alone: lists the hosts' containers, and returns the URL of one that is their only server."""
    async with vantage_points(HostSelection(to_examine=logins), host_key_prompt(approve)) as points:
        for error in points.errors.values():
            raise error
        listing = await ContainerHosts.read(points, points.to_examine)
        routes = [route for each in listing.routes.values() for route in each]
        found = await asyncio.gather(*map(listening, points.to_examine.values())) if routes else []
    urls = [str(route.name) for route in routes]
    # A server with a port on the host gets a file that describes it, also if that port leads into a container.
    if any(each.ports or each.sockets for each in found):
        for url in (str(route.name) for route in routes if route.container and not route.container.published):
            emit(
                Note(
                    tr(
                        "To move this container's keys into a deployment: {init}",
                        init=Run("init", "--force", "--from", url).conditional,
                    )
                )
            )
        return []
    if len(urls) > 1:
        raise choose_one("init", [route.address for route in routes], "--from")
    for url in urls:
        emit(Note(tr("The only server is in the container {name}.", name=url)))
    return urls


async def _examine(targets: Sequence[Target], access: Access, points: VantagePoints) -> Checkup:
    if points.errors:
        raise next(iter(points.errors.values()))
    checkup, _ = await examine(targets, access, points)
    # A server that refuses the password counts too.
    separate = [n for n in checkup.nodes if n.role in ("primary", None) and not n.cluster]
    separate = [
        n for n in separate if (visit := checkup.visit(n)) and visit.connects and visit.login != "withheld"
    ]
    if (
        checkup.listening
        and not any(t.has_port for t in targets)
        and len({n.host for n in separate}) < len(separate)
    ):
        raise choose_one("init", [node.address for node in separate], "--from")
    if not checkup.answering:
        raise_unreachable(checkup)
    _refuse_managed(checkup)
    # Sentinels that monitor 127.0.0.1 do not discover each other, so try the Sentinel ports on every host.
    if checkup.sentinels and targets:
        ports = {n.address.port for n, _ in checkup.sentinels} - {0}
        hosts = {tcp_address(n).host if checkup.entered else n.host for n, _ in checkup.answering}
        guesses = {Address(host, port) for host in hosts for port in ports} - {
            n.address for n, _ in checkup.answering
        }
        if guesses:
            checkup, _ = await examine(
                [*targets, *(Target(a, sentinel=True) for a in guesses)], access, points
            )
            checkup = without_wrong_guesses(checkup, guesses)
    return checkup


async def _with_socket(node: Node, host: Host | None) -> Node:
    if host and node.process and node.live_view and (path := socket_path(node.live_view)):
        with contextlib.suppress(HostError):  # ``plan`` looks again, as root
            return replace(node, process=replace(node.process, socket=await socket_access(host, path)))
    return node


async def _has_deployment(host: Host) -> bool:
    with contextlib.suppress(HostError):
        return (await host.run(f"test -e {ROOT_BASE}/{_USUAL_NAME}/identity", check=False)).ok
    return False


def _with_host_addresses(checkup: Checkup) -> Checkup:
    """Gives each host of ``--ssh`` one address for the file, although its nodes were reached at several, or at loopback."""

    def address_of(node: Node) -> str:
        if not is_loopback(node.address.host) or not (facts := checkup.facts_of(node)):
            return node.host
        if not serves_other_hosts(checkup):
            return LOOPBACK
        bound = (word.lstrip("-") for word in (node.setting("bind") or "").split())
        return next(
            (a for a in bound if a in facts.addresses and not is_loopback(a)),
            facts.outgoing_address or LOOPBACK,
        )

    hosts, renamed = dict(checkup.hosts), dict[str, str]()
    logins = by_key(
        (view.login, n) for n, _ in checkup.answering if (view := hosts.get(n.host)) and view.login
    )
    for nodes in logins.values():
        address = min(map(address_of, nodes), key=lambda a: (is_loopback(a), is_public(a)))
        hosts[address] = hosts[nodes[0].host]
        renamed |= dict.fromkeys((node.host for node in nodes), address)
    return replace(
        checkup, hosts=hosts, nodes=tuple(replace(n, host=renamed.get(n.host, n.host)) for n in checkup.nodes)
    )


def _obstacle(checkup: Checkup, init: Run) -> str:
    """Returns the first reason against a takeover, and what to do."""
    for node, view in checkup.answering:
        visit = checkup.visit(node)
        tls, modules = bool(visit and visit.tls), {*node.details.modules, *view.module_names}
        reasons = joined("; ", dict.fromkeys([*([USES_TLS] if tls else []), *obstacles(view, modules)]))
        if not reasons:
            continue
        if (name := container_name(checkup, node)) and mode_of(checkup) == "standalone":
            return tr(
                "Redkeep cannot take over a container. To move its keys into a deployment: {init}",
                init=Run("init", "--force", "--from", str(name)).conditional,
            )
        primary = next((n for n, _ in checkup.primaries), node)
        address = (
            tcp_address(primary)
            if tcp_address(primary).port
            else Address(LOOPBACK, port_of(checkup, primary))
        )
        source = str(Target(address, tls=tls))
        if not tls and (step := way_to_take_over(view, modules, port_of(checkup, node), init)):
            return tr(
                "Redkeep cannot take over {node} yet: {reasons}. {step}",
                node=node.name,
                reasons=reasons,
                step=step if has_no_port(view) else or_migrate(step, source, mode_of(checkup)),
            )
        loaded = [m for n, v in checkup.servers for m in n.details.module_files or v.modules]
        return tr(
            "Redkeep cannot take over {node}: {reasons}. To have Redkeep operate the data, ",
            node=node.name,
            reasons=reasons,
        ) + migrate_instead(source, mode_of(checkup), loaded)
    return ""


def _refuse_managed(checkup: Checkup) -> None:
    """Raises ``RefusedError`` for servers that Redkeep deployed.

    The application's user cannot read their settings, and applying a file without those settings would change them.
    """
    for node, view in checkup.answering:
        if name := deployment_of(view.info.get("config_file", "")):
            raise RefusedError(
                tr("Redkeep created these servers; they belong to its deployment {name}", name=name),
                where=f"{node.name}: {view.info['config_file']}",
                next=tr(
                    "use the deployment file of that deployment. If it is lost, or the deployment was released: "
                    "{explain}",
                    explain=Run("explain", "second-computer"),
                ),
            )
