"""Which of the hosts' ``dns`` names applications can use, and which an edit takes away."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterator, Mapping, Sequence

from redkeep.messages import tr
from redkeep.model.deploymentfile.edit import Edit
from redkeep.model.deploymentfile.spec import Spec


def _before(spec: Spec, edit: Edit) -> dict[str, Sequence[str]]:
    recorded = {
        change.key: (change.old or "").strip("[]").replace(",", "").split() for change in edit.changes
    }
    return {
        host.name: () if edit.unknown else recorded.get(f"hosts.{host.name}.dns", host.dns)
        for host in spec.hosts
    }


def applied_names(spec: Spec, edit: Edit) -> dict[str, tuple[str, ...]]:
    """Returns host -> its names. Before ``apply``, no certificate has a new name."""
    before = _before(spec, edit)
    names = {host.name: tuple(name for name in host.dns if name in before[host.name]) for host in spec.hosts}
    return {host: found for host, found in names.items() if found}


def names_for_clients(names: Mapping[str, Sequence[str]]) -> dict[str, str]:
    """Returns host -> its first name that no other host has. A shared name cannot stand for one server."""
    users = Counter(name for found in names.values() for name in found)
    return {host: name for host, found in names.items() for name in reversed(found) if users[name] == 1}


def lost_names(spec: Spec, edit: Edit) -> Iterator[str]:
    for host, names in _before(spec, edit).items():
        if lost := [name for name in names if name not in spec.host(host).dns]:
            yield tr(
                "the certificate of {host} loses {names}: applications that connect by that name refuse the server",
                host=host,
                names=", ".join(lost),
            )
