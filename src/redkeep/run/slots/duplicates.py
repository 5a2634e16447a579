"""Handles keys that exist on both the source and the target of a slot move.

Both values are saved to a file. Then the value on the slot's owner is kept.

If MIGRATE times out, the source keeps a key that the target might already have stored. A failover during a move, or
another tool, can also cause duplicates.
"""

from __future__ import annotations

import base64
import json
import os
from collections.abc import Sequence
from datetime import UTC, datetime
from typing import Any

from redkeep.errors import EngineError, ReplyError
from redkeep.messages import tr
from redkeep.model.advice import Run
from redkeep.model.slots import key_slot
from redkeep.run.slots.movestate import MoveState
from redkeep.run.slots.transfer import COMMAND_TIMEOUT, MoveNode
from redkeep.run.waiting import wait_for
from redkeep.wire.replies import info


async def existing_keys(node: MoveNode, keys: Sequence[bytes]) -> list[bytes]:
    """Returns the keys that exist on the node, even if the node is still importing their slot."""
    answers = await _run_with_asking(node, [("EXISTS", key) for key in keys])
    return [key for key, count in zip(keys, answers, strict=True) if count == 1]


async def save(move_state: MoveState, keys: Sequence[bytes], *, winner: MoveNode, loser: MoveNode) -> None:
    """Saves both values of each key to a file, and syncs the file to disk.

    Each line is a JSON document with the key and, for both nodes, the DUMP (base64, for RESTORE) and the TTL in
    milliseconds (-1 if there is none). The value on ``winner`` is kept. Raises ``EngineError`` if ``move_state`` has no
    folder.
    """
    if move_state.folder is None:
        raise EngineError(
            tr(
                "{count} keys exist on both nodes, and this command cannot save their values", count=len(keys)
            ),
            where=tr("{winner} and {loser}", winner=winner.name, loser=loser.name),
            next=tr("run {reshard} to resolve the duplicates", reshard=Run("reshard")),
        )
    commands = [(name, key) for key in keys for name in ("DUMP", "PTTL")]
    kept, given_up = await _run_with_asking(winner, commands), await _run_with_asking(loser, commands)
    lines = []
    for key, kept_dump, kept_ttl, other_dump, other_ttl in zip(
        keys, kept[::2], kept[1::2], given_up[::2], given_up[1::2], strict=True
    ):
        if kept_dump is None or other_dump is None:
            continue  # deleted meanwhile
        document = {
            "at": datetime.now(UTC).isoformat(timespec="milliseconds"),
            "slot": key_slot(key),
            "key": base64.b64encode(key).decode(),
            "kept": _saved_value(winner, kept_dump, kept_ttl),
            "given_up": _saved_value(loser, other_dump, other_ttl),
            "differ": kept_dump != other_dump,
        }
        lines.append((json.dumps(document) + "\n").encode())
    if not lines:
        return
    if move_state.duplicates_file is None:
        name = f"both-sides-{datetime.now(UTC):%Y%m%d-%H%M%S}-{os.getpid()}.jsonl"
        move_state.duplicates_file = move_state.folder / name
    descriptor = os.open(move_state.duplicates_file, os.O_WRONLY | os.O_APPEND | os.O_CREAT, 0o600)
    with os.fdopen(descriptor, "ab") as file:
        file.write(b"".join(lines))
        file.flush()
        os.fsync(descriptor)
    move_state.duplicate_keys += len(lines)


async def drop(node: MoveNode, keys: Sequence[bytes], *, wait: bool = False) -> None:
    """Deletes the keys. Call ``save`` first. With ``wait``, returns only when their memory is free."""
    await _run_with_asking(node, [("UNLINK", key) for key in keys])

    async def freed() -> bool:
        return info(await node.client.call("INFO", "memory"))["lazyfree_pending_objects"] == "0"

    if wait:
        await wait_for(
            tr("{node} to free memory", node=node.name), freed, stalled_after=COMMAND_TIMEOUT, poll=0.05
        )


async def _run_with_asking(node: MoveNode, commands: Sequence[tuple[Any, ...]]) -> list[Any]:
    """Runs each command after ASKING, which a server requires for a slot that it is importing."""
    sent: list[tuple[Any, ...]] = [part for command in commands for part in (("ASKING",), command)]
    answers = (await node.client.pipeline(sent, timeout=COMMAND_TIMEOUT))[1::2]
    for index, answer in enumerate(answers):
        if isinstance(answer, ReplyError):
            if answer.code != "ASK":
                answer.where = node.name
                raise answer
            answers[index] = None  # the slot is migrating, and the key is no longer here
    return answers


def _saved_value(node: MoveNode, dump: bytes, ttl: int) -> dict[str, Any]:
    return {"node": node.name, "dump": base64.b64encode(dump).decode(), "ttl_ms": int(ttl)}
