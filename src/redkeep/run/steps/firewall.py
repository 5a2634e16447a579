"""Steps that open and close ports in the firewall of a host's owner. ``planning/firewall/hostfirewall.py`` decides which."""

from __future__ import annotations

from collections.abc import Sequence

from redkeep.hosts.base import Host
from redkeep.hostscripts import invocation
from redkeep.model.firewall import PortRule
from redkeep.model.hostfiles import RemoteFile
from redkeep.model.plan import Step
from redkeep.planning.firewall.hostfirewall import FirewallChanges, firewall_changes
from redkeep.planning.hostfiles import iptables
from redkeep.planning.hostfiles.layout import Layout
from redkeep.run.context import Context

#: ufw needs up to a second for each rule on a small host.
_TIMEOUT_S = 600.0


async def open_ports(context: Context, step: Step) -> None:
    for changes in firewall_changes(context.desired, context.observed, step.host):
        await open_in(context.host(step.host), context.fleet.layout, changes)


async def close_ports(context: Context, step: Step) -> None:
    for changes in firewall_changes(context.desired, context.observed, step.host):
        await close_in(context.host(step.host), context.fleet.layout, changes)


async def open_in(host: Host, layout: Layout, changes: FirewallChanges) -> None:
    if changes.kind != "iptables":
        await _change(host, layout, f"{changes.kind}_open", changes.to_open)
    elif changes.to_open:
        await _load_chain(host, layout, [*changes.to_keep, *changes.to_open, *changes.to_close])


async def close_in(host: Host, layout: Layout, changes: FirewallChanges) -> None:
    if changes.kind != "iptables":
        await _change(host, layout, f"{changes.kind}_close", changes.to_close)
    elif changes.is_replaced:
        script = invocation("firewall/removechain", UNIT=layout.ports_unit, UNIT_SCRIPT=layout.ports_script)
        await host.run(script, timeout=_TIMEOUT_S)
    elif changes.to_close:
        await _load_chain(host, layout, [*changes.to_keep, *changes.to_open])


async def _change(host: Host, layout: Layout, function: str, rules: Sequence[PortRule]) -> None:
    for zone in dict.fromkeys(rule.zone for rule in rules):
        script = invocation(
            "firewall/ports",
            FUNCTION=function,
            ZONE=zone,
            RULES="\n".join(f"{r.source} {r.ports} {r.interface}".strip() for r in rules if r.zone == zone),
            RECORD=layout.ports_record,
            COMMENT=layout.ports_comment,
        )
        await host.run(script, timeout=_TIMEOUT_S)


async def _load_chain(host: Host, layout: Layout, rules: Sequence[PortRule]) -> None:
    """Replaces Redkeep's chain. Its own unit loads it at boot, so that the owner's saved rules stay unchanged."""
    script = iptables.openings_script(layout, rules)
    unit = layout.ports_unit
    await host.write(
        [
            RemoteFile(layout.ports_script, script.encode(), 0o644),
            RemoteFile(f"/etc/systemd/system/{unit}", iptables.openings_unit(layout).encode(), 0o644),
        ]
    )
    load = iptables.command("load", layout.ports_script)  # directly, so that an error is shown
    await host.run(f"{load} && systemctl enable -q {unit} && systemctl start {unit}", timeout=_TIMEOUT_S)
