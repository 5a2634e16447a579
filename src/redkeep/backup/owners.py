"""The owners of the backups in a store, and whose backups hold the data of a deployment. ``choosing.py`` uses this.

An owner is one installation of a deployment: a random ID that its hosts share. It stays when hosts are added, removed
or replaced, and is new if all hosts are new. Owners with the same deployment name and key see each other's backups.

A new owner is either a replacement or a spare. It is a spare, such as a rehearsal, if the previous owner still used
the store after the new one began. A replacement has no data of its own until it has restored its predecessor's.
"""

from __future__ import annotations

import json
import math
import time
from collections.abc import Iterable, Mapping, Sequence
from contextlib import suppress
from dataclasses import field, replace
from datetime import UTC, datetime
from functools import cached_property
from typing import Any

from redkeep.backup.backups import CLOCK_TOLERANCE_S, Backup, Chain, host_of, short
from redkeep.errors import DamagedRecord, RefusedError, UsageError
from redkeep.messages import tr
from redkeep.messages.lists import listed
from redkeep.model.advice import Run
from redkeep.model.state.formats import Document, Format
from redkeep.model.values import Value

OWNER = Format(
    tr("the record of the backups' owner"), tr("{command} writes it again"), repair_command="apply"
)
#: A rehearsal or an unfinished recovery does not last this long. Older hosts might be the production.
_TRIAL_S = 2 * 86400


class Owner(Value):
    """The file ``backup/owner`` on the hosts. ``announce`` in owner.sh copies it into the store. Times are Unix times."""

    installation: str
    #: when its backups were set up; 0 if that is not known
    began: int = 0
    #: the ID in ``secrets.json``, which is the same for all installations that one local state has made
    deployment: str = ""
    #: true if it began before Redkeep recorded owners, so that its restores are not known
    unrecorded: bool = False
    #: the owner whose backup it has restored, and when that restore ended
    source: str = ""
    restored: int = 0
    #: when the operator ran ``redkeep backup claim``
    claimed: int = 0
    #: only in the store: when it announced itself last, and whether that was during ``redkeep destroy``
    seen: int = 0
    destroyed: bool = False

    @classmethod
    def from_json(cls, text: bytes | str, where: str) -> Owner:
        """Raises ``DamagedRecord`` or ``NewerRecord``."""

        def parse(document: Document) -> Owner:
            defaults = cls("").as_json()
            values = {name: document.get(name, default) for name, default in defaults.items()}
            if any(type(values[name]) is not type(defaults[name]) for name in defaults):
                raise TypeError
            if not values["installation"].isalnum():  # it becomes part of paths
                raise ValueError
            return cls(**values)

        return OWNER.read(text, where, parse)

    def to_json(self) -> bytes:
        names = ("installation", "began", "deployment", "unrecorded", "source", "restored", "claimed")
        return (json.dumps(OWNER.numbered(self.as_dict(*names))) + "\n").encode()


def parse_owners(text: str) -> list[Owner]:
    """Parses the output of ``owners`` in owner.sh. The backups of an owner with a damaged record stay usable."""
    owners = []
    for line in text.splitlines():
        with suppress(DamagedRecord):
            owners.append(Owner.from_json(line, tr("the backup store: *.owner.json")))
    return owners


