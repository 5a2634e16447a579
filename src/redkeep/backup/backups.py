"""Determines which backups the backup store has, and which of them are verified.

``backup/main.sh`` stores two JSON files next to each snapshot: a receipt after the upload, and a proof after the
engine has read the snapshot. A snapshot is verified, damaged (its proof is revoked), or not checked (it has no proof).
"""

from __future__ import annotations

import functools
import re
from collections import defaultdict
from collections.abc import Iterable, Mapping, Sequence
from contextlib import suppress
from dataclasses import field, replace
from datetime import UTC, datetime
from operator import attrgetter
from typing import Any

from redkeep.backup.modules import modules_json, newest_of, recorded_modules
from redkeep.errors import NewerRecord, RefusedError
from redkeep.messages import tr, tr_in
from redkeep.model.deploymentfile.spec import Spec
from redkeep.model.modules.installed import LoadedModule
from redkeep.model.slots import SLOTS, in_ranges, parse_ranges
from redkeep.model.state.formats import MALFORMED, Format
from redkeep.model.values import Value

_ID = re.compile(r"\d{8}-\d{6}", re.ASCII)  # the date and time in UTC: 20261224-140305
_NAME = re.compile(r"\w[\w.-]*-\d{1,5}", re.ASCII)  # OWNER.HOST-PORT, or HOST-PORT in older backups
_KINDS = {
    "timer": tr_in("backup", "scheduled"),
    "now": tr_in("backup", "manual"),
    "restore": tr_in("backup", "safety"),
    "chain": tr("point in time"),
}
_RECEIPT_FIELDS = ("name", "kind", "slots", "time", "bytes", "sha256", "installation")
#: Later times than this in the future come from a wrong clock.
CLOCK_TOLERANCE_S = 600
#: The format of the receipts and proofs of snapshots and chains. The same rule is ``newer_format`` in list.sh.
#: Only receipts with modules have the format 2, so that an older Redkeep refuses just those.
RECEIPT = Format(
    tr("the description of a backup"),
    tr("{command}, and choose another backup"),
    repair_command="backup list",
    current=2,
    migrations={1: dict},
)


class Chain(Value):
    """The base snapshot of one server's append-only file, and the commands after it (see ``chain.sh``).

    All times are Unix times in seconds.
    """

    name: str
    id: str
    slots: frozenset[int]
    #: the chain has every write from this time on
    since: int
    #: The commands are uploaded in pieces. For each piece: the byte offset of its end, and the time up to which the
    #: chain then has every write.
    pieces: tuple[tuple[int, int], ...]
    #: the time up to which the chain is verified, or 0
    verified_until: int
    #: After this time, the host's clock was set back or writes were lost. Otherwise a very large value.
    clock_valid_until: int
    receipt: Mapping[str, Any] = field(compare=False)
    #: When it became the live history. For earlier seconds, it counts only if no other chain has them.
    live: int = 0

    @property
    def installation(self) -> str:
        return str(self.receipt["installation"])

    @property
    def modules(self) -> tuple[LoadedModule, ...]:
        return recorded_modules(self.receipt)

    @property
    def until(self) -> int:
        """The last second that can be restored from this chain."""
        stored_until = max([self.verified_until, *(until for _, until in self.pieces)])
        return min(self.clock_valid_until, stored_until)

    def time_at_byte(self, size: int) -> int:
        """The time up to which the first ``size`` bytes of commands contain every write."""
        return max((until for end, until in self.pieces if end <= size), default=0)


class ShardSnapshot(Value):
    """The snapshot of one shard."""

    #: the name of its files in the store
    name: str
    #: why it was taken: "timer" (scheduled), "now" (manual), "restore" (before a restore) or "chain" (a chain's base)
    kind: str
    slots: str
    time: str
    bytes: int
    sha256: str
    #: the ID of its owner (``owners.py``)
    installation: str
    #: the number of keys that the verification found, or ``None`` if the snapshot is not verified
    keys: int | None = None
    #: the chain that has the writes after the snapshot; only set for ``redkeep restore --at``
    chain: Chain | None = None
    #: the limit of the server that sent it; 0 if it had none, or if that is unknown
    maxmemory: int = 0
    #: whether a temporary server has loaded it, in addition to the engine's checker
    loaded: bool = False
    #: whether the store is known to lack the bytes that the server sent
    damaged: bool = False
    #: those of the server that sent it. A deployment without the key ``modules`` records none.
    modules: tuple[LoadedModule, ...] = ()
    #: whether the temporary server of ``loaded`` had modules
    loaded_with_modules: bool = False

    @property
    def node(self) -> str:
        """The server that sent the snapshot, as HOST-PORT."""
        return self.name.removeprefix(f"{short(self.installation)}.")

    def as_json(self) -> dict[str, Any]:
        return {"shard": self.slots, "node": self.node, "keys": self.keys, "bytes": self.bytes}


