"""Chooses the backup that ``redkeep restore`` brings back. ``owners.py`` says whose backups come into question."""

from __future__ import annotations

import asyncio
import contextlib
import time
from dataclasses import replace

from redkeep.backup.backups import Backup, local_time
from redkeep.backup.chains import (
    backup_at,
    last_restorable_second,
    restorable_ranges,
    with_other_backup,
)
from redkeep.backup.hosts import read_owner, script_on, server_hosts
from redkeep.backup.owners import Catalog, Owner, Period
from redkeep.backup.reading import read_catalog, warn_of_unreadable
from redkeep.errors import NewerRecord, RedkeepError, RefusedError, UsageError
from redkeep.messages import tr
from redkeep.messages.lists import either, listed
from redkeep.model.advice import Run
from redkeep.model.events import Emit, Note
from redkeep.model.grouping import by_key
from redkeep.model.typed.sizes import iso_time
from redkeep.planning.derive import State
from redkeep.run.session import Session
from redkeep.state.secrets.passwords import use_saved_key

#: Seconds until a write is certainly in the append-only file. chain.sh has the same constant.
_AOF_DELAY_S = 3


async def choose_backup(
    deployment: Session, state: State, id_: str, second: int | None, emit: Emit, owner: str = ""
) -> Backup:
    """Reads the store, and calls ``choose``. If it lacks the writes up to ``second``, makes the hosts upload them."""
    catalog = await catalog_of(deployment, state, needs_chains=not id_)
    warn_of_unreadable(catalog, emit)
    stores_writes = deployment.spec.backs_up_writes(state.expected_engine)
    if second is not None and stores_writes and _periods(catalog, owner)[0].owner == catalog.own:
        for _ in range(2):  # after a failover, a server uploads nothing on the first call
            with contextlib.suppress(UsageError):
                return choose(catalog, id_, second, owner, emit)
            emit(Note(tr("storing the newest writes first")))
            await asyncio.sleep(min(_AOF_DELAY_S, second + _AOF_DELAY_S - time.time()))
            uploads = (script_on(deployment, host).run("writes") for host in server_hosts(state))
            for result in await asyncio.gather(*uploads, return_exceptions=True):
                if isinstance(result, RedkeepError):
                    emit(Note(tr("warning  {where}: {what}", where=result.where, what=result.what)))
            catalog = await catalog_of(deployment, state, needs_chains=True)
    return choose(catalog, id_, second, owner, emit)


async def catalog_of(deployment: Session, state: State, *, needs_chains: bool = False) -> Catalog:
    me = await read_owner(deployment)
    assert me is not None  # install_script has written it
    return await read_catalog(script_on(deployment, server_hosts(state)[0]), me, needs_chains=needs_chains)


async def owner_after_restore(deployment: Session, state: State, backup: Backup) -> Owner | None:
    """Returns the record to store after a restore of all keys, or ``None`` if it stays as it is.

    After the first such restore of a replacement, its own backups count.
    """
    me = await read_owner(deployment)
    if me is None or me.source or me.claimed or backup.installation == me.installation:
        return None
    awaits_restore = (await catalog_of(deployment, state)).awaits_restore
    return replace(me, source=backup.installation) if awaits_restore else None


def choose(catalog: Catalog, id_: str, second: int | None, owner: str, emit: Emit) -> Backup:
    """Returns the backup with an ID, of a time, or the default. Raises ``RefusedError`` if it is damaged.

    The default is the newest backup without a ``flaw``. But if other hosts took that backup, the default is the latest time
    that the writes in their chains cover (a chain is a snapshot and the writes after it).
    """
    if id_:
        chosen = find_backup(catalog, id_, owner)
    else:
        if not owner:
            _require_certain_owner(catalog, second)
        chosen = _default(catalog, owner, emit) if second is None else _at(catalog, second, owner)
    _say_whose(catalog, chosen, emit, told=bool(id_ or owner))
    if chosen.snapshots[0].chain:
        return chosen
    if chosen.has_duplicate_slots:
        raise RefusedError(
            tr("two nodes stored the same hash slots: one of them was disconnected, and has old values"),
            where=tr(
                "backup {backup}: {nodes}",
                backup=chosen.id,
                nodes=", ".join(snapshot.node for snapshot in chosen.snapshots),
            ),
            next=tr("{backup_list}, and restore another backup", backup_list=Run("backup list")),
        )
    if chosen.damaged:
        raise RefusedError(
            tr("this backup is damaged in the store"),
            where=tr("backup {backup}", backup=chosen.id),
            next=tr(
                "choose another one from {backup_list}. If you have put its files back: {verify}",
                backup_list=Run("backup list"),
                verify=Run("backup verify", chosen.id, *_option(owner).split()),
            ),
        )
    if not chosen.verified:
        emit(Note(tr("the backup {backup} was not verified yet, so it is checked first", backup=chosen.id)))
    return chosen


