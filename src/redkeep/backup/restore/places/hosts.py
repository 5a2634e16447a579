"""Hands a restore to the hosts: decides which host loads which snapshot, and starts the jobs (``places/job.py``)."""

from __future__ import annotations

import asyncio
import contextlib
import os
import re
import shlex
import time
from collections import Counter
from collections.abc import Mapping, Sequence
from typing import Any

from redkeep.backup.backups import Backup, ShardSnapshot, slots_of
from redkeep.backup.create import host_for
from redkeep.backup.download import is_from_new_redis
from redkeep.backup.hosts import script_on, server_hosts
from redkeep.backup.restore.fill.shape import loading_primaries, obstacle_to_files
from redkeep.backup.restore.places.guest import guest_login, remove_guest
from redkeep.backup.restore.places.job import work
from redkeep.backup.restore.places.relay import Relay
from redkeep.backup.restore.request import RestorePlan
from redkeep.errors import CommandFailed, EngineError, HostError, HostUnreachable
from redkeep.install import bundled, runtime
from redkeep.keys.direct import describe_servers
from redkeep.keys.primaries import Primaries
from redkeep.messages import tr
from redkeep.model.engine.versions import Engine, Flavor, Version
from redkeep.model.events import Emit, Note
from redkeep.model.network.privateranges import is_loopback, is_public
from redkeep.model.slots import pattern_slot
from redkeep.model.values import Value
from redkeep.planning.derive import State
from redkeep.planning.hostfiles.acl import GUEST
from redkeep.planning.memory.budget import copies_on_disk
from redkeep.run.jobs.job import Job, JobView
from redkeep.run.jobs.records import RESTORE_JOB, HostUnfit, JobDied
from redkeep.run.session import Session
from redkeep.run.waiting import wait_or_fail
from redkeep.tasks import raise_first_error

#: The first bytes of an RDB file have the fields that ``_Header`` needs.
_HEADER_BYTES = 512
#: Seconds in which a job must connect to all primaries, also on a busy host.
_START_SECONDS = 180.0
#: The disk space that stays free for logs and new writes.
_SPARE_DISK = 64 << 20


class Side(Value):
    """The deployment whose hosts read the store, or the one that gets the keys."""

    deployment: Session
    state: State


class _Header(Value):
    """What the start of a snapshot says about it (``rdbSaveInfoAuxFields`` in rdb.c)."""

    #: without the patch number of its version
    writer: Engine
    #: the bytes of memory that its server used
    memory: int
    needs_redis: bool

    @classmethod
    def parse(cls, start: bytes) -> _Header:
        version = re.search(rb"(?s)\xfa.(redis|valkey)-ver.(\d+\.\d+)", start)
        memory = re.search(rb"(?s)\xfa\x08used-mem(?:\xc2(.{4})|[\x01-\x14](\d+)\xfa)", start)
        if not (version and memory):
            raise HostUnfit(tr("the start of a snapshot cannot be read"))
        return cls(
            Engine("redis" if version[1] == b"redis" else "valkey", Version.parse(version[2].decode())),
            int(memory[2]) if memory[2] else int.from_bytes(memory[1], "little"),
            is_from_new_redis(start),
        )