class Stored(Value):
    """What one owner has in the store. Backups and chains are sorted newest first."""

    record: Owner
    backups: tuple[Backup, ...] = field(compare=False)
    chains: tuple[Chain, ...] = field(compare=False)

    @property
    def id(self) -> str:
        return short(self.record.installation)

    @cached_property
    def _times(self) -> list[int]:
        times = [self.record.seen, *(backup.second for backup in self.backups)]
        times += [t for chain in self.chains for t in (_time_of_id(chain.id), chain.until)]
        return [t for t in times if 0 < t < time.time() + CLOCK_TOLERANCE_S]

    @property
    def began(self) -> int:
        return self.record.began or min(self._times, default=0)

    @property
    def last_active(self) -> int:
        return max(self._times, default=self.began)

    @property
    def hosts(self) -> list[str]:
        """The hosts that stored its newest backup, or else its chains."""
        parts = self.backups[0].snapshots if self.backups else self.chains
        return sorted({host_of(part.name, self.record.installation) for part in parts})

    @property
    def has_data(self) -> bool:
        """False if it has stored nothing, or only an empty deployment."""
        if any(backup.keys != 0 for backup in self.backups):
            return True
        return any(not self.backups or any(end for end, _ in chain.pieces) for chain in self.chains)

    def __str__(self) -> str:
        if not self.hosts:
            return tr("owner {owner}", owner=self.id)
        return tr("owner {owner} ({hosts})", owner=self.id, hosts=listed(self.hosts, 3))


class Period(Value):
    """The time from ``since`` to ``until``, both included, in which an owner had the deployment's data."""

    owner: Stored
    since: int = 0
    until: float = math.inf

    @property
    def backups(self) -> list[Backup]:
        return list(filter(self.has, self.owner.backups))

    def has(self, backup: Backup) -> bool:
        is_own = backup.installation == self.owner.record.installation
        return is_own and self.since <= backup.second <= self.until

    @property
    def chains(self) -> list[Chain]:
        """The owner's chains, cut to this period."""
        cut = (
            replace(
                c, since=max(c.since, self.since), clock_valid_until=int(min(c.clock_valid_until, self.until))
            )
            for c in self.owner.chains
        )
        return [chain for chain in cut if chain.since <= chain.until]


