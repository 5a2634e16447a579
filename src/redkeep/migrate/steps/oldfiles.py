"""Keeps the old server's files that it has not loaded, because a migration can make it overwrite them.

A sync that is not diskless replaces its snapshot. So does a full sync after the cutover, when it is a replica.
"""

from __future__ import annotations

import posixpath
import re
from collections.abc import Mapping
from contextlib import suppress

from redkeep.errors import EngineError, HostError, WireError
from redkeep.hosts.base import Host
from redkeep.hosts.facts.processes import ServerProcess, processes
from redkeep.hostscripts import invocation
from redkeep.keys.primaries import Primary
from redkeep.messages import tr
from redkeep.migrate.control import config_get
from redkeep.migrate.result import SNAPSHOT_AT_RISK
from redkeep.migrate.sides import Sides
from redkeep.model.datafiles.unloadedkeys import unloaded_files
from redkeep.model.doctor.usage import counter
from redkeep.model.engine.process import ProcessFacts
from redkeep.model.network.privateranges import is_loopback
from redkeep.model.topology import NodeView
from redkeep.model.typed.targets import parse_target
from redkeep.observe.vantages import resolve_on

_SETTINGS = ("dir", "dbfilename", "appendonly", "appendfilename", "appenddirname", "aof-use-rdb-preamble")
#: Where links fail, the files are copied.
_COPY_LIMIT_S = 3600.0


def ignores_snapshot(info: Mapping[str, str]) -> bool:
    """Whether the server can have a snapshot that it has neither loaded nor written."""
    has_saved = counter(info, "rdb_saves") > 0 and info.get("rdb_last_bgsave_status") == "ok"
    return info.get("aof_enabled") == "1" and not has_saved


async def warn_of_snapshot(sides: Sides) -> None:
    """Before a question. Changes nothing."""
    if _is_at_risk(sides, sides.old) and not await _find(sides, sides.old):
        sides.warn(SNAPSHOT_AT_RISK)


async def keep_old_files(sides: Sides) -> None:
    """Raises ``EngineError`` if a host of the deployment has such files, and cannot keep them."""
    for node in sides.old_primaries.nodes:
        if not (found := await _find(sides, node)):
            sides.snapshot_at_risk |= _is_at_risk(sides, node)
            continue
        host, view, process = found
        unloaded = [file.name for file in unloaded_files(view, process)]
        names = {name.partition("/")[0] for name in unloaded}  # a manifest stands for its folder
        if _is_at_risk(sides, node):
            names.add(view.config["dbfilename"])
        if not names:
            continue
        name = "before-migration-" + re.sub(r"\W", "", view.run_id)[:8]
        folder = f"{host.name}:{posixpath.join(view.config['dir'], name)}"
        command = invocation("takeover/keepdata", process.pid, name, *sorted(names))
        async with sides.kept_alive():
            result = await host.run(command, timeout=_COPY_LIMIT_S, check=False)
        if not result.ok:
            raise EngineError(
                tr(
                    "the old server's files could not be kept, and a sync might overwrite them: {reason}",
                    reason=" ".join(result.stderr.split())[-300:],
                ),
                where=folder,
                next=tr("fix that, and repeat the command"),
            )
        if result.stdout.strip() and folder not in sides.migration.kept_files:
            await sides.store(
                kept_files=[*sides.migration.kept_files, folder],
                unloaded_files=sorted({*sides.migration.unloaded_files, *unloaded}),
            )


def _is_at_risk(sides: Sides, node: Primary) -> bool:
    return not sides.migration.copied and ignores_snapshot(node.info)


async def _find(sides: Sides, node: Primary) -> tuple[Host, NodeView, ProcessFacts] | None:
    """Returns the deployment's host on which the server runs, if there is one, and its data folder can be read."""
    if not sides.via or node.info.get("role") != "master":
        return None
    addresses = set(await resolve_on(sides.via, parse_target(node.name).address.host))
    for name, facts in sides.state.observed.facts.items():
        host = sides.deployment.fleet.hosts[name]
        if addresses.isdisjoint(facts.addresses) and not (
            host is sides.via and any(map(is_loopback, addresses))
        ):
            continue
        with suppress(HostError, WireError, KeyError):
            config, info = await config_get(node.client, _SETTINGS), node.info
            server = ServerProcess(
                int(counter(info, "process_id")),
                info.get("config_file", ""),
                executable=info.get("executable", ""),
                folder=config["dir"],
                snapshot=config["dbfilename"],
            )
            process = (await processes(host, [server]))[server.pid]
            # In a container, the server reports an ID that another process has on the host.
            if process.data_folder and process.data_folder.is_at_its_path:
                keys = sum(int(n) for text in info.values() for n in re.findall(r"^keys=(\d+)", text))
                return (
                    host,
                    NodeView("primary", node.engine, info["run_id"], info, config, keys=keys),
                    process,
                )
    return None
