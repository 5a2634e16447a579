"""Reads the state of one server or Sentinel into a ``NodeView``, usually in at most two round trips."""

from __future__ import annotations

import asyncio
import hashlib
from collections.abc import Sequence
from dataclasses import replace
from typing import Any

from redkeep.errors import EngineError, NodeUnreachable, ReplyError, WireError
from redkeep.messages import tr
from redkeep.model.copies.comparison import find_description, was_never_linked
from redkeep.model.engine.versions import Engine
from redkeep.model.topology import Address, NodeView, SentinelEntry, Unreachable
from redkeep.wire import replies
from redkeep.wire.client import Client

_VIEW_COMMANDS = (
    ("INFO",),
    ("CONFIG", "GET", "*"),
    ("ACL", "LIST"),
    ("CLUSTER", "NODES"),
    ("CLUSTER", "INFO"),
    ("SENTINEL", "MASTERS"),
)
#: No Sentinel has these commands.
_OF_SERVERS = frozenset(("CONFIG", "CLUSTER", "MODULE", "LATENCY", "SLOWLOG"))
_SENTINEL_SETTINGS = tuple(("SENTINEL", "CONFIG", "GET", name) for name in ("sentinel-pass", "announce-ip"))

Answers = dict[tuple[str, ...], Any]


async def observe(client: Client, *, sentinel_of: str = "") -> NodeView:
    """Returns what a node reports about itself. A field stays empty if our ACL user is not allowed to read it.

    ``sentinel_of`` is for a node that is known to be a Sentinel: the name of its primary. That saves a round trip.

    Raises ``NodeUnreachable``; ``ReplyError`` if INFO is denied or the server is still loading; ``WireError`` if the
    replies are not those of Redis or Valkey.
    """
    view, _ = await observe_with(client, (), sentinel_of=sentinel_of)
    return view


async def observe_with(
    client: Client,
    extra_commands: Sequence[tuple[str, ...]],
    first: Sequence[tuple[str, ...]] = (),
    *,
    sentinel_of: str = "",
) -> tuple[NodeView, Answers]:
    """Like ``observe``, but also sends ``extra_commands`` in the same round trip, and returns all replies by command.

    The commands in ``first`` are sent before all others, and their replies are dropped.
    """
    commands = [*_VIEW_COMMANDS, *extra_commands]
    results: Answers = {}
    if sentinel_of:  # not sent, because its error replies would look like those to a misdirected application
        results = {c: ReplyError(f"ERR unknown command '{c[0]}'") for c in commands if c[0] in _OF_SERVERS}
        commands = [
            *(c for c in commands if c not in results),
            *_peer_queries(sentinel_of),
            *_SENTINEL_SETTINGS,
        ]
    results |= zip(commands, (await client.pipeline([*first, *commands]))[len(first) :], strict=True)
    answers = [results[command] for command in _VIEW_COMMANDS]
    if isinstance(answers[0], ReplyError):
        raise answers[0]
    for answer in answers:
        # A loading server answers INFO, but not the other commands. The partial view would look complete.
        if isinstance(answer, ReplyError) and answer.code == "LOADING":
            raise answer
    view = await _checked_view(client, results)
    if view.keys and was_never_linked(view.info):
        view = replace(view, description=await _description(client, view))
    return view, results


async def _description(client: Client, view: NodeView) -> str:
    """The gate shows it just after the start (``hostscripts/gate/position.sh``). Other servers have none."""
    uptime = view.info.get("uptime_in_seconds", "")
    has_gate = any(line.startswith("user gate ") for line in view.acl)
    for _ in range(15 if has_gate and uptime in ("0", "1", "2") else int(has_gate)):
        listing, info = await client.pipeline([("CLIENT", "LIST", "TYPE", "normal"), ("INFO", "replication")])
        if isinstance(listing, ReplyError) or isinstance(info, ReplyError):
            break
        found = find_description(replies.text(listing))
        if found or not was_never_linked(replies.info(info)):
            return found
        await asyncio.sleep(0.1)
    return ""


async def observe_roles(client: Client, *, sentinel_of: str = "", cluster: bool = False) -> NodeView:
    """Like ``observe``, without settings and users. Sends no command that such a node refuses, unless it is loading."""
    commands: list[tuple[str, ...]] = [
        ("INFO",),
        *(c for c in _VIEW_COMMANDS if c[0] == "CLUSTER" and cluster),
    ]
    commands += [("SENTINEL", "MASTERS"), *_peer_queries(sentinel_of)] if sentinel_of else []
    results: Answers = dict.fromkeys((*_VIEW_COMMANDS, *_SENTINEL_SETTINGS), ReplyError("ERR not asked"))
    for command, answer in zip(commands, await client.pipeline(commands), strict=True):
        if isinstance(answer, ReplyError) and answer.code != "LOADING":
            raise answer
        results[command] = answer
    return await _checked_view(client, results)


