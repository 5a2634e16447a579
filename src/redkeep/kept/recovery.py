"""Compares kept copies with the deployment, and writes their keys back."""

from __future__ import annotations

import base64
from collections.abc import Sequence
from dataclasses import replace
from pathlib import Path
from typing import Any

from redkeep.errors import RefusedError, UnreadableData, UsageError
from redkeep.kept.loading import LoadedCopy, load_copy
from redkeep.kept.lostkeys import StoredWrites, lost_keys
from redkeep.kept.records import choose, observed_deployment, require_known_format, unreachable_hosts
from redkeep.kept.undo import prepare_undo, require_undoable
from redkeep.kept.waiting import before_next_look, look_now
from redkeep.kept.writeback import Written, require_room, write_back
from redkeep.keys.comparing import Difference, compare
from redkeep.keys.datafiles.content import text_of
from redkeep.keys.fitting import require_storable
from redkeep.keys.newer import warn_if_untested
from redkeep.keys.primaries import Primaries, primaries_of_deployment
from redkeep.keys.savedvalues import SavedValues
from redkeep.keys.saving import save_snapshots
from redkeep.messages import joined, tr, trn
from redkeep.model.advice import Run, again
from redkeep.model.copies.kept import KeptCopy
from redkeep.model.copies.lossnotices import cause
from redkeep.model.deploymentfile.spec import Spec
from redkeep.model.drill import DRILL_KEYS
from redkeep.model.events import Approve, Emit, Note, confirm, question
from redkeep.model.keys.typedpatterns import Patterns, each_pattern
from redkeep.model.values import Value
from redkeep.planning.derive import State
from redkeep.run.door import begin_change
from redkeep.run.session import Session


class Request(Value):
    #: empty: all copies that mean a possible loss
    ids: Sequence[str]
    #: reads the backup store, which is another capability
    stored_writes: StoredWrites
    #: a glob pattern, as for SCAN
    match: Patterns = "*"
    #: the program that loads the copies
    server: Path | None = None
    #: whether a restore overwrites keys that differ
    replace: bool = False
    #: whether keys count that are known not to be lost writes
    all_keys: bool = False
    #: whether the user has typed the pattern. Only then do keys come back that may have been deleted on purpose.
    is_selection: bool = False


class Comparison(Value):
    """How one copy differs from the deployment. ``keys`` is ``None`` if the copy has no files that can be loaded."""

    copy: KeptCopy
    #: the number of keys in the copy that match the pattern and have not expired
    keys: int | None = None
    #: the keys that only the copy has
    missing: Sequence[Difference] = ()
    #: the keys with another value or expiry in the deployment
    changed: Sequence[Difference] = ()
    #: what could not be read
    problems: Sequence[str] = ()
    #: what a restore did
    written: Written | None = None
    #: the number of further keys that differ, but are known not to be lost writes
    not_lost: int = 0
    #: as in ``LostKeys``
    doubtful: Sequence[Difference] = ()
    certain: bool = False
    changed_since: bool = False
    #: whether the copy has data of modules, which is neither compared nor restored
    modules_left_out: bool = False

    def as_json(self) -> dict[str, Any]:
        def entry(difference: Difference) -> dict[str, Any]:
            return {
                "database": difference.database,
                "key": text_of(difference.key),
                "key_base64": base64.b64encode(difference.key).decode(),
                "difference": difference.what,
            }

        return {
            **self.copy.as_json(),
            "keys": self.keys,
            "only_in_copy": [entry(d) for d in self.missing],
            "maybe_deleted": [entry(d) for d in self.doubtful],
            "other_value": [entry(d) for d in self.changed],
            "before_restore": self.copy.before_restore,
            **self.as_dict("not_lost", "certain", "modules_left_out"),
            "not_read": list(self.problems),
            **(self.written.as_json() if self.written else {}),
        }


class Comparisons(Value):
    #: newest first
    copies: Sequence[Comparison]
    #: host -> why its records could not be read
    unreachable: dict[str, str]

    @property
    def complete(self) -> bool:
        """False if a copy has files, of which none could be loaded, or data of modules, or if a restore left keys out."""
        return not any(
            (c.keys is None and c.problems) or c.modules_left_out or (c.written and c.written.withheld)
            for c in self.copies
        )


async def show(spec: Spec, file: Path, request: Request, *, approve: Approve, emit: Emit) -> Comparisons:
    """Lists the keys that differ. Changes nothing on the hosts."""
    async with observed_deployment(spec, file, approve) as (deployment, state):
        copies = choose(state, request.ids, file, await before_next_look(deployment, state))
        return await _each_copy(deployment, state, copies, request, None, emit)


async def restore(spec: Spec, file: Path, request: Request, *, approve: Approve, emit: Emit) -> Comparisons:
    """Writes back the keys that the deployment lacks. Safe to run again after an interruption.

    The newest copy goes first, so a key that several copies have gets its latest value.
    """
    if request.replace and len(request.ids) != 1:
        what = tr("--replace needs one ID, because copies can have different values for a key")
        raise UsageError(what, where="redkeep kept restore", next=Run("kept list", file=file))
    async with observed_deployment(spec, file, approve) as (deployment, state):
        await begin_change(deployment, "kept restore", state)
        async with deployment.locked("kept restore"):
            is_recorded = request.ids and not any(name.endswith("current") for name in request.ids)
            state, failed = (state, []) if is_recorded else await look_now(deployment, state)
            copies = choose(state, request.ids, file, failed)
            return await _each_copy(deployment, state, copies, request, approve, emit)


