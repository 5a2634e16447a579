"""Asks the old server what it allows. It is in production, so no question here changes it or makes it fork.

Managed services and proxies word their refusals differently (``tests/live/migrate/managed.py`` has examples). So a
command counts as allowed only if the reply is the one that Redis itself gives.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any

from redkeep.errors import ReplyError
from redkeep.keys.primaries import Primary
from redkeep.messages import tr
from redkeep.model.doctor.configrewrite import rewrite_hazard
from redkeep.model.engine.versions import Capability, Engine
from redkeep.planning.hostfiles.layout import deployment_of
from redkeep.planning.migrate.latewrites import write_commands
from redkeep.wire import replies
from redkeep.wire.client import Arg, Client

#: Commands that replication and the swap of roles send to the old server. They are queued in a transaction, never run.
_NEEDED_COMMANDS = (
    ("REPLCONF", "capa", "eof"),
    ("REPLICAOF", "NO", "ONE"),
    ("CONFIG", "GET", "timeout"),
    ("CONFIG", "SET", "timeout", "0"),
    ("CONFIG", "REWRITE"),
    ("CLIENT", "LIST"),
    ("CLIENT", "PAUSE", "0"),
)
_REPLICATION_FIELDS = ("run_id", "role", "master_replid", "master_repl_offset", "sync_full")


async def optional(client: Client, *command: Arg) -> Any:
    """Returns the reply, or ``None`` if the server lacks or forbids the command."""
    (reply,) = await client.pipeline([command])
    return None if isinstance(reply, ReplyError) else reply


async def why_no_rewrite(client: Client, *, fenced_users: bool = False) -> str:
    """Returns how CONFIG REWRITE could keep this old server from starting, or an empty string.

    With ``fenced_users``, the migration itself might have changed the user ``default``.
    """
    info = replies.info(await optional(client, "INFO", "server") or b"")
    if not info.get("config_file") or deployment_of(info["config_file"]):
        return ""
    config: dict[str, str] = {}
    for name in ("aclfile", "requirepass"):
        config |= replies.flat_map(await optional(client, "CONFIG", "GET", name) or [])
    modules = replies.module_list(await optional(client, "MODULE", "LIST") or [])
    acl = list(map(replies.text, await optional(client, "ACL", "LIST") or []))
    changed = ["default"] * fenced_users
    return rewrite_hazard(Engine.from_info(info), config, modules, acl, set_at_run_time=changed)


def unsaved_role_warning(hazard: str) -> str:
    return tr(
        "the old server's configuration file is not rewritten: {hazard}. A restart brings back the role in that "
        "file, so after --cut-over it would accept writes again",
        hazard=hazard,
    )


async def refusal_of(client: Client, commands: Sequence[Sequence[str]]) -> str:
    """Returns the first refusal of one of these commands, or an empty string. Runs none of them."""
    (reply,) = await client.pipeline([("MULTI",)])
    if reply != b"OK":
        return tr("it refuses MULTI ({reply})", reply=reply)
    *answers, _ = await client.pipeline([*commands, ("DISCARD",)])
    # A full server queues no command. It says so only after it has checked the name and the permissions.
    refused = (
        (command, answer)
        for command, answer in zip(commands, answers, strict=True)
        if answer != b"QUEUED" and not (isinstance(answer, ReplyError) and answer.code == "OOM")
    )
    return next(
        (
            tr("it refuses {command} ({reply})", command=command[0], reply=_first_words(answer))
            for command, answer in refused
        ),
        "",
    )


async def replication_refusal(old: Primary) -> str:
    """Returns why the old server does not let Redkeep attach a replica and swap the roles, or an empty string."""
    names = ("PSYNC", "REPLICAOF", "CONFIG")
    for name, answer in zip(names, await old.client.pipeline([(name,) for name in names]), strict=True):
        if "wrong number of arguments" not in str(answer):
            return tr("it refuses {command} ({reply})", command=name, reply=_first_words(answer))
    if missing := [name for name in _REPLICATION_FIELDS if name not in old.info]:
        return tr("its INFO lacks {field}", field=missing[0])
    # A server checks the number of arguments before the user's permissions, so those need a second test.
    if not old.engine.supports(Capability.ACL_SUBCOMMANDS):
        return await refusal_of(old.client, [("PSYNC", "?", "-1"), *_NEEDED_COMMANDS])
    # From 7.0 on, a transaction cannot hold PSYNC, but an invalid offset ends it early (syncCommand in replication.c).
    (answer,) = await old.client.pipeline([("PSYNC", "?", "test")])
    if "not an integer" not in str(answer):
        return tr("it refuses PSYNC ({reply})", reply=_first_words(answer))
    return await refusal_of(old.client, _NEEDED_COMMANDS)


def _first_words(answer: object) -> str:
    return replies.text(answer).partition("\n")[0].partition(", with args")[0][:100]


async def command_calls(node: Primary) -> dict[str, int] | None:
    """Returns command -> number of calls since the server started, or ``None`` if the server does not report them."""
    return replies.command_calls(await optional(node.client, "INFO", "commandstats") or b"")


async def missing_commands(node: Primary, names: Sequence[str]) -> list[str] | None:
    """Returns those commands that the server does not have under this name, or ``None`` if it does not say."""
    entries = await optional(node.client, "COMMAND", "INFO", *names) if names else []
    if not isinstance(entries, list) or len(entries) != len(names):
        return None
    return [name for name, entry in zip(names, entries, strict=True) if not entry]


async def renamed_writes(node: Primary) -> list[str]:
    """Returns the write commands that clients send under another name, which a replica would not know.

    The statistics count a command under its original name. A flush is left out, because it is rarely repeated.
    """
    calls = await command_calls(node) or {}
    used = {name.partition("|")[0] for name, count in calls.items() if count and name in write_commands()}
    return await missing_commands(node, sorted(used - {"flushall", "flushdb"})) or []


async def watching_sentinel(node: Primary) -> str:
    """Returns the host of a Sentinel that is connected to the server, or an empty string."""
    lines = replies.text(await optional(node.client, "CLIENT", "LIST") or b"").splitlines()
    clients = (c for c in map(replies.client_fields, lines) if c.get("name", "").startswith("sentinel-"))
    return next((client.get("addr", "").rpartition(":")[0] for client in clients), "")
