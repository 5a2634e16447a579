"""Validates ``settings`` in the deployment file, and lists the server settings that only Redkeep may write."""

from __future__ import annotations

import re
from typing import Any

from redkeep.messages import tr
from redkeep.model.deploymentfile.problems import BadValue, Conflicts
from redkeep.model.deploymentfile.yamltext import Problem

#: Setting that Redkeep writes -> the key of the deployment file that controls it (empty if no single key does).
_MANAGED: dict[str, str] = {
    "port": "port",
    "requirepass": "auth",
    "masterauth": "passwords",
    "primaryauth": "passwords",
    "appendonly": "persistence",
    "appendfsync": "appendfsync",
    "maxmemory": "maxmemory",
    "maxmemory-policy": "eviction",
    "replicaof": "replicas",
    "slaveof": "replicas",
} | dict.fromkeys(
    (
        "bind", "bind-source-addr", "protected-mode", "unixsocket", "unixsocketperm", "masteruser", "primaryuser", "user",
        "aclfile", "rename-command", "dir", "dbfilename", "rdbfilename", "appendfilename", "appenddirname", "daemonize",
        "supervised", "pidfile", "logfile", "syslog-enabled", "include", "loadmodule", "enable-debug-command",
        "sanitize-dump-payload", "enable-module-command", "enable-protected-configs",
    ),
    "",
)  # fmt: skip
#: Like ``_MANAGED``, for all settings whose name starts with the prefix.
_MANAGED_PREFIXES: dict[str, str] = {
    "cluster-": tr("mode, failover or clients"),
    "tls-": "tls",
    "replica-announce": "clients",
    "slave-announce": "clients",
    "sentinel": tr("sentinels or failover"),
}

#: Where the key for an owner's purpose is not the key that controls the setting.
_KEYS_FOR_PURPOSE = {
    "rename-command": "application.deny",
    "dir": "data_dir",
    "requirepass": "passwords.app",
    "user": "accounts",
    "aclfile": "accounts",
    "loadmodule": "modules",
    "enable-module-command": "modules",
}

#: Old name -> new name; all supported servers accept both. We convert to the new name, or else one setting could
#: appear twice: with Redkeep's value and with the user's value.
_OLD_NAMES = {
    "slave-priority": "replica-priority",
    "slave-read-only": "replica-read-only",
    "slave-serve-stale-data": "replica-serve-stale-data",
    "slave-lazy-flush": "replica-lazy-flush",
    "slave-ignore-maxmemory": "replica-ignore-maxmemory",
    "min-slaves-to-write": "min-replicas-to-write",
    "min-slaves-max-lag": "min-replicas-max-lag",
}

#: The setting of a module can have a dot: json.max-document-size.
_SETTING_NAME = re.compile(r"[a-z][a-z0-9.-]{0,63}", re.ASCII)


def validate(value: Any) -> dict[str, str]:
    """Validates the ``settings`` mapping, and returns it with numbers converted to text."""
    if not isinstance(value, dict):
        raise BadValue(tr("not a mapping (key: value)"), tr("write settings as key: value, such as hz: 20"))
    problems = [problem for name, text in value.items() if (problem := _problem(str(name), text))]
    for old, new in _OLD_NAMES.items():
        if old in value and new in value:
            what = tr("{old} is an old name of {new}, which is also set", old=old, new=new)
            problems.append(Problem((old,), what, tr("remove one of them")))
    if problems:
        raise Conflicts(problems)
    return {_OLD_NAMES.get(str(name), str(name)): str(text) for name, text in value.items()}


def key_for_setting(name: str) -> str | None:
    """Returns the key that controls a setting: empty if no single key does, ``None`` if ``settings`` accepts it."""
    by_prefix = next((key for prefix, key in _MANAGED_PREFIXES.items() if name.startswith(prefix)), None)
    return _MANAGED.get(name, by_prefix)


def is_socket_path(text: str) -> bool:
    """Whether ``unixsocket`` accepts this path. ``{port}`` stands for the server's port. Linux allows 107 bytes."""
    return bool(re.fullmatch(r"(/(?:[\w.-]|\{port\})+)+", text, re.ASCII)) and len(text) <= 107


def is_group_name(text: str) -> bool:
    """Whether ``unixsocketgroup`` accepts this name, which goes into a unit."""
    return bool(re.fullmatch(r"\w[\w.-]{0,31}", text, re.ASCII))


def _problem(name: str, value: Any) -> Problem | None:
    if not _SETTING_NAME.fullmatch(name):
        what = tr("not the name of a server setting: {name}", name=name[:80])
        return Problem((name,), what, tr("write it as in redis.conf, in lower case"))
    if name == "unixsocket":  # Redkeep writes it too; see planning/hostfiles/unixsocket.py
        hint = tr(
            "write an absolute path of at most 107 letters, digits and / . _ -, such as /run/redis/redis.sock"
        )
        return (
            None
            if is_socket_path(str(value))
            else Problem((name,), tr("not a path for a socket: {value}", value=str(value)[:80]), hint)
        )
    if name == "unixsocketperm":
        if re.fullmatch("0?[67][0-7][0-7]", str(value)):
            return None
        return Problem((name,), tr("not a mode: {value}", value=str(value)[:80]), tr("write 700, 770 or 777"))
    if name == "unixsocketgroup" and value != "" and not is_group_name(str(value)):
        what = tr("not the name of a group: {value}", value=str(value)[:80])
        return Problem((name,), what, tr("write it like {example}", example="www-data"))
    if re.fullmatch(r"tls-(client-|ca-)?(cert|key)-(file|dir)", name):
        return Problem(
            (name,),
            tr("{name} is written by Redkeep", name=name),
            tr(
                "outside certificates are not supported. Use the key tls, and for a name in the certificate, "
                "give the host dns: NAME"
            ),
        )
    if (key := key_for_setting(name)) is not None:
        key = _KEYS_FOR_PURPOSE.get(name, key)
        no_key_hint = tr("remove the setting: Redkeep derives it from the rest of the file")
        return Problem(
            (name,),
            tr("{name} is written by Redkeep", name=name),
            tr("use the key {key} instead", key=key) if key else no_key_hint,
        )
    if name == "save" and len(str(value).split()) % 2:
        return Problem(
            (name,),
            tr("not pairs of SECONDS CHANGES: {value}", value=value),
            tr("write it like 3600 1 300 100"),
        )
    if isinstance(value, bool):
        return Problem(
            (name,), tr("not a valid setting value: {value}", value=str(value).lower()), tr("write yes or no")
        )
    if not isinstance(value, str | int) or any(ord(c) < 32 for c in str(value)):
        return Problem(
            (name,), tr("not a word or a number on one line"), tr("write the value as in redis.conf")
        )
    return None
