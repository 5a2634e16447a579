"""Redkeep's own FLUSHALL, marked so that ``check``, ``log`` and ``backup list`` do not report it as a loss of data."""

from __future__ import annotations

from redkeep.errors import ReplyError
from redkeep.wire import replies
from redkeep.wire.client import Client
from redkeep.wire.nodedetails import count_flushes, own_flush_name

_THRESHOLD = "slowlog-log-slower-than"
#: An append-only file has no client names, but it keeps the spelling. ``hostscripts/backup/flushes.sh`` looks for this one.
OWN_FLUSH = "fLuShAlL"


async def flush_all(client: Client, *options: str) -> None:
    """Deletes all keys. The mark is the client's name in the slow log, which gets this command however fast it is."""
    calls, setting = await client.all([("INFO", "commandstats"), ("CONFIG", "GET", _THRESHOLD)])
    before = [
        ("CLIENT", "SETNAME", own_flush_name(count_flushes(calls) + 1)),
        ("CONFIG", "SET", _THRESHOLD, "0"),
    ]
    after = [("CONFIG", "SET", _THRESHOLD, replies.flat_map(setting)[_THRESHOLD]), ("CLIENT", "SETNAME", "")]
    # One write, so that an interruption cannot leave the setting changed.
    reply = (await client.pipeline([*before, (OWN_FLUSH, *options), *after]))[len(before)]
    if isinstance(reply, ReplyError):
        raise reply
