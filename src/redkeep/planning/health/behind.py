"""Conditions on hosts that have missed a change while they were off."""

from __future__ import annotations

from collections.abc import Iterator, Mapping

from redkeep.messages import tr
from redkeep.messages.lists import listed
from redkeep.model.advice import Run
from redkeep.model.health import Advice, Condition
from redkeep.model.state.missedchanges import ANY_KEY, Missed
from redkeep.model.topology import Observed
from redkeep.model.troubles import Kind


def behind_conditions(behind: Mapping[str, Missed], observed: Observed) -> Iterator[Condition]:
    kind: Kind
    for host in sorted(behind.keys() & observed.hosts.keys()):
        missed, name = behind[host], tr("no host is behind")
        lacks = [tr("the restore of {backup}", backup=missed.restore)] if missed.restore else []
        if ANY_KEY in missed.keys:
            lacks.append(tr("the last edit of the file"))
        elif missed.keys:
            lacks.append(tr("the edit of {keys}", keys=listed(missed.keys)))
        if host not in observed.facts:
            kind, action = "host-behind", tr("When it is back")
            fact = tr("{host} is behind: it has missed {changes}")
        elif missed.changes_access:
            kind, action, name = "old-access", tr("Run at once"), tr("no host has old rules of access")
            fact = tr(
                "{host} is back, and still allows any access that was withdrawn: it has missed {changes}"
            )
        else:
            kind, action = "host-outdated", tr("To bring it up to date")
            fact = tr("{host} is back, but behind: it has missed {changes}")
        fact = fact.format(host=host, changes=listed(lacks))
        yield Condition("deployment", name, "no", kind, fact, (Advice(action, Run("apply")),))


def return_warning(host: str, missed: Missed) -> str:
    if not missed.changes_access:
        return ""
    return tr(
        "{host} returns with the old accounts and firewall rules: an access that you withdraw works there until the "
        "next apply. If that is too long, close its Redis ports in the cloud's security group first",
        host=host,
    )
