"""Installs the backup script, its settings and rclone on the hosts, and calls the script."""

from __future__ import annotations

import asyncio
import contextlib
import os
import re
import shlex
from collections import Counter
from collections.abc import Sequence
from dataclasses import replace
from pathlib import Path
from typing import Literal

from redkeep.backup.hostfiles import (
    differing,
    settings_file,
    settings_text,
    timer_files,
    wanted_files,
)
from redkeep.backup.owners import Owner
from redkeep.backup.reading import Script, read_catalog
from redkeep.backup.timer import enable_timers_command, remove_timers_command, script_path
from redkeep.errors import DamagedRecord, RedkeepError, RefusedError, UsageError
from redkeep.hosts.asunit import as_unit
from redkeep.install import rclone
from redkeep.messages import tr
from redkeep.model.advice import Run
from redkeep.model.deploymentfile.sections import BackupSpec
from redkeep.model.deploymentfile.spec import Spec
from redkeep.model.events import Emit, Note
from redkeep.model.hostfiles import RemoteFile
from redkeep.model.topology import HostFacts
from redkeep.planning.derive import State
from redkeep.planning.memory.budget import TOOLS_BYTES
from redkeep.run.backup import owner_record
from redkeep.run.preconditions import require_majority
from redkeep.run.session import Session
from redkeep.state.secrets.passwords import BACKUP
from redkeep.usecases.apply import httpproxy
from redkeep.usecases.apply.services import how_to_give, not_set

#: A store that does not answer delays ``apply`` by at most this number of seconds for each request.
APPLY_TIMEOUT_S = 60.0
#: The lines of the settings that say where the backups are, and which key reads them.
_STORE_LINES = re.compile(
    rb"^(?:BACKUP_KEY|export RCLONE_CONFIG_(?:BACKUP_REMOTE|STORE_ENDPOINT|STORE_SSH))=.*$", re.MULTILINE
)
#: Forgets what the previous store has, so that the timers take a new snapshot and begin new chains.
_FORGET_STORE = (
    "rm -rf done-* proved seen looked lost writes problem-* chain-*/../ended-* chain-*/id chain-*/unproved "
    "chain-*/uploaded chain-*/earlier && touch store-changed"
)


def backup_section(spec: Spec, file: Path) -> BackupSpec:
    """Returns the section ``backup`` of the deployment file. Raises ``UsageError`` if it is missing."""
    if spec.backup is None:
        raise UsageError(
            tr("the deployment file does not say where to store backups"),
            where=str(file),
            next=tr(
                "add `backup: {{to: s3:https://ENDPOINT/BUCKET}}` to the file, then run {apply}",
                apply=Run("apply"),
            ),
        )
    return spec.backup


def applied_settings(deployment: Session) -> BackupSpec:
    """Like ``backup_section``, but also raises ``UsageError`` if the section is not applied."""
    backup_spec = backup_section(deployment.spec, deployment.file)
    saved = deployment.local_state.load_secrets()
    if saved is None or saved.passwords.get(BACKUP) != deployment.secrets_file.passwords[BACKUP]:
        raise UsageError(
            tr("the hosts do not have the current encryption key for backups yet"),
            where=str(deployment.file),
            next=Run("apply"),
        )
    return backup_spec


