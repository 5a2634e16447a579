"""Finishes a restore that was interrupted after all keys were back. This moves no keys, so it needs no job."""

from __future__ import annotations

import shlex
from dataclasses import replace
from datetime import datetime

from redkeep.backup.backups import Backup
from redkeep.backup.owners import Owner
from redkeep.backup.restore.closing import is_closed
from redkeep.backup.restore.follow import forget_last_restore
from redkeep.backup.restore.places.guest import remove_guest
from redkeep.backup.restore.places.here import RecordsOverSsh
from redkeep.backup.restore.places.hosts import Side
from redkeep.backup.restore.request import Restored, RestoreOptions
from redkeep.backup.restore.steps import end_filled
from redkeep.errors import LockedError
from redkeep.keys.primaries import Primaries
from redkeep.messages import tr
from redkeep.model.advice import Run
from redkeep.model.events import Approve, Emit, confirm, question
from redkeep.model.state.formats import MALFORMED
from redkeep.model.state.requests import RestoreRequest
from redkeep.planning.backup.restore import REQUEST_KEY, Facts, is_filled, lacks_stage, next_step
from redkeep.planning.hostfiles.acl import CLOSED_MARK
from redkeep.run.session import Session
from redkeep.state.hostrecords import UNFINISHED


def continues(deployment: Session, chosen: Backup, options: RestoreOptions) -> bool:
    """Whether this restore continues an interrupted one. Once that one is filled, another backup begins a new restore."""
    requests = deployment.unfinished.requests
    if not (options.replaces_all and requests.get(REQUEST_KEY)):
        return False
    return not is_filled(requests) or requests[REQUEST_KEY].get("contents") == options.contents(chosen)


async def finish(
    into: Side, target: Primaries, chosen: Backup, approve: Approve, emit: Emit
) -> Restored | None:
    """Returns the result of the interrupted restore, or ``None`` if the servers have to be filled again."""
    deployment = into.deployment
    facts = Facts(primaries={node.name: node.info for node in target.nodes}, closed=await is_closed(target))
    if released := lacks_stage(deployment.unfinished.requests):
        facts = replace(facts, reopened=await _was_reopened(into, chosen))
    step = next_step(deployment.unfinished.requests, facts)
    if step is None or step.action == "fill":
        return None
    record = deployment.unfinished.requests[REQUEST_KEY]
    try:
        if released:
            result, owner = Restored(chosen.id, chosen.time, replaced_keys_copy=record["kept"]), None
        else:
            result, owner = (
                Restored.from_record(record["result"]),
                record["owner"] and Owner(**record["owner"]),
            )
    except MALFORMED:
        raise UNFINISHED.damaged(deployment.layout.unfinished) from None
    if step.action == "ask":
        text = tr("end the restore with the keys that the servers have now?")
        await confirm(approve, question(text, step.what), next=Run("status"))
        owner = None  # the backups of incomplete keys must not take the place of this backup
    async with deployment.locked("restore"):
        if deployment.unfinished.requests.get(REQUEST_KEY) != record:
            what = tr("another command has changed the deployment in the meantime; nothing was changed")
            raise LockedError(what, where=str(deployment.file), next=Run("status"))
        await forget_last_restore(deployment)
        await remove_guest(target, or_fail=True)
        await end_filled(target, RecordsOverSsh(deployment, into.state), result, owner, emit, on_disk=False)
    return replace(result, finished_only=True, doubtful=list(step.doubtful), again=step.command)


async def _was_reopened(into: Side, chosen: Backup) -> bool:
    """Whether a release's restore of this backup might have let applications in again.

    It rewrites the aclfiles before it deletes keys, and again when all are back. So if the files are older than the
    backup, it has deleted nothing.
    """
    deployment, hosts = into.deployment, into.state.observed.facts
    first, *more = RestoreRequest.read(deployment.unfinished.requests[REQUEST_KEY], released="id").arguments
    same = (
        datetime.fromisoformat(more[0]).timestamp() == chosen.second
        if first == "--at"
        else first == chosen.id
    )
    if not same:
        return False
    for node in into.state.desired.servers:
        if (facts := hosts.get(node.host)) and (users := facts.saved_users(node.paths.acl)):
            stat = await deployment.fleet.hosts[node.host].run(f"stat -c %Y {shlex.quote(node.paths.acl)}")
            if int(stat.stdout) > chosen.second and not any(CLOSED_MARK in line for line in users):
                return True
    return False
