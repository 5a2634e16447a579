"""The text that ``redkeep restore`` prints at its end."""

from __future__ import annotations

import os
from collections.abc import Iterator
from pathlib import Path
from typing import TYPE_CHECKING

from redkeep.cli.output import clean, wrapped
from redkeep.messages import tr, trn
from redkeep.model.advice import Run
from redkeep.model.keys.typedpatterns import patterns_text

if TYPE_CHECKING:
    from redkeep.backup.restore.request import Restored, RestoreOptions

_MAX_LISTED_KEYS = 5


def restore_lines(result: Restored, options: RestoreOptions, file: Path) -> Iterator[str]:
    """``file`` is the deployment file of the deployment that got the keys."""
    from redkeep.backup.backups import local_time

    when = local_time(result.time)
    if options.match and not (result.keys or result.expired):
        yield wrapped(
            tr(
                "The backup of {when} has no key that matches {pattern}. Nothing was changed.",
                when=when,
                pattern=patterns_text(options.match),
            )
        )
        return
    if result.as_stored:
        yield tr("Wrote {keys} from {when}, as they are stored", keys=_keys(result.keys), when=when)
        return
    if result.different:
        yield tr(
            "FAILED: {different:,} of {keys:,} keys differ from the backup {backup}",
            different=result.different,
            keys=result.keys,
            backup=clean(result.id),
        )
        for difference in result.differences[:_MAX_LISTED_KEYS]:
            key = clean(difference.key[:40].decode(errors="backslashreplace"))
            yield tr(
                "  {key} in database {database}: {difference}",
                key=key,
                database=difference.database,
                difference=difference.description,
            )
    elif result.doubtful:
        yield wrapped(
            tr(
                "FAILED: The restore has ended, but {nodes} might lack restored keys.",
                nodes=", ".join(result.doubtful),
            )
        )
        yield tr("To replace all keys, and newer writes too: {command}", command=result.again)
    elif result.finished_only:
        yield wrapped(
            tr(
                "Finished the interrupted restore of {keys} from {when}. No key was changed, so newer writes stay.",
                keys=_keys(result.keys),
                when=when,
            )
        )
    else:
        text = (
            tr("Restored and verified {keys} from {when}, in {seconds:.0f} s")
            if result.loaded_files
            else tr("Restored and compared {keys} from {when}, in {seconds:.0f} s")
        )
        yield text.format(keys=_keys(result.keys), when=when, seconds=result.seconds)
    yield from map(wrapped, _remarks(result, options))
    server = ("--server", Path(result.server)) if result.server else ()
    if options.out:
        load = Run("rescue redis", options.out, "--into", Path("OTHER.yaml"), *server).conditional
        yield tr("To load them into another deployment: {rescue_redis}", rescue_redis=load)

    def bring_back(copy: str) -> str:
        if not copy.endswith(".rdb"):
            return Run("restore", copy, file=file)
        more = ["--with-functions"] * (not options.match) + ["--allow-eviction"] * options.allow_eviction
        return Run("rescue redis", Path(os.path.relpath(copy)), "--into", file, "--replace", *server, *more)

    if later := ", ".join(result.later_keys_copies):
        yield wrapped(
            tr("The keys that the servers had after the interruption are in {copy}.", copy=clean(later))
        )
    if result.replaced_keys_copy.endswith(".rdb"):
        yield tr("The next command brings the old values back. Keys that the restore added stay.")
    if result.replaced_keys_copy:
        yield tr("To undo the restore: {command}", command=bring_back(result.replaced_keys_copy))


def _remarks(result: Restored, options: RestoreOptions) -> Iterator[str]:
    if options.match and not result.keys:
        yield tr(
            "No key matches at that time. If they were deleted before it, choose an earlier time with --at: {list}",
            list=Run("backup list"),
        )
    if result.evicted:
        failed = "" if options.allow_eviction else tr("FAILED: ")
        yield failed + tr(
            "The servers reached maxmemory during the restore, and evicted {keys}.",
            keys=_keys(result.evicted),
        )
    elif result.different:
        yield tr(
            "Probably an application has changed these keys during the restore. Stop it, and restore again."
        )
    if result.refused_libraries:
        yield tr(
            "FAILED: These function libraries were not restored: {names}",
            names=", ".join(result.refused_libraries),
        )
    if result.expired:
        yield tr(
            "Left out: {keys} that expired since the backup (see --keep-expired).", keys=_keys(result.expired)
        )
    if result.revived:
        yield tr("Restored although expired since the backup: {keys}.", keys=_keys(result.revived))
    if result.left_alone:
        yield tr(
            "Left as they are: {keys} with a matching name, but not in the backup.",
            keys=_keys(result.left_alone),
        )
    if result.unsaved_writes and not result.replaced_keys_copy:
        yield tr("WARNING: Applications were writing. Their writes were deleted with the old keys.")
    elif result.unsaved_writes:
        yield tr(
            "WARNING: Clients with the administrator's password were writing. Up to {count:,} of their write "
            "commands came too late for the safety copy, and were deleted with the old keys.",
            count=result.unsaved_writes,
        )
    if options.replaces_all:
        yield tr("Restart workers that have stopped on the error NOPERM during the restore.")


def _keys(count: int) -> str:
    return trn("{count:,} key", "{count:,} keys", count)
