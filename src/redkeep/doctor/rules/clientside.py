"""The rule on applications that cannot connect at all. The server sees nothing of them, but its host shows why."""

from __future__ import annotations

import shlex
from collections.abc import Iterator, Sequence

from redkeep.doctor.registry import FindingDraft, Fix, rule
from redkeep.doctor.rulehelpers.containersettings import applications, configured_addresses, obstacle
from redkeep.doctor.rulehelpers.inspectedhosts import host_name
from redkeep.messages import tr
from redkeep.messages.lists import listed
from redkeep.messages.text import Command
from redkeep.model.doctor.checkup import Checkup, Node, number
from redkeep.model.doctor.clientside import ClientSide, ShutOut
from redkeep.model.engine.commands import commands_in
from redkeep.model.grouping import by_key
from redkeep.observe.usage.clients import is_application

#: From this share of the local ports on, a burst of connections finds none.
_MOST_PORTS = 0.9
_WEB_SERVERS = ("php", "lsphp", "apache2", "httpd", "uwsgi", "gunicorn", "puma")


@rule("clients-cannot-connect", "warning", needs=("host",))
def clients_cannot_connect(checkup: Checkup) -> Iterator[FindingDraft]:
    for host, nodes in by_key((node.host, node) for node, _ in checkup.servers).items():
        if side := checkup.client_side.get(host):
            name = host_name(checkup, nodes[0])
            yield from _containers(checkup, name, nodes, side)
            yield from _local_ports(name, side)
            for node in nodes:
                yield from _socket(checkup, node, side)


def _containers(
    checkup: Checkup, host: str, nodes: Sequence[Node], side: ClientSide
) -> Iterator[FindingDraft]:
    found = by_key(
        ((variable, address, problem), app.name)
        for app in applications(checkup.nodes, side.containers)
        for variable, address in configured_addresses(app)
        if (problem := obstacle(checkup, nodes, side.containers, app, address))
    )
    for (variable, address, problem), names in found.items():
        evidence = tr(
            "the container {names} has {address} in {variable}. {reason} (its environment)",
            names=listed(names, 3),
            address=address,
            variable=variable,
            reason=problem.reason,
        )
        yield FindingDraft(host, evidence, problem.fix)


def _local_ports(host: str, side: ClientSide) -> Iterator[FindingDraft]:
    for port, (held, closed) in side.ports_in_use.items():
        if 0 < side.local_ports * _MOST_PORTS <= held:
            evidence = tr(
                "connections to port {port} hold {held:,} of the {ports:,} local ports; {closed:,} of them are in "
                "TIME_WAIT (/proc/net/tcp)",
                port=port,
                held=held,
                ports=side.local_ports,
                closed=closed,
            )
            fix: Fix = tr(
                "let the application close the connections that it no longer uses, or use a smaller pool"
            )
            if closed * 2 > held:
                advice = tr(
                    "let the application keep its connections (a pool, or pconnect in PHP). Until then, as root on {host}:",
                    host=host,
                )
                fix = advice, Command("sysctl -w net.ipv4.tcp_tw_reuse=1")
            why = tr("A new connection finds no local port, and fails with: Cannot assign requested address.")
            yield FindingDraft(host, evidence, fix, why)


def _socket(checkup: Checkup, node: Node, side: ClientSide) -> Iterator[FindingDraft]:
    """Most applications have the path in a file. So a web server counts too while the server has no work."""
    on_keys = {"get", "mget", "hgetall", "evalsha", *commands_in("@write")} - {"setrange"}
    is_unused = not any(f"cmdstat_{name}" in node.details.commandstats for name in on_keys) and not any(
        is_application(client) and client.get("cmd") in on_keys for client in node.details.clients
    )
    is_guessed = (
        is_unused
        and not checkup.spec
        and node.role == "primary"
        and not number(node.info.get("keyspace_hits"))
    )
    apps = (app for app in side.shut_out if app.socket == node.setting("unixsocket"))
    for same in by_key(
        ((a.user, a.reason), a)
        for a in apps
        if a.names_socket or (is_guessed and a.program.startswith(_WEB_SERVERS))
    ).values():
        app = same[0]
        reason, fix = _why_shut_out(app)
        evidence = tr(
            "{programs} (user {user}) cannot open {socket}: {reason}",
            programs=listed(each.program for each in same),
            user=app.user,
            socket=app.socket,
            reason=reason,
        )
        why = tr("If it is set up for this socket, it gets the error EACCES or ENOENT.")
        yield FindingDraft(node.name, evidence, fix, why)


def _why_shut_out(app: ShutOut) -> tuple[str, Fix]:
    if app.reason == "hidden":
        fix = tr(
            "move the socket (unixsocket) to a folder such as /run/redis, and give the application that path"
        )
        return tr("it has a /tmp of its own (PrivateTmp)"), fix
    if app.reason == "stale":
        return tr("it was started before its user joined the socket's group"), tr("restart that application")
    reason = tr("the socket has the mode {mode} and the group {group}", mode=app.mode, group=app.group)
    if app.group == "root":
        return reason, tr(
            "run the server under a group of its own, set unixsocketperm 770, and add that user to the group"
        )
    advice = tr(
        "set unixsocketperm 770 for the server's next start, and let the group enter the socket's folder. Run this as "
        "root, then restart the application:"
    )
    commands = (["chmod", "g+rw", app.socket], ["usermod", "-aG", app.group, app.user])
    return reason, (advice, Command(" && ".join(map(shlex.join, commands))))
