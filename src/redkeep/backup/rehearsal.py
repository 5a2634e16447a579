"""``redkeep backup rehearse``: restores a backup into temporary servers on this computer. It only reads."""

from __future__ import annotations

import asyncio
import contextlib
import csv
import io
import os
import shlex
import sys
import tempfile
import time
from collections import Counter
from pathlib import Path
from typing import Any

from redkeep.backup.backups import Backup
from redkeep.backup.choosing import choose
from redkeep.backup.download import download_snapshot, load_snapshot, needs_redis, temporary_folders
from redkeep.backup.expired import KeyCounts, append_script, take_counts
from redkeep.backup.hostfiles import settings_text
from redkeep.backup.hosts import backup_section
from redkeep.backup.modules import refuse_on_this_computer
from redkeep.backup.owners import Catalog, Owner
from redkeep.backup.reading import Script, read_catalog, warn_of_unreadable
from redkeep.backup.store import remotes
from redkeep.errors import RedkeepError, UsageError
from redkeep.hosts.local import LocalHost
from redkeep.hosts.ssh.hostkeys import HostKeys
from redkeep.hostscripts import script as script_text
from redkeep.install import rclone
from redkeep.keys.tempserver import binary_at
from redkeep.messages import tr
from redkeep.model.advice import Run
from redkeep.model.backup.sftpaddress import SftpAddress
from redkeep.model.deploymentfile.spec import Spec
from redkeep.model.events import Approve, Emit, Note
from redkeep.model.values import Value
from redkeep.run.opening import open_deployment
from redkeep.run.progress import ProgressMeter
from redkeep.state.localstate import LocalState
from redkeep.state.secrets.passwords import BACKUP, BACKUP_KEY_VARIABLE, backup_key_from_environment


class Rehearsal(Value):
    backup: Backup
    #: database -> the number of keys that came back
    databases: dict[int, int]
    #: the number of keys that have expired since the backup
    expired: int
    libraries: int
    #: the bytes of memory that the keys need
    memory: int
    #: the host that read the store; empty if this computer did
    through: str
    download_seconds: float
    seconds: float

    @property
    def keys(self) -> int:
        return sum(self.databases.values())

    def as_json(self) -> dict[str, Any]:
        counts = self.as_dict("keys", "expired", "libraries", "memory", "download_seconds", "seconds")
        databases = {str(number): count for number, count in self.databases.items()}
        about = self.backup.as_dict("id", "time", "owner")
        return about | counts | {"databases": databases, "through": self.through or None}


async def rehearse(
    spec: Spec,
    file: Path,
    *,
    id_: str,
    second: int | None,
    owner: str,
    server: Path | None,
    approve: Approve,
    emit: Emit,
) -> Rehearsal:
    """Loads the backup that new hosts would restore after the loss of all hosts, one shard after the other."""
    started = time.monotonic()
    async with contextlib.AsyncExitStack() as stack:
        root = Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="redkeep-rehearsal-")))
        script, catalog, through = await read_store(stack, spec, file, root, approve, emit)
        if catalog.undecryptable and not (catalog.backups or catalog.chains):
            raise _wrong_key()
        warn_of_unreadable(catalog, emit)
        chosen = choose(catalog, id_, second, owner, emit)
        hint = tr(
            "the key opens the store. To load a backup on the hosts: {verify}", verify=Run("backup verify")
        )
        refuse_on_this_computer(chosen.modules, chosen.id, next=hint)
        folders = stack.enter_context(temporary_folders(root, chosen, None))
        download_began = time.monotonic()
        progress = ProgressMeter(tr("downloading"), chosen.bytes, emit)
        for snapshot, folder in folders.items():
            await download_snapshot(script, chosen, snapshot, folder, progress, emit)
        progress.end()
        download_seconds = time.monotonic() - download_began
        binary = await binary_at(
            server, emit, "redis" if any(map(needs_redis, folders.values())) else "valkey"
        )
        databases, counts, libraries, memory = Counter[int](), KeyCounts(), 0, 0
        for folder in folders.values():
            append_script(folder, "*", 0)
            async with load_snapshot(folder, binary, emit) as source:
                counts += await take_counts(source)
                databases.update(source.databases)
                memory += source.memory
                libraries = max(libraries, int(source.nodes[0].info.get("number_of_libraries", 0)))
    seconds = time.monotonic() - started
    by_database = dict(sorted(databases.items()))
    return Rehearsal(
        chosen, by_database, counts.expired, libraries, memory, through, download_seconds, seconds
    )


