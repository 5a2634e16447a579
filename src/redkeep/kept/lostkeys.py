"""Tells the lost writes of a kept copy from keys that differ because the deployment has gone on.

A key is left out only with evidence: the copy wrote it before the fork, or a primary's append-only file shows a later
deletion. Snapshots do not say when a key was written.
"""

from __future__ import annotations

import asyncio
import re
import shlex
import tempfile
from collections.abc import Collection, Sequence
from pathlib import Path

from redkeep.errors import HostError
from redkeep.hosts.shell import as_user
from redkeep.kept.download import download
from redkeep.kept.loading import LoadedCopy
from redkeep.kept.readable import data_sets
from redkeep.kept.writelog import WriteLog, read_log
from redkeep.keys.comparing import Difference
from redkeep.keys.primaries import Primaries
from redkeep.model.copies.kept import KeptCopy
from redkeep.model.events import Emit
from redkeep.model.values import Value
from redkeep.planning.derive import State
from redkeep.planning.desired import DesiredNode
from redkeep.run.session import Session

#: Seconds by which the clocks of two hosts, or a replica and its primary, may differ.
_SKEW_SECONDS = 2
#: The reader of append-only files cuts longer words.
_MAX_NAME_BYTES = 64 << 10
_LIST = 'cd "$1" && stat -Lc "%s %n" appendonlydir/appendonly.aof.*'


class LostKeys(Value):
    keys: Sequence[Difference]
    #: whether it is known that the deployment has deleted none of them on purpose
    certain: bool = False
    #: whether the deployment has changed some of them since
    changed_since: bool = False


async def lost_keys(
    deployment: Session,
    state: State,
    copy: KeptCopy,
    loaded: LoadedCopy,
    live: Primaries,
    found: Sequence[Difference],
    emit: Emit,
) -> LostKeys:
    if not found or copy.after_fork == "no":
        return LostKeys((), certain=True)
    own = await asyncio.to_thread(read_log, loaded.newest, {(d.database, d.key) for d in found})
    end = loaded.newest.modified

    def written(key: bytes) -> int:
        """The latest time at which the copy can have changed this key."""
        return end if own.since is None or len(key) > _MAX_NAME_BYTES else own.named.get(key, own.since)

    found = [d for d in found if written(d.key) >= (copy.fork_time or 0)]
    certain, superseded = own.since is not None or not found, set()
    missing = {(d.database, d.key) for d in found if d.what == "missing"}
    for node, indexes in live.by_node([d.key for d in found]) if found else ():
        keys, log = {(found[i].database, found[i].key) for i in indexes}, WriteLog()
        if node.info.get("aof_enabled") == "1":
            log = await _live_log(deployment, state.desired.node(node.name), keys, loaded.work, emit)
        certain = certain and log.since is not None and log.since <= (copy.fork_time or copy.since or 0)
        for key, (time, digest) in log.changed.items():
            # A command that the copy has too can be from before the fork.
            only_live = own.since is not None and digest not in own.hashes
            if time > end + _SKEW_SECONDS or (only_live and time >= written(key[1])):
                superseded.add(key)
            elif key in missing and key in own.changed and time >= written(key[1]):
                # The deletion is the later command if the deployment also has the copy's last write of the key.
                _, last = own.changed[key]
                if last != digest and last in log.hashes:
                    if own.since is not None and own.hashes[last] == 1:
                        superseded.add(key)
                    else:
                        certain = False  # that might be an earlier, equal command
    lost = [d for d in found if d.what != "missing" or (d.database, d.key) not in superseded]
    return LostKeys(lost, certain or not lost, any((d.database, d.key) in superseded for d in lost))


async def _live_log(
    deployment: Session, node: DesiredNode, keys: Collection[tuple[int, bytes]], work: Path, emit: Emit
) -> WriteLog:
    """Downloads a primary's commands, without its base. The log is empty if that fails, as during a rewrite."""
    host, user = deployment.fleet.hosts[node.host], deployment.layout.user
    try:
        listing = await host.run(as_user(user) + shlex.join(["sh", "-c", _LIST, "sh", node.paths.data]))
        sizes = {
            name: 0 if ".base." in name else int(size)
            for size, name in re.findall(r"(?m)^(\d{1,18}) (appendonlydir/[\w.]+)$", listing.stdout)
        }
        with tempfile.TemporaryDirectory(dir=work) as folder:
            source = KeptCopy(node.host, node.number, node.paths.data, files=sizes)
            found = data_sets(await download(host, user, source, Path(folder), emit))
            return await asyncio.to_thread(read_log, found[0], keys) if found else WriteLog()
    except HostError, OSError:
        return WriteLog()
