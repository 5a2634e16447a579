"""The rule on the hosts' ``dns`` names."""

from __future__ import annotations

from collections.abc import Iterator

from redkeep.doctor.registry import FindingDraft, rule
from redkeep.doctor.rulehelpers.addresses import vantage_text
from redkeep.messages import tr
from redkeep.messages.lists import listed
from redkeep.model.advice import Run
from redkeep.model.doctor.checkup import Checkup


@rule("dns-mismatch", "error")
def dns_mismatch(checkup: Checkup) -> Iterator[FindingDraft]:
    for lookup in checkup.name_lookups:
        own = {address for addresses in lookup.hosts.values() for address in addresses}
        wanted = listed(addresses[0] for addresses in lookup.hosts.values() if addresses)
        wrong = {place: others for place, ips in lookup.answers.items() if (others := set(ips or ()) - own)}
        # A private name need not exist on this computer, but it must where applications connect from.
        is_known = any(lookup.answers.values())
        unknown = [
            p for p, ips in lookup.answers.items() if not ips and (p in checkup.vantages or not is_known)
        ]
        fix = tr(
            "let the DNS record of {name} point only to {address}. Or correct the key `dns` of {hosts}, and run {apply}",
            name=lookup.name,
            address=wanted,
            hosts=listed(lookup.hosts),
            apply=Run("apply").conditional,
        )
        if wrong and own:
            evidence = tr(
                "{name} leads to {found} from {places}, but {hosts} is at {address}",
                name=lookup.name,
                found=listed(sorted(set().union(*wrong.values()))),
                places=listed(map(vantage_text, wrong)),
                hosts=listed(lookup.hosts),
                address=wanted,
            )
            yield FindingDraft(lookup.name, evidence, fix)
        elif unknown:
            is_answer = any(lookup.answers[place] is not None for place in unknown)
            text = (
                tr("no address was found for {name} from {places}")
                if is_answer
                else tr(
                    "{name} was not checked: from {places}, no name server answers, or a proxy answers for it"
                )
            )
            evidence = text.format(name=lookup.name, places=listed(map(vantage_text, unknown)))
            yield FindingDraft(lookup.name, evidence, fix, severity="warning" if is_answer else "info")