def _wrong_key() -> UsageError:
    key = backup_key_from_environment()
    spaces = tr(", and begins or ends with a space") if key != key.strip() else ""
    return UsageError(
        tr("this key opens no backup in the store: they are encrypted with another key"),
        where=tr(
            "{name} has {count} characters{spaces}", name=BACKUP_KEY_VARIABLE, count=len(key), spaces=spaces
        )
        if key
        else tr("the key in the local state"),
        next=tr(
            "compare it with the key of the hosts that took the backups: env -u {name} {backup_key}",
            name=BACKUP_KEY_VARIABLE,
            backup_key=Run("backup key"),
        ),
    )


async def read_store(
    stack: contextlib.AsyncExitStack, spec: Spec, file: Path, root: Path, approve: Approve, emit: Emit
) -> tuple[Script, Catalog, str]:
    """Reads the store from this computer, or else through a host, whose name is returned too."""
    backup_section(spec, file)
    newcomer = Owner("", began=sys.maxsize)
    try:
        script = await _local_script(spec, file, root, emit)
        return script, await read_catalog(script, newcomer), ""
    except RedkeepError as error:
        problem = error
    with contextlib.suppress(RedkeepError):
        deployment = await stack.enter_async_context(
            open_deployment(spec, file, save_state=False, approve=approve)
        )
        # The hosts use their own key, so they cannot show that another one works.
        if backup_key_from_environment() in ("", deployment.secrets_file.passwords[BACKUP]):
            for name, host in deployment.fleet.reachable_hosts.items():
                if await host.read(deployment.layout.backup_settings):
                    script = Script(host, (deployment.layout.backup_script,))
                    catalog = await read_catalog(script, newcomer)
                    warning = tr(
                        "warning  reading through {host}. Without the hosts, this fails: {reason}",
                        host=name,
                        reason=problem.what,
                    )
                    emit(Note(warning))
                    return script, catalog, name
    raise problem


async def _local_script(spec: Spec, file: Path, root: Path, emit: Emit) -> Script:
    """Installs the script below ``root``. It takes the store's credentials from the environment."""
    section = backup_section(spec, file)
    secrets = None if backup_key_from_environment() else LocalState(file, spec.name).load_secrets()
    key = secrets.passwords.get(BACKUP, "") if secrets else backup_key_from_environment()
    missing = [name for name in section.environment if not os.environ.get(name)]
    for name in missing if key else [BACKUP_KEY_VARIABLE]:
        raise UsageError(
            tr("the environment variable {name} is not set", name=name),
            where=tr("this computer"),
            next=tr("read -rs {name} && export {name}, then try again", name=name),
        )
    if section.to.startswith("/") and not await asyncio.to_thread(Path(section.to, spec.name).is_dir):
        raise UsageError(
            tr(
                "this computer has no directory {folder}/{deployment}",
                folder=section.to,
                deployment=spec.name,
            ),
            where=f"{file}: backup.to",
            next=tr("mount the store there, or run the command on a computer that has it"),
        )
    program = await rclone.on_this_computer(lambda text: emit(Note(text)))
    variables = remotes(section, spec.name)
    if address := SftpAddress.parse(section.to):
        variables["RCLONE_CONFIG_STORE_SSH"] = _owner_ssh(spec, file, address)
    files = {
        "bin/backup": script_text("backup"),
        "backup/settings": settings_text({"BACKUP_KEY": key, "RCLONE": program}, variables),
    }
    for name, text in files.items():
        (root / name).parent.mkdir()
        (root / name).write_text(text, encoding="utf-8")
    return Script(LocalHost(sudo=False), ("bash", str(root / "bin/backup")))


def _owner_ssh(spec: Spec, file: Path, address: SftpAddress) -> str:
    """Returns the owner's login at the store, as rclone reads a command: like CSV, with spaces."""
    from redkeep.hosts.ssh.config import Destination, own_config_options  # slow to import

    member = address.among(spec.hosts)
    destination = Destination.parse(member.ssh if member else address.login)
    assert destination
    keys = HostKeys.of(LocalState(file, spec.name).folder)
    options = ["-o", "BatchMode=yes", "-o", "ConnectTimeout=10", *own_config_options(), *keys.ssh_options]
    text = io.StringIO()
    csv.writer(text, delimiter=" ").writerow(["ssh", *options, *shlex.split(destination.words)])
    return text.getvalue().strip()
