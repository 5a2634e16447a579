"""Compares two deployments key by key: the value and the expiry of each key.

Most values are compared by digests that the servers compute (``digests.py``). Redkeep reads the other values and
compares them itself (``values.py``). It does so for large values, and on servers that forbid scripts, for example.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field

from redkeep.keys.digests import digest_mismatches, same_expiry
from redkeep.keys.primaries import Primaries, Primary
from redkeep.keys.scanning import BATCH_KEYS, for_each_batch, map_databases, split_by_size
from redkeep.keys.smallvalues import equal_small_values
from redkeep.keys.values import HashedValue, KeyInfo, ValueFeatures, key_infos, read_values
from redkeep.messages import tr
from redkeep.messages.recognition import recognized
from redkeep.model.engine.versions import Capability
from redkeep.model.events import Emit, ignore
from redkeep.model.keys.typedpatterns import Patterns
from redkeep.run.progress import ProgressMeter

_MAX_LISTED_DIFFERENCES = 1000
#: A key's metadata and value in the target, and whether both servers report exact expiry times.
_TargetKey = tuple[KeyInfo | None, HashedValue | None, bool]


@dataclass(frozen=True)
class Difference:
    """A key that is not the same in the source and in the target."""

    #: the key's database in the source
    database: int
    key: bytes
    #: "missing", "another value", "another expiry", "only in the target", or a text such as "a list instead of a hash"
    what: str

    @property
    def description(self) -> str:
        """``what``, marked for translation."""
        return tr(recognized(self.what))


@dataclass
class CompareResult:
    """How many keys were equal, different or gone."""

    equal: int = 0
    different: int = 0
    #: keys that expired or were deleted in the source during the comparison
    gone: int = 0
    #: only the first ``_MAX_LISTED_DIFFERENCES`` differences
    differences: list[Difference] = field(default_factory=list)


async def compare(
    source: Primaries,
    target: Primaries,
    *,
    match: Patterns = "*",
    databases: Mapping[int, int] | None = None,
    extra: bool = True,
    retries: int = 3,
    module_values: bool = True,
    each: Callable[[Difference], object] = lambda difference: None,
    emit: Emit = ignore,
) -> CompareResult:
    """Checks that the target has every key of the source, with the same value and expiry.

    Only keys that match the glob pattern ``match`` are compared. ``databases`` maps each source database to a target
    database; by default, each database is compared with the database of the same number. If ``extra`` is true, keys
    that only the target has are differences too. The function ``each`` is called with every difference.
    Without ``module_values``, a key of a module is compared only by its type and expiry.

    A differing key is read again up to ``retries`` times, because an expiring key might briefly exist on one side only.
    A key that is written during the comparison might still be reported: pause writes, or compare that key again.

    Raises ``WireError`` and ``RefusedError``.
    """
    mapping = await map_databases(source, target, databases)
    total = sum(source.databases.get(d, 0) for d in mapping)
    progress = ProgressMeter(tr("comparing"), total, emit, keys=True)
    result = CompareResult()
    features = common_features(source, target)._replace(module_values=module_values)

    def record(database: int, differing: Mapping[bytes, str]) -> None:
        for key, what in differing.items():
            if what == "gone":
                result.gone += 1
                continue
            difference = Difference(database, key, what)
            each(difference)
            result.different += 1
            if len(result.differences) < _MAX_LISTED_DIFFERENCES:
                result.differences.append(difference)

    for database, target_database in mapping.items():
        await source.select(database)
        await target.select(target_database)

        async def compare_batch(node: Primary, keys: list[bytes], database: int = database) -> None:
            unconfirmed = await unconfirmed_keys(node, target, keys, features)
            result.equal += len(keys) - len(unconfirmed)
            differing = await _differing(node, target, unconfirmed, features)
            for _ in range(retries):
                if not differing or result.different >= _MAX_LISTED_DIFFERENCES:
                    break
                await asyncio.sleep(0.05)
                differing = await _differing(node, target, list(differing), features)
            result.equal += len(unconfirmed) - len(differing)
            record(database, differing)
            progress.add(len(keys))

        async def find_extra(node: Primary, keys: list[bytes], database: int = database) -> None:
            missing = await _missing(source, keys)
            record(database, dict.fromkeys(missing, "only in the target"))

        await for_each_batch(source, compare_batch, match)
        if extra:
            await for_each_batch(target, find_extra, match)
    progress.end()
    return result


async def unconfirmed_keys(
    node: Primary,
    target: Primaries,
    keys: list[bytes],
    features: ValueFeatures,
    infos: Sequence[KeyInfo | None] = (),
) -> list[bytes]:
    """Returns the keys that the quick methods do not show to be equal. ``infos`` may be their ``key_infos``."""
    if not node.pipelined:
        return await digest_mismatches(node, target, keys, features)
    infos = infos or await key_infos(node, keys)
    if features.members_expire:
        infos = [info for info in infos if info and info.kind != "set"]
    equal = await equal_small_values(node, target, infos)
    others, unconfirmed = [key for key in keys if key not in equal], []
    for first in range(0, len(others), BATCH_KEYS):
        unconfirmed += await digest_mismatches(node, target, others[first : first + BATCH_KEYS], features)
    return unconfirmed


def common_features(source: Primaries, target: Primaries) -> ValueFeatures:
    """Returns the value features to compare."""
    return ValueFeatures(
        fields_expire=source.fields_expire or target.fields_expire,
        # A stream's counters, such as entries-added, exist since 7.0, like PEXPIRETIME.
        stream_counters=all(side.supports(Capability.EXPIRETIME) for side in (source, target)),
        target_is_replica=any(node.info.get("role") == "slave" for node in target.nodes),
        members_expire=any(n.engine.supports(Capability.MEMBER_TTL) for n in (*source.nodes, *target.nodes)),
    )


async def _differing(
    node: Primary, target: Primaries, keys: list[bytes], features: ValueFeatures
) -> dict[bytes, str]:
    """Returns key -> result of ``differences``, for those keys of the source's ``node`` that are not equal."""
    if not keys:
        return {}
    infos = await key_infos(node, keys)
    differing = {key: "gone" for key, info in zip(keys, infos, strict=True) if info is None}
    for batch in split_by_size(infos):
        results = await differences(node, target, batch, features)
        differing |= {info.key: what for info, what in zip(batch, results, strict=True) if what}
    return differing