class Backup(Value):
    """The snapshots with one ID and owner. Except in ``incomplete_backups``, they cover every hash slot."""

    id: str
    snapshots: tuple[ShardSnapshot, ...]

    @property
    def is_complete(self) -> bool:
        return len(frozenset().union(*(slots_of(snapshot.slots) for snapshot in self.snapshots))) == SLOTS

    @property
    def has_duplicate_slots(self) -> bool:
        """Whether two servers stored the same slots. Then one was an isolated former primary with old values."""
        return sum(len(slots_of(snapshot.slots)) for snapshot in self.snapshots) > SLOTS

    @property
    def verified(self) -> bool:
        return not self.has_duplicate_slots and all(snapshot.keys is not None for snapshot in self.snapshots)

    @property
    def damaged(self) -> bool:
        return any(snapshot.damaged for snapshot in self.snapshots)

    @property
    def verified_by(self) -> str | None:
        if not self.verified:
            return None
        return "load" if all(snapshot.loaded for snapshot in self.snapshots) else "checker"

    @property
    def modules(self) -> tuple[LoadedModule, ...]:
        return newest_of(module for snapshot in self.snapshots for module in snapshot.modules)

    @property
    def is_safety_copy(self) -> bool:
        return any(snapshot.kind == "restore" for snapshot in self.snapshots)

    @property
    def flaw(self) -> str:
        """Why a restore passes over this backup, or an empty string. A restore checks an unverified one itself."""
        flaws = (
            (not self.is_complete, tr("it lacks the snapshot of a shard")),
            (self.damaged, tr("it is damaged")),
            (self.has_duplicate_slots, tr("it has old values from a former primary")),
            (self.keys == 0, tr("it has no keys")),
            (self.in_future, tr("it is dated in the future")),
        )
        return next((text for holds, text in flaws if holds), "")

    @property
    def can_be_default(self) -> bool:
        """Whether ``redkeep restore`` may choose this backup if the user gives no ID."""
        return not (self.flaw or self.is_safety_copy)

    @property
    def in_future(self) -> bool:
        """Whether the backup is dated in the future: a host's clock was ahead, or this computer's clock is behind."""
        return self.second > datetime.now(UTC).timestamp() + CLOCK_TOLERANCE_S

    @property
    def keys(self) -> int | None:
        return sum(snapshot.keys or 0 for snapshot in self.snapshots) if self.verified else None

    @property
    def bytes(self) -> int:
        return sum(snapshot.bytes for snapshot in self.snapshots)

    @property
    def installation(self) -> str:
        return str(self.snapshots[0].installation)

    @property
    def owner(self) -> str:
        return short(self.installation)

    @property
    def kind(self) -> str:
        return _KINDS.get(str(self.snapshots[0].kind), tr_in("backup", "other"))

    @property
    def second(self) -> int:
        """``time`` as a Unix time."""
        return int(datetime.fromisoformat(self.time).timestamp())

    @property
    def time(self) -> str:
        """When the first of its snapshots began."""
        return min(snapshot.time for snapshot in self.snapshots)

    def as_json(self) -> dict[str, Any]:
        return self.as_dict(
            "id", "time", "keys", "bytes", "verified", "verified_by", "damaged", "owner", "kind"
        ) | {"modules": modules_json(self.modules)}


def short(installation: str) -> str:
    """Returns the ID of an owner as users see it. ``stored_name`` in owner.sh begins file names with it."""
    return str(installation)[:8]


def host_of(name: str, installation: str) -> str:
    """Returns the host in the stored name of a snapshot or chain."""
    return name.removeprefix(f"{short(installation)}.").rpartition("-")[0]


def limit_of(receipt: Mapping[str, Any]) -> int:
    return limit if isinstance(limit := receipt.get("maxmemory"), int) else 0


def _stored_file(document: Mapping[str, Any]) -> str:
    return f"{document.get('id')}/{document.get('name')}{'.proof' if 'proved' in document else ''}.json"


