"""Installs the backup script, its settings and rclone on the hosts, and calls the script."""

from __future__ import annotations

import asyncio
import json
import os
import re
import shlex
from collections.abc import Sequence
from pathlib import Path
from typing import Any

from redkeep.backup.store import remotes
from redkeep.backup.timer import enable_timers_command, remove_timers_command, script_path, units
from redkeep.errors import RedkeepError, RefusedError, UsageError
from redkeep.hosts.base import Host
from redkeep.hostscripts import script
from redkeep.install import condaforge
from redkeep.install.installation import install_folder
from redkeep.model.deploymentfile.sections import BackupSpec
from redkeep.model.events import Emit, Note
from redkeep.model.files import RemoteFile
from redkeep.model.topology import HostFacts
from redkeep.run.deployment import Deployment, State
from redkeep.state.secrets.passwords import BACKUP

#: Time limit for one call of the script. It must be enough for a large snapshot.
_TIMEOUT_S = 12 * 3600.0


def applied_settings(deployment: Deployment) -> BackupSpec:
    """Returns the section ``backup`` of the deployment file. Raises ``UsageError`` if it is missing or not applied."""
    backup_spec = deployment.spec.backup
    if backup_spec is None:
        raise UsageError(
            "the deployment file does not say where to store backups",
            where=str(deployment.file),
            next="add `backup: {to: s3:https://ENDPOINT/BUCKET}` to the file, then run redkeep apply",
        )
    saved = deployment.local_state.load_secrets()
    if saved is None or saved.passwords.get(BACKUP) != deployment.secrets_file.passwords[BACKUP]:
        raise UsageError(
            "the hosts do not have the current encryption key for backups yet",
            where=str(deployment.file),
            next="redkeep apply",
        )
    return backup_spec


async def install_script(deployment: Deployment, state: State, emit: Emit) -> None:
    """Installs the script, its settings and rclone on every host with servers. Enables or removes the timers."""
    backup_spec = applied_settings(deployment)
    credentials = {name: os.environ[name] for name in backup_spec.environment if os.environ.get(name)}
    missing_variables = [name for name in backup_spec.environment if name not in credentials]
    layout = deployment.layout
    existing_id = await installation_id(deployment, state)
    settings = {
        "INSTALLATION": existing_id or os.urandom(8).hex(),
        "BACKUP_KEY": deployment.secrets_file.passwords[BACKUP],
        "SERVICE_USER": layout.user,
        "EVERY": str(backup_spec.every or 3600),
        "WRITES": "yes" if deployment.spec.backs_up_writes(deployment.expected_engine) else "no",
    }
    settings |= {f"KEEP_{unit.upper()}": str(count) for unit, count in backup_spec.keep}

    async def install(name: str) -> None:
        host, facts = deployment.fleet.hosts[name], state.observed.hosts[name]
        assert isinstance(facts, HostFacts)
        if missing_variables and await host.read(f"{layout.base}/backup/credentials") is None:
            raise UsageError(
                f"the environment variable {missing_variables[0]} is not set",
                where=f"{deployment.file}: backup.environment",
                next=f"read -rs {missing_variables[0]} && export {missing_variables[0]}, then try again",
            )
        host_settings = settings | {"HOST": name, "RCLONE": await _rclone(host, facts, emit)}
        text = "".join(f"{key}={shlex.quote(value)}\n" for key, value in host_settings.items())
        text += _exports(remotes(backup_spec.to, deployment.spec.name))
        uploads = [
            RemoteFile(script_path(deployment.layout), script("backup").encode(), 0o755),
            RemoteFile(f"{layout.base}/backup/settings", text.encode(), 0o600),
        ]
        if not missing_variables:
            uploads.append(
                RemoteFile(f"{layout.base}/backup/credentials", _exports(credentials).encode(), 0o600)
            )
        await host.write([*uploads, *(units(layout) if deployment.systemd and backup_spec.every else ())])
        if deployment.systemd:
            await host.run(
                enable_timers_command(layout) if backup_spec.every else remove_timers_command(layout)
            )

    names = server_hosts(state)
    if backup_spec.to.startswith("/") and len(names) > 1:
        await _require_shared(deployment, names, backup_spec.to)
    await asyncio.gather(*map(install, names))
    if not existing_id:
        emit(Note("warning  if all hosts are lost, you need the backup key. Save it now: redkeep backup key"))


