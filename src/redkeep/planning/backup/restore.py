"""The stages of a restore of all keys, and how an interrupted one continues. ``backup/restore/`` runs the steps.

    examined -> read-only -> saved -> closed -> filling -> FILLED -> opened -> persisted -> done

The hosts store "filling" before applications are refused for good, and "filled" before they are let in again. No other stage
changes a decision. From "filled" on, applications may have written, so continuing deletes nothing.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any, Literal

from redkeep.messages import tr
from redkeep.model.advice import Run
from redkeep.model.copies.descent import Position, fork_of, holds_writes_after
from redkeep.model.health import Advice, as_text
from redkeep.model.state.lockholder import LockHolder
from redkeep.model.state.requests import RestoreRequest
from redkeep.model.topology import Observed
from redkeep.model.values import Value
from redkeep.planning.hostfiles.acl import is_closed

#: Key in unfinished.json on the hosts. While it is there, backup/main.sh takes no scheduled backups.
REQUEST_KEY = "restore"
#: The name of each primary -> its reply to INFO.
Infos = Mapping[str, Mapping[str, str]]


class Facts(Value):
    #: whether a restore holds the lock
    running: bool = False
    #: ``None`` if the servers were not asked
    primaries: Infos | None = None
    #: whether all primaries are known to refuse applications
    closed: bool = False
    #: for a record without a stage: whether applications might have been refused, and then let in again
    reopened: bool = False


class Next(Value):
    #: "fill" deletes all keys. "finish" deletes nothing, and neither does "ask", which needs consent to finish.
    action: Literal["wait", "fill", "finish", "ask"]
    what: str
    #: the words before ``command``
    instruction: str
    command: Run
    #: the primaries that might lack restored keys
    doubtful: tuple[str, ...] = ()

    @property
    def advice(self) -> Advice:
        cost = tr("the keys of the backup replace the present ones") if self.action == "fill" else ""
        return Advice(self.instruction, self.command, cost)

    @property
    def text(self) -> str:
        return as_text(self.what, [self.advice])


def facts_of(observed: Observed) -> Facts:
    primaries = {name: view for name, view in observed.views.items() if view.role == "primary"}
    return Facts(
        any(LockHolder.read(facts.lock_holder).kind == "restore" for facts in observed.facts.values()),
        {name: view.info for name, view in primaries.items()},
        all(any(map(is_closed, view.acl)) for view in primaries.values()),
    )


def filled_fields(primaries: Infos, *, on_disk: bool) -> dict[str, Any]:
    """Returns what the record gets when these primaries, and their replicas, have all keys."""
    names = ("run_id", "master_replid", "master_repl_offset")
    servers = [{name: info[name] for name in names} for info in primaries.values()]
    return {"stage": "filled", "servers": servers, "on_disk": on_disk}


def is_filled(requests: Mapping[str, Any]) -> bool:
    """Releases store no stage, which means "filling"."""
    record = requests.get(REQUEST_KEY)
    return isinstance(record, dict) and record.get("stage") == "filled"


def lacks_stage(requests: Mapping[str, Any]) -> bool:
    """True for the record of the release that refused applications, but stored no stage. Older ones have no "later"."""
    record = requests.get(REQUEST_KEY)
    return isinstance(record, dict) and "stage" not in record and "later" in record


def next_step(requests: Mapping[str, Any], facts: Facts) -> Next | None:
    """Returns ``None`` if no restore is unfinished. ``requests`` is ``Unfinished.requests``."""
    if not (record := requests.get(REQUEST_KEY)):
        return None
    filled = is_filled(requests)
    if facts.running:
        what = (
            tr("a restore is running; all keys are back, and the servers are saving them")
            if filled
            else tr("a restore is running, and keys may be missing until it ends")
        )
        return Next("wait", what, tr("To see when it has ended"), Run("status"))
    command = RestoreRequest.read(record if isinstance(record, dict) else {}, released="id").command()
    doubtful = tuple(
        name
        for name, info in (facts.primaries or {}).items()
        if filled and not _has_restored_keys(info, record)
    )
    if facts.primaries and not facts.closed and isinstance(record, dict) and "stage" not in record:
        what = tr(
            "a restore was interrupted, and an earlier release has not recorded whether keys are missing"
        )
        if lacks_stage(requests):
            advice = tr("Finishing it deletes nothing if applications were let in again")
            if facts.reopened:  # by the restore with all keys, or by apply with a part of them
                return Next("ask", what, advice, command, tuple(facts.primaries))
            return Next("fill", what, advice, command)
        advice = tr("Finishing it backs up the present keys, and then replaces them, also newer writes")
        return Next("fill", what, advice, command)
    if not filled or (doubtful and facts.closed):  # closed servers have no newer writes
        return Next(
            "fill",
            tr("a restore was interrupted: keys may be missing, and no backups are taken until it has ended"),
            tr("Finish it first, because apply lets applications use the incomplete keys"),
            command,
        )
    advice = tr("Finishing it deletes nothing")
    if doubtful:
        what = tr(
            "a restore was interrupted before its keys were saved. After a restart or a failover, {nodes} might lack some",
            nodes=", ".join(doubtful),
        )
        return Next("ask", what, advice, command, doubtful)
    what = tr("a restore was interrupted after all keys were back; no backups are taken until it has ended")
    return Next("finish", what, advice, command)


def _has_restored_keys(info: Mapping[str, str], record: Mapping[str, Any]) -> bool:
    """True for the process that was filled, and for one whose history left that of this process afterwards."""
    return bool(record.get("on_disk")) or any(
        info.get("run_id") == then["run_id"]
        or holds_writes_after(
            Position.parse(then["master_replid"], then["master_repl_offset"]), fork_of(info)
        )
        == "no"
        for then in record.get("servers", ())
    )
