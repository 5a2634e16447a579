"""What a restore checks, and asks, before it changes a key. Nothing here writes to the deployment."""

from __future__ import annotations

from collections import Counter
from dataclasses import dataclass, field
from typing import Any

from redkeep.backup.backups import Backup, local_time
from redkeep.backup.expired import KeyCounts
from redkeep.backup.restore.fill.matching import owners_of
from redkeep.backup.restore.request import RestoreOptions
from redkeep.errors import RedkeepError, RefusedError
from redkeep.keys.comparing import Difference, compare
from redkeep.keys.fitting import require_storable
from redkeep.keys.primaries import Primaries
from redkeep.keys.room import Demand
from redkeep.keys.scanning import map_databases
from redkeep.messages import tr
from redkeep.messages.lists import all_of
from redkeep.model.advice import Run
from redkeep.model.events import Approve, Emit, Note, confirm, question
from redkeep.model.keys.typedpatterns import patterns_text
from redkeep.wire import replies

#: After the deletion, ``apply`` would let applications use the incomplete keys.
MORE_MEMORY_TO_CONTINUE = tr("raise `maxmemory` in the deployment file, and run the same command again")
_MORE_DATABASES = tr(
    "restore into a deployment without a Cluster, with enough databases; nothing was changed"
)
#: Keys that were below a limit can need this much more after a load, because a full server does not grow its hash tables.
_RELOAD_FACTOR = 1.2
_MAX_NAMES = 3
KEEP_EXPIRED = tr("add --keep-expired 1h, or --keep-expired forever")


async def confirm_restore(
    name: str, target: Primaries, chosen: Backup, options: RestoreOptions, approve: Approve, *, resumed: bool
) -> None:
    when = local_time(chosen.time)
    text = (
        tr("replace all {count:,} keys of {name} with the keys of {when}?")
        if chosen.keys is None
        else tr("replace all {count:,} keys of {name} with the {stored:,} keys of {when}?")
    ).format(count=sum(target.databases.values()), name=name, stored=chosen.keys, when=when)
    saving = tr("The current keys and functions are backed up first.")
    if options.match:
        renamed = tr(", and add the prefix {prefix}", prefix=options.prefix) if options.prefix else ""
        text = tr(
            "restore the keys that match {pattern} from {when} into {name}{renamed}?",
            pattern=patterns_text(options.match),
            when=when,
            name=name,
            renamed=renamed,
        )
        saving = tr("Keys that this overwrites are saved to a file first.")
    if options.prefix and not options.replace:
        saving = tr("No current key is changed.")
    elif not options.safety_copy:
        saving = tr("The current keys are NOT saved, so this cannot be undone.")
    detail = (
        saving
        if options.match
        else tr("{saving} Stop your applications until the restore ends.", saving=saving)
    )
    if resumed:
        detail = tr("This continues an interrupted restore. {detail}", detail=detail)
    await confirm(approve, question(text, detail), next=Run("backup list"))


@dataclass
class Examination:
    """What the guards need to know about the snapshots. Each machine examines some, and the results are added."""

    counts: KeyCounts = field(default_factory=KeyCounts)
    #: the bytes that the snapshots need in their temporary servers, and the part of them that is restored
    memory: int = 0
    incoming: int = 0
    #: the number of current keys that have the name of a prefixed key and another value, and the first of these names
    taken: int = 0
    taken_names: list[str] = field(default_factory=list)
    demand: Demand = field(default_factory=Demand)
    #: whether ``counts`` lacks a shard, because its host has no memory to replay the stored writes yet
    uncounted: bool = False
    #: the databases of the snapshots that only the engine's checker has read
    databases: list[int] = field(default_factory=list)

    async def examine(
        self, source: Primaries, counts: KeyCounts, target: Primaries, options: RestoreOptions, primary: str
    ) -> None:
        """Adds a snapshot. ``source`` has its keys under the names that they get in the target.

        ``primary`` gets all of these keys. It is empty for all snapshots, or for none.
        """
        try:
            await map_databases(source, target, None)
        except RefusedError as error:
            error.next = _MORE_DATABASES
            raise
        try:
            await require_storable(source, target, match=options.pattern, functions=not options.match)
        except RefusedError as error:
            error.next = tr(
                "restore --into a deployment with the backup's engine, or choose --keys; nothing was changed"
            )
            raise
        self.counts += counts
        self.memory += source.memory
        self.incoming += int(source.memory * min(1, counts.stored / max(1, sum(source.databases.values()))))
        self.demand.flushed = options.replaces_all
        if primary and options.replaces_all:
            self.demand.add_whole(source, primary)
        else:
            await self.demand.add(source, target, options.pattern)
        if options.prefix and not options.replace:

            def note(difference: Difference) -> None:
                if difference.what != "missing":
                    self.taken += 1
                    self.taken_names = [*self.taken_names, replies.text(difference.key[:60])][:_MAX_NAMES]

            await compare(source, target, match=options.pattern, extra=False, retries=0, each=note)

    def __add__(self, other: Examination) -> Examination:
        ours, theirs = self.demand, other.demand
        return Examination(
            self.counts + other.counts,
            self.memory + other.memory,
            self.incoming + other.incoming,
            self.taken + other.taken,
            [*self.taken_names, *other.taken_names][:_MAX_NAMES],
            Demand(
                ours.flushed or theirs.flushed,
                ours.written + theirs.written,
                ours.growth + theirs.growth,
                ours.largest + theirs.largest,  # several machines write at the same time
            ),
            self.uncounted or other.uncounted,
            self.databases + other.databases,
        )

    def as_json(self) -> dict[str, Any]:
        return vars(self) | {"counts": self.counts.as_json(), "demand": vars(self.demand)}

    @classmethod
    def from_json(cls, document: dict[str, Any]) -> Examination:
        demand = document["demand"]
        counters = (Counter(demand[name]) for name in ("written", "growth", "largest"))
        parts: dict[str, Any] = {
            "counts": KeyCounts(**document["counts"]),
            "demand": Demand(demand["flushed"], *counters),
        }
        return cls(**document | parts)


