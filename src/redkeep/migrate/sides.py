"""The two sides of a migration, with their connections. ``opening.py`` connects them.

The old server is the one that applications leave. The new server is the deployment's server that receives its keys.
"""

from __future__ import annotations

import contextlib
import shlex
from collections.abc import AsyncIterator, Mapping, Sequence
from dataclasses import dataclass, field, replace
from functools import partial
from typing import Any, Literal

from redkeep.hosts.base import Host
from redkeep.hosts.detach import detached
from redkeep.hostscripts import script
from redkeep.keys.primaries import (
    Primaries,
    Primary,
    primaries_of_deployment,
    primaries_of_file,
    read_primary,
)
from redkeep.messages import tr
from redkeep.messages.recognition import recognized
from redkeep.migrate.control import kept_alive, name_connections
from redkeep.migrate.oldside import OldSide
from redkeep.migrate.steps.proxies import abandoned_proxies, require_reachable_proxies, update_proxies
from redkeep.model.containers.container import Container, ContainerName
from redkeep.model.endpoint import FRONT
from redkeep.model.events import Note
from redkeep.model.hostfiles import RemoteFile
from redkeep.model.plan import Step
from redkeep.model.slots import SLOTS
from redkeep.model.values import Value
from redkeep.planning.derive import State
from redkeep.planning.desired import DesiredNode
from redkeep.planning.hostfiles.gate import shell_variables
from redkeep.planning.hostfiles.managedconf import server_file
from redkeep.planning.migrate.record import MIGRATE
from redkeep.planning.provision import has_lost_its_files
from redkeep.run.jobs.job import Job
from redkeep.run.steps import ACTIONS, Context

#: The new server's ``cluster-node-timeout`` during a migration: ten years. The old server has no Cluster bus, so the
#: new server treats it as failed after this timeout. In our tests, the new server then refused reads, and refused
#: writes for five seconds after its promotion.
_NODE_TIMEOUT_MS = 10 * 365 * 86_400_000
#: A login that no server accepts. A replica that has it cannot reconnect to its primary.
INVALID_LOGIN = {"masteruser": "nobody-until-redkeep-migrate", "masterauth": "none"}


class OldContainer(Value):
    """An old server's container."""

    host: Host
    container: Container
    #: all containers of that host
    neighbours: Sequence[Container]

    @property
    def name(self) -> ContainerName:
        return ContainerName(self.host.name, self.container.lasting_name)


