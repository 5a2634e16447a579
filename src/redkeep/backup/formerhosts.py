"""Takes the timers and the store's keys from hosts that have lost their last server, such as a new witness."""

from __future__ import annotations

import asyncio
import shlex

from redkeep.backup.timer import remove_timers_command
from redkeep.planning.derive import State
from redkeep.run.session import Session

#: In the host's folder backup/. The record of the owner stays, and the settings go last: they show that work is left.
_FILES = "credentials obscured ssh-* problem-* proved lost writes chain-* ended-* done-* settings"


def former_hosts(deployment: Session, state: State) -> list[str]:
    with_servers = {node.host for node in state.desired.all_servers}
    return [
        name
        for name, facts in state.observed.facts.items()
        if name not in with_servers and deployment.layout.backup_settings in facts.existing_paths
    ]


async def end_backups_on_former_hosts(deployment: Session, state: State) -> None:
    layout = deployment.layout
    command = f"cd {shlex.quote(layout.base)}/backup && rm -rf {shlex.quote(layout.backup_script)} {_FILES}"
    if deployment.systemd:
        command = f"{remove_timers_command(layout)}\n{command}"
    await asyncio.gather(
        *(deployment.fleet.hosts[name].run(command) for name in former_hosts(deployment, state))
    )
