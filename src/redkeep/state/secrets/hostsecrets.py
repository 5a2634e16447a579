"""The file ``secrets.json`` on each host, which lets any computer operate the deployment. Only root can read it.

The file holds the deployment ID, the passwords, the progress of rotations (``secretsfile.py``), and the CA and its key.
This adds no risk for the passwords: root on a host can read them from the servers' configuration anyway.

``apply`` writes this file before all files that depend on it. Each change increases a counter in the file, its
generation. The local state (``.redkeep/`` on the operator's computer) is only a cache of this file.
"""

from __future__ import annotations

import asyncio
import json
from collections import Counter
from collections.abc import Mapping, Sequence
from contextlib import suppress
from dataclasses import replace

from redkeep.errors import HostError, RefusedError
from redkeep.hosts.base import Host
from redkeep.messages import tr
from redkeep.model.state.formats import Document
from redkeep.model.values import Value
from redkeep.planning.hostfiles.layout import Layout
from redkeep.state.localstate import CA_FILES, LocalState
from redkeep.state.secrets.rotation import for_hosts
from redkeep.state.secrets.secretsfile import SECRETS, SecretsFile

_PEM_END = b"-----END CERTIFICATE-----\n"


class HostRecord(Value):
    """The contents of ``secrets.json`` on a host."""

    contents: SecretsFile
    #: name of a CA file in the local state -> its text
    ca_files: Mapping[str, str]

    @classmethod
    def of(cls, local_state: LocalState, contents: SecretsFile) -> HostRecord:
        """Returns the record to store on the hosts: ``contents``, with the generation and the CA of the local state."""
        cached = local_state.load_secrets()
        files = {name: (local_state.read(name) or b"").decode() for name in CA_FILES}
        return cls(
            replace(for_hosts(contents), generation=cached.generation if cached else 0),
            {name: text for name, text in files.items() if text},
        )

    @classmethod
    def from_json(cls, text: bytes, where: str = "secrets.json") -> HostRecord:
        """Raises ``DamagedRecord`` or ``NewerRecord``."""

        def parse(document: Document) -> HostRecord:
            ca_files = {
                name: str(pem) for name, pem in document.get("authority", {}).items() if name in CA_FILES
            }
            return cls(SecretsFile.from_document(document), ca_files)

        return SECRETS.read(text, where, parse)

    def to_json(self) -> bytes:
        document = json.loads(self.contents.to_json()) | {"authority": dict(self.ca_files)}
        return (json.dumps(document, indent=2) + "\n").encode()


def newer_record(local_state: LocalState, records: Mapping[str, HostRecord]) -> HostRecord | None:
    """Returns the hosts' record if it supersedes the local state. See ``superseding_record``."""
    local = local_state.load_secrets()
    return superseding_record(records, HostRecord.of(local_state, local) if local else None)


def superseding_record(records: Mapping[str, HostRecord], local: HostRecord | None) -> HostRecord | None:
    """Returns the hosts' record if it supersedes the ``local`` record of this computer. Otherwise returns ``None``.

    The highest generation that at least half of the hosts have reached wins. A change that reached fewer hosts
    has not affected any server. The old record of a host that was down is ignored. If this computer has a higher
    generation, the local record wins, so that this computer can continue its change.

    Raises ``RefusedError`` if two computers made different changes at the same time.
    """
    matching = {
        host: record
        for host, record in records.items()
        if local is None or record.contents.deployment_id == local.contents.deployment_id
    }
    if not matching:
        return None
    generation = common_generation([record.contents.generation for record in matching.values()])
    if local is not None and local.contents.generation > generation:
        return None
    reached = {host: record for host, record in matching.items() if record.contents.generation == generation}
    if local is not None and not generation:
        # Format 0 has no generations, and changes the local state first. So the local state is outdated only if the
        # hosts use a password that it lacks.
        known = {*local.contents.passwords.values(), *local.contents.previous.values()}
        if 2 * sum(known.issuperset(r.contents.passwords.values()) for r in reached.values()) >= len(reached):
            return None
    counts = Counter(record.to_json() for record in reached.values())
    (text, highest_count), *others = counts.most_common()
    if generation and any(count == highest_count for _, count in others):
        raise RefusedError(
            tr("two computers changed the passwords or certificates of this deployment at the same time"),
            where=tr(
                "{hosts}: secrets.json differs, although its change counter is {generation} on all of them",
                hosts=", ".join(reached),
                generation=generation,
            ),
            next=tr("run the interrupted command again on the computer where it began"),
        )
    return None if local is not None and local.to_json() == text else HostRecord.from_json(text)


def common_generation(generations: Sequence[int]) -> int:
    """Returns the highest generation that at least half of the hosts have reached."""
    return sorted(generations, reverse=True)[(len(generations) - 1) // 2]


async def load_from_hosts(
    local_state: LocalState, records: Mapping[str, HostRecord], hosts: Mapping[str, Host], layout: Layout
) -> None:
    """If the hosts' record is newer, loads it and their certificates into the local state. Writes nothing to disk."""
    local, record = local_state.load_secrets(), newer_record(local_state, records)
    own_ca = {name: (local_state.read(name) or b"").decode(errors="replace") for name in CA_FILES}
    if record is None and local and not own_ca["pki/ca.crt"]:
        same = [r for r in records.values() if r.contents.deployment_id == local.deployment_id]
        if same and not any(r.contents.generation for r in same):
            record = HostRecord(local, {})
    if record is None:
        return
    contents, ca_files = record.contents, record.ca_files
    if not ca_files and contents.generation <= (local.generation if local else 0):
        # In format 0 the hosts have only the CA's certificate, as the first one in the file that the servers trust.
        trusted = Counter(
            text.partition(_PEM_END)[0] + _PEM_END for text in await _read(hosts, layout.ca) if text
        )
        ca_files = {"pki/ca.crt": trusted.most_common(1)[0][0].decode(errors="replace")} if trusted else {}
    if (
        "pki/ca.key" not in ca_files
        and own_ca["pki/ca.key"]
        and ca_files.get("pki/ca.crt") == own_ca["pki/ca.crt"]
    ):
        # This computer has the only copy of the CA's key. With a higher generation, the next apply stores it on the hosts.
        ca_files = own_ca
        contents = replace(contents, generation=contents.generation and contents.generation + 1)
    files = {name: ca_files.get(name, "").encode() for name in CA_FILES}
    certificates, keys = await asyncio.gather(_read(hosts, layout.certificate), _read(hosts, layout.key))
    for name, certificate, key in zip(hosts, certificates, keys, strict=True):
        if certificate and key:
            files |= {f"pki/hosts/{name}.crt": certificate, f"pki/hosts/{name}.key": key}
    local_state.use_host_files(files | {"secrets.json": contents.to_json()})


async def _read(hosts: Mapping[str, Host], path: str) -> list[bytes | None]:
    """Reads a file from every host. Returns ``None`` for a missing file or an unreachable host."""

    async def read(host: Host) -> bytes | None:
        with suppress(HostError):
            return await host.read(path)
        return None

    return await asyncio.gather(*map(read, hosts.values()))
