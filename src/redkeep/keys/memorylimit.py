"""Limits the memory of a process that reads untrusted data, where the system allows that."""

from __future__ import annotations

import resource


def limit_memory(limit_bytes: int) -> bool:
    """Limits the address space of this process. Returns whether it has a limit afterwards.

    macOS refuses a limit below the address space that is mapped already, which is hundreds of GB from the start.
    """
    _, hard = resource.getrlimit(resource.RLIMIT_AS)
    limit = limit_bytes if hard == resource.RLIM_INFINITY else min(limit_bytes, hard)
    try:
        resource.setrlimit(resource.RLIMIT_AS, (limit, limit))
    except ValueError, OSError:
        return False
    return True