async def start_on_hosts(
    origin: Side, into: Side, target: Primaries, plan: RestorePlan, began: float, emit: Emit
) -> list[Job]:
    """Returns the jobs, first that of the leader. The caller must not hold the lock, because the jobs take it.

    ``began`` is the command's start, by ``time.monotonic``. Raises ``HostUnfit`` if the hosts cannot do this restore.
    """
    # With modules, the hosts that get the keys load the snapshots, also those of another deployment.
    has_modules = bool(into.state.desired.modules)
    loader = into if has_modules and (plan.backup.modules or origin.state.desired.modules) else origin
    deployment, same = into.deployment, loader.deployment is into.deployment
    slot = pattern_slot(plan.options.match)
    snapshots = [s for s in plan.backup.snapshots if slot is None or slot in slots_of(s.slots)]
    headers = await _read_headers(origin, plan.backup, snapshots)
    memory = {snapshot: header.memory for snapshot, header in headers.items()}
    loading = loading_primaries(deployment, into.state, target, plan, memory) if same else {}
    shares: dict[str, list[ShardSnapshot]] = {}
    for snapshot, primary in loading.items():
        shares.setdefault(into.state.desired.node(primary).host, []).append(snapshot)
    shares = shares or _assign(
        snapshots, server_hosts(loader.state), _primary_hosts(into.state, target) if same else []
    )
    # The leader is the first. It is a host with a server, because it reads the store for the safety backup.
    names = dict.fromkeys(
        [*server_hosts(into.state), *(h.name for h in deployment.spec.hosts if h.name not in plan.absent)]
    )
    jobs = {name: (into, Job(deployment.fleet.hosts[name], deployment.layout, RESTORE_JOB)) for name in names}
    if not same:
        _require_safe_route(origin, into)
        for name in shares:
            host, title = origin.deployment.fleet.hosts[name], f"restore-into-{deployment.spec.name}"
            jobs[f"{name} of {origin.deployment.file}"] = origin, Job(host, origin.deployment.layout, title)

    def note(text: str) -> None:
        emit(Note(text))

    try:
        await asyncio.gather(
            *(runtime.install(j.host, s.state.observed.facts[j.host.name], note) for s, j in jobs.values())
        )
        binaries = await asyncio.gather(
            *(_binary(loader, name, {s: headers[s] for s in share}, emit) for name, share in shares.items())
        )
    except (EngineError, CommandFailed) as error:
        raise HostUnfit(error.what) from None
    run, shard_bytes = os.urandom(8).hex(), sum(memory.values()) // len(target.nodes)
    programs = dict(zip(shares, binaries, strict=True))
    relay = Relay(deployment, {} if loader.deployment is origin.deployment else shares)
    obstacle = obstacle_to_files(deployment, into.state, target, plan) if has_modules else ""

    def request(me: str, guest: list[str]) -> dict[str, Any]:
        side, job = jobs[me]
        name, layout, gets_keys = job.host.name, job.layout, side is into
        share = shares.get(name, []) if same or not gets_keys else []
        own_servers = sum(node.host == name for node in into.state.desired.servers) if gets_keys else 0
        data_dir = side.deployment.spec.data_dir_of(name)
        files = sum(headers[s].memory + (s.chain.pieces[-1][0] if s.chain else 0) for s in share)
        # Each server has one set of files already.
        data = own_servers * shard_bytes if plan.options.replaces_all else 0
        growth = data * max(0, copies_on_disk(deployment.spec.persistence) - 1)
        servers = describe_servers(deployment, into.state, name if gets_keys else "")
        return {
            "run": run,
            "me": me,
            "team": list(jobs),
            "users": {each: servers["login"][0] if s is into else GUEST for each, (s, _) in jobs.items()},
            "meeting": target.nodes[0].name,
            "host": name,
            "layout": [layout.base, layout.name, layout.user],
            "plan": plan.as_json(),
            "servers": servers if gets_keys else servers | {"login": guest},
            "record": deployment.unfinished.record if gets_keys else None,
            "own_servers": own_servers,
            "systemd": side.state.observation.systemd,
            "snapshots": [s.name for s in share],
            "loading": {snapshot.name: primary for snapshot, primary in loading.items()},
            "binary": programs.get(name),
            "has_modules": has_modules,
            "modules_file": _modules_file(into.state, name, programs[name]) if same and share else "",
            "obstacle": obstacle,
            "relayed": relay.folders.get(name, ""),
            "memory": {snapshot.name: size for snapshot, size in memory.items()},
            "disk": files + growth + _SPARE_DISK,
            "data_root": f"{data_dir}/{layout.name}" if data_dir and share else "",
            "now": time.time(),
            "seconds": time.monotonic() - began,
        }

    started: list[Job] = []
    leader, *others = jobs

    async def start(me: str, guest: list[str]) -> None:
        side, job = jobs[me]
        about = {"started": time.time(), **plan.about} if me == leader else None
        try:
            await job.start(
                side.deployment,
                side.state,
                work,
                request(me, guest),
                emit,
                lock=side is into,
                about=about,
            )
        except HostUnreachable:
            raise
        except HostError as error:
            raise HostUnfit(f"{error.what} ({error.where})") from None
        except asyncio.CancelledError:
            started.append(job)  # it might run
            raise
        started.append(job)
        await _wait_for_start(job, me)

    try:
        await relay.send(origin.deployment, origin.state, plan.backup, emit)
        async with contextlib.AsyncExitStack() as stack:
            guest = [] if same else await stack.enter_async_context(guest_login(target))
            starts = (start(other, guest) for other in others)
            raise_first_error(await asyncio.gather(*starts, return_exceptions=True))
        await start(leader, [])
    except BaseException:
        await asyncio.gather(*(job.stop() for job in started), return_exceptions=True)
        await relay.remove()
        if not same:
            await remove_guest(target)
        raise
    return [job for _, job in jobs.values()]