def server_hosts(state: State) -> list[str]:
    return list(dict.fromkeys(node.host for node in state.desired.servers))


async def installation_id(deployment: Deployment, state: State) -> str:
    """Returns the random ID that the hosts write into their receipts, or "" before backups are set up.

    A receipt is the JSON file stored with each snapshot. An added host gets the ID of the other hosts. So a receipt
    with another ID was written by hosts that are all gone.
    """
    path = f"{deployment.layout.base}/backup/settings"
    texts = await asyncio.gather(*(deployment.fleet.hosts[name].read(path) for name in server_hosts(state)))
    match = re.search(rb"^INSTALLATION=(\w+)$", b"".join(filter(None, texts)), re.MULTILINE)
    return match[1].decode() if match else ""


async def set_up(deployment: Deployment, state: State, emit: Emit) -> None:
    """Applies the backup settings at the end of ``redkeep apply``. A failed installation is only a warning."""
    backup_spec = deployment.spec.backup
    if backup_spec is None:
        if deployment.systemd and BACKUP in deployment.secrets_file.passwords:
            command = remove_timers_command(deployment.layout)
            await asyncio.gather(*(host.run(command) for host in deployment.fleet.reachable_hosts.values()))
        return
    try:
        await install_script(deployment, state, emit)
    except RedkeepError as error:
        emit(Note(f"warning  backups are not set up: {error.what}. {error.next}"))
    if backup_spec.every and not deployment.systemd:
        emit(Note("warning  no scheduled backups: systemd is not in use. To take one: redkeep backup now"))


async def _require_shared(deployment: Deployment, names: Sequence[str], folder: str) -> None:
    """Raises ``RefusedError`` unless all hosts share ``folder``. Otherwise each host would have only part of a backup."""
    hosts = [deployment.fleet.hosts[name] for name in names]
    test_file = shlex.quote(f"{folder}/.redkeep-{os.urandom(8).hex()}")
    await hosts[0].run(f"mkdir -p {shlex.quote(folder)} && touch {test_file}")
    results = await asyncio.gather(*(host.run(f"[ -e {test_file} ]", check=False) for host in hosts))
    await hosts[0].run(f"rm -f {test_file}")
    for name, result in zip(names, results, strict=True):
        if not result.ok:
            raise RefusedError(
                f"the hosts do not share this directory: {name} does not see what {names[0]} writes",
                where=f"{deployment.file}: backup.to: {folder}",
                next="mount the same directory on all hosts (NFS), or use S3",
            )


def _exports(values: dict[str, str]) -> str:
    return "".join(f"export {name}={shlex.quote(value)}\n" for name, value in values.items())


async def _rclone(host: Host, facts: HostFacts, emit: Emit) -> str:
    """Installs the bundled rclone on the host and returns its path.

    If no rclone is bundled for the host's CPU architecture, returns the path of the host's own rclone.
    """
    program = next((p for p in condaforge.pinned(facts.architecture) if p.name == "rclone"), None)
    if program:
        base = Path(install_folder(host, facts)).parent
        return f"{await condaforge.copy(program, host, str(base), lambda text: emit(Note(text)))}/bin/rclone"
    result = await host.run("command -v rclone", check=False)
    if not result.ok:
        raise RefusedError(
            "rclone is not installed on this host",
            where=f"host {host.name}",
            next="apt-get install rclone (or dnf) on that host, then try again",
        )
    return result.stdout.strip()


async def run_script(deployment: Deployment, host: str, *words: str) -> str:
    """Runs the script on a host and returns its output. Raises ``RedkeepError`` with the script's error message."""
    command = shlex.join([script_path(deployment.layout), *words])
    result = await deployment.fleet.hosts[host].run(command, timeout=_TIMEOUT_S, check=False)
    if not result.ok:
        lines = result.stderr.strip().splitlines()
        raise RedkeepError(
            lines[-1] if lines else f"the backup script ended with status {result.status}",
            where=f"host {host}",
            next="correct that, then run the same command again",
        )
    return result.stdout


async def run_script_json(deployment: Deployment, host: str, *words: str) -> list[dict[str, Any]]:
    """Like ``run_script``, for commands that print one JSON document per line."""
    return [json.loads(line) for line in (await run_script(deployment, host, *words)).splitlines()]
