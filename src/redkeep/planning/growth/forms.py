"""Which form a server's files give it. A server is "plain" if it starts without Cluster mode."""

from __future__ import annotations

from collections.abc import Mapping

from redkeep.model.network.tlsstage import (
    TLS_OFFSET,
    TlsStage,
)
from redkeep.model.topology import HostFacts, NodeView, Observed, Unreachable
from redkeep.planning.desired import Desired, DesiredNode
from redkeep.planning.hostfiles.layout import NodePaths
from redkeep.planning.hostfiles.managedconf import saved_settings

#: The settings with which servers connect to each other. They change on all servers at once (``tls.py``).
LINK_SETTINGS = ("tls-cluster", "tls-replication", "replica-announce-port")


def starts_plain(facts: HostFacts | None, paths: NodePaths) -> bool:
    saved = saved_settings(facts, paths).values
    # "dir" follows the settings of a Cluster, so a file that was cut short does not count.
    return "dir" in saved and not any(name.startswith("cluster-") for name in saved)


def plain_servers(desired: Desired, observed: Observed) -> list[DesiredNode]:
    return [n for n in desired.all_servers if starts_plain(observed.facts.get(n.host), n.paths)]


def cluster_members(desired: Desired, observed: Observed) -> list[DesiredNode]:
    """Returns the servers that have a saved Cluster state, and that start with it."""
    return [
        node
        for node in desired.all_servers
        if (facts := observed.facts.get(node.host))
        and node.paths.nodes_conf in facts.existing_paths
        and not starts_plain(facts, node.paths)
    ]


def silent_only_primary(desired: Desired, observed: Observed) -> DesiredNode | None:
    """Returns the primary of a Cluster of one shard, also on the way there, if only its replicas answer.

    No other primary can vote for one of them.
    """
    views = [view for _, view in desired.answering_servers(observed)]
    owners = {line.id for view in views if view.cluster for line in view.cluster.nodes if line.slots}
    if desired.spec.mode != "cluster" or len(owners) > 1 or any(map(serves_keys, views)):
        return None
    sources = (desired.at(view.primary) for view in views if view.keys or view.offset > 1)
    return next((node for node in sources if node and node.name not in observed.views), None)


def serves_keys(view: NodeView) -> bool:
    return bool(view.cluster.me.slots) if view.cluster else view.role == "primary"


def is_frozen(facts: HostFacts, paths: NodePaths) -> bool:
    """See ``sentinel_file`` in hostfiles/redisconf.py."""
    saved = facts.sentinel_settings.get(paths.folder, {})
    return any(key.startswith("rename-command ") and value == "PING" for key, value in saved.items())


def has_old_links(view: NodeView, *, tls: bool) -> bool:
    return view.config.get("tls-cluster" if view.cluster else "tls-replication") == ("no" if tls else "yes")


def stage_in_files(hosts: Mapping[str, HostFacts | Unreachable]) -> TlsStage:
    """For hosts without an identity: it was damaged, or ``redkeep release`` has deleted it along with managed.conf."""
    for facts in hosts.values():
        if not (isinstance(facts, HostFacts) and facts.certificates):
            continue
        numbers = {int(folder) for folder in facts.started_folders if folder.isdecimal()}
        for path in facts.managed_files:
            paths = NodePaths(path.rsplit("/", 2)[0], "", sentinel=False)
            saved = saved_settings(facts, paths).values
            if paths.name.isdecimal() and saved.get("tls-port") == str(int(paths.name) + TLS_OFFSET):
                return (
                    "only"
                    if saved.get("port") == "0"
                    else "both"
                    if saved.get("tls-replication") == "yes"
                    else "added"
                )
        ports = {sock.port for sock in facts.listeners}
        if (
            numbers
            and not facts.managed_files
            and all(n + TLS_OFFSET in ports and n not in ports for n in numbers)
        ):
            return "only"
    return ""
