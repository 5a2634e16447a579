"""What a command has of a migration even if no host of the deployment answers: the record, and the old server."""

from __future__ import annotations

import contextlib
from collections.abc import AsyncIterator, Sequence
from dataclasses import dataclass, replace
from typing import Any, Literal

from redkeep.errors import RedkeepError
from redkeep.hosts.base import Host
from redkeep.keys.primaries import (
    Primaries,
    Primary,
)
from redkeep.messages import tr
from redkeep.migrate.control import kept_alive
from redkeep.migrate.result import MigrationResult
from redkeep.model.events import Approval, Approve, Emit, Note, confirm, question
from redkeep.model.topology import Address
from redkeep.model.typed.targets import Access, parse_target
from redkeep.model.values import Value
from redkeep.observe.visits import Visitor, visitor_for
from redkeep.planning.migrate.facts import Facts, Named
from redkeep.planning.migrate.next import Goal, Request
from redkeep.planning.migrate.record import Migration
from redkeep.run.migrate.observing import route_through
from redkeep.run.migrate.storing import store_migration, stored_access
from redkeep.run.session import Session
from redkeep.wire.client import Opener


class Choices(Value):
    """The options of the command."""

    goal: Goal
    sample_seconds: float = 0
    #: copy key by key, even if replication is possible
    by_copy: bool = False
    #: whether the old server's settings are written into the deployment file
    write_settings: Literal["yes", "ask", "no"] = "no"
    accept_loss: bool = False
    #: whether the lines for a Compose file show the password
    reveal: bool = False

    @property
    def request(self) -> Request:
        return Request(self.goal, self.accept_loss, self.by_copy)


@dataclass(kw_only=True)
class OldSide:
    deployment: Session
    migration: Migration
    choices: Choices
    #: whether an earlier command began this migration
    resumed: bool
    #: the host through which the old server is reached; ``None`` for this computer
    via: Host | None
    approve: Approve
    emit: Emit
    stack: contextlib.AsyncExitStack
    #: why ``old_primaries`` is empty
    old_error: RedkeepError | None = None
    #: whether this command has replaced the stored TLS files
    new_certificates: bool = False
    #: whether a step has seen a change of roles that the facts do not show
    unsure: bool = False
    #: as in ``MigrationResult``
    snapshot_at_risk: bool = False
    #: whether this command has said that the old server's file is not rewritten
    warned_of_file: bool = False
    #: while this is set, ``migration`` has an address that is not stored yet
    named: Named = ""

    def __post_init__(self) -> None:
        #: the credentials for the old server
        self.access: Access = stored_access(self.migration, self.stack)
        #: the old server, or all old primaries if the old deployment is a Cluster
        self.old_primaries = Primaries(self.migration.source, [])
        #: the last observation
        self.facts = Facts(self.migration)
        self.result = MigrationResult("following", self.migration.source)

    @property
    def accept_loss(self) -> bool:
        return self.choices.accept_loss

    @property
    def missing_hosts(self) -> list[str]:
        fleet = self.deployment.fleet
        return [
            host.name
            for host in self.deployment.spec.hosts
            if host.name in {*fleet.failed, *fleet.fact_errors}
        ]

    def found(self, **changes: Any) -> None:
        self.facts = replace(self.facts, found=replace(self.facts.found, **changes))

    def report(self, **changes: Any) -> None:
        self.result = replace(self.result, **changes)

    def warn(self, text: str) -> None:
        self.emit(Note(tr("warning: {text}", text=text)))

    async def store(self, **changes: Any) -> None:
        """Changes these fields of ``migration``, and stores it."""
        self.migration = self.migration.changed(changes, accepts_loss=self.choices.request.accept_loss)
        assert not self.named
        await store_migration(self.deployment, self.migration)

    def route(self, ip: str, port: int) -> Opener:
        return route_through(self.via, ip, port, is_only_host=len(self.deployment.spec.hosts) == 1)

    def kept_alive(self) -> contextlib.AbstractAsyncContextManager[None]:
        return kept_alive(lambda: [self.old_primaries])

    @property
    def old_uses_tls(self) -> bool:
        return parse_target(self.migration.url).tls

    @property
    def old(self) -> Primary:
        return self.old_primaries.nodes[0]

    @property
    def old_address(self) -> Address:
        return parse_target(self.old.name).address

    @contextlib.asynccontextmanager
    async def only_warn(self, consequence: str) -> AsyncIterator[None]:
        """Turns an error into a warning. For steps whose failure does not change which server is the primary."""
        try:
            yield
        except RedkeepError as error:
            warning = tr(
                "warning: {consequence}: {what} ({where})",
                consequence=consequence,
                what=error.what,
                where=error.where,
            )
            self.emit(Note(warning))

    async def ask(self, approval: Approval) -> bool:
        async with self.kept_alive():
            return await self.approve(approval)

    async def confirm(self, text: str, detail: str, applications: Sequence[str] = ()) -> None:
        """Asks the user, and raises ``RefusedError`` if the answer is no.

        ``applications`` lists what the user's applications must change.
        """
        approval = question(text, detail, applications=applications)
        await confirm(self.ask, approval, next=tr("run the command again"))

    def visitor(self, url: str) -> Visitor:
        """Returns a ``Visitor``, which connects and logs in to the old server's replicas and Sentinels."""
        visitor = visitor_for([parse_target(url)], self.access)
        visitor.route = self.route
        return visitor
