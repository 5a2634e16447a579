"""``.redkeep/NAME/members.json``: the nodes and hosts that have appeared in deployment files on this computer.

These are the members of the deployment. The hosts also store a list of members, but a host might be compromised, and
the deployment file might be outdated. So Redkeep does not connect to a host that appears only in other hosts' records,
and it does not remove servers that were added from another computer. The operator can allow both for one host with
``redkeep apply --remove HOST``.
"""

from __future__ import annotations

import json
from collections.abc import Collection, Mapping
from dataclasses import field
from typing import Any

from redkeep.messages import tr
from redkeep.model.endpoint import ProxyRecord
from redkeep.model.state.formats import Format
from redkeep.model.values import Value
from redkeep.planning.identity import Identity
from redkeep.planning.placement.assignment import host_of
from redkeep.state.localstate import LocalState

_FILE = "members.json"
MEMBERS = Format(
    tr("this computer's list of members"),
    tr("delete the file; {command} writes it again"),
    repair_command="apply",
)


class Members(Value):
    #: the names of the nodes
    nodes: frozenset[str] = frozenset()
    #: host name -> its entry in the deployment file
    hosts: Mapping[str, Any] = field(default_factory=dict)
    #: the application hosts of ``endpoint``
    proxies: Mapping[str, ProxyRecord] = field(default_factory=dict)


def read(local_state: LocalState) -> Members:
    """Raises ``DamagedRecord`` or ``NewerRecord``."""
    text = local_state.read(_FILE)
    if text is None:
        return Members()
    return MEMBERS.read(
        text,
        str(local_state.folder / _FILE),
        lambda document: Members(
            frozenset(map(str, document["nodes"])),
            dict(document["hosts"]),
            {host: ProxyRecord.from_document(p) for host, p in document.get("proxies", {}).items()},
        ),
    )


def save(
    local_state: LocalState,
    identity: Identity,
    *,
    done: bool,
    unreachable: Collection[str] = (),
    proxies: Mapping[str, ProxyRecord] | None = None,
) -> None:
    """Saves the members from ``identity``, the record of the deployment that each host stores.

    Removed members stay in the file until the change is ``done``. Removed hosts that are ``unreachable`` stay even
    then, because their servers might still run (``removedhosts.py``). ``proxies`` are those in the deployment file.
    """
    before = read(local_state)
    nodes = frozenset(identity.nodes) | (frozenset() if done else before.nodes)
    staying = {host_of(node) for node in identity.nodes}
    entries = {
        name: entry["entry"]
        for name, entry in identity.hosts.items()
        # for a host that is being removed, keep the saved entry: the one in ``identity`` comes from other hosts
        if entry.get("entry") and (name in staying or name not in before.hosts)
    }
    hosts = {**{n: e for n, e in before.hosts.items() if not done or n in unreachable}, **entries}
    proxies = {n: p for n, p in before.proxies.items() if not done or n in identity.proxies} | dict(
        proxies or {}
    )
    if Members(nodes, hosts, proxies) != before:
        recorded = {"proxies": {name: proxy.as_json() for name, proxy in proxies.items()}} if proxies else {}
        document = MEMBERS.numbered({"nodes": sorted(nodes), "hosts": hosts, **recorded})
        local_state.write(_FILE, json.dumps(document, indent=2).encode())


def removed_here(local_state: LocalState) -> frozenset[str]:
    """Returns the recorded hosts whose servers this computer has removed from the deployment."""
    members = read(local_state)
    return frozenset(members.hosts) - {host_of(node) for node in members.nodes}
