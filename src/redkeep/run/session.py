"""An open deployment: the connections to its hosts, its lock and its records. ``opening.py`` creates it.

A session has no options and no results. Those are values: ``planning/request.py`` and ``planning/derive.py``.
"""

from __future__ import annotations

import asyncio
import os
from collections.abc import AsyncIterator, Callable, Collection
from contextlib import asynccontextmanager
from dataclasses import dataclass, field
from functools import cached_property
from pathlib import Path
from typing import TYPE_CHECKING

from redkeep.errors import RedkeepError, RefusedError, UsageError
from redkeep.hosts.base import Host
from redkeep.messages import tr
from redkeep.model.advice import Run
from redkeep.model.deploymentfile.edit import Edit
from redkeep.model.deploymentfile.spec import Spec
from redkeep.model.endpoint import OldServer
from redkeep.model.engine.repository import Repository
from redkeep.model.engine.versions import EngineRequest
from redkeep.model.events import Note
from redkeep.planning.endpoint.proxies import old_server_of
from redkeep.planning.hostfiles.accountacl import tester_password
from redkeep.planning.hostfiles.acl import APP, TESTER, Secrets
from redkeep.planning.hostfiles.layout import Layout
from redkeep.planning.takeover.ownprogram import copies_folder
from redkeep.run.endpoint import Proxies
from redkeep.run.fleet import Fleet
from redkeep.run.waiting import REPORT_TO
from redkeep.state.appliedfile import AppliedFile
from redkeep.state.hostrecords import read_host_records
from redkeep.state.journal import Journal
from redkeep.state.localstate import LocalState
from redkeep.state.lock import locked
from redkeep.state.secrets.hostsecrets import newer_record
from redkeep.state.secrets.keyring import Keyring
from redkeep.state.secrets.passwords import secrets_of
from redkeep.state.secrets.rotation import rotating_roles
from redkeep.state.secrets.secretsfile import SecretsFile
from redkeep.state.unfinished import Unfinished
from redkeep.wire.client import Login

if TYPE_CHECKING:
    from redkeep.run.edits.trial import Trials

_SYNC_SECONDS = 25.0


