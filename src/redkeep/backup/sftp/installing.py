"""Gives every host with a server a way into the SFTP store: the key of the other hosts, or else a new one."""

from __future__ import annotations

import asyncio
import shlex
from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field, replace

from redkeep.backup.hosts import server_hosts
from redkeep.backup.sftp.hostkey import StoreKey, read_key, remove_key, write_key
from redkeep.backup.sftp.machine import Machine, keys_file, owner_login, routes
from redkeep.backup.sftp.trial import Trial, try_login
from redkeep.errors import CommandFailed, HostError, RefusedError
from redkeep.messages import joined, tr
from redkeep.messages.lists import listed
from redkeep.messages.text import Command
from redkeep.model.advice import Run
from redkeep.model.backup.sftpaddress import SftpAddress
from redkeep.model.events import Approve, Emit, Note, question
from redkeep.planning.derive import State
from redkeep.run.session import Session

#: The status of hostscripts/sftpstore/account.sh if useradd fails.
_NO_USER = 73


class Declined(RefusedError):
    """The owner wants no key at the store."""


async def try_all(
    deployment: Session, state: State, address: SftpAddress, *, writes: bool
) -> dict[str, Trial]:
    """Returns host with a server -> its trial. Raises ``RefusedError`` if the folder that ``apply`` has made is gone."""
    names = server_hosts(state)
    trials = await asyncio.gather(*(try_login(deployment, name, address, writes=writes) for name in names))
    if any(trial.cause == "gone" for trial in trials):  # a new folder would hide that a disk is not mounted
        folder = address.folder(deployment.spec.name)
        raise RefusedError(
            tr("the folder of the backups is gone: {folder}", folder=folder),
            where=f"backup.to: {address.host}",
            next=tr(
                "mount its disk there. If it is lost, create the folder, and run {apply} again: {command}",
                apply=Run("apply").conditional,
                command=Command(shlex.join(["mkdir", "-p", folder])),
            ),
        )
    return dict(zip(names, trials, strict=True))


def has_worked(deployment: Session, state: State) -> bool:
    """Whether this store has a verified backup of these hosts."""
    proved = deployment.layout.backup_proved
    has_proof = any(proved in facts.existing_paths for facts in state.observed.facts.values())
    return has_proof and not deployment.edit.touches("backup.to")


def needs_new_key(deployment: Session, state: State, trials: Mapping[str, Trial]) -> bool:
    """A store that has worked and does not answer is only down. Otherwise, its name might be the owner's alias."""
    if all(trial.works for trial in trials.values()) or any(t.works and t.has_key for t in trials.values()):
        return False
    if any(trial.needs_key for trial in trials.values()):
        return True
    return not (any(t.has_key or t.works for t in trials.values()) or has_worked(deployment, state))


def data_host_warning(state: State, trials: Mapping[str, Trial], fingerprint: str = "") -> str:
    """Recognizes the store's machine by its SSH host key. Empty if it has no server."""
    offered = {fingerprint, *(trial.offered for trial in trials.values())}
    names = [name for name, trial in trials.items() if offered.intersection(trial.own)]
    if not names:
        return ""
    if len({node.host for node in state.desired.servers}) == 1:
        return tr(
            "the backup store is on {host}, the only host with data: if it is lost, the backups are lost too",
            host=names[0],
        )
    return tr(
        "the backup store is on {host}, a host with data: if it is lost, a copy and all backups are lost together",
        host=listed(names),
    )


def what_is_added(machine: Machine, user: str, obstacle: str) -> str:
    """For the question, and for ``plan``."""
    values = {"user": user, "file": keys_file(machine.deployment, user), "folder": machine.folder}
    if user == machine.own_user:
        return tr(
            "the user {user}, without a shell or password; its folder {folder}; and in {file} a key that can use "
            "only SFTP",
            **values,
        )
    return tr(
        "the folder {folder}, and in {file} a key that can use only SFTP. It gets no user of its own, because "
        "{obstacle}. So root on the hosts can change all files of {user} there, also authorized_keys, and can "
        "then log in as {user}",
        obstacle=obstacle,
        **values,
    )


