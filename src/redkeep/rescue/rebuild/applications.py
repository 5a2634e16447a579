"""Finds the Redis libraries of each application, and lists what the application must change for the new deployment."""

from __future__ import annotations

import json
import re
import zipfile
from contextlib import suppress
from typing import Any

from redkeep.rescue.disk.tree import to_bytes
from redkeep.rescue.inspection.applications import jar_entry_names
from redkeep.rescue.inspection.diskscan import DiskScan

_JAVA_LIBRARY = re.compile(
    r"(?:^|/)(spring-boot|spring-data-redis|jedis|lettuce-core|lettuce|redisson)-(\d[\w.]{0,30})\.jar$"
)
_NODE_LIBRARIES = {"redis": "node-redis", "ioredis": "ioredis"}
#: Library -> its name in ``redkeep client``, if that differs.
_CLIENT_NAMES = {"spring-data-redis": "spring-boot", "lettuce-core": "lettuce"}


def find_libraries(scan: DiskScan, applications: list[dict[str, Any]]) -> dict[str, dict[str, str]]:
    """Returns path of an application -> library -> version."""
    found = {}
    for app in applications:
        path = to_bytes(app["path"])
        # ``rescue inspect`` has already reported unreadable files.
        with suppress(OSError, EOFError, ValueError, RuntimeError, AttributeError, zipfile.BadZipFile):
            if app["kind"] == "jar" and not app["problem"]:
                matches = filter(None, map(_JAVA_LIBRARY.search, jar_entry_names(scan, path)))
                found[app["path"]] = {match[1]: match[2] for match in matches}
            elif app["kind"] == "node":
                needed = json.loads(scan.text(path + b"/package.json", 1 << 20)).get("dependencies", {})
                found[app["path"]] = {
                    library: str(needed.get(name))[:30]
                    for name, library in _NODE_LIBRARIES.items()
                    if needed.get(name)
                }
    return found


def application_changes(facts: dict[str, Any], mode: str) -> list[dict[str, Any]]:
    """Returns the applications that have Redis settings or libraries. ``mode`` is that of the new deployment."""
    result = []
    for app in facts["inspect"]["applications"]:
        names = sorted({setting["key"] for file in app["settings"] for setting in file["values"]})
        settings = [name for name in names if re.search("(?i)redis|valkey|jedis|lettuce", name)][:100]
        libraries = facts["libraries"].get(app["path"], {})
        if not settings and not libraries.keys() - {"spring-boot"}:
            continue
        changes = ["use the new address and password: redkeep url --reveal"]
        if mode != "standalone" and not re.search("(?i)cluster|sentinel", " ".join(settings)):
            changes.append(f"add settings for {mode} mode")
        clients = sorted({_CLIENT_NAMES.get(name, name) for name in libraries})
        changes += [f"complete settings: redkeep client {name}" for name in clients]
        result.append({"path": app["path"], "settings": settings, "libraries": libraries, "changes": changes})
    return result
