"""Tells the lost writes of a kept copy from keys that differ because the deployment has gone on.

A key is left out only with evidence: the deployment has got all its writes, or has deleted it later. A missing key is
lost only with evidence too: the deployment's commands since the fork are all known, and none of them deletes it. Every
other missing key is doubtful. The commands are in the primaries' append-only files, and in the backup store.
"""

from __future__ import annotations

import asyncio
import math
import re
import shlex
import tempfile
from collections import Counter
from collections.abc import Awaitable, Callable, Collection, Sequence
from pathlib import Path

from redkeep.errors import HostError
from redkeep.hosts.shell import as_user
from redkeep.kept.download import DownloadedFile, download
from redkeep.kept.loading import LoadedCopy
from redkeep.kept.readable import DataSet, data_sets
from redkeep.kept.writelog import WriteLog, read_log
from redkeep.keys.comparing import Difference
from redkeep.keys.primaries import Primaries, Primary
from redkeep.model.copies.kept import KeptCopy
from redkeep.model.events import Emit
from redkeep.model.slots import key_slot
from redkeep.model.values import Value
from redkeep.planning.derive import State
from redkeep.planning.desired import DesiredNode
from redkeep.run.session import Session

#: Seconds by which the clocks of two hosts, or a replica and its primary, may differ.
_SKEW_SECONDS = 2
#: The reader of append-only files cuts longer words.
_MAX_NAME_BYTES = 64 << 10
_LIST = 'cd "$1" && stat -Lc "%s %n" appendonlydir/appendonly.aof.*'
#: a database and a name
_Key = tuple[int, bytes]
#: Downloads into a folder the stored commands of the shard with these hash slots, for a period. It leaves out those that
#: the copy's own server has stored. Returns the first and the last second of each file, and its path.
StoredWrites = Callable[
    [Session, State, KeptCopy, Collection[int], range, Path, Emit], Awaitable[list[tuple[int, int, Path]]]
]


