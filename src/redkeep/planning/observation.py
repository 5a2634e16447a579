"""What ``derive.py`` knows besides the deployment file and the request: one observation, and the credentials."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import field
from typing import Any

from redkeep.model.engine.process import ProcessFacts
from redkeep.model.engine.serverdefaults import EngineDefaults
from redkeep.model.engine.versions import Engine, EngineRequest, Installed
from redkeep.model.modules.installed import ModuleTrial
from redkeep.model.topology import HostFacts, NodeView, Unreachable
from redkeep.model.values import Value
from redkeep.planning.compose import HostCertificate
from redkeep.planning.endpoint.proxyfacts import ProxyFacts
from redkeep.planning.hostfiles.acl import Secrets
from redkeep.planning.hostfiles.layout import Layout
from redkeep.planning.placement.membership import StoredMembership


class Observation(Value):
    """All that was read from hosts, nodes and records. ``run/observing.py`` makes it."""

    layout: Layout
    systemd: bool
    #: the hosts of the deployment file, and the removed hosts that still have nodes
    hosts: Mapping[str, HostFacts | Unreachable]
    #: the engine that was looked for, the hosts that have it, and what its source is expected to install
    engine_request: EngineRequest
    installed: Mapping[str, Installed]
    offered_engine: Engine
    #: the nodes that were asked; the others have never been started
    nodes: Mapping[str, NodeView | Unreachable] = field(default_factory=dict)
    twins: Mapping[str, NodeView | Unreachable] = field(default_factory=dict)
    proxies: ProxyFacts = field(default_factory=ProxyFacts)
    #: what trial servers have answered
    engine_defaults: Mapping[Installed, EngineDefaults] = field(default_factory=dict, repr=False)
    module_trials: Mapping[str, ModuleTrial] = field(default_factory=dict)
    #: While no host in the file has a record: the members that this computer's earlier hosts have recorded, or that the
    #: old servers of a takeover report. Without such members, the earlier hosts that do not answer.
    found_members: StoredMembership | None = None
    silent_members: frozenset[str] = frozenset()
    #: in a takeover: the processes of the old servers that still run
    old_processes: Mapping[str, ProcessFacts] = field(default_factory=dict)
    #: the unfinished requests that the hosts have stored
    unfinished: Mapping[str, Any] = field(default_factory=dict, repr=False)
    #: from the local state: the hosts that this computer has removed, and the server that it has promoted last
    removed_here: frozenset[str] = frozenset()
    promoted: str = ""
    #: the primary's address in the command's previous observation; it counts while the nodes name no primary
    last_primary: tuple[str, int] | None = None


class Credentials(Value):
    """The passwords and certificates that the hosts are to have. ``state/secrets/keyring.py`` makes them."""

    deployment_id: str
    secrets: Secrets = field(repr=False)
    #: the content of ``secrets.json`` on a host
    record: bytes = field(repr=False)
    #: host -> its certificate; empty without TLS, and until ``apply`` has created the CA
    certificates: Mapping[str, HostCertificate] = field(default_factory=dict)
