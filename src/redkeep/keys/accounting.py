"""``redkeep keys`` for running servers. backup/keyhistory.py does the same for backups, and keyfile.py for a file."""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import Sequence
from dataclasses import replace
from datetime import UTC, datetime
from pathlib import Path

from redkeep.errors import NodeUnreachable, WireError
from redkeep.hosts.ssh.sessions import host_key_prompt
from redkeep.keys.shards import Shard, Shards, shards_at, shards_of
from redkeep.messages import tr, trn
from redkeep.messages.lists import listed
from redkeep.model.advice import Run
from redkeep.model.deploymentfile.hosts import LOCAL
from redkeep.model.deploymentfile.spec import Spec
from redkeep.model.events import Approve, Emit
from redkeep.model.keys.tally import Tally
from redkeep.model.memory.contents import KeysReport, ProcessMemory
from redkeep.model.typed.targets import Access, Target
from redkeep.observe.usage.keysample import Effort
from redkeep.observe.usage.keyscan import databases_in
from redkeep.observe.usage.memory import KeySource, measure_keys, process_memory
from redkeep.observe.vantages import HostSelection, vantage_points, visitor_on
from redkeep.observe.visits import visitor_for
from redkeep.observe.waysin import choose_one, find_way
from redkeep.run.opening import open_deployment
from redkeep.run.progress import ProgressMeter
from redkeep.run.targethosts import target_hosts
from redkeep.state.localstate import LocalState

#: The size of the sample of all shards together, and the time that leaves room for the start within three seconds.
_SAMPLE_KEYS, _MIN_KEYS_PER_SHARD, _SAMPLE_SECONDS, _EXTRA_SECONDS = 25_000, 1000, 1.5, 0.7
#: The most elements of one key that a server measures. A primary needs about 20 ms for that number.
_PRIMARY_ELEMENTS, _REPLICA_ELEMENTS = 200_000, 2_000_000


async def keys_at(
    targets: Sequence[Target], access: Access, *, every_key: bool, approve: Approve, emit: Emit
) -> KeysReport:
    """``targets`` has one address, or none for the server of the host in ``access``."""
    async with target_hosts(targets, access, approve) as points:
        way = await find_way(targets, access, points)
        if len(way.targets) > 1:
            raise choose_one("keys", [target.address for target in way.targets])
        try:
            async with shards_at(way.targets, way.visitor) as shards:
                return (
                    await account(str((targets or way.targets)[0]), shards, every_key=every_key, emit=emit)
                )[0]
        except WireError as error:
            port = way.targets[0].address.port
            if way.listening and (
                all(a.port != port for a in way.listening) if port else error.kind == "no-listener"
            ):
                error.next = tr(
                    "the servers of that host are at {addresses}: give one of these",
                    addresses=listed(way.listening, 6),
                )
            raise


async def keys_of_file(
    spec: Spec, file: Path, *, every_key: bool, approve: Approve, emit: Emit
) -> KeysReport:
    async with (
        open_deployment(spec, file, save_state=False, as_running=True, approve=approve) as deployment,
        shards_of(deployment) as shards,
    ):
        return (await account(spec.name, shards, every_key=every_key, emit=emit))[0]


async def keys_of_adopted(
    spec: Spec,
    file: Path,
    targets: Sequence[Target],
    access: Access,
    *,
    every_key: bool,
    approve: Approve,
    emit: Emit,
) -> KeysReport:
    """For a deployment that Redkeep did not create. Connects through SSH if no server is reachable directly."""
    visitor = visitor_for(targets, access)
    targets = sorted(targets, key=lambda target: not target.sentinel)  # only a Sentinel names the primary
    async with contextlib.AsyncExitStack() as stack:
        try:
            shards = await stack.enter_async_context(shards_at(targets, visitor))
        except WireError:
            logins = [host.name for host in spec.hosts if host.ssh not in (host.name, LOCAL)]
            wanted = HostSelection(from_file=logins, spec=spec, folder=LocalState(file, spec.name).root)
            points = await stack.enter_async_context(vantage_points(wanted, host_key_prompt(approve)))
            way = await find_way(targets, access, points, spec)
            # A Sentinel that this computer reaches can name a primary that only the hosts reach.
            host = next(iter(points.to_examine.values()), None)
            visitor = visitor_on(host, way.visitor) if host and not way.entered else way.visitor
            shards = await stack.enter_async_context(shards_at(way.targets, visitor))
        return (await account(spec.name, shards, every_key=every_key, emit=emit))[0]


async def account(title: str, found: Shards, *, every_key: bool, emit: Emit) -> tuple[KeysReport, Tally]:
    """Measures all shards at the same time. Raises ``WireError`` only if none of them can be read."""
    shards, time = found.shards, datetime.now(UTC).isoformat(timespec="seconds")
    sample_keys = max(_MIN_KEYS_PER_SHARD, _SAMPLE_KEYS // len(shards))
    effort = (
        None
        if every_key
        else Effort(sample_keys, _SAMPLE_SECONDS, thorough=True, extra_seconds=_EXTRA_SECONDS)
    )
    count = sum(database.keys for shard in shards for database in databases_in(shard.reader.info))
    progress = ProgressMeter(tr("measuring"), count, emit, keys=True)

    async def measure(shard: Shard) -> Tally | NodeUnreachable:
        server, reader = shard.server, shard.reader
        if reader.info.get("loading") == "1":
            return NodeUnreachable(
                tr("it is loading its data"), where=reader.name, next=tr("try again when it has loaded")
            )
        elements = _REPLICA_ELEMENTS if every_key and reader is not server else _PRIMARY_ELEMENTS
        source = KeySource(server.name, reader.client, reader.info, server.client, elements)
        try:
            tally = await measure_keys(source, effort, progress.add)
        except NodeUnreachable as error:
            error.next = tr(
                "the server answered at first. To see what has happened to it, run {check}",
                check=Run("check"),
            )
            if reader is server or server.client.closed:
                return error
            shard.reader = server
            return await measure(shard)
        if (
            reader is not server and not tally.rows and tally.databases
        ):  # the replica refuses this user or all reads
            shard.reader = server
            return await measure(shard)
        return tally

    results = await asyncio.gather(*map(measure, shards))
    total = Tally(exact=not found.not_seen, not_seen=list(found.not_seen))
    errors = [result for result in results if isinstance(result, NodeUnreachable)]
    if len(errors) == len(results):
        raise errors[0]
    for result in results:
        if isinstance(result, Tally):
            total.absorb(result)
    total.not_seen += [
        tr("the keys of {node}: {reason}", node=error.where, reason=error.what) for error in errors
    ]
    total.exact &= not errors
    total.complete &= not (errors or found.not_seen)
    if every_key:
        progress.end()
    process = ProcessMemory.total(process_memory(shard.server.info) for shard in shards)
    report = KeysReport(title, time, total.result(process), tuple(shard.reader.name for shard in shards))
    notes = []
    if replicas := sum(shard.reader.info.get("role") == "slave" for shard in shards):
        notes.append(
            trn("The keys were read from a replica.", "The keys were read from {count} replicas.", replicas)
        )
    if any(shard.server.info.get("role") == "slave" for shard in shards):
        notes.append(tr("On a replica, idle times leave out the reads of its primary."))
    if any(not key.exact for key in total.largest):
        notes.append(
            tr(
                "A size with ~ comes from a part of the key's elements, because the server answers no client while it "
                "measures. In a backup or an RDB file, all elements are measured."
            )
        )
    return replace(report, notes=tuple(notes)), total