async def _checked_view(client: Client, answers: Answers) -> NodeView:
    try:
        return await _view(client, answers)
    except (ValueError, KeyError, TypeError, AttributeError, EngineError) as error:
        raise WireError(
            tr("unexpected replies: {error!r:.120}", error=error),
            next=tr("check that this is the address of a Redis or Valkey server"),
        ) from error


def _peer_queries(primary: str) -> list[tuple[str, ...]]:
    return [("SENTINEL", kind, primary) for kind in ("SLAVES", "SENTINELS")]


async def _sentinel_state(
    client: Client, primaries: Any, known: Answers
) -> tuple[tuple[SentinelEntry, ...], str, str]:
    """Takes the reply to SENTINEL MASTERS, and returns three values that are empty if the node is not a Sentinel.

    They are the monitored primaries, the SHA-256 of the setting ``sentinel-pass``, and the setting ``announce-ip``.
    A Sentinel reports these two settings only since version 6.2.
    """
    if isinstance(primaries, ReplyError) or not primaries:
        return (), "", ""
    entries = [replies.flat_map(e) for e in primaries]
    queries = [*(query for entry in entries for query in _peer_queries(entry["name"])), *_SENTINEL_SETTINGS]
    is_known = all(query in known for query in queries)
    *answers, password_reply, announce_reply = (
        [known[q] for q in queries] if is_known else await client.pipeline(queries)
    )
    monitored = tuple(
        replies.sentinel_entry(entry, replicas, sentinels)
        for entry, replicas, sentinels in zip(entries, answers[::2], answers[1::2], strict=True)
    )
    password = _settings(password_reply).get("sentinel-pass")
    password_digest = hashlib.sha256(password.encode()).hexdigest() if password else ""
    return monitored, password_digest, _settings(announce_reply).get("announce-ip", "")


def _settings(reply: Any) -> dict[str, str]:
    return {} if isinstance(reply, ReplyError) else replies.flat_map(reply)


async def _view(client: Client, answers: Answers) -> NodeView:
    """Builds the view from the replies to ``_VIEW_COMMANDS``."""
    raw_info, config, acl, nodes, cluster_info, primaries = (answers[c] for c in _VIEW_COMMANDS)
    info = replies.info(raw_info)
    monitored, password_digest, announce = await _sentinel_state(client, primaries, answers)
    if "redis_version" not in info and "valkey_version" not in info:
        raise ValueError("INFO has no version")
    is_replica = info.get("role") == "slave"
    sentinel = info.get("redis_mode") == "sentinel" or info.get("server_mode") == "sentinel"
    offset = info.get("slave_repl_offset") if is_replica else info.get("master_repl_offset")
    primary = Address(info["master_host"], replies.integer(info["master_port"])) if is_replica else None
    databases = [replies.info_fields(info[k]) for k in info if k[:2] == "db" and k[2:].isdigit()]
    return NodeView(
        role="sentinel" if sentinel else "replica" if is_replica else "primary",
        engine=Engine.from_info(info),
        run_id=info.get("run_id", ""),
        info=info,
        config=_settings(config),
        offset=replies.integer(offset or 0),
        primary=primary,
        link_up=not is_replica or info.get("master_link_status") == "up",
        syncing=info.get("master_sync_in_progress") == "1",
        replicas=replies.replica_lines(info),
        cluster=None if isinstance(nodes, ReplyError) else replies.cluster_view(nodes, cluster_info),
        monitored=monitored,
        acl=() if isinstance(acl, ReplyError) else tuple(replies.text(line) for line in acl),
        keys=sum(replies.integer(database.get("keys", 0)) for database in databases),
        certificate=client.certificate,
        peer_password=password_digest,
        announce=announce,
        modules=replies.info_modules(raw_info),
    )


def unreachable(error: WireError) -> Unreachable:
    """Returns what is recorded instead of a ``NodeView`` when ``observe`` raises this error."""
    return Unreachable(
        error.what, refused=isinstance(error, NodeUnreachable) and error.refused, kind=error.kind
    )
