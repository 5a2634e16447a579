"""The advice for a client that sends unknown commands. A server does not record their names."""

from __future__ import annotations

from redkeep.doctor.registry import FindingDraft
from redkeep.messages import tr
from redkeep.messages.lists import listed
from redkeep.model.doctor.checkup import Checkup, Node
from redkeep.model.engine.commands import commands_in
from redkeep.observe.usage.servertime import own_work


def unknown_commands_finding(checkup: Checkup, node: Node, evidence: str) -> FindingDraft:
    """A client in Sentinel mode sends SENTINEL first, and never gets to any key."""
    missing = tr(
        "the application's log names the command. It needs a newer version or a module, or it is renamed"
    )
    why = tr("An application sends a command that this server does not have.")
    if node.cluster:
        return FindingDraft(node.name, evidence, missing, why)
    if checkup.monitored:
        of_sentinels = tr(
            "if the application's log has \"unknown command 'SENTINEL'\", give it the addresses of the Sentinels: "
            "{addresses}",
            addresses=listed(sentinel.address for sentinel, _ in checkup.monitored),
        )
    else:
        of_sentinels = tr(
            "if the application's log has \"unknown command 'SENTINEL'\", switch Sentinel mode off there: no "
            "Sentinel monitors this server"
        )
    on_keys = commands_in("@read") | commands_in("@write")
    if any(command.name in on_keys for command in own_work(node)):
        return FindingDraft(node.name, evidence, (missing, of_sentinels), why)
    why = tr(
        "No command on keys arrives. So an application probably takes this server for a Sentinel, or needs a module."
    )
    return FindingDraft(node.name, evidence, (of_sentinels, missing), why)