@dataclass
class Installation:
    deployment: Session
    state: State
    address: SftpAddress
    approve: Approve
    emit: Emit
    #: host -> its last trial
    trials: dict[str, Trial] = field(default_factory=dict)

    async def run(self) -> bool:
        """Returns whether a host has got a way in. Raises ``RedkeepError`` if the key cannot be installed."""
        self.trials = await try_all(self.deployment, self.state, self.address, writes=True)
        failing = self._failing
        if failing:
            await self._mend_with_present_keys()
        if needs_new_key(self.deployment, self.state, self.trials):
            async with owner_login(self.deployment, self.address, self.approve) as machine:
                await self._install(machine)
        return self._failing != failing

    def require_route(self) -> None:
        """Raises ``HostError`` if no host has reached the store."""
        if all(trial.cause == "unreachable" for trial in self.trials.values()):
            raise HostError(
                tr(
                    "{hosts} cannot log in to the backup store: {reason}",
                    hosts=listed(self.trials),
                    reason=next(iter(self.trials.values())).words or tr("it does not answer"),
                ),
                where="backup.to",
                next=tr(
                    "check that {host} runs, and allow these hosts on its SSH port", host=self.address.host
                ),
            )

    @property
    def _failing(self) -> list[str]:
        return [name for name, trial in self.trials.items() if not trial.works]

    async def _mend_with_present_keys(self) -> None:
        """A host can be new, the store can have another address, and the owner can have prepared root's keys."""
        deployment, address = self.deployment, self.address
        hosts, layout = deployment.fleet.hosts, deployment.layout
        holders = [name for name, trial in self.trials.items() if trial.has_key and not trial.needs_key]
        for holder in sorted(holders, key=lambda name: not self.trials[name].works):
            if key := await read_key(hosts[holder], layout, address):
                await self._give(self._failing, key)
                return
        for name in self._failing:
            if self.trials[name].has_key and address.user:
                trial = await try_login(deployment, name, address, writes=False, prepared=True)
                if trial.works:
                    await remove_key(hosts[name], layout, address)
                    self.trials[name] = trial

    async def _give(self, names: Iterable[str], key: StoreKey, peer: str = "") -> None:
        """Each host keeps the first route that leads to the store, or else the best one."""
        deployment, address = self.deployment, self.address

        async def give(name: str) -> None:
            host, layout = deployment.fleet.hosts[name], deployment.layout
            found = await routes(deployment, self.state, address, name, peer)
            found = list(dict.fromkeys([*found, key.route] if key.route[0] else found))
            present = await read_key(host, layout, address) if self.trials[name].has_key else None
            first = replace(key, route=present.route if present and present.route in found else found[0])
            if first != present:
                await write_key(host, layout, address, first)
                self.trials[name] = await try_login(deployment, name, address, writes=True)
            for route in found:
                if self.trials[name].is_elsewhere and route != first.route:
                    trial = await try_login(deployment, name, address, writes=True, route=route)
                    if not trial.is_elsewhere:
                        await write_key(host, layout, address, replace(key, route=route))
                        self.trials[name] = trial

        await asyncio.gather(*map(give, names))

    async def _install(self, machine: Machine) -> None:
        look = await machine.look()
        if warning := data_host_warning(self.state, self.trials, machine.fingerprint):
            self.emit(Note(tr("warning  {text}", text=warning)))
        obstacle = look.obstacle
        if not obstacle:
            await self._confirm(machine, machine.own_user, "")
            if not (obstacle := await self._install_for_own_user(machine)):
                return
            await machine.prepare_for_login(look)
        await self._confirm(machine, machine.login, obstacle)
        private_key, line = machine.new_key()
        await machine.prepare_for_login(look)
        lines, reason = [], tr("it does not accept the key")
        try:
            lines = await machine.authorize(machine.login, line)
        except HostError as error:
            reason = error.what
        # The hosts get the key in any case, so that the owner can add the line by hand.
        await self._give_new(machine, machine.login, private_key)
        if refusal := self._refusal():
            if refusal.cause in ("folder", "gone"):
                raise HostError(
                    tr("{user} may not write to {folder}", user=machine.login, folder=machine.folder),
                    where=f"backup.to: {self.address.host}",
                    next=tr("give that folder to this user, or write another path in backup.to"),
                )
            raise HostError(
                tr("the hosts cannot log in to the backup store: {reason}", reason=reason),
                where=joined(": ", filter(None, ["backup.to", refusal.words])),
                next=tr(
                    "sshd ignores ~/.ssh/authorized_keys if others can write to that folder or the home: run chmod "
                    "go-w ~ ~/.ssh as {account}. If it takes keys from another place, add this line there. Then run "
                    "{apply} again:\n  {line}",
                    account=self.address.account,
                    apply=Run("apply"),
                    line=line,
                ),
            )
        self._report(machine, machine.login, lines)
        warning = tr(
            "warning  that key can change all files of {user} on {host}. It has no user of its own, because {obstacle}",
            user=machine.login,
            host=self.address.host,
            obstacle=obstacle,
        )
        self.emit(Note(warning))

    async def _install_for_own_user(self, machine: Machine) -> str:
        """Returns why that does not work, or an empty string."""
        private_key, line = machine.new_key()
        try:
            lines = await machine.authorize(machine.own_user, line)
        except CommandFailed as error:
            if (
                error.status != _NO_USER
            ):  # such as a full disk, which is no reason to give the key more rights
                raise
            return tr(
                "that user cannot be set up ({reason})", reason=error.output.strip().rpartition("\n")[2]
            )
        await self._give_new(machine, machine.own_user, private_key)
        if refusal := self._refusal():
            if refusal.cause in ("folder", "gone"):
                return tr("{user} may not write to {folder}", user=machine.own_user, folder=machine.folder)
            return tr(
                "sshd does not let {user} in (see AllowUsers and AuthorizedKeysFile)", user=machine.own_user
            )
        self._report(machine, machine.own_user, lines)
        return ""

    async def _give_new(self, machine: Machine, user: str, private_key: bytes) -> None:
        await self._give(
            self.trials, StoreKey(user, private_key, machine.host_key, ("", 0)), machine.host.peer
        )

    def _refusal(self) -> Trial | None:
        """Returns a trial that has reached the store and failed, unless another one has worked."""
        if any(trial.works for trial in self.trials.values()):
            return None
        return next(
            (t for t in self.trials.values() if t.cause in ("refused", "folder", "gone", "other")), None
        )

    async def _confirm(self, machine: Machine, user: str, obstacle: str) -> None:
        host = self.address.host
        detail = tr("This adds to {host}: {what}.", host=host, what=what_is_added(machine, user, obstacle))
        if any(trial.cause == "changed-host-key" for trial in self.trials.values()):
            text = tr(
                "warning  the SSH host key of {host} is not the one that the hosts know. They get the key that "
                "this computer trusts: {fingerprint}",
                host=host,
                fingerprint=machine.fingerprint,
            )
            self.emit(Note(text))
        if not await self.approve(
            question(tr("install a key for the backups on {host}?", host=host), detail)
        ):
            raise Declined(
                tr("the hosts have no key for the backup store, because the question was declined"),
                where="backup.to",
                next=tr(
                    "write another place in backup.to, or run {apply} again and answer yes",
                    apply=Run("apply"),
                ),
            )

    def _report(self, machine: Machine, user: str, lines: list[str]) -> None:
        file, host = keys_file(self.deployment, user), self.address.host
        self.emit(Note(tr("{host}: the hosts' key for backups is in {file}", host=host, file=file)))
        prefix = machine.comment.rpartition(":")[0] + ":"
        comments = [word for line in lines for word in line.split()[-1:] if word.startswith(prefix)]
        if others := [comment for comment in comments if comment != machine.comment]:
            text = tr(
                "warning  that file also has the key of earlier hosts. If they are lost, delete the line with {comment}",
                comment=listed(others),
            )
            self.emit(Note(text))
