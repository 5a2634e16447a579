"""Installs the relay (``program.py``) on a container's host, and finds the address at which the other hosts reach it."""

from __future__ import annotations

import asyncio
import hashlib
import json
import secrets
import shlex
from collections.abc import Sequence
from contextlib import suppress
from dataclasses import replace
from importlib.resources import files
from ipaddress import ip_network
from itertools import chain, count

from redkeep.errors import WireError
from redkeep.hosts.base import Host
from redkeep.hosts.facts.host import FactsQuery, gather_facts
from redkeep.hostscripts import invocation
from redkeep.messages import tr
from redkeep.messages.lists import listed
from redkeep.migrate.sides import OldContainer, Sides
from redkeep.model.firewall import Opening
from redkeep.model.hostfiles import RemoteFile
from redkeep.model.migrate.relay import Relay
from redkeep.model.network.privateranges import is_loopback, is_public
from redkeep.model.topology import HostFacts
from redkeep.planning.firewall.hostfirewall import changes_in
from redkeep.planning.hostfiles.layout import ROOT_BASE, Layout
from redkeep.planning.hostfiles.uninstall import close_all_script
from redkeep.run.factsquery import own_rules
from redkeep.run.migrate.relay import known_hosts, relay_state, relays_in_use, remove_relay
from redkeep.run.steps.firewall import open_in
from redkeep.run.waiting import wait_for

#: The relay takes a port up to this far above the deployment's, which a security group with a range has open.
_NEAR_PORTS = 10
_START_SECONDS = 15.0


async def start_relay(sides: Sides, found: OldContainer, *, tls: bool) -> Relay:
    """Uses the relay that this container has already. A new one is removed when the command ends, unless it is stored."""
    deployment, host, container = sides.deployment, found.host, found.container
    facts = await gather_facts(host, FactsQuery(f"{ROOT_BASE}-relay"))
    relay = await _existing(sides, found)
    if relay is None:
        port = _free_port(sides, facts, found)
        folder = f"{ROOT_BASE}-relay/{deployment.spec.name}-{port}"
        token = secrets.token_hex(16)
        relay = Relay(
            host.name, container.lasting_name, container.service, "127.0.0.1", port, folder, token, tls
        )
        sides.stack.push_async_callback(_remove_unless_stored, sides, relay, host)
    # Bridges come and go, and each change of the list restarts the relay.
    own = {*facts.addresses, "127.0.0.1"} - {bridge.address for bridge in facts.containers.bridges}
    peers = _peers(sides) - own
    await _install(sides, found, relay, sorted(peers | own), peers)
    if relay in relays_in_use(deployment):
        return relay
    return await _at_reachable_address(sides, relay, _addresses(sides, host, facts))


async def keep_relay(sides: Sides) -> None:
    """Call this before the relay is stored."""
    if (relay := sides.migration.relay) and sides.container:
        await sides.container.host.write([RemoteFile(f"{relay.folder}/kept", b"", 0o600)])


async def _remove_unless_stored(sides: Sides, relay: Relay, host: Host) -> None:
    if all(stored.token != relay.token for stored in relays_in_use(sides.deployment)):
        await remove_relay(sides.deployment, relay, host)


async def _existing(sides: Sides, found: OldContainer) -> Relay | None:
    for relay in relays_in_use(sides.deployment):
        with suppress(ValueError, LookupError):
            config = json.loads(await found.host.read(f"{relay.folder}/config") or b"")
            wanted = (relay.token, found.container.lasting_name, found.container.project)
            if (config["token"], config["name"], config["project"]) == wanted:
                return relay
    return None


def _free_port(sides: Sides, facts: HostFacts, found: OldContainer) -> int:
    spec = sides.deployment.spec
    taken = {
        *(listener.port for listener in facts.listeners),
        *(node.port for node in sides.state.desired.all_nodes),
        *(relay.port for relay in relays_in_use(sides.deployment)),
        *(a.port for each in found.neighbours for addresses in each.published.values() for a in addresses),
        *([spec.endpoint.port] if spec.endpoint else []),
    }
    ports = chain(range(spec.port + _NEAR_PORTS, spec.port, -1), count(spec.port + _NEAR_PORTS + 1))
    return next(port for port in ports if port not in taken)


