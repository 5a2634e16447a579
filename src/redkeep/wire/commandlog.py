"""Parses what servers record about commands and clients: SLOWLOG, COMMANDLOG and CLIENT LIST. No I/O."""

from __future__ import annotations

import re
import time
from collections.abc import Mapping, Sequence
from typing import Any

from redkeep.messages import tr
from redkeep.model.doctor.nodedetails import SlowCommand
from redkeep.model.doctor.usage import OWN_NAME, Connection, counter
from redkeep.model.engine.commands import command_categories
from redkeep.wire import replies

SLOWLOG = ("SLOWLOG", "GET", "128")
CLIENT_LIST = ("CLIENT", "LIST")

SCRIPTS = frozenset(("eval", "evalsha", "eval_ro", "evalsha_ro", "fcall", "fcall_ro"))
#: Command -> the position of the first key that it reads, if that is not 1.
_KEY_POSITION = {
    **dict.fromkeys(("sunionstore", "sinterstore", "sdiffstore", "zrangestore", "geosearchstore"), 2),
    **dict.fromkeys(("zunion", "zinter", "zdiff", "zintercard", "sintercard", "lmpop", "zmpop"), 2),
    **dict.fromkeys(("object", "memory", "xinfo", "xgroup", "pfmerge"), 2),
    **dict.fromkeys(("zunionstore", "zinterstore", "zdiffstore", "bitop", "blmpop", "bzmpop", "migrate"), 3),
}
_WITHOUT_KEY = frozenset(("keys", "scan", "flushall", "flushdb", "swapdb", "select", "wait", "waitaof"))


def first_key(words: Sequence[bytes]) -> bytes:
    """Returns the first key of a command; empty if it has none. Never returns a value or a password."""
    name = replies.text(words[0]).lower()
    position = _KEY_POSITION.get(name, 1)
    if name in SCRIPTS:
        position = 3 if words[2:3] != [b"0"] else len(words)
    elif name in ("xread", "xreadgroup"):
        position = next((i + 1 for i, word in enumerate(words) if word.upper() == b"STREAMS"), len(words))
    uses_data = command_categories().get(name, frozenset()) & {"read", "write"}
    # The commands of modules have names such as JSON.GET.
    if name in _WITHOUT_KEY or not (uses_data or name in SCRIPTS or name in _KEY_POSITION or "." in name):
        return b""
    return words[position] if position < len(words) else b""


def _detail(words: Sequence[bytes]) -> str:
    """Returns what tells calls of one command apart, besides the key: a pattern, a channel, a script or a subcommand."""
    name, upper = replies.text(words[0]).lower(), [word.upper() for word in words]
    if len(words) < 2:
        return ""
    if name in ("eval", "eval_ro"):  # the text of a script might contain values
        called = re.findall(rb"""\.p?call\(\s*['"](\w+)['"]""", words[1])
        return (
            tr("(it calls {commands})", commands=replies.text(b", ".join(dict.fromkeys(called)).upper()))
            if called
            else ""
        )
    if name == "scan":
        return replies.text(words[upper.index(b"MATCH") + 1]) if b"MATCH" in upper[:-1] else ""
    if name in ("keys", "publish", "spublish", "evalsha", "evalsha_ro", "fcall", "fcall_ro"):
        return replies.text(words[1])
    is_subcommand = name == "debug" or f"{name}|{replies.text(words[1]).lower()}" in command_categories()
    return replies.text(upper[1]) if is_subcommand else ""


def logged_commands(reply: Any, info: Mapping[str, str]) -> tuple[SlowCommand, ...]:
    """Parses SLOWLOG GET or COMMANDLOG GET, without Redkeep's own commands. ``info`` provides the server's clock.

    An entry is: ID, time, microseconds, arguments, and since 4.0 the client's address and name. In the logs of large
    requests and replies, the third field is in bytes, so ``seconds`` is then in millions of bytes.
    """
    now = counter(info, "server_time_usec") / 1e6 or time.time()
    commands = []
    for entry in reply if isinstance(reply, list) else ():
        match entry:
            case [_, int(at), int(micros), [bytes(name), *rest], bytes(address), bytes(client), *_]:
                if replies.text(client).startswith(OWN_NAME):
                    continue
                words = [name, *(word for word in rest if isinstance(word, bytes))]
                commands.append(
                    SlowCommand(
                        replies.text(name).upper(),
                        without_port(replies.text(address)),
                        micros / 1e6,
                        max(0.0, now - at),
                        at=at,
                        client=replies.text(client),
                        key=first_key(words),
                        detail=_detail(words),
                        arguments=_argument_count(words),
                    )
                )
    return tuple(commands)


def _argument_count(words: Sequence[bytes]) -> int:
    """A log keeps 32 words of a command. The last one then says how many are missing."""
    more = re.fullmatch(rb"\.\.\. \((\d{1,12}) more arguments\)", words[-1])
    return len(words) - 1 + (int(more[1]) - 1 if more else 0)


def connections(reply: Any) -> tuple[Connection, ...]:
    """Parses CLIENT LIST. Returns no connections if the server refused the command."""
    lines = replies.text(reply).splitlines() if isinstance(reply, bytes) else ()
    return tuple(map(replies.client_fields, lines))


def is_own(connection: Connection) -> bool:
    """Whether Redkeep made this connection. A MONITOR in ``redkeep cli`` is the user's."""
    if connection.get("name", "").startswith(OWN_NAME):
        return True
    own_user = connection.get("user") in (
        "redkeep",
        "gate",
        "watch",
        "endpoint",
    ) and "O" not in connection.get("flags", "")
    # The second test finds the connection that asks, if the server did not let it take a name.
    return own_user or (connection.get("cmd") in ("client", "client|list") and connection.get("idle") == "0")


def without_port(address: str) -> str:
    return address.rpartition(":")[0].strip("[]")