async def install_script(deployment: Session, state: State, emit: Emit, *, start: bool = False) -> Owner:
    """Installs the script, its settings and rclone on the ``server_hosts``. Enables or removes the timers.

    Writes only what has changed, so that backups work on a full disk. Only with ``start``, for ``apply``, does it
    enable unchanged timers, or change the store, its access keys or the schedule. Other commands may have been given a
    copy of the deployment file.
    """
    backup_spec = applied_settings(deployment)
    given = {name: os.environ[name] for name in backup_spec.environment if os.environ.get(name)}
    layout, names = deployment.layout, server_hosts(state)
    existing = await read_owner(deployment)
    if not existing:  # the other hosts might have one
        require_majority(deployment, state)
    owner = existing or Owner(os.urandom(8).hex(), await _clock(deployment, names[0]))
    owner = replace(owner, deployment=deployment.secrets_file.deployment_id)
    scheduled = deployment.systemd and backup_spec.every

    async def install(name: str) -> bool:
        """Returns whether the host had another store or key."""
        host, facts = deployment.fleet.hosts[name], state.observed.hosts[name]
        assert isinstance(facts, HostFacts)
        stored_credentials = await host.read(layout.backup_credentials)
        keys = _access_keys(stored_credentials) | given
        if stored_credentials is None and set(backup_spec.environment) - keys.keys():
            keys = await _keys_of_other_hosts(deployment, state) | given
        missing_variables = [each for each in backup_spec.environment if each not in keys]
        new_credentials = settings_text(
            {}, {each: keys.get(each, "") for each in backup_spec.environment}
        ).encode()
        if missing_variables and stored_credentials is None:
            raise UsageError(
                not_set(missing_variables[0]),
                where=f"{deployment.file}: backup.environment",
                next=how_to_give(missing_variables),
            )
        program = await rclone.install(host, facts, lambda text: emit(Note(text)))
        settings = settings_file(deployment, state, name, owner, program)
        timers = timer_files(deployment, state, name)
        files = wanted_files(deployment, state, name, owner, program)
        if not missing_variables and not stored_credentials:
            files.append(RemoteFile(deployment.layout.backup_credentials, new_credentials, 0o600))
        changed = await differing(host, files)
        previous = changed and await host.read(layout.backup_settings)
        moved = bool(previous and _STORE_LINES.findall(previous) != _STORE_LINES.findall(settings.content))
        if moved and not start:
            raise UsageError(
                tr("the hosts use another backup store or key; nothing was changed"),
                where=f"{deployment.file}: backup.to",
                next=tr(
                    "to make the hosts use this one: {apply}. To only look into it: {backup_rehearse}",
                    apply=Run("apply"),
                    backup_rehearse=Run("backup rehearse"),
                ),
            )
        keeps_settings = previous and not start and deployment.edit.waits
        if keeps_settings:
            changed = [file for file in changed if file.path != layout.backup_settings and file not in timers]
        if moved:
            await host.run(f"cd {shlex.quote(layout.base)}/backup && {_FORGET_STORE}")
        await host.write(changed)
        if stored_credentials and not missing_variables and stored_credentials != new_credentials:
            if start:
                await _replace_credentials(deployment, name, new_credentials, emit)
            else:
                note = tr(
                    "the hosts use their own access keys. To give them those of this shell: {apply}",
                    apply=Run("apply"),
                )
                emit(Note(note))
        if scheduled and (start or set(timers) & set(changed)):
            await host.run(enable_timers_command(layout))
        elif deployment.systemd and not (scheduled or keeps_settings):
            await host.run(remove_timers_command(layout))
        return moved

    await require_shared(deployment, names, backup_spec.to)
    await httpproxy.install_missing(deployment, state)
    if any(await asyncio.gather(*map(install, names))):
        warning = tr(
            "warning  the backup store or its key has changed. Restore uses only the backups that this store has "
            "with this key. To see them: {backup_list}",
            backup_list=Run("backup list"),
        )
        emit(Note(warning))
    if not existing:
        warning = tr(
            "warning  if all hosts are lost, you need the backup key. Save it now: {backup_key}",
            backup_key=Run("backup key"),
        )
        emit(Note(warning))
    if not owner.began:  # its oldest backup shows when it began, but only until that backup is deleted
        with contextlib.suppress(RedkeepError):
            catalog = await read_catalog(script_on(deployment, names[0], APPLY_TIMEOUT_S), owner)
            owner = replace(owner, began=catalog.own.began or await _clock(deployment, names[0]))
            await _write_owner(deployment, names, owner)
    return owner


def _access_keys(content: bytes | None) -> dict[str, str]:
    """Root runs a host's file of access keys, so only its values may go to another host."""
    with contextlib.suppress(ValueError):
        return dict(word.split("=", 1) for word in shlex.split((content or b"").decode()) if word != "export")
    return {}


async def _keys_of_other_hosts(deployment: Session, state: State) -> dict[str, str]:
    path = deployment.layout.backup_credentials
    for host, facts in state.observed.facts.items():
        with contextlib.suppress(RedkeepError):
            if path in facts.existing_paths:
                return _access_keys(await deployment.fleet.hosts[host].read(path))
    return {}


async def _replace_credentials(deployment: Session, name: str, content: bytes, emit: Emit) -> None:
    """Gives a host new access keys, unless the store refuses them and accepts the host's present ones."""
    host, path = deployment.fleet.hosts[name], deployment.layout.backup_credentials
    await host.write([RemoteFile(f"{path}.new", content, 0o600)])
    try:
        await as_timer(deployment, name, "CREDENTIALS=credentials.new").run("owners")
    except RedkeepError as error:
        with contextlib.suppress(RedkeepError):
            await as_timer(deployment, name).run("owners")
            await host.run(shlex.join(["rm", "-f", f"{path}.new"]))
            warning = tr(
                "warning  {host} keeps its access keys, because those of this shell do not work: {reason}",
                host=name,
                reason=error.what,
            )
            emit(Note(warning))
            return
    await host.run(shlex.join(["mv", "-f", f"{path}.new", path]))
    emit(Note(tr("{host} has new access keys for the backup store", host=name)))


