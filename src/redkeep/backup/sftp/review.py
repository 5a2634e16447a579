"""What ``plan`` says about an SFTP store: the login, the free space, and the machine. It writes nothing."""

from __future__ import annotations

from collections.abc import Iterator, Mapping

from redkeep.backup.sftp.installing import (
    data_host_warning,
    has_worked,
    needs_new_key,
    try_all,
    what_is_added,
)
from redkeep.backup.sftp.machine import owner_login, routes
from redkeep.backup.sftp.trial import Trial, unreachable_from
from redkeep.messages import tr
from redkeep.messages.lists import listed
from redkeep.model.backup.sftpaddress import SftpAddress
from redkeep.model.events import Approve
from redkeep.model.finding import Finding
from redkeep.model.typed.sizes import human
from redkeep.planning.backup.verificationtraffic import data_bytes, store_needs
from redkeep.planning.derive import State
from redkeep.run.session import Session
from redkeep.usecases.apply.services import Review


async def review(deployment: Session, state: State, address: SftpAddress, approve: Approve) -> Review:
    """Needs the owner's login only if ``apply`` would. Raises its errors."""
    trials = await try_all(deployment, state, address, writes=False)
    free = next((trial.free for trial in trials.values() if trial.free is not None), None)
    fingerprint, pending, findings = "", [], []
    if needs_new_key(deployment, state, trials):
        async with owner_login(deployment, address, approve) as machine:
            look = await machine.look()
            fingerprint, free = machine.fingerprint, look.free
            user = machine.login if look.obstacle else machine.own_user
            added = what_is_added(machine, user, look.obstacle)
            pending.append(
                tr("backup: apply asks, and then adds to {host}: {what}", host=address.host, what=added)
            )
            silent = await _without_route(deployment, state, address, machine.host.peer, trials)
    else:
        has_source = any(trial.works and trial.has_key for trial in trials.values())
        lacking = [name for name, t in trials.items() if has_source and (t.needs_key or not t.has_key)]
        if lacking:
            pending.append(tr("backup: {hosts} will get the key for the store", hosts=listed(lacking)))
        silent = {name: t.words for name, t in trials.items() if not t.works and name not in lacking}
    if silent:
        evidence = tr(
            "{hosts} cannot log in to the backup store: {reason}",
            hosts=listed(silent),
            reason=next(iter(silent.values())) or tr("it does not answer"),
        )
        fix = tr("check that {host} runs, and allow these hosts on its SSH port", host=address.host)
        why = tr("they cannot store backups")
        findings.append(Finding("plan-backup-login", "warning", "backup.to", evidence, why, fix))
    if evidence := data_host_warning(state, trials, fingerprint):
        why = tr("backups should survive the loss of the hosts with data")
        fix = tr("write a machine without data in backup.to, or a bucket")
        findings.append(Finding("plan-backup-on-data-host", "warning", "backup.to", evidence, why, fix))
    notes = list(pending)
    if free is not None:
        findings += _space(deployment, state, address, free)
        notes.append(
            tr("backup: the login to {host} works; {free} are free", host=address.host, free=human(free))
        )
    elif not silent:
        notes.append(
            tr("backup: the login to {host} works; it does not tell its free space", host=address.host)
        )
    return Review(tuple(findings), tuple(notes), tuple(pending))


async def _without_route(
    deployment: Session, state: State, address: SftpAddress, peer: str, trials: Mapping[str, Trial]
) -> dict[str, str]:
    """Returns host -> reason, for the hosts that reach no SSH port of the store."""
    silent = {}
    for name, trial in trials.items():
        if not trial.offered:
            found = await routes(deployment, state, address, name, peer)
            if reason := await unreachable_from(deployment.fleet.hosts[name], found):
                silent[name] = reason
    return silent


def _space(deployment: Session, state: State, address: SftpAddress, free: int) -> Iterator[Finding]:
    """A store in use has most of its backups already, and needs room only for the next ones."""
    assert deployment.spec.backup
    data = data_bytes(state.observed)
    needed = store_needs(deployment.spec.backup, data, is_in_use=has_worked(deployment, state))
    if free < needed:
        yield Finding(
            rule="plan-backup-space",
            severity="warning",
            subject="backup.to",
            evidence=tr(
                "{host} has {free} free, and the backups of today's keys can need {needed}",
                host=address.host,
                free=human(free),
                needed=human(needed),
            ),
            why=tr("a full store takes no new backups"),
            fix=tr("make room there, or keep fewer backups with backup.keep"),
        )
