"""What an observation knows about the proxies of ``endpoint:``, and what the deployment's hosts record about them."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import field, replace

from redkeep.model.deploymentfile.hosts import HostSpec
from redkeep.model.deploymentfile.spec import Spec
from redkeep.model.endpoint import ProxyRecord
from redkeep.model.network.privateranges import is_public
from redkeep.model.topology import ProxyView, Unreachable
from redkeep.model.values import Value
from redkeep.planning.hostfiles.layout import ProxyLayout
from redkeep.planning.network.networks import detect_addresses


class ProxyFacts(Value):
    """The keys are the names of application hosts."""

    #: what the deployment's hosts have recorded
    recorded: Mapping[str, ProxyRecord] = field(default_factory=dict)
    in_file: Mapping[str, ProxyRecord] = field(default_factory=dict)
    #: ``None`` if the command does not connect to these hosts
    views: Mapping[str, ProxyView | Unreachable] | None = None
    layouts: Mapping[str, ProxyLayout] = field(default_factory=dict)

    def records(self, spec: Spec, *, public_servers: bool) -> dict[str, ProxyRecord]:
        """Returns what the hosts are to record. A removed proxy stays in the record while it cannot be reached.

        The plan removes a reachable one before it writes the record. ``public_servers`` means that proxies connect to
        public addresses.
        """
        if self.views is None:
            return dict(self.recorded)
        records = {n: r for n, r in self.recorded.items() if isinstance(self.views.get(n), Unreachable)}
        for host in spec.endpoint.hosts if spec.endpoint else ():
            record, view = self.in_file[host.name], self.views[host.name]
            if isinstance(view, Unreachable):
                records.setdefault(host.name, record)
                continue
            entry = HostSpec(name=host.name, ssh=record.ssh)
            found = detect_addresses(next((h for h in spec.hosts if h.name == host.name), entry), view.facts)
            public = host.public or found.public or (entry.ssh_host if is_public(entry.ssh_host) else "")
            addresses = dict.fromkeys((found.private, public if public_servers else host.public))
            records[host.name] = replace(record, addresses=tuple(filter(None, addresses)))
        return records
