"""The build cache. An entry is complete or absent, even with concurrent builds."""

from __future__ import annotations

import fcntl
import os
import shutil
from collections.abc import Callable
from pathlib import Path


def cache_directory() -> Path:
    """Returns the directory that keeps root file systems and packages between runs."""
    configured = os.environ.get("REDKEEP_LAB_CACHE")
    return Path(configured) if configured else Path.home() / ".cache" / "redkeep-lab"


def built_once(key: str, build: Callable[[Path], None]) -> Path:
    """Returns the directory for this key, and builds it if it is missing.

    Builds in a temporary directory under a lock, then renames it. A second process waits for the first. Leftovers of
    a killed build are deleted.
    """
    cache = cache_directory()
    entry, unfinished = cache / key, cache / f"{key}.building"
    if entry.is_dir():
        return entry
    cache.mkdir(parents=True, exist_ok=True)
    with (cache / f"{key}.lock").open("w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        if not entry.is_dir():
            shutil.rmtree(unfinished, ignore_errors=True)
            unfinished.mkdir()
            build(unfinished)
            unfinished.rename(entry)
    return entry