class LostKeys(Value):
    keys: Sequence[Difference]
    #: the missing ones among them that may have been deleted on purpose
    doubtful: Sequence[Difference] = ()
    #: whether it is known when both sides have written these keys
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
    stored_writes: StoredWrites,
    emit: Emit,
) -> LostKeys:
    if not found or copy.after_fork == "no":
        return LostKeys((), certain=True)
    end, fork = loaded.newest.modified, copy.fork_time or copy.since or 0
    period = range(fork - _SKEW_SECONDS, end + _SKEW_SECONDS + 1)
    own = await asyncio.to_thread(read_log, loaded.newest, {(d.database, d.key) for d in found}, period)

    def written(key: bytes) -> int:
        """The latest time at which the copy can have changed this key."""
        return end if own.since is None or len(key) > _MAX_NAME_BYTES else own.named.get(key, own.since)

    found = [d for d in found if written(d.key) >= (copy.fork_time or 0)]
    # A snapshot lacks the deletions after it. If the append-only file beside it is older, there were none.
    ends_whole = own.since is not None or (
        not (loaded.newest.aof or loaded.problems)
        and (len(copy.files) > 1 or end >= (copy.until or math.inf) - _SKEW_SECONDS)
    )
    begin = fork if own.since is not None or copy.after_fork == "yes" else min(fork, end)

    def needed(key: _Key) -> int:
        """From this time on, the deployment's commands must be known. Some records have no time for the fork."""
        return begin or own.named.get(key[1], _SKEW_SECONDS) - _SKEW_SECONDS

    superseded, replicated, unproved = set[_Key](), set[_Key](), set[_Key]()
    missing = {(d.database, d.key) for d in found if d.what == "missing"}
    for node, indexes in live.by_node([d.key for d in found]) if found else ():
        keys, log = {(found[i].database, found[i].key) for i in indexes}, WriteLog()
        if node.info.get("aof_enabled") == "1":
            log = await _live_log(deployment, state.desired.node(node.name), keys, period, loaded.work, emit)
        if own.since is not None and own.since <= fork:
            replicated |= {key for key in keys if _has_got_all(own, log, key[1], fork)}
        first = min(map(needed, (keys & missing) - replicated), default=None)
        if log.since is not None and first is not None and log.since > first:
            slots, gap = {key_slot(name) for _, name in keys}, range(first, log.since)
            with tempfile.TemporaryDirectory(dir=loaded.work) as folder:
                files = await stored_writes(deployment, state, copy, slots, gap, Path(folder), emit)
                await asyncio.to_thread(_add_stored, log, files, keys)
        if not (ends_whole and not copy.incomplete and _is_same_shard(state, copy, node, live)):
            unproved |= keys
        unproved |= {key for key in keys if log.since is None or log.since > needed(key)}
        unproved |= {key for key in keys if len(key[1]) > _MAX_NAME_BYTES}
        for key, (time, digest) in log.changed.items():
            # A command that the copy has too can be from before the fork.
            only_live = own.since is not None and digest not in own.hashes
            if time > end + _SKEW_SECONDS or (only_live and time >= written(key[1])):
                superseded.add(key)
            elif key in missing and time >= begin - _SKEW_SECONDS:
                if log.hashes[digest] > own.hashes[digest]:
                    unproved.add(key)  # deleted since the fork, although the copy wrote it later
                # The deletion is the later command if the deployment also has the copy's last write of the key.
                _, last = own.changed.get(key, (0, digest))
                if time >= written(key[1]) and last != digest and last in log.hashes:
                    is_unique = own.since is not None and own.hashes[last] == 1
                    (superseded if is_unique else unproved).add(
                        key
                    )  # else it might be an earlier, equal command
    left_out = replicated | (superseded & missing)
    lost = {(d.database, d.key): d for d in found if (d.database, d.key) not in left_out}
    return LostKeys(
        list(lost.values()),
        [difference for key, difference in lost.items() if key in missing and key in unproved],
        certain=unproved.isdisjoint(lost),
        changed_since=not superseded.isdisjoint(lost),
    )


def _has_got_all(own: WriteLog, live: WriteLog, name: bytes, fork: int) -> bool:
    """Whether the deployment has each command that the copy has run on this key from the time ``fork`` on.

    An equal command from just before that time can have a later timestamp in the deployment, so it counts too.
    """
    commands = own.history.get(name, [])
    last = max((time for time, _ in commands), default=0)
    sent = Counter(digest for _, digest in commands)
    got = Counter(
        digest for time, digest in live.history.get(name, []) if fork <= time <= last + _SKEW_SECONDS
    )
    since_fork = {digest for time, digest in commands if time >= fork}
    return bool(since_fork) and all(got[digest] == sent[digest] for digest in since_fork)


def _is_same_shard(state: State, copy: KeptCopy, node: Primary, live: Primaries) -> bool:
    """After a move of hash slots, a key can have been deleted on its earlier primary."""
    view = state.observed.views.get(copy.node)
    return not live.cluster or bool(view and view.info.get("master_replid") == node.info["master_replid"])


def _add_stored(log: WriteLog, files: Sequence[tuple[int, int, Path]], keys: Collection[_Key]) -> None:
    """Makes the log begin earlier, as far as the stored files follow each other without a gap."""
    for first, last, path in sorted(files, key=lambda file: -file[1]):
        parts = [DownloadedFile("stored.base.rdb", path, first), DownloadedFile(path.name, path, last)]
        stored = read_log(DataSet(True, parts), keys)
        log.add(stored)
        if stored.since is not None and log.since is not None and last + 1 >= log.since:
            log.since = min(log.since, first)


async def _live_log(
    deployment: Session, node: DesiredNode, keys: Collection[_Key], period: range, work: Path, emit: Emit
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
            return await asyncio.to_thread(read_log, found[0], keys, period) if found else WriteLog()
    except HostError, OSError:
        return WriteLog()
