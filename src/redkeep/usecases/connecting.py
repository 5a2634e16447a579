"""Connects to the hosts while the rest of the program is imported. Over a long link, the import then costs no time."""

from __future__ import annotations

import asyncio
import importlib
from pathlib import Path

from redkeep.hosts.ssh.sessions import Sessions, connect, host_key_prompt, refuse_adopted
from redkeep.model.deploymentfile.spec import Spec
from redkeep.model.events import Approve
from redkeep.state.localstate import LocalState


async def connect_early(spec: Spec, file: Path, approve: Approve, *, module: str) -> Sessions:
    """Begins to connect to all hosts, and imports ``module`` meanwhile. Refuses a file with ``adopted: true``."""
    refuse_adopted(spec, file)
    sessions = connect(spec, LocalState(file, spec.name).root, host_key_prompt(approve))
    try:
        await asyncio.to_thread(importlib.import_module, module)
    except BaseException:
        await sessions.close()
        raise
    return sessions