def _parse(document: Mapping[str, Any]) -> ShardSnapshot | dict[str, Any]:
    """Returns the snapshot of a receipt, or the fields that a proof adds. Raises ``DamagedRecord`` or ``NewerRecord``."""
    where = tr("the backup store: {file}", file=document.get("unreadable") or _stored_file(document))
    try:
        current = RECEIPT.migrated(document, where)
        # Validate IDs and names: they are used in paths, and every host can write into the store.
        if not (_ID.fullmatch(current["id"]) and _NAME.fullmatch(current["name"])):
            raise ValueError
        if "proved" in current:
            if current["keys"] is None:
                return {"damaged": True}
            return {
                "keys": int(current["keys"]),
                "loaded": current.get("by", "load") == "load",
                "loaded_with_modules": "with_modules" in current,
            }
        snapshot = ShardSnapshot(
            **{name: current[name] for name in _RECEIPT_FIELDS},
            maxmemory=limit_of(current),
            modules=recorded_modules(current),
        )
        slots_of(snapshot.slots), datetime.fromisoformat(snapshot.time)  # these raise if it is malformed
    except MALFORMED:
        raise RECEIPT.damaged(where) from None
    return snapshot


def unreadable_backups(documents: Iterable[Mapping[str, Any]]) -> dict[str, RefusedError]:
    """Returns backup ID -> its error, for the receipts and proofs that ``complete_backups`` leaves out."""
    errors: dict[str, RefusedError] = {}
    for document in documents:
        try:
            _parse(document)
        except RefusedError as error:
            id_ = str(document.get("unreadable") or document.get("id")).partition("/")[0]
            if not isinstance(errors.get(id_), NewerRecord):
                errors[id_] = error
    return errors


def complete_backups(documents: Iterable[Mapping[str, Any]]) -> list[Backup]:
    """Returns the complete backups, newest data first. ``documents`` are the receipts and proofs, in any order.

    The ID does not give that order: for a scheduled backup, it is the start of the period. ``describe_backups`` in
    receipts.sh has the same rule; tests/unit/backup/test_retention.py runs both.
    """
    return [backup for backup in _all_backups(documents) if backup.is_complete]


def incomplete_backups(documents: Iterable[Mapping[str, Any]]) -> list[Backup]:
    return [backup for backup in _all_backups(documents) if not backup.is_complete]


def _all_backups(documents: Iterable[Mapping[str, Any]]) -> list[Backup]:
    receipts, proofs = [], {}
    for document in documents:
        with suppress(RefusedError):
            parsed = _parse(document)
            if isinstance(parsed, ShardSnapshot):
                receipts.append((document["id"], parsed))
            else:
                proofs[document["id"], document["name"]] = parsed
    groups: defaultdict[tuple[str, str], list[ShardSnapshot]] = defaultdict(list)
    for id_, snapshot in receipts:
        # Group by installation: a backup must not mix snapshots of lost hosts and of their empty replacements.
        groups[id_, str(snapshot.installation)].append(
            replace(snapshot, **proofs.get((id_, snapshot.name), {}))
        )
    backups = (Backup(id_, tuple(sorted(each, key=attrgetter("name")))) for (id_, _), each in groups.items())
    return sorted(backups, key=attrgetter("second", "id", "installation"), reverse=True)


def local_time(time: str) -> str:
    """Formats an ISO time in the local time zone: 2026-12-24 14:03:05+08:00."""
    return str(datetime.fromisoformat(time).astimezone().replace(microsecond=0))


@functools.cache
def slots_of(text: str) -> frozenset[int]:
    """Parses the ``slots`` of a receipt: ranges, or "all" outside Cluster mode."""
    return frozenset(in_ranges(parse_ranges(f"0-{SLOTS - 1}" if text == "all" else text)))


def overdue(available: Sequence[Backup], spec: Spec) -> str:
    """Returns a warning if a scheduled, verified backup is overdue, otherwise an empty string."""
    every = spec.backup.every if spec.backup else None
    newest = next((b for b in available if b.verified and not b.in_future), None)
    if every is None or newest is None:
        return ""
    age = datetime.now(UTC) - datetime.fromisoformat(newest.time)
    if age.total_seconds() < 2 * every:
        return ""
    return tr(
        "OVERDUE: the newest verified backup is {hours:.1f} hours old", hours=age.total_seconds() / 3600
    )
