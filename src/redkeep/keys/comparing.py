"""Compares two deployments key by key, by value and expiry.

Most values are compared by digests that the servers compute (``digests.py``). The rest, including large values and
those on servers that forbid scripts, are read and compared here in a version-independent form (``values.py``).
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field

from redkeep.keys.digests import digest_mismatches, same_expiry
from redkeep.keys.primaries import Primaries, Primary
from redkeep.keys.scanning import for_each_batch, map_databases, split_by_size
from redkeep.keys.values import HashedValue, KeyInfo, ValueFeatures, key_infos, read_values
from redkeep.model.engine import Capability
from redkeep.model.events import Emit, ignore
from redkeep.run.progress import ProgressMeter

_MAX_LISTED = 1000
#: A key's metadata and value in the target, and whether both servers report exact expiry times.
_TargetKey = tuple[KeyInfo | None, HashedValue | None, bool]


@dataclass(frozen=True)
class Difference:
    """``database`` is the source database. ``what`` is ``missing``, ``another value``, ``another expiry``, ``only in
    the target``, or a text such as ``a list instead of a hash``.
    """

    database: int
    key: bytes
    what: str


@dataclass
class CompareResult:
    """Key counts. ``gone``: keys that expired or were deleted at the source during the comparison. ``differences``
    holds the first 1,000 differences.
    """

    equal: int = 0
    different: int = 0
    gone: int = 0
    differences: list[Difference] = field(default_factory=list)


async def compare(
    source: Primaries,
    target: Primaries,
    *,
    match: str = "*",
    databases: Mapping[int, int] | None = None,
    extra: bool = True,
    retries: int = 3,
    each: Callable[[Difference], object] = lambda difference: None,
    emit: Emit = ignore,
) -> CompareResult:
    """Checks that the target has every key of the source, with the same value and expiry.

    ``match``: a KEYS pattern. ``databases``: source database -> target database (default: all, same numbers).
    ``extra``: also report keys that only the target has. ``each`` is called with every difference. Keys written
    during the comparison may be reported as different: pause writes, or compare those keys again. ``retries``: how
    often a differing key is read again, because an expiring key may briefly exist on one side only.

    Raises ``WireError`` and ``RefusedError``.
    """
    mapping = await map_databases(source, target, databases)
    total = sum(source.databases.get(d, 0) for d in mapping)
    progress = ProgressMeter("comparing", total, emit, keys=True)
    result = CompareResult()
    features = common_features(source, target)

    def record(database: int, differing: Mapping[bytes, str]) -> None:
        for key, what in differing.items():
            if what == "gone":
                result.gone += 1
                continue
            difference = Difference(database, key, what)
            each(difference)
            result.different += 1
            if len(result.differences) < _MAX_LISTED:
                result.differences.append(difference)

    for database, into in mapping.items():
        await source.select(database)
        await target.select(into)

        async def compare_batch(node: Primary, keys: list[bytes], database: int = database) -> None:
            suspects = await digest_mismatches(node, target, keys, features)
            result.equal += len(keys) - len(suspects)
            differing = await _differing(node, target, suspects, features)
            for _ in range(retries):
                if not differing or result.different >= _MAX_LISTED:
                    break
                await asyncio.sleep(0.05)
                differing = await _differing(node, target, list(differing), features)
            result.equal += len(suspects) - len(differing)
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


def common_features(source: Primaries, target: Primaries) -> ValueFeatures:
    """Returns the value features that both sides support."""
    fields = all(p.supports(Capability.FIELD_TTL) for p in (source, target))
    counts = all(
        p.supports(Capability.EXPIRETIME) for p in (source, target)
    )  # PEXPIRETIME and the stream counters both came with 7.0
    replica = any(node.info.get("role") == "slave" for node in target.nodes)
    return ValueFeatures(fields and (source.fields_expire or target.fields_expire), counts, replica)


async def _differing(
    node: Primary, target: Primaries, keys: list[bytes], features: ValueFeatures
) -> dict[bytes, str]:
    """Returns key -> difference, or ``gone`` if the source no longer has the key."""
    if not keys:
        return {}
    infos = await key_infos(node, keys)
    differing = {key: "gone" for key, info in zip(keys, infos, strict=True) if info is None}
    for portion in split_by_size(infos):
        results = await differences(node, target, portion, features)
        differing |= {info.key: what for info, what in zip(portion, results, strict=True) if what}
    return differing


async def differences(
    node: Primary, target: Primaries, infos: Sequence[KeyInfo], features: ValueFeatures
) -> list[str]:
    """Returns a ``Difference.what`` for each key: empty if equal, ``gone`` if the source no longer has the key."""

    async def read_target(owner: Primary, indexes: list[int]) -> list[_TargetKey]:
        others = await key_infos(owner, [infos[i].key for i in indexes])
        # Use the source's size, so that both sides read the same keys in pieces.
        same_type = [
            KeyInfo(other.key, other.kind, other.expires, infos[i].memory)
            for i, other in zip(indexes, others, strict=True)
            if other and other.kind == infos[i].kind
        ]
        values = await read_values(owner.client, same_type, features)
        by_key = {other.key: value for other, value in zip(same_type, values, strict=True)}
        exact = node.exact_expiry and owner.exact_expiry
        return [(other, by_key.get(other.key) if other else None, exact) for other in others]

    ours, theirs = await asyncio.gather(
        read_values(node.client, infos, features),
        target.retry_redirects(lambda: target.ask_owners([info.key for info in infos], read_target)),
    )
    return list(map(_difference, infos, ours, theirs))


def _difference(info: KeyInfo, value: HashedValue | None, target: _TargetKey) -> str:
    other, other_value, exact = target
    if value is None:
        return "gone"
    if other is None:
        return "missing"
    if other.kind != info.kind:
        return f"a {other.kind} instead of a {info.kind}"
    if other_value is None or other_value.digest != value.digest:
        return "another value"
    return "" if same_expiry(info.expires, other.expires, exact=exact) else "another expiry"


async def _missing(source: Primaries, keys: list[bytes]) -> list[bytes]:
    """Returns the keys that the source does not have."""

    async def ask() -> list[bytes]:
        missing = []
        for node, indexes in source.by_node(keys):
            node_keys = [keys[i] for i in indexes]
            if not source.cluster and await node.client.call("EXISTS", *node_keys) == len(node_keys):
                continue
            answers = await node.client.all([("EXISTS", key) for key in node_keys])
            missing += [key for key, exists in zip(node_keys, answers, strict=True) if not exists]
        return missing

    return await source.retry_redirects(ask)
