"""Advice on starting servers that are down, in an order that does not overwrite the data of their replicas."""

from __future__ import annotations

from collections.abc import Iterable, Sequence

from redkeep.model.checkup import UNKNOWN_NAME, Checkup, Node
from redkeep.model.finding import listed
from redkeep.model.topology import Address


def overwrite_warning(replicas: Iterable[Node] = ()) -> str:
    return (
        f"{listed(replicas) or 'a replica'} may have the only copy of the data, and a primary that starts empty or "
        "from an old snapshot overwrites its replicas"
    )


def start_risks_data(checkup: Checkup, addresses: Sequence[Address]) -> bool:
    """Whether replicas may lose keys when these servers start. In Redkeep deployments, gate.sh prevents that."""
    primaries = [view.primary for _, view in checkup.replicas if view.keys and view.primary]
    for _, view in checkup.sentinels:  # replicas that could not be asked may have keys too
        known = {
            e.name for e in view.monitored if all((n := checkup.at(a)) and n.live_view for a in e.replicas)
        }
        primaries += [address for name, address in view.monitored_addresses.items() if name not in known]
    return not checkup.spec and any(
        (n.address if (n := checkup.at(a)) else a) in addresses for a in primaries
    )


def start_advice(checkup: Checkup, addresses: Iterable[Address]) -> str:
    """Returns advice for unreachable nodes. If one is a primary, protecting the data of its replicas comes first."""
    addresses = list(addresses)
    advice = how_to_start(checkup, addresses)
    if start_risks_data(checkup, addresses):
        return (
            f"do not start the primary yet: {overwrite_warning()}. First promote a replica, or save its "
            f"data (redkeep explain host-down). Then {advice}"
        )
    if not checkup.spec and any(
        set(addresses) & set(entry.replicas)
        and entry.config_epoch
        and (primary := checkup.at(entry.address))
        and primary.live_view
        and not primary.live_view.keys
        for _, view in checkup.sentinels
        for entry in view.monitored
    ):
        return (
            "first copy the data folder of the stopped server: the new primary has no keys, and a returning server "
            f"replaces its own data with the primary's. Then {advice}"
        )
    return advice


def promote_or_start(
    checkup: Checkup, addresses: Sequence[Address], promote: str, *steps: str
) -> tuple[str, ...]:
    """Returns both ways to end the outage of a primary, in a safe order. ``promote`` introduces the ``steps``."""
    advice = how_to_start(checkup, addresses)
    if not start_risks_data(checkup, addresses):
        return f"{advice}. Or {promote}", *steps
    return (
        f"do not start the primary yet: {overwrite_warning()}. First {promote}",
        *steps,
        f"only when a replica has become the primary (ROLE), {advice}",
    )


def how_to_start(checkup: Checkup, addresses: Iterable[Address]) -> str:
    """Returns advice that depends on how the connection failed. It does not protect replicas: see ``start_advice``."""
    off: list[str] = []
    stopped: list[Address] = []
    hanging: list[Address] = []
    other: list[Address] = []
    unknown: list[str] = []
    for address in addresses:
        visit = checkup.visits.get(address)
        if visit and visit.detail.startswith(UNKNOWN_NAME):
            unknown.append(address.host)
            continue
        if visit and visit.outcome in ("timeout", "unreachable"):
            off.append(address.host)
        elif visit and visit.silent:
            hanging.append(address)
        else:
            (stopped if visit and visit.outcome == "refused" else other).append(address)
    parts = []
    if off:
        parts.append(f"switch host {listed(off)} on, or let this computer connect to it")
    if unknown:
        parts.append(
            f"correct the name {listed(unknown)}, or add it to DNS or /etc/hosts of every host; an IP address works as well"
        )
    if stopped:
        known = all(any(h == a.host and v.live_facts for h, v in checkup.hosts.items()) for a in stopped)
        bind = "" if known else " (if it runs, add this address to its bind setting)"
        parts.append(
            f"start the server at {listed(stopped)}: its host is up, but nothing listens there{bind}"
        )
    if hanging:
        parts.append(
            f"restart the server at {listed(hanging)}: it accepts connections but does not reply. Its log and "
            "dmesg may say why"
        )
    if other:
        parts.append(f"start the server at {listed(other)}")
    if checkup.spec:
        parts.append("redkeep apply starts stopped servers")
    return "; ".join(parts)
