"""What ``plan`` says about hosts that should be witnesses, or that have just ceased to be one."""

from __future__ import annotations

from collections.abc import Callable, Iterator, Mapping

from redkeep.messages import tr
from redkeep.model.backup.sftpaddress import SftpAddress
from redkeep.model.deploymentfile.spec import Spec
from redkeep.model.topology import HostFacts
from redkeep.model.typed.sizes import format_size
from redkeep.planning.memory.maxmemory import auto_limit_of
from redkeep.planning.placement.assignment import Placement

#: A host is called small if ``auto`` would be this many times as high without it.
_FACTOR = 3


def witness_notes(
    spec: Spec, placement: Placement, facts: Mapping[str, HostFacts], is_edited: Callable[[str], bool]
) -> Iterator[str]:
    """``is_edited`` says whether a key differs from the applied file."""
    if spec.mode != "sentinel":
        return
    with_servers = {node.host for node in placement.servers}
    for host in spec.data_hosts:
        if host.name not in with_servers and is_edited(f"hosts.{host.name}.witness"):
            yield tr(
                "{host} is no witness, but gets no data either. For a replica there, write replicas: {count}",
                host=host.name,
                count=spec.replicas + 1,
            )
    limits = sorted((auto_limit_of(facts[h], 1), h) for h in with_servers if h in facts and facts[h].memory)
    if spec.maxmemory == "auto" and len(spec.data_hosts) > 2 and len(limits) > 1:
        (lowest, name), (second, _) = limits[:2]
        if lowest * _FACTOR <= second:
            yield tr(
                "{host} is small, and limits every server to {lowest}; the other hosts allow {second}. To let it "
                "only vote, write witness: true for that host",
                host=name,
                lowest=format_size(lowest),
                second=format_size(second),
            )


def store_note(spec: Spec, placement: Placement, is_edited: Callable[[str], bool]) -> str:
    """Warns if an edit gives data to the host that keeps the backups, or removes it."""
    address, host = spec.backup and SftpAddress.parse(spec.backup.to), spec.store_host
    if is_edited(f"hosts.{host}.witness") and any(node.host == host for node in placement.servers):
        return tr(
            "the backup store is on {host}, a host with data: if it is lost, a copy and all backups are lost together",
            host=host,
        )
    # An edit that is unknown touches every key.
    if address and not host and is_edited(f"hosts.{address.host}.") and not is_edited("backup.to"):
        return tr(
            "{host} leaves the deployment, and still gets the backups. If it is gone, write another place in backup.to",
            host=address.host,
        )
    return ""
