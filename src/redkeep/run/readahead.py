"""Begins the reads of a command's first observation while the hosts' records are still being read.

Each script on a host costs two round trips, so a command that is far from its hosts should send them all at once. What
to read is guessed from the deployment file. A read is used only if the observation asks for exactly the same.
"""

from __future__ import annotations

from collections.abc import Collection, Iterator
from contextlib import contextmanager, suppress
from typing import Literal

from redkeep.errors import RedkeepError
from redkeep.hosts.facts.host import gather_facts
from redkeep.hosts.facts.processes import package_of
from redkeep.install import installers
from redkeep.model.deploymentfile.spec import Spec
from redkeep.model.engine.versions import EngineRequest
from redkeep.planning.placement.membership import plan_membership
from redkeep.run.factsquery import facts_query
from redkeep.run.fleet import Fleet
from redkeep.run.health.backuptimes import recorded_on
from redkeep.run.updates import software_of

Read = Literal["observation", "package", "software", "all software", "backups"]


@contextmanager
def reading_ahead(spec: Spec, engine: EngineRequest, fleet: Fleet, reads: Collection[Read]) -> Iterator[None]:
    """The block reads the records. Only for a command that observes before it asks or changes anything."""
    remote = {name: host for name, host in fleet.reachable_hosts.items() if not host.is_local}
    membership = None
    if remote and "observation" in reads:
        with suppress(RedkeepError):  # the observation reports it, if this file counts
            membership = plan_membership(spec, None)
    fleet.drop_reads_ahead()  # those of an early view
    for name, host in remote.items():
        if membership:
            host.ahead.begin(gather_facts, host, facts_query(spec, fleet, membership, name))
            installers.find_ahead(host, engine, spec.engine.model_fields_set)
            for node in membership.on(name):
                host.ahead.begin(fleet.preconnect_node, node)
        if "package" in reads and engine.source == "package":
            host.ahead.begin(package_of, host, f"/usr/bin/{engine.flavor}-server")
        if "software" in reads or "all software" in reads:
            host.ahead.begin(software_of, host, spec.name, "all software" in reads)
    yield
    # This is needed last, and a ninth command at once would delay a record (MAX_CONCURRENT_COMMANDS).
    if "backups" in reads:
        read_backups_ahead(spec, fleet)


def read_backups_ahead(spec: Spec, fleet: Fleet) -> None:
    """For the next ``assess``."""
    for host in fleet.reachable_hosts.values():
        if spec.backup and not host.is_local:
            host.ahead.begin(recorded_on, host, fleet.layout.base)
