"""The file managed.conf of a server: its text, and the defaults at its end.

A server copies its settings into its own node.conf. So a setting does not end when Redkeep stops writing it. Each
setting that managed.conf ever had therefore stays there, with the engine's default. Settings that Redkeep never wrote
are left alone.
"""

from __future__ import annotations

import re
from collections.abc import Collection, Mapping
from functools import lru_cache

from redkeep.model.deploymentfile.managedsettings import key_for_setting
from redkeep.model.engine.serverdefaults import EngineDefaults, defaults_of, usual_name
from redkeep.model.engine.versions import Engine
from redkeep.model.topology import HostFacts
from redkeep.model.values import Value
from redkeep.planning.hostfiles.layout import NodePaths
from redkeep.planning.hostfiles.quoting import quote, unquote

_HEADING = (
    "# Written by Redkeep. These settings override node.conf at every start. "
    "To change them, edit the deployment file."
)
_DEFAULTS_HEADING = "# The engine's defaults, for settings that the deployment file does not have:"

#: Written from the first day, so that ``apply`` undoes a change by hand, or by a command that was interrupted.
_ALWAYS_WRITTEN = (
    "acllog-max-len", "active-expire-effort", "activedefrag", "activerehashing", "auto-aof-rewrite-min-size",
    "auto-aof-rewrite-percentage", "client-query-buffer-limit", "hz", "io-threads", "latency-monitor-threshold",
    "lfu-decay-time", "lfu-log-factor", "list-compress-depth", "loglevel", "lua-time-limit", "maxmemory-samples",
    "min-replicas-max-lag", "min-replicas-to-write", "no-appendfsync-on-rewrite", "notify-keyspace-events",
    "proto-max-bulk-len", "rdbcompression", "repl-backlog-ttl", "repl-disable-tcp-nodelay", "repl-ping-replica-period",
    "repl-timeout", "replica-ignore-maxmemory", "replica-read-only", "replica-serve-stale-data",
    "slowlog-log-slower-than", "slowlog-max-len", "stop-writes-on-bgsave-error", "tcp-backlog", "timeout",
    "tracking-table-max-keys",
)  # fmt: skip
#: Redkeep's own settings that come and go with an edit, and that the key ``settings`` does not accept.
_OWN_OPTIONAL = ("unixsocketperm", "cluster-announce-client-ipv4", "cluster-announce-client-ipv6")
#: Setting -> the number of words on each of its lines. Up to 6.2, these cannot be one quoted word.
_WORDS_PER_LINE = {"save": 2, "client-output-buffer-limit": 4, "oom-score-adj-values": 3}


class SavedSettings(Value):
    """The managed.conf that a host has. Empty before a server's first start."""

    values: Mapping[str, str]
    #: the names among them that have the engine's default
    defaulted: frozenset[str]


def server_file(settings: Mapping[str, str], defaulted: Collection[str] = ()) -> str:
    """Returns the text of managed.conf. It does not depend on the order of the lines in the deployment file."""
    chosen = config_lines({name: settings[name] for name in sorted(settings) if name not in defaulted})
    defaults = config_lines({name: settings[name] for name in sorted(settings) if name in defaulted})
    return "\n".join([_HEADING, *chosen, *([_DEFAULTS_HEADING, *defaults] if defaults else ())]) + "\n"


def config_lines(settings: Mapping[str, str]) -> list[str]:
    lines = []
    for name, value in settings.items():
        if name == "save":
            lines.append('save ""')  # each further line adds a value
        if name == "bind":
            lines.append(f"bind {value}")
        elif count := _WORDS_PER_LINE.get(name):
            words = [word if word.isalnum() else quote(word) for word in value.split()]
            lines += [" ".join([name, *words[i : i + count]]) for i in range(0, len(words), count)]
        else:
            lines.append(f"{name} {quote(value)}")
    return lines


def saved_settings(facts: HostFacts | None, paths: NodePaths) -> SavedSettings:
    return _parse(facts.managed_files.get(paths.managed, "") if facts else "")


@lru_cache(maxsize=512)
def _parse(text: str) -> SavedSettings:
    values: dict[str, str] = {}
    line = re.compile(r"^([a-z][a-z0-9.-]*) (.*)$", re.MULTILINE)
    for name, written in line.findall(text):
        earlier = f"{values[name]} " if name in _WORDS_PER_LINE and values.get(name) else ""
        values[name] = earlier + unquote(written)
    return SavedSettings(
        values, frozenset(name for name, _ in line.findall(text.partition(_DEFAULTS_HEADING)[2]))
    )


def default_settings(
    chosen: Collection[str], saved: SavedSettings, engine: Engine, asked: EngineDefaults | None
) -> dict[str, str]:
    """Returns the default of each setting that Redkeep has written, and that is not ``chosen`` under any of its names.

    Only commands that change settings ask the engine. The others use its earlier answers, and else the table.
    """
    taken, defaults = set(map(usual_name, chosen)), {}
    for name in (*_ALWAYS_WRITTEN, *sorted(saved.values)):
        if usual_name(name) in taken or not (key_for_setting(name) is None or name in _OWN_OPTIONAL):
            continue
        taken.add(usual_name(name))
        if (
            asked and name not in _ALWAYS_WRITTEN
        ):  # those are equal in all versions, but 6.0 does not report all
            value = asked.values.get(name)
        elif name in saved.defaulted and name not in _ALWAYS_WRITTEN:
            value = saved.values[name]
        else:
            value = defaults_of(engine).get(usual_name(name))
        if value is not None:  # otherwise this engine lacks the setting
            defaults[name] = value
    return defaults