def _peers(sides: Sides) -> set[str]:
    """The addresses from which the hosts and the proxies connect."""
    records = sides.state.observation.proxies.records(sides.deployment.spec, public_servers=True)
    hosts = sides.state.addresses.hosts.values()
    addresses = {a for host in hosts for a in (host.private, host.public, host.outgoing_address)}
    addresses |= {host.peer for host in known_hosts(sides.deployment).values() if is_public(host.peer)}
    return {
        a
        for a in addresses | {a for record in records.values() for a in record.addresses}
        if a and not is_loopback(a)
    }


async def _install(
    sides: Sides, found: OldContainer, relay: Relay, allowed: Sequence[str], peers: set[str]
) -> None:
    host, container, password = found.host, found.container, sides.deployment.secrets.app
    name = sides.deployment.spec.name
    # No deployment has a dot in its name.
    layout, unit = (
        Layout(relay.folder, f"{name}.{relay.port}", ""),
        f"redkeep-{name}-relay-{relay.port}.service",
    )
    config = {
        "port": relay.port,
        "allowed": allowed,
        "token": relay.token,
        "to": container.port,
        "tool": container.tool,
        "name": container.lasting_name,
        "project": container.project,
        "password": hashlib.sha256(password.encode()).hexdigest() if password else "",
    }
    removal = invocation("migrate/removerelay", FOLDER=relay.folder, UNIT=unit)
    texts = {
        "config": json.dumps(config),
        "program": files("redkeep.migrate.container").joinpath("program.py").read_text(encoding="utf-8"),
        "remove": f"(\n{close_all_script(layout)}\n) || exit\n{removal}",
    }
    # A restart closes the applications' connections.
    is_new = await host.read(f"{relay.folder}/config") != texts["config"].encode()
    await host.run(f"umask 077 && mkdir -p {shlex.quote(relay.folder)}")
    await host.write([RemoteFile(f"{relay.folder}/{n}", text.encode(), 0o600) for n, text in texts.items()])
    await host.run(invocation("migrate/relay", FOLDER=relay.folder, UNIT=unit, RESTART=is_new), timeout=120.0)

    async def answers() -> bool:
        return bool(await relay_state(host, replace(relay, ip="127.0.0.1")))

    if not await wait_for(tr("the relay on {host}", host=host.name), answers, stalled_after=_START_SECONDS):
        raise WireError(
            tr("the relay to the container does not start"),
            where=host.name,
            next=tr("see its log on the host: {log}", log=f"journalctl -u {unit} -n 30"),
        )
    if not is_alone(sides, host):
        query = FactsQuery(
            relay.folder, (), systemd=True, units=[layout.ports_unit], own_rules=own_rules(layout)
        )
        facts = await gather_facts(host, query)
        openings = [Opening(str(ip_network(peer)), relay.port, "hosts") for peer in sorted(peers)]
        for firewall in (each for each in facts.firewalls if each.zones):
            await open_in(host, layout, changes_in(firewall, openings, set(facts.addresses)))


def _users(sides: Sides) -> dict[str, Host]:
    """The hosts that need the relay: the new primary's, and those of the proxies."""
    needed = {sides.new_node.host, *sides.deployment.proxies.in_file}
    return {name: host for name, host in known_hosts(sides.deployment).items() if name in needed}


def is_alone(sides: Sides, host: Host) -> bool:
    """Whether the relay's traffic stays on its host."""
    spec = sides.deployment.spec
    return {*(each.name for each in spec.hosts), *sides.deployment.proxies.in_file} == {host.name}


def _addresses(sides: Sides, host: Host, facts: HostFacts) -> list[str]:
    known = sides.state.addresses.hosts.get(host.name)
    addresses = [known.private, known.announce, known.public] if known else []
    return list(dict.fromkeys(filter(None, [*addresses, facts.outgoing_address, host.peer])))


async def _at_reachable_address(sides: Sides, relay: Relay, addresses: Sequence[str]) -> Relay:
    users, blocked = _users(sides), list[list[str]]()
    for ip in addresses:
        states = await asyncio.gather(*(relay_state(host, replace(relay, ip=ip)) for host in users.values()))
        if all(states):
            return replace(relay, ip=ip)
        blocked.append([name for name, state in zip(users, states, strict=True) if not state])
    fewest = min(blocked or [list(users)], key=len)
    hosts = listed(fewest)
    raise WireError(
        tr(
            "{hosts} cannot reach the container through port {port} of its host", hosts=hosts, port=relay.port
        ),
        where=f"{relay.host} ({listed(addresses)})",
        next=tr(
            "open TCP port {port} for {hosts} in that host's security group, until the migration ends. "
            "Then repeat the command",
            port=relay.port,
            hosts=hosts,
        ),
    )
