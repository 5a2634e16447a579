"""Opens the SSH sessions that a command's targets need: those of ``--ssh`` and ``--from``, and the containers' hosts."""

from __future__ import annotations

import contextlib
from collections.abc import AsyncIterator, Sequence
from dataclasses import replace

from redkeep.errors import UsageError
from redkeep.hosts.ssh.sessions import host_key_prompt
from redkeep.model.advice import SUBJECT
from redkeep.model.events import Approval, Approve
from redkeep.model.typed.targets import Access, Target
from redkeep.observe.vantages import HostSelection, VantagePoints, vantage_points


async def refuse_all(approval: Approval) -> bool:
    """An ``Approve`` callback that always says no, for callers that cannot ask the user."""
    return False


@contextlib.asynccontextmanager
async def target_hosts(
    targets: Sequence[Target], access: Access, approve: Approve = refuse_all
) -> AsyncIterator[VantagePoints]:
    """The result is for ``find_way``, which may then read the servers' passwords on these hosts."""
    logins = [target.container.host for target in targets if target.container]
    wanted = HostSelection(access.vantages, (*access.machines, *logins))
    if any("@" not in login for login in logins):
        wanted = _with_file(wanted, logins)
    async with vantage_points(wanted, host_key_prompt(approve)) as points:
        yield replace(points, reads_passwords=True)


def _with_file(wanted: HostSelection, names: Sequence[str]) -> HostSelection:
    """A container's host can be a name of the deployment file, which has its login and its key."""
    from redkeep.model.deploymentfile.load import load
    from redkeep.model.typed.text import NotText, decode
    from redkeep.smallfiles import read_small
    from redkeep.state.localstate import LocalState

    file = SUBJECT.get().file
    with contextlib.suppress(OSError, NotText, UsageError):  # the command does not need a file
        spec = load(decode(read_small(file)), str(file))
        proxies = [host.name for host in spec.endpoint.hosts] if spec.endpoint else []
        if {*names} & {*proxies, *(host.name for host in spec.hosts)}:
            return replace(wanted, spec=spec, folder=LocalState(file, spec.name).root)
    return wanted
