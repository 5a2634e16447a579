"""What is known about the data of the makers' modules, by their names in MODULE LIST. Others can have any data."""

from __future__ import annotations

import json
import re
from collections.abc import Iterable

from redkeep.model.modules.installed import MAKERS_FILES, LoadedModule, candidate_paths

SEARCH = frozenset({"search", "searchlight", "ft"})
#: These have no data outside keys. RedisCompat is a part of Redis Stack.
ONLY_KEYS = frozenset({"ReJSON", "json", "bf", "timeseries", "RedisCompat"})
#: Their commands that change data, as INFO commandstats names them.
WRITE_COMMAND = re.compile(
    r"(json|bf|cf|cms|topk|tdigest|ts|ft)\.(m?set|m?add|insert|del|forget|clear|merge|toggle|num|strappend|load|reserve"
    r"|arr(append|insert|pop|trim)|init|incrby|decrby|create|reset|alter|drop|sug(add|del))\w*"
)
#: Name -> the entry in a deployment file.
_ENTRIES = {"ReJSON": "json", "json": "json", "bf": "bloom", "timeseries": "timeseries"} | dict.fromkeys(
    SEARCH, "search"
)
#: Redis and Valkey each have a module of this name, with another format.
_OF_BOTH_MAKERS = ("bf", "search")


def unmatched(
    source: Iterable[LoadedModule], target: Iterable[LoadedModule], *, same_flavor: bool = True
) -> list[str]:
    """Returns the modules of the source that the target lacks, or has in an older version."""
    versions = {m.name: m.version for m in target if same_flavor or m.name not in _OF_BOTH_MAKERS}
    return sorted({m.name for m in source if m.name not in versions or versions[m.name] < m.version})


def modules_line(modules: Iterable[LoadedModule], present: Iterable[str] = ()) -> str:
    """Returns the line of a deployment file that has the ``present`` entries and these modules."""
    entries = dict.fromkeys([*present, *map(_entry, modules)])
    words = (entry if re.fullmatch(r"[\w/.-]+", entry) else json.dumps(entry) for entry in entries)
    return f"modules: [{', '.join(words)}]"


def _entry(module: LoadedModule) -> str:
    by_path = next((entry for entry in MAKERS_FILES if module.path in candidate_paths(entry, "redis")), "")
    if not module.args and (entry := by_path or _ENTRIES.get(module.name)):
        return entry
    return " ".join(
        [module.path if module.path.startswith("/") else f"/PATH/TO/{module.name}.so", *module.args]
    )
