"""Compares what the hosts have for backups with what ``hosts.py`` would install. Sends all its questions at once."""

from __future__ import annotations

import asyncio
import os
from dataclasses import replace

from redkeep.backup.hostfiles import digests_on, settings_text, wanted_files
from redkeep.backup.hosts import read_owner
from redkeep.backup.owners import Owner
from redkeep.install import rclone
from redkeep.model.hostfiles import RemoteFile
from redkeep.model.values import Value
from redkeep.planning.derive import State
from redkeep.run.session import Session


class Installed(Value):
    owner: Owner | None
    #: host with a server -> the files and programs that it lacks, or has in another version
    outdated: dict[str, list[str]]
    #: whether each of these hosts has the owner's record and the access keys that it would get
    has_records: bool


async def read_installed(deployment: Session, state: State) -> Installed:
    assert deployment.spec.backup is not None
    layout, facts = deployment.layout, state.observed.facts
    names = sorted({node.host for node in state.desired.servers} & facts.keys())

    async def read(name: str) -> tuple[str, dict[str, str]]:
        host = deployment.fleet.hosts[name]
        paths = [file.path for file in wanted_files(deployment, state, name, Owner(""), "")]
        return await asyncio.gather(
            rclone.find(host, facts[name]), digests_on(host, [*paths, layout.backup_credentials])
        )

    owner, found = await asyncio.gather(read_owner(deployment), asyncio.gather(*map(read, names)))
    record = replace(owner or Owner(""), deployment=deployment.secrets_file.deployment_id)
    keys = {name: os.environ.get(name, "") for name in deployment.spec.backup.environment}
    credentials = RemoteFile(layout.backup_credentials, settings_text({}, keys).encode(), 0o600)
    outdated, has_records = {}, bool(record.began)
    for name, (program, digests) in zip(names, found, strict=True):
        files = wanted_files(deployment, state, name, record, program)
        paths = [file.path for file in files if digests.get(file.path) != file.digest]
        # Without the variables, a host keeps the access keys that it has.
        stored = digests.get(credentials.path)
        has_keys = stored == credentials.digest or bool(stored and keys and not any(keys.values()))
        has_records = has_records and has_keys and layout.backup_owner not in paths
        unlisted = [layout.backup_owner] + [layout.backup_settings] * (not (owner and program))
        paths = [path for path in paths if path not in unlisted]
        if lacking := paths + [layout.backup_owner] * (not owner) + ["rclone"] * (not program):
            outdated[name] = lacking
    return Installed(owner, outdated, has_records)
