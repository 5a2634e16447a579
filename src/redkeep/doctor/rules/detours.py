"""The rule on an address that the user gave, and at which the server does not answer, although it runs."""

from __future__ import annotations

from collections.abc import Iterator

from redkeep.doctor.registry import FindingDraft, rule
from redkeep.doctor.rulehelpers.addresses import listens_beyond_loopback, vantage_text
from redkeep.doctor.rulehelpers.commands import config_file_of
from redkeep.messages import tr
from redkeep.messages.lists import listed
from redkeep.model.doctor.checkup import Checkup
from redkeep.model.network.privateranges import is_loopback
from redkeep.planning.network.probes import HERE


@rule("reached-by-ssh", "warning")
def reached_by_ssh(checkup: Checkup) -> Iterator[FindingDraft]:
    for detour in checkup.detours:
        if not (node := checkup.at(detour.found)) or not node.live_view:
            continue
        facts = checkup.facts_of(node)
        bind = f"bind 127.0.0.1 {(facts and facts.outgoing_address) or 'ADDRESS'}"
        if is_loopback(detour.found.host) and not listens_beyond_loopback(node):
            cause = tr("it listens only on {address}", address=detour.found)
            step = tr(
                "make sure that it has a strong password, write {lines} into {file}, and restart it",
                lines=f"`{bind}`" + ("" if detour.found.port else f", `port {detour.typed.port}`"),
                file=config_file_of(node),
            )
        elif detour.found.port != detour.typed.port or (detour.is_refused and detour.found != detour.typed):
            cause = tr("it listens on {address}", address=detour.found)
            step = tr("give them that address")
        else:
            cause = tr("it answers on its own host, so a firewall or a missing route is the cause")
            step = tr(
                "make sure that it has a strong password, and open port {port} only to them, in the security group "
                "and in the host's firewall",
                port=detour.found.port,
            )
        evidence = tr(
            "{address} does not answer from {places}: {cause}. The check went through SSH",
            address=detour.typed,
            places=listed(map(vantage_text, detour.places)),
            cause=cause,
        )
        fix = tr("nothing, if your applications connect. If they do not: {step}", step=step)
        yield FindingDraft(node.name, evidence, fix, severity=None if detour.places == (HERE,) else "error")
