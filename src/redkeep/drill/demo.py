"""``redkeep demo``: runs a drill (a failure test) on a temporary deployment on this computer."""

from __future__ import annotations

import contextlib
import os
import shutil
import tempfile
import time
from collections.abc import AsyncIterator, Awaitable, Callable
from pathlib import Path
from typing import Any

from redkeep.drill.drill import DrillOptions, drill
from redkeep.errors import RedkeepError
from redkeep.hosts.local import LocalHost
from redkeep.hosts.ports import free_block
from redkeep.hostscripts import invocation
from redkeep.install import bundled
from redkeep.messages import tr
from redkeep.model.advice import Run
from redkeep.model.deploymentfile.load import load
from redkeep.model.deploymentfile.spec import Mode
from redkeep.model.drill import Drill
from redkeep.model.events import Approval, Emit, Note, ignore
from redkeep.model.values import Value
from redkeep.planning.hostfiles.acl import APP
from redkeep.run.opening import open_deployment
from redkeep.usecases.apply.command import ApplyOptions, apply


class Demo(Value):
    mode: str
    engine: str
    ready_seconds: float
    nodes: tuple[str, ...]
    drill: Drill
    urls: tuple[str, ...]

    def as_json(self) -> dict[str, Any]:
        drill, run = self.drill.as_json(), self.drill.runs[0]
        shard = max(run.impacts, key=lambda impact: impact.window_ms).shard
        drill |= {"settings": drill["settings"] | {"killed": run.subject, "shard": shard}, "report": None}
        return self.as_dict("mode", "engine", "ready_seconds", "nodes") | {"drill": drill}


async def demo(mode: Mode, *, emit: Emit, ready: Callable[[Demo], Awaitable[None]]) -> None:
    """Starts a deployment, kills a primary and measures the outage.

    Then calls ``ready`` with the result. The deployment is removed when ``ready`` returns.
    """
    await bundled.on_this_computer(lambda text: emit(Note(text)))
    async with _temporary_folder() as folder:
        file, base = folder / "redkeep.yaml", str(folder / "servers")
        first_port = free_block(23)  # 20 ports for servers, then 3 for Sentinels
        file.write_text(
            f"name: demo\nmode: {mode}\nhosts: [local]\n"
            f"port: {first_port}\nsentinel_port: {first_port + 20}\nfailover: fast\n"
            "drills: allowed\n",
            encoding="utf-8",
        )
        spec = load(file.read_text(encoding="utf-8"), str(file))
        emit(
            Note(
                tr(
                    "Starting a deployment on this computer: mode {mode}, ports from {port}.",
                    mode=mode,
                    port=spec.port,
                )
            )
        )
        started = time.monotonic()
        applied = await apply(spec, file, ApplyOptions(base=base), approve=_yes, emit=ignore)
        seconds = time.monotonic() - started
        if not applied.ok:
            raise RedkeepError(tr("the deployment did not become ready"), where=base, next=Run("demo", "-v"))
        emit(
            Note(
                tr(
                    "Ready after {seconds:.1f} s. A client writes to every shard, then a primary is killed.",
                    seconds=seconds,
                )
            )
        )
        options = DrillOptions(("primary-kill",), rate=1000)
        result = await drill(spec, file, options, approve=_yes, emit=ignore, base=base)
        async with open_deployment(spec, file, save_state=False, approve=_yes, base=base) as deployment:
            password = deployment.secrets.app
        urls = tuple(f"redis://{APP}:{password}@{e.address}" for e in applied.endpoints if e.kind == "server")
        names = tuple(e.node for e in applied.endpoints)
        await ready(Demo(mode, result.engine, seconds, names, result, urls))


async def _yes(approval: Approval) -> bool:
    return True


@contextlib.asynccontextmanager
async def _temporary_folder() -> AsyncIterator[Path]:
    """Yields a temporary folder. Afterwards, its servers are stopped and the folder is removed.

    A separate shell does this when its stdin closes, so it also happens if this process is killed.
    """
    try:
        folder = Path(tempfile.mkdtemp(prefix="redkeep-demo-"))
    except OSError as error:
        raise RedkeepError(
            tr("cannot create a folder for the demo: {reason}", reason=error.strerror),
            where=os.environ.get("TMPDIR", "/tmp"),
            next=tr("set TMPDIR to a writable folder with free space"),
        ) from None
    cleaner = await LocalHost(sudo=False).start(invocation("drill/enddemo", FOLDER=str(folder)))
    try:
        yield folder
    finally:
        await cleaner.close()
        shutil.rmtree(folder, ignore_errors=True)
