"""Judges a failed connection from a vantage point by ``allow_from``: whether it is meant to fail, and what to add."""

from __future__ import annotations

from typing import Literal

from redkeep.doctor.registry import Fix
from redkeep.messages import tr
from redkeep.messages.lists import listed
from redkeep.model.advice import Run
from redkeep.model.doctor.checkup import Checkup, Node, Origin
from redkeep.model.topology import Address
from redkeep.planning.firewall.allowfrom import covers
from redkeep.planning.network.probes import HERE, THE_HOSTS, security_group_fix


def is_meant_to_fail(checkup: Checkup, vantage: str, address: Address) -> Literal["yes", "no", "unknown"]:
    """Only this computer can be left out on purpose, and only if the user has not named it with ``--from``."""
    if vantage != HERE or checkup.vantages[vantage].is_named or not checkup.admitted:
        return "no"
    if not (source := _origin(checkup, vantage, address).address):
        return "unknown"
    return "no" if covers(checkup.admitted, source) else "yes"


def is_own_host(checkup: Checkup, vantage: str, address: Address) -> bool:
    """Whether the vantage point is a host of a deployment that Redkeep manages."""
    if checkup.spec is None:
        return False
    is_member = vantage in (THE_HOSTS, *checkup.hosts) or checkup.spec.is_local
    return is_member or _origin(checkup, vantage, address).is_member


def blocked_fix(checkup: Checkup, vantage: str, address: Address, node: Node) -> Fix:
    """Returns the advice for a running node whose port does not answer this vantage point."""
    origin = _origin(checkup, vantage, address)
    if vantage == THE_HOSTS:
        source = tr("the other hosts")
    elif origin.behind_nat and not origin.address:
        source = tr(
            "the public address of {place}", place=vantage if vantage != HERE else tr("this computer")
        )
    else:
        source = origin.address or tr(
            "the address of {place}", place=vantage if vantage != HERE else tr("this computer")
        )
    visits = checkup.vantages[vantage].visits
    ports = sorted({a.port for a, visit in visits.items() if a.host == address.host and not visit.connects})
    rule = tr(
        "{fix}. Also check on {host} that {which}",
        fix=security_group_fix(node.host, listed(ports, len(ports)), [source]),
        host=node.host,
        which=tr("no firewall or panel on the host blocks it"),
    )
    lines: list[str] = []
    if origin.is_outside:
        lines.append(
            tr(
                "clients get private addresses, and {source} seems to be in another network. For applications there, "
                "write clients: public. If a VPN or a peered network connects the two:",
                source=source,
            )
        )
    if not checkup.admitted or vantage == THE_HOSTS:
        return *lines, rule
    if origin.address and covers(checkup.admitted, origin.address):
        return *lines, tr(
            "allow_from admits {source}, so the network blocks it: {rule}", source=source, rule=rule
        )
    add = tr("add {source} to allow_from in the deployment file, then:", source=source)
    if not origin.address:
        add = tr("if allow_from lacks {source}, add it in the deployment file, then:", source=source)
    if "allow_from" in checkup.edited_keys:
        add = tr("an edit of allow_from waits. It must have {source}. To apply it:", source=source)
    return *lines, add, Run("apply"), tr("the security group must admit that address too")


def _origin(checkup: Checkup, vantage: str, address: Address) -> Origin:
    return checkup.vantages[vantage].origins.get(address.host, Origin())
