"""Finds the container that the user means: by ``docker://HOST/NAME``, or by an address that only one host knows."""

from __future__ import annotations

import asyncio
from contextlib import suppress
from ipaddress import ip_address, ip_network

from redkeep.errors import HostError, RefusedError
from redkeep.hosts.base import Host
from redkeep.hosts.containers.running import find_container, running_containers
from redkeep.hosts.ssh.hostkeys import HostKeys
from redkeep.hosts.ssh.sessions import host_key_prompt, open_hosts
from redkeep.messages import joined, tr
from redkeep.migrate.sides import OldContainer, Sides
from redkeep.model.advice import Run
from redkeep.model.containers.container import Container, ContainerName
from redkeep.model.network.privateranges import is_loopback
from redkeep.model.topology import Address, HostFacts, ProxyView
from redkeep.model.typed.targets import Target
from redkeep.run.migrate.observing import is_this_computer
from redkeep.run.migrate.relay import known_hosts


async def named_container(sides: Sides, name: ContainerName) -> OldContainer:
    """Raises ``WireError`` if it does not run, ``UsageError`` and ``HostError``."""
    host = await _host(sides, name.host)
    container, neighbours = await find_container(host, name)
    if not container.port:
        raise RefusedError(
            tr("this command cannot use a Unix socket"),
            where=str(name),
            next=tr("add `--port 6379` to the container's command. It need not be published"),
        )
    return OldContainer(host, container, neighbours)


async def _host(sides: Sides, login: str) -> Host:
    deployment = sides.deployment
    hosts = known_hosts(deployment)
    logins = {h.name: h.ssh for h in deployment.spec.hosts} | {
        n: r.ssh for n, r in deployment.proxies.in_file.items()
    }
    for name, ssh in logins.items():
        if login in (name, ssh, ssh.rpartition("@")[2]):
            if name not in hosts:
                raise {**deployment.fleet.proxies.failed, **deployment.fleet.failed}[name]
            return hosts[name]
    keys = HostKeys.of(deployment.local_state.root, host_key_prompt(sides.approve))
    sessions = await open_hosts({login: (login, None)}, keys, ours=False)
    sides.stack.push_async_callback(sessions.close)
    if error := sessions.failed.get(login):
        raise error
    return sessions.hosts[login]


async def container_at(sides: Sides, target: Target) -> OldContainer | None:
    """Raises ``RefusedError`` if the address could mean several servers."""
    address, hosts = target.address, known_hosts(sides.deployment)
    if target.tls or target.sentinel:
        return None
    if is_loopback(address.host):
        names = (
            []
            if sides.new_host.is_local and len(hosts) == 1
            else [n for n, f in _facts(sides) if f.containers.bridges]
        )
    else:
        names = [name for name, facts in _facts(sides) if _is_on_bridge(address.host, facts)]
    try:
        results = await asyncio.gather(
            *(_with_address(hosts[name], address) for name in names if name in hosts)
        )
    except HostError:  # ``sameserver.py`` then compares what the hosts reach
        return None
    found = [each for result in results for each in result]
    if is_loopback(address.host):
        here = [each for each in found if is_this_computer(each.host)]
        if here or not found or any(map(is_this_computer, hosts.values())):
            return next(iter(here), None)
        what = tr("this address is that of your computer, and not that of a host")
    elif len(found) < 2:
        return next(iter(found), None)
    else:
        what = tr("this address leads to another container on each host")
    choices = joined("; ", (Run("migrate", str(each.name)).conditional for each in found))
    raise RefusedError(what, where=str(address), next=tr("name the container: {choices}", choices=choices))


def _facts(sides: Sides) -> list[tuple[str, HostFacts]]:
    views = sides.deployment.proxies.views
    of_proxies = {name: view.facts for name, view in views.items() if isinstance(view, ProxyView)}
    return list((of_proxies | dict(sides.state.observed.facts)).items())


def _is_on_bridge(address: str, facts: HostFacts) -> bool:
    with suppress(ValueError):
        return any(
            b.network and ip_address(address) in ip_network(b.network) for b in facts.containers.bridges
        )
    return False


async def _with_address(host: Host, address: Address) -> list[OldContainer]:
    def has_it(container: Container) -> bool:
        if is_loopback(address.host):
            return any(each.port == address.port for each in container.published.get(container.port, ()))
        return container.port == address.port and address.host in container.addresses.values()

    containers = await running_containers(host)
    return [OldContainer(host, each, containers) for each in containers if each.pid and has_it(each)]
