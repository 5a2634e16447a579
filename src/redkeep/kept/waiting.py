"""Files that a sync has replaced, and that wait in ``kept/current`` because their host has not recorded them."""

from __future__ import annotations

import asyncio
import re
import shlex

from redkeep.hosts.facts.keptcopies import failed_look, record_now
from redkeep.hosts.shell import as_user
from redkeep.model.copies.kept import KeptCopy
from redkeep.planning.derive import State
from redkeep.planning.desired import DesiredNode
from redkeep.run.keeping import awaiting_notice
from redkeep.run.observing import current_state
from redkeep.run.session import Session

_LIST = 'cd "$1" && find . -type f ! -name record -printf "%s %P\\n"'


async def before_next_look(deployment: Session, state: State) -> list[KeptCopy]:
    """Returns the copies that the hosts are going to record within a minute. Changes nothing."""

    async def read(node: DesiredNode) -> KeptCopy:
        path = f"{node.paths.data}/kept/current/files"
        command = as_user(deployment.layout.user) + shlex.join(["sh", "-c", _LIST, "sh", path])
        listing = await deployment.fleet.hosts[node.host].run(command, check=False)
        files = {
            name: int(size) for size, name in re.findall(r"(?m)^(\d{1,18}) (\w[\w./-]*)$", listing.stdout)
        }
        return KeptCopy(node.host, node.number, path, "former-primary", files=files, waiting=True)

    failed = {(copy.host, copy.port) for copy in state.observed.kept if copy.waiting}
    nodes = awaiting_notice(state.desired, state.observed)
    return await asyncio.gather(*(read(node) for node in nodes if (node.host, node.number) not in failed))


async def look_now(deployment: Session, state: State) -> tuple[State, list[KeptCopy]]:
    """Lets all hosts look. Returns the new state, and an entry for each further server whose look might have failed."""
    hosts = deployment.fleet.reachable_hosts
    results = await asyncio.gather(*(record_now(host, deployment.layout.keep) for host in hosts.values()))
    state = await current_state(deployment, state)
    known = {copy.host for copy in state.observed.kept if copy.waiting}
    failed = {name for name, ok in zip(hosts, results, strict=True) if not ok} - known
    nodes = (node for node in state.desired.servers if node.host in failed)
    return state, [failed_look(node.host, node.number, f"{node.paths.data}/kept") for node in nodes]
