"""Lists kept copies, finds them by ID, and dismisses them."""

from __future__ import annotations

import contextlib
import shlex
from collections.abc import AsyncIterator, Mapping, Sequence
from pathlib import Path

from redkeep.errors import HostUnreachable, RefusedError, UsageError
from redkeep.hosts.shell import as_user
from redkeep.kept.waiting import before_next_look
from redkeep.messages import tr
from redkeep.messages.lists import listed
from redkeep.model.advice import Run
from redkeep.model.copies.kept import KeptCopy, undismissed
from redkeep.model.copies.lossnotices import MAKE_ROOM
from redkeep.model.deploymentfile.spec import Spec
from redkeep.model.events import Approve, confirm, question
from redkeep.model.topology import Unreachable
from redkeep.model.typed.sizes import human
from redkeep.model.values import Value
from redkeep.planning.derive import State
from redkeep.planning.identity import check_owner
from redkeep.run.door import begin_change
from redkeep.run.observing import current_state
from redkeep.run.opening import open_deployment
from redkeep.run.session import Session

#: The marker comes last, so that a full disk has room for it, and an interrupted run leaves the notice.
_DISMISS = 'cd "$1" && rm -rf dump.rdb appendonly.aof appendonlydir && : >seen'


class Listing(Value):
    #: the records which say that writes may be missing, oldest first
    copies: tuple[KeptCopy, ...]
    #: host -> why its records could not be read
    unreachable: Mapping[str, str]


class Dismissed(Value):
    dismissed: tuple[KeptCopy, ...]
    unreachable: Mapping[str, str]


@contextlib.asynccontextmanager
async def observed_deployment(
    spec: Spec, file: Path, approve: Approve
) -> AsyncIterator[tuple[Session, State]]:
    """Opens the deployment in order to look at it. Some hosts may be down."""
    async with open_deployment(spec, file, save_state=False, approve=approve) as deployment:
        if not deployment.fleet.reachable_hosts:
            raise deployment.fleet.none_reachable_error()
        deployment.require_created()
        state = await current_state(deployment)
        check_owner(state.desired, state.observed, state.identity)
        yield deployment, state


async def list_copies(spec: Spec, file: Path, *, approve: Approve) -> Listing:
    async with observed_deployment(spec, file, approve) as (deployment, state):
        copies = (*undismissed(state.observed.kept), *await before_next_look(deployment, state))
        return Listing(copies, unreachable_hosts(state))


def unreachable_hosts(state: State) -> dict[str, str]:
    return {name: h.reason for name, h in state.observed.hosts.items() if isinstance(h, Unreachable)}


def choose(state: State, ids: Sequence[str], file: Path, waiting: Sequence[KeptCopy] = ()) -> list[KeptCopy]:
    """Returns the copies with these IDs, newest first. Without IDs, returns all that are not dismissed.

    The part of an ID after the slash is enough if only one copy has it, and all hosts answer.
    """
    if not ids:
        return list(reversed((*undismissed(state.observed.kept), *waiting)))
    copies, down, chosen = (*state.observed.kept, *waiting), unreachable_hosts(state), set()
    for name in ids:
        matches = [copy.id for copy in copies if name in (copy.id, copy.id.rpartition("/")[2])]
        if (host := name.partition(":")[0]) in down:
            what = tr("the host of this copy cannot be reached: {reason}", reason=down[host])
            raise HostUnreachable(
                what, where=name, next=tr("start {host}, then run the command again", host=host)
            )
        if not matches:
            raise UsageError(
                tr("there is no kept copy with this ID"), where=name, next=Run("kept list", file=file)
            )
        if name not in matches and (len(matches) > 1 or down):
            what = tr("several servers can have a copy of this time")
            raise UsageError(
                what, where=name, next=tr("give the whole ID: {matches}", matches=listed(matches))
            )
        chosen.add(matches[0])
    return [copy for copy in reversed(copies) if copy.id in chosen]


def require_known_format(copy: KeptCopy) -> None:
    """Raises ``RefusedError`` unless this Redkeep can tell which files belong to the copy."""
    if copy.unusable and copy.waiting:
        what = tr("the host's last look has failed, and old files may wait in this folder without a record")
        raise RefusedError(what, where=f"{copy.host}:{copy.path}", next=MAKE_ROOM)
    if copy.unusable:
        hint = (
            tr("upgrade Redkeep")
            if copy.files  # of the unusable copies, only those with a newer record could be listed
            else tr("check the owner and the permissions of that folder")
        )
        raise RefusedError(
            tr("cannot use this copy: {problem}", problem=copy.problem),
            where=f"{copy.host}:{copy.path}",
            next=hint,
        )


async def dismiss(spec: Spec, file: Path, ids: Sequence[str], *, approve: Approve) -> Dismissed:
    """Ends the notices and deletes the old files. The records stay until they expire."""
    async with observed_deployment(spec, file, approve) as (deployment, state):
        await begin_change(deployment, "kept dismiss", state)
        copies = choose(state, ids, file)
        for copy in copies:
            require_known_format(copy)
        if with_files := [copy for copy in copies if copy.files]:
            size = human(sum(copy.size for copy in with_files))
            text = tr(
                "delete the old files of {copies} ({size})?",
                copies=listed((c.id for c in with_files), 3),
                size=size,
            )
            detail = tr("Writes that only these files have are then lost for good.")
            hint = Run("kept show", *(ids or ["--all"]))
            await confirm(approve, question(text, detail), next=hint)
        async with deployment.locked("kept dismiss"):
            for copy in copies:
                command = as_user(deployment.layout.user) + shlex.join(
                    ["sh", "-c", _DISMISS, "sh", copy.path]
                )
                title = tr("deleting the old files in {path}", path=copy.path)
                await deployment.fleet.hosts[copy.host].run(command, timeout=600.0, title=title)
        return Dismissed(tuple(copies), unreachable_hosts(state))
