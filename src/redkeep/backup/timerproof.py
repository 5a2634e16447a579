"""A command's backup runs on some hosts only, and in the login's environment. It does not prove that the timers work."""

from __future__ import annotations

import asyncio
import contextlib
import re

from redkeep.backup.hosts import applied_settings, as_timer, server_hosts
from redkeep.errors import RedkeepError
from redkeep.messages import tr
from redkeep.model.events import Emit, Note
from redkeep.planning.derive import State
from redkeep.run.health.backuptimes import record_problem, record_verified
from redkeep.run.session import Session
from redkeep.usecases.apply.httpproxy import with_proxy_hint

#: How rclone, and hostscripts/backup/sftp.sh, say that they do not get into the store.
NO_CONNECTION = "dial tcp|proxyconnect|Proxy Authentication|no SSH session: |the SSH key may not use"


def advice_for(error: RedkeepError, deployment: Session) -> str:
    """For an error of the store."""
    if deployment.spec.http_proxy and re.search("StatusCode: 40[17]", error.what):
        return with_proxy_hint(error.next, deployment.spec)
    if not (re.search(NO_CONNECTION, error.what) and applied_settings(deployment).to.startswith("s3:")):
        return error.next
    advice = tr(
        "check that this host can reach the endpoint in backup.to; an internal one works only in its region"
    )
    return with_proxy_hint(advice, deployment.spec)


def failure_warning(hosts: str, error: RedkeepError, deployment: Session) -> Note:
    advice = advice_for(error, deployment)
    return Note(
        tr("warning  backups will fail on {host}: {what}. {next}", host=hosts, what=error.what, next=advice)
    )


async def end_problems(deployment: Session, state: State, second: int, emit: Emit) -> None:
    """Records the verified backup of that second. A host whose timers have failed must reach the store on their way."""
    layout, names = deployment.layout, server_hosts(state)
    await record_verified(deployment, names, second)

    async def prove(name: str) -> None:
        try:
            await as_timer(deployment, name).run("owners")
        except RedkeepError as error:
            emit(failure_warning(name, error, deployment))
            with contextlib.suppress(RedkeepError):
                await record_problem(deployment, name, error.what)

    if deployment.systemd and applied_settings(deployment).every:
        problems, facts = {layout.backup_problem, layout.backup_writes_problem}, state.observed.facts
        await asyncio.gather(*(prove(name) for name in names if problems & facts[name].existing_paths))