class Catalog(Value):
    """Everything in a store, as the owner ``me`` sees it."""

    me: Owner
    backups: Sequence[Backup]
    chains: Sequence[Chain]
    records: Sequence[Owner]
    #: backup ID -> the error of a receipt or proof that cannot be read
    errors: Mapping[str, RefusedError] = field(default_factory=dict)
    #: the paths of the receipts and proofs that cannot be decrypted
    undecryptable: Sequence[str] = ()
    #: the backups that lack a shard. They are only named if a restore takes older data.
    incomplete: Sequence[Backup] = ()

    @cached_property
    def owners(self) -> dict[str, Stored]:
        """Installation -> what it has stored, oldest owner first."""
        records = {record.installation: record for record in self.records}
        seen = records.get(self.me.installation, self.me).seen
        records[self.me.installation] = replace(self.me, seen=seen)
        named = [(b.installation, b.snapshots[0].name) for b in self.backups]
        for installation, name in [*named, *((chain.installation, chain.name) for chain in self.chains)]:
            unrecorded = not name.startswith(f"{short(installation)}.")
            records.setdefault(installation, Owner(installation, unrecorded=unrecorded))
        owners = (
            Stored(
                record,
                tuple(b for b in self.backups if b.installation == installation),
                tuple(c for c in self.chains if c.installation == installation),
            )
            for installation, record in records.items()
        )
        return {owner.record.installation: owner for owner in sorted(owners, key=lambda o: o.began)}

    @property
    def own(self) -> Stored:
        return self.owners[self.me.installation]

    def newer_than(self, second: int, periods: Sequence[Period]) -> list[Backup]:
        """Returns the backups of these periods that have later data, also the incomplete ones."""
        every = [*self.backups, *self.incomplete]
        return [b for period in periods for b in every if b.second > second and period.has(b)]

    def find_owner(self, text: str) -> Stored:
        """Returns the owner whose ID begins with ``text``. Raises ``UsageError``."""
        found = [owner for name, owner in self.owners.items() if name.startswith(text.strip().lower())]
        if len(found) == 1:
            return found[0]
        what = (
            tr("more than one owner begins with {text}", text=text)
            if found
            else tr("the store has no owner {text}", text=text)
        )
        raise UsageError(what, where="--owner", next=Run("backup list"))

    @cached_property
    def history(self) -> list[Period]:
        """Whose backups hold this deployment's data at which time, newest first."""
        return self._history_of(self.own, frozenset()) or [Period(self.own)]

    @property
    def awaits_restore(self) -> bool:
        """Whether these hosts replace others, and have not restored their backups yet."""
        return self.history[0].owner != self.own

    @property
    def outsiders(self) -> list[Stored]:
        """The owners with data that are not part of ``history``."""
        inside = [period.owner for period in self.history]
        return [owner for owner in self.owners.values() if owner.has_data and owner not in inside]

    def _history_of(self, owner: Stored | None, visited: frozenset[str]) -> list[Period]:
        if owner is None or owner.record.installation in visited:
            return []
        record, visited = owner.record, visited | {owner.record.installation}
        if record.source:
            earlier = self._history_of(self.owners.get(record.source), visited)
            return [Period(owner, record.restored), *_ending_before(earlier, record.restored)]
        if record.claimed:
            return [Period(owner)]
        earlier = self._history_of(self._predecessor(owner), visited)
        if not any(period.owner.has_data for period in earlier):
            return [Period(owner)]
        if record.unrecorded and any(backup.keys for backup in owner.backups):
            since = min(owner.began, earlier[0].owner.last_active + 1)
            return [Period(owner, since), *_ending_before(earlier, since)]
        return earlier

    def _predecessor(self, owner: Stored) -> Stored | None:
        """Returns the last owner before this one that was no spare."""
        earlier = [
            other
            for other in self.owners.values()
            if other.began < owner.began and (other.has_data or other.record.source or other.record.claimed)
        ]
        production = None
        for other in sorted(earlier, key=lambda o: o.record.claimed or o.began):
            if production is None or other.record.claimed or production.last_active <= other.began:
                production = other
        return production

    @property
    def rivals(self) -> list[Stored]:
        """The owners that might have the deployment's data instead of the first one in ``history``."""
        if not self.awaits_restore:
            return []
        first = self.history[0].owner
        long_lived = [
            owner
            for owner in self.outsiders
            if owner.last_active - owner.began > _TRIAL_S and owner.last_active > first.last_active - _TRIAL_S
        ]
        # Hosts without a schedule leave no sign of life during a rehearsal. So if this computer made
        # them, and another computer made the hosts that restored their backup, those might be a spare.
        maybe_rehearsed = [
            period.owner
            for period in self.history[1:2]
            if first.record.deployment != self.me.deployment == period.owner.record.deployment != ""
            and not period.owner.record.destroyed
            and first.last_active - first.began <= _TRIAL_S
        ]
        return [*long_lived, *maybe_rehearsed]

    @property
    def needs_another_key(self) -> list[str]:
        """The files of earlier hosts that cannot be decrypted, if these hosts might have been made to restore them."""
        if self.awaits_restore or self.me.source or self.me.claimed:
            return []
        if self.me.unrecorded and any(backup.keys for backup in self.own.backups):
            return []
        known = tuple(f"{owner.id}." for owner in self.owners.values())
        readable = {b.id for b in self.backups if b.installation != self.me.installation}
        return [
            path
            for path in self.undecryptable
            if not path.partition("/")[2].startswith(known)
            and (path[:15] not in readable or path.partition("/")[2][8:9] == ".")
            and _time_of_id(path[:15]) <= self.own.began
        ]

    def describe(self, owner: Stored) -> dict[str, Any]:
        return {
            "owner": owner.id,
            "hosts": owner.hosts,
            "own": owner == self.own,
            "default": owner == self.history[0].owner,
            "destroyed": owner.record.destroyed,
        }


def _ending_before(periods: Iterable[Period], second: int) -> list[Period]:
    return [replace(period, until=min(period.until, second - 1)) for period in periods]


def _time_of_id(id_: str) -> int:
    """Returns the Unix time of the ID of a backup or chain, or 0 if it is malformed."""
    try:
        return int(datetime.strptime(id_, "%Y%m%d-%H%M%S").replace(tzinfo=UTC).timestamp())
    except ValueError:
        return 0