def find_backup(catalog: Catalog, id_: str, owner: str = "") -> Backup:
    """Returns the backup with this ID, or the newest if it is empty. Scheduled backups of all owners have the same IDs."""
    periods = _periods(catalog, owner)
    preferred = [backup for period in periods for backup in period.backups]
    if not owner:
        preferred += catalog.own.backups
    if not id_:
        _refuse_newer_format(catalog, preferred)
        if preferred:
            return next((backup for backup in preferred if not backup.in_future), preferred[0])
        raise _no_backup(catalog, owner)
    if isinstance(error := catalog.errors.get(id_), NewerRecord):
        raise error
    if found := [backup for backup in preferred if backup.id == id_]:
        return found[0]
    others = [backup for backup in catalog.backups if backup.id == id_]
    if len(others) == 1 and not owner and not error:
        return others[0]
    if others:
        raise UsageError(
            tr("the backup {backup} belongs to other hosts, so name its owner", backup=id_),
            where=", ".join(str(catalog.owners[backup.installation]) for backup in others),
            next=either(tr("add --owner {owner}", owner=backup.owner) for backup in others),
        )
    if error and any(path.startswith(id_) for path in catalog.needs_another_key):
        raise _wrong_key(catalog)
    raise error or UsageError(
        tr("no backup {backup}", backup=id_), where=tr("the backup store"), next=Run("backup list")
    )


def _periods(catalog: Catalog, owner: str) -> list[Period]:
    return [Period(catalog.find_owner(owner))] if owner else catalog.history


def _option(owner: str) -> str:
    return f" --owner {owner}" if owner else ""


def _require_certain_owner(catalog: Catalog, second: int | None) -> None:
    if catalog.needs_another_key and (second is None or second < catalog.own.began):
        raise _wrong_key(catalog)
    if catalog.rivals:
        candidates = [catalog.history[0].owner, *catalog.rivals]
        at = () if second is None else ("--at", iso_time(second))
        raise RefusedError(
            tr("it is not certain which hosts had the data of this deployment last; nothing was changed"),
            where="; ".join(
                tr("{owner}, until {time}", owner=owner, time=local_time(iso_time(owner.last_active)))
                for owner in candidates
            ),
            next=either(with_other_backup(*at, "--owner", owner.id) for owner in candidates),
        )


def _wrong_key(catalog: Catalog) -> RedkeepError:
    own = tr("For the backups of these hosts, add --owner {owner}", owner=catalog.own.id)
    return UsageError(
        tr("the store has backups of earlier hosts, but they are encrypted with another key"),
        where=tr("the backup store: {file}", file=catalog.needs_another_key[-1]),
        next=use_saved_key() + ". " + own if catalog.own.has_data else use_saved_key(),
    )


def _no_backup(catalog: Catalog, owner: str) -> RedkeepError:
    if owner:
        return UsageError(
            tr("the owner {owner} has no backup", owner=owner), where="--owner", next=Run("backup list")
        )
    if catalog.needs_another_key:
        return _wrong_key(catalog)
    if catalog.undecryptable and not catalog.backups:
        what = tr("no backup in the store can be read: they are encrypted with another key, or damaged")
        return UsageError(
            what, where=tr("the backup store: {file}", file=catalog.undecryptable[-1]), next=use_saved_key()
        )
    if others := [other for other in catalog.outsiders if other != catalog.own]:
        return UsageError(
            tr("these hosts have no backup yet; the store has only backups of other hosts"),
            where=", ".join(map(str, others)),
            next=tr(
                "{backup_now}, or {command}",
                command=with_other_backup("--owner", others[-1].id),
                backup_now=Run("backup now"),
            ),
        )
    return UsageError(tr("there is no backup yet"), where=tr("the backup store"), next=Run("backup now"))


def _refuse_newer_format(catalog: Catalog, candidates: list[Backup]) -> None:
    """An older backup must not be chosen because this Redkeep cannot read the format of the newest."""
    newer = sorted(id_ for id_, error in catalog.errors.items() if isinstance(error, NewerRecord))
    if newer and not any(backup.can_be_default and backup.id > newer[-1] for backup in candidates):
        raise catalog.errors[newer[-1]]


