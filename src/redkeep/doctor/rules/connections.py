"""Rules on client connections: a server that has reached maxclients, and dead connections that stay open."""

from __future__ import annotations

from collections.abc import Iterator

from redkeep.doctor.registry import FindingDraft, Fix, rule
from redkeep.doctor.rulehelpers.commands import explain_command, on_host, set_and_save
from redkeep.messages import tr
from redkeep.model.advice import Run
from redkeep.model.doctor.checkup import TOO_MANY_CLIENTS, Checkup, Node
from redkeep.model.topology import Unreachable
from redkeep.planning.health.clientlimit import describe_top_client


@rule("maxclients-reached", "error")
def maxclients_reached(checkup: Checkup) -> Iterator[FindingDraft]:
    for node in checkup.nodes:
        if not isinstance(node.view, Unreachable):
            continue
        if node.view.client_counts:
            yield FindingDraft(
                node.name, describe_top_client(node.view), _close_connections_fix(checkup, node)
            )
        elif reply := checkup.error_reply(node, TOO_MANY_CLIENTS):
            yield FindingDraft(node.name, reply, _close_connections_fix(checkup, node))


def _close_connections_fix(checkup: Checkup, node: Node) -> Fix:
    """Returns a fix that closes connections through the kernel, because the server also refuses redis-cli."""
    if checkup.spec:
        return tr("this closes the connections, and the application reconnects:"), Run("apply")
    port = f'"sport = :{node.container.port if node.container else node.address.port}"'
    ss = f"nsenter -n -t {node.container.pid} ss" if node.container else "ss"
    client_addresses = f'{ss} -Htn {port} | grep -o "[^ ]*:[0-9]* *$" | sed "s/:[0-9]* *$//"'
    busiest_address = f'{client_addresses} | sort | uniq -c | sort -n | tail -1 | grep -o "[^ ]*$"'
    return (
        tr(
            "as root on {host}, close the connections of the busiest client address. All clients at that address, "
            "including replicas and Sentinels, must connect again:",
            host=node.host,
        ),
        on_host(checkup, node, f'a=$({busiest_address}); {ss} -HKtn dst "${{a:?}}" {port} | tail -3'),
        tr("then fix the connection leak of the application at that address. If nothing is closed:"),
        explain_command("maxclients-reached"),
    )


@rule("keepalive-off", "warning", needs=("config",))
def keepalive_off(checkup: Checkup) -> Iterator[FindingDraft]:
    for node, _ in checkup.servers:
        if node.setting("tcp-keepalive") == "0":
            fix = set_and_save(checkup, node, "tcp-keepalive", "60")
            yield FindingDraft(node.name, "tcp-keepalive 0 (CONFIG GET)", fix, safe=True)
