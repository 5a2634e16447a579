"""Reads the logs of servers that do not start, to learn whether they fail to load their files."""

from __future__ import annotations

import asyncio
import shlex

from redkeep.errors import EngineError, HostError
from redkeep.hosts.shell import as_user
from redkeep.messages import tr
from redkeep.model.datafiles.damagedcommand import judged_failure
from redkeep.model.datafiles.loadfailure import LoadFailure
from redkeep.model.health import Condition
from redkeep.model.topology import Observed, Unreachable
from redkeep.planning.desired import Desired, DesiredNode
from redkeep.planning.failover.recovery import intact_copy, load_remedy, loading_copy, promotions
from redkeep.planning.health.modules import file_conditions
from redkeep.planning.identity import stored_modules
from redkeep.run.fleet import Fleet

#: Enough for several starts. A start logs about 2 kB.
_LOG_BYTES = 30_000


async def start_logs(fleet: Fleet, desired: Desired, observed: Observed) -> dict[str, list[str]]:
    """Returns server -> the end of its log, for servers that do not serve although their host answers."""

    def is_starting(node: DesiredNode) -> bool:
        facts, view = observed.facts.get(node.host), observed.nodes.get(node.name)
        if facts is None or view is None or node.paths.name not in facts.started_folders:
            return False
        return isinstance(view, Unreachable) or view.info.get("loading") == "1"

    nodes = list(filter(is_starting, desired.servers))
    logs = await asyncio.gather(*(_read_log(fleet, node) for node in nodes))
    return {node.name: lines for node, lines in zip(nodes, logs, strict=True)}


async def load_failures(fleet: Fleet, desired: Desired, observed: Observed) -> dict[str, LoadFailure]:
    """Returns server -> why it cannot load its files."""
    logs = await start_logs(fleet, desired, observed)
    return {
        name: failure
        for name, lines in logs.items()
        if (failure := judged_failure(lines, stored_modules(observed.hosts)))
    }


async def recovery_conditions(fleet: Fleet, desired: Desired, observed: Observed) -> list[Condition]:
    """Returns the failing conditions of health for outages that one command ends."""
    conditions = []
    explained = {node for condition in file_conditions(desired, observed) for node in condition.stops}
    for name, failure in (await load_failures(fleet, desired, observed)).items():
        if failure.lacks_module and name in explained:
            continue
        remedy = load_remedy(desired, observed, desired.node(name), failure)
        conditions.append(
            Condition(
                "nodes",
                tr("every server loads its files"),
                "no",
                "module-missing" if failure.lacks_module else "load-failed",
                remedy.problem,
                (remedy.advice,),
                stops=frozenset([name]),
            )
        )
    conditions += [
        Condition(
            "writes",
            tr("no replica waits for its promotion"),
            "unknown",
            "promotion-needed",
            remedy.problem,
            (remedy.advice,),
        )
        for _, remedy in promotions(desired, observed)
        if remedy.command not in {c.command for c in conditions}
    ]
    return conditions


def require_loadable(desired: Desired, observed: Observed, node: DesiredNode, failure: LoadFailure) -> None:
    """Raises ``EngineError`` with the server's error, unless the gate can get the data from another server."""
    copy = intact_copy(desired, observed, node) or loading_copy(desired, observed, node)
    if not (failure.damaged and copy):
        remedy = load_remedy(desired, observed, node, failure)
        raise EngineError(
            remedy.problem,
            where=node.host + ": " + node.paths.data,
            next=remedy.advice.text,
        )


async def _read_log(fleet: Fleet, node: DesiredNode) -> list[str]:
    """Returns no lines if the log cannot be read. The server then counts as down for an unknown reason."""
    file = shlex.quote(f"{node.paths.data}/server.log")
    command = f"{as_user(fleet.layout.user)}timeout 5 tail -c {_LOG_BYTES} {file}"
    try:
        return (await fleet.hosts[node.host].run(command, check=False)).stdout.splitlines()
    except HostError:
        return []
