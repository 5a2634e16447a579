"""What ``redkeep restore`` is asked to do, and its result. A job on a host gets and returns these values as JSON."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, field, replace
from datetime import datetime
from pathlib import Path
from typing import Any, cast

from redkeep.backup.backups import Backup, Chain, ShardSnapshot, slots_of
from redkeep.backup.expired import FOREVER
from redkeep.backup.modules import modules_json
from redkeep.backup.owners import Owner
from redkeep.keys.activity import WriteCounts
from redkeep.keys.comparing import Difference
from redkeep.messages import tr
from redkeep.messages.lists import all_of
from redkeep.model.deploymentfile.spec import Spec
from redkeep.model.keys.typedpatterns import (
    Patterns,
    each_pattern,
    keys_options,
    patterns_of,
    prefix_as_pattern,
)
from redkeep.model.modules.installed import LoadedModule
from redkeep.model.state.requests import RestoreRequest
from redkeep.model.values import Value
from redkeep.wire import replies

#: A file in the leader's work folder, with the packed ``SavedValues.overwritten`` of all jobs.
OVERWRITTEN = "overwritten"
_MAX_LISTED_DIFFERENCES = 100
_NOT_STORED = ("finished_only", "doubtful", "again", "as_stored")
_LOCAL = ("into", "out", "server")


class RestoreOptions(Value):
    """What to restore, and where. By default, the keys go back into the deployment that was backed up."""

    #: the ID of the backup; if empty, Redkeep chooses one
    id: str
    #: a Unix time; if set, the data of that second is restored instead of a backup with an ID
    second: int | None
    #: if not empty, only keys that match are restored
    match: Patterns
    #: added to the name of each restored key
    prefix: str
    #: another deployment to restore into: its parsed deployment file, and the path of that file
    into: tuple[Spec, Path] | None
    #: an RDB file to restore into
    out: Path | None
    #: the server program that loads the snapshots on the operator's computer
    server: Path | None
    #: The time to live of keys that have expired since the backup, or ``FOREVER``. With 0, they are left out.
    expired_lifetime_ms: int = 0
    #: with ``prefix``: overwrite keys that have the new names
    replace: bool = False
    allow_eviction: bool = False
    safety_copy: bool = True
    #: the start of the ID of the owner whose backups to use; if empty, Redkeep chooses one
    owner: str = ""
    #: whether the keys pass through the operator's computer even if the hosts could restore them
    here: bool = False
    #: whether ``--yes`` answers the questions that come up later
    yes: bool = False

    def as_json(self) -> dict[str, Any]:
        """Leaves out the paths on the operator's computer."""
        return self.as_dict(*(name for name in RestoreOptions.__annotations__ if name not in _LOCAL))

    @classmethod
    def from_json(cls, document: Mapping[str, Any]) -> RestoreOptions:
        known = {name: value for name, value in document.items() if name in cls.__annotations__}
        if isinstance(known.get("match"), list):
            known["match"] = tuple(known["match"])
        return cls(**known | dict.fromkeys(_LOCAL, cast(Any, None)))

    def repeats(self, about: Mapping[str, Any], origin: str) -> bool:
        """Whether these options ask for the restore that ``RestorePlan.about`` describes."""
        other = RestoreOptions.from_json(about["options"])
        same_backup = (self.id, self.second) in ((other.id, other.second), (about["id"], None))
        mine = replace(self, id=other.id, second=other.second, yes=other.yes, here=False)
        return same_backup and origin == about["origin"] and mine.as_json() == other.as_json()

    def contents(self, backup: Backup) -> list[Any]:
        """A JSON value that is equal for two restores of all keys with the same result, in any time zone."""
        id_ = "" if backup.snapshots[0].chain else backup.id
        return [backup.installation, id_, backup.second, self.expired_lifetime_ms]

    @property
    def saves_matching_keys(self) -> bool:
        return bool(self.match) and not self.out and self.safety_copy and (self.replace or not self.prefix)

    @property
    def replaces_all(self) -> bool:
        return not (self.match or self.out)

    @property
    def keep_expired_option(self) -> str:
        """The option for ``expired_lifetime_ms``, with a leading space."""
        if self.expired_lifetime_ms == FOREVER:
            return " --keep-expired forever"
        return f" --keep-expired {self.expired_lifetime_ms // 1000}s" if self.expired_lifetime_ms else ""

    @property
    def choice_of_keys(self) -> list[str]:
        """The words of a command that restores the same keys in the same way."""
        words = keys_options(self.match) + ["--prefix", self.prefix] * bool(self.prefix)
        return words + ["--replace"] * self.replace + ["--allow-eviction"] * self.allow_eviction

    @property
    def pattern(self) -> Patterns:
        """The pattern that matches the restored keys, including their prefix."""
        return patterns_of(
            [prefix_as_pattern(self.prefix) + each for each in each_pattern(self.match or "*")]
        )


