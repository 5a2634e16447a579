"""The backup before an outage. All hosts use one ID, because a backup of a Cluster needs each shard."""

from __future__ import annotations

import json
import shlex
import time
from contextlib import suppress

from redkeep.errors import EngineError, RedkeepError
from redkeep.hosts.base import Host
from redkeep.messages import tr
from redkeep.model.state.formats import MALFORMED
from redkeep.model.topology import NodeView
from redkeep.planning.restarts.stopping.health import node_problem
from redkeep.planning.window.turns import TURN_SECONDS
from redkeep.window.nodes import Nodes
from redkeep.window.settings import WindowSettings

#: The time limit for storing the writes, with a new base.
_WRITES_S = 120.0


def new_id() -> str:
    """As ``new_id`` in ``backup/create.py``: IDs that end in 00 are those of the timer."""
    now = int(time.time())
    return time.strftime("%Y%m%d-%H%M%S", time.gmtime(now + (now % 60 == 0)))


async def store_writes(settings: WindowSettings, shell: Host) -> None:
    """Only a primary's files have the seconds in which its replica restarted, and its own restart replaces those files."""
    if settings.has_backup:
        with suppress(RedkeepError):  # a slow store must not keep fixes away
            await shell.run(
                shlex.join([settings.layout.backup_script, "writes"]), check=False, timeout=_WRITES_S
            )


async def back_up_primaries(settings: WindowSettings, shell: Host, id_: str) -> str:
    """Stores and verifies the snapshots of this host's primaries. Returns why that has failed, or an empty string.

    It does what ``redkeep backup now`` does. The timer's service would take none while the turn holds the lock.
    """

    async def run(*words: str) -> str:
        command = shlex.join([settings.layout.backup_script, *words])
        result = await shell.run(command, check=False, timeout=TURN_SECONDS)
        if not result.ok:
            reason = result.stderr.strip().rpartition("\n")[2]
            raise EngineError(
                reason or tr("the backup script ended with status {status}", status=result.status)
            )
        return result.stdout

    nodes = Nodes(settings)
    try:
        for name, paths in settings.own.items():
            if not isinstance(view := await nodes.view(name), NodeView):
                return node_problem(name, view)
            if view.role == "primary":
                receipt = json.loads(await run("take", id_, paths.folder, "now"))
                if json.loads(await run("prove", id_, receipt["name"]))["by"] not in ("load", "checker"):
                    return tr("the backup {backup} is not verified", backup=id_)
                with suppress(RedkeepError):  # the backup is good without it
                    await run("announce")
    except RedkeepError as error:
        return error.what[:200]
    except MALFORMED:
        return tr("the backup {backup} is not verified", backup=id_)
    finally:
        nodes.close()
    return ""
