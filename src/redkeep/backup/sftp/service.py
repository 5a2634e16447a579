"""What ``plan``, ``apply`` and ``destroy`` do about an SFTP store, around the set-up of ``backup/setup.py``."""

from __future__ import annotations

from contextlib import suppress
from dataclasses import dataclass, field, replace

from redkeep.backup.setup import BACKUPS, renew_for_modules
from redkeep.backup.sftp.installing import Declined, Installation
from redkeep.backup.sftp.review import review
from redkeep.errors import RedkeepError
from redkeep.messages import tr
from redkeep.model.backup.sftpaddress import SftpAddress
from redkeep.model.events import Approve, Emit, Event, Note
from redkeep.model.finding import Finding
from redkeep.planning.backup.refill import refills
from redkeep.planning.derive import State
from redkeep.run.health.backuptimes import recorded_on, store_id
from redkeep.run.session import Session
from redkeep.state.secrets.passwords import BACKUP
from redkeep.usecases.apply.services import Outcome, Review, Service


@dataclass(eq=False)
class SftpBackups:
    """Backups for one command. The hosts' login is tried only after a change or a failure."""

    address: SftpAddress
    approve: Approve
    emit: Emit
    _has_tried: bool = False
    _has_mended: bool = False
    #: why the key could not be installed
    _error: RedkeepError | None = None
    #: what ``confirm`` has found, if the store has failed
    _failed: Outcome | None = None
    _held_back: list[Event] = field(default_factory=list)

    @property
    def service(self) -> Service:
        return replace(BACKUPS, set_up=self._set_up, confirm=self._confirm, review=self._review)

    async def prepare(self, deployment: Session, state: State) -> None:
        """Runs before the first step. Only a new store or a refill is worth a wait: the steps might end an outage."""
        await renew_for_modules(deployment, state)
        facts, settings = state.observed.facts, deployment.layout.backup_settings
        hosts = {node.host for node in state.desired.servers} & facts.keys()
        is_first = not any(settings in facts[name].existing_paths for name in hosts)
        if is_first or deployment.edit.touches("backup.to") or refills(state.desired, state.observed):
            await self._let_hosts_in(deployment, state)

    async def _let_hosts_in(self, deployment: Session, state: State) -> None:
        """Raises no error: the store must not keep ``apply`` from ending an outage."""
        self._has_tried = True
        installation = Installation(deployment, state, self.address, self.approve, self.emit)
        try:
            self._has_mended = await installation.run()
            if await _has_another_store(deployment, state):
                installation.require_route()
        except RedkeepError as error:
            self._error = error

    async def _confirm(self, deployment: Session, state: State, emit: Emit) -> Outcome | None:
        events: list[Event] = []
        outcome = await BACKUPS.confirm(deployment, state, events.append)
        if outcome and not outcome.was_in_order:
            self._failed, self._held_back = outcome, events
            return None
        for event in events:
            emit(event)
        return outcome

    async def _set_up(self, deployment: Session, state: State, emit: Emit) -> Outcome:
        if not self._has_tried:
            await self._let_hosts_in(deployment, state)
        if self._error and await _has_another_store(deployment, state):
            self._error.what = tr("{problem}; the hosts keep the previous store", problem=self._error.what)
            return Outcome("backups", errors=(self._error,))
        if isinstance(self._error, Declined):
            return Outcome("backups", errors=(self._error,))
        if self._failed and not self._has_mended:
            outcome = self._failed
            for event in self._held_back:
                emit(event)
        else:
            outcome = await BACKUPS.set_up(deployment, state, emit)
            outcome = replace(outcome, is_new=outcome.is_new or (self._has_mended and not outcome.errors))
        if self._error and outcome.errors:
            return replace(outcome, errors=(self._error,))
        if error := self._error:
            text = tr(
                "warning  no key was installed at the backup store: {what}. {next}",
                what=error.what,
                next=error.next,
            )
            emit(Note(text))
        return outcome

    async def _review(self, deployment: Session, state: State) -> Review:
        try:
            return await review(deployment, state, self.address, self.approve)
        except RedkeepError as error:
            why = tr("apply cannot set up backups, and exits with 1")
            return Review(
                (Finding("plan-backup-login", "warning", "backup.to", error.what, why, error.next),)
            )


async def _has_another_store(deployment: Session, state: State) -> bool:
    """Whether the hosts' backups go to another place than ``backup.to``."""
    layout, section = deployment.layout, deployment.spec.backup
    assert section
    wanted = store_id(section.to, deployment.secrets_file.passwords.get(BACKUP, ""))
    for name, facts in state.observed.facts.items():
        with suppress(RedkeepError):
            if layout.backup_settings in facts.existing_paths:
                return (await recorded_on(deployment.fleet.hosts[name], layout.base)).get(
                    "store", wanted
                ) != wanted
    return False
