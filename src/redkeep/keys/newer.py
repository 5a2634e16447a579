"""What a copy of keys does about series that no test has run: it carries the marks it can read, and names its doubts."""

from __future__ import annotations

from collections.abc import Sequence

from redkeep.errors import ReplyError
from redkeep.keys.primaries import Primaries, Primary
from redkeep.keys.values import KeyInfo
from redkeep.messages import tr
from redkeep.model.engine.versions import Capability
from redkeep.model.events import Emit, Note

#: The highest value type (rdb.h) that means the same in Redis and Valkey.
LAST_COMMON_TYPE = 21
#: The higher types whose whole content ordinary commands read: hashes with expiring fields, and with a shared list of
#: field names; sets with expiring members. Those after 25 are from RedisShake's parser; read, not run.
_READABLE_TYPES = {"redis": {24, 25, 29, 30, 31, 32, 34, 35}, "valkey": {22}}
_MARK = "NO-EVICT"


def warn_if_untested(source: Primaries, emit: Emit) -> None:
    """Call this before a copy of keys changes anything."""
    if engine := next((node.engine for node in source.nodes if not node.engine.is_tested), None):
        warning = tr(
            "warning: Redkeep was not tested with the series of {engine}. A copy of keys carries their values, and "
            "the expiry of keys, hash fields and set members. Redkeep cannot vouch for anything else that this series "
            "stores with a key, and would not see it missing: read the release notes of that series",
            engine=engine.name,
        )
        emit(Note(warning))


async def with_unknown_content(node: Primary, infos: Sequence[KeyInfo]) -> list[KeyInfo]:
    """Returns those of these ordinary values that the server stores in a form which Redkeep does not know.

    Large values are left out, because DUMP would block the server.
    """
    small = [info for info in infos if not info.large]
    dumps = await node.client.pipeline([("DUMP", info.key) for info in small]) if small else []
    known = _READABLE_TYPES[node.engine.flavor]
    return [
        info
        for info, dump in zip(small, dumps, strict=True)
        if isinstance(dump, bytes) and dump[0] > LAST_COMMON_TYPE and dump[0] not in known
    ]


def may_have_marks(node: Primary) -> bool:
    return node.engine.supports(Capability.BLESS) and node.info.get("blessed_keys") != "0"


async def marked_keys(node: Primary, infos: Sequence[KeyInfo]) -> list[KeyInfo]:
    """Returns the keys that BLESS protects from eviction. A key that is gone, or a refused command, counts as none."""
    if not infos or not may_have_marks(node):
        return []
    marks = await node.client.pipeline([("BLESS", "GET", info.key) for info in infos])
    return [info for info, mark in zip(infos, marks, strict=True) if isinstance(mark, list) and mark]


async def set_marks(target: Primaries, infos: Sequence[KeyInfo], *, clear: bool = False) -> None:
    async def send(owner: Primary, indexes: list[int]) -> list[object]:
        commands = [("BLESS", "CLEAR" if clear else "SET", infos[i].key, _MARK) for i in indexes]
        answers: list[object] = await owner.client.pipeline(commands)
        for answer in answers:
            if isinstance(answer, ReplyError) and "no such key" not in answer.what:
                raise answer
        return answers

    if infos:
        await target.retry_redirects(lambda: target.ask_owners([info.key for info in infos], send))
