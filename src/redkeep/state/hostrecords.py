"""Reads the three records that each host stores: ``identity``, ``secrets.json`` and ``unfinished.json``.

A record from a newer Redkeep stops every command. A damaged record stops every change, and also the commands that
only look unless most hosts have a good copy.
"""

from __future__ import annotations

import asyncio
import shlex
from collections.abc import Callable, Mapping
from typing import Any

from redkeep.errors import CommandFailed, DamagedRecord, HostError
from redkeep.hosts.base import Host
from redkeep.messages import tr
from redkeep.model.advice import Run
from redkeep.model.state.formats import Document, Format
from redkeep.model.values import Value
from redkeep.planning.hostfiles.layout import Layout
from redkeep.planning.identity import Identity, former_members
from redkeep.state.appliedfile import AppliedFile
from redkeep.state.secrets.hostsecrets import HostRecord

UNFINISHED = Format(
    tr("the record of unfinished commands"), tr("rename the file, then {command}"), repair_command="apply"
)


class StoredRequests(Value):
    """The contents of ``unfinished.json`` on one host; see ``unfinished.py``."""

    generation: int
    #: the digest of the deployment file that was applied last
    file: str
    requests: Mapping[str, Any]
    #: the version of Redkeep that applied that file; empty if that version did not record itself
    applied_by: str = ""
    #: the keys of that file; ``None`` if that version did not record them
    applied: AppliedFile | None = None

    @classmethod
    def from_json(cls, text: bytes, where: str) -> StoredRequests:
        def parse(document: Document) -> StoredRequests:
            requests = dict(document["requests"])
            migration = requests.get("migrate")
            if migration and not all(isinstance(migration[key], str) for key in ("source", "phase", "node")):
                raise TypeError
            return cls(
                int(document["generation"]),
                str(document["file"]),
                requests,
                str(document.get("applied_by", "")),
                AppliedFile.from_document(document["applied"]) if document.get("applied") else None,
            )

        return UNFINISHED.read(text, where, parse)


class HostRecords(Value):
    """The readable records, by host. Hosts that were removed while they were unreachable are left out."""

    #: the hosts that were read, including those without any record
    hosts: tuple[str, ...]
    identities: Mapping[str, Identity]
    secrets: Mapping[str, HostRecord]
    unfinished: Mapping[str, StoredRequests]
    #: one error for each host that has damaged records
    damaged: tuple[DamagedRecord, ...] = ()
    #: whether most hosts that have a record of some kind have a readable one, for each kind
    mostly_readable: bool = True
    #: why no host could be read
    silence: HostError | None = None

    def require_readable(self) -> None:
        """Raises ``DamagedRecord`` if any record is damaged."""
        if self.damaged:
            raise self.damaged[0]


async def read_host_records(hosts: Mapping[str, Host], layout: Layout) -> HostRecords:
    """Raises ``NewerRecord`` if a newer Redkeep wrote a record on any host."""
    damaged: dict[str, dict[str, DamagedRecord]] = {name: {} for name in hosts}
    silent: dict[str, HostError] = {}

    async def read(name: str, path: str, parse: Callable[[bytes, str], Any]) -> Any:
        where = f"{name}: {path}"
        try:
            text = await hosts[name].read(path)
            return None if text is None else parse(text, where)
        except DamagedRecord as error:
            damaged[name][path] = error
        except CommandFailed as error:
            if error.status == 1:  # the status of cat; any other is a problem of the host
                damaged[name][path] = DamagedRecord(
                    tr("a record cannot be read: {reason}", reason=error.what), where=where
                )
        except HostError as error:
            silent[name] = error  # the observation reports an unreachable host
        return None

    async def read_all(path: str, parse: Callable[[bytes, str], Any]) -> dict[str, Any]:
        records = await asyncio.gather(*(read(name, path, parse) for name in hosts))
        return {name: record for name, record in zip(hosts, records, strict=True) if record}

    parsers: dict[str, Callable[[bytes, str], Any]] = {
        layout.identity: Identity.from_json,
        layout.secrets: HostRecord.from_json,
        layout.unfinished: StoredRequests.from_json,
    }
    found = await asyncio.gather(*(read_all(path, parse) for path, parse in parsers.items()))
    former = former_members(found[0])
    members = tuple(name for name in hosts if name not in former)
    good = [{name: records[name] for name in members if name in records} for records in found]
    bad = [sum(path in damaged[name] for name in members) for path in parsers]
    identities, secrets, unfinished = good
    return HostRecords(
        members,
        identities,
        secrets,
        unfinished,
        tuple(_with_repair(name, damaged[name]) for name in members if damaged[name]),
        all(not count or len(records) > count for records, count in zip(good, bad, strict=True)),
        next(iter(silent.values()), None) if len(silent) == len(hosts) else None,
    )


def _with_repair(host: str, errors: Mapping[str, DamagedRecord]) -> DamagedRecord:
    """Combines the errors (path -> error) of one host. ``apply`` writes a missing record again."""
    paths = sorted(errors)
    commands = " && ".join(shlex.join(["mv", path, f"{path}.damaged"]) for path in paths)
    return DamagedRecord(
        errors[paths[0]].what,
        where=f"{host}: {', '.join(paths)}",
        next=tr(
            "run this on {host}, then {apply}, which writes the record again: {commands}",
            host=host,
            commands=commands,
            apply=Run("apply"),
        ),
    )