@dataclass
class Guards:
    target: Primaries
    chosen: Backup
    options: RestoreOptions
    found: Examination
    #: the maxmemory that the servers are going to have, if that may differ from their present one
    limit: int | None = None

    @property
    def left_out(self) -> int:
        return 0 if self.options.expired_lifetime_ms else self.found.counts.expired

    async def check(self, new_writes: int, approve: Approve, emit: Emit) -> None:
        """Raises an error, or asks again, if the restore would do what the user has not agreed to.

        ``new_writes`` is the number of write commands since the user's confirmation.
        """
        options, stored = self.options, self.found.counts.stored
        try:
            for database in (max(self.found.databases), 0) if self.found.databases else ():
                await self.target.select(database)
        except RefusedError as error:
            error.next = _MORE_DATABASES
            raise
        counted = not self.found.uncounted
        if not counted:
            note = tr(
                "a host has no memory for a second copy of the keys. It replays the stored writes, and counts "
                "expired keys, after the deletion"
            )
            emit(Note(note))
        if counted and stored and self.left_out == stored:
            what = (
                tr(
                    "all keys of the backup that match {pattern} ({count:,}) have expired since then; nothing was changed"
                )
                if options.match
                else tr("all keys of the backup ({count:,}) have expired since then; nothing was changed")
            )
            # With a pattern, this has the exit status of "no key matches".
            raise (RedkeepError if options.match else RefusedError)(
                what.format(pattern=patterns_text(options.match), count=stored),
                where=tr("the backup of {time}", time=local_time(self.chosen.time)),
                next=tr("to restore them with a new time to live, {advice}", advice=KEEP_EXPIRED),
            )
        # The default can be an unverified backup, or the last second of earlier hosts. Neither has a number of keys.
        is_default = options.replaces_all and options.second is None and not options.id
        if counted and not stored and is_default and self.chosen.keys is None:
            raise RefusedError(
                tr("the hosts of this backup had no keys at their end; nothing was changed")
                if self.chosen.snapshots[0].chain
                else tr("the newest backup has no keys; nothing was changed"),
                where=tr(
                    "the backup of {time}, owner {owner}",
                    time=local_time(self.chosen.time),
                    owner=self.chosen.owner,
                ),
                next=tr(
                    "give an ID or --at ({backup_list}). If you do not need their data: {backup_claim}",
                    backup_list=Run("backup list"),
                    backup_claim=Run("backup claim").conditional,
                ),
            )
        if self.found.taken:
            raise RefusedError(
                tr(
                    "{count:,} of the new key names exist already, with other values; nothing was changed",
                    count=self.found.taken,
                ),
                where=", ".join(self.found.taken_names) + (" ..." if self.found.taken > _MAX_NAMES else ""),
                next=tr("choose another --prefix, or add --replace to overwrite these keys"),
            )
        await self._require_room()
        surprises = []
        if self.left_out:
            expired = tr(
                "{left_out:,} of the {stored:,} keys have expired since the backup, and are left out",
                left_out=self.left_out,
                stored=stored,
            )
            emit(Note(tr("warning  {expired}. To keep them, {advice}", expired=expired, advice=KEEP_EXPIRED)))
            if 2 * self.left_out > stored:
                surprises.append(tr("most keys have expired"))
        if new_writes and options.replaces_all:
            warning = tr(
                "warning  applications are writing ({count:,} commands since this restore began). Stop them: "
                "their writes are refused until the keys are replaced",
                count=new_writes,
            )
            emit(Note(warning))
            surprises.append(tr("applications are writing"))
        if surprises and options.replaces_all:
            text = tr("replace all keys, although {reasons}?", reasons=all_of(surprises))
            await confirm(approve, question(text), next=tr("run the command again when you are ready"))

    async def _require_room(self) -> None:
        if self.options.replaces_all:
            next = tr("{advice}, or restore into a deployment with more memory", advice=_more_memory())
            next = MORE_MEMORY_TO_CONTINUE if self.limit else next
            limit = self.limit or min(int(node.info.get("maxmemory", 0)) for node in self.target.nodes)
            snapshots, memory = self.chosen.snapshots, self.found.memory
            if all(0 < each.maxmemory <= limit for each in snapshots) and owners_of(snapshots, self.target):
                memory = int(memory / _RELOAD_FACTOR)
            await self.found.demand.require_room_when_empty(self.target, memory, self.limit, next=next)
        elif not self.options.allow_eviction:
            next = tr(
                "{advice}; or restore fewer keys, or to a file (--out). For a cache: --allow-eviction",
                advice=_more_memory(),
            )
            await self.found.demand.require_room(self.target, next=next)


def _more_memory() -> str:
    return tr("raise `maxmemory` in the deployment file and run {apply}", apply=Run("apply"))