def is_crowded(state: State, host: str) -> bool:
    """Whether it lacks the memory to use the store."""
    return 0 < state.observed.facts[host].programs.available < TOOLS_BYTES


def server_hosts(state: State) -> list[str]:
    """Returns the reachable hosts with servers, the crowded ones last. Raises ``RefusedError`` if there is none."""
    names = dict.fromkeys(node.host for node in state.desired.servers)
    if reachable := [name for name in names if name in state.observed.facts]:
        return sorted(reachable, key=lambda name: is_crowded(state, name))
    raise RefusedError(
        tr("only the hosts with servers use the backup store, and none of them can be reached"),
        where=", ".join(names),
        next=tr(
            "start one of them. To read the store from this computer: {rehearse}",
            rehearse=Run("backup rehearse"),
        ),
    )


def script_on(deployment: Session, host: str, timeout_s: float | None = None) -> Script:
    installed = Script(deployment.fleet.hosts[host], (script_path(deployment.layout),))
    return replace(installed, timeout_s=timeout_s) if timeout_s else installed


def as_timer(deployment: Session, host: str, *variables: str) -> Script:
    """For a test of the store. The login can have a proxy, an SSH agent or keys that the timers lack."""
    script = script_on(deployment, host, APPLY_TIMEOUT_S)
    command = ("env", *variables, *script.command)
    return replace(
        script, command=as_unit(command, seconds=APPLY_TIMEOUT_S) if deployment.systemd else command
    )


async def read_owner(deployment: Session) -> Owner | None:
    """Returns the owner that these hosts are, or ``None`` before backups are set up.

    Reads all hosts, because the servers might have moved away from the only one that has the record.
    """
    names = [host.name for host in deployment.spec.hosts if host.name in deployment.fleet.reachable_hosts]
    texts = await asyncio.gather(*(owner_record(deployment.fleet.hosts[n], deployment.layout) for n in names))
    owners, errors = [], []
    for name, text in zip(names, texts, strict=True):
        try:
            owners += [Owner.from_json(text, f"{name}: {deployment.layout.backup_owner}")] if text else []
        except DamagedRecord as error:
            error.next = tr("delete that file, then run {apply}", apply=Run("apply"))
            errors.append(error)
    if errors and not owners:
        raise errors[0]
    votes = Counter(owner.installation for owner in owners)
    return max(owners, key=lambda o: (votes[o.installation], o.claimed, o.restored, o.began), default=None)


async def record_owner(
    deployment: Session, state: State, owner: Owner, event: Literal["restored", "claimed"]
) -> Owner:
    """Stores the owner's record on the hosts and in the store, with the present time as that of ``event``."""
    names = server_hosts(state)
    now = await _clock(deployment, names[0])
    owner = replace(owner, restored=now) if event == "restored" else replace(owner, claimed=now)
    await _write_owner(deployment, names, owner)
    await script_on(deployment, names[0]).run("announce")
    return owner


async def _write_owner(deployment: Session, names: Sequence[str], owner: Owner) -> None:
    file = RemoteFile(deployment.layout.backup_owner, owner.to_json(), 0o600)
    await asyncio.gather(*(deployment.fleet.hosts[name].write([file]) for name in names))


async def _clock(deployment: Session, host: str) -> int:
    """Returns the host's Unix time. All times in the store are those of hosts."""
    return int((await deployment.fleet.hosts[host].run("date +%s")).stdout)


async def require_shared(deployment: Session, names: Sequence[str], folder: str) -> None:
    """Raises ``RefusedError`` unless all hosts share a store that is a directory. Each would have only part of a backup."""
    if not folder.startswith("/") or len(names) < 2:
        return
    hosts = deployment.fleet.hosts
    # Each host deletes a test file of its own, which saves a command for tidying up.
    files = {name: shlex.quote(f"{folder}/.redkeep-{os.urandom(8).hex()}") for name in names[1:]}
    await hosts[names[0]].run(f"mkdir -p {shlex.quote(folder)} && touch {' '.join(files.values())}")
    results = await asyncio.gather(
        *(hosts[name].run(f"ls {file} && rm -f {file}", check=False) for name, file in files.items())
    )
    if not all(result.ok for result in results):
        await hosts[names[0]].run(f"rm -f {' '.join(files.values())}")
    for name, result in zip(files, results, strict=True):
        if not result.stdout:
            raise RefusedError(
                tr(
                    "the hosts do not share this directory: {host} does not see what {writer} writes",
                    host=name,
                    writer=names[0],
                ),
                where=f"{deployment.file}: backup.to: {folder}",
                next=tr("mount the same directory on all hosts (NFS), or use S3"),
            )