@dataclass(frozen=True, eq=False)
class Session:
    spec: Spec
    file: Path
    local_state: LocalState
    keyring: Keyring
    fleet: Fleet
    proxies: Proxies
    unfinished: Unfinished
    #: this computer's record from before the hosts were read; an ``apply`` beside this command can write a newer one
    last_seen: Callable[[], AppliedFile | None]
    #: true for the demo, which must leave no files behind: the bundled server runs from the download cache
    temporary: bool = False
    #: whether ``spec`` comes from the hosts' record, and not from ``file`` (``health/applied.py``)
    from_record: bool = False
    #: whether ``spec`` leaves out an edit of ``file`` that waits for ``apply``
    hides_edit: bool = False
    #: all of ``file``, if ``spec`` has the ``mode`` and ``tls`` that the servers still run with
    written: Spec | None = None
    #: the guards of each ``begin_change``; the last one counts
    _guards: list[Callable[[], None]] = field(default_factory=list, init=False)

    @property
    def layout(self) -> Layout:
        return self.fleet.layout

    @property
    def systemd(self) -> bool:
        return self.fleet.systemd

    @property
    def edit(self) -> Edit:
        """How ``spec`` differs from the file that was applied last."""
        return Edit() if self.from_record else self.unfinished.edit(self.spec)

    @property
    def secrets_file(self) -> SecretsFile:
        return self.keyring.contents

    @property
    def secrets(self) -> Secrets:
        return secrets_of(self.secrets_file, auth=self.spec.auth == "password")

    @property
    def rotating(self) -> bool:
        """Whether a rotation of passwords or the CA is in progress, and needs no action from applications now."""
        return bool(rotating_roles(self.secrets_file))

    @property
    def app_login(self) -> Login:
        """The login with which Redkeep tests what applications see. Its keys must start with ``redkeep:``."""
        if not self.spec.application.enabled:
            return Login(TESTER, tester_password(self.secrets.admin))
        return Login(APP, self.secrets.app or "")

    @property
    def wanted_engine(self) -> EngineRequest:
        """The engine according to the deployment file and its defaults alone."""
        return wanted_engine(self.spec, self.file, temporary=self.temporary)

    @property
    def old_server(self) -> OldServer | None:
        return old_server_of(self.unfinished.requests)

    @cached_property
    def trials(self) -> Trials:
        from redkeep.run.edits.trial import Trials  # commands that only look do not need it

        return Trials(self.fleet)

    def require_created(self) -> None:
        """Raises ``UsageError`` before the first ``apply``, and ``HostUnreachable`` if no host can tell."""
        if self.local_state.load_secrets() is None:
            if not self.fleet.reachable_hosts:
                raise self.fleet.none_reachable_error()
            raise UsageError(
                tr("this deployment does not exist yet"), where=str(self.file), next=Run("apply")
            )

    async def require_unchanged_secrets(self) -> None:
        """Raises ``RefusedError`` if passwords or the CA changed since they were read. Call it with the lock held."""
        if not self.keyring.saves:
            return
        stored = await read_host_records(self.fleet.reachable_hosts, self.layout)
        if self.local_state.load_secrets() != self.secrets_file or newer_record(
            self.local_state, stored.secrets
        ):
            raise RefusedError(
                tr(
                    "another command changed the passwords or certificates of this deployment in the meantime"
                ),
                where=str(self.file),
                next=tr("run the same command again"),
            )

    def allow_changes(self, guards: Callable[[], None]) -> None:
        """For ``begin_change``. ``guards`` raises an error if the command may not continue."""
        self.fleet.drop_reads_ahead()
        self._guards.append(guards)

    async def sync_disks(self) -> None:
        """Syncs the hosts' disks, if the command was allowed to change them."""
        if self.may_change and self.systemd:
            await asyncio.gather(*map(_sync_disks, self.fleet.reachable_hosts.values()))

    async def end_changes(self, *, is_synced: bool = False) -> None:
        if not is_synced:
            await self.sync_disks()
        self._guards.clear()

    @property
    def may_change(self) -> bool:
        return bool(self._guards)

    @asynccontextmanager
    async def locked(self, command: str, hosts: Collection[str] | None = None) -> AsyncIterator[None]:
        """Locks these hosts (default: all reachable hosts in the deployment file).

        Then reads the record of unfinished commands and checks the guards again, because another command might have
        run in the meantime.
        """
        if not self.may_change:
            raise RuntimeError(f"{command} changes the deployment without begin_change")
        wanted = self.fleet.reachable_hosts if hosts is None else hosts
        names = [h.name for h in self.spec.hosts if h.name in wanted]
        async with locked([(self.fleet.hosts[n], self.layout.base) for n in names], purpose=command):
            await self.unfinished.read()
            self._guards[-1]()
            with self.keyring.changing():
                yield

    def journal(self, command: str) -> Journal:
        return Journal(self.local_state.folder / "journal.jsonl" if self.keyring.saves else None, command)


def wanted_engine(spec: Spec, file: Path, *, temporary: bool) -> EngineRequest:
    engine = spec.engine
    path = engine.path
    if path and (engine.source == "tarball" or spec.is_local):
        # Do not resolve symlinks, because the name of the program decides whether it runs as a server or a Sentinel.
        path = os.path.abspath(file.parent / os.path.expanduser(path))  # noqa: PTH100, PTH111
    return EngineRequest(
        engine.flavor,
        engine.source,
        engine.version,
        path,
        temporary,
        engine.run_tests,
        engine.sha256,
        copies=copies_folder(spec.name) if engine.source == "binary" else "",
        repository=Repository(
            deployment=spec.name,
            mirror=engine.mirror or "",
            accepted=tuple((engine.fingerprint or "").split()),
        ),
    )


async def _sync_disks(host: Host) -> None:
    """After a change. Files are synced when they are written, but not the work of systemctl, useradd or rm."""
    try:
        await host.run("sync -f /etc /var/lib 2>/dev/null || sync", timeout=_SYNC_SECONDS)
    except RedkeepError as error:
        text = tr("{host} might lose this change in a power cut: {reason}", host=host.name, reason=error.what)
        REPORT_TO.get()(Note(tr("warning: {text}", text=text)))