def _modules_file(state: State, host: str, program: str) -> str:
    """Returns the file with the modules of a temporary server. Only the deployment's own program loads any."""
    own = state.installed.get(host)
    if not (state.desired.modules and own and own.server == program):
        return ""
    return next(node.paths.modules for node in state.desired.all_servers if node.host == host)


async def _wait_for_start(job: Job, name: str) -> None:
    """A job reports its first state when it has the lock, its connections, and enough memory and disk space."""
    view = JobView()

    async def has_reported() -> bool:
        nonlocal view
        view = await job.look(wait=0.1)
        return bool(view.state) or not view.running

    await wait_or_fail(
        tr("the restore to start on {host}", host=name),
        has_reported,
        stalled_after=_START_SECONDS,
        where=name,
        next=tr("nothing was changed. Run the restore again; with --here, this computer does the work"),
    )
    if not view.state:
        if view.error is None or isinstance(view.error, JobDied):
            raise HostUnfit(tr("the job on {host} has ended at its start", host=name))
        raise view.error


def _primary_hosts(state: State, target: Primaries) -> list[str]:
    """Returns the host of each hash slot's primary, or of the only primary."""
    hosts = [state.desired.node(node.name).host for node in target.nodes]
    return [hosts[number] for number in target.slots] or hosts


def _assign(
    snapshots: Sequence[ShardSnapshot], hosts: Sequence[str], primary_hosts: Sequence[str]
) -> dict[str, list[ShardSnapshot]]:
    """Spreads the snapshots evenly. Among equal hosts, prefers the one whose primary gets most of the keys."""
    shares: dict[str, list[ShardSnapshot]] = {}
    for snapshot in sorted(snapshots, key=lambda each: -each.bytes):
        slots = slots_of(snapshot.slots) if primary_hosts else ()
        owned = Counter(primary_hosts[slot % len(primary_hosts)] for slot in slots)
        ranks = {name: (len(shares.get(name, ())), -owned[name]) for name in hosts}
        shares.setdefault(min(hosts, key=ranks.__getitem__), []).append(snapshot)
    return shares


def _require_safe_route(origin: Side, into: Side) -> None:
    """The hosts of one deployment must not send a password and the keys in clear text over the internet."""
    all_local = origin.deployment.spec.is_local and into.deployment.spec.is_local
    for node in into.state.desired.all_servers:
        address = node.network.for_clients
        if is_loopback(address) and not all_local:
            raise HostUnfit(tr("{node} accepts no connections from other hosts", node=node.name))
        if is_public(address) and not into.state.tls.on:
            raise HostUnfit(tr("{node} has a public address and no TLS", node=node.name))


async def _read_headers(
    origin: Side, backup: Backup, snapshots: Sequence[ShardSnapshot]
) -> Mapping[ShardSnapshot, _Header]:
    async def read(snapshot: ShardSnapshot) -> _Header:
        script = script_on(origin.deployment, host_for(origin.state, snapshot))
        where = (
            (f"chains/{snapshot.name}/{snapshot.chain.id}", "base")
            if snapshot.chain
            else (backup.id, snapshot.name)
        )
        fetch = shlex.join([*script.command, "fetch", *where])
        result = await script.host.run(
            f"{fetch} | gzip -dc | head -c {_HEADER_BYTES}", timeout=600, check=False
        )
        return _Header.parse(result.output)

    return dict(zip(snapshots, await asyncio.gather(*map(read, snapshots)), strict=True))


async def _binary(origin: Side, name: str, headers: Mapping[ShardSnapshot, _Header], emit: Emit) -> str:
    """Returns the server program that loads these snapshots on this host.

    That is the host's own one if it reads them. For a chain it must be the version that wrote it, because another might
    ignore a command without an error. Otherwise the host gets the newest server, as the operator's computer would.
    Modules are loaded only by the host's own program. A temporary server validates all values, so one that would misread
    a value refuses the snapshot before any key is changed.
    """
    own = origin.state.installed.get(name)
    series = own and Engine(own.engine.flavor, Version(own.engine.version.major, own.engine.version.minor))
    if own and any(snapshot.modules for snapshot in headers):
        return own.server
    if own and all(
        header.writer == series or (not snapshot.chain and own.engine.reads_format_of(header.writer))
        for snapshot, header in headers.items()
    ):
        return own.server
    flavor: Flavor = "redis" if any(header.needs_redis for header in headers.values()) else "valkey"
    host, facts = origin.deployment.fleet.hosts[name], origin.state.observed.facts[name]
    return await bundled.newest_on(host, facts, flavor, lambda text: emit(Note(text)))
