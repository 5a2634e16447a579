"""Finds the directories from which sites serve uploads, and counts their files."""

from __future__ import annotations

import re
from functools import cache
from typing import Any

from redkeep.rescue.disk.tree import to_bytes, walk
from redkeep.rescue.inspection.diskscan import DiskScan

#: A ``root`` with such a name has uploads. An ``alias`` always counts.
_UPLOADS = re.compile(r"upload|image|img|picture|photo|media|static|file|attach|avatar|asset", re.IGNORECASE)
#: Maximum number of directories to count, because each count reads a whole tree.
_MAX_DIRECTORIES = 200


def add_uploads(scan: DiskScan, sites: list[dict[str, Any]]) -> list[dict[str, Any]]:
    """Adds the key ``uploads`` to each site, and returns the sites."""

    @cache
    def totals(directory: bytes) -> dict[str, int]:
        sizes = [entry.size for _, entry in walk(scan.tree, directory) if entry.kind == "file"]
        return {"files": len(sizes), "bytes": sum(sizes)}

    for site in sites:
        roots = [{"location": "/", "path": p} for p in site["roots"] if _UPLOADS.search(p.rpartition("/")[2])]
        site["uploads"] = [
            place | totals(scan.tree.real(path))
            for place in (*roots, *site["aliases"])
            if (path := to_bytes(place["path"])).count(b"/") > 1
            and scan.is_directory(path)
            and totals.cache_info().currsize < _MAX_DIRECTORIES
        ]
    return sites
