"""The files with which a host takes backups. ``hosts.py`` installs them."""

from __future__ import annotations

import shlex
from collections.abc import Iterable, Sequence
from pathlib import Path

from redkeep.backup.owners import Owner
from redkeep.backup.store import remotes
from redkeep.backup.timer import script_path, units
from redkeep.hosts.base import Host
from redkeep.hostscripts import script
from redkeep.install import runtime
from redkeep.model.backup.sftpaddress import SftpAddress
from redkeep.model.hostfiles import RemoteFile
from redkeep.planning.derive import State
from redkeep.planning.hostfiles.layout import Layout
from redkeep.planning.hostfiles.units import CURRENT_SYSTEM, HostSystem
from redkeep.planning.memory import budget
from redkeep.run.health.backuptimes import store_id
from redkeep.run.session import Session
from redkeep.state.secrets.passwords import BACKUP

_PACKING = Path(__file__).with_name("packing.py")


def program_files(layout: Layout) -> tuple[RemoteFile, ...]:
    return (
        RemoteFile(f"{layout.base}/bin/packing.py", _PACKING.read_bytes(), 0o644),
        RemoteFile(script_path(layout), script("backup").encode(), 0o755),
    )


def timer_files(deployment: Session, state: State, host: str) -> tuple[RemoteFile, ...]:
    if not (deployment.systemd and deployment.spec.backup and deployment.spec.backup.every):
        return ()
    names = list(dict.fromkeys(node.host for node in state.desired.servers))
    facts = state.observed.facts[host]
    system = HostSystem(facts.versions["systemd"][0]) if "systemd" in facts.versions else CURRENT_SYSTEM
    return units(deployment.layout, names.index(host), facts.memory, system)


def settings_file(deployment: Session, state: State, host: str, owner: Owner, rclone: str) -> RemoteFile:
    backup_spec, layout, key = (
        deployment.spec.backup,
        deployment.layout,
        deployment.secrets_file.passwords[BACKUP],
    )
    assert backup_spec is not None
    settings = {
        "INSTALLATION": owner.installation,
        "STORE": store_id(backup_spec.to, key),
        "BACKUP_KEY": key,
        "SERVICE_USER": layout.user,
        "LOAD_PERCENT": str(budget.LOAD_PERCENT),
        "LOAD_SPARE_MIB": str(budget.TOOLS_BYTES >> 20),
        "EVERY": str(backup_spec.every or 3600),
        "WRITES": "yes" if deployment.spec.backs_up_writes(state.expected_engine) else "no",
    }
    settings |= {f"KEEP_{unit.upper()}": str(count) for unit, count in backup_spec.keep}
    python = runtime.python_path(deployment.fleet.hosts[host], state.observed.facts[host])
    settings |= {"HOST": host, "PYTHON": python, "RCLONE": rclone}
    if sftp := SftpAddress.parse(backup_spec.to):
        settings["SFTP_KEY"] = sftp.key_folder
    text = settings_text(settings, remotes(backup_spec, deployment.spec.name))
    return RemoteFile(layout.backup_settings, text.encode(), 0o600)


def wanted_files(deployment: Session, state: State, host: str, owner: Owner, rclone: str) -> list[RemoteFile]:
    """Returns all files but that of the access keys."""
    return [
        RemoteFile(deployment.layout.backup_owner, owner.to_json(), 0o600),
        *program_files(deployment.layout),
        settings_file(deployment, state, host, owner, rclone),
        *timer_files(deployment, state, host),
    ]


async def digests_on(host: Host, paths: Iterable[str]) -> dict[str, str]:
    """Returns path -> SHA-256, for the files that exist."""
    result = await host.run(shlex.join(["sha256sum", *paths]), check=False)
    return {path: digest for digest, _, path in (line.partition("  ") for line in result.stdout.splitlines())}


async def differing(host: Host, files: Sequence[RemoteFile]) -> list[RemoteFile]:
    """Returns the files that the host lacks, or has with other contents."""
    digests = await digests_on(host, (file.path for file in files))
    return [file for file in files if digests.get(file.path) != file.digest]


def settings_text(variables: dict[str, str], exported: dict[str, str]) -> str:
    """Returns a file that the script can source."""
    lines = [f"{name}={shlex.quote(value)}\n" for name, value in variables.items()]
    return "".join([*lines, *(f"export {name}={shlex.quote(value)}\n" for name, value in exported.items())])