async def differences(
    node: Primary, target: Primaries, infos: Sequence[KeyInfo], features: ValueFeatures
) -> list[str]:
    """Compares keys of the source's ``node`` with the target, and returns one text for each key.

    The text is empty if the key is equal, "gone" if the source no longer has the key, and otherwise a
    ``Difference.what``.
    """

    async def read_target(owner: Primary, indexes: list[int]) -> list[_TargetKey]:
        target_infos = await key_infos(owner, [infos[i].key for i in indexes])
        # Large keys are read in pieces. Use the size in the source, so that both sides agree on which keys are large.
        same_type = [
            KeyInfo(info.key, info.kind, info.expires, infos[i].memory)
            for i, info in zip(indexes, target_infos, strict=True)
            if info and info.kind == infos[i].kind
        ]
        values = await read_values(owner.client, same_type, features.on(owner))
        by_key = {info.key: value for info, value in zip(same_type, values, strict=True)}
        exact = node.exact_expiry and owner.exact_expiry
        return [(info, by_key.get(info.key) if info else None, exact) for info in target_infos]

    source_values, target_keys = await asyncio.gather(
        read_values(node.client, infos, features.on(node)),
        target.retry_redirects(lambda: target.ask_owners([info.key for info in infos], read_target)),
    )
    return list(map(_difference, infos, source_values, target_keys, strict=False))


def _difference(info: KeyInfo, value: HashedValue | None, target: _TargetKey) -> str:
    target_info, target_value, exact = target
    if value is None:
        return "gone"
    if target_info is None:
        return "missing"
    if target_info.kind != info.kind:
        return f"a {target_info.kind} instead of a {info.kind}"
    if target_value is None or target_value.digest != value.digest:
        return "another value"
    return "" if same_expiry(info.expires, target_info.expires, exact=exact) else "another expiry"


async def _missing(source: Primaries, keys: list[bytes]) -> list[bytes]:
    """Returns the keys that the source does not have."""

    async def find_missing() -> list[bytes]:
        missing = []
        for node, indexes in source.by_node(keys):
            node_keys = [keys[i] for i in indexes]
            # Usually all keys exist, and one command shows that. A Cluster refuses keys of different hash slots.
            if not source.cluster and await node.client.call("EXISTS", *node_keys) == len(node_keys):
                continue
            answers = await node.client.all([("EXISTS", key) for key in node_keys])
            missing += [key for key, exists in zip(node_keys, answers, strict=True) if not exists]
        return missing

    return await source.retry_redirects(find_missing)