class RestorePlan(Value):
    """What the operator's computer has found out before the steps of a restore begin."""

    backup: Backup
    options: RestoreOptions
    #: the arguments of the command that continues this restore after an interruption
    arguments: list[str]
    #: with ``--into``: the absolute path of the deployment file whose store has the backup
    origin: str
    #: the absolute path of the file of the deployment that gets the keys
    target: str
    #: whether that deployment has a backup store
    has_store: bool
    #: the backup or file with the keys that an interrupted restore has deleted
    earlier_copy: str
    #: the copies of what applications wrote between interrupted runs; ``None`` if no run was interrupted
    later_copies: list[str] | None
    #: the record of the owner to store at the end, if it changes
    owner: Owner | None
    #: the result of ``write_commands`` when the user confirmed
    writes_before: WriteCounts
    #: after an interrupted restore: the settings that it might have changed on the servers, with their proper values
    settings: Mapping[str, str]
    #: the result of ``absent_hosts``
    absent: Mapping[str, list[str]] = field(default_factory=dict)

    @property
    def left_behind(self) -> list[str]:
        """The hosts whose servers miss this restore."""
        return [name for name, servers in self.absent.items() if servers]

    @property
    def about(self) -> dict[str, Any]:
        """What a command that follows this restore needs."""
        return {
            "id": self.backup.id,
            "origin": self.origin,
            "absent": list(self.absent),
            "options": self.options.as_json(),
            **RestoreRequest((*self.arguments, *self.options.choice_of_keys), self.origin).record(
                self.target, released="arguments"
            ),
        }

    def as_json(self) -> dict[str, Any]:
        snapshots = [
            vars(s)
            | {"chain": s.chain and vars(s.chain) | {"slots": None}, "modules": modules_json(s.modules)}
            for s in self.backup.snapshots
        ]
        backup = {"id": self.backup.id, "snapshots": snapshots}
        owner = self.owner and self.owner.as_json()
        return vars(self) | {"backup": backup, "options": self.options.as_json(), "owner": owner}

    @classmethod
    def from_json(cls, document: dict[str, Any]) -> RestorePlan:
        snapshots = []
        for each in document["backup"]["snapshots"]:
            if chain := each["chain"]:
                pieces = tuple(map(tuple, chain["pieces"]))
                chain = Chain(**chain | {"slots": slots_of(each["slots"]), "pieces": pieces})
            modules = tuple(LoadedModule(**module) for module in each["modules"])
            snapshots.append(ShardSnapshot(**each | {"chain": chain, "modules": modules}))
        parts: dict[str, Any] = {
            "backup": Backup(document["backup"]["id"], tuple(snapshots)),
            "options": RestoreOptions.from_json(document["options"]),
            "owner": document["owner"] and Owner(**document["owner"]),
        }
        return cls(**document | parts)


class SavedFile(Value):
    """An RDB file on the operator's computer with the keys that a restore replaces."""

    #: empty if there was nothing to save
    path: str
    keys: int
    #: the server program that wrote it; ``None`` for the bundled Valkey
    server: Path | None
    #: for a restore of some keys: ``SavedValues.fingerprints``, packed
    fingerprints: str = ""

    def as_json(self) -> dict[str, Any]:
        return vars(self) | {"server": self.server and str(self.server)}

    @classmethod
    def from_json(cls, document: dict[str, Any]) -> SavedFile:
        server = document["server"] and Path(document["server"])
        return cls(document["path"], document["keys"], server, document.get("fingerprints", ""))


class Copied(Value):
    """The result of copying and comparing some snapshots."""

    keys: int = 0
    different: int = 0
    #: how many of the keys the target had already
    existing: int = 0
    differences: tuple[Difference, ...] = ()
    #: library -> the target's error
    refused_libraries: Mapping[str, str] = field(default_factory=dict)
    #: whether each server has the keys in a file already
    on_disk: bool = False
    #: how many keys had another value, and were overwritten
    overwritten: int = 0

    def __add__(self, other: Copied) -> Copied:
        return Copied(
            self.keys + other.keys,
            self.different + other.different,
            self.existing + other.existing,
            (*self.differences, *other.differences)[:_MAX_LISTED_DIFFERENCES],
            {**self.refused_libraries, **other.refused_libraries},
            overwritten=self.overwritten + other.overwritten,
        )

    def as_json(self) -> dict[str, Any]:
        return vars(self) | {"differences": [_as_row(each) for each in self.differences]}

    @classmethod
    def from_json(cls, document: dict[str, Any]) -> Copied:
        parts: dict[str, Any] = {"differences": tuple(map(_from_row, document["differences"]))}
        return cls(**document | parts)