async def _each_copy(
    deployment: Session,
    state: State,
    copies: Sequence[KeptCopy],
    request: Request,
    approve: Approve | None,
    emit: Emit,
) -> Comparisons:
    """Compares one copy after the other, so that only one is in memory. With ``approve``, also restores each."""
    results = []
    replaced = [copy.id for copy in copies if copy.files and copy.needs_selection]
    left_out = replaced if approve and request.match == "*" else []
    if left_out and (request.ids or len(left_out) == sum(bool(copy.files) for copy in copies)):
        foreign = next((copy for copy in copies if copy.id in replaced and copy.foreign), None)
        raise RefusedError(
            cause(foreign)
            if foreign
            else tr(
                "this copy is from before a restore that its host has missed, so its keys were replaced on purpose"
            ),
            where=", ".join(replaced),
            next=tr(
                "choose the keys that you need with --keys PATTERN. To see them: {show}",
                show=Run("kept show", *replaced),
            ),
        )
    for copy in copies:
        if len(copies) == 1:
            require_known_format(copy)
        if copy.unusable or not copy.files or copy.id in left_out:
            results.append(Comparison(copy, problems=[copy.problem] if copy.unusable else ()))
            continue
        try:
            async with (
                primaries_of_deployment(deployment, state) as live,
                load_copy(deployment, state, copy, request.server, emit) as loaded,
            ):
                found = await _compare(copy, loaded, live, request.match, emit)
                if request.all_keys or copy.id in replaced:
                    found = replace(found, doubtful=found.missing)
                else:
                    differing = [*found.missing, *found.changed]
                    lost = await lost_keys(
                        deployment, state, copy, loaded, live, differing, request.stored_writes, emit
                    )
                    found = replace(
                        found,
                        missing=[d for d in lost.keys if d.what == "missing"],
                        changed=[d for d in lost.keys if d.what != "missing"],
                        not_lost=len(differing) - len(lost.keys),
                        doubtful=lost.doubtful,
                        certain=lost.certain,
                        changed_since=lost.changed_since,
                    )
                if approve:
                    written = await _restore(deployment, found, loaded, live, request, approve, emit)
                    found = replace(found, written=written)
                results.append(found)
        except UnreadableData as error:
            if len(copies) == 1:
                raise
            results.append(Comparison(copy, problems=[error.what]))
    return Comparisons(results, unreachable_hosts(state))


async def _compare(
    copy: KeptCopy, loaded: LoadedCopy, live: Primaries, match: Patterns, emit: Emit
) -> Comparison:
    found: list[Difference] = []
    result = await compare(
        loaded.keys, live, match=match, extra=False, retries=0, each=found.append, emit=emit
    )
    # A drill deletes its test keys on purpose. They count only if the pattern asks for them.
    hidden = (
        () if any(each.startswith(DRILL_KEYS) for each in each_pattern(match)) else (DRILL_KEYS.encode(),)
    )
    found = [difference for difference in found if not difference.key.startswith(hidden)]
    found.sort(key=lambda difference: (difference.database, difference.key))
    missing, changed = [d for d in found if d.what == "missing"], [d for d in found if d.what != "missing"]
    return Comparison(
        copy,
        result.equal + len(found),
        missing,
        changed,
        loaded.problems,
        modules_left_out=loaded.lacks_modules,
    )


async def _restore(
    deployment: Session,
    found: Comparison,
    loaded: LoadedCopy,
    live: Primaries,
    request: Request,
    approve: Approve,
    emit: Emit,
) -> Written:
    to_replace = found.changed if request.replace else ()
    if not found.missing and not to_replace:
        return Written()
    if found.modules_left_out and deployment.spec.modules and not request.is_selection:
        raise RefusedError(
            tr(
                "the data of modules cannot be written back, so no key of this copy was restored: {reason}",
                reason=joined("; ", found.problems),
            ),
            where=found.copy.id,
            next=tr(
                "to write back only the other keys: {command}",
                command=again(*request.ids, "--keys", "*").conditional,
            ),
        )
    withheld = set() if request.is_selection else set(found.doubtful)
    missing = [key for key in found.missing if key not in withheld]
    if not missing and not to_replace:
        return Written(withheld=len(withheld))
    await require_undoable(live, to_replace)
    chosen = {(key.database, key.key) for key in (*missing, *to_replace)}
    await require_storable(loaded.keys, live, databases={database for database, _ in chosen}, only=chosen)
    warn_if_untested(loaded.keys, emit)
    await require_room(loaded.keys, live, [*missing, *to_replace])
    for problem in found.problems:
        emit(Note(tr("warning  {problem}", problem=problem)))
    text = trn(
        "write {count:,} missing key of {copy} into {deployment}",
        "write {count:,} missing keys of {copy} into {deployment}",
        len(missing),
        copy=found.copy.id,
        deployment=deployment.spec.name,
    )
    detail = (
        tr("Keys that were deleted on purpose come back too; --keys PATTERN limits the restore. ")
        if found.doubtful and request.is_selection
        else ""
    )
    if to_replace:
        text += tr(", and overwrite {count:,} with the old values", count=len(to_replace))
        detail += tr(
            "Later changes of the overwritten keys are undone. Their values are saved to a file first."
        )
    else:
        detail += tr("No existing key is changed.")
    hint = Run("kept show", found.copy.id)
    await confirm(approve, question(text + "?", detail), next=hint)
    values = SavedValues()
    saved, undo = await prepare_undo(deployment, loaded, live, missing, to_replace, values, emit)
    written = await write_back(loaded.keys, live, missing, to_replace, values, emit)
    await save_snapshots(live, emit)
    deployment.journal("kept restore").note(
        tr("{count} keys from {copy}", count=written.restored + written.replaced, copy=found.copy.id)
    )
    return replace(written, saved_to=saved, undo=undo, withheld=len(withheld))