def _default(catalog: Catalog, owner: str, emit: Emit) -> Backup:
    periods = _periods(catalog, owner)
    candidates = [backup for period in periods for backup in period.backups]
    _refuse_newer_format(catalog, candidates)
    for period in periods:
        snapshot = next((backup for backup in period.backups if backup.can_be_default), None)
        last = last_restorable_second(period.chains)
        has_later_writes = last > (snapshot.second if snapshot else 0)
        if has_later_writes and period.owner != catalog.own and period.owner.has_data:
            note = tr(
                "the hosts of that backup stored their writes up to {time}", time=local_time(iso_time(last))
            )
            emit(Note(note))
            if snapshot:
                note = tr(
                    "for their last snapshot without later writes, give its ID: {backup}", backup=snapshot.id
                )
                emit(Note(note))
            name_skipped(catalog.newer_than(last, periods), emit)
            return backup_at(period.chains, last)
        if has_later_writes:
            # Do not restore the newest writes by default: they include the mistake that the user wants to undo.
            option = f"--at {iso_time(last)}{_option(owner)}"
            warning = (
                tr("warning  writes after this snapshot are left out. To include them: {option}")
                if snapshot
                else tr(
                    "warning  the writes of these hosts are in no snapshot, and are left out. To include them: {option}"
                )
            )
            emit(Note(warning.format(option=option)))
        # Do not go back to earlier hosts only because the backups of later ones are not verified.
        unverified = (backup for backup in period.backups if not (backup.verified or backup.in_future))
        if chosen := snapshot or next(unverified, None):
            name_skipped(catalog.newer_than(chosen.second, periods), emit)
            return chosen
    if not candidates:
        raise _no_backup(catalog, owner)
    name_skipped(catalog.newer_than(candidates[0].second, periods), emit)
    return candidates[0]


def name_skipped(newer: list[Backup], emit: Emit) -> None:
    """Warns of each backup that has later data than the chosen one, with the reason why it was not chosen."""

    def reason(backup: Backup) -> str:
        if backup.is_safety_copy:
            return tr("it has the keys that a restore has replaced")
        return backup.flaw or tr("its shards had other hash slots")

    for flaw, ids in by_key((reason(backup), backup.id) for backup in newer).items():
        warning = tr("warning  a newer backup is skipped, because {flaw}: {ids}", flaw=flaw, ids=listed(ids))
        emit(Note(warning))


def _at(catalog: Catalog, second: int, owner: str) -> Backup:
    chains = [chain for period in _periods(catalog, owner) for chain in period.chains]
    try:
        return backup_at(chains, second)
    except UsageError as error:
        if not chains:
            error.what += tr(
                ": no writes are stored, only snapshots (writes need backup.every and an append-only file)"
            )
        backups = (backup for period in _periods(catalog, owner) for backup in period.backups)
        covered = last_restorable_second(chains, before=second)
        if before := next((b for b in backups if covered < b.second <= second and b.can_be_default), None):
            snapshot = tr(
                "for the last snapshot before that time: {command}", command=with_other_backup(before.id)
            )
            error.next = either([snapshot, error.next]) if covered else snapshot
        for other in () if owner else catalog.owners.values():
            if any(first <= second <= last for first, last in restorable_ranges(other.chains)):
                whose = tr("these hosts before their restore") if other == catalog.own else str(other)
                error.next += ". " + tr(
                    "For the keys of {whose} at that time, add --owner {owner}", whose=whose, owner=other.id
                )
        raise


def _say_whose(catalog: Catalog, chosen: Backup, emit: Emit, *, told: bool) -> None:
    owner = catalog.owners[chosen.installation]
    if owner == catalog.own:
        for other in catalog.outsiders if catalog.me.claimed and not (told or catalog.me.source) else ():
            if other.began < owner.began:
                warning = tr(
                    "warning  the data of {other} was never restored here. For it: --owner {owner}",
                    other=other,
                    owner=other.id,
                )
                emit(Note(warning))
        return
    earlier = any(period.owner == owner for period in catalog.history)
    emit(
        Note(
            tr("the backup is from {owner}", owner=owner)
            if earlier
            else tr("warning  the backup is from other hosts: {owner}", owner=owner)
        )
    )
    for other in () if told else catalog.outsiders:
        if other.last_active > chosen.second and other != owner:
            whose = tr("these hosts") if other == catalog.own else str(other)
            warning = tr(
                "warning  newer backups of {whose} are left out. To use them: --owner {owner}",
                whose=whose,
                owner=other.id,
            )
            emit(Note(warning))