def _as_row(difference: Difference) -> list[Any]:
    return [difference.database, difference.key.hex(), difference.what]


def _from_row(row: list[Any]) -> Difference:
    return Difference(int(row[0]), bytes.fromhex(row[1]), str(row[2]))


@dataclass
class Restored:
    #: the ID and the time of the backup
    id: str
    time: str
    #: The number of keys that were compared with the backup afterwards, and the number of those that differed.
    keys: int = 0
    different: int = 0
    #: the first of the keys that differed
    differences: list[Difference] = field(default_factory=list)
    #: keys of the backup that have expired and were left out, or that got a new time to live
    expired: int = 0
    revived: int = 0
    #: keys that the servers evicted during the restore
    evicted: int = 0
    #: write commands that came after the safety copy had begun, and were deleted: the administrator is not locked out
    unsaved_writes: int = 0
    #: keys that match the pattern, are not in the backup, and stay
    left_alone: int = 0
    #: function libraries that the deployment has refused
    refused_libraries: list[str] = field(default_factory=list)
    #: The ID of the backup, or the RDB file, that has the replaced keys. Empty if no keys were replaced.
    replaced_keys_copy: str = ""
    #: the same for the keys that the deployment had when an interrupted restore was continued
    later_keys_copies: list[str] = field(default_factory=list)
    seconds: float = 0.0
    #: whether the primaries have loaded files, so that checksums and counts took the place of a comparison of each key
    loaded_files: bool = False
    #: The local server program that wrote the RDB file; ``None`` for the bundled Valkey.
    server: Path | None = None
    #: whether this command has only finished an interrupted restore, and has changed no key
    finished_only: bool = False
    #: the primaries that might have lost restored keys in that interruption, and the command that restores again
    doubtful: list[str] = field(default_factory=list)
    again: str = ""
    #: whether the RDB file has the stored records, which no server has loaded
    as_stored: bool = False

    def as_json(self) -> dict[str, Any]:
        counts = ("keys", "different", "expired", "revived", "evicted", "unsaved_writes", "left_alone")
        return {
            "id": self.id,
            "time": self.time,
            "kept": self.replaced_keys_copy or None,
            "kept_later": self.later_keys_copies[-1] if self.later_keys_copies else None,
            "compared": 0 if self.as_stored else self.keys,
            **{name: getattr(self, name) for name in counts},
            "differences": [
                {"database": d.database, "key": replies.text(d.key), "difference": d.what}
                for d in self.differences
            ],
            "refused_libraries": self.refused_libraries,
            "loaded_files": self.loaded_files,
            "finished_only": self.finished_only,
            "doubtful": self.doubtful,
            "seconds": round(self.seconds, 3),
        }

    @property
    def summary(self) -> str:
        """One line for ``redkeep status``."""
        faults = [tr("{count:,} keys differ", count=self.different)] * bool(self.different)
        faults += [tr("{count:,} keys were evicted", count=self.evicted)] * bool(self.evicted)
        faults += [tr("function libraries are missing")] * bool(self.refused_libraries)
        done = tr("restored and verified") if self.loaded_files else tr("restored and compared")
        text = (
            tr("{count:,} keys of the backup {backup} were {done}, but {faults}")
            if faults
            else tr("{count:,} keys of the backup {backup} were {done}")
        )
        return text.format(count=self.keys, backup=self.id, done=done, faults=all_of(faults))

    def as_record(self) -> dict[str, Any]:
        """The result of a job."""
        differences = [_as_row(each) for each in self.differences]
        more = {
            "differences": differences,
            "server": self.server and str(self.server),
            "summary": self.summary,
        }
        return {name: value for name, value in vars(self).items() if name not in _NOT_STORED} | more

    @classmethod
    def from_record(cls, record: Mapping[str, Any]) -> Restored:
        """Raises one of ``MALFORMED``: a host has written the record."""
        datetime.fromisoformat(record["time"])
        plain = {
            name: type(value)(record[name])
            for name, value in vars(cls("", "")).items()
            if name not in ("server", *_NOT_STORED)
        }
        result = cls(**plain)
        result.differences = list(map(_from_row, record["differences"]))
        result.server = Path(record["server"]) if record["server"] else None
        return result