@dataclass(kw_only=True)
class Sides(OldSide):
    """The two sides of a migration, with open connections: the old server and the new server."""

    state: State
    #: the new server as the deployment file describes it
    new_node: DesiredNode
    #: the new server alone; it is listed here even while it is a replica, but not while it is down
    new_primaries: Primaries
    #: why keys are copied one by one, if this command has chosen that
    why_no_replication: str = ""
    #: the result of ``skipped_commands`` from before the keys were compared
    skipped: str = ""
    #: for --back: how long the comparison took, if it has found keys that need a repair
    repair_seconds: float | None = None
    #: whether the new server's host has turned out to be unable to run jobs
    no_jobs: bool = False
    #: the connections of ``open_copy`` that are in use
    open_copies: list[Primaries] = field(default_factory=list)
    #: the old server's container, if this command has named it
    container: OldContainer | None = None

    @property
    def into_cluster(self) -> bool:
        """Whether the deployment is a Cluster. While the new server replicates, it is that Cluster's only member."""
        return self.deployment.spec.mode == "cluster"

    @property
    def new_uses_tls(self) -> bool:
        return self.state.tls.on

    @property
    def new_host(self) -> Host:
        return self.deployment.fleet.hosts[self.new_node.host]

    @property
    def job(self) -> Job:
        """The job that copies keys, or lets the new server synchronize (``keywork.py``). It outlives a command."""
        return Job(self.new_host, self.deployment.layout, MIGRATE)

    @property
    def disk_settings(self) -> dict[str, str]:
        """Settings that turn on the new server's append-only file, if the deployment has no other copy of its keys.

        ``crashes.py`` explains why.
        """
        alone = self.into_cluster or len(self.state.desired.servers) == 1
        needed = alone and not self.deployment.spec.aof and not self.migration.copied
        return {"appendonly": "yes"} if needed else {}

    @property
    def replica_settings(self) -> dict[str, str]:
        """The settings that the new server has while it replicates from the old one. ``link.py`` explains the login."""
        settings = INVALID_LOGIN | self.disk_settings
        if self.new_uses_tls:
            settings["tls-replication"] = "no"
        if self.into_cluster:
            return settings | {"cluster-node-timeout": str(_NODE_TIMEOUT_MS), "min-replicas-to-write": "0"}
        # The old Sentinels have no permission to promote the new server, so a failover to it would time out.
        return settings | {"replica-priority": "0"}

    @property
    def new(self) -> Primary:
        return self.new_primaries.nodes[0]

    @property
    def new_as_source(self) -> Primaries:
        """The new server, for reading keys from it. A Cluster node refuses commands with keys of several hash slots."""
        return replace(self.new_primaries, slots=[0] * SLOTS if self.into_cluster else [])

    @property
    def old_login_variables(self) -> dict[str, str]:
        """The variables with which ``lib/client.sh`` logs in to the old servers. It needs a client program only for TLS."""
        tls, user = self.old_uses_tls, self.migration.user
        return {
            "GATE_USER": "" if user == "default" else user,
            "GATE_PASSWORD": self.migration.password,
            "TLS": "yes" if tls else "",
            "CLI": (self.state.installed[self.new_node.host].cli or "") if tls else "",
        }

    async def settle(self, phase: Literal["following", "moved"], **changes: Any) -> None:
        """Stores which side is the primary, and leads the proxies there."""
        await self.store(phase=phase, **changes)
        await self.lead_proxies()

    @property
    def endpoint(self) -> str:
        """The proxies' address if they stand in front of the old server (``front.py``). Otherwise empty."""
        endpoint = self.deployment.spec.endpoint
        return str(endpoint.address) if endpoint and FRONT in self.deployment.unfinished.requests else ""

    async def lead_proxies(self) -> None:
        """Leads the proxies to the side that is the primary in this phase."""
        if self.endpoint:
            async with self.only_warn(tr("a proxy might lead to the wrong server. Repeat the command")):
                await update_proxies(self.deployment, self.state)

    @contextlib.asynccontextmanager
    async def open_copy(self) -> AsyncIterator[Primaries]:
        """Connects to the servers that hold the copy of the old server's keys."""
        if not self.migration.copied:
            yield self.new_as_source
            return
        opening = (
            primaries_of_deployment(self.deployment, self.state)  # the migration ends without some hosts
            if self.deployment.fleet.failed
            else primaries_of_file(self.deployment.spec, self.deployment.file, self.approve)
        )
        async with opening as copy:
            await name_connections(copy)
            self.open_copies.append(copy)
            try:
                yield copy
            finally:
                self.open_copies.pop()

    def script_folder(self, name: str) -> str:
        return f"{self.deployment.layout.base}/{name}"

    async def start_script(self, name: str, variables: Mapping[str, object], argument: str = "") -> None:
        """Starts a script of ``hostscripts/migrate/`` on the new server's host, where it outlives this command."""
        folder = self.script_folder(name)
        texts = {
            **self.migration.certificates,
            "settings": shell_variables(variables),
            name: script(f"migrate/{name}"),
        }
        await self.new_host.run(f"rm -rf {shlex.quote(folder)}")  # makes the script of an earlier run exit
        await self.new_host.write(
            [RemoteFile(f"{folder}/{n}", text.encode(), 0o600) for n, text in texts.items()]
        )
        start = detached("bash", f"./{name}", *filter(None, [argument]))
        await self.new_host.run(f"cd {shlex.quote(folder)} || exit\n{start}")

    def context(self) -> Context:
        """Returns the context in which the steps of a plan run (``run/steps``)."""
        passwords = {"sentinel": self.deployment.secrets.sentinel}
        fleet, state = self.deployment.fleet, self.state
        return Context(fleet, state.desired, state.observed, self.approve, self.emit, passwords)

    def kept_alive(self) -> contextlib.AbstractAsyncContextManager[None]:
        return kept_alive(lambda: (self.old_primaries, self.new_primaries, *self.open_copies))

    async def confirm_cutover(self, detail: str, changes: Sequence[str], *, back: bool = False) -> None:
        """Lists what applications must change, and asks the user. In ``changes``, "they" are the applications."""
        source, name = self.migration.source, self.deployment.spec.name
        text = (
            tr("make {source} the primary again?", source=source)
            if back
            else tr("make {name} the primary instead of {source}?", name=name, source=source)
        )
        first = tr(
            "they must use the new primary: prepare their new settings, and restart them right after this change"
        )
        if self.into_cluster and not self.old_primaries.cluster and not back:
            changes = [*changes, tr("they must use a Cluster client")]
        warnings = () if back else [recognized(text) for text in self.migration.warnings]
        firsts = [first]
        if address := self.endpoint:
            require_reachable_proxies(self.deployment)
            firsts = abandoned_proxies(self.deployment)
            for warning in firsts:
                self.emit(Note(tr("warning: {text}", text=warning)))
            detail += (
                tr(
                    " Applications that use the endpoint {address} need the other server's password.",
                    address=address,
                )
                if self.result.other_password
                else tr(
                    " Applications that use the endpoint {address} follow by themselves. Others need a restart.",
                    address=address,
                )
            )
        await self.confirm(text, detail, [*firsts, *changes, *warnings])

    async def run_step(self, step: Step) -> None:
        """Runs one plan step, as ``apply`` would."""
        await ACTIONS[step.action](self.context(), step)

    async def save_settings(self, changes: Mapping[str, str], node: DesiredNode | None = None) -> None:
        """Writes the new server's ``managed.conf``, or that of ``node``, so that these changes survive a restart."""
        node = node or self.new_node
        managed = next(file for file in node.files if file.path == node.paths.managed)
        if changes:
            text = server_file({**node.settings, **changes}, node.defaulted - changes.keys())
            managed = replace(managed, content=text.encode())
        await self.deployment.fleet.hosts[node.host].write([managed])

    async def rewrite_config(self, node: DesiredNode) -> None:
        """Skips a server whose files were deleted: it cannot start again until it gets new ones."""
        if not has_lost_its_files(node, self.state.observed):
            await self.deployment.fleet.call(node, "CONFIG", "REWRITE")

    @property
    def reaches_new_host(self) -> bool:
        return self.new_node.host in self.state.observed.facts

    async def connect_new(self) -> None:
        self.new_primaries = Primaries(self.new_node.name, [await self._connect(self.new_node)])
        await name_connections(self.new_primaries)

    async def _connect(self, node: DesiredNode) -> Primary:
        client = await self.deployment.fleet.new_client(node, timeout=60.0)
        self.stack.callback(client.close)
        if self.into_cluster:
            await client.call("READONLY")  # allows reads from a replica
        primary = await read_primary(client, node.name)
        primary.connect_again = partial(self._connect, node)
        return primary
